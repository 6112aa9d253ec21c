"""Cluster metadata: the state that every node derives by replaying the metadata log.

`replay` makes no decisions and cannot fail, because each record contains its full result. State
that is not logged (heartbeats, log positions and timers) is in the module `soft`.

`validate` checks the invariants listed in `rows`, and that no fenced node is in an in-sync set.
"""

from __future__ import annotations

from dataclasses import dataclass, replace

from ssgovern.core.controller.access import EMPTY_ACCESS, AccessChange
from ssgovern.core.controller.rows import PlacementRow, row_fault
from ssgovern.model import NodeId, ShardId
from ssgovern.wire.records import APPLY_VERSION

FORMAT_VERSION = 1
"""The first format version. The stored data of every format opens."""
FORMAT_VERSION_MIN = 10
"""The format that every node must know. A cluster with an older one moves to it at its start."""
FORMAT_VERSION_MAX = FORMAT_VERSION + APPLY_VERSION
"""The newest format version that this release supports.

Format 2 adds the field `Record.apply_version` to shard entries. Format 3 adds health checks. Format
4 adds the purging of configuration versions, and signs log-in tickets with a key that backups lack.
Format 5 adds marks, which end soon after their instance, and updates of large instances.
Format 6 adds version 1 of the entries of transactions (`Entry.version`), and the signs of rollouts.
Format 7 stores a mark that outlives its instance also if the instance has no owner.
Format 8 answers a login with a token by a ticket, and no longer by the token itself.
Format 9 keeps an operator's overrides for a removed instance whose program registers it again.
Format 10 keeps the proposals that were approved, refused or withdrawn.
Format 11 records when a user was created and when its logins ended (`User.login_stamp`), and
encrypts the earlier versions of an item that becomes secret.
Format 11 also lets the spellings of one JDBC URL share their row locks.
The constants beside `APPLY_VERSION` describe what later formats add.
"""


@dataclass(frozen=True, slots=True)
class ClusterSettings:
    """Cluster-wide settings."""

    format_version: int = FORMAT_VERSION
    copies: int = 3
    min_in_sync: int = 1
    moves_max: int = 8
    nodes_initial: int = 1
    fence_after_ms: int = 5_000
    lost_after_ms: int = 60_000
    handover_timeout_ms: int = 5_000
    capabilities: tuple[str, ...] = ()
    """The capabilities that every node supports.

    Log entries may be written only for the capabilities in this list.
    """

    @property
    def apply_version(self) -> int:
        """The apply version of shard entries; see `Record.apply_version`."""
        return self.format_version - FORMAT_VERSION


MachineId = str | NodeId


@dataclass(frozen=True, slots=True)
class NodeRow:
    """A node's metadata. `live` is false when its latest session is fenced."""

    id: NodeId
    name: str
    address: str
    zone: str
    directory_id: bytes
    boot_id: bytes
    session: int
    live: bool = True
    leaving: bool = False
    lost: bool = False
    """The node has been fenced for so long that its shards are copied to other nodes."""
    candidate: bool = False
    machine: str = ""
    """The name of the machine that the node shares with other nodes; empty if it is not shared."""

    @property
    def machine_id(self) -> MachineId:
        """A value that is equal for two nodes if and only if they are on the same machine."""
        return self.machine or self.id

    @property
    def accepts_shards(self) -> bool:
        """Whether shards may be moved to this node."""
        return self.live and not self.leaving

    @property
    def stays(self) -> bool:
        """Whether the node is neither leaving nor lost, so its copies need no replacement."""
        return not self.leaving and not self.lost


@dataclass(frozen=True, slots=True)
class Founded:
    """The record that creates a cluster, with its id and initial settings."""

    cluster_id: bytes
    settings: ClusterSettings


@dataclass(frozen=True, slots=True)
class SettingsChanged:
    settings: ClusterSettings


@dataclass(frozen=True, slots=True)
class NodeRegistered:
    node: NodeRow


@dataclass(frozen=True, slots=True)
class NodesFenced:
    nodes: tuple[NodeId, ...]


@dataclass(frozen=True, slots=True)
class NodeMarked:
    node: NodeId
    leaving: bool
    lost: bool


