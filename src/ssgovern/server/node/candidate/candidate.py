"""Assembles the parts of a candidate: Raft, its storage, and the controller's driver.

Independent of shards and clients.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import replace

from ssgovern.core.controller.access import EMPTY_ACCESS, AccessState
from ssgovern.core.controller.nodes import NodeRegistration
from ssgovern.core.controller.rows import NOBODY
from ssgovern.core.controller.state import FORMAT_VERSION_MAX, ClusterSettings
from ssgovern.core.raft import Raft, RaftConfig, Snapshot
from ssgovern.errors import RemoteProtocolError
from ssgovern.model import NodeId, ShardMap
from ssgovern.runtime import Disk, Runtime
from ssgovern.server.components import with_entries
from ssgovern.server.node.access.store import founding_access
from ssgovern.server.node.candidate.controller_driver import ControllerDriver
from ssgovern.server.node.candidate.founding import Claim, claims_of
from ssgovern.server.node.candidate.raft_driver import SETTINGS, RaftDriver
from ssgovern.server.node.candidate.raft_storage import RaftStorage
from ssgovern.server.node.config.keys import ServerConfig
from ssgovern.server.node.membership.metadata import Metadata
from ssgovern.server.node.offline.backup_settings import as_flags, restored_cluster, settings_in
from ssgovern.transport.handshake import PeerIdentity
from ssgovern.transport.links import PeerLinks
from ssgovern.wire.frames import MessageType

log = logging.getLogger("ssgovern.controller")

GROUP = b"metadata"
"""The Raft group's name. It need not be unique: peer links reject nodes of other clusters."""

RAFT_FOLDERS = ("metadata", "metadata-snapshots")


def settings_at_founding(
    config: ServerConfig, voters: int, restored: Mapping[str, object]
) -> ClusterSettings:
    """Return the settings of a new cluster. `restored` is the cluster in its backup, if any.

    These settings select the newest format version, because a new cluster has no nodes that run an
    older release.
    """
    settings = ClusterSettings(
        capabilities=with_entries(built_in=True),
        format_version=FORMAT_VERSION_MAX,
        copies=config.copies_at_founding,
        min_in_sync=config.min_in_sync_at_founding,
        nodes_initial=max(1, voters),
    )
    saved, candidates = settings_in(restored), restored.get("candidates")
    has_same_size = isinstance(candidates, list) and len(candidates) == voters
    if saved and (config.cluster.copies or config.cluster.min_in_sync or not has_same_size):
        # The copies of one laptop would weaken three servers, and the reverse would stop writes.
        numbers = [name for name in saved if name in ("copies", "min_in_sync")]
        log.warning(
            "the backup's numbers of copies are not used, because this cluster has another size or"
            " sets its own. To use them: ss-govern cluster settings %s",
            as_flags({name: saved.pop(name) for name in numbers}),
        )
    return replace(settings, **saved)  # type: ignore[arg-type]  # only fields of type int


