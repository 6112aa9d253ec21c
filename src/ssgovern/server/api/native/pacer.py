"""Spreads expensive requests over event loop iterations.

One socket read can deliver thousands of them, and running them back to back would starve other
clients. The queue is bounded by each connection's limit on requests in flight.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable


class RequestPacer:
    """A FIFO queue that lets a fixed number of requests run per event loop iteration."""

    def __init__(self, at_once: int = 1) -> None:
        """`at_once` is the number of requests that may run per event loop iteration."""
        self._loop = asyncio.get_running_loop()
        self._waiting: deque[Callable[[], None]] = deque()
        self._at_once = at_once
        self._taken = 0
        self._is_given = False

    def __repr__(self) -> str:
        return f"<RequestPacer waiting={len(self._waiting)}>"

    def try_acquire(self, later: Callable[[], None]) -> bool:
        """Return whether an expensive request may run in this iteration of the event loop.

        Each iteration has a limited number of slots for such requests, and a True result takes one.
        After a False result, `later` is called once a slot is free. That slot is reserved for
        `later`, so its first call to `try_acquire` succeeds.
        """
        if self._is_given:
            self._is_given = False
            return True
        if self._taken >= self._at_once:
            self._waiting.append(later)
            return False
        if not self._taken:
            self._loop.call_soon(self._next)
        self._taken += 1
        return True

    async def wait(self) -> None:
        """Wait for a slot."""
        turn: asyncio.Future[None] = self._loop.create_future()

        def begin() -> None:
            if not turn.done():
                turn.set_result(None)

        if not self.try_acquire(begin):
            await turn

    def _next(self) -> None:
        self._taken = min(len(self._waiting), self._at_once)
        if self._taken:
            self._loop.call_soon(self._next)
        for _ in range(self._taken):
            self._is_given = True
            self._waiting.popleft()()
            self._is_given = False
