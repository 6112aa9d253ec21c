"""Recognizes the client spans of calls to ss-govern's own ports, which are no work of a service.

Agents trace a registry's client like any other, so its long polls would be the slowest calls of a
system. The path decides, because programs reach nodes by names and balancers that no node knows.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Sequence

from ssgovern.collector.ingest.conventions import SpanCall, has_key
from ssgovern.wire.pb.otlp_views_pb2 import SpanFieldsView

_is_url = has_key("url.full", "http.url")
_OWN_URL = re.compile(
    rb"""://[^/?]*(?:
    # Kubernetes's paths start alike, so only those that it lacks are listed.
    /api/v1/namespaces/[^/?]+/(?:
        following/|reporting/|services\?group=|config/
        |services/[^/?]+/[^/?]+/(?:instances|election)\b)
    |(?:/ssg/v1/report|/v1/traces)\Z
    |/nacos/v[123]/
    |(?:/ss-govern/fit)?(?:/ns/[^/?]+)?/ss-govern/watch
    |/eureka/+(?:v2/)?(?:apps|vips|svips)\b
    |/v1/(?:agent/(?:service|check|self)|(?:catalog|health)/services?\b|status/leader
        |kv/[^?]*\?.*\b(?:index|recurse)\b)
    )""",
    re.VERBOSE,
).search
_EXPORT_URL = re.compile(rb"://[^/?]*:([0-9]{1,5})/v1/(?:logs|metrics)\Z").search
"""A service may well have these routes, but hardly on OTLP's port or on that of a collector."""
_OTLP_PORT = 4318
_OWN_METHODS = (
    "/Request/request",
    "/BiRequestStream/requestBiStream",
    "/envoy.service.discovery.v3.AggregatedDiscoveryService/StreamAggregatedResources",
    "/opentelemetry.proto.collector.trace.v1.TraceService/Export",
    "/opentelemetry.proto.collector.logs.v1.LogsService/Export",
    "/opentelemetry.proto.collector.metrics.v1.MetricsService/Export",
)


def calls_own_port(
    call: SpanCall, encodings: Sequence[bytes], collector_ports: Collection[int]
) -> bool:
    """Whether all spans of a group call a registry or a collector. Usually reads one span."""
    return call.route in _OWN_METHODS or (
        not call.is_database and all(_is_own(span, collector_ports) for span in encodings)
    )


def _is_own(encoded: bytes, collector_ports: Collection[int]) -> bool:
    attributes = SpanFieldsView.Span.FromString(encoded).attributes[:] if b"://" in encoded else ()
    for url in filter(_is_url, attributes):
        port = int(export[1]) if (export := _EXPORT_URL(url)) else None
        if port == _OTLP_PORT or port in collector_ports or _OWN_URL(url):
            return True
    return False
