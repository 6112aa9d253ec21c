"""What Envoy and gRPC read at their start: where the agent is, and nothing that changes. Pure."""

from __future__ import annotations

from pathlib import Path

from ssgovern.gateway.envoy.memory import with_bounded_heap
from ssgovern.gateway.xds.resources import ADS, AGENT_CLUSTER, Json

CONNECTIONS_MAX = 50_000
_PENDING_MAX = 16_384
"""Calls to the agent at once; Envoy's default of 1,024 includes the stream of resources."""
_REGEX_PROGRAM_MAX = 100_000
"""Envoy's default of 100 rejects ordinary patterns, and ours have been checked on publishing."""
_TYPE = "type.googleapis.com/envoy.extensions."


def pipe_cluster(name: str, socket: Path) -> Json:
    """Return a cluster whose one member is a Unix socket."""
    member = {"endpoint": {"address": {"pipe": {"path": str(socket)}}}}
    limits = {"max_requests": _PENDING_MAX, "max_pending_requests": _PENDING_MAX}
    return {
        "name": name,
        "connect_timeout": "5s",
        "load_assignment": {"cluster_name": name, "endpoints": [{"lb_endpoints": [member]}]},
        "circuit_breakers": {"thresholds": [limits]},
    }


def envoy_bootstrap(
    service: str, agent_socket: Path, admin_socket: Path, heap_bytes_max: int = 0
) -> Json:
    """Return Envoy's bootstrap. By default, its heap has no bound."""
    http2 = {
        "@type": f"{_TYPE}upstreams.http.v3.HttpProtocolOptions",
        "explicit_http_config": {"http2_protocol_options": {}},
    }
    agent = {
        **pipe_cluster(AGENT_CLUSTER, agent_socket),
        "typed_extension_protocol_options": {
            "envoy.extensions.upstreams.http.v3.HttpProtocolOptions": http2
        },
    }
    # Envoy's default waits up to 30 s before it finds a restarted agent.
    retry = {"retry_back_off": {"base_interval": "0.1s", "max_interval": "0.5s"}}
    connections = {
        "name": "envoy.resource_monitors.global_downstream_max_connections",
        "typed_config": {
            "@type": f"{_TYPE}resource_monitors.downstream_connections.v3."
            "DownstreamConnectionsConfig",
            "max_active_downstream_connections": CONNECTIONS_MAX,
        },
    }
    overload: Json = {"resource_monitors": [connections]}
    if heap_bytes_max:
        overload = with_bounded_heap(overload, heap_bytes_max)
    runtime = {
        f"re2.max_program_size.{level}_level": _REGEX_PROGRAM_MAX for level in ("error", "warn")
    }
    runtime |= {
        "tracing.opentelemetry.flush_interval_ms": 250,
        "tracing.opentelemetry.min_flush_spans": 100,
    }
    layers = [{"name": "ssg", "static_layer": runtime}, {"name": "agent", "admin_layer": {}}]
    return {
        "node": {"id": service, "cluster": service},
        "admin": {
            "address": {"pipe": {"path": str(admin_socket)}},
            "ignore_global_conn_limit": True,
        },
        "stats_flush_on_admin": True,
        "dynamic_resources": {
            "cds_config": ADS,
            "lds_config": ADS,
            "ads_config": {
                "api_type": "GRPC",
                "set_node_on_first_message_only": True,
                "grpc_services": [
                    {"envoy_grpc": {"cluster_name": AGENT_CLUSTER, "retry_policy": retry}}
                ],
            },
        },
        "static_resources": {"clusters": [agent]},
        "overload_manager": overload,
        "layered_runtime": {"layers": layers},
    }


def grpc_bootstrap(service: str, agent_socket: Path) -> Json:
    """Return the value of `GRPC_XDS_BOOTSTRAP_CONFIG`."""
    server = {
        "server_uri": f"unix://{agent_socket}",
        "channel_creds": [{"type": "insecure"}],
        "server_features": ["xds_v3"],
    }
    # gRPC for Node.js rejects a node without a locality.
    return {"node": {"id": service, "cluster": service, "locality": {}}, "xds_servers": [server]}
