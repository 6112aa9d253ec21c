"""What is new in services that other nodes hold: of which shards, and not what.

Hears it from a client of the node that keeps positions and no lists
(`client.following.view.PositionView`):
whoever follows all of a large group takes no more memory than its names. Knows no requests.
Invariant: what changed since `take` was asked last is in the next answer, however late that is.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import Protocol

from ssgovern.client.following.watch import Reader, Target, Watch
from ssgovern.client.values import Change
from ssgovern.errors import ClosedError, ShuttingDownError
from ssgovern.model import Reach, ShardId, shard_of


class Source(Protocol):
    """Who tells changes: in practice `client.following.watches.Watches`."""

    def open(self, target: Target, reader: Reader) -> Watch:
        """Return the watch of a target, with one more reader."""

    def release(self, watch: Watch, reader: Reader) -> None:
        """Take a reader away."""


class RemoteChanges:
    """One who follows a service, or a pattern within a reach. `close` it."""

    def __init__(self, source: Source, target: Target, reach: Reach | None = None) -> None:
        self._source = source
        self._reach = reach
        self._shards: dict[ShardId, None] = {}
        self._wakeup = asyncio.Event()
        self._watch = source.open(target, self)

    @property
    def is_current(self) -> bool:
        """Whether nodes tell of all shards at present."""
        return self._watch.is_current

    @property
    def has_any(self) -> bool:
        """Whether there is something to take, or will never be."""
        return bool(self._shards) or self._watch.error is not None

    def on_change(self, change: Change) -> None:
        """Take note of where something changed."""
        if self._reach is None or self._reach.matches(change.key):
            self._shards[shard_of(*change.key)] = None
            self._wakeup.set()

    def on_ended(self) -> None:
        """Hear that there will be no more."""
        self._wakeup.set()

    async def woken(self, seconds: float) -> None:
        """Wait until there is something to take, for a time at most."""
        with suppress(TimeoutError):
            async with asyncio.timeout(seconds):
                await self._wakeup.wait()

    def take(self) -> dict[ShardId, None]:
        """Return the shards in which something changed. Raises why no more is told."""
        error = self._watch.error
        if isinstance(error, ClosedError):
            raise ShuttingDownError("this node is stopping: ask another")
        if error is not None:
            raise error
        self._wakeup.clear()
        found, self._shards = self._shards, {}
        return found

    def close(self) -> None:
        """Follow no longer."""
        self._source.release(self._watch, self)
