"""A collector's port for OTLP over gRPC.

It uses the Nacos port's HTTP/2, because grpcio's server costs more for each call than storing an
agent's request does.

Invariants: a connection stops reading soon unless its calls are authenticated; from then on, their
bytes count against the collector's queue; a bug fails one call, not the collector.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from functools import partial
from typing import cast

from ssgovern import limits
from ssgovern.capabilities.telemetry import limits as telemetry_limits
from ssgovern.collector.ingest.deliveries import Signal, TelemetryDelivery
from ssgovern.collector.intake import Intake
from ssgovern.collector.membership import CollectorMembership
from ssgovern.collector.responses import (
    HEALTH_CHECK,
    NAMESPACE_HEADER,
    encoded_response,
    health_of,
    statuses_of,
    token_in,
)
from ssgovern.errors import (
    DeadlineExceededError,
    InvalidArgumentError,
    LimitExceededError,
    RemoteProtocolError,
    SsGovernError,
    UnsupportedTypeError,
)
from ssgovern.model import DEFAULT_NAMESPACE
from ssgovern.server.node.tls.ports import NodeTls
from ssgovern.transport.admission import PortGate
from ssgovern.transport.descriptors import Descriptors
from ssgovern.transport.http2 import CallStatus, GrpcCall, Http2Server, framed
from ssgovern.transport.listening import Listening, listen
from ssgovern.transport.refused_clients import RefusalLog, TurnedAway
from ssgovern.transport.tls import TlsListener

log = logging.getLogger("ssgovern.telemetry")

_SIGNALS: dict[bytes, Signal] = {
    b"/opentelemetry.proto.collector.trace.v1.TraceService/Export": "traces",
    b"/opentelemetry.proto.collector.logs.v1.LogsService/Export": "logs",
    b"/opentelemetry.proto.collector.metrics.v1.MetricsService/Export": "metrics",
}
_PROBES = (b"/grpc.health.", b"/AWS.ALB/")
"""Balancers and clients expect these methods to be unknown, so their refusal is not logged."""
_UNCHECKED_BYTES_MAX = 64 << 10
"""A connection stops reading after this much, until the tokens of its calls are checked."""
_PREFIX_BYTES, _PROBE_BYTES_MAX = 5, 256
_ONLY_GRPC = "this port speaks only gRPC: send OTLP over HTTP to the collector's HTTP port (4318)"


class OtlpGrpcPort:
    """Call `start` until it succeeds, and `stop` at the end, both on the collector's event loop."""

    def __init__(
        self,
        intake: Intake,
        membership: CollectorMembership,
        descriptors: Descriptors | None = None,
        gate: PortGate | None = None,
    ) -> None:
        self._gate = gate
        self.descriptors = descriptors or Descriptors()
        self.intake, self.membership = intake, membership
        self.connections: set[OtlpGrpcConnection] = set()
        self.tasks: dict[GrpcCall, asyncio.Task[None]] = {}
        self.refusals = RefusalLog("the port for OTLP over gRPC")
        self._listening: Listening | None = None

    async def start(
        self, host: str, port: int, tls: NodeTls | None, *, is_shared: bool = False
    ) -> int:
        """Listen, and return the port. Raises OSError."""
        accept: Callable[[], asyncio.Protocol] = self._accept
        if tls is not None:
            refuse = partial(TurnedAway, reason="this port speaks TLS: use https://")
            accept = TlsListener(lambda: tls.material.http2).accepting(accept, refuse)
        self._listening = await listen(
            accept, host, port, backlog=4096, gate=self._gate, is_shared=is_shared
        )
        return self._listening.address[1]

    def _accept(self) -> asyncio.Protocol:
        return self.intake.backpressure.wrap(OtlpGrpcConnection(self))

    async def stop(self) -> None:
        """Give calls some time to finish, then close all connections."""
        if self._listening is not None:
            self._listening.close()
        for connection in self.connections:
            connection.go_away()
        loop = asyncio.get_running_loop()
        until_s = loop.time() + limits.HTTP_STOP_MS / 1000.0
        while self.tasks and loop.time() < until_s:
            await asyncio.sleep(0.01)
        for connection in list(self.connections):
            connection.transport.abort()
        for task in self.tasks.values():
            task.cancel()


@dataclass(slots=True)
class _Arrival:
    """The message of one call, as far as it has arrived."""

    body: bytes | None = None
    progress: asyncio.Event | None = None


