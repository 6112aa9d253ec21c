"""The membership of a node that is configured without peers: a cluster of one (ADR 35).

With one member there is nothing to agree on, so the metadata is computed at each start instead of
being logged. Every shard gets a new epoch, with this node as its primary and as the only member of
its in-sync set. Only users, tokens and roles cannot be computed; they are saved in the `access`
file. A start therefore needs no election, no lease and no free disk space.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterable
from dataclasses import replace

from ssgovern.core.controller.access import AccessState, decide_access
from ssgovern.core.controller.access_codec import command_from_wire
from ssgovern.core.controller.rows import PlacementRow
from ssgovern.core.controller.state import (
    FORMAT_VERSION_MAX,
    ClusterSettings,
    ClusterState,
    NodeRow,
)
from ssgovern.model import (
    NodeId,
)
from ssgovern.runtime import Disk
from ssgovern.server.api.native.server import NativeServer
from ssgovern.server.components import with_entries
from ssgovern.server.node.access import store as access_store
from ssgovern.server.node.config.topology import Address
from ssgovern.server.node.membership.identity import Identity
from ssgovern.server.node.shards.host import ShardHost
from ssgovern.server.node.shards.hosted import HostedShards
from ssgovern.server.service.roles import BUILT_IN
from ssgovern.wire.pb import native_pb2

_SESSION = 1
"""The fixed number of a single node's session.

In a cluster, peers use this number to tell a restarted node from its earlier process. A single node
has no peers, so the number never needs to change.
"""


class NoLinks:
    """The links of a node without peers: no message can be delivered."""

    def send(self, node: NodeId, type_: int, body: bytes) -> bool:
        return False

    async def send_paced(self, node: NodeId, type_: int, bodies: Iterable[bytes]) -> bool:
        return False


class StandaloneMembership:
    """Implements `node.node.Membership` for a node without peers."""

    links = NoLinks()
    has_lease = True
    seems_unreachable = False

    def __init__(
        self, name: str, identity: Identity, root: Disk, shards: HostedShards, access: AccessState
    ) -> None:
        self.identity = identity
        self._root = root
        self._metadata = shards.metadata

        me = identity.node_id
        shard_map = shards.next_exclusive_map(identity.first_epoch)
        state = ClusterState(0)
        state.cluster_id = identity.cluster_id
        state.settings = ClusterSettings(
            format_version=FORMAT_VERSION_MAX,
            capabilities=with_entries(),
            copies=1,
            # These settings are reported as 0, because a single node never moves a shard or gets
            # fenced.
            moves_max=0,
            fence_after_ms=0,
            lost_after_ms=0,
        )
        state.access = access
        state.nodes[me] = NodeRow(me, name, "", "", identity.node_uuid, b"", _SESSION)
        state.rows = [PlacementRow(row.epoch, 0, me, (me,), (me,)) for row in shard_map.shards]
        state.map_version = shard_map.version
        self._metadata.install(state)

    async def attach(self, group: asyncio.TaskGroup, host: ShardHost, server: NativeServer) -> None:
        await host.lead_all(_SESSION)

    def start(self, address: Address) -> None:
        state, me = self._metadata.state.copy(), self.identity.node_id
        state.nodes[me] = replace(state.nodes[me], address=str(address))
        self._metadata.install(state)

    async def leave(self) -> None:
        """Return immediately: there is no node to hand shards to."""

    def close(self) -> None:
        """Do nothing: there are no tasks."""

    def waiting_for(self) -> str:
        return ""

    def not_ready(self) -> str:
        return ""

    def has_caught_up(self) -> bool:
        return True

    async def ask_controller(self, type_: int, body: bytes, deadline: float) -> bytes:
        raise AssertionError("a primary without replicas never asks to change its row")

    async def decide_access(self, request: native_pb2.AccessRequest) -> str:
        wanted, access = command_from_wire(request, BUILT_IN), self._metadata.state.access
        change, sentence = decide_access(access, wanted.command, wanted.time_ms, BUILT_IN)
        if change is not None:
            access = access.changed(change)
            await access_store.save(self._root, access)
            state = self._metadata.state.copy()
            state.access = access
            self._metadata.install(state)
        return sentence

    def cluster_status(
        self, request: native_pb2.ClusterStatusRequest
    ) -> native_pb2.ClusterStatusResponse:
        return self._metadata.cluster_status(
            self.identity.node_id, shards=request.shards, controller_heard=False
        )
