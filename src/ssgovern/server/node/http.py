"""Assembles a node's HTTP port: backend, metrics and listener.

It needs the HTTP and metrics libraries, so it is imported only if an HTTP port is configured, and
never in the simulator. Invariant: the port opens before recovery and closes last, so health checks
always get a response.
"""

from __future__ import annotations

from collections.abc import Mapping
from functools import partial
from typing import Any

from ssgovern.components import with_component
from ssgovern.errors import ConfigError, ShuttingDownError, UnavailableError
from ssgovern.model import DEFAULT_NAMESPACE
from ssgovern.model.hosts import folded
from ssgovern.runtime import Runtime
from ssgovern.server.api.cluster_client import ClusterClient
from ssgovern.server.api.http.console.connection_guide import NodePorts
from ssgovern.server.api.http.console.console import Console
from ssgovern.server.api.http.port.app import HttpApp
from ssgovern.server.api.http.port.auth import Gate
from ssgovern.server.api.http.port.priorities import priority_at_node
from ssgovern.server.api.http.port.proxies import ProxySettings
from ssgovern.server.api.http.port.server import Bounds, HttpServer
from ssgovern.server.components import NodeComponents
from ssgovern.server.health.findings import Health
from ssgovern.server.node.config.keys import ServerConfig
from ssgovern.server.node.config.topology import is_loopback, parse_address
from ssgovern.server.node.metrics.cluster import ClusterMetrics
from ssgovern.server.node.metrics.node import (
    Families,
    Metrics,
    NodeMetrics,
    Part,
    ProcessMetrics,
    counter,
    gauge,
)
from ssgovern.server.node.metrics.shards import ShardMetrics
from ssgovern.server.node.metrics.tls import TlsMetrics
from ssgovern.server.node.node import Node
from ssgovern.server.service.push import PushService
from ssgovern.server.service.registry import RegistryService
from ssgovern.server.service.serving_status import ServingStatus
from ssgovern.transport.admission import PortGate
from ssgovern.wire.pb import native_pb2


class HttpPort:
    """A node's HTTP server and its cluster client. Call `stop` once."""

    def __init__(
        self, front: HttpApp, console: Console, server: HttpServer, cluster_client: ClusterClient
    ) -> None:
        self._front = front
        self._console = console
        self._server = server
        self._cluster_client = cluster_client

    async def stop(self) -> None:
        """Finish requests in progress, then close everything."""
        self._front.stop()
        await self._server.stop(self._cluster_client.close)
        await self._console.close()


async def open_http(node: Node, whole: ServerConfig, runtime: Runtime) -> HttpPort:
    """Open the port. Raises ConfigError if the address cannot be bound."""
    config = whole.http
    cluster_client = node.cluster_client
    backend = NodeBackend(node, cluster_client, runtime, whole.node.id)
    reached = not all(map(is_loopback, config.hosts))
    outside = ProxySettings(config.public_url, config.trusted_proxies)
    gate = Gate(
        node.access,
        node.access_commands.passwords,
        runtime.wall_ms,
        runtime.random_bytes,
        secure=node.tls is not None or outside.is_secure,
        audit=node.audit,
    )
    gate.set_password = node.access_commands.replace_password
    gate.issue_token = partial(node.access_commands.issue_login_token, node.access)
    gate.revoke_token = node.access_commands.revoke_token
    if whole.sso.issuer:
        # Imported here, because its libraries add to the start of every other node.
        from ssgovern.server.node.access.sign_on import offer_sign_on

        offer_sign_on(gate, whole, node.access_commands, runtime)
    console = Console(backend, runtime.wall_ms, gate, outside, _ports(whole))
    hosts = _names(whole) if whole.listen.insecure or not reached else None
    front = HttpApp(backend, hosts, console, gate, outside, reached=reached)
    server = HttpServer(
        front,
        runtime.wall_ms,
        Bounds(connections_max=node.descriptors.connections_max(whole.limits.connections_max)),
        node.descriptors,
        outside,
        front.body_bytes_max,
        PortGate(node.admission, "the HTTP port"),
        priority_of=priority_at_node,
        has_real_sockets=node.has_real_sockets,
    )
    front.context.watches.fit_into(server.bounds.connections_max)
    tls = node.tls
    parts: list[Part] = [NodeMetrics(node), lambda: _of_http(front, server)]
    parts.append(ClusterMetrics(node))
    if tls is not None:
        parts.append(TlsMetrics(tls))
    parts.append(ShardMetrics(node))
    parts.append(lambda: _of_capabilities(node))
    parts.append(lambda: _of_protocols(node))
    parts.append(ProcessMetrics(runtime.wall_ms() / 1000.0, node.resident_bytes))
    backend.show(Metrics(*parts))
    node.process_sources.metrics = lambda: backend.metrics("")[0].decode()
    try:
        await server.start(config.host, config.port, None if tls is None else tls.listener)
    except OSError as error:
        raise ConfigError(
            f"cannot listen on {config.host}:{config.port} for HTTP: {error.strerror or error}; "
            "name another address with --http-host, --http-port, or --http-port 0 for none"
        ) from error
    return HttpPort(front, console, server, cluster_client)


