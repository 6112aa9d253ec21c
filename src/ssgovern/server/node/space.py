"""Retries a write until the disk has space, so that a full disk does not stop the node.

A write that fails must have no effect. A stopping node does not wait.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable

from ssgovern import limits
from ssgovern.errors import DiskFullError

log = logging.getLogger("ssgovern.node")


async def when_it_fits[T](write: Callable[[], Awaitable[T]], stop: asyncio.Event) -> T | None:
    """Retry `write` on DiskFullError, and return its result.

    Returns None, with nothing written, if the node stops while the disk is full.
    """
    complained = False
    while True:
        try:
            return await write()
        except DiskFullError as error:
            if not complained:
                log.error("a write is postponed until there is disk space: %s", error)
            complained = True
        if stop.is_set():
            return None
        await asyncio.sleep(limits.METADATA_RETRY_MS / 1000.0)
