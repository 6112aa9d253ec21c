"""Sends shard snapshots to other nodes in pieces, with bounded concurrency; reassembles them."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Iterator, Sequence

from ssgovern import limits
from ssgovern.core.registry.snapshot import CapturedShard, capture, encode_chunks
from ssgovern.core.registry.state import ShardState
from ssgovern.core.replication.codec import (
    SnapshotAssembler,
    encode_snapshot_end,
    encode_snapshot_pieces,
)
from ssgovern.core.replication.messages import (
    InstallSnapshot,
    SendSnapshot,
)
from ssgovern.core.replication.replicated import ReplicatedPrimary
from ssgovern.model import NodeId, ShardId
from ssgovern.server.node.shards.hosted import HostedShard
from ssgovern.server.node.shards.replication_sender import ReplicationLinks
from ssgovern.wire.frames import MessageType

log = logging.getLogger("ssgovern.shards")


class SnapshotSender:
    """Sends shard states to replicas that the log cannot bring up to date."""

    def __init__(self, links: ReplicationLinks, states: Sequence[ShardState]) -> None:
        self._links = links
        self._states = states
        self._sending = asyncio.Semaphore(limits.SHARD_TRANSFERS_MAX)
        self._to_send: dict[tuple[ShardId, NodeId], SendSnapshot] = {}
        """Active and queued transfers, at most one per shard and target."""
        self.sent = 0

    def send(self, group: asyncio.TaskGroup, hosted: HostedShard, effect: SendSnapshot) -> None:
        """Start sending a shard, unless the same transfer is in progress."""
        # The same transfer may be requested again, because a large one can take longer than the
        # primary's retry timeout.
        key = (effect.shard, effect.target)
        begun = key in self._to_send
        if not begun or self._to_send[key] != effect:
            self._to_send[key] = effect
        if not begun:
            group.create_task(self._send_shard(hosted, key), name=f"send-shard-{hosted.shard}")

    async def _send_shard(self, hosted: HostedShard, key: tuple[ShardId, NodeId]) -> None:
        sent: SendSnapshot | None = None
        try:
            while self._to_send[key] is not sent:
                async with self._sending:
                    sent = self._to_send[key]
                    await self._send_snapshot(hosted, sent)
        finally:
            del self._to_send[key]

    async def _send_snapshot(self, hosted: HostedShard, effect: SendSnapshot) -> None:
        primary = hosted.primary
        if primary is None or primary.epoch != effect.epoch:
            return
        if not primary.replicates_to(effect.target):
            return
        captured = capture(self._states[effect.shard])
        self.sent += 1
        pieces = _pieces(primary, effect, captured, self.sent)
        await self._links.send_paced(effect.target, MessageType.SHARD_SNAPSHOT, pieces)


def _pieces(
    primary: ReplicatedPrimary, effect: SendSnapshot, captured: CapturedShard, transfer: int
) -> Iterator[bytes]:
    """Yield a shard's pieces, stopping early if the target is no longer a replica.

    On a slow link, a useless transfer would hold up the queued ones.
    """
    shard, epoch, position = effect.shard, effect.epoch, captured.position
    chunks = encode_chunks(captured)
    for piece in encode_snapshot_pieces(
        shard, epoch, position, effect.replaces, chunks, transfer=transfer
    ):
        if not primary.replicates_to(effect.target):
            yield encode_snapshot_end(shard, epoch, transfer=transfer)
            return
        yield piece


class SnapshotReceiver:
    """Reassembles the shard states that other nodes send."""

    def __init__(self) -> None:
        self._assemblers: dict[NodeId, SnapshotAssembler] = {}

    def add(self, source: NodeId, body: bytes) -> InstallSnapshot | None:
        """Add a piece; return the snapshot if it is complete. Raises RemoteProtocolError."""
        assembler = self._assemblers.get(source)
        if assembler is None:
            assembler = self._assemblers[source] = SnapshotAssembler(source)
        dropped = assembler.dropped
        snapshot = assembler.add(body)
        if snapshot is None and assembler.dropped > dropped:
            log.warning(
                "no room for a shard's state from node %d, which will send it again: no more than "
                "%d MiB of snapshots are buffered. If this repeats, a shard is too large to be "
                "copied: reduce the number of instances of its services",
                source,
                limits.REPLICATION_SNAPSHOT_BYTES_MAX >> 20,
            )
        return snapshot

    def discard(self, source: NodeId) -> None:
        """Drop the incomplete snapshots of a node whose connection was lost."""
        self._assemblers.pop(source, None)
