"""Long work takes turns: a little of it is done in each turn of the loop.

One read of a socket can bring thousands of long questions, and while they are answered nobody else
is heard. Knows no question. Who waits is limited by what a connection may have in flight.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable


class WorkQueue:
    """Owned by one loop."""

    def __init__(self, at_once: int = 1) -> None:
        """`at_once` may do something in the same turn of the loop."""
        self._loop = asyncio.get_running_loop()
        self._waiting: deque[Callable[[], None]] = deque()
        self._at_once = at_once
        self._taken = 0
        self._is_given = False

    def __repr__(self) -> str:
        return f"<Turns waiting={len(self._waiting)}>"

    def take(self, later: Callable[[], None]) -> bool:
        """Tell whether this turn is the caller's; if not, `later` is called when it has one.

        Then it may ask again, and is told that it is.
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
        """Return when it is the caller's turn."""
        turn: asyncio.Future[None] = self._loop.create_future()

        def begin() -> None:
            if not turn.done():
                turn.set_result(None)

        if not self.take(begin):
            await turn

    def _next(self) -> None:
        self._taken = min(len(self._waiting), self._at_once)
        if self._taken:
            self._loop.call_soon(self._next)
        for _ in range(self._taken):
            self._is_given = True
            self._waiting.popleft()()
            self._is_given = False
