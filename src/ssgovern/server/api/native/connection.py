"""One client's connection: handshake, requests, responses and pushes.

Translates between frames and calls to `service`, and has no registry logic. An invalid request gets
an error response; a protocol violation closes the connection. Requests in flight, subscriptions and
unsent bytes are all bounded.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from functools import lru_cache
from itertools import count
from typing import Any, Protocol

from ssgovern import limits
from ssgovern.compiled import twin
from ssgovern.core.registry.entries import Service
from ssgovern.core.registry.sessions import ServerSession
from ssgovern.core.registry.state import ShardState
from ssgovern.core.registry.subscriptions import Target
from ssgovern.errors import (
    HelloRequiredError,
    InvalidArgumentError,
    NotFoundError,
    OverloadedError,
    PermissionDeniedError,
    RemoteProtocolError,
    SessionForeignError,
    SessionSupersededError,
    SessionUnknownError,
    ShuttingDownError,
    SsGovernError,
    UnsupportedTypeError,
    UnsupportedVersionError,
)
from ssgovern.model import (
    LogPosition,
    Pattern,
    Reach,
    ServiceKey,
    SessionId,
    ShardId,
    check_text,
    session_secret_matches,
)
from ssgovern.model.hosts import counted_as
from ssgovern.model.session import SESSION_ID_BYTES, SESSION_SECRET_BYTES
from ssgovern.server.api.native import replies
from ssgovern.server.api.native.offloader import Offloader
from ssgovern.server.api.native.pacer import RequestPacer
from ssgovern.server.api.parking import is_idle_read
from ssgovern.server.api.read_queue import ReadQueue
from ssgovern.server.service import validation
from ssgovern.server.service.access import INTERNAL, Access, Principal
from ssgovern.server.service.audit import Audit
from ssgovern.server.service.guards import Permit
from ssgovern.server.service.push import PushService
from ssgovern.server.service.receiver import SubscriberIdentity
from ssgovern.server.service.registry import RegistrationBatch, RegistryService
from ssgovern.server.service.relayed import RELAY_ROLE
from ssgovern.transport.connection import FrameConnection
from ssgovern.wire.codec import decode, error_to_wire
from ssgovern.wire.frames import (
    FLAG_MORE,
    HEARTBEAT_PUSH,
    PROTOCOL_VERSION_MAX,
    PROTOCOL_VERSION_MIN,
    Frame,
    FrameReader,
    Kind,
    MessageType,
    encode_frame,
    encode_message,
)
from ssgovern.wire.pb import applied_pb2, health_pb2, log_pb2, model_pb2, native_pb2
from ssgovern.wire.records import InstanceToRegister

# These values are used on every frame, and plain ints are faster than enum attributes.
_REQUEST = int(Kind.REQUEST)
_PUSH = int(Kind.PUSH)
_RESPONSE = int(Kind.RESPONSE)
_HEARTBEAT = int(MessageType.HEARTBEAT)
_ONLY_FOLLOWS = native_pb2.HeartbeatRequest(only_follows=True).SerializeToString()


class HealthAnswers(Protocol):
    """The part of a node that answers requests about health."""

    async def facts(self, request: health_pb2.HealthRequest) -> health_pb2.NodeFacts:
        """Return this node's own facts."""

    async def answer(
        self, request: health_pb2.HealthRequest, is_admin: bool
    ) -> health_pb2.HealthResponse:
        """Check the facts of all nodes."""


class ClientHome(Protocol):
    """The part of a node that serves clients the topics and waits of other nodes."""

    def admit(
        self, connection: NativeConnection, request_id: int, request: native_pb2.SubscribeRequest
    ) -> list[ServiceKey] | None:
        """Return the topics of a relayed subscription, or None if it is handled again later."""

    def try_get(
        self, connection: NativeConnection, request_id: int, request: native_pb2.GetRequest
    ) -> bool:
        """Answer a subscriber's read of a relayed topic. Return False if it is no such read."""

    def maybe_list(
        self, request: native_pb2.ListServicesRequest, reach: Reach | None
    ) -> native_pb2.ListServicesResponse | None:
        """List the topics of a relayed pattern for its subscriber; None for other listings."""

    def forward_wait(
        self,
        connection: NativeConnection,
        request_id: int,
        request: applied_pb2.AwaitAppliedRequest,
        redact: Callable[[applied_pb2.AwaitAppliedResponse], None],
    ) -> None:
        """Ask other nodes one round of a client's wait, and respond later."""

    def forget(self, connection: NativeConnection) -> None:
        """Handle a closed connection."""


