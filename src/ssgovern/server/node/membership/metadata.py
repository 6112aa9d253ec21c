"""The cluster metadata as replayed on this node.

Candidates receive entries from Raft, other nodes from the controller's pushes and responses.
Committed entries are final, so their source does not matter and duplicates are harmless: each is
applied once, in index order.

Listeners are called after each entry. Recent entries are kept encoded, to serve other nodes.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import NamedTuple

from ssgovern import limits
from ssgovern.core.controller.codec import decode_snapshot, decode_timed_entry, encode_snapshot
from ssgovern.core.controller.log import MetadataEntry
from ssgovern.core.controller.rows import NOBODY, PlacementRow
from ssgovern.core.controller.safety import unavailable
from ssgovern.core.controller.state import ClusterState, NodeRow, Record
from ssgovern.errors import Cause, PeerRefusedError
from ssgovern.model import SHARDS, NodeId, ShardId
from ssgovern.transport.handshake import PeerHello
from ssgovern.wire.codec import decode, encode
from ssgovern.wire.pb import native_pb2, peer_pb2


class MetadataChange(NamedTuple):
    """The changes made by an entry or a snapshot."""

    shards: tuple[ShardId, ...]
    nodes_changed: bool
    """Whether a node or a cluster setting changed."""


OnChange = Callable[[MetadataChange], None]
OnRecords = Callable[[Sequence[Record]], None]
OnEntry = Callable[[int, int, Sequence[Record], Mapping[ShardId, PlacementRow]], None]


class Metadata:
    """This node's copy of the cluster metadata. Do not cache `state`: a snapshot replaces it."""

    def __init__(self, shards: int = SHARDS) -> None:
        self.state = ClusterState(shards)
        self.index = 0
        """Index of the last replayed entry."""
        self.remembered_directories: Mapping[NodeId, bytes] = {}
        """The id of each other candidate's data directory, as this node saved it before its
        restart. These ids are used to check peers until the metadata (`state`) lists those nodes
        again.
        """
        self.controller_id = NOBODY
        """The id of the last known controller, elected in `term`, or 0 if none is known."""
        self.term = 0
        self.listeners: list[OnChange] = []
        self.record_listeners: list[OnRecords] = []
        """Called with each entry's records, before `listeners`. Not called for snapshots."""
        self.entry_listeners: list[OnEntry] = []
        """Called for each entry with its index, wall time, records and the rows it replaced."""
        self._entries: deque[tuple[int, bytes]] = deque(maxlen=limits.METADATA_PUSHED_ENTRIES_MAX)
        self._snapshot = (-1, b"")
        """The index and bytes of the last encoded snapshot."""
        # The map version at which each row last changed, and the version at which the list of nodes
        # last changed.
        self._rows_changed_at = [0] * shards
        self._nodes_changed_at = 0

    def __repr__(self) -> str:
        return (
            f"<Metadata index={self.index} controller={self.controller_id} term={self.term} "
            f"{self.state!r}>"
        )

    @property
    def map_version(self) -> int:
        return self.state.map_version

    def check_directory(self, hello: PeerHello) -> None:
        """Reject a peer, inbound or outbound, that has a known id but another data directory.

        Such a peer has lost the votes and log entries that were acknowledged under its id. Raises
        PeerRefusedError.
        """
        known = self.state.nodes.get(hello.node_id)
        if known is None:
            directory_id = self.remembered_directories.get(hello.node_id, hello.directory_id)
            where = ""
        else:
            directory_id, where = known.directory_id, f" ({known.name}, {known.address})"
        if directory_id != hello.directory_id:
            raise PeerRefusedError(
                f"node id {hello.node_id} belongs to another data directory{where}: check that "
                "its disk is mounted, and that no other node has this id. A node that has lost "
                "its directory permanently needs a new id, and the old one leaves the cluster",
                cause=Cause.ID_TAKEN,
                node=hello.node_id,
            )

    # --- replay ----------------------------------------------------------------------------

    def apply(self, index: int, body: bytes) -> bool:
        """Replay an entry unless already replayed. Return False if earlier entries are missing.

        Raft's internal entries have an empty body. Raises UnsupportedVersionError for an entry that
        this version does not understand; replay cannot continue past it.
        """
        if index <= self.index:
            return True
        if index > self.index + 1:
            return False
        time_ms, records = decode_timed_entry(body) if body else (0, [])
        nodes_version = self.state.nodes_version
        before: dict[ShardId, PlacementRow] = {}
        for record in records:
            for shard, _ in record.rows:
                before.setdefault(shard, self.state.rows[shard])
            self.state.replay(record)
        self.index = index
        self._entries.append((index, body))
        for on_records in self.record_listeners if records else ():
            on_records(records)
        for on_entry in self.entry_listeners:
            on_entry(index, time_ms, records, before)
        if records:
            self._notify(MetadataChange(tuple(before), self.state.nodes_version != nodes_version))
        return True

    def restore(self, snapshot: bytes) -> bool:
        """Install the result of `snapshot()`, unless it is no newer than the current state."""
        state, index = decode_snapshot(snapshot)
        if index <= self.index:
            return False
        self.index = index
        self.install(state)
        return True

    def install(self, state: ClusterState) -> None:
        """Replace the whole state, and notify the listeners."""
        before, self.state = self.state, state
        state.nodes_version = before.nodes_version + 1
        if len(before.rows) != len(state.rows):
            self._rows_changed_at = [0] * len(state.rows)
            before = ClusterState(len(state.rows))
        self._entries.clear()
        changed = (
            ShardId(shard)
            for shard, (old, new) in enumerate(zip(before.rows, state.rows, strict=True))
            if old != new
        )
        self._notify(MetadataChange(tuple(changed), nodes_changed=True))

    def _notify(self, change: MetadataChange) -> None:
        for shard in change.shards:
            self._rows_changed_at[shard] = self.map_version
        if change.nodes_changed:
            self._nodes_changed_at = self.map_version
        for listener in self.listeners:
            listener(change)

    def on_applied(self, entries: Iterable[MetadataEntry]) -> None:
        """Replay entries committed by the local Raft."""
        for entry in entries:
            in_order = self.apply(entry.index, entry.body)
            assert in_order, f"Raft skipped entries between {self.index} and {entry.index}"

    def on_restored(self, snapshot: MetadataEntry) -> None:
        """Install a snapshot that the local Raft recovered or received."""
        if snapshot.body:
            self.restore(snapshot.body)
        elif snapshot.index > self.index:
            # The snapshot predates the founding, so only the index advances.
            assert not self.state.cluster_id, "an empty snapshot after the founding"
            self.index = snapshot.index
            self._entries.clear()

    def note_controller(self, controller: NodeId, term: int) -> bool:
        """Record the reported controller; return False if the report is stale."""
        if term < self.term or (term == self.term and controller == NOBODY):
            return False
        self.controller_id, self.term = controller, term
        return True

    def take(self, body: bytes) -> bool:
        """Apply the metadata that another node has sent (see `message`). Return False if entries
        are missing between the local metadata and the ones received.

        Raises InvalidArgumentError or UnsupportedVersionError if it cannot be read.
        """
        message = decode(peer_pb2.Metadata, body)
        self.note_controller(NodeId(message.controller_id), message.term)
        if message.snapshot:
            self.restore(message.snapshot)
        in_order = message.after <= self.index
        for item in message.entries:
            in_order = self.apply(item.index, item.body) and in_order
        return in_order

    # --- for other nodes -------------------------------------------------------------------

    def snapshot(self) -> bytes:
        """Return the whole state, encoded, as of `index`."""
        if self._snapshot[0] != self.index:
            self._snapshot = self.index, encode_snapshot(self.state, self.index)
        return self._snapshot[1]

    def message(self, after: int) -> bytes:
        """Return a message that brings another node up to date from index `after`.

        It holds as many of the following entries as fit, or a snapshot if those entries are no
        longer kept.
        """
        message = peer_pb2.Metadata(controller_id=self.controller_id, term=self.term)
        missing = self.index - after
        if missing > len(self._entries):
            message.after = self.index
            message.snapshot = self.snapshot()
            return encode(message)
        message.after = min(after, self.index)
        size = 0
        for place in range(len(self._entries) - max(0, missing), len(self._entries)):
            index, body = self._entries[place]
            size += len(body)
            if size > limits.METADATA_PUSHED_BYTES_MAX and message.entries:
                break
            message.entries.add(index=index, body=body)
        return encode(message)

    # --- for clients -----------------------------------------------------------------------

    def map_update(self, since: int, me: NodeId = NOBODY) -> native_pb2.ShardMapUpdate:
        """Return the shard map's changes after version `since`, or the whole map if it is 0.

        The address of node `me` is left empty, so that a client keeps using the address that it
        connected to. If the client's map is newer than this node's, the update holds only the
        version of this node's map, and no rows.
        """
        version = self.map_version
        update = native_pb2.ShardMapUpdate(
            cluster_id=self.state.cluster_id, since=min(since, version), version=version
        )
        if since > version:
            return update
        # Send the nodes even if they last changed at version `since` itself (`>=`). Some changes to
        # nodes do not increase the map version, so the client may have missed them.
        if since == 0 or self._nodes_changed_at >= since:
            update.nodes.extend(_map_node(node, me) for node in self.state.sorted_nodes())
        for shard, changed_at in enumerate(self._rows_changed_at):
            if since == 0 or changed_at > since:
                update.rows.append(_map_row(shard, self.state.rows[shard]))
        return update

    def shards_below_copies(self) -> int:
        """Count shards with too few in-sync copies.

        The target is the configured number of copies, or the number of remaining machines if lower.
        """
        state = self.state
        machines = {node.machine_id for node in state.nodes.values() if node.stays}
        wanted = min(state.settings.copies, len(machines))
        return sum(row.epoch > 0 and len(row.in_sync) < wanted for row in state.rows)

    def cluster_status(
        self,
        me: NodeId,
        *,
        shards: bool,
        controller_heard: bool,
        candidates: Sequence[NodeId] | None = None,
    ) -> native_pb2.ClusterStatusResponse:
        """Return the cluster's status; with `shards`, include every row of the map.

        `candidates` are the voters according to the local Raft, if known.
        """
        state = self.state
        nodes = state.sorted_nodes()
        if candidates is None:
            candidates = [node.id for node in nodes if node.candidate]
        status = native_pb2.ClusterStatusResponse(
            cluster_id=state.cluster_id,
            map_version=state.map_version,
            controller_id=self.controller_id,
            term=self.term,
            index=self.index,
            copies=state.settings.copies,
            min_in_sync=state.settings.min_in_sync,
            moves_max=state.settings.moves_max,
            fence_after_ms=state.settings.fence_after_ms,
            lost_after_ms=state.settings.lost_after_ms,
            shards_total=len(state.rows),
            shards_unavailable=len(unavailable(state)),
            shards_below_copies=self.shards_below_copies(),
            moves=sum(row.in_flight for row in state.rows),
            node_id=me,
            controller_heard=controller_heard,
            candidates=candidates,
            node_id_next=_unused_id([*state.nodes, *state.retired]),
        )
        for node in nodes:
            status.nodes.append(_node_status(node, state.rows))
        if shards:
            for shard, row in enumerate(state.rows):
                status.shards.append(_shard_status(shard, row))
        return status


