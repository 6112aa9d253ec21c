"""Cluster status and cluster commands for operators.

Any node forwards commands to the controller, so they go to whichever node is connected. Invariant:
a command that is not idempotent is not retried after a lost response.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Sequence
from dataclasses import fields

from ssgovern.errors import InvalidArgumentError
from ssgovern.model import LogPosition, ShardId
from ssgovern.sdk.client import arguments
from ssgovern.sdk.client.base import RegistryBase
from ssgovern.sdk.client.values import ClusterNode, ClusterStatus, NodeStatus, ShardPiece, ShardRow
from ssgovern.wire.frames import MessageType
from ssgovern.wire.pb import native_pb2

COMMAND_TIMEOUT_S = 15.0
"""The default timeout of a command. It allows for a controller election and a metadata commit."""
_SETTINGS = frozenset(native_pb2.ChangeSettings.DESCRIPTOR.fields_by_name)


class ClusterCalls(RegistryBase):
    """The cluster administration calls of `Registry`."""

    async def status(self, *, timeout: float | None = None) -> NodeStatus:
        """Return the status of the connected node."""
        response = await self._session.call(
            MessageType.STATUS,
            native_pb2.StatusRequest(),
            native_pb2.StatusResponse,
            self._deadline(timeout),
            repeatable=True,
        )
        return NodeStatus(
            **{field.name: getattr(response, field.name) for field in fields(NodeStatus)}
        )

    async def cluster_status(
        self, shards: bool = False, *, timeout: float | None = None
    ) -> ClusterStatus:
        """Return the cluster's status as one node sees it; `shards` adds the shard map."""
        answer = await self._session.call(
            MessageType.CLUSTER_STATUS,
            native_pb2.ClusterStatusRequest(shards=shards),
            native_pb2.ClusterStatusResponse,
            self._deadline(timeout),
            repeatable=True,
        )
        return status_from_wire(answer)

    async def cluster_leave(self, node_id: int, *, timeout: float | None = None) -> str:
        """Move all shards off a node, then remove it permanently.

        Like the other commands, it returns a message that describes the decision; execution may
        take longer. Raises InvalidArgumentError if the command is not possible.
        """
        node_id = arguments.unsigned("node_id", node_id)
        return await self._command(native_pb2.ClusterCommandRequest(leave=node_id), timeout)

    async def cluster_stay(self, node_id: int, *, timeout: float | None = None) -> str:
        """Cancel a node's pending leave."""
        node_id = arguments.unsigned("node_id", node_id)
        return await self._command(native_pb2.ClusterCommandRequest(stay=node_id), timeout)

    async def cluster_transfer(self, shard: int, to: int, *, timeout: float | None = None) -> str:
        """Make a node the primary of a shard."""
        transfer = native_pb2.TransferShard(
            shard=arguments.unsigned("shard", shard, 32), to=arguments.unsigned("to", to)
        )
        return await self._command(native_pb2.ClusterCommandRequest(transfer=transfer), timeout)

    async def cluster_transfer_controller(self, to: int, *, timeout: float | None = None) -> str:
        """Transfer the controller role to another candidate."""
        to = arguments.unsigned("to", to)
        return await self._command(
            native_pb2.ClusterCommandRequest(transfer_controller=to), timeout
        )

    async def cluster_settings(self, /, *, timeout: float | None = None, **changes: int) -> str:
        """Change the given settings and leave the others unchanged.

        The names are `copies`, `min_in_sync`, `moves_max`, `fence_after_ms` and `lost_after_ms`.
        """
        unknown = sorted(changes.keys() - _SETTINGS)
        if unknown or not changes:
            raise InvalidArgumentError(
                f"settings {', '.join(unknown) or '(none)'}: allowed are "
                f"{', '.join(sorted(_SETTINGS))}",
                field="settings",
            )
        settings = native_pb2.ChangeSettings(
            **{name: arguments.unsigned(name, value, 32) for name, value in changes.items()}
        )
        return await self._command(native_pb2.ClusterCommandRequest(settings=settings), timeout)

    async def cluster_candidates(
        self, *, add: int = 0, remove: int = 0, timeout: float | None = None
    ) -> str:
        """Add a node to the candidates, or remove one. A node id of 0 is ignored."""
        change = native_pb2.CandidateChange(
            add=arguments.unsigned("add", add), remove=arguments.unsigned("remove", remove)
        )
        return await self._command(native_pb2.ClusterCommandRequest(candidates=change), timeout)

    async def cluster_unclean(
        self, shard: int, node_id: int, *, timeout: float | None = None
    ) -> str:
        """Promote a node that may lack acknowledged writes. A last resort.

        Not retried after a lost response: check `cluster_status` in that case.
        """
        unclean = native_pb2.UncleanElection(
            shard=arguments.unsigned("shard", shard, 32),
            node_id=arguments.unsigned("node_id", node_id),
        )
        return await self._command(
            native_pb2.ClusterCommandRequest(unclean=unclean), timeout, repeatable=False
        )

    async def read_shard(
        self, shard: int, *, optional: Sequence[str] = (), timeout: float | None = None
    ) -> AsyncIterator[ShardPiece]:
        """Stream a point-in-time snapshot of a shard in chunks, for a backup.

        `timeout` applies to each chunk. Nothing is retried: after a failure, start again.
        The data of the `optional` capabilities is left out if the client may not read it.
        """
        await self._session.connected(self._deadline(timeout))
        node = self._session.primary_of_shard(ShardId(shard))
        number = 0
        while True:
            answer = await self._session.ask(
                node,
                MessageType.READ_SHARD,
                native_pb2.ReadShardRequest(shard=shard, number=number, optional=optional),
                native_pb2.ReadShardResponse,
                self._deadline(timeout),
            )
            position = LogPosition(answer.epoch, answer.revision)
            yield ShardPiece(position, answer.instances, answer.chunk, tuple(answer.left_out))
            if answer.done:
                return
            number += 1

    async def _command(
        self,
        request: native_pb2.ClusterCommandRequest,
        timeout: float | None,
        *,
        repeatable: bool = True,
    ) -> str:
        answer = await self._session.call(
            MessageType.CLUSTER_COMMAND,
            request,
            native_pb2.ClusterCommandResponse,
            self._deadline(max(COMMAND_TIMEOUT_S, self._timeout_s) if timeout is None else timeout),
            repeatable=repeatable,
        )
        return answer.sentence


