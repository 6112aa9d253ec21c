"""A node: assembles cores and drivers, and runs them from recovery to shutdown.

A single node is a cluster of one: only its `Membership` differs (ADR 35).

All state belongs to the `Node` object, none to the process, so the simulator can run many nodes in
one process. Any failure not caused by a caller, a peer or a full disk stops the node; its data is
on disk, and a restart is safe.
"""

from __future__ import annotations

import asyncio
import logging
import math
from collections.abc import Awaitable, Callable, Mapping
from contextlib import AbstractAsyncContextManager, nullcontext, suppress
from typing import TYPE_CHECKING, NamedTuple, Protocol

from ssgovern import limits
from ssgovern.compiled import HOT_PATH
from ssgovern.components import installed
from ssgovern.core.controller.access import AccessState
from ssgovern.core.registry.protection import Protection, ProtectionPolicy
from ssgovern.core.registry.sessions import SessionTable, SessionTiming
from ssgovern.core.registry.state import ShardState
from ssgovern.errors import (
    ConfigError,
    DiskFullError,
    UnavailableError,
)
from ssgovern.model import (
    DEFAULT_NAMESPACE,
    SHARDS,
    NodeId,
)
from ssgovern.model.hosts import parse_address
from ssgovern.runtime import Disk, Runtime
from ssgovern.sdk.client.admin.subscribers import NODE_CLIENT_NAME
from ssgovern.sdk.client.connections.credentials import ChallengeResponder
from ssgovern.sdk.client.connections.links import OwnNode
from ssgovern.sdk.client.registry import Registry, connect
from ssgovern.server.api.cluster_client import ClusterClient
from ssgovern.server.api.foreign.port_loads import PortLoads
from ssgovern.server.api.home.requests import Home
from ssgovern.server.api.home.subscriptions import RelayedSubscriptions
from ssgovern.server.api.native.capabilities import before_forwarding
from ssgovern.server.api.native.offloader import Offloader
from ssgovern.server.api.native.server import NativeServer
from ssgovern.server.api.paused_members import PausedMembers
from ssgovern.server.api.topics.cache import TopicCache
from ssgovern.server.components import NodeComponents
from ssgovern.server.node.access import cluster as access_cluster
from ssgovern.server.node.access.audit_log import AuditLog
from ssgovern.server.node.access.commands import AccessCommands
from ssgovern.server.node.access.first_users import set_up_users
from ssgovern.server.node.access.setup import open_access
from ssgovern.server.node.config.keys import ProtocolSection, ServerConfig
from ssgovern.server.node.config.topology import Address, is_any
from ssgovern.server.node.config.values import parse_keeping
from ssgovern.server.node.health.facts import OwnFacts, ProcessSources
from ssgovern.server.node.health.monitor import HealthMonitor
from ssgovern.server.node.lifecycle import Lifecycle, Run, RunContext
from ssgovern.server.node.membership.cluster import ClusterMembership
from ssgovern.server.node.membership.cluster_secrets import ClusterSecrets
from ssgovern.server.node.membership.identity import FILE as IDENTITY_FILE
from ssgovern.server.node.membership.identity import Identity, load_or_create
from ssgovern.server.node.membership.metadata import Metadata, MetadataChange
from ssgovern.server.node.membership.standalone import StandaloneMembership
from ssgovern.server.node.metrics.recent import RecentMetrics, replica_lags
from ssgovern.server.node.push_driver import PushDriver
from ssgovern.server.node.session_driver import SessionDriver
from ssgovern.server.node.shards.applier import Applier
from ssgovern.server.node.shards.host import ShardHost
from ssgovern.server.node.shards.hosted import HostedShards
from ssgovern.server.node.shards.log_driver import LogDriver
from ssgovern.server.node.shards.placement import ShardPlacement
from ssgovern.server.node.shards.recovery import RecoveredShards, StartProgress, recover
from ssgovern.server.node.shards.replication_sender import ReplicationLinks
from ssgovern.server.node.shards.snapshot_driver import SnapshotDriver
from ssgovern.server.service.audit import Audit
from ssgovern.server.service.cluster_events import ClusterEvents
from ssgovern.server.service.orphaned_instances import OrphanedInstances
from ssgovern.server.service.push import PushService
from ssgovern.server.service.registry import RegistryService
from ssgovern.server.service.serving_status import ServingStatus
from ssgovern.transport.admission import Admission
from ssgovern.transport.descriptors import Descriptors
from ssgovern.transport.overload import OverloadReport
from ssgovern.version import __version__
from ssgovern.wire.pb import native_pb2

