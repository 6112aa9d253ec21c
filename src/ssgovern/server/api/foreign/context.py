"""Everything that a node hands to the protocol of another registry (`RunContext.protocol`)."""

from __future__ import annotations

import asyncio
import ssl
from collections import Counter
from collections.abc import AsyncIterator, Callable, Coroutine, Iterable, Iterator
from contextlib import ExitStack, asynccontextmanager, contextmanager
from dataclasses import dataclass, field
from functools import partial
from typing import NamedTuple

from ssgovern.errors import ConfigError
from ssgovern.model import ServiceKey
from ssgovern.server.api.foreign.callers import Caller, Callers
from ssgovern.server.api.foreign.http import Dialect, ForeignApp
from ssgovern.server.api.foreign.instance_writer import InstanceWriter
from ssgovern.server.api.foreign.port_clients import PortClients
from ssgovern.server.api.foreign.port_loads import PortLoads
from ssgovern.server.api.foreign.port_topics import ItemCache, ServiceCache
from ssgovern.server.api.foreign.shared_listener import SharedListener
from ssgovern.server.api.foreign.tcp import TcpConnection, TcpPort
from ssgovern.server.api.http.backend import Backend
from ssgovern.server.api.http.port.proxies import ProxySettings
from ssgovern.server.api.http.port.server import Bounds, HttpServer
from ssgovern.server.service.access import Access
from ssgovern.server.service.audit import Audit
from ssgovern.server.service.guards import Actor
from ssgovern.transport.admission import Admission, PortGate
from ssgovern.transport.descriptors import Descriptors
from ssgovern.transport.listening import Listening, listen
from ssgovern.transport.plain_or_tls import PlainOrTls
from ssgovern.transport.tls import TlsListener
from ssgovern.wire.pb import applied_pb2


class PortTls(NamedTuple):
    """The node's TLS listener, and the certificate files for ports that cannot use the listener."""

    listener: TlsListener
    cert: str
    key: str
    ca: str
    requires_client_certificate: bool
    http2: Callable[[], ssl.SSLContext]
    """Returns the present context for a listener that offers HTTP/2, as gRPC requires."""
    accepts_plain: bool = False
    """Whether the port also accepts plain connections, on the same number."""


