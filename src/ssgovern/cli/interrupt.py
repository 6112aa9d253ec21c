"""Handles Ctrl-C and SIGTERM: the first signal requests a stop, the second exits immediately."""

from __future__ import annotations

import asyncio
import os
import signal
from collections.abc import AsyncIterator, Coroutine
from contextlib import asynccontextmanager

from ssgovern.cli.exits import EXIT_INTERRUPTED, EXIT_OK

_SIGNALS = (signal.SIGINT, signal.SIGTERM)


async def until_stopped(showing: Coroutine[None, None, None]) -> int:
    """Run a coroutine until it finishes or a signal arrives; return the exit code."""
    async with stop_requested() as stop:
        shown = asyncio.create_task(showing)
        stopped = asyncio.create_task(stop.wait())
        await asyncio.wait({shown, stopped}, return_when=asyncio.FIRST_COMPLETED)
        stopped.cancel()
    if shown.done():
        shown.result()
        return EXIT_OK
    shown.cancel()
    return EXIT_INTERRUPTED


@asynccontextmanager
async def stop_requested() -> AsyncIterator[asyncio.Event]:
    """Yield an event that the first signal sets; a second signal exits the process."""
    loop = asyncio.get_running_loop()
    event = asyncio.Event()

    def on_signal() -> None:
        if event.is_set():
            os._exit(EXIT_INTERRUPTED)
        event.set()

    for number in _SIGNALS:
        loop.add_signal_handler(number, on_signal)
    try:
        yield event
    finally:
        for number in _SIGNALS:
            loop.remove_signal_handler(number)