if TYPE_CHECKING:
    from ssgovern.server.api.foreign.context import ProtocolContext
    from ssgovern.server.node.tls.ports import NodeTls

log = logging.getLogger("ssgovern.node")

SESSION_TICK_MS = 250.0
_SETTLING_S_MAX = 40.0
_JOIN_POLL_S = 0.5
_BRIEFLY = native_pb2.StatusRequest()


class NodeReady(NamedTuple):
    """The summary that a node reports when it starts serving."""

    host: str
    port: int
    identity: Identity
    services: int
    instances: int
    sessions: int
    entries_replayed: int
    recovery_s: float


class Drivers(NamedTuple):
    """A node's drivers, exposed for metrics and tests."""

    log: LogDriver
    sessions: SessionDriver
    push: PushDriver
    snapshots: SnapshotDriver


class Membership(Protocol):
    """The source of a node's metadata, session and lease."""

    identity: Identity

    @property
    def links(self) -> ReplicationLinks:
        """The connections to other nodes."""

    @property
    def has_lease(self) -> bool:
        """Whether this node holds the lease that it needs to act as primary for its shards."""

    @property
    def seems_unreachable(self) -> bool:
        """Whether this node's own network seems to be at fault, so that it will soon withdraw."""

    async def attach(self, group: asyncio.TaskGroup, host: ShardHost, server: NativeServer) -> None:
        """Prepare for connections. Called after the shard host starts, before the node listens."""

    def start(self, address: Address) -> None:
        """Start joining the cluster. Called once the node listens on `address`."""

    async def leave(self) -> None:
        """Hand the shards to other nodes, as far as possible."""

    def close(self) -> None:
        """Cancel all tasks."""

    def waiting_for(self) -> str:
        """Return what the node still needs in order to join; empty once it has joined."""

    def not_ready(self) -> str:
        """Return why clients should use another node; empty if they may use this one."""

    def has_caught_up(self) -> bool:
        """Whether the node has become able to take over from another since it last joined."""

    async def ask_controller(self, type_: int, body: bytes, deadline: float) -> bytes:
        """Send a primary's request to the controller, and return the response."""

    async def decide_access(self, request: native_pb2.AccessRequest) -> str:
        """Change users, tokens or roles; return a description once the change is durable."""

    def cluster_status(
        self, request: native_pb2.ClusterStatusRequest
    ) -> native_pb2.ClusterStatusResponse:
        """Describe the cluster as this node knows it."""


class OpenPort(Protocol):
    """The HTTP port while it is open."""

    async def stop(self) -> None: ...


OpenHttp = Callable[["Node", ServerConfig, Runtime], Awaitable[OpenPort]]
OpenProtocols = AbstractAsyncContextManager[Mapping[str, "ProtocolContext"]]
ServeProtocols = Callable[["Node", ServerConfig, Runtime], OpenProtocols]


class _StoppedEarlyError(Exception):
    """The node was told to stop before it had read its data directory."""


