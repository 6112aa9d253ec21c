"""Keeps the console usable while the collector is overloaded."""

from __future__ import annotations

import asyncio
import math
import threading
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager

from ssgovern.collector.backpressure import HELD_S_MAX, Backpressure

_EARNED, _CREDIT_S_MAX = 0.5, 8.0
"""Each second of other work earns this much time for pauses, up to enough for a few pages."""
_NEXT_QUERY_S = 0.1
"""A page sends its next query within this time."""


class QueryPriority:
    """Pauses senders, the writer and other queries for a page's query, for a share of the time.

    They all compete for the interpreter's lock, so a page would otherwise take several times as
    long. Only `let_pass` may be called outside the event loop.
    """

    def __init__(self) -> None:
        self.is_overloaded = False
        self.senders = Backpressure()
        self._running = 0
        self._credit_s, self._credited_s = _CREDIT_S_MAX, -math.inf
        self._pause = ExitStack()
        self._timer: asyncio.TimerHandle | None = None
        """Ends the pause, which began at `_credited_s`. It is None outside a pause."""
        self._may_write = threading.Event()
        self._may_write.set()

    @contextmanager
    def query(self) -> Iterator[None]:
        """Run a page's query inside this block."""
        loop = asyncio.get_running_loop()
        if self._timer is not None or (self.is_overloaded and self._maybe_pause(loop.time())):
            self._resume_by(math.inf)
        self._running += 1
        try:
            yield
        finally:
            self._running -= 1
            if self._timer is not None and not self._running:
                self._resume_by(loop.time() + _NEXT_QUERY_S)

    def let_pass(self) -> None:
        """Block the writer's thread until a pause ends."""
        if not self._may_write.is_set():
            # A stopping event loop waits for this thread, and then runs no timer.
            self._may_write.wait(HELD_S_MAX)
            self._may_write.set()

    async def resumed(self) -> None:
        """Wait until a pause ends."""
        if self._timer is not None:
            self._pause.callback((ended := asyncio.Event()).set)
            await ended.wait()

    def _maybe_pause(self, now_s: float) -> bool:
        earned_s = _EARNED * (now_s - self._credited_s)
        self._credit_s, self._credited_s = min(self._credit_s + earned_s, _CREDIT_S_MAX), now_s
        if self._credit_s < _NEXT_QUERY_S:
            return False
        self._may_write.clear()
        self._pause.callback(self._may_write.set)
        self._pause.enter_context(self.senders.held())
        return True

    def _resume_by(self, time_s: float) -> None:
        if self._timer is not None:
            self._timer.cancel()
        latest_s = self._credited_s + min(self._credit_s, HELD_S_MAX)
        self._timer = asyncio.get_running_loop().call_at(min(time_s, latest_s), self._resume)

    def _resume(self) -> None:
        now_s = asyncio.get_running_loop().time()
        self._credit_s -= now_s - self._credited_s
        self._timer, self._credited_s = None, now_s
        self._pause.close()
