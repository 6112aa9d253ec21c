"""Turns Envoy's spans into the SDK's. Pure.

Only names leave here: Envoy's spans have the whole URL, whose query may hold a key.
"""

from __future__ import annotations

from collections.abc import Mapping
from urllib.parse import unquote

from opentelemetry.proto.trace.v1.trace_pb2 import Span

from ssgovern.gateway.compiling.model import Series
from ssgovern.gateway.reporting.envoy_config import CALLER_HEADER, ENTRY_HEADER
from ssgovern.sdk.calls.records.counts import CALLEE_SIDE, CALLER_SIDE, CallSpan, template_of

_ERRORS = {"UF": "connect", "UH": "connect", "UC": "reset", "UR": "reset", "UT": "timeout"}
"""By Envoy's response flag."""


def call_span(span: Span, service: str, clusters: Mapping[str, Series]) -> CallSpan:
    """Return a span of a proxy of `service`. A request that it did not pass on is one received."""
    tags = {attribute.key: attribute.value.string_value for attribute in span.attributes}
    host, _, path = tags.get("http.url", "").partition("://")[2].partition("?")[0].partition("/")
    cluster, status = tags.get("upstream_cluster", ""), tags.get("http.status_code", "")
    route = unquote(tags.get(ENTRY_HEADER, "")) or template_of(f"/{path}")
    if (called := clusters.get(cluster)) is not None:
        side, caller, called = CALLER_SIDE, service, called._replace(route=route)
    elif span.kind == Span.SPAN_KIND_CLIENT:
        side, caller, called = CALLER_SIDE, service, Series(host, route, "", "")
    else:
        side, caller = CALLEE_SIDE, unquote(tags.get(CALLER_HEADER, ""))
        called = Series(service, route, "", "")
    flags = tags.get("response_flags", "").split(",")
    return CallSpan(
        trace_id=span.trace_id.hex(),
        span_id=span.span_id.hex(),
        parent_id=span.parent_span_id.hex(),
        side=side,
        caller=caller,
        callee=called.service,
        route=called.route,
        method=tags.get("http.method", ""),
        lane=called.lane,
        version=called.version,
        address=tags.get("upstream_address" if side == CALLER_SIDE else "peer.address", ""),
        status=int(status) if status.isdecimal() else 0,
        error=next((_ERRORS[flag] for flag in flags if flag in _ERRORS), ""),
        rule="",
        attempts=1,
        started_s=span.start_time_unix_nano / 1e9,
        duration_s=(span.end_time_unix_nano - span.start_time_unix_nano) / 1e9,
        kept="sampled",
    )
