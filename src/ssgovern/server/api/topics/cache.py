"""The node's cache of topics: one subscription and one copy of each, whoever reads it (ADR 99).

The node's *relay* follows the topics. A kind of client adds a `CacheEntry` for the topics that it
reads, with what it derives from them. A copy lasts as long as some entry covers it. Callers check
access rights.

Invariants: each table is bounded, and never evicts an entry that is in use; a copy never reverts to
an older state, and an outage never empties it.
"""

from __future__ import annotations

import asyncio
import logging
import math
from abc import ABC, abstractmethod
from collections import OrderedDict
from collections.abc import Hashable
from typing import Any

from ssgovern import limits
from ssgovern.errors import OverloadedError
from ssgovern.model import NodeId
from ssgovern.server.api.cluster_client import ClusterClient, RelayClient
from ssgovern.server.api.topics.copies import OnRelayed, empty_copy, served_position_of
from ssgovern.server.service.min_positions import MinPositions

_logger = logging.getLogger("ssgovern.node")

_SWEEP_S = 5.0


class CacheFullError(OverloadedError):
    """The node cannot follow another topic, though another node may."""


class CacheEntry(ABC):
    """One kind of client's use of a topic, or of a pattern of topics."""

    __slots__ = ("used_s",)

    def __init__(self) -> None:
        self.used_s = asyncio.get_running_loop().time()

    @property
    @abstractmethod
    def is_in_use(self) -> bool:
        """Whether a client or a waiting request depends on the entry."""

    @property
    def must_end(self) -> bool:
        """Whether the next sweep drops the entry, because its subscription was rejected."""
        return False

    @abstractmethod
    def close(self) -> None:
        """Release the topics."""


class CacheTable[K: Hashable, E: CacheEntry]:
    """The entries of one kind, with the least recently used first."""

    def __init__(self, plural: str, entries_max: int, unused_s: float, remedy: str) -> None:
        self.entries: OrderedDict[K, E] = OrderedDict()
        self._plural, self._remedy = plural, remedy
        self._entries_max = entries_max
        self._unused_s = unused_s
        self._loop = asyncio.get_running_loop()
        self._is_full = False
        """Whether all entries were found in use during this turn of the loop."""
        self._logged_s = -math.inf

    def __len__(self) -> int:
        return len(self.entries)

    def use(self, key: K) -> E | None:
        """Return an entry, and postpone its eviction."""
        if (entry := self.entries.get(key)) is not None:
            entry.used_s = self._loop.time()
            self.entries.move_to_end(key)
        return entry

    def make_room(self, key: K) -> None:
        """Evict an unused entry if a new key needs its place. Raises CacheFullError."""
        if len(self.entries) < self._entries_max or key in self.entries:
            return
        # One request can name thousands of items, and each would search the whole table.
        for _ in range(0 if self._is_full else len(self.entries)):
            oldest, entry = next(iter(self.entries.items()))
            if not entry.is_in_use:
                self.drop(oldest)
                return
            self.entries.move_to_end(oldest)
        if not self._is_full:
            self._is_full = True
            self._loop.call_soon(self._on_next_turn)
        raise self._full(key)

    def _on_next_turn(self) -> None:
        self._is_full = False

    def drop(self, key: K) -> None:
        """End an entry."""
        self.entries.pop(key).close()

    def sweep(self, now_s: float) -> None:
        """End the entries that have failed, or have long been unused."""
        for key, entry in list(self.entries.items()):
            if entry.must_end:
                _logger.warning("the subscription to %s has failed, and begins again", key)
                self.drop(key)
            elif entry.is_in_use:
                entry.used_s = now_s
            elif now_s - entry.used_s > self._unused_s:
                self.drop(key)

    def _full(self, key: K) -> CacheFullError:
        reason = (
            f"this node follows {self._entries_max} {self._plural} already: ask another node, or"
            f" {self._remedy}"
        )
        if (now_s := self._loop.time()) >= self._logged_s + limits.FOREIGN_FULL_LOG_MS / 1000.0:
            self._logged_s = now_s
            _logger.error("cannot follow %s for a client: %s", key, reason)
        return CacheFullError(reason, limit=self._entries_max)


class TopicCache:
    """The topics that one node follows for its clients."""

    def __init__(
        self, node: NodeId, cluster: ClusterClient, min_positions: MinPositions, followed_max: int
    ) -> None:
        self.min_positions = min_positions
        self.on_relayed: OnRelayed | None = None
        """Receives the changes for native clients. A node in a cluster sets it at its start."""
        self.relay: RelayClient | None = None
        """None until `connect`."""
        self._node = node
        self._cluster = cluster
        self._followed_max = followed_max
        self._tables: list[CacheTable[Any, Any]] = []
        min_positions.position_of = served_position_of

    async def connect(self) -> RelayClient:
        """Return the relay, which is opened on first use. Raises SsGovernError."""
        if self.relay is None:
            relay = await self._cluster.relay(
                self._node, lambda key: empty_copy(key, self.on_relayed)
            )
            self.relay, self.min_positions.relay = relay, (relay.session, relay.watches)
        return self.relay

    def add_table(
        self,
        plural: str,
        unused_s: float,
        entries_max: int = 0,
        remedy: str = "raise limits.followed_max",
    ) -> CacheTable[Any, Any]:
        """Return a new table, whose entries end once they have been unused for a time."""
        self._tables.append(CacheTable(plural, entries_max or self._followed_max, unused_s, remedy))
        return self._tables[-1]

    async def run(self) -> None:
        """End needless entries, until cancelled."""
        while True:
            await asyncio.sleep(_SWEEP_S)
            for table in self._tables:
                table.sweep(asyncio.get_running_loop().time())