class Node:
    """One node. Call `run` once, and call `stop` from the same event loop."""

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
        open_http: OpenHttp | None = None,
        serve_protocols: ServeProtocols | None = None,
        may_start_processes: bool = False,
        has_real_sockets: bool = False,
        is_supervised: bool = False,
    ) -> None:
        """Create a node without starting it.

        `clock` is used to time short operations, because the event loop's clock may not advance
        within an iteration. `descriptors_max` is the process's file descriptor limit, or 0 if it is
        unknown. Pass `node.http.open_http` as `open_http` if the configuration has an HTTP port,
        and `node.protocols.serving` as `serve_protocols` if it has ports for other protocols.

        `may_start_processes` lets capabilities start processes. With `has_real_sockets`, the native
        port may use its sockets directly, bypassing the event loop. `is_supervised` means that a
        supervisor started this node as one of the machine's `processes`.
        """
        assert open_http or not config.http.port, "an HTTP port needs `open_http`"
        assert serve_protocols or not config.protocols, "other ports need `serve_protocols`"
        self._open_http = open_http if config.http.port else None
        self._serve_protocols = serve_protocols
        self._may_start_processes = may_start_processes
        self.has_real_sockets = has_real_sockets
        self.is_supervised = is_supervised
        self.protocol_responses: dict[str, Mapping[str, int]] = {}
        """For each protocol of another registry, the number of responses by outcome."""
        self._clock = clock or asyncio.get_running_loop().time
        self._config = config
        self._runtime = runtime
        self._on_progress = on_progress or _ignore
        self._on_ready = on_ready or _ignore
        self.resident_bytes = resident_bytes or (lambda: 0)
        self.overload = OverloadReport()
        self.admission = Admission(self.overload)
        self.admission.is_serving = False
        self.descriptors = Descriptors(descriptors_max, self.overload)
        self.tls: NodeTls | None = None
        self.listening = False
        self._are_ports_open = False
        """Whether the node is fully assembled and accepts connections."""
        self.secrets = ClusterSecrets(config)
        self.access = open_access(config, runtime, self.secrets)
        """Authentication and authorization."""
        # The HTTP port opens before the tokens are loaded, and must not call them unknown.
        self.access.is_behind = lambda: True
        self.access_commands = AccessCommands(self.decide_access, runtime)
        self.audit = Audit(runtime.wall_ms)
        self.audit.tokens = lambda: self.access.state.tokens.values()
        self.serving_status = ServingStatus(asyncio.get_running_loop().time)
        self._audit_log = AuditLog(self.audit)
        self.cluster_client = ClusterClient(self._own_client)
        """Forwards requests to other nodes."""
        self._stop = asyncio.Event()
        self._failure: BaseException | None = None
        self._disks: dict[str, Disk] = {}
        self.states: list[ShardState] = []
        self.cluster_events = ClusterEvents()
        self.metadata = Metadata()
        self.cluster: ClusterMembership | None = None
        """The membership, if this node is configured with peers."""
        self.home: Home | None = None
        self.process_sources = ProcessSources()
        self.health: HealthMonitor
        self.port_loads: PortLoads
        self.membership: Membership
        self.host: ShardHost
        self.registry: RegistryService
        self.push: PushService
        self.topics: TopicCache
        self.server: NativeServer
        self._log_driver: LogDriver
        self._session_driver: SessionDriver
        self._push_driver: PushDriver
        self._snapshot_driver: SnapshotDriver
        self._started_s = 0.0
        self._has_served_before = False
        self._live_nodes: set[NodeId] = set()

    def __repr__(self) -> str:
        return f"<Node {self._config.node.name} id={self._config.node.id}>"

    @property
    def root(self) -> Disk:
        """The data directory, once it is open."""
        return self._disks[self._config.data_dir]

    def stop(self) -> None:
        """Request a graceful stop: finish accepted requests, take snapshots, close."""
        self._stop.set()

    async def run(self) -> None:
        """Recover, serve until `stop`, and shut down. Raises any fatal error."""
        loop = asyncio.get_running_loop()
        self._started_s = loop.time()
        loop.set_exception_handler(self._on_loop_error)
        self._open_tls()
        http = None
        if self._open_http is not None:
            http = await self._open_http(self, self._config, self._runtime)
        try:
            await self._serve(await self._open())
        except _StoppedEarlyError:
            if self._failure is not None:
                raise self._failure from None
            log.info("stopped before the data directory was read: no data was lost")
        finally:
            if http is not None:
                await http.stop()
            else:
                await self.cluster_client.close()
            if self.tls is not None:
                self.tls.stop()
            self.access_commands.passwords.close()
            await self._audit_log.flush()
            for disk in self._disks.values():
                await disk.close()

    def _open_tls(self) -> None:
        if self._config.tls.cert:
            # Imported lazily, so that the simulator and nodes without TLS do not load the
            # certificate library.
            from ssgovern.server.node.tls.ports import NodeTls

            config = self._config
            host = parse_address(config.advertised(1)).host if config.is_clustered else ""
            self.tls = NodeTls(config.tls, self._runtime.wall_ms, host)
            self.tls.start()

    def _own_client(
        self, namespace: str = DEFAULT_NAMESPACE, client_name: str = NODE_CLIENT_NAME
    ) -> Registry:
        """Return a cluster client that uses this node as its seed. Raises UnavailableError."""
        if not self.listening:
            raise UnavailableError("this node is starting")
        host, port = self.server.address
        if is_any(host):
            host = "::1" if ":" in host else "127.0.0.1"
        nodes = self.access.nodes
        assert nodes is not None, "`open_access` gives them to every node"
        client = connect(
            str(Address(host, port)),
            namespace=namespace,
            client_name=client_name,
            runtime=self._runtime,
            tls=self.tls or False,
            token=ChallengeResponder(nodes.answer),
        )
        client._session.before_call = before_forwarding
        own = OwnNode(self.membership.identity.node_id, Address(host, port), self.server.attach)
        client._session._nodes.links.own_node = own
        client._session._nodes.warns_of_waiting = False
        client._session._nodes.ranking.uses_home = False
        # It follows for all of the node's clients, which have their own limits.
        client._watches.watches_max = math.inf
        return client

    # --- recovery --------------------------------------------------------------------------

    def _on_recovered(self, progress: StartProgress) -> None:
        """Report progress, or abort recovery if a stop was requested.

        Aborting is safe, because recovery tolerates a crash at any point.
        """
        if self._stop.is_set():
            raise _StoppedEarlyError
        self._on_progress(progress)

    def _open_disk(self, path: str) -> Disk:
        """Open a directory. If it is already open, as when a caller retries, return that `Disk`."""
        if path not in self._disks:
            self._disks[path] = open_directory(self._runtime, path)
        return self._disks[path]

    async def _open(self) -> int:
        """Recover the data directory and assemble the node; return how many entries were found."""
        config = self._config
        root = self._open_disk(config.data_dir)
        is_new = IDENTITY_FILE not in root.names()
        identity = await load_or_create(
            root, NodeId(config.node.id), self._runtime, clustered=config.is_clustered
        )
        self._has_served_before = bool(identity.cluster_id) and not is_new
        if not config.is_clustered:
            await set_up_users(config, self.access, root, self._runtime)
        brought = access_cluster.begin(config, self.access, root, identity)
        # A cluster's tokens are in its metadata, so its membership says when they are loaded.
        self.access.is_behind = lambda: config.is_clustered
        snapshot_disk = self._open_disk(f"{config.data_dir}/snapshots")
        recovered = await recover(
            self._open_disk(f"{config.data_dir}/wal"),
            snapshot_disk,
            identity.node_uuid,
            config.storage.segment_bytes,
            self._on_recovered,
            apply_all=not config.is_clustered,
            is_member=identity.is_member,
        )
        shards = self._assemble_storage(identity, recovered, snapshot_disk)
        self.membership = await self._open_membership(identity, shards, brought)
        self.metadata.entry_listeners.append(self.cluster_events.note)
        access_cluster.follow(self.access, self.metadata)
        self._assemble_services(shards)
        self._assemble_host(shards)
        return recovered.entries_found

    # --- assembly --------------------------------------------------------------------------

    def _assemble_storage(
        self, identity: Identity, recovered: RecoveredShards, snapshot_disk: Disk
    ) -> HostedShards:
        config = self._config
        self.states = recovered.states
        shards = HostedShards(
            identity.node_id,
            self.metadata,
            self.states,
            recovered.logs,
            recovered.promises,
            exclusive=not config.is_clustered,
        )
        self._log_driver = LogDriver(
            recovered.wal,
            shards.primaries,
            identity.node_id,
            failpoint=self._runtime.failpoint,
            sync_interval_s=config.durability_interval_ms / 1000.0 or None,
            exclusive=shards.exclusive,
        )
        self._snapshot_driver = SnapshotDriver(
            snapshot_disk,
            identity.node_uuid,
            self.states,
            recovered.snapshotted,
            self._log_driver,
            wal_bytes=config.storage.wal_bytes_before_snapshot,
            is_gone=shards.is_gone,
            uncommitted=None if shards.exclusive else shards.uncommitted_of,
        )
        return shards

    async def _open_membership(
        self, identity: Identity, shards: HostedShards, brought: AccessState
    ) -> Membership:
        config = self._config
        if not config.is_clustered:
            root = self._open_disk(config.data_dir)
            return StandaloneMembership(config.node.name, identity, root, shards, brought)
        self.cluster = ClusterMembership(
            config,
            self._runtime,
            identity,
            shards,
            self._log_driver,
            access=self.access,
            serving_status=self.serving_status,
            brought=brought,
            secrets=self.secrets,
            tls=self.tls,
            open_disk=self._open_disk,
            stop=self._stop,
            is_supervised=self.is_supervised,
        )
        await self.cluster.open()
        return self.cluster

    def _assemble_host(self, shards: HostedShards) -> None:
        self.host = ShardHost(
            shards,
            self._log_driver,
            Applier(shards, self.registry, self._push_driver.offer),
            self._snapshot_driver,
            links=self.membership.links,
            ask_controller=self.membership.ask_controller,
            flush_replies=self.server.flush,
            wall_ms=self._runtime.wall_ms,
            acks=self._config.acks,
        )

    def _assemble_services(self, shards: HostedShards) -> None:
        """Assemble the parts that serve clients."""
        config, cluster = self._config, self.cluster
        self._audit_log.open(self.root, shards.node)
        placement = ShardPlacement(shards)
        self.registry = RegistryService(
            self.states, self._session_table(), self._log_driver, self._runtime.wall_ms, placement
        )
        self.registry.instance_bytes_max = self._config.limits.instance_bytes_max
        self.push = PushService(self.registry)
        self._push_driver = PushDriver(self.push)
        self._push_driver.clock = self._log_driver.clock = self._clock
        self._session_driver = SessionDriver(self.registry, SESSION_TICK_MS)
        self._session_driver.has_lease = lambda: (
            # Clients probably cannot reach such a node either, so their silence means nothing.
            self.membership.has_lease and not self.membership.seems_unreachable
        )
        wall_ms, states = self._runtime.wall_ms, self.states
        lost = OrphanedInstances(
            self.registry, parse_keeping(config.persistent.remove_after), wall_ms()
        )
        self._session_driver.remove_lost = lambda: lost.remove(states, wall_ms())
        self._session_driver.is_removal_due = lambda: lost.is_due(wall_ms())
        self._recent = RecentMetrics(lambda: self._log_driver.entries, self._push_driver.delays)
        self._session_driver.on_tick = self._recent.tick
        self.server = NativeServer(
            self.registry,
            self.push,
            hello=native_pb2.HelloResponse(
                cluster_id=self.membership.identity.cluster_id,
                node_id=self.membership.identity.node_id,
                node_name=config.node.name,
                session_ttl_ms=config.session.ttl_ms,
                heartbeat_interval_ms=config.session.heartbeat_interval_ms,
                map_version=placement.map_version,
                wants_applied=True,
                one_way_heartbeats=True,
                relays=cluster is not None,
            ),
            status=self.status,
            end_refused=self._session_driver,
            is_backlogged=lambda: self.host.is_backlogged(),
            has_real_sockets=self.has_real_sockets,
            wake_push=self._push_driver.wake,
            offloader=Offloader(self._runtime, self.cluster_client),
            connections_max=config.limits.connections_max,
            connections_per_address_max=config.limits.connections_per_address_max,
            peers=None if cluster is None else cluster.acceptor,
            cluster_status=None if cluster is None else cluster.cluster_status,
            cluster_command=None if cluster is None else cluster.command,
            life=self._runtime.wall_ms().to_bytes(8),
            access=self.access,
            audit=self.audit,
            administer=self.access_commands.administer,
            descriptors=self.descriptors,
            admission=self.admission,
        )
        self.server.observing.events.cluster = self.cluster_events
        self.push.applied.min_positions.start = self.server.offloader.begin
        self.topics = TopicCache(
            self.membership.identity.node_id,
            self.cluster_client,
            self.push.applied.min_positions,
            self._config.limits.followed_max,
        )
        if cluster is not None:
            self._assemble_home(placement)
        self._assemble_port_loads()
        self._assemble_offline_subscribers()
        self._assemble_health()

    def _assemble_home(self, placement: ShardPlacement) -> None:
        copies = self.push.relayed = RelayedSubscriptions(
            self.topics, self.push, placement.keeps, self._push_driver.offer
        )
        self.home = self.server.home = Home(copies, self.serving_status, self.server.subscribed)

    def _assemble_port_loads(self) -> None:
        self.port_loads = PortLoads(
            self.membership.identity.node_id,
            lambda: self.metadata.state.nodes,
            None if self.cluster is None else self.cluster.links,
            self.registry.sessions.hold,
            self.not_ready,
        )
        self.overload.on_overload = self.port_loads.on_overload
        self.admission.is_settling = self._is_settling
        if self.cluster is not None:
            self.cluster.on_port_load = self.port_loads.answer

    def _is_settling(self) -> bool:
        """After a restart, shards catch up and change primaries, and their clients must follow."""
        state = self.metadata.state
        return asyncio.get_running_loop().time() - self._started_s < _SETTLING_S_MAX and any(
            row.in_flight or len(row.in_sync) < sum(map(state.is_live, row.holders))
            for row in state.rows
        )

    def _assemble_offline_subscribers(self) -> None:
        offline_subscribers, hold = (
            self.push.applied.offline_subscribers,
            self.registry.sessions.hold,
        )
        backoff_ms = limits.AWAIT_APPLIED_BACKOFF_MS
        offline_subscribers.is_overloaded = lambda: (
            hold.postpones(0.0, backoff_ms) or self.admission.has_turned_away(backoff_ms)
        )
        offline_subscribers.is_unfit = lambda: bool(self.serving_status.reason)
        if self._has_served_before:
            offline_subscribers.doubt("restarted", self._started_s, math.inf)
        self.metadata.listeners.append(self._doubt_lost_nodes)

    def _doubt_lost_nodes(self, change: MetadataChange) -> None:
        """Hold up waits when they stop asking a node, whose subscribers must move first."""
        if not change.nodes_changed:
            return
        nodes, live_before = self.metadata.state.nodes, self._live_nodes
        self._live_nodes = {node for node, row in nodes.items() if row.live}
        if lost := live_before - self._live_nodes:
            pause_ms = limits.AWAIT_APPLIED_FENCED_MS
            if self.port_loads.is_another_polled:
                # A removed node still runs, and keeps its starters until it learns of its removal.
                is_removed = not lost <= nodes.keys()
                pause_ms = (
                    limits.AWAIT_APPLIED_RETURN_MS
                    if is_removed
                    else limits.AWAIT_APPLIED_FENCED_POLLED_MS
                )
            now_s = asyncio.get_running_loop().time()
            self.push.applied.offline_subscribers.doubt("node_lost", now_s, pause_ms)

    def _await_earlier_subscribers(self) -> None:
        """Begin the time in which they return, which they can only once all ports are open."""
        if self._has_served_before:
            self.push.applied.offline_subscribers.end_doubt("restarted")
            self.push.applied.offline_subscribers.doubt(
                "restarted", asyncio.get_running_loop().time()
            )

    def _assemble_health(self) -> None:
        own = OwnFacts(
            self._config,
            self._runtime.wall_ms,
            self.server,
            self.cluster,
            self.tls,
            self.secrets,
            self.descriptors,
            self.overload,
            self._log_driver.write_times,
            self.process_sources,
        )
        self.health = HealthMonitor(own, self.membership.cluster_status, self.cluster_client)
        self.server.health = self.health

    def _session_table(self) -> SessionTable:
        config = self._config
        return SessionTable(
            SessionTiming(
                ttl_ms=config.session.ttl_ms,
                heartbeat_interval_ms=config.session.heartbeat_interval_ms,
                quiet_ms=config.session.follower_interval_ms,
                close_grace_ms=config.session.close_grace_ms,
                tick_ms=SESSION_TICK_MS,
            ),
            Protection(
                ProtectionPolicy(
                    share=config.protection.share,
                    sessions_min=config.protection.sessions_min,
                    hold_ms=config.protection.hold_ms,
                    window_ms=config.session.ttl_ms,
                )
            ),
        )

    def _restore_sessions(self) -> None:
        """Give a full time to live to every session that owns something on this node.

        This is called just before the node listens. Clients cannot send heartbeats during recovery,
        so that time must not count against them.
        """
        now_ms = asyncio.get_running_loop().time() * 1000.0
        self.registry.sessions.start(now_ms)
        self.registry.become_primary(self.host.primaries, now_ms)
        if self._config.durability_interval_ms:
            # In this mode writes are acknowledged before the fsync, so a power cut may have lost
            # the latest registrations of any session.
            self.registry.sessions.mark_all_incomplete()

    # --- serving ---------------------------------------------------------------------------

    async def _serve(self, entries_found: int) -> None:
        async with asyncio.TaskGroup() as group:
            lifecycle = await self._begin_capabilities(group)
            group.create_task(self.host.run_log(), name="log")
            tasks = [group.create_task(self.host.run(), name="shards")]
            await self.membership.attach(group, self.host, self.server)
            tasks += [
                group.create_task(self.server.run(), name="clients"),
                group.create_task(self._push_driver.run(self.server), name="push"),
                group.create_task(self._session_driver.run(self.server), name="sessions"),
                group.create_task(self.run_access(), name="access"),
                group.create_task(self.topics.run(), name="topics"),
            ]
            if self.has_real_sockets:
                # The simulator's sockets cannot be duplicated.
                self._session_driver.paused = paused = PausedMembers(self.cluster_client)
                tasks.append(group.create_task(paused.run(), name="paused-members"))
            if self.home is not None:
                tasks.append(group.create_task(self.home.run(), name="home"))
            if self.cluster is not None or self._config.http.port or self._config.protocols:
                tasks.append(group.create_task(self.port_loads.run(), name="port-loads"))
            snapshots = group.create_task(self._snapshot_driver.run(), name="snapshots")
            # Let the tasks start before the first message can arrive.
            await asyncio.sleep(0)
            self._restore_sessions()
            address = Address(*await self._listen())
            self.membership.start(address)
            if await self._wait_until_joined():
                async with self._protocols() as protocols:
                    self.admission.is_serving = True
                    await lifecycle.serve(address, protocols)
                    self._are_ports_open = True
                    self._await_earlier_subscribers()
                    self._report_ready(*address, entries_found)
                    await self._stop.wait()
                    if self._failure is None:
                        for hand_over in self.port_loads.before_stop:
                            await hand_over()
                    self.admission.is_serving = False
                    await lifecycle.end()
            else:
                await lifecycle.end()

            if self._failure is not None:
                raise self._failure
            await self.membership.leave()
            log.info("stopping: no new requests are accepted")
            self.server.stop_accepting()
            await self._log_driver.drain()
            self.server.close_all()
            for task in tasks:
                task.cancel()
            lifecycle.cancel()
            self.membership.close()
            await self._take_last_snapshots()
            snapshots.cancel()
            log.info("stopped: all that was acknowledged is on disk")

    async def _begin_capabilities(self, group: asyncio.TaskGroup) -> Lifecycle:
        config, lifecycle = self._config, Lifecycle(group)
        for name, capability in installed(NodeComponents).items():
            settings = config.section(name) if capability.settings else None
            if not capability.run or (isinstance(settings, ProtocolSection) and not settings.port):
                continue
            run: Run = capability.run()
            context = RunContext(
                name,
                self.server.services.get(name),
                settings,
                config,
                self._runtime,
                self.access,
                self.cluster_client,
                self.tls,
                self._may_start_processes,
                self.audit,
                self.server.services,
                self.health,
                self.push.applied,
                self.admission,
                self.port_loads,
                self.descriptors,
                self.topics,
                lifecycle,
            )
            await lifecycle.begin(run, context)
        return lifecycle

    def _protocols(self) -> OpenProtocols:
        if self._serve_protocols is None or not self._config.protocols:
            return nullcontext({})
        return self._serve_protocols(self, self._config, self._runtime)

    async def _wait_until_joined(self) -> bool:
        """Report progress until this node joins its cluster; return False if it stops first."""
        reported = ""
        while missing := self.membership.waiting_for():
            if missing != reported:
                reported = missing
                self._on_progress(StartProgress(f"waiting for {missing}", 0, 0))
            with suppress(TimeoutError):
                async with asyncio.timeout(_JOIN_POLL_S):
                    await self._stop.wait()
                return False
        return True

    async def _take_last_snapshots(self) -> None:
        """Take snapshots to speed up the next start. If the node has failed, raise that error."""
        if self._failure is not None:
            raise self._failure
        try:
            # If background snapshots are being taken, this call waits for them, because they must
            # not be interrupted.
            await self._snapshot_driver.snapshot_all(empty_too=False)
        except DiskFullError as error:
            log.warning("no snapshots taken, the next start replays the log: %s", error)

    async def _listen(self) -> tuple[str, int]:
        where = self._config.listen
        try:
            listener = None if self.tls is None else self.tls.listener
            address = await self.server.listen(where.host, where.port, listener)
        except OSError as error:
            raise ConfigError(
                f"cannot listen on {where.host}:{where.port}: {error.strerror or error}; "
                "is another node running? name another address with --listen-host, --listen-port"
            ) from error
        if self.tls is not None:
            self.tls.set_here(address[1], (address[0], *where.hosts))
        self.listening = True
        return address

    def _report_ready(self, host: str, port: int, entries_replayed: int) -> None:
        services, instances = self.registry.totals()
        self._on_ready(
            NodeReady(
                host,
                port,
                self.membership.identity,
                services,
                instances,
                len(self.registry.sessions),
                entries_replayed,
                asyncio.get_running_loop().time() - self._started_s,
            )
        )

    def _on_loop_error(self, loop: asyncio.AbstractEventLoop, context: dict[str, object]) -> None:
        """Stop the node if a callback raises: after a bug, the state in memory may be wrong."""
        error = context.get("exception")
        if isinstance(error, OSError) and self.descriptors.on_error(error):
            return
        log.critical(
            "%s", context.get("message"), exc_info=error if isinstance(error, Exception) else None
        )
        if isinstance(error, OSError):
            # A socket error affects only that connection.
            return
        self._failure = (
            error if isinstance(error, BaseException) else RuntimeError(str(context.get("message")))
        )
        self._stop.set()

    @property
    def is_stopping(self) -> bool:
        """Whether the node is stopping, on request or after a failure."""
        return self._stop.is_set()

    @property
    def drivers(self) -> Drivers:
        """The node's drivers. Available once the node is listening."""
        return Drivers(
            self._log_driver, self._session_driver, self._push_driver, self._snapshot_driver
        )

    def not_ready(self) -> str:
        """Return why clients should use another node; empty if this one is ready."""
        if self.is_stopping:
            return "stopping"
        if not self.listening:
            return "starting"
        return self.membership.not_ready() or ("" if self._are_ports_open else "opening its ports")

    # --- queries ---------------------------------------------------------------------------

    def status(self, request: native_pb2.StatusRequest = _BRIEFLY) -> native_pb2.StatusResponse:
        """Describe the node as it is now."""
        services, instances = self.registry.totals()
        wal_bytes, wal_segments = self._log_driver.wal_size
        now_s = asyncio.get_running_loop().time()
        return native_pb2.StatusResponse(
            node_name=self._config.node.name,
            node_id=self.membership.identity.node_id,
            cluster_id=self.membership.identity.cluster_id,
            version=__version__,
            uptime_ms=int((now_s - self._started_s) * 1000),
            shards=SHARDS,
            services=services,
            instances=instances,
            sessions=len(self.registry.sessions),
            connections=len(self.server),
            subscriptions=self.push.subscriptions.count,
            sessions_protected=self.registry.sessions.held,
            entries_committed=self._log_driver.entries,
            wal_bytes=wal_bytes,
            wal_segments=wal_segments,
            wal_batches=self._log_driver.batches,
            wal_sync_us=int(self._log_driver.last_write_s * 1_000_000),
            writes_refused=self._log_driver.writes_refused,
            map_version=self.registry.placement.map_version,
            loop_stall_ms_max=int(self._session_driver.stall_ms_max),
            pushes=self.push.pushes,
            expirations=self.registry.expirations,
            resident_bytes=self.resident_bytes(),
            durability=self._config.durability,
            data_dir=self._config.data_dir,
            hot_path=HOT_PATH,
            details=self._details(now_s, request.lately_ms) if request.lately_ms else None,
        )

    def _details(self, now_s: float, lately_ms: int) -> native_pb2.NodeDetails:
        details = self._recent.tell(now_s, lately_ms)
        snapshots = self._snapshot_driver
        details.snapshots = snapshots.kept
        for node, entries in replica_lags(self.host.primaries.values()).items():
            details.lags.add(node_id=node, entries=entries)
        if snapshots.last_s is not None:
            details.snapshot_age_ms = int((now_s - snapshots.last_s) * 1000.0) or 1
        return details

    async def run_access(self) -> None:
        """Process access changes and write the audit log until cancelled."""
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._audit_log.run(), name="audit")
            await self.access_commands.run()

    async def decide_access(self, request: native_pb2.AccessRequest) -> str:
        """Change users, tokens or roles; return a description once the change is in effect."""
        return await self.membership.decide_access(request)

    def validate(self) -> None:
        """Assert every invariant of every core. For the simulator and tests."""
        for state in self.states:
            state.validate()
        self.host.shards.validate()
        self.registry.sessions.validate()
        self.push.subscriptions.validate()


def open_directory(runtime: Runtime, path: str) -> Disk:
    """Open and lock a folder of the data directory. Raises ConfigError."""
    try:
        return runtime.open_disk(path)
    except BlockingIOError as error:
        raise ConfigError(
            f"the data directory {path} is in use by another process: "
            "stop that node or name another directory with --data-dir"
        ) from error
    except OSError as error:
        raise ConfigError(
            f"cannot use the data directory {path}: {error.strerror}; "
            "name another one with --data-dir"
        ) from error


def _ignore(what: object) -> None:
    """Do nothing: the default callback."""
