"""The parts of Envoy's configuration that make it trace and count. Pure."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import replace
from urllib.parse import quote

from ssgovern.gateway.compiling.model import CompiledService, Resource, digest, extension
from ssgovern.gateway.xds.resources import AGENT_CLUSTER
from ssgovern.sdk.rules.language.model import EntryRule

ENTRY_HEADER, CALLER_HEADER = "ssg-entry", "ssg-caller"
_TRACING: Resource = {
    "tracing": {
        "provider": {
            "name": "agent",
            "typed_config": {
                "@type": "type.googleapis.com/envoy.config.trace.v3.OpenTelemetryConfig",
                "grpc_service": {"envoy_grpc": {"cluster_name": AGENT_CLUSTER}, "timeout": "5s"},
            },
        },
        # The agent sets the share at run time, because a changed listener closes its connections.
        "random_sampling": {"value": 0},
        "client_sampling": {"value": 100},
        "custom_tags": [
            {"tag": name, "request_header": {"name": name}}
            for name in (ENTRY_HEADER, CALLER_HEADER)
        ],
    },
    # Envoy samples by a request's id, and by default would write its decision into that id.
    "request_id_extension": {
        "typed_config": extension("request_id.uuid.v3.UuidRequestIdConfig", pack_trace_reason=False)
    },
}
_CLIENT_TRACE = {"key": "x-client-trace-id", "value": "%REQ(traceparent):55%"}
_CONTINUING: Resource = {
    "name": "continue-trace",
    "typed_config": extension(
        "http.early_header_mutation.header_mutation.v3.HeaderMutation",
        mutations=[{"append": {"header": _CLIENT_TRACE, "append_action": "ADD_IF_ABSENT"}}],
    ),
}
"""Envoy samples only if both it and the caller want to. This header leaves it to the caller."""


def _abandoned_log(listener: str) -> Resource:
    """Return the log of the requests without a whole answer, which Envoy's statistics miss."""
    no_status = {"op": "EQ", "value": {"default_value": 0, "runtime_key": "ssg.no_status"}}
    outcome = "%RESPONSE_CODE% %RESPONSE_CODE_DETAILS% %DURATION%"
    line = f"{listener} {outcome} %UPSTREAM_CLUSTER% %UPSTREAM_HOST% %REQ({ENTRY_HEADER})%"
    settings = extension(
        "access_loggers.open_telemetry.v3.OpenTelemetryAccessLogConfig",
        common_config={
            "log_name": "abandoned",
            "transport_api_version": "V3",
            "grpc_service": {"envoy_grpc": {"cluster_name": AGENT_CLUSTER}},
            "buffer_flush_interval": "0.25s",
        },
        disable_builtin_labels=True,
        body={"string_value": line},
    )
    reset = {"response_flag_filter": {"flags": ["UC", "UR", "UPE"]}}
    only = {"or_filter": {"filters": [{"status_code_filter": {"comparison": no_status}}, reset]}}
    return {"name": "abandoned", "filter": only, "typed_config": settings}


def traced(listener: Resource) -> Resource:
    """Return an HTTP listener that sends its spans and its abandoned requests to the agent."""
    [chain] = listener["filter_chains"]
    [http] = chain["filters"]
    settings, early = {**http["typed_config"], **_TRACING}, "early_header_mutation_extensions"
    settings[early] = [*settings.get(early, ()), _CONTINUING]
    log = _abandoned_log(settings["stat_prefix"])
    settings["access_log"] = [*settings.get("access_log", ()), log]
    http = {**http, "typed_config": settings}
    return {**listener, "filter_chains": [{**chain, "filters": [http]}]}


def counted_by_entry(
    callees: Mapping[str, CompiledService], entries: Iterable[EntryRule]
) -> dict[str, CompiledService]:
    """Return the services with a virtual cluster, named by its id's digest, for each entry."""
    clusters: dict[str, list[Resource]] = {}
    for entry in entries:
        test = {"name": ENTRY_HEADER, "string_match": {"exact": quote(entry.id, "#")}}
        counted = {"name": digest(entry.id), "headers": [test]}
        for branch in entry.branches:
            clusters.setdefault(branch.forward, []).append(counted)
    return {
        name: replace(callee, host={**callee.host, "virtual_clusters": clusters.get(name, [])})
        for name, callee in callees.items()
    }
