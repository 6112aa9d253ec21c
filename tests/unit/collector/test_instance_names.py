"""A Java process counts under the id that its spans state, not under the agent's random one."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest
from opentelemetry.proto.collector.logs.v1.logs_service_pb2 import ExportLogsServiceRequest
from opentelemetry.proto.collector.metrics.v1.metrics_service_pb2 import ExportMetricsServiceRequest
from support.telemetry import (
    CLIENT,
    NOW_MS,
    SERVER,
    Stores,
    calls,
    edges_in,
    key_values,
    report,
    span,
    spans_of,
)

from ssgovern.capabilities.telemetry import queries as q

_ONE, _OTHER = "0b9f2c1e-5d47-4c0a-9e55-3f1a2b3c4d5e", "7c1d9a20-11aa-4bbb-8ccc-0123456789ab"


@pytest.fixture
def stores(tmp_path: Path) -> Iterator[Stores]:
    with closing(Stores(tmp_path)) as opened:
        yield opened


def _serve(stores: Stores, own_id: str, *stated: str, service: str = "cart") -> None:
    spans = [span(SERVER, {"ssg.instance": name} if name else {}) for name in stated]
    stores.send("traces", spans_of(service, *spans, resource={"service.instance.id": own_id}))


def _calls(stores: Stores, service: str = "cart") -> dict[str, int]:
    found = stores.ask(q.BreakdownQuery(service=service, by="instance"))
    return {group.name: group.calls for group in found.groups}


def test_later_spans_and_logs_count_at_the_address(stores: Stores) -> None:
    """One span names the whole process, and no other process."""
    _serve(stores, _ONE, "", "10.0.0.1:80")
    _serve(stores, _ONE, "")
    _serve(stores, _OTHER, "")
    assert _calls(stores) == {"10.0.0.1:80": 3, _OTHER: 1}
    resource = {"attributes": key_values({"service.name": "cart", "service.instance.id": _ONE})}
    line = {"body": {"string_value": "paid"}, "time_unix_nano": (NOW_MS - 1000) * 10**6}
    logs = [{"resource": resource, "scope_logs": [{"log_records": [line]}]}]
    stores.send("logs", ExportLogsServiceRequest(resource_logs=logs).SerializeToString())
    assert [log.instance for log in stores.ask(q.LogsQuery()).logs] == ["10.0.0.1:80"]


def test_a_chosen_id_and_other_services_keep_their_names(stores: Stores) -> None:
    """A sender that may write for one service cannot rename the instances of another."""
    _serve(stores, "pod-1", "10.0.0.1:80")
    _serve(stores, _ONE, "10.0.0.2:80", service="pay")
    _serve(stores, _ONE, "")
    assert _calls(stores) == {"pod-1": 1, _ONE: 1}


def _export(stores: Stores, own_id: str, marks: dict[str, str], threads: int) -> None:
    def metric(name: str, labels: dict[str, str]) -> dict[str, Any]:
        point = {"time_unix_nano": stores.now_ms * 10**6, "attributes": key_values(labels)}
        return {"name": name, "sum": {"data_points": [{**point, "as_int": threads}]}}

    metrics = [metric("jvm.thread.count", {}), *[metric("ssg.instance", marks)] * bool(marks)]
    named = {"service.name": "cart", "service.instance.id": own_id, "host.name": "m"}
    group = {"resource": {"attributes": key_values(named)}, "scope_metrics": [{"metrics": metrics}]}
    stores.send(
        "metrics", ExportMetricsServiceRequest(resource_metrics=[group]).SerializeToString()
    )
    stores.maintain(later_s=20)


def _threads(stores: Stores) -> dict[str, list[float]]:
    found = stores.ask(q.RuntimesQuery()).runtimes
    return {runtime.instance: [sample.value for sample in runtime.samples] for runtime in found}


@pytest.mark.parametrize("is_in_span", [False, True])
def test_a_jvm_is_listed_once(stores: Stores, is_in_span: bool) -> None:
    """The samples from before the registration move too, and the mark is no metric."""
    _export(stores, _ONE, {}, 10)
    if is_in_span:
        _serve(stores, _ONE, "10.0.0.1:80")
    _export(stores, _ONE, {} if is_in_span else {"ssg.instance": "10.0.0.1:80"}, 20)
    assert _threads(stores) == {"10.0.0.1:80": [20]}
    assert not stores.ask(q.AppMetricsQuery()).metrics


_MARKS = {"ssg.instance": "10.0.0.1:80", "ssg.counted": "http,dubbo,jvm"}


@pytest.mark.parametrize("own_id", [_ONE, "pod-1"])
def test_only_the_starters_samples_of_the_jvm_count(stores: Stores, own_id: str) -> None:
    samples = [{"time_ms": NOW_MS, "name": "jvm.thread.count", "value": 30}]
    stores.send("report", report("cart", instance="10.0.0.1:80", machine="m", samples=samples))
    _export(stores, own_id, _MARKS, 20)
    assert _threads(stores) == {"10.0.0.1:80": [30]}


@pytest.mark.parametrize(("sampled", "state"), [(100, ""), (1, ""), (2, "ot=th:fd70a4")])
def test_the_agents_sampling_changes_no_count(stores: Stores, sampled: int, state: str) -> None:
    """Its spans count only the calls that the starter does not see, and are all stored."""
    seconds, at_ms = [0.01] * 100, NOW_MS - 1000
    counted = [calls("", seconds, at_ms, is_incoming=True), calls("stock", seconds, at_ms)]
    stores.send("report", report("cart", instance="10.0.0.1:80", calls=counted))
    http = {"http.request.method": "GET", "http.response.status_code": 503}
    kinds = [
        (SERVER, http | _MARKS),
        *[(CLIENT, http | {"server.address": "10.0.0.2"})] * 2,
        (CLIENT, {"rpc.system": "apache_dubbo", "server.address": "10.0.0.3"}),
    ]
    spans = [span(*kind, trace_state=state) for kind in kinds * sampled]
    spans += [span(CLIENT, {"db.system": "mysql"}), span(5, {"messaging.system": "kafka"})]
    stores.send("traces", spans_of("cart", *spans, resource={"service.instance.id": _ONE}))
    assert edges_in(stores.ask(q.TopologyQuery())) == {
        ("", "cart"): 100,
        ("cart", "stock"): 100,
        ("cart", "mysql"): 1,
        ("kafka", "cart"): 1,
    }
    assert _calls(stores) == {"10.0.0.1:80": 101}
    assert not any(service.errors for service in stores.ask(q.ServiceCallsQuery()).services)
    assert stores.writer.stored["spans"] == len(spans)


def test_a_successor_without_the_starter_is_counted_again(stores: Stores) -> None:
    _export(stores, "pod-1", _MARKS, 20)
    stores.maintain(later_s=150)
    served = span(SERVER, {"http.request.method": "GET"})
    stores.send("traces", spans_of("cart", served, resource={"service.instance.id": "pod-1"}))
    assert _calls(stores) == {"pod-1": 1}


def test_the_workers_of_a_program_under_run_are_one_instance(stores: Stores) -> None:
    for pid in "78":
        resource = {"service.instance.id": _ONE, "ssg.instance": "10.0.0.1:80", "process.pid": pid}
        stores.send("traces", spans_of("cart", span(), resource=resource))
    assert _calls(stores) == {"10.0.0.1:80": 2}
