"""An event with a cheap timeout, for waits that usually time out.

`asyncio.timeout` around `Event.wait` cancels the task and raises three exceptions on every timeout,
which is costly in polling loops.
"""

from __future__ import annotations

import asyncio


class Signal:
    """A flag like `asyncio.Event` whose `wait` takes a timeout. Use it from one loop only."""

    __slots__ = ("_is_set", "_waiters")

    def __init__(self) -> None:
        self._is_set = False
        self._waiters: list[asyncio.Future[bool]] = []

    def __repr__(self) -> str:
        return f"<Signal {'set' if self._is_set else 'unset'} waiters={len(self._waiters)}>"

    def is_set(self) -> bool:
        return self._is_set

    def set(self) -> None:
        """Set the flag and wake all waiters."""
        self._is_set = True
        for waiter in self._waiters:
            if not waiter.done():
                waiter.set_result(True)

    def clear(self) -> None:
        """Clear the flag. Waiters that were already woken are not affected."""
        self._is_set = False

    async def wait(self, timeout_s: float | None = None) -> bool:
        """Wait for the flag. Return True once it is set, or False if the time runs out first."""
        if self._is_set:
            return True
        loop = asyncio.get_running_loop()
        waiter: asyncio.Future[bool] = loop.create_future()
        timer = None if timeout_s is None else loop.call_later(timeout_s, _on_timeout, waiter)
        self._waiters.append(waiter)
        try:
            return await waiter
        finally:
            self._waiters.remove(waiter)
            if timer is not None:
                timer.cancel()


def _on_timeout(waiter: asyncio.Future[bool]) -> None:
    if not waiter.done():
        waiter.set_result(False)
