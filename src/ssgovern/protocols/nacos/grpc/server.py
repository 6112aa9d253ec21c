"""The gRPC port: drives the HTTP/2 state of its connections, and closes the dead ones.

Invariant: a session never ends without its TCP connection being closed, at once or after
`limits.NACOS_IDLE_MS`. Some clients would not notice the end of their session otherwise.

Invariant: the stream of pushes never ends with the gRPC status OK. After that status, Nacos's
Python client would not reconnect.
"""

from __future__ import annotations

import asyncio
import logging
from collections import OrderedDict
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager
from functools import partial

from ssgovern import limits
from ssgovern.errors import InvalidArgumentError, RemoteProtocolError
from ssgovern.protocols.nacos import limits as nacos_limits
from ssgovern.protocols.nacos.followers import listening_client
from ssgovern.protocols.nacos.grpc.moves import ClientMoves
from ssgovern.protocols.nacos.grpc.owned_instances import NacosOwnedInstances
from ssgovern.protocols.nacos.grpc.payload import Payload, read_payload
from ssgovern.protocols.nacos.grpc.requests import GrpcRequests, Later
from ssgovern.protocols.nacos.grpc.session import NacosSession
from ssgovern.protocols.nacos.grpc.subscriptions import NacosSubscriptions
from ssgovern.protocols.nacos.items import identity_of
from ssgovern.protocols.nacos.names import application_of
from ssgovern.protocols.nacos.shared import NacosParts
from ssgovern.server.api.foreign.callers import Caller
from ssgovern.server.api.foreign.port_clients import SeenClient
from ssgovern.server.api.foreign.tcp import TcpConnection, TcpPort
from ssgovern.server.api.read_queue import ReadQueue
from ssgovern.transport.http2 import CallStatus, GrpcCall, Http2Server
from ssgovern.transport.refused_clients import RefusalLog
from ssgovern.transport.tls import TlsListener
from ssgovern.wire.pb.health_pb2 import RefusedClient

log = logging.getLogger("ssgovern.nacos")

_UNARY, _STREAM = b"/Request/request", b"/BiRequestStream/requestBiStream"
_ONLY_GRPC = "this port speaks only gRPC: Nacos's HTTP port is usually 1000 below it"
_QUIET_S = 0.1
_SWEEPS_PER_ROUND = 5
_TOGETHER_MS = 20_000
"""Nodes that became ready within this time of each other have started together."""
_ABILITIES = {
    "supportPersistentInstanceByGrpc": True,
    "fuzzyWatch": False,
    "lock": False,
    "mcp": False,
    "agent": False,
}