@dataclass(frozen=True, slots=True)
class NodeRemoved:
    node: NodeId


@dataclass(frozen=True, slots=True)
class RowsChanged:
    """A record that changes only shard rows."""


@dataclass(frozen=True, slots=True)
class AccessChanged:
    change: AccessChange


Change = (
    Founded
    | SettingsChanged
    | NodeRegistered
    | NodesFenced
    | NodeMarked
    | NodeRemoved
    | RowsChanged
    | AccessChanged
)


@dataclass(frozen=True, slots=True)
class Record:
    """A metadata record: a change, the resulting shard rows, and the reason."""

    reason: str
    change: Change
    rows: tuple[tuple[ShardId, PlacementRow], ...] = ()


class ClusterState:
    """The replayed state of the metadata log. Only `replay` changes it."""

    __slots__ = (
        "access",
        "cluster_id",
        "map_version",
        "nodes",
        "nodes_version",
        "retired",
        "rows",
        "settings",
    )

    def __init__(self, shards: int) -> None:
        self.cluster_id = b""
        self.settings = ClusterSettings()
        self.access = EMPTY_ACCESS
        self.nodes: dict[NodeId, NodeRow] = {}
        self.retired: dict[NodeId, None] = {}
        self.rows: list[PlacementRow] = [PlacementRow()] * shards
        self.map_version = 0
        self.nodes_version = 0
        """Counts changes to nodes and settings. The count is local to this node and not logged."""

    def __repr__(self) -> str:
        live = sum(node.live for node in self.nodes.values())
        return f"<ClusterState map={self.map_version} nodes={live}/{len(self.nodes)}>"

    def replay(self, record: Record) -> None:
        """Apply a record. Makes no decisions and never fails."""
        change = record.change
        match change:
            case Founded():
                self.cluster_id = change.cluster_id
                self.settings = change.settings
            case SettingsChanged():
                self.settings = change.settings
            case NodeRegistered():
                self.nodes[change.node.id] = change.node
            case NodesFenced():
                for node in change.nodes:
                    self.nodes[node] = replace(self.nodes[node], live=False)
            case NodeMarked():
                self.nodes[change.node] = replace(
                    self.nodes[change.node], leaving=change.leaving, lost=change.lost
                )
            case NodeRemoved():
                self.nodes.pop(change.node, None)
                self.retired[change.node] = None
            case AccessChanged():
                self.access = self.access.changed(change.change)
            case RowsChanged():
                pass
        if not isinstance(change, (RowsChanged, AccessChanged)):
            self.nodes_version += 1
        for shard, row in record.rows:
            self.rows[shard] = row
        if record.rows:
            self.map_version += 1

    def copy(self) -> ClusterState:
        """Return an independent copy, on which records can be tried out before they are logged."""
        other = ClusterState(0)
        other.cluster_id = self.cluster_id
        other.settings = self.settings
        other.access = self.access
        other.nodes = dict(self.nodes)
        other.retired = dict(self.retired)
        other.rows = list(self.rows)
        other.map_version = self.map_version
        other.nodes_version = self.nodes_version
        return other

    def is_live(self, node: NodeId) -> bool:
        """Whether a node has a session that is not fenced."""
        found = self.nodes.get(node)
        return found is not None and found.live

    def is_session(self, node: NodeId, session: int) -> bool:
        """Whether `session` is the node's current session and is not fenced."""
        found = self.nodes.get(node)
        return found is not None and found.live and found.session == session

    def sorted_nodes(self) -> list[NodeRow]:
        """Return the nodes in the order of their ids."""
        return [self.nodes[node] for node in sorted(self.nodes)]

    def validate(self) -> None:
        """Assert every invariant."""
        for shard, row in enumerate(self.rows):
            fault = row_fault(row, self.settings.min_in_sync)
            assert fault is None, f"shard {shard}: {fault}"
            for node in row.holders:
                assert node in self.nodes, f"shard {shard} is held by node {node}, which is unknown"
            for node in row.in_sync:
                assert self.nodes[node].live, f"shard {shard}: node {node} is in sync and fenced"