class OtlpGrpcConnection(asyncio.Protocol):
    """One sender's connection. Each of its calls has a task."""

    def __init__(self, port: OtlpGrpcPort) -> None:
        self._port, self._loop = port, asyncio.get_running_loop()
        self._http2 = Http2Server(self._on_call)
        self._arriving: dict[GrpcCall, _Arrival] = {}
        self._unchecked = self._unchecked_bytes = 0
        self._is_used = False

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = cast("asyncio.Transport", transport)
        self._sender = (transport.get_extra_info("peername") or ("",))[0]
        self._timer = self._loop.call_later(limits.HTTP_IDLE_MS / 1000.0, self._close_if_idle)
        self._port.connections.add(self)
        if is_short := self._port.descriptors.are_short(transport):
            self._port.descriptors.on_turned_away("OTLP over gRPC")
        if is_short or len(self._port.connections) > telemetry_limits.TELEMETRY_CONNECTIONS_MAX:
            self._port.intake.refuse()
            self.transport.abort()

    def connection_lost(self, _error: Exception | None) -> None:
        self._timer.cancel()
        self._port.connections.discard(self)
        self._port.membership.senders.pop(self._close, None)
        for call, arrival in self._arriving.items():
            self._http2.ignore_input(call)
            if arrival.progress is not None:
                arrival.progress.set()

    def pause_writing(self) -> None:
        # Responses are tiny, so this sender has stopped reading.
        self.transport.abort()

    def _close_if_idle(self) -> None:
        if self._is_used:
            self._is_used = False
            self._timer = self._loop.call_later(limits.HTTP_IDLE_MS / 1000.0, self._close_if_idle)
        else:
            self._close()

    def _close(self) -> None:
        self.go_away()
        self.transport.abort()

    def go_away(self) -> None:
        """Ask the sender to make its further calls on another connection."""
        self._http2.go_away()
        self._flush()

    def _flush(self) -> None:
        if (output := self._http2.take_output()) and not self.transport.is_closing():
            self.transport.write(output)

    def data_received(self, data: bytes) -> None:
        try:
            inputs = self._http2.receive(data)
        except RemoteProtocolError as error:
            if self._http2.has_preface:
                self._port.refusals.note(self._sender, error.message, error.code)
                self._http2.go_away(error.message)
                self._flush()
                self.transport.close()
            else:
                self._port.refusals.turn_away(self.transport, data, _ONLY_GRPC)
            return
        if self._http2.has_other_requests:
            self._port.refusals.note(self._sender, _ONLY_GRPC)
        for call, message in inputs:
            if (arrival := self._arriving.get(call)) and arrival.body is None:
                arrival.body = message
                self._http2.ignore_input(call)
        for arrival in self._arriving.values():
            if arrival.progress is not None:
                arrival.progress.set()
        if self._unchecked:
            self._unchecked_bytes += len(data)
            if self._unchecked_bytes > _UNCHECKED_BYTES_MAX:
                self.transport.pause_reading()
        self._flush()

    def _on_call(self, call: GrpcCall, headers: Mapping[bytes, bytes]) -> None:
        self._arriving[call], self._is_used = _Arrival(), True
        self._unchecked += 1
        self._port.tasks[call] = self._loop.create_task(self._answer(call, headers))

    def _on_checked(self) -> None:
        self._unchecked -= 1
        if not self._unchecked:
            was_paused, self._unchecked_bytes = self._unchecked_bytes > _UNCHECKED_BYTES_MAX, 0
            if was_paused and not self.transport.is_closing():
                self.transport.resume_reading()

    async def _answer(self, call: GrpcCall, headers: Mapping[bytes, bytes]) -> None:
        try:
            self._http2.send(call, framed(await self._export(call, headers)))
            self._http2.end(call, CallStatus.OK)
        except SsGovernError as error:
            if not call.path.startswith(_PROBES):
                self._port.refusals.note(self._sender, error.message, error.code)
            self._http2.end(call, CallStatus(statuses_of(error)[1]), error.message)
        except Exception:
            log.exception("%.200r failed", call.path)
            self._http2.end(call, CallStatus.INTERNAL, "internal error; see the collector's log")
        finally:
            del self._port.tasks[call], self._arriving[call]
        self._flush()

    async def _export(self, call: GrpcCall, headers: Mapping[bytes, bytes]) -> bytes:
        token = token_in(headers.get(b"authorization", b"").decode("latin-1"))
        try:
            signal = _SIGNALS.get(call.path)
            writable = await self._port.membership.writable(token) if signal else None
        finally:
            self._on_checked()
        if signal is None and call.path == HEALTH_CHECK.encode():
            request = await self._message_of(call, _PROBE_BYTES_MAX, lambda _size_bytes: None)
            return health_of(request, b"opentelemetry.", is_ready=self._port.membership.is_ready)
        if signal is None:
            raise UnsupportedTypeError("this port receives only OTLP's traces, logs and metrics")
        if self in self._port.connections:
            self._port.membership.senders[self._close] = token
        if headers.get(b"grpc-encoding", b"gzip") not in (b"identity", b"gzip", b"deflate"):
            raise UnsupportedTypeError("the compression is not supported: use gzip")
        with self._port.intake.room(signal) as reserve:
            delivery = TelemetryDelivery(
                signal,
                await self._message_of(call, telemetry_limits.TELEMETRY_BODY_BYTES_MAX, reserve),
                headers.get(NAMESPACE_HEADER.encode(), b"").decode("latin-1") or DEFAULT_NAMESPACE,
                writable,
                is_compressed=call.is_compressed,
                sender=self._sender,
            )
            return encoded_response(signal, await self._port.intake.store(delivery))

    async def _message_of(self, call: GrpcCall, most: int, reserve: Callable[[int], None]) -> bytes:
        arrival, reserved_bytes = self._arriving[call], 0
        # The call holds a place in the queue, and its sender's machine may vanish.
        until_s = self._loop.time() + limits.HTTP_REQUEST_MS / 1000.0
        while True:
            size_bytes = len(arrival.body or call.input)
            announced_bytes = int.from_bytes(call.input[1:_PREFIX_BYTES]) or size_bytes
            if announced_bytes > most:
                message = f"the message exceeds {most} bytes: send smaller batches"
                raise LimitExceededError(message, limit=most)
            reserve(size_bytes - reserved_bytes)
            if arrival.body is not None:
                return arrival.body
            if not call.has_input:
                raise InvalidArgumentError("the call has no message")
            arrival.progress, reserved_bytes = asyncio.Event(), size_bytes
            try:
                async with asyncio.timeout_at(until_s):
                    await arrival.progress.wait()
            except TimeoutError:
                raise DeadlineExceededError("the call's message did not arrive in time") from None