class ConnectionHost(Protocol):
    """The server, as its connections see it."""

    registry: RegistryService
    push: PushService
    home: ClientHome | None
    """None on a node without peers."""
    services: dict[str, Any]
    """Each capability's service object, by capability name."""
    long_readers: dict[NativeConnection, None]
    """Connections that were sent a large response and may still be receiving it."""
    handlers: Mapping[int, Handler]
    """Request handlers by message type."""
    access: Access
    """Access control. While it is on, `handlers` check each request against it."""
    audit: Audit
    work_queue: RequestPacer
    """Spreads expensive requests over event loop iterations."""
    reads: ReadQueue
    offloader: Offloader
    stopping: bool
    heartbeat_body: bytes
    """An encoded HeartbeatResponse."""
    quiet_heartbeat_body: bytes
    """An encoded HeartbeatResponse that grants the longer heartbeat interval."""
    heartbeats: int
    """Number of heartbeats received."""

    def now_ms(self) -> float:
        """Monotonic time, milliseconds."""

    def subscribed(self) -> list[NativeConnection]:
        """Return the connections that have subscriptions."""

    def opened(self, connection: NativeConnection) -> None:
        """Admit a new connection, or raise OverloadedError."""

    def check_capacity(self, connection: NativeConnection) -> None:
        """Raise OverloadedError if this client exceeds a connection limit."""

    def peer_hello(self, connection: NativeConnection, request_id: int, body: bytes) -> None:
        """Hand another node's connection over to the peer acceptor, or raise."""

    def closed(self, connection: NativeConnection) -> None:
        """Handle a closed connection."""

    def welcomed(self, connection: NativeConnection) -> None:
        """Handle a completed handshake."""

    def leaving(self, connection: NativeConnection) -> None:
        """Give a connection that has lost its session some time to close, and then abort it."""

    def count_idle_read(self, connection: NativeConnection) -> None:
        """Note a read that held only heartbeats and reports of applied positions.

        Park the connection if it has become idle.
        """

    def congested(self, connection: NativeConnection) -> None:
        """Handle a connection whose send buffer is over the limit."""

    def describe(self) -> native_pb2.HelloResponse:
        """Return a hello response with the node's own fields filled in."""

    @property
    def health(self) -> HealthAnswers:
        """The checks of the cluster's health."""

    def status(self, request: native_pb2.StatusRequest) -> native_pb2.StatusResponse:
        """Return the node's status."""

    def shard_map(self, connection: NativeConnection, request: native_pb2.ShardMapRequest) -> bytes:
        """Return an encoded shard map update for the client.

        If the request asks for it, also subscribe the client to later updates.
        """

    def cluster_status(
        self, request: native_pb2.ClusterStatusRequest
    ) -> native_pb2.ClusterStatusResponse:
        """Return this node's view of the cluster. Raises if it is not part of one."""

    def read_sessions(self, request: native_pb2.SessionsRequest) -> native_pb2.SessionsResponse:
        """Return a page of the node's sessions."""

    def read_events(
        self, connection: NativeConnection, request_id: int, request: native_pb2.EventsRequest
    ) -> None:
        """Respond with recent events, immediately or after a long poll."""

    def read_shard(
        self, connection: NativeConnection, request: native_pb2.ReadShardRequest
    ) -> native_pb2.ReadShardResponse:
        """Return one chunk of a shard snapshot, for a backup."""

    def cluster_command(
        self,
        connection: NativeConnection,
        request_id: int,
        request: native_pb2.ClusterCommandRequest,
    ) -> None:
        """Start a cluster command and respond later. Raises if it cannot be started."""

    def authenticate(
        self, connection: NativeConnection, request: native_pb2.HelloRequest
    ) -> Principal | None:
        """Return who the client is, from the credentials in its hello request.

        Returns None while access control is off. Raises if the credentials are invalid.
        """

    def administer(
        self,
        connection: NativeConnection,
        request_id: int,
        request: native_pb2.AccessRequest,
        permit: Permit,
    ) -> None:
        """Start an access change and respond later. Raises if it cannot be started."""

    def writable(self, connection: NativeConnection) -> None:
        """Handle a connection that is no longer congested."""

    def has_output(self, connection: NativeConnection) -> None:
        """Schedule a connection's buffered responses to be sent after the current log batch."""

    def flush(self) -> None:
        """Send the buffered responses of all connections."""

    def wants_catch_up(self, connection: NativeConnection) -> None:
        """Schedule the pushes that a connection has missed."""

    def session_end_refused(self) -> replies.RetryEnd:
        """Return the waiter that retries ending a session if the log rejects the entry."""