class GrpcPort:
    """All gRPC connections of one node."""

    def __init__(self, parts: NacosParts) -> None:
        self.context = parts.context
        self.owned_instances = NacosOwnedInstances(parts)
        self.subscriptions = NacosSubscriptions(parts)
        self.requests = GrpcRequests(parts, self.owned_instances, self.subscriptions)
        self.moves = ClientMoves(
            self.context, self.subscriptions.new_push("ConnectResetRequest", {})
        )
        self.loop = asyncio.get_running_loop()
        self.reads = ReadQueue(
            lambda: False,
            nacos_limits.NACOS_READ_BUDGET_BYTES,
            nacos_limits.NACOS_PATIENCE_MS / 1000.0,
        )
        """Keeps iterations short, because a write or a first read needs several of them."""
        self.refusals = RefusalLog("the Nacos port for gRPC")
        self.buffered_bytes = 0
        """The total bytes buffered for all connections."""
        self.connections: dict[GrpcConnection, None] = {}
        self.of_python: dict[str, dict[GrpcConnection, None]] = {}
        """The connections of Python clients, by their address."""
        self.expected: OrderedDict[str, float] = OrderedDict()
        """When each connection without a request yet was opened or set up, by id; oldest first."""
        self._warm_s = self.loop.time() + nacos_limits.NACOS_COLD_MS / 1000.0
        self.is_after_outage = True
        """Whether clients are still returning from a time in which no node served them."""

    @property
    def may_be_slow(self) -> bool:
        """Whether the cluster may need more than a few milliseconds for a request."""
        return self.loop.time() < self._warm_s or self.context.loads.hold.is_active

    def _count_expected(self) -> int:
        before_s = self.loop.time() - nacos_limits.NACOS_REDO_MS / 1000.0
        while self.expected and next(iter(self.expected.values())) < before_s:
            self.expected.popitem(last=False)
        return len(self.expected)

    def inattentive(self) -> Iterator[RefusedClient]:
        """Yield the connected clients that have stopped listening, for `doctor`."""
        now_s = self.loop.time()
        for session in (connection.session for connection in self.connections):
            if session is not None and (reason := session.attention.lapse(now_s)):
                yield RefusedClient(
                    port="nacos",
                    address=session.client.address,
                    name=session.client.name,
                    reason=reason,
                    has_stopped_listening=True,
                )

    @asynccontextmanager
    async def serving(self, host: str, port: int) -> AsyncIterator[None]:
        """Serve during the block. Raises ConfigError if the address cannot be bound."""
        context = self.context
        tls = None if context.tls is None else TlsListener(context.tls.http2)
        async with context.serving_tcp(host, port, partial(GrpcConnection, self), tls) as served:
            served.start(self.owned_instances.renew())
            served.start(self.owned_instances.remove_lost())
            served.start(self.subscriptions.push_changes())
            served.start(self._sweep())
            served.start(self._await_end_of_outage())
            served.start(self.moves.rebalance())
            context.admission.queue_delays.append(self.reads.delay_s)
            context.admission.expected.append(self._count_expected)
            context.loads.before_stop.append(partial(self._hand_over, served))
            yield

    async def _await_end_of_outage(self) -> None:
        loads = self.context.loads
        others = await loads.serving(self.context.name, loads.peers())
        have_all_started = all(load.ready_ms < _TOGETHER_MS for load in others)
        while have_all_started and self.may_be_slow:
            await asyncio.sleep(1.0)
        self.is_after_outage = False

    async def _hand_over(self, served: TcpPort) -> None:
        self.owned_instances.is_stopping = True
        end_s = self.loop.time() + nacos_limits.NACOS_HAND_OVER_MS / 1000.0
        await self.moves.hand_over(served)
        end_s = min(end_s, self.loop.time() + nacos_limits.NACOS_PYTHON_MOVE_MS / 1000.0)
        while self.loop.time() < end_s and any(
            connection.is_leaving for connection in self.connections
        ):
            await asyncio.sleep(_QUIET_S)

    async def _sweep(self) -> None:
        while True:
            # A push that is sent during a round is not overdue before the next one.
            round_s = nacos_limits.NACOS_ACKNOWLEDGE_MS / 1000.0
            idle_since_s = self.loop.time() + round_s - nacos_limits.NACOS_IDLE_MS / 1000.0
            watched = [
                grpc_connection
                for grpc_connection in self.connections
                if grpc_connection.needs_timer(idle_since_s)
            ]
            for _ in range(_SWEEPS_PER_ROUND):
                await asyncio.sleep(round_s / _SWEEPS_PER_ROUND)
                now_s = self.loop.time()
                for connection in watched:
                    connection.on_time(now_s)
                self.subscriptions.push_after_responses(now_s)
                self.subscriptions.close_unfed()


