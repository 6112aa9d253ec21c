"""Calls to ss-govern's own ports, as OpenTelemetry's agents trace them."""

from __future__ import annotations

from contextlib import closing
from pathlib import Path

import pytest
from support.telemetry import CLIENT, Stores, edges_in, span, spans_of

from ssgovern.capabilities.telemetry import queries as q

_API = "/api/v1/namespaces/default"
_TRACES = "opentelemetry.proto.collector.trace.v1.TraceService"


def counted(folder: Path, *calls: dict[str, str]) -> int:
    with closing(Stores(folder)) as stores:
        stores.send("traces", spans_of("web", *(span(CLIENT, call, ms=5000) for call in calls)))
        return sum(edges_in(stores.ask(q.TopologyQuery())).values())


def http(path: str, key: str = "url.full") -> dict[str, str]:
    return {"server.address": "node1", key: f"http://node1:7421{path}"}


@pytest.mark.parametrize(
    "call",
    [
        http(f"{_API}/following/default?wait=5s"),
        http(f"{_API}/services/default/web/instances/10.0.0.1%3A80/lease"),
        http(f"{_API}/services/default/web/election"),
        http(f"{_API}/services?group=default&page_token="),
        http("/nacos/v1/auth/users/login", "http.url"),
        http("/eureka/apps/delta"),
        http("/ns/prod/ss-govern/watch"),
        http("/v1/traces"),
        http(f"{_API}/reporting/web"),
        http("/ssg/v1/report"),
        {"server.address": "node1", "url.full": "http://node1:4318/v1/logs"},
        {"server.address": "node1", "rpc.service": _TRACES, "rpc.method": "Export"},
        {"server.address": "node1", "rpc.system.name": "grpc", "rpc.method": f"{_TRACES}/Export"},
        http("/v1/health/service/orders?index=7"),
        http("/v1/kv/config/web/?recurse&wait=55s"),
        {"server.address": "node1", "rpc.service": "Request", "rpc.method": "request"},
    ],
)
def test_a_registrys_client_makes_no_service(tmp_path: Path, call: dict[str, str]) -> None:
    """The starter's long poll was the slowest service of a system."""
    assert counted(tmp_path, call, call) == 0


@pytest.mark.parametrize(
    "path",
    [
        f"{_API}/services/web",
        "/v1/catalog/items",
        "/v1/kv/a",
        "/v1/logs",
        "/v1/traces/7",
        "/go?to=/nacos/v1/",
    ],
)
def test_similar_paths_are_counted(tmp_path: Path, path: str) -> None:
    """Kubernetes and applications have such paths."""
    assert counted(tmp_path, http(path)) == 1


@pytest.mark.parametrize(("port", "expected"), [(4318, 0), (4319, 0), (8080, 2)])
def test_a_starters_report_and_meters_are_no_calls_at_any_collectors_port(
    tmp_path: Path, port: int, expected: int
) -> None:
    """The agent can export their spans before the mark that keeps its HTTP spans from counting."""
    urls = (f"http://node1:{port}{path}" for path in ("/ssg/v1/report", "/v1/metrics"))
    spans = (span(CLIENT, {"server.address": "node1", "url.full": url}) for url in urls)
    with closing(Stores(tmp_path)) as stores:
        stores.writer.book.collector_ports = lambda: {4319}
        stores.send("traces", spans_of("web", *spans))
        assert sum(edges_in(stores.ask(q.TopologyQuery())).values()) == expected


def test_no_call_of_an_application_is_lost_at_a_shared_address(tmp_path: Path) -> None:
    """One balancer can serve both the nodes and a service."""
    assert counted(tmp_path, http("/nacos/v1/cs/configs"), http("/orders")) >= 1
