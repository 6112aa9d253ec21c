"""The gRPC server for SkyWalking's agents, which keep long streams open."""

from __future__ import annotations

import ssl
from collections.abc import Sequence
from urllib.parse import unquote

import grpc

from ssgovern import limits
from ssgovern.capabilities.telemetry import limits as telemetry_limits
from ssgovern.model import instance_id
from ssgovern.server.node.tls.ports import NodeTls

_OPTIONS = (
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

    def __init__(self, handlers: Sequence[grpc.GenericRpcHandler], *, is_shared: bool) -> None:
        self._handlers = handlers
        # By default, gRPC would share the port with any other collector.
        self._options = (*_OPTIONS, ("grpc.so_reuseport", int(is_shared)))
        self._server: grpc.aio.Server | None = None

    async def start(self, hosts: Sequence[str], port: int, tls: NodeTls | None) -> int:
        """Listen, and return the port. Raises OSError."""
        server = grpc.aio.server(handlers=self._handlers, options=self._options)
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


def sender_of(context: grpc.aio.ServicerContext[bytes, bytes]) -> str:
    """Return the IP address from which a call came."""
    # The peer is `ipv4:HOST:PORT`, or `ipv6:[HOST]:PORT` with escaped brackets.
    return unquote(context.peer()).partition(":")[2].rpartition(":")[0].strip("[]")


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
