"""A collector's port for OTLP over gRPC, and the listener that all its gRPC ports use."""

from __future__ import annotations

import asyncio
import ssl
from collections.abc import AsyncIterator, Sequence
from functools import partial
from urllib.parse import unquote

import grpc

from ssgovern import limits
from ssgovern.capabilities.telemetry import limits as telemetry_limits
from ssgovern.capabilities.telemetry.collector.intake import Intake
from ssgovern.capabilities.telemetry.collector.membership import CollectorMembership
from ssgovern.capabilities.telemetry.collector.responses import (
    NAMESPACE_HEADER,
    response_of,
    statuses_of,
    token_in,
)
from ssgovern.capabilities.telemetry.ingest.deliveries import Signal, TelemetryDelivery
from ssgovern.errors import DeadlineExceededError, InvalidArgumentError, SsGovernError
from ssgovern.model import DEFAULT_NAMESPACE, instance_id
from ssgovern.node.tls.ports import NodeTls

_SERVICES: dict[Signal, str] = {
    "traces": "opentelemetry.proto.collector.trace.v1.TraceService",
    "logs": "opentelemetry.proto.collector.logs.v1.LogsService",
    "metrics": "opentelemetry.proto.collector.metrics.v1.MetricsService",
}
_CODES = {each.value[0]: each for each in grpc.StatusCode}
_OPTIONS = (
    # Fail if the port is taken. By default, gRPC would share it with another collector.
    ("grpc.so_reuseport", 0),
    ("grpc.max_receive_message_length", telemetry_limits.TELEMETRY_BODY_BYTES_MAX),
    # Use a fixed flow-control window, which limits how much gRPC buffers for calls that have not
    # been admitted yet.
    ("grpc.http2.bdp_probe", 0),
    ("grpc.http2.lookahead_bytes", 256 << 10),
    ("grpc.max_concurrent_streams", 64),
)


class GrpcListener:
    """A gRPC server with the collector's limits and TLS.

    Call `start` until it succeeds, and `stop` at the end, both on the collector's event loop.
    """

    def __init__(self, handlers: Sequence[grpc.GenericRpcHandler]) -> None:
        self._handlers = handlers
        self._server: grpc.aio.Server | None = None

    async def start(self, hosts: Sequence[str], port: int, tls: NodeTls | None) -> int:
        """Listen, and return the port. Raises OSError."""
        server = grpc.aio.server(handlers=self._handlers, options=_OPTIONS)
        credentials = None if tls is None else _credentials(tls)
        try:
            for host in ("::",) if "::" in hosts else hosts:
                if credentials is None:
                    port = server.add_insecure_port(instance_id(host, port))
                else:
                    port = server.add_secure_port(instance_id(host, port), credentials)
        except RuntimeError as error:
            raise OSError("the address is in use, or is not a local address") from error
        await server.start()
        self._server = server
        return port

    async def stop(self) -> None:
        """Give calls some time to finish, then close all connections."""
        if self._server is not None:
            await self._server.stop(limits.HTTP_STOP_MS / 1000.0)


class OtlpGrpcPort:
    """The port on which a collector receives OTLP over gRPC."""

    def __init__(self, intake: Intake, membership: CollectorMembership) -> None:
        self._intake = intake
        self._membership = membership
        # Register the handlers as streams, so that they can reject a message before reading it.
        handlers = [
            grpc.method_handlers_generic_handler(
                name,
                {"Export": grpc.stream_unary_rpc_method_handler(partial(self._export, signal))},
            )
            for signal, name in _SERVICES.items()
        ]
        self.listener = GrpcListener(handlers)

    async def _export(
        self,
        signal: Signal,
        _messages: AsyncIterator[bytes],
        context: grpc.aio.ServicerContext[bytes, bytes],
    ) -> bytes:
        headers = {key: str(value) for key, value in context.invocation_metadata() or ()}
        try:
            writable = await self._membership.writable(token_in(headers.get("authorization", "")))
            with self._intake.room(signal) as reserve:
                body = await _message_of(context)
                reserve(len(body))
                namespace = headers.get(NAMESPACE_HEADER) or DEFAULT_NAMESPACE
                sender = sender_of(context)
                delivery = TelemetryDelivery(signal, body, namespace, writable, sender=sender)
                return response_of(signal, await self._intake.store(delivery)).SerializeToString()
        except SsGovernError as error:
            await context.abort(_CODES[statuses_of(error)[1]], error.message)


def sender_of(context: grpc.aio.ServicerContext[bytes, bytes]) -> str:
    """Return the IP address from which a call came."""
    # The peer is `ipv4:HOST:PORT`, or `ipv6:[HOST]:PORT` with escaped brackets.
    return unquote(context.peer()).partition(":")[2].rpartition(":")[0].strip("[]")


async def _message_of(context: grpc.aio.ServicerContext[bytes, bytes]) -> bytes:
    # Use a time-out: the call holds a queue slot, and the sender's machine may vanish without
    # closing the connection.
    try:
        async with asyncio.timeout(limits.HTTP_REQUEST_MS / 1000.0):
            body: object = await context.read()
    except TimeoutError:
        raise DeadlineExceededError("the call's message did not arrive in time") from None
    if not isinstance(body, bytes):
        raise InvalidArgumentError("the call has no message")
    return body


def _credentials(tls: NodeTls) -> grpc.ServerCredentials:
    """Return TLS credentials that follow the certificate of the other ports."""
    used = tls.material

    def load() -> grpc.ServerCertificateConfiguration:
        key, cert, ca = used.pem
        return grpc.ssl_server_certificate_configuration([(key, cert)], ca)

    def changed() -> grpc.ServerCertificateConfiguration | None:
        nonlocal used
        if used is tls.material:
            return None
        used = tls.material
        return load()

    is_mutual = used.http2.verify_mode == ssl.CERT_REQUIRED
    return grpc.dynamic_ssl_server_credentials(load(), changed, is_mutual)  # type: ignore[arg-type]