def status_from_wire(answer: native_pb2.ClusterStatusResponse) -> ClusterStatus:
    """Convert a cluster's status from its wire form."""
    return ClusterStatus(
        cluster_id=answer.cluster_id,
        map_version=answer.map_version,
        controller_id=answer.controller_id,
        term=answer.term,
        index=answer.index,
        nodes=tuple(map(_node, answer.nodes)),
        shards=tuple(map(_row, answer.shards)),
        copies=answer.copies,
        min_in_sync=answer.min_in_sync,
        shards_total=answer.shards_total,
        shards_unavailable=answer.shards_unavailable,
        shards_below_copies=answer.shards_below_copies,
        moves=answer.moves,
        node_id=answer.node_id,
        controller_heard=answer.controller_heard,
        candidates=tuple(answer.candidates),
        node_id_next=answer.node_id_next,
        moves_max=answer.moves_max,
        fence_after_ms=answer.fence_after_ms,
        lost_after_ms=answer.lost_after_ms,
        awaited=tuple(map(_node, answer.awaited)),
    )


def _node(line: native_pb2.ClusterNodeStatus) -> ClusterNode:
    return ClusterNode(
        node_id=line.node_id,
        name=line.name,
        address=line.address,
        zone=line.zone,
        live=line.live,
        leaving=line.leaving,
        lost=line.lost,
        candidate=line.candidate,
        primaries=line.primaries,
        holds=line.holds,
        in_sync=line.in_sync,
        session=line.session,
        machine=line.machine,
    )


def _row(line: native_pb2.ShardStatus) -> ShardRow:
    return ShardRow(
        shard=line.shard,
        epoch=line.epoch,
        version=line.version,
        primary=line.primary,
        holders=tuple(line.holders),
        in_sync=tuple(line.in_sync),
        eligible=tuple(line.eligible),
        incoming=line.incoming,
        outgoing=line.outgoing,
        successor=line.successor,
    )
