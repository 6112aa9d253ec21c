"""The listeners and route tables of the proxy beside a program. Pure.

The outbound table has a host for each service that the program has called, one for the names that
are no service, and one for all others: there, addresses, hosts with a port and tunnels pass, and a
new name goes to the agent, whose redirect Envoy follows once it has the name's routes.
A tunnel to port 80 of a service leads back to the listener, which routes the requests in it.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from pathlib import Path
from typing import NamedTuple

from ssgovern.gateway.compiling.compiler import RETRIED_BODY_BYTES_MAX, TABLE
from ssgovern.gateway.compiling.model import DISABLED, CompiledGuard, duration, extension
from ssgovern.gateway.compiling.warnings import cut_response_log
from ssgovern.gateway.envoy.bootstrap import pipe_cluster
from ssgovern.gateway.reporting.envoy_config import traced
from ssgovern.gateway.xds.resources import ADS, Json, Resources, keyed
from ssgovern.sdk.rules.language.model import ConnectionPolicy

_OUTSIDE, _LEARN, _PROGRAM, _ITSELF = "ssg-outside", "ssg-learn", "ssg-program", "ssg-itself"
_ALL = {"prefix": "/"}
_UNLIMITED = {
    "thresholds": [
        dict.fromkeys(("max_connections", "max_pending_requests", "max_requests"), 10**6)
    ]
}
_SYSTEM_RESOLVER = extension("network.dns_resolver.getaddrinfo.v3.GetAddrInfoDnsResolverConfig")
_DNS = {
    "name": _OUTSIDE,
    "dns_lookup_family": "ALL",
    "max_hosts": 8192,
    # The program would have used the system's resolver too.
    "typed_dns_resolver_config": {"name": "system", "typed_config": _SYSTEM_RESOLVER},
}
_OUTSIDE_CLUSTER = {
    "name": _OUTSIDE,
    "connect_timeout": "30s",
    "lb_policy": "CLUSTER_PROVIDED",
    "circuit_breakers": _UNLIMITED,
    "cluster_type": {
        "name": "envoy.clusters.dynamic_forward_proxy",
        "typed_config": extension(
            "clusters.dynamic_forward_proxy.v3.ClusterConfig", dns_cache_config=_DNS
        ),
    },
}
_PASS = {"cluster": _OUTSIDE, "timeout": "0s"}
_CONNECT: Json = {"connect_matcher": {}}
_TUNNEL = {"upgrade_configs": [{"upgrade_type": "CONNECT", "connect_config": {}}]}
_BACK = {"cluster": _ITSELF, "timeout": "0s", **_TUNNEL}


class InboundPort(NamedTuple):
    """Where the proxy receives its program's requests, and where the program listens."""

    host: str
    port: int
    program_port: int


def outbound_resources(
    port: int,
    learning_socket: Path,
    filters: Sequence[Json],
    services: Mapping[str, Json],
    aliases: Mapping[str, str],
    outside: Collection[str],
) -> Resources:
    """Return what carries the program's calls. `services` are compiled virtual hosts."""
    other = {name: [alias] for alias, name in aliases.items()}
    hosts = [
        {**_with_tunnel(host), "domains": _domains([name, *other.get(name, ())])}
        for name, host in services.items()
    ]
    if outside:
        passing = [{"match": _CONNECT, "route": _BACK}, {"match": _ALL, "route": _PASS}]
        hosts.append({"name": _OUTSIDE, "domains": _domains(outside), "routes": passing})
    hosts.append({"name": _LEARN, "domains": ["*"], "routes": _other_routes(port)})
    table = {
        **TABLE,
        "name": "outbound",
        "virtual_hosts": hosts,
        "request_headers_to_remove": ["x-envoy-original-url"],
    }
    resolving = extension(
        "filters.http.dynamic_forward_proxy.v3.FilterConfig", dns_cache_config=_DNS
    )
    filters = [*filters, {"name": "ssg-resolve", "typed_config": resolving}]
    return keyed(
        clusters=[_OUTSIDE_CLUSTER, pipe_cluster(_LEARN, learning_socket), _local(_ITSELF, port)],
        listeners=[_listener("outbound", "127.0.0.1", port, filters, ["websocket", "CONNECT"])],
        routes=[table],
    )


