"""Requests that wait until something changes: how many there are, and that they end.

Knows no service. Invariants: once stopped, nobody waits any more and nobody begins to; nobody
waits so often that others cannot (`transport.shares`).
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from contextlib import contextmanager

from ssgovern import limits
from ssgovern.errors import ShuttingDownError
from ssgovern.transport.shares import Shares


class WaitingRequests:
    """All requests of a port that wait."""

    def __init__(self, watches_max: int = limits.HTTP_WATCHES_MAX) -> None:
        self._shares: Shares[str] = Shares(watches_max)
        self._waiting: dict[asyncio.Event, None] = {}
        self.stopping = False

    def __len__(self) -> int:
        return len(self._waiting)

    @contextmanager
    def one_more(self, wakeup: asyncio.Event, asker: str) -> Iterator[None]:
        """Be among those who wait; `wakeup` is set when all have to end. As `check_room`."""
        self.check_room(asker)
        self._waiting[wakeup] = None
        self._shares.take(asker)
        try:
            yield
        finally:
            self._shares.give_back(asker)
            del self._waiting[wakeup]

    def check_room(self, asker: str) -> None:
        """Raise OverloadedError if there are as many as may be, ShuttingDownError.

        `asker` is who asks, as `Asked.asker` says it.
        """
        if self.stopping:
            raise ShuttingDownError("this node is stopping")
        self._shares.check(asker, "requests wait for changes at this node")

    def stop(self) -> None:
        """Have everybody who waits end."""
        self.stopping = True
        for wakeup in self._waiting:
            wakeup.set()
