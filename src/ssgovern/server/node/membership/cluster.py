"""The membership of a node with peers: its links, its node session, and Raft if it votes.

Routes each message from a peer to the component that handles it, and passes sessions, leases and
changes of the shard map on to the shard host. The node listens before it has joined, because
joining needs its peers.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING

from ssgovern import limits
from ssgovern.core.controller.access import AccessState
from ssgovern.core.controller.attempts import NEW_ADDRESS_PAUSE_MS
from ssgovern.core.controller.nodes import NodeRegistration
from ssgovern.core.controller.rows import NOBODY
from ssgovern.errors import (
    InvalidArgumentError,
    NotControllerError,
    PeerRefusedError,
    RemoteProtocolError,
    UnavailableError,
    UnsupportedVersionError,
)
from ssgovern.model import (
    NodeId,
    ShardMap,
)
from ssgovern.runtime import Disk, Runtime
from ssgovern.server.api.native.peer import PeerAcceptor
from ssgovern.server.api.native.server import NativeServer
from ssgovern.server.components import with_entries
from ssgovern.server.node.access import cluster as access_cluster
from ssgovern.server.node.access.setup import check_set_up
from ssgovern.server.node.candidate.candidate import Candidate
from ssgovern.server.node.config.keys import ServerConfig
from ssgovern.server.node.config.topology import Address
from ssgovern.server.node.membership import identity as identities
from ssgovern.server.node.membership.cluster_secrets import ClusterSecrets
from ssgovern.server.node.membership.data_loss import DataLoss
from ssgovern.server.node.membership.degraded import (
    CHECK_INTERVAL_S,
    SlowNodeMonitor,
    watch_serving_status,
)
from ssgovern.server.node.membership.degraded_conditions import DegradedConditions
from ssgovern.server.node.membership.hand_over import ShutdownHandOver
from ssgovern.server.node.membership.identity import Identity
from ssgovern.server.node.membership.member_driver import MemberDriver
from ssgovern.server.node.membership.metadata import MetadataChange
from ssgovern.server.node.membership.moved_peers import MovedPeers
from ssgovern.server.node.membership.peer_prober import PeerProber
from ssgovern.server.node.membership.reach_monitor import ReachMonitor
from ssgovern.server.node.shards.host import ShardHost
from ssgovern.server.node.shards.hosted import HostedShards
from ssgovern.server.node.shards.log_driver import LogDriver
from ssgovern.server.node.space import when_it_fits
from ssgovern.server.service.access import Access
from ssgovern.server.service.serving_status import ServingStatus
from ssgovern.transport.handshake import PeerHello, PeerIdentity
from ssgovern.transport.links import PeerLinks
from ssgovern.transport.refusals import Refusals
from ssgovern.wire.frames import MessageType
from ssgovern.wire.pb import native_pb2

if TYPE_CHECKING:
    from ssgovern.server.node.tls.ports import NodeTls

log = logging.getLogger("ssgovern.node")


class ClusterMembership:
    """Implements `node.node.Membership` for a node with peers. Call `open` first."""

    def __init__(
        self,
        config: ServerConfig,
        runtime: Runtime,
        identity: Identity,
        shards: HostedShards,
        log_driver: LogDriver,
        *,
        access: Access,
        serving_status: ServingStatus,
        brought: AccessState,
        secrets: ClusterSecrets,
        tls: NodeTls | None,
        open_disk: Callable[[str], Disk],
        stop: asyncio.Event,
        is_supervised: bool = False,
    ) -> None:
        """Set up the membership of a node that has peers.

        If this node used to run as a single node, `brought` holds its users, tokens and roles from
        that time.
        """
        self.identity = identity
        self.metadata = shards.metadata
        self.candidate: Candidate | None = None
        self._config = config
        self._runtime = runtime
        self._shards = shards
        self._log_driver = log_driver
        self._access = access
        self._serving_status = serving_status
        self._brought = brought
        self._secrets = secrets
        self._open_disk = open_disk
        self._stop = stop
        self._is_supervised = is_supervised
        self._root = open_disk(config.data_dir)
        self._data_loss = DataLoss(self._root)
        self._tasks: list[asyncio.Task[None]] = []
        self._identity_lock = asyncio.Lock()
        self._joined = asyncio.Event()
        self._joining = False
        # Whether this node has begun to open its Raft log. The flag is set before opening finishes,
        # because the same log must never be opened twice.
        self._voting = False
        self._voted_out = False
        self._caught_up_session: int | None = None
        self._found_by_s = asyncio.get_running_loop().time() + 2 * NEW_ADDRESS_PAUSE_MS / 1000.0
        self.has_left = False
        """Whether the node stops because the cluster has removed it for good."""
        self._callers: dict[NodeId, str] = {}
        """The addresses of the last few nodes that connected but are not listed in the metadata."""
        self.on_port_load: Callable[[bytes], bytes]
        """Answers a `PortLoad` request. The node sets it before it listens."""
        # Set by `attach`.
        self._group: asyncio.TaskGroup
        self._host: ShardHost
        self._server: NativeServer
        self._hand_over: ShutdownHandOver

        self.metadata.remembered_directories = dict(identity.directories)
        self.metadata.listeners.append(self._on_metadata)
        self._me = self._peer_identity()
        access_cluster.know_nodes(self._access, self._me, self._secrets)
        self.links = PeerLinks(
            self._me,
            self._runtime,
            on_link=lambda node: self._host.on_link(node),
            on_lost=self._on_link_lost,
            on_refused=self._on_refused,
            check=self.metadata.check_directory,
            has_link_from=lambda node: self.acceptor.has_link_from(node),
            tls=tls,
        )
        self._moved = MovedPeers(self._me, self.links, [str(seed) for seed in config.seeds])
        self._seeks_moved = False
        self.acceptor = PeerAcceptor(
            self._me, self._runtime, self, on_new_address=self._on_new_address
        )
        self.refused_registrations = Refusals(self._runtime.wall_ms)
        self.member = self._member_driver()
        self._degraded_conditions = DegradedConditions(
            self.metadata, self.links, log_driver, lambda: tls is not None and tls.has_expired
        )
        self._prober = PeerProber(identity.node_id, self.metadata, self.links)
        self._reach = ReachMonitor(
            identity.node_id,
            self.metadata,
            self.links,
            self._prober,
            self.member,
            self.acceptor.has_link_from,
        )
        access.is_behind = lambda: not self.member.is_caught_up

    def _peer_identity(self) -> PeerIdentity:
        config, node_id = self._config, self.identity.node_id
        return PeerIdentity(
            node_id=node_id,
            name=config.node.name,
            address="",
            directory_id=self.identity.node_uuid,
            boot_id=self._runtime.random_bytes(16),
            candidates=tuple((c.node_id, str(c.address)) for c in config.candidates),
            secrets=self._secrets.accepted,
            cluster_id=self.identity.cluster_id if self.identity.clustered else b"",
            single_node_cluster_id=b"" if self.identity.clustered else self.identity.cluster_id,
        )

    def _member_driver(self) -> MemberDriver:
        config, node_id = self._config, self.identity.node_id
        return MemberDriver(
            node_id,
            self.metadata,
            self.links,
            self._runtime,
            registration=self._registration,
            positions=self._shards.positions,
            on_session=self._on_session,
            on_lease=lambda until_ms: self._host.on_lease(until_ms),
            on_left=self._on_left,
            is_supervised=self._is_supervised,
            is_able=lambda: not self._log_driver.is_stuck,
            is_full=lambda: bool(self._log_driver.writes_refused),
            candidates=self._me.candidates,
            seeds=[str(address) for address in config.seeds],
            leader=self._leader,
            local=self._request_locally,
        )

    async def open(self) -> None:
        """Recover the Raft log, if this node votes."""
        # Until the cluster is founded, the configuration says whether this node votes. After that,
        # the node's stored identity says so.
        founds = self._config.is_candidate and not self._me.cluster_id
        if (founds or self.identity.candidate) and not self._data_loss.votes:
            self._voting = True
            self.candidate = await self._open_candidate()

    async def _open_candidate(self) -> Candidate:
        candidate = await Candidate.open(
            self._config,
            self._me,
            self._runtime,
            self.metadata,
            self.links,
            open_disk=self._open_disk,
            began_before=self.identity.candidate,
            inherited=self._inherited,
            on_role=self._on_role,
        )
        candidate.controller.doubts_own_network = self._reach.is_in_doubt
        await self._update_identity(candidate=True)
        return candidate

    def _inherited(self) -> tuple[NodeRegistration, ShardMap] | None:
        """Return this node's registration and shard map if it used to be a single node.

        Raises ConfigError if a cluster founded here would lack a required admin.
        """
        check_set_up(self._config, self._access)
        if not self._me.single_node_cluster_id:
            return None
        return self._registration(), self._shards.next_exclusive_map(self.identity.first_epoch)

    def _registration(self) -> NodeRegistration:
        identity, config = self.identity, self._config
        return NodeRegistration(
            identity.node_id,
            config.node.name,
            self._me.address,
            config.node.zone,
            identity.node_uuid,
            self._me.boot_id,
            directory_cluster_id=identity.cluster_id,
            damaged=self._data_loss.shards,
            capabilities=with_entries(),
            candidate=self.candidate is not None,
            access=self._brought,
            machine=config.node.machine,
        )

    def _leader(self) -> NodeId | None:
        return None if self.candidate is None else self.candidate.replicating_leader

    async def _request_locally(self, type_: int, body: bytes) -> bytes:
        if self.candidate is None:
            raise UnavailableError("this node is not a candidate")
        return await self.candidate.ask(type_, body)

    async def _update_identity(self, **changes: object) -> None:
        async with self._identity_lock:
            before = self.identity
            changed = Identity(**{**before._asdict(), **changes})
            change = partial(identities.change, self._root, before, changed)
            self.identity = await when_it_fits(change, self._stop) or before

    # --- start and stop --------------------------------------------------------------------

    async def attach(self, group: asyncio.TaskGroup, host: ShardHost, server: NativeServer) -> None:
        self._group, self._host, self._server = group, host, server
        host.doubts_own_network = self._reach.is_in_doubt
        self._hand_over = ShutdownHandOver(
            self.identity.node_id, self.metadata, self.links, self.member, host
        )
        self._tasks.append(group.create_task(self.acceptor.run(), name="acceptor"))

    def start(self, address: Address) -> None:
        group, tasks = self._group, self._tasks
        self._me.address = self._config.advertised(address.port)
        self._dial()
        tasks.append(group.create_task(self.links.run(), name="links"))
        if self._config.cluster.secret_file:
            tasks.append(group.create_task(self._secrets.run(), name="secrets"))
        if self.candidate is not None:
            tasks += self.candidate.start(group)
        tasks.append(group.create_task(self.member.run(), name="member"))
        monitor = SlowNodeMonitor(
            self.identity.node_id,
            self.metadata,
            self.member,
            lambda: self._log_driver.busy_since,
            self._degraded_conditions.check,
        )
        monitoring = monitor.run(lambda: self.candidate)
        tasks.append(group.create_task(monitoring, name="pace"))
        tasks.append(group.create_task(self._reach.run(lambda: self.candidate), name="reach"))
        shedding = watch_serving_status(
            self.member,
            self._serving_status,
            self._server.send_away,
            has_joined=self._joined.is_set,
        )
        tasks.append(group.create_task(shedding, name="lease"))
        if self._config.protocols:
            tasks.append(group.create_task(self._watch_majority(), name="majority"))

    async def _watch_majority(self) -> None:
        """While the node is unfit, find out whether its ports can still pass requests on."""
        while True:
            await asyncio.sleep(CHECK_INTERVAL_S)
            if self._serving_status.reason:
                voters = [node.id for node in self.metadata.state.sorted_nodes() if node.candidate]
                reached = {self.identity.node_id, *await self._prober.reached(voters)}
                is_minority = 2 * len(reached.intersection(voters)) <= len(voters)
                self._serving_status.is_alone = is_minority and bool(self._serving_status.reason)
                others = (node_id for node_id in voters if node_id != self.identity.node_id)
                running = sum(not self.links.is_refused(node_id) for node_id in others)
                self._serving_status.others_may_run = 2 * running > len(voters)

    async def leave(self) -> None:
        self._shards.stopping = True
        await self._hand_over.run(self.candidate)
        self.member.leave()
        self._host.receiving = False

    def close(self) -> None:
        for task in self._tasks:
            task.cancel()

    # --- cluster events --------------------------------------------------------------------

    def _on_metadata(self, change: MetadataChange) -> None:
        cluster_id = self.metadata.state.cluster_id
        if cluster_id and not self._joining:
            self._joining = True
            self._me.cluster_id = cluster_id
            self._group.create_task(self._join(cluster_id), name="join")
        if change.nodes_changed:
            self._dial()
        self._host.on_rows_changed(change.shards)
        self._server.push_map()
        self._check_voted_out()
        self._maybe_begin_candidate()

    def _maybe_begin_candidate(self) -> None:
        mine = self.metadata.state.nodes.get(self.identity.node_id)
        if mine is not None and mine.candidate and not (self._voting or self._data_loss.votes):
            self._voting = True
            self._group.create_task(self._begin_candidate(), name="begin-candidate")

    async def _join(self, cluster_id: bytes) -> None:
        await self._update_identity(cluster_id=cluster_id, clustered=True)
        self._server.set_cluster_id(cluster_id)
        self._joined.set()

    async def _begin_candidate(self) -> None:
        """Start Raft after this node was made a candidate at runtime."""
        candidate = await when_it_fits(self._open_candidate, self._stop)
        self._dial()
        if candidate is not None and not self._stop.is_set():
            self.candidate = candidate
            self._tasks += candidate.start(self._group)

    def _dial(self) -> None:
        """Connect to all known nodes; initially those are the configured candidates."""
        mine, named = self.identity, dict(self._me.candidates)
        nodes, retired = self.metadata.state.sorted_nodes(), self.metadata.state.retired
        known = {n.id: n.address for n in nodes}
        current = identities.without_replaced(named, mine, self._me.address)
        addresses = {**self._callers, **current, **dict(mine.peers), **known}
        recorded = {n: at for n, at in addresses.items() if n not in retired}
        self.links.set_peers(self._moved.corrected(recorded))
        if self.candidate is not None and not self._seeks_moved and self._moved.has_leads:
            self._seeks_moved = True
            seeking = self._moved.run(lambda: self.member.controller_heard, self._dial)
            self._tasks.append(self._group.create_task(seeking, name="moved-peers"))
        if mine.candidate and self.member.session:
            peers = identities.known_candidates(nodes, mine.node_id, named)
            if mine._replace(**peers) != mine:
                self._group.create_task(self._update_identity(**peers), name="peers")

    def _on_left(self) -> None:
        log.warning("this node has left the cluster for good: it stops")
        self.has_left = True
        self._stop.set()

    def _on_session(self, session: int) -> None:
        self._host.on_session(session)
        self._dial()
        if session and self._data_loss.shards:
            clearing = when_it_fits(self._data_loss.clear_shards, self._stop)
            self._group.create_task(clearing, name="damage-told")
        self._check_voted_out()

    def _check_voted_out(self) -> None:
        mine = self.metadata.state.nodes.get(self.identity.node_id)
        # Trust the local metadata only if it already shows this node's current session with the
        # controller. Otherwise it may be out of date.
        is_current = mine is not None and 0 < self.member.session == mine.session
        if self._voted_out or not self._data_loss.votes:
            return
        if is_current and mine is not None and not mine.candidate:
            self._voted_out = True
            self._group.create_task(self._clear_votes(), name="damage-told")

    async def _clear_votes(self) -> None:
        await when_it_fits(self._data_loss.clear_votes, self._stop)
        # The node may have been added again during the write, and no later change need follow.
        self._maybe_begin_candidate()

    def _on_link_lost(self, node: NodeId) -> None:
        self._hand_over.on_link_lost()
        self._reach.on_link_lost(node)

    def _on_refused(self, node: NodeId) -> None:
        if self.candidate is not None:
            self.candidate.refused(node)

    def _on_new_address(self, node: NodeId) -> None:
        if self.candidate is not None:
            self.candidate.controller.note_new_address(node)

    def _on_role(self) -> None:
        self.member.wake()

    # --- api.native.peer.PeerHandler -------------------------------------------------------

    def on_peer_push(self, source: NodeId, type_: int, body: bytes) -> None:
        if type_ == MessageType.REPLICATION:
            self._host.on_replication(source, body)
        elif type_ == MessageType.SHARD_SNAPSHOT:
            self._host.on_snapshot_piece(source, body)
        elif type_ == MessageType.METADATA:
            self.member.on_metadata(source, body)
        elif type_ == MessageType.RAFT and self.candidate is not None:
            self.candidate.receive(source, body)
        elif type_ != MessageType.RAFT:
            raise RemoteProtocolError(f"a peer sent a message of unknown type {type_}")

    async def on_peer_request(self, source: NodeId, type_: int, body: bytes) -> bytes:
        if type_ == MessageType.REACH:
            return await self._prober.answer(source, body)
        if type_ == MessageType.PORT_LOAD:
            return self.on_port_load(body)
        if self.candidate is None:
            controller = self.metadata.controller_id
            known = self.metadata.state.nodes.get(controller)
            raise NotControllerError(
                "this node is not a candidate",
                controller=controller,
                address="" if known is None else known.address,
            )
        if type_ != MessageType.NODE_REGISTER:
            return await self.candidate.on_request(source, type_, body)
        try:
            granted = await self.candidate.on_request(source, type_, body)
        except (InvalidArgumentError, UnsupportedVersionError) as error:
            # `doctor` cannot ask the rejected node itself, which admits no client.
            self.refused_registrations.note(source, error)
            raise
        self.refused_registrations.clear(source)
        return granted

    def on_peer_read(self) -> None:
        self._host.flush()

    def on_peer_lost(self, source: NodeId) -> None:
        self._host.on_peer_lost(source)
        self._reach.on_link_lost(source)

    def on_peer_hello(self, hello: PeerHello, address: str) -> None:
        self.metadata.check_directory(hello)
        dialled = self.links.hello(hello.node_id)
        if dialled is not None and dialled.boot_id != hello.boot_id:
            # Two processes use the same node id: the one that is connecting now, and one to which
            # this node has an open link. The linked one is probably still running, because a link
            # closes as soon as its process dies, or soon after a power failure.
            raise PeerRefusedError(
                f"node {hello.node_id} runs already, as another process that answers at its "
                "address: a copied data directory? Start the copy with another node.id and an "
                "empty data directory",
                copy=1,
            )
        if address and hello.node_id not in self.metadata.state.nodes:
            # The node that has connected is not in the local metadata, so dial it back at the
            # address that it gave. It may have joined and become leader while this node was down.
            # To receive the newer metadata from it, this node needs a link of its own on which to
            # reply.
            self._callers[hello.node_id] = address
            while len(self._callers) > limits.PEER_CANDIDATES_MAX:
                del self._callers[next(iter(self._callers))]
            self._dial()
        elif address:
            self._moved.on_hello(hello.node_id, address)
            self._dial()

    # --- state and requests ----------------------------------------------------------------

    @property
    def has_lease(self) -> bool:
        return self.member.controller_heard

    @property
    def seems_unreachable(self) -> bool:
        return self._reach.seems_unreachable

    def waiting_for(self) -> str:
        if self._joined.is_set() and self.metadata.map_version:
            return ""
        if self.member.refusal:
            return f"the cluster to accept this node: {self.member.refusal}"
        silent = [
            f"{node} ({self.links.failure(node) or f'{address}: dialling'})"
            for node, address in self._me.candidates
            if node != self._me.node_id and not self.links.is_open(node)
        ]
        return f"candidates {', '.join(silent)}" if silent else "the controller"

    def not_ready(self) -> str:
        if missing := self.waiting_for():
            return f"waiting for {missing}"
        if self.member.demotion_reason:
            return f"{self.member.demotion_reason.removeprefix('is ')}: others do its work"
        if self.member.is_unreachable:
            return "unreachable: most other nodes cannot reach it; check the firewall and the MTU"
        if not self.member.session:
            return f"no session in the cluster: {self.member.refusal or 'registering'}"
        return "" if self.member.controller_heard else "cut off from the controller"

    def has_caught_up(self) -> bool:
        state, me, session = self.metadata.state, self.identity.node_id, self.member.session
        is_current = me in state.nodes and state.nodes[me].session == session
        # A shard without a primary may wait for another node, and a move is no catching up.
        held = (row for row in state.rows if row.primary != NOBODY and row.incoming != me)
        is_in_sync = is_current and all(me in row.in_sync for row in held if me in row.holders)
        # The controller gives no shard to a node whose address may be stale in clients' DNS.
        is_found = asyncio.get_running_loop().time() >= self._found_by_s or any(
            row.primary == me for row in state.rows
        )
        if is_in_sync and is_found:
            self._caught_up_session = session
        return self._caught_up_session == session

    async def ask_controller(self, type_: int, body: bytes, deadline: float) -> bytes:
        return await self.member.ask_controller(type_, body, deadline)

    async def command(
        self, request: native_pb2.ClusterCommandRequest
    ) -> native_pb2.ClusterCommandResponse:
        """Forward an operator's command to the controller and return the response."""
        return await access_cluster.command(self.member, self.metadata, request)

    async def decide_access(self, request: native_pb2.AccessRequest) -> str:
        return await access_cluster.decide(self.member, self.metadata, self._config, request)

    def cluster_status(
        self, request: native_pb2.ClusterStatusRequest
    ) -> native_pb2.ClusterStatusResponse:
        """Describe the cluster as this node knows it."""
        # Use the local Raft's list of voters only if the local Raft knows a leader. Otherwise the
        # list may be stale, for example because this node has been removed from the voters.
        voting = self.candidate if self._leader() else None
        me = self.identity.node_id
        status = self.metadata.cluster_status(
            me,
            shards=request.shards,
            controller_heard=self.member.controller_heard,
            candidates=None if voting is None else voting.raft.candidates,
        )
        if not status.nodes:
            # Until the cluster is founded, the metadata lists no nodes. Show the candidates from
            # this node's configuration instead.
            for node, address in self._me.candidates:
                is_there = node == me or self.links.is_open(node)
                status.awaited.add(node_id=node, address=address, candidate=True, live=is_there)
        return status