class NativeConnection(FrameConnection):
    """The server end of one client connection."""

    __slots__ = (
        "_output",
        "_output_bytes",
        "_reading",
        "_subscription_ids",
        "applied",
        "behind",
        "client_name",
        "descriptor",
        "features",
        "host",
        "idle_reads",
        "in_flight",
        "may_park",
        "nonce",
        "parked_after_reads",
        "principal",
        "roles",
        "session",
        "stated_address",
        "subscriptions",
        "token",
    )

    def __init__(self, host: ConnectionHost) -> None:
        super().__init__(limits.HELLO_FRAME_BODY_BYTES_MAX)
        self.host = host
        self.descriptor: int | None = None
        """The socket's file descriptor, valid only while `transport` is set.

        It is None for simulated and TLS connections.
        """
        self.idle_reads = 0
        """How many reads in a row contained only heartbeats and applied positions."""
        self.may_park = True
        """False once the client has sent a kind of request that cannot wait for a poll."""
        self.parked_after_reads = limits.PARKED_AFTER_READS
        """The connection counts as idle, and can be parked, once `idle_reads` reaches this."""
        self._output: list[bytes] = []
        self._output_bytes = 0
        self._reading = False
        self.session: ServerSession | None = None
        self.client_name = self.stated_address = ""
        self.features = self.roles = ""
        self.principal: Principal | None = None
        self.token = ""
        self.nonce = b""
        """The challenge that this node sent to the client for authentication.

        If the client is itself a node, it computes its token from this challenge.
        """
        self.in_flight = 0
        self.subscriptions: dict[int, Target] = {}
        self._subscription_ids = count(1)
        self.behind: dict[ServiceKey, LogPosition] = {}
        self.applied: dict[ServiceKey, LogPosition] | None = None

    def __repr__(self) -> str:
        return f"<NativeConnection {self.peer} {self.client_name} in_flight={self.in_flight}>"

    # --- FrameConnection -------------------------------------------------------------------

    def on_open(self) -> None:
        try:
            self.host.opened(self)
        except OverloadedError as error:
            self.refuse(error)

    def data_received(self, data: bytes) -> None:
        reads = self.host.reads
        if len(data) > limits.CLIENT_READ_FREE_BYTES or self in reads.waiting:
            self.idle_reads = 0
            reads.offer(self, data)
            return
        self.handle(data)
        if is_idle_read(data):
            self.host.count_idle_read(self)
        else:
            self.idle_reads = 0

    def keep_alive(self) -> None:
        """Extend the session while this connection waits in the `ReadQueue`."""
        session = self.session
        if session is not None and session.connection is self:
            self.host.registry.sessions.touch(session, self.host.now_ms())

    @twin(FrameReader, ServerSession)
    def handle(self, data: bytes) -> None:
        """Handle bytes that the client sent."""
        if data == HEARTBEAT_PUSH and not self._reader.buffered_bytes:
            # The most common read is a single heartbeat, which needs no parsing.
            self._on_push(_PUSH, _HEARTBEAT, b"")
            return
        self._reading = True
        self._reader.receive_data(data)
        try:
            self._handle_frames()
        except RemoteProtocolError as error:
            self.on_protocol_error(error)
        self._reading = False
        if self._output:
            self.flush()

    @twin(
        FrameReader,
        InstanceToRegister,
        Service,
        ShardState,
        replies.SingleRegisterReply,
        SsGovernError,
        place_of=validation.place_of,
    )
    def _handle_frames(self) -> None:
        reader = self._reader
        while (frame := reader.next_frame()) is not None:
            self.on_frame(frame)

    def on_frame(self, frame: Frame) -> None:
        kind, flags, type_, request_id, body = frame
        if flags & FLAG_MORE:
            raise RemoteProtocolError("a client message must fit into one frame")
        if kind != _REQUEST:
            self._on_push(kind, type_, body)
            return
        if self.transport is None or self.transport.is_closing():
            return
        try:
            session = self.session
            if session is None or session.connection is not self:
                self._on_sessionless(type_, request_id, body)
                return
            # Any message counts as a heartbeat.
            host = self.host
            host.registry.sessions.touch(session, host.now_ms())
            if type_ == _HEARTBEAT:
                host.heartbeats += 1
                if body or session.quiet_ms:
                    self._on_quiet_heartbeat(session, request_id, body)
                else:
                    self.reply(_HEARTBEAT, request_id, host.heartbeat_body)
            else:
                handler = host.handlers.get(type_)
                if handler is None:
                    raise UnsupportedTypeError(f"type {type_} is not known here", type=type_)
                if self._write_paused or host.stopping:
                    self._check_accepting(type_)
                handler(self, session, request_id, body)
        except SsGovernError as error:
            if isinstance(error, RemoteProtocolError):
                raise
            self.reply_error(type_, request_id, error_to_wire(error))

    def _on_quiet_heartbeat(self, session: ServerSession, request_id: int, body: bytes) -> None:
        """Answer a heartbeat in which the client starts, continues or stops being quiet.

        A quiet client only follows services, and is allowed to send heartbeats less often.
        """
        # Recognise the usual body by comparing bytes instead of decoding it. With cold CPU caches,
        # decoding makes a heartbeat about 50% more expensive.
        wanted = body == _ONLY_FOLLOWS or decode(native_pb2.HeartbeatRequest, body).only_follows
        host = self.host
        quiet_ms = host.registry.sessions.set_quiet(session, wanted=wanted)
        response = host.quiet_heartbeat_body if quiet_ms else host.heartbeat_body
        self.reply(_HEARTBEAT, request_id, response)

    def _on_push(self, kind: int, type_: int, body: bytes) -> None:
        """Handle a non-request frame. Clients may push only heartbeats and applied positions."""
        if kind != _PUSH or (type_ != _HEARTBEAT and type_ != MessageType.APPLIED):
            raise RemoteProtocolError(
                f"a client sends requests, not frames of kind {kind} and type {type_}"
            )
        session, host = self.session, self.host
        if session is None or session.connection is not self or not self.is_open:
            # The client sent this frame before learning that its session had ended.
            return
        host.registry.sessions.touch(session, host.now_ms())
        if type_ == _HEARTBEAT:
            host.heartbeats += 1
            return
        try:
            report = decode(applied_pb2.Applied, body)
            if name := report.client_name:
                check_text("client_name", name, limits.CLIENT_NAME_BYTES_MAX)
                self.client_name = name
        except InvalidArgumentError as error:
            raise RemoteProtocolError(error.message) from None
        if len(report.services) > limits.APPLIED_PER_MESSAGE_MAX:
            raise RemoteProtocolError(
                f"{len(report.services)} services applied in one message: at most "
                f"{limits.APPLIED_PER_MESSAGE_MAX} are allowed"
            )
        if report.roles == RELAY_ROLE and not self.is_of_node:
            # Otherwise any client could hide from the lists of subscribers.
            report.roles = ""
        if roles := report.roles:
            self.roles = roles[: limits.RULE_FEATURES_CHARS_MAX]
        host.push.applied.on_report(self, report, host.now_ms() / 1000.0)

    def on_protocol_error(self, error: RemoteProtocolError) -> None:
        self.refuse(error)

    def on_congested(self) -> None:
        self.host.congested(self)

    def on_writable(self) -> None:
        self.host.writable(self)
        # Schedule a catch-up even if the connection has no subscriptions left, because the rest of
        # a partly sent push may still have to be sent.
        self.host.wants_catch_up(self)

    def on_closed(self, cause: Exception | None) -> None:
        host = self.host
        if self.applied is not None or self.roles == RELAY_ROLE:
            targets = self.subscriptions.values()
            host.push.applied.gone(self, targets, host.now_ms() / 1000.0)
        self.host.closed(self)
        self.host.push.forget(self, self.subscriptions.values())
        self.subscriptions.clear()
        if self.session is not None:
            by_peer = not self.closed_here and (cause is None or isinstance(cause, _CLOSED_BY_PEER))
            host.registry.sessions.detach(self.session, self, host.now_ms(), by_peer)

    def refuse(self, error: SsGovernError) -> None:
        """Send the error and close. Request id 0 marks a connection-level error."""
        self.flush()
        body = error_to_wire(error).SerializeToString(deterministic=True)
        self.send(encode_frame(Kind.ERROR, 0, 0, body))
        self.close()
        self.host.leaving(self)

    # --- responses -------------------------------------------------------------------------

    @twin()
    def reply(self, type_: int, request_id: int, body: bytes) -> None:
        """Buffer a response; it is sent at the end of the current read or log batch."""
        if not self._output and not self._reading:
            self.host.has_output(self)
        if len(body) <= limits.FRAME_CHUNK_BYTES:
            self._output.append(encode_frame(_RESPONSE, type_, request_id, body))
        else:
            self._output += encode_message(Kind.RESPONSE, type_, request_id, body)
        self._output_bytes += len(body)
        if self._output_bytes > limits.OUTBOUND_SOFT_BYTES:
            # One socket read can hold thousands of requests with large responses. Flush now: if the
            # client is not reading, the connection becomes congested and its remaining requests are
            # rejected.
            self.flush()

    def reply_error(self, type_: int, request_id: int, error: native_pb2.Error) -> None:
        """Buffer an error response."""
        if not self._output and not self._reading:
            self.host.has_output(self)
        body = error.SerializeToString(deterministic=True)
        self._output.append(encode_frame(Kind.ERROR, type_, request_id, body))

    def flush(self) -> None:
        """Send buffered responses."""
        output = self._output
        if not output:
            return
        self.send(output[0] if len(output) == 1 else b"".join(output))
        output.clear()
        self._output_bytes = 0
        if self._write_paused and self.outbound_bytes > limits.OUTBOUND_HARD_BYTES:
            self.abort()

    # --- service.receiver.PushReceiver -----------------------------------------------------

    @property
    def can_push(self) -> bool:
        """Whether pushes may be sent now."""
        # `can_push` and `send_push` run for every subscriber, so they inline `is_open` and `send`.
        transport = self.transport
        return not (self._write_paused or transport is None or transport.is_closing())

    def send_push(self, frame: bytes) -> None:
        """Send one push frame."""
        transport = self.transport
        if transport is not None and not transport.is_closing():
            transport.write(frame)

    def schedule_catch_up(self) -> None:
        """Schedule the pushes that this connection has missed."""
        self.host.wants_catch_up(self)

    @property
    def is_of_node(self) -> bool:
        """Whether the client is a node, which acts for its own callers."""
        return self.is_node or self.host.access.takes_for_node(self.token)

    @property
    def who(self) -> SubscriberIdentity:
        """The client's identity. Valid only after the handshake."""
        assert self.session is not None, "a subscriber has completed the handshake"
        return SubscriberIdentity(
            self.session.id,
            self.client_name,
            self.peer,
            self.features,
            self.roles,
            self.stated_address,
        )

    # --- requests --------------------------------------------------------------------------

    def reach(
        self,
        requested: Sequence[model_pb2.ServiceKey] = (),
        *,
        like: str = "",
        under: tuple[str, str] = ("", ""),
    ) -> Reach | None:
        """Return the services that the client may see in a multi-service query; None means all.

        `requested` holds patterns from the request that narrow the result further.

        `like` is the name of a group, and decides which right is checked. For a group of the
        registry, it is the right to read services. For a group of another capability, it is that
        capability's read right. See `Access.reach_like`.
        """
        return self.host.access.reach_like(
            self.principal, like, validation.reach(requested), under=under
        )

    def register_reach(self, forwarded: Sequence[model_pb2.ServiceKey]) -> Reach | None:
        """Return the services in which the client may register instances; None means all."""
        requested = validation.reach(forwarded) if forwarded else None
        return self.host.access.reach(self.principal, "register", requested)

    @property
    def is_node(self) -> bool:
        """Whether the client is a node, which may send requests on behalf of its own clients."""
        if self.principal is not None:
            return self.principal.credential == INTERNAL
        session = self.session
        if session is None or not self.token:
            return False
        return self.host.access.node_of(self.token, session.id, self.nonce) is not None

    @property
    def asker(self) -> str:
        """The name under which this connection's requests count against per-client quotas.

        It is the client's user or token, or its address if it has neither. If the client is a node,
        each of its sessions has a quota of its own, because a node acts for many clients.
        """
        principal = self.principal
        if principal is None or self.session is None:
            return counted_as(self.address)
        if principal.credential == INTERNAL:
            return self.session.id.hex()
        return principal.credential

    def _on_sessionless(self, type_: int, request_id: int, body: bytes) -> None:
        """Handle a request that arrives before the handshake or after the session ended."""
        if self.session is not None:
            raise SessionUnknownError(
                "the session has ended; send a hello on a new connection",
                session_id=self.session.id.hex(),
            )
        if type_ == MessageType.HELLO:
            self._on_hello(request_id, decode(native_pb2.HelloRequest, body))
            return
        if type_ == MessageType.CHALLENGE:
            self._challenge(request_id)
            return
        if type_ == MessageType.PEER_HELLO:
            self.flush()
            self.host.peer_hello(self, request_id, body)
            return
        if type_ == MessageType.HEARTBEAT:
            raise SessionUnknownError("heartbeat without a session; send a hello first")
        raise HelloRequiredError("the first request on a connection must be a hello")

    def _challenge(self, request_id: int) -> None:
        nodes = self.host.access.nodes
        if nodes is None:
            raise HelloRequiredError("this node does not accept node tokens; send a hello")
        self.nonce = nodes.challenge()
        response = native_pb2.ChallengeResponse(nonce=self.nonce, node_id=nodes.node_id)
        self.reply(MessageType.CHALLENGE, request_id, response.SerializeToString())

    def _on_hello(self, request_id: int, request: native_pb2.HelloRequest) -> None:
        version = min(request.version_max, PROTOCOL_VERSION_MAX)
        if version < max(request.version_min, PROTOCOL_VERSION_MIN):
            raise UnsupportedVersionError(
                f"the client speaks protocol versions {request.version_min} to "
                f"{request.version_max}, this node {PROTOCOL_VERSION_MIN} to "
                f"{PROTOCOL_VERSION_MAX}; upgrade the older side",
                version_min=PROTOCOL_VERSION_MIN,
                version_max=PROTOCOL_VERSION_MAX,
            )
        if request.role != native_pb2.ROLE_CLIENT:
            raise InvalidArgumentError("this node accepts only the client role", field="role")
        if (
            len(request.session_id) != SESSION_ID_BYTES
            or len(request.session_secret) != SESSION_SECRET_BYTES
        ):
            raise InvalidArgumentError(
                f"a session id has {SESSION_ID_BYTES} bytes, its secret {SESSION_SECRET_BYTES}",
                field="session_id",
            )
        check_text("client_name", request.client_name, limits.CLIENT_NAME_BYTES_MAX)
        self.host.check_capacity(self)
        if not session_secret_matches(request.session_id, request.session_secret):
            raise SessionForeignError("the session belongs to someone else: wrong secret")
        if self.host.stopping:
            raise ShuttingDownError("this node is stopping")
        self.principal = self.host.authenticate(self, request)
        # Keep the token, to authenticate this connection if access control is turned on later.
        self.token = request.token[: limits.ACCESS_TOKEN_BYTES_MAX + 1]
        self.client_name = request.client_name
        self.stated_address = request.stated_address[: limits.PORT_CLIENT_CHARS_MAX]
        session, before, resumed = self.host.registry.hello(
            SessionId(request.session_id),
            self,
            self.host.now_ms(),
            self.host.session_end_refused(),
        )
        self.session, session.source = session, self.address
        self.accept_bodies(limits.FRAME_BODY_BYTES_MAX)
        self.host.welcomed(self)
        if before is not None and before is not self:
            before.refuse(SessionSupersededError("the session has moved to a new connection"))
        response = self.host.describe()
        response.version = version
        response.resumed = resumed
        response.client_address = self.peer
        response.principal = "" if self.principal is None else self.principal.name
        self.reply(MessageType.HELLO, request_id, response.SerializeToString())

    def _check_accepting(self, type_: int) -> None:
        if type_ in _ALWAYS_ANSWERED:
            return
        if self.host.stopping:
            raise ShuttingDownError("this node is stopping; try another or wait for it to restart")
        raise OverloadedError("too many unread responses: read them before sending more requests")

    def check_in_flight(self) -> None:
        """Raise OverloadedError if this connection has too many requests in flight."""
        if self.in_flight >= limits.IN_FLIGHT_PER_CONNECTION_MAX:
            raise OverloadedError(
                f"this connection already has {self.in_flight} requests in flight",
                limit=limits.IN_FLIGHT_PER_CONNECTION_MAX,
            )

    def try_admit(self, type_: int, request_id: int, body: bytes) -> bool:
        """Whether an expensive request may run now. If not, its handler is called again later.

        Raises OverloadedError if this connection has too many requests in flight.
        """

        def again() -> None:
            self.in_flight -= 1
            self.on_frame((_REQUEST, 0, type_, request_id, body))
            self.flush()

        self.check_in_flight()
        if self.host.work_queue.try_acquire(again):
            return True
        self.in_flight += 1
        return False

    def _on_register(self, session: ServerSession, request_id: int, body: bytes) -> None:
        self.check_in_flight()
        request = decode(native_pb2.RegisterRequest, body)
        of_one = len(request.registrations) == 1
        reply = replies.SingleRegisterReply if of_one else replies.RegisterBatchReply
        waiter = reply(self, request_id, request.return_previous)
        host = self.host
        if request.HasField("lease"):
            ends = host.session_end_refused()
            reach, leases = self.register_reach(request.reach), host.registry.leases
            try:
                proposals = leases.register(request, waiter, ends, host.now_ms(), self, reach)
            except PermissionDeniedError as error:
                host.audit.note(self.principal, self.peer, "native", "register", error=error)
                raise
        else:
            proposals = host.registry.register(session, request, waiter, 0, self)
        if isinstance(waiter, replies.RegisterBatchReply):
            waiter.expect(proposals)
        self.in_flight += 1

    def _begin_batch(self) -> RegistrationBatch | None:
        """Prepare to handle a batch: a series of consecutive registrations on this connection.

        The checks that `on_frame` makes for each request are made here once for the whole batch.
        Return None if a check fails. This method and `_admit_to_batch` are called only by the C
        version of `_handle_frames`.
        """
        session, host, transport = self.session, self.host, self.transport
        if session is None or session.connection is not self or self._write_paused or host.stopping:
            return None
        if transport is None or transport.is_closing():
            return None
        host.registry.sessions.touch(session, host.now_ms())
        return host.registry.begin_batch(session)

    def _admit_to_batch(self, key: ServiceKey, shard: ShardId) -> None:
        """Raise unless the client may register instances of a service on this node."""
        host, session = self.host, self.session
        assert session is not None, "a batch has begun"
        if host.access.enforced:
            host.access.check(self.principal, "register", *key)
        host.registry.admit_to_batch(session, shard)

    def _on_deregister(self, session: ServerSession, request_id: int, body: bytes) -> None:
        self.check_in_flight()
        request = decode(native_pb2.DeregisterRequest, body)
        waiter = replies.DeregisterReply(self, request_id, return_previous=request.return_previous)
        self.host.registry.deregister(session, request, waiter)
        self.in_flight += 1

    def _on_update(self, session: ServerSession, request_id: int, body: bytes) -> None:
        self.check_in_flight()
        request = decode(native_pb2.UpdateRequest, body)
        waiter = replies.UpdateReply(self, request_id, request, self.host.registry.events)
        self.host.registry.update(session, request, waiter)
        self.in_flight += 1

    def _on_goodbye(self, session: ServerSession, request_id: int, body: bytes) -> None:
        decode(native_pb2.GoodbyeRequest, body)
        self.in_flight += 1
        waiter = replies.GoodbyeReply(self, request_id, self.host.session_end_refused())
        waiter.expect(self.host.registry.end_session(session, log_pb2.SESSION_END_GOODBYE, waiter))
        self.host.leaving(self)

    def _on_get(self, session: ServerSession, request_id: int, body: bytes) -> None:
        request = decode(native_pb2.GetRequest, body)
        home = self.host.home
        if not (request.replica_too and home and home.try_get(self, request_id, request)):
            self.reply(MessageType.GET, request_id, self.host.registry.get(request))

    def _on_subscribe(self, session: ServerSession, request_id: int, body: bytes) -> None:
        request = decode(native_pb2.SubscribeRequest, body)
        if features := request.features:
            self.features = _shared_features(features[: limits.RULE_FEATURES_CHARS_MAX])
        relayed, home = None, self.host.home
        if request.relay and home and (relayed := home.admit(self, request_id, request)) is None:
            return
        reach = None
        if request.HasField("pattern"):
            pattern = request.pattern
            reach = self.reach(like=pattern.group, under=(pattern.namespace, pattern.prefix))
            scanned = Pattern(pattern.namespace, pattern.group, pattern.prefix)
            is_cheap = self.host.registry.directories.is_narrow(scanned, reach)
            if not (is_cheap or self.try_admit(MessageType.SUBSCRIBE, request_id, body)):
                return
        if self.roles != RELAY_ROLE:
            validation.subscriptions(len(self.subscriptions))
        target, known = validation.subscription(request, reach)
        self.host.push.subscribe(self, target, known, relayed)
        subscription_id = next(self._subscription_ids)
        self.subscriptions[subscription_id] = target
        response = native_pb2.SubscribeResponse(subscription_id=subscription_id)
        self.reply(MessageType.SUBSCRIBE, request_id, response.SerializeToString())
        self.host.wants_catch_up(self)

    def _on_unsubscribe(self, session: ServerSession, request_id: int, body: bytes) -> None:
        number = decode(native_pb2.UnsubscribeRequest, body).subscription_id
        target = self.subscriptions.pop(number, None)
        if target is None:
            raise NotFoundError(f"no subscription {number} on this connection")
        self.host.push.unsubscribe(self, target)
        self.reply(MessageType.UNSUBSCRIBE, request_id, b"")


