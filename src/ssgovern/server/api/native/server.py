"""The native port of a node: accepts connections, enforces limits, closes dead ones.

Owns the listening socket and all connections. It closes those that send no hello, stop reading or
exceed a limit, and sends the reason if the client can still receive it.

Work that outlasts one event loop iteration runs in tasks of `run`: shard map pushes, cluster
commands, and requests that need other nodes.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import AbstractContextManager

from ssgovern import limits
from ssgovern.components import with_component
from ssgovern.errors import (
    Cause,
    InvalidArgumentError,
    OverloadedError,
    PeerRefusedError,
    PermissionDeniedError,
    RemoteProtocolError,
    ShuttingDownError,
    SsGovernError,
    UnauthenticatedError,
)
from ssgovern.model import SHARDS, NodeId, ShardId
from ssgovern.server.api.native import access as rights
from ssgovern.server.api.native import activity, applied, capabilities, cluster, health
from ssgovern.server.api.native import audit as auditing
from ssgovern.server.api.native.connection import (
    HANDLERS,
    ClientHome,
    Handler,
    HealthAnswers,
    NativeConnection,
)
from ssgovern.server.api.native.connection_limits import ConnectionLimits
from ssgovern.server.api.native.gate import native_gate
from ssgovern.server.api.native.map_followers import MapFollowers
from ssgovern.server.api.native.offloader import Offloader
from ssgovern.server.api.native.pacer import RequestPacer
from ssgovern.server.api.native.peer import PeerAcceptor
from ssgovern.server.api.native.replies import RetryEnd
from ssgovern.server.api.parking import Parking
from ssgovern.server.api.read_queue import ReadQueue
from ssgovern.server.components import NodeComponents
from ssgovern.server.service.access import TO_READ, TOKEN, Access, Principal
from ssgovern.server.service.audit import Audit
from ssgovern.server.service.guards import Permit
from ssgovern.server.service.node_guards import admit_to_cluster
from ssgovern.server.service.push import PushService
from ssgovern.server.service.registry import RegistryService
from ssgovern.server.service.shard_reads import ShardReads
from ssgovern.transport.admission import Admission
from ssgovern.transport.channel import DialRefusedError
from ssgovern.transport.descriptors import Descriptors
from ssgovern.transport.listening import Listening, listen
from ssgovern.transport.pipe import connect_pipe
from ssgovern.transport.tls import TlsListener
from ssgovern.wire.codec import error_to_wire
from ssgovern.wire.frames import Kind, MessageType, encode_frame
from ssgovern.wire.pb import native_pb2

log = logging.getLogger("ssgovern.native")


Status = Callable[[native_pb2.StatusRequest], native_pb2.StatusResponse]
ClusterStatus = Callable[[native_pb2.ClusterStatusRequest], native_pb2.ClusterStatusResponse]
ClusterCommand = Callable[
    [native_pb2.ClusterCommandRequest], Awaitable[native_pb2.ClusterCommandResponse]
]


Administer = Callable[[NativeConnection, int, native_pb2.AccessRequest, Permit], None]
"""Starts an access change and responds later. Raises if it cannot be started."""


class NativeServer:
    """The native port of a node; the `ConnectionHost` of its connections."""

    handlers: Mapping[int, Handler] = {
        **HANDLERS,
        **cluster.HANDLERS,
        **health.HANDLERS,
        **activity.HANDLERS,
        **rights.HANDLERS,
        **applied.HANDLERS,
        **auditing.HANDLERS,
        MessageType.CAPABILITY: capabilities.answer,
        **{
            type_: handler
            for _, table in with_component(NodeComponents, lambda components: components.handlers)
            for type_, handler in table.items()
        },
    }

    def __init__(
        self,
        registry: RegistryService,
        push: PushService,
        *,
        hello: native_pb2.HelloResponse,
        status: Status,
        end_refused: RetryEnd,
        wake_push: Callable[[], None],
        offloader: Offloader,
        connections_max: int = limits.CONNECTIONS_MAX,
        connections_per_address_max: int = limits.CONNECTIONS_MAX,
        peers: PeerAcceptor | None = None,
        cluster_status: ClusterStatus | None = None,
        cluster_command: ClusterCommand | None = None,
        life: bytes = b"",
        access: Access | None = None,
        administer: Administer | None = None,
        audit: Audit | None = None,
        descriptors: Descriptors | None = None,
        is_backlogged: Callable[[], bool] = lambda: False,
        has_real_sockets: bool = False,
        admission: Admission | None = None,
    ) -> None:
        self.registry = registry
        self.push = push
        self.home: ClientHome | None = None
        self.services = capabilities.services(registry)
        self.stopping = False
        self.health: HealthAnswers
        """Set by the node before it listens."""
        self._hello = hello
        self.observing = activity.ActivityRequests(registry, life, NodeId(hello.node_id))
        self.quiet_ms = registry.sessions.quiet_ms
        """The heartbeat interval of quiet sessions. It is copied to this attribute because the C
        version of `handle` reads it from here.
        """
        self.set_map_version(hello.map_version)
        self._cluster_status = cluster_status
        self._cluster_command = cluster_command
        self._commands: asyncio.TaskGroup | None = None
        self._commands_in_flight = 0
        self._map_followers: MapFollowers[NativeConnection] = MapFollowers(registry.placement)
        self._shard_reads: ShardReads[NativeConnection] = ShardReads(registry)
        self._status = status
        self._end_refused = end_refused
        self._wake_push = wake_push
        self._peers = peers
        self.access = access or Access(lambda: 0)
        self._administer = administer
        self._descriptors = descriptors or Descriptors()
        self.audit = Audit(lambda: 0) if audit is None else audit
        self._rights_changed: dict[Principal, None] = {}
        self._rights_due = False
        self.access.listeners.append(self._on_access)
        self._guard()
        self._loop = asyncio.get_running_loop()
        self.work_queue = RequestPacer()
        self.reads = ReadQueue(is_backlogged)
        self.parking = Parking(hello.heartbeat_interval_ms)
        self._has_real_sockets = has_real_sockets
        self.offloader = offloader
        self._gate = None if admission is None else native_gate(admission)
        if self._gate is not None:
            registry.sessions.are_clients_blocked = self._gate.is_blocking
        self._server: Listening | None = None
        self._tls: TlsListener | None = None
        self.address = ("", 0)
        """The bound address, set by `listen`."""
        self._connections: dict[NativeConnection, None] = {}
        # Spare slots let other nodes reach the handshake even when clients fill the port.
        self._limits = ConnectionLimits(
            connections_max,
            connections_per_address_max,
            descriptors=self._descriptors.most,
            spare=0 if peers is None else limits.PEER_CONNECTIONS_MAX,
        )
        self._limits.on_refusal = lambda now_ms: push.applied.offline_subscribers.doubt(
            "full", now_ms / 1000
        )
        self._unauthenticated: dict[NativeConnection, float] = {}
        self._congested: dict[NativeConnection, tuple[float, int]] = {}
        self._quiet_unparked: dict[NativeConnection, None] = {}
        """The quiet connections (those with slow heartbeats) that are not parked yet.

        A connection is parked after a number of idle reads. Quiet connections are read so rarely
        that this would take long, so each sweep counts as one more idle read for them.
        """
        self._with_output: list[NativeConnection] = []
        self.long_readers: dict[NativeConnection, None] = {}
        self.heartbeats = 0
        self.lacking: dict[NativeConnection, None] = {}
        """Connections that have missed pushes. The push driver brings them up to date."""

    def __len__(self) -> int:
        return len(self._connections)

    async def listen(self, host: str, port: int, tls: TlsListener | None = None) -> tuple[str, int]:
        """Start accepting connections; return the first bound address. Raises OSError."""
        self._tls = tls

        def accept() -> asyncio.Protocol:
            return NativeConnection(self)

        self._server = await listen(
            accept if tls is None else tls.accepting(accept, _NO_TLS),
            host,
            port,
            backlog=4096,
            gate=self._gate,
        )
        self.address = self._server.address
        return self.address

    def attach(self, client: asyncio.Protocol) -> None:
        """Connect a client of this event loop, without a socket. Raises UnavailableError."""
        if self.stopping:
            raise DialRefusedError("this node is stopping")
        connection = NativeConnection(self)
        connection.may_park = False
        connect_pipe(client, connection, self.address)

    async def run(self) -> None:
        """Push shard map updates and run commands until cancelled.

        A standalone node has neither map updates nor cluster commands.
        """
        async with asyncio.TaskGroup() as tasks:
            self._commands = self.offloader.tasks = tasks
            try:
                await self._map_followers.run()
            finally:
                self._commands = self.offloader.tasks = None

    def push_map(self) -> None:
        """Announce a new shard map in heartbeat responses and push it to its followers."""
        self.set_map_version(self.registry.placement.map_version)
        self._map_followers.wake()

    def set_cluster_id(self, cluster_id: bytes) -> None:
        """Set the cluster id sent in hello responses."""
        self._hello.cluster_id = cluster_id

    def set_map_version(self, version: int) -> None:
        """Set the shard map version sent in hello and heartbeat responses."""
        self._hello.map_version = version
        response = native_pb2.HeartbeatResponse(map_version=version)
        self.heartbeat_body = response.SerializeToString()
        response.quiet_ms = self.quiet_ms
        self.quiet_heartbeat_body = response.SerializeToString()

    def stop_accepting(self) -> None:
        """Reject new connections and new requests."""
        self.stopping = True
        if self._server is not None:
            self._server.close()

    def close_all(self) -> None:
        """Close every connection once its queued output has been sent."""
        for connection in list(self._connections):
            connection.flush()
            connection.close()

    def send_away(self, error: SsGovernError) -> int:
        """Close the connections that expect pushes or have requests in flight, and tell them
        `error`. Return how many were closed.
        """
        followers = self._map_followers
        affected = [
            peer
            for peer in self._connections
            if peer.subscriptions or peer.in_flight or peer in followers
        ]
        for connection in affected:
            connection.refuse(error)
        return len(affected)

    def flush(self) -> None:
        """Send the responses buffered during a log batch."""
        waiting, self._with_output = self._with_output, []
        for connection in waiting:
            connection.flush()

    def postpone_idle_reads(self) -> AbstractContextManager[None]:
        """Return a context manager that pauses the reading of parked (idle) connections. Reading
        resumes when the block ends, or earlier if the block takes too long.
        """
        interval_ms = self._hello.heartbeat_interval_ms
        return self.parking.postponed(min(limits.PARKED_POSTPONED_MS_MAX, interval_ms / 5))

    def sweep(self) -> None:
        """Close connections that sent no hello or stopped reading. Call about once a second."""
        now_ms = self.now_ms()
        self.parking.measure_rate(self.heartbeats, now_ms / 1000.0)
        quiet, self._quiet_unparked = self._quiet_unparked, {}
        for connection in quiet:
            if connection.idle_reads:
                self.count_idle_read(connection)
        self.access.expire_tokens()
        if self._rights_due:
            self._rights_due = False
            changed, self._rights_changed = list(self._rights_changed), {}
            rights.recheck_connections(self.access, list(self._connections), changed)
        for connection, deadline_ms in list(self._unauthenticated.items()):
            if now_ms < deadline_ms:
                break
            log.info("closing %s: no session for %d ms", connection, limits.HELLO_TIMEOUT_MS)
            connection.abort()
            del self._unauthenticated[connection]
        for connection in list(self._congested):
            waiting = connection.outbound_bytes
            since_ms, before = self._congested[connection]
            if not connection.is_congested:
                del self._congested[connection]
            elif waiting < before:
                self._congested[connection] = (now_ms, waiting)
            elif now_ms - since_ms > limits.OUTBOUND_STALL_MS:
                log.warning(
                    "closing %s: it is not reading, %d bytes are queued", connection, waiting
                )
                connection.abort()

    def _guard(self) -> None:
        if self.access.enforced:
            self.handlers = rights.guarded(type(self).handlers)

    def _on_access(self, changed: Sequence[Principal]) -> None:
        """Apply changed rights to new requests immediately.

        Connections are closed only in the next sweep, so that the client that made the change gets
        its response first.
        """
        if self.access.enforced and self.handlers is type(self).handlers:
            changed = [*changed, *rights.authenticate_early(self.access, self._connections)]
        self._guard()
        self._rights_changed.update(dict.fromkeys(changed))
        self._rights_due = True

    # --- ConnectionHost --------------------------------------------------------------------

    def now_ms(self) -> float:
        return self._loop.time() * 1000.0

    def subscribed(self) -> list[NativeConnection]:
        return [
            connection
            for connection in self._connections
            if connection.subscriptions and connection.session
        ]

    def opened(self, connection: NativeConnection) -> None:
        address = connection.address
        if self.stopping:
            raise OverloadedError("this node is stopping: try another")
        if not self._limits.may_open(address):
            raise self._limits.refusal(address, self.now_ms())
        self._connections[connection] = None
        self._limits.open(address)
        is_plain = self._has_real_sockets and self._tls is None
        transport = connection.transport
        if is_plain and transport is not None and (sock := transport.get_extra_info("socket")):
            connection.descriptor = sock.fileno()
        if self._unauthenticated and self._descriptors.are_short(connection.transport):
            # Evict the oldest connection without a session, to free a descriptor for another node
            # or an HTTP health check.
            self._descriptors.on_turned_away("the native port")
            stranger = next(iter(self._unauthenticated))
            del self._unauthenticated[stranger]
            stranger.abort()
        self._unauthenticated[connection] = self.now_ms() + limits.HELLO_TIMEOUT_MS

    def check_capacity(self, connection: NativeConnection) -> None:
        self._limits.check(connection.address, self.now_ms())
        if self._descriptors.are_short(connection.transport):
            self._descriptors.on_turned_away("the native port")
            raise OverloadedError("this node has no file descriptors left")

    def peer_hello(self, connection: NativeConnection, request_id: int, body: bytes) -> None:
        if self._peers is None:
            raise PeerRefusedError(
                "this node is not part of a cluster: set cluster.candidates or cluster.join"
            )
        if self.stopping:
            raise ShuttingDownError("this node is stopping")
        tls = self._tls
        if tls is not None and tls.peers_show_certificates and not connection.certificate:
            raise PeerRefusedError(
                "it requires a certificate from other nodes (tls.client_auth), and this node sent"
                " none: set tls.cert and tls.key here"
            )
        self._peers.take_over(connection, request_id, body)

    def closed(self, connection: NativeConnection) -> None:
        self._unauthenticated.pop(connection, None)
        self._congested.pop(connection, None)
        self.lacking.pop(connection, None)
        self._quiet_unparked.pop(connection, None)
        self.parking.unpark(connection)
        self._map_followers.remove(connection)
        self._shard_reads.forget(connection)
        if self.home is not None:
            self.home.forget(connection)
        if connection not in self._connections:
            return
        del self._connections[connection]
        principal = connection.principal
        if principal is not None and principal.credential.startswith(TOKEN):
            # Record the disconnect as the token's last use.
            self.access.uses.note(principal.credential.removeprefix(TOKEN))
        self._limits.close(connection.address)

    def welcomed(self, connection: NativeConnection) -> None:
        self._unauthenticated.pop(connection, None)

    def leaving(self, connection: NativeConnection) -> None:
        # Unpark the connection. Otherwise `Parking` would keep reading its socket after the
        # transport has stopped reading.
        self.parking.unpark(connection)
        # Reinsert at the end, to keep the dict ordered by deadline.
        self._unauthenticated.pop(connection, None)
        self._unauthenticated[connection] = self.now_ms() + limits.HELLO_TIMEOUT_MS

    def count_idle_read(self, connection: NativeConnection) -> None:
        # Never park a connection that has no session yet. It may turn out to come from another
        # node, and is then handed over to the code that accepts links.
        if connection.session is None or not connection.may_park or not self._has_real_sockets:
            return
        connection.idle_reads += 1
        if connection.idle_reads >= connection.parked_after_reads:
            connection.idle_reads = 0
            self.parking.maybe_park(connection)
        elif connection.session.quiet_ms:
            self._quiet_unparked[connection] = None

    def congested(self, connection: NativeConnection) -> None:
        self._congested[connection] = (self.now_ms(), connection.outbound_bytes)

    def describe(self) -> native_pb2.HelloResponse:
        response = native_pb2.HelloResponse()
        response.CopyFrom(self._hello)
        return response

    def status(self, request: native_pb2.StatusRequest) -> native_pb2.StatusResponse:
        return self._status(request)

    def shard_map(self, connection: NativeConnection, request: native_pb2.ShardMapRequest) -> bytes:
        version, body = self._map_followers.update(request.known_version)
        if request.follow:
            self._map_followers.add(connection, version)
        return body

    def cluster_status(
        self, request: native_pb2.ClusterStatusRequest
    ) -> native_pb2.ClusterStatusResponse:
        if self._cluster_status is None:
            raise _no_cluster()
        return self._cluster_status(request)

    def read_sessions(self, request: native_pb2.SessionsRequest) -> native_pb2.SessionsResponse:
        return self.observing.sessions.read(request, self.now_ms())

    def read_events(
        self, connection: NativeConnection, request_id: int, request: native_pb2.EventsRequest
    ) -> None:
        self.observing.read_events(connection, request_id, request)

    def read_shard(
        self, connection: NativeConnection, request: native_pb2.ReadShardRequest
    ) -> native_pb2.ReadShardResponse:
        left_out = []
        if request.shard < SHARDS:
            # The snapshot includes the data of other capabilities, so the caller also needs the
            # right to read that data.
            for capability in self.registry.state_at(ShardId(request.shard)).parts:
                try:
                    self.access.check_everywhere(connection.principal, TO_READ[capability])
                except PermissionDeniedError:
                    if capability not in request.optional:
                        raise
                    left_out.append(capability)
        return self._shard_reads.read(connection, request, self.now_ms(), left_out)

    def cluster_command(
        self,
        connection: NativeConnection,
        request_id: int,
        request: native_pb2.ClusterCommandRequest,
    ) -> None:
        actor = auditing.actor_of(connection, audited=request.audited, action="cluster_command")
        permit = admit_to_cluster(actor, request)
        if self._cluster_command is None or self._commands is None:
            raise _no_cluster()
        if self._commands_in_flight >= limits.CLUSTER_COMMANDS_MAX:
            raise OverloadedError(
                f"{self._commands_in_flight} commands are under way on this node already",
                limit=limits.CLUSTER_COMMANDS_MAX,
            )
        self._commands_in_flight += 1
        self._commands.create_task(
            self._run_command(self._cluster_command(request), connection, request_id, permit),
            name="cluster command",
        )

    def authenticate(
        self, connection: NativeConnection, request: native_pb2.HelloRequest
    ) -> Principal | None:
        try:
            return self.access.authenticate(request.token, request.session_id, connection.nonce)
        except UnauthenticatedError as error:
            auditing.note(connection, "hello", error=error)
            raise

    def administer(
        self,
        connection: NativeConnection,
        request_id: int,
        request: native_pb2.AccessRequest,
        permit: Permit,
    ) -> None:
        if self._administer is None:
            raise InvalidArgumentError("access cannot be changed on this node")
        self._administer(connection, request_id, request, permit)

    async def _run_command(
        self,
        answering: Awaitable[native_pb2.ClusterCommandResponse],
        connection: NativeConnection,
        request_id: int,
        permit: Permit,
    ) -> None:
        type_ = MessageType.CLUSTER_COMMAND
        try:
            response = await answering
        except SsGovernError as error:
            permit.end(error)
            connection.reply_error(type_, request_id, error_to_wire(error))
        else:
            permit.detail += f": {response.sentence}"
            permit.end()
            connection.reply(type_, request_id, response.SerializeToString())
        finally:
            self._commands_in_flight -= 1
            connection.in_flight -= 1
        connection.flush()

    def writable(self, connection: NativeConnection) -> None:
        self._map_followers.wake_for(connection)

    def has_output(self, connection: NativeConnection) -> None:
        self._with_output.append(connection)

    def wants_catch_up(self, connection: NativeConnection) -> None:
        self.lacking[connection] = None
        self._wake_push()

    def session_end_refused(self) -> RetryEnd:
        return self._end_refused


_NO_TLS = encode_frame(
    Kind.ERROR,
    MessageType.HELLO,
    0,
    error_to_wire(
        RemoteProtocolError(
            "this port speaks TLS: connect with it (SS_GOVERN_TLS_CA, tls= or --tls-ca)",
            cause=Cause.TLS,
        )
    ).SerializeToString(),
)
"""The plaintext error sent to a client that connects without TLS."""


def _no_cluster() -> InvalidArgumentError:
    return InvalidArgumentError(
        "this node is not part of a cluster: set cluster.candidates or cluster.join"
    )
