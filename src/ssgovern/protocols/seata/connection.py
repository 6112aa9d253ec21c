"""A Seata client's connection: admission, hellos, and requests and orders in progress.

Invariants: nothing is read from a network that is not allowed; a hello takes effect before the next
frame is read; all other requests run concurrently, and each is answered once.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable
from functools import partial

from ssgovern.errors import RemoteProtocolError, Retry, SsGovernError
from ssgovern.model import DEFAULT_GROUP, instance_id
from ssgovern.protocols.seata import limits, wire
from ssgovern.protocols.seata.participants import Participants
from ssgovern.protocols.seata.requests import ClientRequests, SeataClient, fitted, refusal
from ssgovern.protocols.seata.settings import SeataSettings
from ssgovern.protocols.seata.wire import FrameKind, Type
from ssgovern.sdk.transactions.client import Coordinator
from ssgovern.sdk.transactions.ids import BEGIN, NO_ADDRESS, SERVE
from ssgovern.sdk.transactions.validation import check_resource
from ssgovern.server.api.foreign.callers import Caller
from ssgovern.server.api.foreign.context import ProtocolContext
from ssgovern.server.api.foreign.port_clients import SeenClient
from ssgovern.server.api.foreign.tcp import TcpConnection, TcpPort

_logger = logging.getLogger("ssgovern.node")

_SERVER_VERSION = "2.2.0"
_HELLOS = (Type.INITIATOR_HELLO, Type.PARTICIPANT_HELLO)
_CLOSED = wire.Answer(0, "its connection has closed")


class SeataServer:
    """The state that the connections of one port share."""

    def __init__(
        self,
        context: ProtocolContext,
        settings: SeataSettings,
        coordinator: Coordinator,
        advertised: str,
    ) -> None:
        self.context, self.settings, self.coordinator = context, settings, coordinator
        self.advertised = advertised
        self.participants = Participants(
            coordinator,
            context.backend.runtime.wall_ms,
            settings.distinct_databases,
            context.clients,
        )
        self.connections: dict[SeataConnection, None] = {}
        self._logged: set[tuple[str, str]] = set()

    async def close_silent(self) -> None:
        """Close the connections of silent clients, until cancelled."""
        while True:
            # Counting ticks instead of time keeps a stall of this node from closing any.
            await asyncio.sleep(limits.TICK_S)
            for connection in list(self.connections):
                connection.on_tick()

    def check(self, address: str, right: str, resource: str) -> None:
        """Raise unless the client at an address has a right to a resource."""
        caller = self.context.callers.by_token("", address)
        namespace = self.settings.namespace
        self.context.access.check(caller.principal, right, namespace, DEFAULT_GROUP, resource)

    def log_refusal(self, address: str, reason: str) -> None:
        """Log a reason, which the protocol often cannot carry, once for each client."""
        self.context.audit.refused.note(self.context.name, address, reason)
        if (address, reason) not in self._logged:
            if len(self._logged) >= limits.REFUSALS_REMEMBERED_MAX:
                self._logged.clear()
            self._logged.add((address, reason))
            _logger.warning("refused the Seata client %s: %s", address, reason)


class SeataConnection(TcpConnection):
    """One client's connection. Implements `Participant`."""

    def __init__(self, server: SeataServer, port: TcpPort) -> None:
        super().__init__(port)
        self._server = server
        self._context = server.context
        self._loop = asyncio.get_running_loop()
        self._parser = wire.FrameParser()
        self._client: SeataClient | None = None
        self._requests: ClientRequests | None = None
        self._pending_bytes = 0
        self._is_paused = False
        self._silent_ticks = 0
        self._unsent: list[bytes] = []
        self._last_order = 0
        self._orders: dict[int, asyncio.Future[wire.Answer]] = {}

    # --- as a `TcpConnection` --------------------------------------------------------------

    def on_opened(self, transport: asyncio.Transport) -> None:
        self._server.connections[self] = None
        if not self._server.settings.allows(self.address):
            self.close("its address is not in seata.allowed_networks")

    def send_away(self) -> None:
        """Do nothing: a client keeps a connection to every node that it knows, and would return."""

    def on_closed(self) -> None:
        del self._server.connections[self]
        if self._client is not None:
            self._server.participants.remove(self, self._client)
        for number in list(self._orders):
            self._on_answer(number, _CLOSED)

    def check_rights(self) -> None:
        if self._client is not None:
            self._context.callers.by_token("", self.address)
            for resource in self._client.resources:
                self._server.check(self.address, SERVE, resource)

    def close(self, reason: str = "") -> None:
        if reason and self.transport is not None:
            self._context.count("refused")
            self._server.log_refusal(self.address, reason)
        self._flush()
        self.disconnect()

    def data_received(self, data: bytes) -> None:
        self._silent_ticks = 0
        self._parser.receive_data(data)
        self._read_frames()

    def on_tick(self) -> None:
        """Close the connection if the client has stopped pinging."""
        self._silent_ticks += not self._is_paused
        if self._silent_ticks > limits.SILENT_TICKS_MAX:
            _logger.info("closed the Seata client %s: it was silent", self.address)
            self.close()

    # --- as a `Participant` ----------------------------------------------------------------

    def send(self, frame: bytes) -> None:
        """Send a frame, in one write with the others of this turn of the loop."""
        if not self._unsent:
            self._loop.call_soon(self._flush)
        self._unsent.append(frame)

    def _flush(self) -> None:
        unsent, self._unsent = self._unsent, []
        if unsent and (transport := self.transport) is not None and not transport.is_closing():
            transport.write(b"".join(unsent))
            if transport.get_write_buffer_size() > limits.UNSENT_BYTES_MAX:
                self.close("it does not read its responses")

    async def order(self, body: bytes) -> wire.Answer:
        """Send an order, and wait for its answer."""
        if self.transport is None:
            return _CLOSED
        if len(self._orders) >= limits.ORDERS_PER_CONNECTION_MAX:
            return wire.Answer(0, f"{self.address} has too many unanswered instructions")
        number = self._last_order = self._last_order % (2**31 - 1) + 1
        self._orders[number] = self._loop.create_future()
        late = wire.Answer(0, f"no answer from {self.address} in {limits.ANSWER_S:g} s")
        timer = self._loop.call_later(limits.ANSWER_S, self._on_answer, number, late)
        self.send(wire.frame(FrameKind.REQUEST, number, body))
        try:
            return await self._orders[number]
        finally:
            timer.cancel()
            del self._orders[number]

    def _on_answer(self, number: int, answer: wire.Answer) -> None:
        if (waiting := self._orders.get(number)) is not None and not waiting.done():
            waiting.set_result(answer)

    # --- requests --------------------------------------------------------------------------

    def _read_frames(self) -> None:
        try:
            while (transport := self.transport) is not None:
                if (self._pending_bytes > limits.PENDING_BYTES_MAX) != self._is_paused:
                    self._is_paused = not self._is_paused
                    (transport.pause_reading if self._is_paused else transport.resume_reading)()
                if self._is_paused or (frame := self._parser.next_frame()) is None:
                    return
                self._on_frame(frame, transport)
        except RemoteProtocolError as error:
            self.close(error.message)

    def _on_frame(self, frame: wire.Frame, transport: asyncio.Transport) -> None:
        kind, number, body = frame
        if kind == FrameKind.PING:
            self.send(wire.frame(FrameKind.PONG, number))
        elif kind == FrameKind.RESPONSE:
            self._on_answer(number, wire.read_answer(body))
        elif kind in (FrameKind.REQUEST, FrameKind.ONE_WAY):
            # Merged requests and later hellos arrive as one-way frames, but expect a response.
            request = wire.read_request(body)
            if isinstance(request, wire.Request) and request.type in _HELLOS:
                self._on_hello(number, request, transport)
            elif self._requests is None:
                raise RemoteProtocolError("it sent a request before its hello")
            elif isinstance(request, wire.Request):
                self._start(partial(self._serve, number, request), 1, len(body))
            elif request.numbers:
                share = len(body) // len(request.numbers)
                for part, its_number in zip(*request, strict=True):
                    self._start(partial(self._serve, number, part, its_number), 1, share)
            else:
                work = partial(self._serve_together, number, request.requests)
                self._start(work, len(request.requests), len(body))

    def _start(self, work: Callable[[], Awaitable[bytes]], count: int, size_bytes: int) -> None:
        size_bytes += count * limits.REQUEST_OVERHEAD_BYTES
        self._pending_bytes += size_bytes
        self.port.start(self._respond(work, size_bytes))

    async def _respond(self, work: Callable[[], Awaitable[bytes]], size_bytes: int) -> None:
        self.send(await work())
        self._pending_bytes -= size_bytes
        if self._is_paused:
            self._read_frames()

    async def _serve(self, number: int, request: wire.Request, *inner_number: int) -> bytes:
        response = await self._answer(request, may_wait=True)
        if inner_number:
            response = wire.merged_response([response], inner_number)
        return wire.frame(FrameKind.RESPONSE, number, response)

    async def _serve_together(self, number: int, requests: list[wire.Request]) -> bytes:
        # All responses leave together, so a join that waited for a lock would delay the others.
        may_wait = len(requests) == 1
        async with asyncio.TaskGroup() as tasks:
            parts = [
                tasks.create_task(self._answer(request, may_wait=may_wait)) for request in requests
            ]
        response = wire.merged_response([task.result() for task in parts])
        return wire.frame(FrameKind.RESPONSE, number, response)

    async def _answer(self, request: wire.Request, *, may_wait: bool) -> bytes:
        assert self._requests is not None, "requests start only after the hello"
        try:
            response = await self._requests.answer(request, may_wait=may_wait)
        except SsGovernError as error:
            is_final = error.retry is Retry.NEVER
            self._context.count("refused" if is_final else "unavailable")
            if is_final and request.type in (Type.COMMIT, Type.ROLLBACK):
                self._server.log_refusal(self.address, error.message)
            return refusal(request, error)
        self._context.count("ok")
        return response

    # --- hellos and rights -----------------------------------------------------------------

    def _on_hello(self, number: int, hello: wire.Request, transport: asyncio.Transport) -> None:
        version, application, service_group, _, *announced = hello.fields
        reason = ""
        try:
            self._context.callers.by_token("", self.address)
            client = self._client or self._greet(version, application, service_group, transport)
            for resource in b"".join(announced).decode(errors="replace").split(","):
                if resource and resource not in client.resources:
                    check_resource(resource)
                    self._server.check(self.address, SERVE, resource)
                    self._server.participants.add(self, client, resource)
        except SsGovernError as error:
            reason = error.message
        response = wire.pack("hbs", hello.type + 1, not reason, _SERVER_VERSION)
        self.send(wire.frame(FrameKind.RESPONSE, number, response))
        if reason:
            self.close(reason)

    def _greet(
        self, version: str, application: str, service_group: str, transport: asyncio.Transport
    ) -> SeataClient:
        server = self._server
        peer, own = (
            instance_id(*(transport.get_extra_info(name) or ("0.0.0.0", 0))[:2])
            for name in ("peername", "sockname")
        )
        # Branches without an application are the SDK's.
        application = fitted(application) or "unnamed"
        domain = server.settings.domain_of(service_group)
        client = self._client = SeataClient(wire.version_of(version), application, domain, peer)
        self.seen = SeenClient(Caller(None, self.address), self.is_tls, version, application)
        fitting = (address for address in (server.advertised, own) if _fits_into_xid(address))
        check = partial(server.check, self.address, BEGIN, "*")
        self._requests = ClientRequests(
            server.coordinator, client, next(fitting, NO_ADDRESS), check
        )
        return client


def _fits_into_xid(address: str) -> bool:
    return address.isascii() and 0 < len(address) <= limits.XID_ADDRESS_CHARS_MAX