@lru_cache(maxsize=64)
def _shared_features(features: str) -> str:
    """Return a shared copy of a client's list of features, to save memory.

    Nearly all clients report the same list, and the cache keeps one string for all of them.
    `sys.intern` would do so without a size limit.
    """
    return features


Handler = Callable[[NativeConnection, ServerSession, int, bytes], None]
"""Responds to a request, now or later, or raises the error to send."""

HANDLERS: dict[int, Handler] = {
    MessageType.GOODBYE: NativeConnection._on_goodbye,
    MessageType.SUBSCRIBE: NativeConnection._on_subscribe,
    MessageType.UNSUBSCRIBE: NativeConnection._on_unsubscribe,
}
INSTANCE_HANDLERS: dict[int, Handler] = {
    MessageType.REGISTER: NativeConnection._on_register,
    MessageType.DEREGISTER: NativeConnection._on_deregister,
    MessageType.UPDATE: NativeConnection._on_update,
    MessageType.GET: NativeConnection._on_get,
}

_CLOSED_BY_PEER = (ConnectionResetError, BrokenPipeError)
"""Socket errors that mean the client closed the connection; others are timeouts or local aborts."""

_ALWAYS_ANSWERED = frozenset({int(MessageType.GOODBYE), int(MessageType.UNSUBSCRIBE)})
"""Requests accepted even during congestion or shutdown, because they release resources."""
