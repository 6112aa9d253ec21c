"""Limits the number of long polls and streams, and ends them at shutdown.

Invariants: after `stop`, all waiting requests end and new ones are rejected; no caller can use up
the whole limit (`transport.shares`).
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from contextlib import contextmanager

from ssgovern import limits
from ssgovern.errors import ShuttingDownError
from ssgovern.transport.shares import Shares


class WaitingRequests:
    """Tracks and limits the long polls and streams of one port."""

    def __init__(self, watches_max: int = limits.HTTP_WATCHES_MAX) -> None:
        self._shares: Shares[str] = Shares(watches_max)
        self._waiting: dict[asyncio.Event, None] = {}
        self.stopping = False

    def __len__(self) -> int:
        return len(self._waiting)

    def fit_into(self, connections_max: int) -> None:
        """Leave a fifth of a port's connections to other requests, unless it has very few."""
        most = max(connections_max * 4 // 5, limits.HTTP_PREFIX_WATCHES_MAX)
        self._shares.room = min(self._shares.room, most)

    @contextmanager
    def one_more(self, wakeup: asyncio.Event, caller: str) -> Iterator[None]:
        """Count a request as waiting for the duration of the block.

        `wakeup` is set when `stop` is called. Raises the same errors as `check_capacity`.
        """
        self.check_capacity(caller)
        self._waiting[wakeup] = None
        self._shares.acquire(caller)
        try:
            yield
        finally:
            self._shares.release(caller)
            del self._waiting[wakeup]

    def check_capacity(self, caller: str) -> None:
        """Raise unless the caller may start another waiting request.

        Raises OverloadedError if the caller's share is used up, and ShuttingDownError if the node
        is stopping. `caller` is the value of `ApiRequest.caller`.
        """
        if self.stopping:
            raise ShuttingDownError("this node is stopping")
        self._shares.check(caller, "requests wait for changes at this node")

    def stop(self) -> None:
        """Wake all waiting requests so that they end."""
        self.stopping = True
        for wakeup in self._waiting:
            wakeup.set()