@dataclass(slots=True)
class ProtocolContext:
    """The parts of a node that one protocol may use. Exists only while the node is serving."""

    name: str
    backend: Backend
    access: Access
    audit: Audit
    callers: Callers
    service_cache: ServiceCache
    item_cache: ItemCache
    """It checks no rights: serve single items from `CachedItems` of the configuration centre."""
    instance_writer: InstanceWriter
    outside: ProxySettings
    connections_max: int
    descriptors: Descriptors
    tls: PortTls | None
    start: Callable[[Coroutine[None, None, None], str], object]
    """Runs a named task until the ports have closed. If it raises, the node stops."""
    admission: Admission
    loads: PortLoads
    shared_port: int
    """The TCP port that this process shares with the machine's other processes; 0 if none."""
    is_first_process: bool
    """Whether this is the machine's first or only process. The others open only `shared_port`."""
    responses: Counter[str] = field(default_factory=Counter)
    """The number of responses with each outcome, for the metrics. Keep the set of outcomes small.
    """
    clients: PortClients = field(
        default_factory=lambda: PortClients(asyncio.get_running_loop().time)
    )
    item_followers: Callable[[ServiceKey], Iterable[applied_pb2.ServiceSubscriber]] | None = None
    """A protocol that knows which version of an item its clients have sets this to list them."""
    service_subscribers: Callable[[ServiceKey], Iterable[applied_pb2.ServiceSubscriber]] | None = (
        None
    )
    """A protocol that knows which of its clients subscribe to a service sets this to list them."""

    def actor(self, caller: Caller, operation: str = "") -> Actor:
        """Return a client for a guard; see `Caller.as_actor`."""
        return caller.as_actor(self.name, self.access, self.audit, operation)

    @property
    def catalogue(self) -> ServiceCache:
        """The name that older packages use for `service_cache`."""
        return self.service_cache

    @property
    def keeper(self) -> InstanceWriter:
        """The name that older packages use for `instance_writer`."""
        return self.instance_writer

    @property
    def gate(self) -> PortGate:
        """A new entrance to the node's admission queue, for one listener."""
        return PortGate(self.admission, f"the {self.name} port")

    def check_read(self, caller: Caller, key: ServiceKey) -> None:
        """Raise unless the caller may read a service."""
        self.access.check(caller.principal, "read", *key)

    def count(self, outcome: str) -> None:
        """Count a response."""
        self.responses[outcome] += 1

    @contextmanager
    def binding(self, host: str, port: int) -> Iterator[None]:
        """Turn an OSError raised in the block into a ConfigError naming the setting to change."""
        try:
            yield
        except OSError as error:
            raise ConfigError(
                f"cannot listen on {host}:{port} for {self.name}: {error.strerror or error}; "
                f"name another address with --{self.name}-host, --{self.name}-port"
            ) from error

    @asynccontextmanager
    async def serving_http(self, host: str, port: int, dialect: Dialect) -> AsyncIterator[None]:
        """Serve HTTP during the block. Raises ConfigError if the address cannot be bound."""
        if not self.is_first_process:
            # A client reads its own writes only if all its connections reach the same node.
            yield
            return
        app = ForeignApp(
            self.name,
            dialect,
            self.access,
            self.audit,
            self.outside,
            self.count,
            self.backend.serving_status,
            self.clients,
        )
        server = HttpServer(
            app,
            self.backend.runtime.wall_ms,
            Bounds(connections_max=self.connections_max),
            self.descriptors,
            self.outside,
            dialect.body_bytes_max,
            self.gate,
        )
        with self._accepting(None) as tls:
            with self.binding(host, port):
                await server.start(host, port, tls)
            try:
                yield
            finally:
                app.stop()
                await server.stop()

    @contextmanager
    def _accepting(self, own_tls: TlsListener | None) -> Iterator[TlsListener | PlainOrTls | None]:
        """Yield what stands between a port's sockets and its protocol; None without TLS."""
        if self.tls is None or not self.tls.accepts_plain:
            yield self.tls and (own_tls or self.tls.listener)
            return
        both = PlainOrTls(own_tls or self.tls.listener)
        try:
            yield both
        finally:
            both.stop()

    @asynccontextmanager
    async def serving_tcp(
        self,
        host: str,
        port: int,
        connection: Callable[[TcpPort], TcpConnection],
        own_tls: TlsListener | None = None,
        *,
        plain: bool = False,
    ) -> AsyncIterator[TcpPort]:
        """Accept connections during the block. Raises ConfigError if the address cannot be bound.

        The port has TLS if the node has. `own_tls` replaces the node's listener, for example to
        offer ALPN. `plain` turns TLS off, for clients that cannot use it.
        """
        served = TcpPort(
            self.name, self.connections_max, self.descriptors, self.admission.report, self.count
        )
        accept: Callable[[], asyncio.Protocol] = partial(connection, served)
        accepting = ExitStack()
        if not plain and (tls := accepting.enter_context(self._accepting(own_tls))):
            accept = tls.accepting(accept, b"")
        is_shared = 0 < port == self.shared_port

        async def bind() -> Listening:
            with self.binding(host, port):
                return await listen(
                    accept, host, port, backlog=4096, gate=self.gate, is_shared=is_shared
                )

        listening: Listening | SharedListener
        if is_shared:
            listening = SharedListener(self.name, self.loads, bind)
            await listening.update()
        else:
            listening = await bind()
        served.stop_accepting = listening.close
        self.clients.connected.append(served.clients)
        async with served.serving(self.access, self.backend.serving_status):
            self.loads.connections[self.name] = served.connection_count
            if isinstance(listening, SharedListener):
                served.start(listening.run())
            try:
                yield served
            finally:
                self.loads.connections.pop(self.name, None)
                listening.close()
                accepting.close()
                if own_tls is not None:
                    own_tls.stop()