def inbound_resources(at: InboundPort, filters: Sequence[Json], guard: CompiledGuard) -> Resources:
    """Return what carries requests to the program, under its own limits."""
    options = extension(
        "upstreams.http.v3.HttpProtocolOptions",
        # Envoy has one idle time for both versions of HTTP. Reconnecting on loopback is cheap.
        common_http_protocol_options={"idle_timeout": duration(ConnectionPolicy().idle_limit_s())},
        use_downstream_protocol_config={"http_protocol_options": {}, "http2_protocol_options": {}},
    )
    program = {
        **_local(_PROGRAM, at.program_port),
        "typed_extension_protocol_options": {
            "envoy.extensions.upstreams.http.v3.HttpProtocolOptions": options
        },
    }
    routes = [*guard.routes, {"match": _ALL, "route": {"cluster": _PROGRAM, "timeout": "0s"}}]
    host = {"name": _PROGRAM, "domains": ["*"], "routes": routes}
    return keyed(
        clusters=[program],
        listeners=[_listener("inbound", at.host, at.port, filters, ["websocket"])],
        routes=[{**TABLE, **guard.table, "name": "inbound", "virtual_hosts": [host]}],
    )


def _local(name: str, port: int) -> Json:
    member = {"endpoint": {"address": _address("127.0.0.1", port)}}
    return {
        "name": name,
        "connect_timeout": "5s",
        "circuit_breakers": _UNLIMITED,
        "load_assignment": {"cluster_name": name, "endpoints": [{"lb_endpoints": [member]}]},
    }


def _with_tunnel(host: Json) -> Json:
    """Return a service's host with a route for tunnels, which its limits do not count."""
    unused = dict.fromkeys(host["typed_per_filter_config"], DISABLED)
    tunnel = {"match": _CONNECT, "route": _BACK, "typed_per_filter_config": unused}
    return {**host, "routes": [tunnel, *host["routes"]]}


def _domains(names: Iterable[str]) -> list[str]:
    return [domain for name in names for domain in (name, f"{name}:80")]


def _other_routes(port: int) -> list[Json]:
    def host_is(pattern: str, **match: object) -> Json:
        test = {"name": ":authority", "string_match": {"safe_regex": {"regex": pattern}}}
        return {**(match or _ALL), "headers": [test]}

    itself = rf"(?i)(127(\.\d+)+|localhost|0\.0\.0\.0|\[::1?\]):{port}"
    hint = "This is the proxy: name the service in the Host header, or use http_proxy.\n"
    again = {"redirect_response_codes": [307], "max_internal_redirects": 3}
    return [
        {
            "match": host_is(itself),
            "direct_response": {"status": 400, "body": {"inline_string": hint}},
        },
        {"match": host_is(r"(?i)[\w-]*[a-z_-][\w-]*:80", **_CONNECT), "route": _BACK},
        {"match": _CONNECT, "route": _PASS | _TUNNEL},
        {
            "match": host_is(r"(?i)[\w.-]*[a-z_-][\w.-]*(:80)?"),
            "route": {"cluster": _LEARN, "timeout": "0s", "internal_redirect_policy": again},
            "request_body_buffer_limit": RETRIED_BODY_BYTES_MAX,
        },
        {"match": _ALL, "route": _PASS},
    ]


def _address(host: str, port: int) -> Json:
    return {"socket_address": {"address": host, "port_value": port}}


def _listener(
    name: str, host: str, port: int, filters: Sequence[Json], upgrades: Iterable[str]
) -> Json:
    router = extension("filters.http.router.v3.Router", suppress_envoy_headers=True)
    manager = extension(
        "filters.network.http_connection_manager.v3.HttpConnectionManager",
        stat_prefix=name,
        rds={"route_config_name": name, "config_source": ADS},
        http_filters=[*filters, {"name": "router", "typed_config": router}],
        upgrade_configs=[{"upgrade_type": upgrade} for upgrade in upgrades],
        access_log=[cut_response_log()],
        # The program worked without a proxy, so only rules may limit or change its requests,
        # apart from the headers of tracing.
        stream_idle_timeout="0s",
        server_header_transformation="PASS_THROUGH",
        http_protocol_options={
            "accept_http_10": True,
            "default_host_for_http_10": "localhost",
            # Apache's HttpClient 5.4 offers this with every GET, and Envoy would answer 403.
            "ignore_http_11_upgrade": [{"prefix": "TLS/"}],
        },
    )
    chain = {"filters": [{"name": "http", "typed_config": manager}]}
    listener = {"name": name, "address": _address(host, port), "filter_chains": [chain]}
    return traced({**listener, "traffic_direction": name.upper()})