def _ports(config: ServerConfig) -> NodePorts:
    sections = {
        name: (protocol.hosts, protocol.port) for name, protocol in config.protocols.items()
    }
    sections["native"] = config.listen.hosts, config.listen.port
    sections["http"] = config.http.hosts, config.http.port
    return NodePorts(
        {
            name: (next((host for host in hosts if not is_loopback(host)), hosts[0]), port)
            for name, (hosts, port) in sections.items()
        },
        parse_address(config.advertised(config.listen.port or 1)).host,
        bool(config.tls.cert),
        getattr(config.protocols.get("nacos"), "namespace", DEFAULT_NAMESPACE),
    )


def _names(config: ServerConfig) -> tuple[str, ...]:
    """Return this node's host names and addresses from the configuration."""
    advertised = parse_address(config.advertised(config.listen.port or 1)).host
    return tuple(map(folded, (*config.http.hosts, *config.listen.hosts, advertised)))


def _of_capabilities(node: Node) -> Families:
    if node.listening:
        for capability, families in with_component(
            NodeComponents, lambda components: components.metrics
        ):
            yield from families(node.server.services[capability.name])


def _of_protocols(node: Node) -> Families:
    if not node.protocol_responses:
        return
    family = counter("protocol_requests", "Requests in the protocols of other registries", 0)
    family.samples.clear()
    for protocol, responses in node.protocol_responses.items():
        for outcome, count in responses.items():
            labels = {"protocol": protocol, "outcome": outcome}
            family.add_sample("ssgovern_protocol_requests_total", labels, count)
    yield family


def _of_http(front: HttpApp, server: HttpServer) -> Families:
    family = counter("http_requests", "Requests answered, by the class of their status", 0)
    family.samples.clear()
    for first, count in front.answers.items():
        family.add_sample("ssgovern_http_requests_total", {"status": f"{first}xx"}, count)
    yield family
    yield gauge("http_connections", "HTTP connections", len(server))
    yield counter("http_refused", "HTTP connections ended because of a limit", server.refused)


class NodeBackend:
    """Adapts a node to the HTTP API's `server.api.http.backend.Backend` interface."""

    def __init__(
        self, node: Node, cluster_client: ClusterClient, runtime: Runtime, node_id: int = 0
    ) -> None:
        self._node = node
        self.node_id = node_id
        self.cluster_client = cluster_client
        self.runtime = runtime
        self._metrics = Metrics()

    def show(self, metrics: Metrics) -> None:
        """Set the metrics to serve."""
        self._metrics = metrics

    @property
    def registry(self) -> RegistryService:
        return self._serving().registry

    @property
    def push(self) -> PushService:
        return self._serving().push

    @property
    def services(self) -> Mapping[str, Any]:
        return self._serving().server.services

    def _serving(self) -> Node:
        node = self._node
        if node.is_stopping:
            raise ShuttingDownError("this node is stopping")
        if not node.listening:
            raise UnavailableError("this node is starting")
        return node

    @property
    def serving_status(self) -> ServingStatus:
        return self._node.serving_status

    def not_ready(self) -> str:
        return self._node.not_ready()

    def has_caught_up(self) -> bool:
        return self._node.membership.has_caught_up()

    def status(self, lately_ms: int = 0) -> native_pb2.StatusResponse:
        return self._serving().status(native_pb2.StatusRequest(lately_ms=lately_ms))

    def cluster_status(self, *, shards: bool) -> native_pb2.ClusterStatusResponse:
        request = native_pb2.ClusterStatusRequest(shards=shards)
        return self._serving().membership.cluster_status(request)

    async def health(
        self, *, is_admin: bool, age_s_max: float = 0.5, wait_s: float | None = None
    ) -> Health:
        monitor = self._serving().health
        return await monitor.health(is_admin=is_admin, age_s_max=age_s_max, wait_s=wait_s)

    def metrics(self, accept: str) -> tuple[bytes, str]:
        return self._metrics.render(accept)
