"""Decides which shards this node may read and write now, from its roles, lease and shard map.

This module changes no state. Invariant: a primary serves reads and writes only while it holds a
lease, because no other node can be promoted during that time. A single node needs no lease.
"""

from __future__ import annotations

import asyncio
from collections.abc import Collection

from ssgovern.core.controller.rows import NOBODY
from ssgovern.errors import ShardMovedError, ShardUnavailableError, SsGovernError
from ssgovern.model import ShardId
from ssgovern.server.node.shards.hosted import HostedShards
from ssgovern.wire.pb import native_pb2


class ShardPlacement:
    """Implements `service.placement.Placement`: decides which shards this node may serve."""

    def __init__(self, shards: HostedShards) -> None:
        self._node = shards.node
        self._metadata = shards.metadata
        self._shards = shards
        self._exclusive = shards.exclusive
        self._loop = asyncio.get_running_loop()

    @property
    def map_version(self) -> int:
        return self._metadata.map_version

    @property
    def apply_version(self) -> int:
        return self._metadata.state.settings.apply_version

    @property
    def capabilities(self) -> Collection[str]:
        return self._metadata.state.settings.capabilities

    def map_update(self, since: int) -> native_pb2.ShardMapUpdate:
        return self._metadata.map_update(since, self._node)

    def check_write(self, shard: ShardId) -> None:
        if self._exclusive:
            return
        primary = self._shards.hosted[shard].primary
        if primary is None:
            raise self._not_here(shard)
        refusal = primary.refusal(self._now_ms())
        if refusal is not None:
            raise refusal
        if not primary.has_begun:
            raise ShardUnavailableError(
                f"the primary of shard {shard} found no space yet to begin its epoch", shard=shard
            )
        if self._shards.stopping or self._shards.row(shard).successor != NOBODY:
            raise ShardUnavailableError(
                f"shard {shard} is being handed over: ask again in a moment", shard=shard
            )

    def check_read(self, shard: ShardId, *, replica_too: bool) -> None:
        if self._exclusive:
            return
        hosted = self._shards.hosted[shard]
        if hosted.may_read(self._now_ms()) or (replica_too and self.holds(shard)):
            return
        if hosted.primary is None:
            raise self._not_here(shard)
        raise ShardUnavailableError(
            f"the primary of shard {shard} may not act: it has not heard from the controller, "
            "has not finished starting, or is handing the shard over",
            shard=shard,
        )

    def holds(self, shard: ShardId) -> bool:
        # This node counts as holding the shard only if its copy is recent enough to read. That is
        # so if the copy has been in sync at some time since this process started, even if it lags
        # now. Any other copy may be arbitrarily old.
        return self._shards.hosted[shard].settled

    def keeps(self, shard: ShardId) -> bool:
        """Whether this node holds a shard, and is not about to drop it."""
        return self.holds(shard) and self._node in self._shards.row(shard).holders

    def _not_here(self, shard: ShardId) -> SsGovernError:
        primary = self._shards.row(shard).primary
        if primary in (NOBODY, self._node):
            return ShardUnavailableError(
                f"shard {shard} has no primary at present: ask again in a moment", shard=shard
            )
        return ShardMovedError(
            f"node {primary} is the primary of shard {shard}",
            shard=shard,
            node=primary,
            map_version=self.map_version,
        )

    def _now_ms(self) -> int:
        return int(self._loop.time() * 1000.0)
