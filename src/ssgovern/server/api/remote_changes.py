"""Reports which shards on other nodes have changed, without the changes themselves.

The node's client tracks only positions (`client.subscriptions.view.PositionView`), so following a
large group stores the names of its services but not their instances. Invariant: `take` returns
every shard that changed since the previous call, however long ago that was.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import Protocol

from ssgovern.errors import ClosedError, ShuttingDownError
from ssgovern.model import Reach, ShardId, shard_of
from ssgovern.sdk.client.subscriptions.documents import ReceivedDocument
from ssgovern.sdk.client.subscriptions.watch import Reader, Target, Watch
from ssgovern.sdk.client.values import Change


class WatchSource(Protocol):
    """A source of watches; implemented by `client.subscriptions.watches.Watches`."""

    def open(self, target: Target, reader: Reader[ReceivedDocument]) -> Watch[ReceivedDocument]:
        """Add a reader to the watch of a target, and return the watch."""

    def release(self, watch: Watch[ReceivedDocument], reader: Reader[ReceivedDocument]) -> None:
        """Remove a reader."""


class RemoteChanges:
    """Notifies of changes to one service, or to the services that match a pattern.

    `reach` limits a pattern to the services that the reader may see. Close the object after use.
    """

    def __init__(self, source: WatchSource, target: Target, reach: Reach | None = None) -> None:
        self._source = source
        self._reach = reach
        self._shards: dict[ShardId, None] = {}
        self._wakeup = asyncio.Event()
        self._watch = source.open(target, self)

    @property
    def is_current(self) -> bool:
        """Whether the subscription is currently up to date in every shard."""
        return self._watch.is_current

    @property
    def has_any(self) -> bool:
        """Whether `take` has something to report: a changed shard, or an error that it raises."""
        return bool(self._shards) or self._watch.error is not None

    def on_change(self, change: Change[ReceivedDocument]) -> None:
        """Record the shard of a change."""
        if self._reach is None or self._reach.matches(change.key):
            self._shards[shard_of(*change.key)] = None
            self._wakeup.set()

    def on_ended(self) -> None:
        """Wake the waiter, because the watch has ended."""
        self._wakeup.set()

    async def woken(self, seconds: float) -> None:
        """Wait for a change notification, at most `seconds`."""
        with suppress(TimeoutError):
            async with asyncio.timeout(seconds):
                await self._wakeup.wait()

    def take(self) -> dict[ShardId, None]:
        """Return and clear the changed shards. Raises if the watch has ended."""
        error = self._watch.error
        if isinstance(error, ClosedError):
            raise ShuttingDownError("this node is stopping: ask another")
        if error is not None:
            raise error
        self._wakeup.clear()
        found, self._shards = self._shards, {}
        return found

    def close(self) -> None:
        """Unsubscribe."""
        self._source.release(self._watch, self)