class GrpcConnection(TcpConnection):
    """One client's connection."""

    def __init__(self, grpc: GrpcPort, port: TcpPort) -> None:
        super().__init__(port)
        self.session: NacosSession | None = None
        self.is_leaving = False
        """Whether the session has ended, and the connection only answers health checks."""
        self._id = ""
        self._stated = "", "", ""
        """The version, the application and the address in the client's setup."""
        self._grpc = grpc
        self._http2 = Http2Server(message_bytes_max=nacos_limits.NACOS_MESSAGE_BYTES_MAX)
        self._stream: GrpcCall | None = None
        self._answering: dict[GrpcCall, int] = {}
        """The calls in progress, each with the size of its request."""
        self._answering_bytes = 0
        self._counted_bytes = 0
        self._will_flush = False
        self._received_s = grpc.loop.time()
        self._probed_s = self._answered_s = 0.0

    def __repr__(self) -> str:
        return f"<GrpcConnection {self._id} calls={len(self._answering)}>"

    def on_opened(self, transport: asyncio.Transport) -> None:
        """Name the connection. Its settings wait until the client has shown its protocol."""
        port = (transport.get_extra_info("peername") or ("?", 0))[1]
        runtime = self._grpc.context.backend.runtime
        self._id = f"{runtime.wall_ms()}_{self.address}_{port}_{runtime.random_bytes(4).hex()}"
        self._grpc.connections[self] = None
        self._grpc.expected[self._id] = self.opened_s

    def on_closed(self) -> None:
        """End the session."""
        grpc = self._grpc
        del grpc.connections[self]
        grpc.expected.pop(self._id, None)
        grpc.buffered_bytes -= self._counted_bytes
        self._end_session()

    def _end_session(self) -> None:
        grpc = self._grpc
        if self.session is not None:
            if self.session.is_python:
                del grpc.of_python[self.address][self]
                if not grpc.of_python[self.address]:
                    del grpc.of_python[self.address]
            self.session.is_open = False
            grpc.subscriptions.on_closed(self.session)
            grpc.owned_instances.on_closed(self.session)
            grpc.moves.on_closed(self.session)
            self.session = None

    def check_rights(self) -> None:
        """Raise if the client has lost the right to a subscription or an instance."""
        if self.session is not None:
            self._grpc.subscriptions.check_rights(self.session)
            self._grpc.owned_instances.check_rights(self.session)

    def close(self, reason: str = "") -> None:
        """Close the connection so that its client reconnects. Log `reason` if there is one."""
        transport = self.transport
        if transport is None:
            return
        if reason:
            # A peer without a session may be a port scanner, so log it only at debug level.
            level = logging.DEBUG if self.session is None else logging.INFO
            log.log(level, "closing the Nacos connection of %s: %s", self.address, reason)
        if self._stream is not None:
            self._http2.end(self._stream, CallStatus.UNAVAILABLE)
        self._http2.go_away()
        transport.write(self._http2.take_output())
        self.disconnect()

    def send_away(self) -> None:
        """Close the connection. After a reset, a Java client with no other node would spin."""
        if not self.is_leaving:
            (self.session or self).close()

    def _evict(self) -> None:
        """End the session so that the client reconnects, and does so only once.

        Nacos's Python client reconnects when its stream breaks, and again if a health check fails
        meanwhile. The second switch cancels the requests that are pending on the first new
        connection, which ends the client's listeners or its registration for good. So its old
        connection answers health checks until the client closes it.
        """
        if self.is_leaving:
            return
        if self.session is None or not self.session.may_reconnect_twice:
            self.close()
            return
        assert self._stream is not None, "a session is set up on the stream"
        self.is_leaving, self._received_s = True, self._grpc.loop.time()
        self._end_session()
        for call in (*self._answering, self._stream):
            self._http2.end(call, CallStatus.UNAVAILABLE)
        self._flush()

    def needs_timer(self, idle_since_s: float) -> bool:
        """Whether the client has been silent since then, or has pushes, bytes or a redo pending."""
        session = self.session
        is_owed = session is not None and (session.unacknowledged > 0 or session.redo_s is not None)
        return is_owed or self._counted_bytes > 0 or self._received_s <= idle_since_s

    def on_time(self, now_s: float) -> None:
        """Repeat overdue pushes, probe a silent client, and close one that is dead or must redo."""
        # Queued input may hold the acknowledgements.
        if self.session is not None and self not in self._grpc.reads.waiting:
            if self.session.redo_s is not None and now_s >= self.session.redo_s:
                self.session.keeps_lease = True
                self.close("the client must repeat a subscription or registration that has failed")
                return
            self.session.repeat_overdue(now_s)
        if self._counted_bytes:
            self._flush()
        is_idle = now_s - self._received_s >= nacos_limits.NACOS_IDLE_MS / 1000.0
        if not is_idle or self in self._grpc.reads.waiting:
            return
        if self.session is None:
            self.close("it has no session")
        elif self._probed_s < self._received_s:
            self._probed_s = now_s
            self._push(self._grpc.subscriptions.new_push("ClientDetectionRequest", {}).message)
        elif now_s - self._probed_s >= nacos_limits.NACOS_ACKNOWLEDGE_MS / 1000.0:
            self.close("the client is silent")

    # --- receiving -------------------------------------------------------------------------

    def data_received(self, data: bytes) -> None:
        if (self.session is None or _is_check(data)) and self not in self._grpc.reads.waiting:
            # A client abandons a setup or a health check after 3 s, so they skip the queue.
            self.handle(data)
            return
        self._grpc.reads.offer(self, data)
        if self in self._grpc.reads.waiting:
            self._flush()

    def keep_alive(self) -> None:
        """Do nothing, because `on_time` spares a connection whose input is queued."""

    def handle(self, data: bytes) -> None:
        """Handle bytes that the client sent."""
        # Pushes that these requests cause leave with their responses.
        self._will_flush = True
        try:
            for call, message in self._http2.receive(data):
                if self.transport is None:
                    return
                if self.session is not None:
                    # Count only calls as signs of life, because gRPC answers pings even if the
                    # application hangs.
                    self._received_s = self.session.heard_s = self._grpc.loop.time()
                if call.path == _STREAM:
                    self._on_stream(call, message)
                elif call not in self._answering and call.status is None:
                    self._on_unary(call, message)
        except (RemoteProtocolError, InvalidArgumentError) as error:
            if self.transport is not None and not self._http2.has_preface:
                self._grpc.refusals.turn_away(self.transport, data, _ONLY_GRPC)
                return
            self._http2.go_away(error.message)
            self.close(error.message)
        self._flush()

    def _on_unary(self, call: GrpcCall, message: bytes | None) -> None:
        if call.path != _UNARY:
            self._http2.end(call, CallStatus.UNIMPLEMENTED)
        elif message is None or call.is_reset:
            self._http2.end(call, CallStatus.INTERNAL)
        else:
            is_set_up = self.session is not None or self.is_leaving
            begun: Payload | Later | bytes
            begun = self._grpc.requests.begin(message, self._id, is_set_up)
            if self.is_leaving:
                if isinstance(begun, bytes):
                    self._respond(call, begun)
                else:
                    self._http2.end(call, CallStatus.UNAVAILABLE)
                return
            if isinstance(begun, Payload) and self._grpc.reads.is_input_abandoned:
                begun = self._grpc.requests.reject_late(begun)
            if isinstance(begun, bytes) and not self._must_pause():
                self._respond(call, begun)
                return
            self._grpc.expected.pop(self._id, None)
            # A request must not overtake one whose task has yet to start.
            if isinstance(begun, Payload) and self.session is not None and not self._answering:
                begun = self._dispatch(begun, self.session)
                if isinstance(begun, bytes):
                    self._respond(call, begun)
                    self._answered_s = self._received_s
                    return
            self._answering[call] = len(message)
            self._answering_bytes += len(message)
            self.port.start(self._answer(call, begun, self.session))

    def _must_pause(self) -> bool:
        """Whether to delay the check with which a client begins a connection.

        After an outage, Nacos's Python client connects twice, to any two of the nodes. When the
        second connection is ready it closes the first, and a request that is pending there ends
        its listeners for good. The pause gives that request time to finish.

        In a mere failover, a pause would cause the second connection: the client's health check
        starts one if it finds the first still unfinished.
        """
        return (
            self.session is None
            and self._http2.user_agent.startswith(b"grpc-python")
            and self._grpc.is_after_outage
        )

    def _dispatch(self, payload: Payload, session: NacosSession | None) -> bytes | Later:
        if session is None and payload.type == "HealthCheckRequest":
            # gRPC has reconnected by itself. A client that knows of it has left by now.
            age_s = self._grpc.loop.time() - self.opened_s
            if age_s >= nacos_limits.NACOS_PYTHON_SETUP_MS_MAX / 1000.0:
                return self._grpc.requests.fail_health_check(payload)
        return self._grpc.requests.answer(
            payload, self.address, session, is_tls=self.is_tls, on_caller=self._on_caller
        )

    async def _answer(
        self, call: GrpcCall, begun: Payload | Later | bytes, session: NacosSession | None
    ) -> None:
        if isinstance(begun, bytes):
            await asyncio.sleep(nacos_limits.NACOS_PYTHON_PAUSE_MS / 1000.0)
        elif isinstance(begun, Payload):
            # Since the call arrived, the same read may have set the session up, or closed it.
            begun = self._dispatch(begun, session or self.session)
        self._respond(call, begun if isinstance(begun, bytes) else await begun())
        self._answered_s = self._grpc.loop.time()
        self._answering_bytes -= self._answering.pop(call)
        if self._answering:
            self._flush_soon()
        else:
            self._flush()

    def _on_caller(self, caller: Caller, payload: Payload) -> None:
        seen = self.seen
        if seen is None:
            seen = SeenClient(caller, self.is_tls, *self._stated)
        elif seen.caller != caller:
            seen = seen._replace(caller=caller)
        if not seen.application:
            # A naming client states its application only in the headers of its requests.
            is_owner = payload.type in ("InstanceRequest", "BatchInstanceRequest")
            service = payload.body.text("serviceName") if is_owner else ""
            if name := application_of(payload.headers.get("app", ""), service):
                seen = seen._replace(application=name).shortened()
                if self.session is not None:
                    self.session.client = self.session.client.named(name)
        self.seen = seen

    def _respond(self, call: GrpcCall, response: bytes) -> None:
        self._http2.send(call, response)
        self._http2.end(call, CallStatus.OK)

    def _on_stream(self, call: GrpcCall, message: bytes | None) -> None:
        if self.is_leaving or self._stream not in (None, call):
            self._http2.end(call, CallStatus.UNAVAILABLE)
            return
        self._stream = call
        if message is None:
            if self.session is not None:
                self.session.has_left = not call.is_reset
            self.close()
            return
        payload = read_payload(message)
        if self.session is None:
            if payload.type == "ConnectionSetupRequest":
                self._set_up(payload)
        elif payload.body.number("resultCode", 200) == 200:
            self.session.on_acknowledged(payload.body.text("requestId"), self._received_s)

    def _set_up(self, payload: Payload) -> None:
        body = payload.body
        if len(repr(body.values)) + len(payload.client_ip) > limits.INSTANCE_BYTES_SMALL:
            raise RemoteProtocolError("the setup request is too long")
        # Java clients add the prefix `app_` to the labels that the application sets.
        labels = {name.removeprefix("app_"): value for name, value in body.pairs("labels").items()}
        app = labels.get("AppName", "")
        identity = identity_of(self.address, payload.client_ip, app, labels)
        client = listening_client(self._id, self.address, app, identity)
        version = body.text("clientVersion")
        self._stated = version, application_of(app), payload.client_ip
        self.session = NacosSession(self._id, version, client, self._notify, self._evict)
        self.session.source = self.address
        origin = self.address, payload.client_ip, app, labels.get("module", "")
        self._grpc.moves.on_set_up(self.session, origin)
        self._received_s = self._grpc.loop.time()
        self._grpc.expected[self._id] = self._received_s
        self._grpc.expected.move_to_end(self._id)
        if self.session.may_reconnect_twice and labels.get("module") == "config":
            self.session.attention.expect_listening(self._received_s)
        if self.session.is_python:
            self._grpc.of_python.setdefault(self.address, {})[self] = None
            if self._grpc.may_be_slow and labels.get("module") == "config":
                settling_s = nacos_limits.NACOS_PYTHON_SETTLED_MS / 1000.0
                self.session.settled_s = self._received_s + settling_s
        # Clients that send an ability table wait for this acknowledgement. Other clients cannot
        # parse it.
        if body.has("abilityTable"):
            if self.session.is_python:
                self.port.start(self._acknowledge_when_quiet())
            else:
                self._acknowledge_setup()

    async def _acknowledge_when_quiet(self) -> None:
        """Wait for the requests on what may be this client's earlier connection (`_must_pause`)."""
        grpc = self._grpc
        until_s = grpc.loop.time() + nacos_limits.NACOS_PYTHON_SETUP_MS_MAX / 1000.0
        while grpc.loop.time() < until_s and any(
            connection is not self and connection.is_busy
            for connection in grpc.of_python.get(self.address, ())
        ):
            await asyncio.sleep(_QUIET_S)
        if self.session is not None:
            self._acknowledge_setup()

    @property
    def is_busy(self) -> bool:
        """Whether a request is in progress, or the next of a series may be about to come."""
        may_follow_up = self._grpc.loop.time() - self._answered_s < _QUIET_S
        return may_follow_up or bool(self._answering) or self in self._grpc.reads.waiting

    def _acknowledge_setup(self) -> None:
        fields = {"abilityTable": _ABILITIES}
        self._push(self._grpc.subscriptions.new_push("SetupAckRequest", fields).message)

    # --- sending ---------------------------------------------------------------------------

    def _notify(self, message: bytes) -> None:
        settled_s = 0.0 if self.session is None else self.session.settled_s
        if settled_s and self._grpc.loop.time() < settled_s:
            self.port.start(self._push_at(settled_s, message))
        else:
            self._push(message)

    async def _push_at(self, settled_s: float, message: bytes) -> None:
        """A changed item must not cause a request just as the client switches (`_must_pause`)."""
        await asyncio.sleep(settled_s - self._grpc.loop.time())
        if self.session is not None:
            self._push(message)

    def _push(self, message: bytes) -> None:
        assert self._stream is not None, "a session is set up on the stream"
        self._http2.send(self._stream, message)
        self._flush_soon()

    def _flush_soon(self) -> None:
        if not self._will_flush:
            self._will_flush = True
            self._grpc.loop.call_soon(self._flush)

    def _flush(self) -> None:
        self._will_flush = False
        transport, grpc = self.transport, self._grpc
        if transport is None or transport.is_closing():
            return
        if output := self._http2.take_output():
            transport.write(output)
        used = self._http2.buffered_bytes + self._answering_bytes
        used += transport.get_write_buffer_size() + len(grpc.reads.waiting.get(self, b""))
        grpc.buffered_bytes += used - self._counted_bytes
        self._counted_bytes = used
        is_crowded = grpc.buffered_bytes > nacos_limits.NACOS_BUFFERED_TOTAL_BYTES_MAX
        most = (
            nacos_limits.NACOS_BUFFERED_BYTES_FREE
            if is_crowded
            else nacos_limits.NACOS_BUFFERED_BYTES_MAX
        )
        if used > most:
            if self.session is not None:
                self.session.keeps_lease = True
            self.close(f"{used} bytes are buffered for it")


def _is_check(data: bytes) -> bool:
    """Whether input is a health check, or too short to hold a request."""
    if len(data) > nacos_limits.NACOS_HEALTH_CHECK_BYTES_MAX:
        return False
    return len(data) <= nacos_limits.NACOS_CONTROL_BYTES_MAX or b"HealthCheckRequest" in data
