"""Waiting for a condition, with a timeout that fails the test."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable
from contextlib import suppress
from urllib.error import HTTPError


def now() -> float:
    """Return the time of the running loop, which may be virtual."""
    return asyncio.get_running_loop().time()


async def until(condition: Callable[[], bool], seconds: float = 30.0) -> None:
    """Wait for a condition, using the running loop's clock."""
    async with asyncio.timeout(seconds):
        while not condition():
            await asyncio.sleep(0.01)


def wait_until(
    condition: Callable[[], bool], found: Callable[[], object] = lambda: "", seconds: float = 60.0
) -> None:
    """Wait in real time, without a loop; `found` describes the actual state on a timeout.

    A port that is not open yet, or an error status from urllib, counts as an unmet condition.
    """
    ends = time.monotonic() + seconds
    while True:
        with suppress(OSError):
            try:
                if condition():
                    return
            except HTTPError as response:
                response.close()
        assert time.monotonic() < ends, f"it did not come to that: {found()}"
        time.sleep(0.05)