def _unused_id(used: Sequence[int]) -> int:
    """Return an unused id for a new node.

    If the node runs several processes, each gets an id derived from this one. Those ids are unused
    too.
    """
    return 1 + max((node % limits.PROCESS_ID_STEP for node in used), default=0)


def _map_node(node: NodeRow, me: NodeId) -> native_pb2.MapNode:
    return native_pb2.MapNode(
        node_id=node.id,
        name=node.name,
        address="" if node.id == me else node.address,
        zone=node.zone,
        live=node.live,
    )


def _map_row(shard: int, row: PlacementRow) -> native_pb2.MapRow:
    return native_pb2.MapRow(
        shard=shard,
        epoch=row.epoch,
        primary=row.primary,
        holders=row.holders,
        in_sync=row.in_sync,
    )


def _node_status(node: NodeRow, rows: Sequence[PlacementRow]) -> native_pb2.ClusterNodeStatus:
    return native_pb2.ClusterNodeStatus(
        node_id=node.id,
        name=node.name,
        address=node.address,
        zone=node.zone,
        live=node.live,
        leaving=node.leaving,
        lost=node.lost,
        candidate=node.candidate,
        primaries=sum(row.primary == node.id for row in rows),
        holds=sum(node.id in row.holders for row in rows),
        in_sync=sum(node.id in row.in_sync for row in rows),
        session=node.session,
        machine=node.machine,
    )


def _shard_status(shard: int, row: PlacementRow) -> native_pb2.ShardStatus:
    return native_pb2.ShardStatus(
        shard=shard,
        epoch=row.epoch,
        version=row.version,
        primary=row.primary,
        holders=row.holders,
        in_sync=row.in_sync,
        eligible=row.eligible,
        incoming=row.incoming,
        outgoing=row.outgoing,
        successor=row.successor,
    )