class Candidate:
    """Runs Raft and the controller's driver on a voting node. Create it with `open`."""

    def __init__(
        self,
        me: PeerIdentity,
        raft: Raft,
        storage: RaftStorage,
        runtime: Runtime,
        metadata: Metadata,
        links: PeerLinks,
        settings: ClusterSettings,
        access: AccessState,
        inherited: Callable[[], tuple[NodeRegistration, ShardMap] | None],
        on_role: Callable[[], None],
    ) -> None:
        self._me = me
        self._links = links
        self._on_role = on_role
        self._led_term = 0
        self.elections_won = 0
        self.raft = RaftDriver(
            raft,
            storage,
            runtime,
            send=self._send,
            on_applied=metadata.on_applied,
            on_restored=metadata.on_restored,
            on_role=self._role_changed,
            snapshot=metadata.snapshot,
        )
        self.controller = ControllerDriver(
            me.node_id,
            self.raft,
            metadata,
            links,
            runtime,
            settings=settings,
            claims=self._claims,
            inherited=inherited,
            access=access,
            addresses=dict(me.candidates),
        )

    @classmethod
    async def open(
        cls,
        config: ServerConfig,
        me: PeerIdentity,
        runtime: Runtime,
        metadata: Metadata,
        links: PeerLinks,
        *,
        open_disk: Callable[[str], Disk],
        began_before: bool,
        inherited: Callable[[], tuple[NodeRegistration, ShardMap] | None],
        on_role: Callable[[], None],
    ) -> Candidate:
        """Recover this candidate's Raft state, or initialize it.

        `began_before` is true if the node was a voter in an earlier run. The state must then exist,
        because a node that forgot its vote could vote twice. Raises the same errors as
        `RaftStorage.open`.
        """
        access = EMPTY_ACCESS if me.cluster_id else founding_access(config.access.founding_file)
        voters = tuple(sorted(node for node, _ in me.candidates))
        if began_before:
            first = None
        elif config.cluster.join or me.cluster_id or me.node_id not in voters:
            # The cluster already exists, and its log defines the voters.
            first = Snapshot()
        else:
            first = Snapshot(config=RaftConfig(voters=voters))
        entries, snapshots = (open_disk(f"{config.data_dir}/{folder}") for folder in RAFT_FOLDERS)
        storage, found = await RaftStorage.open(entries, snapshots, me.directory_id, first=first)
        raft = Raft(
            GROUP,
            me.node_id,
            runtime.rng.randrange,
            hard_state=found.hard_state,
            snapshot=found.snapshot,
            entries=found.entries,
            settings=SETTINGS,
        )
        if tuple(raft.log.config.all_voters()) == (me.node_id,) and not config.cluster.join:
            # This node is the only voter, so it need not wait for an election timeout. If
            # `cluster.join` is set, the node does wait. It then has time to dial the nodes listed
            # there, and to report an error if they belong to another cluster.
            raft.campaign()
        restored = {} if me.cluster_id else restored_cluster(open_disk(config.data_dir))
        settings = settings_at_founding(config, len(voters), restored)
        return cls(
            me, raft, storage, runtime, metadata, links, settings, access, inherited, on_role
        )

    def start(self, group: asyncio.TaskGroup) -> list[asyncio.Task[None]]:
        """Start the Raft and controller tasks. The caller must cancel them."""
        return [
            group.create_task(self.raft.run(), name="raft"),
            group.create_task(self.controller.run(), name="controller"),
        ]

    # --- for the node ----------------------------------------------------------------------

    @property
    def leader(self) -> NodeId:
        """The id of the Raft leader, or 0 if this node knows of none."""
        return self.raft.leader_id or NOBODY

    @property
    def replicating_leader(self) -> NodeId:
        """The leader that sends this node metadata through Raft; 0 if the node must fetch it."""
        # Raft applies no entries while the disk is full, so the node must fetch them instead.
        return NOBODY if self.raft.disk_full else self.leader

    def refused(self, node: NodeId) -> None:
        """Tell Raft that `node` refused a connection, which means that its process is gone.

        If that node was the leader, an election can start without waiting for the timeout.
        """
        self.raft.leader_gone(node)

    def receive(self, source: NodeId, body: bytes) -> None:
        """Handle Raft messages from another candidate. Raises RemoteProtocolError."""
        self.raft.receive(source, body)

    def on_request(self, source: NodeId, type_: int, body: bytes) -> Awaitable[bytes]:
        """Handle a request to the controller from any node, including this one."""
        if not MessageType.NODE_REGISTER <= type_ < MessageType.RAFT:
            raise RemoteProtocolError(f"node {source} sent a request of unknown type {type_}")
        return self.controller.on_request(source, type_, body)

    async def ask(self, type_: int, body: bytes) -> bytes:
        """Send a request to the local controller driver."""
        return await self.on_request(self._me.node_id, type_, body)

    # --- internals -------------------------------------------------------------------------

    def _send(self, node: NodeId, body: bytes) -> bool:
        return self._links.send(node, MessageType.RAFT, body)

    def _role_changed(self) -> None:
        if self.leader == self._me.node_id and self.raft.term > self._led_term:
            self._led_term = self.raft.term
            self.elections_won += 1
        self.controller.wake()
        self._on_role()

    def _claims(self) -> Mapping[NodeId, Claim]:
        me = self._me
        hellos = {node: self._links.hello(node) for node, _ in me.candidates}
        return claims_of(me, {node: hello for node, hello in hellos.items() if hello is not None})
