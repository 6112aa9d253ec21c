"""A node of a cluster: a node whose shards, sessions and clients are shared with others.

Puts the cluster's cores and drivers together: the metadata log and the controller if it is a
candidate, its membership, its links, and its shards in whatever role the map gives them. It
listens before anything else, because others are needed for everything; it serves as soon as it
has a session and the map says what is its part.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import partial

from ssgovern import limits
from ssgovern.api.native.peer import PeerAcceptor
from ssgovern.capability import with_entries
from ssgovern.controller.access import AccessState
from ssgovern.controller.nodes import NodeRegistration
from ssgovern.controller.standalone import decide_shard_map
from ssgovern.errors import (
    NotControllerError,
    PeerRefusedError,
    RemoteProtocolError,
    UnavailableError,
)
from ssgovern.model import NodeId, ShardId, ShardMap
from ssgovern.node.access import cluster as access_cluster
from ssgovern.node.access.setup import check_set_up
from ssgovern.node.candidate.candidate import Candidate
from ssgovern.node.config.keys import ServerConfig
from ssgovern.node.duties import run_duties
from ssgovern.node.membership import identity as identities
from ssgovern.node.membership.damages import Damages
from ssgovern.node.membership.hand_over import HandingOver
from ssgovern.node.membership.identity import Identity
from ssgovern.node.membership.member_driver import MemberDriver
from ssgovern.node.membership.metadata import Metadata, MetadataChange
from ssgovern.node.membership.shedding import send_elsewhere
from ssgovern.node.membership.standing_back import StandingBack
from ssgovern.node.node import Node, NodeReady
from ssgovern.node.shards.host import ShardHost
from ssgovern.node.shards.placement import ShardPlacement
from ssgovern.node.shards.recovery import RecoveredShards, StartProgress, recover_replicated
from ssgovern.node.shards.replicated_log_driver import ReplicatedLogDriver
from ssgovern.node.shards.snapshot_driver import SnapshotDriver
from ssgovern.node.space import when_it_fits
from ssgovern.replication.messages import ACKS_ALL
from ssgovern.replication.replicated import ReplicationSettings
from ssgovern.runtime import Disk, Runtime
from ssgovern.runtime.tasks import TaskGroup
from ssgovern.transport.handshake import PeerIdentity, PeerSaid
from ssgovern.transport.links import PeerLinks
from ssgovern.wire.frames import MessageType
from ssgovern.wire.pb import native_pb2

log = logging.getLogger("ssgovern.node")

_LOOK_S = 0.5


class ClusterNode(Node):
    """One node of several. Made, run and stopped like a `Node`."""

    metadata: Metadata
    links: PeerLinks
    member: MemberDriver
    host: ShardHost
    candidate: Candidate | None

    def __init__(
        self,
        config: ServerConfig,
        runtime: Runtime,
        *,
        on_progress: Callable[[StartProgress], None] | None = None,
        on_ready: Callable[[NodeReady], None] | None = None,
        resident_bytes: Callable[[], int] | None = None,
        clock: Callable[[], float] | None = None,
        descriptors_max: int = 0,
    ) -> None:
        super().__init__(
            config,
            runtime,
            on_progress=on_progress,
            on_ready=on_ready,
            resident_bytes=resident_bytes,
            clock=clock,
            descriptors_max=descriptors_max,
        )
        self._root: Disk
        self._brought: AccessState
        self._me: PeerIdentity
        self._acceptor: PeerAcceptor
        self._replicated: ReplicatedLogDriver
        self._group: TaskGroup
        self._tasks: list[asyncio.Task[None]] = []
        self._identity_turn = asyncio.Lock()
        self._damages: Damages
        self._promises: Mapping[int, int] = {}
        self._joined = asyncio.Event()
        self._joining = False
        # Its Raft is open or about to be: there must never be two on one disk.
        self._voting = False
        self._voted_out = False
        self._handing_over: HandingOver
        self._callers: dict[NodeId, str] = {}
        """Nodes that dialled this one before it knew of them, the last ones, and where they are."""
        self._address = ("", 0)

    async def _live(self) -> None:
        recovered = await self._recover_shards()
        await self._assemble_cluster(recovered)
        await self._serve_cluster(recovered)

    # --- recovery --------------------------------------------------------------------------

    async def _recover_shards(self) -> RecoveredShards:
        config, data_dir = self._config, self._config.data_dir
        self._root = self._open_disk(data_dir)
        self._identity = await identities.load_or_create(
            self._root, NodeId(config.node.id), self._runtime, clustered=True
        )
        self._brought = access_cluster.begin(config, self.access, self._root, self._identity)
        self._damages = Damages(self._root)
        self._snapshot_disk = self._open_disk(f"{data_dir}/snapshots")
        return await recover_replicated(
            self._open_disk(f"{data_dir}/wal"),
            self._snapshot_disk,
            self._identity.node_uuid,
            config.storage.segment_bytes,
            self._on_recovered,
            is_member=self._identity.is_member,
        )

    # --- assembly --------------------------------------------------------------------------

    async def _assemble_cluster(self, recovered: RecoveredShards) -> None:
        config, node_id = self._config, self._identity.node_id
        self.states = recovered.states
        self._promises = recovered.promises
        self.metadata = Metadata()
        self.metadata.remembered_directories = dict(self._identity.directories)
        self.metadata.listeners.append(self._on_metadata)
        self.metadata.entry_listeners.append(self.cluster_events.note)
        access_cluster.follow(self.access, self.metadata)
        self._me = PeerIdentity(
            node_id=node_id,
            name=config.node.name,
            address="",
            directory_id=self._identity.node_uuid,
            boot_id=self._runtime.random_bytes(16),
            candidates=tuple((c.node_id, str(c.address)) for c in config.candidates),
            secrets=self._secrets.accepted,
            cluster_id=self._identity.cluster_id if self._identity.clustered else b"",
            single_node_cluster_id=b"" if self._identity.clustered else self._identity.cluster_id,
            accepts_older=not self._identity.refuses_older,
        )
        access_cluster.know_nodes(self.access, self._me, self._secrets)
        self.links = PeerLinks(
            self._me,
            self._runtime,
            on_link=lambda node: self.host.on_link(node),
            on_lost=self._on_link_lost,
            on_refused=self._on_refused,
            check=self.metadata.check_directory,
            hears=lambda node: self._acceptor.hears(node),
            tls=self.tls,
        )
        self._acceptor = PeerAcceptor(self._me, self._runtime, self)
        self.candidate = None
        # Who votes is a matter of configuration only until there is a cluster.
        founds = config.is_candidate and not self._me.cluster_id
        if (founds or self._identity.candidate) and not self._damages.votes:
            self._voting = True
            self.candidate = await self._open_candidate()
        self.member = MemberDriver(
            node_id,
            self.metadata,
            self.links,
            self._runtime,
            registration=self._registration,
            positions=lambda: self.host.positions(),
            on_session=self._on_session,
            on_lease=lambda until_ms: self.host.on_lease(until_ms),
            on_left=self._on_left,
            is_able=lambda: not self._replicated.is_stuck,
            is_full=lambda: bool(self._replicated.writes_refused),
            candidates=self._me.candidates,
            seeds=[str(address) for address in config.seeds],
            leader=self._leader,
            local=self._ask_here,
        )
        self.access.is_behind = lambda: not self.member.knows_all
        self.host = ShardHost(
            node_id,
            self.metadata,
            self.states,
            recovered.logs,
            recovered.promises,
            links=self.links,
            ask_controller=self.member.ask_controller,
            settings=self._replication_settings,
            owner=self,
            wall_ms=self._runtime.wall_ms,
        )
        self._handing_over = HandingOver(node_id, self.metadata, self.links, self.member, self.host)
        self.led = self.host.primaries.values
        self._log_driver = self._replicated = ReplicatedLogDriver(
            recovered.wal,
            self.host.primaries,
            node_id,
            on_committed=self.host.on_committed,
            on_batch=self.host.on_batch,
            on_done=self.host.flush,
            on_deposed=self.host.on_deposed,
            failpoint=self._runtime.failpoint,
        )
        self._standing_back = StandingBack(
            node_id, self.metadata, self.member, lambda: self._replicated.busy_since
        )
        placement = ShardPlacement(node_id, self.metadata, self.host)
        self._assemble_services(
            self.host, placement, 0, self._acceptor, self.cluster_status, self.command
        )
        self._snapshot_driver = SnapshotDriver(
            self._snapshot_disk,
            self._identity.node_uuid,
            self.states,
            recovered.snapshotted,
            self._log_driver,
            wal_bytes=config.storage.wal_bytes_before_snapshot,
            is_gone=self.host.is_gone,
            uncommitted=self.host.uncommitted_of,
        )
        self.host.start(self._replicated, self.registry, self._snapshot_driver)

    async def _open_candidate(self) -> Candidate:
        candidate = await Candidate.open(
            self._config,
            self._me,
            self._runtime,
            self.metadata,
            self.links,
            open_disk=self._open_disk,
            began_before=self._identity.candidate,
            inherited=self._inherited,
            on_role=self._on_role,
        )
        await self._become(candidate=True)
        return candidate

    def _inherited(self) -> tuple[NodeRegistration, ShardMap] | None:
        """Return what this node brings if it served alone before the cluster was founded.

        Raises ConfigError if nobody could use a cluster that this node founds.
        """
        check_set_up(self._config, self.access)
        if not self._me.single_node_cluster_id:
            return None
        tails = [hosted.log.tail for hosted in self.host.hosted]
        identity = self._identity
        old_map = decide_shard_map(identity.node_id, tails, self._promises, identity.first_epoch)
        return self._registration(), old_map

    def _registration(self) -> NodeRegistration:
        identity, config = self._identity, self._config
        return NodeRegistration(
            identity.node_id,
            config.node.name,
            self._me.address,
            config.node.zone,
            identity.node_uuid,
            self._me.boot_id,
            directory_cluster_id=identity.cluster_id,
            damaged=self._damages.shards,
            capabilities=with_entries(),
            candidate=self.candidate is not None,
            access=self._brought,
        )

    def _replication_settings(self) -> ReplicationSettings:
        acks = self._config.cluster.acks
        named = {"all": ACKS_ALL, "primary": 1}
        return ReplicationSettings(
            acks=named[acks] if acks in named else int(acks),
            min_in_sync=self.metadata.state.settings.min_in_sync,
        )

    def _leader(self) -> NodeId | None:
        return None if self.candidate is None else self.candidate.told_by

    async def _ask_here(self, type_: int, body: bytes) -> bytes:
        if self.candidate is None:
            raise UnavailableError("this node is no candidate")
        return await self.candidate.ask(type_, body)

    async def _become(self, **changes: object) -> None:
        async with self._identity_turn:
            before = self._identity
            changed = Identity(**{**before._asdict(), **changes})
            change = partial(identities.change, self._root, before, changed)
            self._identity = await when_it_fits(change, self._stop) or before

    # --- serving ---------------------------------------------------------------------------

    async def _serve_cluster(self, recovered: RecoveredShards) -> None:
        async with TaskGroup() as group:
            self._group = group
            now_ms = asyncio.get_running_loop().time() * 1000.0
            self.registry.sessions.start(now_ms)
            self._session_driver.has_lease = lambda: self.member.controller_heard
            group.create_task(self._replicated.run(), name="log")
            tasks = self._tasks = [
                group.create_task(self.host.run(), name="shards"),
                group.create_task(self.server.run(), name="clients"),
                group.create_task(self._acceptor.run(), name="acceptor"),
                group.create_task(self._push_driver.run(self.server), name="push"),
                group.create_task(self._session_driver.run(self.server), name="sessions"),
                group.create_task(self._snapshot_driver.run(), name="snapshots"),
                group.create_task(self.run_access(), name="access"),
                group.create_task(run_duties(self.server.services, self.gateway), name="duties"),
            ]
            # Tasks that take messages are there before the first can come.
            await asyncio.sleep(0)
            self._address = await self._listen()
            self._me.address = self._config.advertised(self._address[1])
            self._dial()
            tasks.append(group.create_task(self.links.run(), name="links"))
            if self._config.cluster.secret_file:
                tasks.append(group.create_task(self._secrets.run(), name="secrets"))
            if self.candidate is not None:
                tasks += self.candidate.start(group)
            tasks.append(group.create_task(self.member.run(), name="member"))
            looking = self._standing_back.run(lambda: self.candidate)
            tasks.append(group.create_task(looking, name="pace"))
            shedding = send_elsewhere(
                self.member, self.server.send_away, has_joined=self._joined.is_set
            )
            tasks.append(group.create_task(shedding, name="lease"))
            ready = group.create_task(self._say_when_ready(recovered.entries_found))
            await self._stop.wait()
            if self._failure is not None:
                raise self._failure
            ready.cancel()
            await self._stop_cluster(tasks)

    async def _say_when_ready(self, entries_found: int) -> None:
        """Report progress until this node has its part in the cluster, then that it is ready."""
        waited_for = ""
        while not (self._joined.is_set() and self.metadata.map_version):
            missing = self._missing()
            if missing != waited_for:
                waited_for = missing
                self._on_progress(StartProgress(f"waiting for {missing}", 0, 0))
            await asyncio.sleep(_LOOK_S)
        self._say_ready(*self._address, entries_found)

    def _missing(self) -> str:
        if self.member.refusal:
            return f"the cluster to take this node: {self.member.refusal}"
        silent = [
            f"{node} ({self.links.failure(node) or f'{address}: dialling'})"
            for node, address in self._me.candidates
            if node != self._me.node_id and not self.links.is_open(node)
        ]
        return f"candidates {', '.join(silent)}" if silent else "the controller"

    async def _stop_cluster(self, tasks: Sequence[asyncio.Task[None]]) -> None:
        self.host.stopping = True
        await self._handing_over.run(self.candidate)
        self.member.leave()
        self.server.stop_accepting()
        self.host.receiver.hears = False
        await self._replicated.drain()
        self.server.close_all()
        for task in tasks:
            if task.get_name() != "snapshots":
                task.cancel()
        await self._take_last_snapshots()
        for task in tasks:
            task.cancel()
        log.info("stopped: all that was acknowledged is on disk")

    # --- what changes in the cluster -------------------------------------------------------

    def _on_metadata(self, change: MetadataChange) -> None:
        cluster_id = self.metadata.state.cluster_id
        if cluster_id and not self._joining:
            self._joining = True
            self._me.cluster_id = cluster_id
            self._group.create_task(self._join(cluster_id), name="join")
        if change.nodes_changed:
            self._dial()
            if self._me.accepts_older and not self.metadata.state.settings.accepts_older:
                self._me.accepts_older = False
                self._group.create_task(self._become(refuses_older=True), name="refuses-older")
        self.host.on_rows_changed(change.shards)
        self.server.push_map()
        mine = self.metadata.state.nodes.get(self._identity.node_id)
        self._look_whether_voted_out()
        if mine is not None and mine.candidate and not (self._voting or self._damages.votes):
            self._voting = True
            self._group.create_task(self._begin_candidate(), name="begin-candidate")

    async def _join(self, cluster_id: bytes) -> None:
        await self._become(cluster_id=cluster_id, clustered=True)
        self.server.set_cluster_id(cluster_id)
        self._joined.set()

    async def _begin_candidate(self) -> None:
        """The cluster made this node a candidate while it runs."""
        candidate = await when_it_fits(self._open_candidate, self._stop)
        self._dial()
        if candidate is not None and not self._stop.is_set():
            self.candidate = candidate
            self._tasks += candidate.start(self._group)

    def _dial(self) -> None:
        """Dial every node there is; until the map says who, the candidates."""
        mine, named = self._identity, dict(self._me.candidates)
        nodes, retired = self.metadata.state.sorted_nodes(), self.metadata.state.retired
        known = {n.id: n.address for n in nodes}
        addresses = {**self._callers, **named, **dict(mine.peers), **known}
        self.links.set_peers({n: at for n, at in addresses.items() if n not in retired})
        if mine.candidate and self.member.session:
            peers = identities.known_candidates(nodes, mine.node_id, named)
            if mine._replace(**peers) != mine:
                self._group.create_task(self._become(**peers), name="peers")

    def _on_left(self) -> None:
        log.warning("this node has left the cluster for good: it stops")
        self.stop()

    def _on_session(self, session: int) -> None:
        self.host.on_session(session)
        self._dial()
        if session and self._damages.shards:
            told = when_it_fits(self._damages.told, self._stop)
            self._group.create_task(told, name="damage-told")
        self._look_whether_voted_out()

    def _look_whether_voted_out(self) -> None:
        mine = self.metadata.state.nodes.get(self._identity.node_id)
        # What is replayed may be of long ago, until it shows this very life of the node.
        is_news = mine is not None and 0 < self.member.session == mine.session
        if self._voted_out or not self._damages.votes:
            return
        if is_news and mine is not None and not mine.candidate:
            self._voted_out = True
            told = when_it_fits(self._damages.not_voting, self._stop)
            self._group.create_task(told, name="damage-told")

    def _on_link_lost(self, _node: NodeId) -> None:
        self._handing_over.on_link_lost()

    def _on_refused(self, node: NodeId) -> None:
        if self.candidate is not None:
            self.candidate.refused(node)

    def _on_role(self) -> None:
        self.member.wake()

    # --- node.hosted.Owner -----------------------------------------------------------------

    def on_applied(self, shards: Iterable[ShardId]) -> None:
        changes = self.registry.take_changes(shards)
        if changes:
            self._push_driver.offer(changes)

    def on_serving(self, began: Sequence[ShardId], ended: Sequence[ShardId]) -> None:
        log.info(
            "primary of %d shards now: %d more, %d no longer",
            len(self.host.primaries),
            len(began),
            len(ended),
        )
        if ended:
            self.registry.unclaim_shards(ended)
        if began:
            now_ms = asyncio.get_running_loop().time() * 1000.0
            self.registry.claim_shards(began, now_ms)

    def on_done(self) -> None:
        self.server.flush()

    # --- api.native.peer.PeerHandler -------------------------------------------------------

    def on_peer_push(self, source: NodeId, type_: int, body: bytes) -> None:
        if type_ == MessageType.REPLICATION:
            self.host.receiver.on_replication(source, body)
        elif type_ == MessageType.SHARD_SNAPSHOT:
            self.host.receiver.on_snapshot_piece(source, body)
        elif type_ == MessageType.METADATA:
            self.member.on_metadata(source, body)
        elif type_ == MessageType.RAFT and self.candidate is not None:
            self.candidate.receive(source, body)
        elif type_ != MessageType.RAFT:
            raise RemoteProtocolError(f"a node tells something of type {type_}")

    async def on_peer_request(self, source: NodeId, type_: int, body: bytes) -> bytes:
        if self.candidate is None:
            controller = self.metadata.controller_id
            known = self.metadata.state.nodes.get(controller)
            raise NotControllerError(
                "this node is no candidate",
                controller=controller,
                address="" if known is None else known.address,
            )
        return await self.candidate.on_request(source, type_, body)

    def on_peer_read(self) -> None:
        self.host.flush()

    def on_peer_lost(self, source: NodeId) -> None:
        self.host.receiver.on_lost(source)

    def said_hello(self, said: PeerSaid, address: str) -> None:
        self.metadata.check_directory(said)
        dialled = self.links.said(said.node_id)
        if dialled is not None and dialled.boot_id != said.boot_id:
            # Of a process that ended, the link to it ends at once; of one without power, soon.
            raise PeerRefusedError(
                f"node {said.node_id} runs already, as another process that answers at its "
                "address: a copied data directory? Start the copy with another node.id and an "
                "empty data directory"
            )
        if address and said.node_id not in self.metadata.state.nodes:
            # It may lead the candidates since this node was away, and until it is answered it
            # tells nothing of what is committed, itself included.
            self._callers[said.node_id] = address
            while len(self._callers) > limits.PEER_CANDIDATES_MAX:
                del self._callers[next(iter(self._callers))]
            self._dial()

    @property
    def me(self) -> NodeId:
        """This node."""
        return self._identity.node_id

    def not_ready(self) -> str:
        if why_not := super().not_ready():
            return why_not
        if not (self._joined.is_set() and self.metadata.map_version):
            return f"waiting for {self._missing()}"
        if self.member.stands_back:
            return "slow: others do its work"
        if not self.member.session:
            return f"no session in the cluster: {self.member.refusal or 'the controller is asked'}"
        return "" if self.member.controller_heard else "cut off from the controller"

    # --- questions -------------------------------------------------------------------------

    async def command(
        self, request: native_pb2.ClusterCommandRequest
    ) -> native_pb2.ClusterCommandResponse:
        """Pass an operator's command on to the controller; return what it decided."""
        return await access_cluster.command(self.member, self.metadata, request)

    async def decide_access(self, request: native_pb2.AccessRequest) -> str:
        return await access_cluster.decide(self.member, self.metadata, self._config, request)

    def cluster_status(
        self, request: native_pb2.ClusterStatusRequest
    ) -> native_pb2.ClusterStatusResponse:
        """Describe the cluster as this node knows it."""
        # Without a leader its consensus is out of date: it may have been dismissed.
        voting = self.candidate if self._leader() else None
        me = self._identity.node_id
        status = self.metadata.cluster_status(
            me,
            shards=request.shards,
            controller_heard=self.member.controller_heard,
            candidates=None if voting is None else voting.raft.candidates,
        )
        if not status.nodes:
            # Until the cluster is founded its metadata names nobody, and the configuration does.
            for node, address in self._me.candidates:
                is_there = node == me or self.links.is_open(node)
                status.awaited.add(node_id=node, address=address, candidate=True, live=is_there)
        return status

    def validate(self) -> None:
        for state in self.states:
            state.validate()
        self.host.validate()
        self.registry.sessions.validate()
        self.push.subscriptions.validate()
