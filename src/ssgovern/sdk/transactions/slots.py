"""Bounds how many handlers of one resource run at once, either its `do` or all the others."""

from __future__ import annotations

import asyncio
import contextvars
from collections.abc import Callable
from typing import Any

from ssgovern.runtime.threads import NativeExecutor

_WAIT_S = 1.0
"""Every node may fill the free slots, so an order may find none. After this time it goes back."""


class Slots:
    """Slots, with a thread for each. Use it on the client's event loop."""

    def __init__(self, count: int, on_free: Callable[[], None]) -> None:
        """`on_free` is called when a slot becomes free after all were taken."""
        self.count = count
        self.taken = 0
        """The orders that have a slot or wait for one."""
        self._on_free = on_free
        self._free = asyncio.Semaphore(count)
        self._threads = NativeExecutor(count, thread_name_prefix="ssgovern steps")

    async def acquire(self) -> bool:
        """Wait briefly for a slot; return whether the caller has one."""
        self.taken += 1
        try:
            async with asyncio.timeout(_WAIT_S if self._free.locked() else None):
                await self._free.acquire()
        except TimeoutError:
            self._leave()
            return False
        return True

    def release(self) -> None:
        """Give a slot back."""
        self._free.release()
        self._leave()

    def _leave(self) -> None:
        self.taken -= 1
        if self.taken == self.count - 1:
            self._on_free()

    async def in_thread(self, function: Callable[..., Any], *values: object) -> Any:
        """Run a function in a thread."""
        future = self._threads.submit(contextvars.copy_context().run, function, *values)
        try:
            return await asyncio.wrap_future(future)
        except SystemExit as error:
            # It would end the client's loop, where it was meant for one thread.
            raise RuntimeError("the handler has called sys.exit()") from error

    def close(self) -> None:
        """Let the threads end."""
        self._threads.shutdown(wait=False, cancel_futures=True)
