"""Telemetry for other systems: totals for Prometheus, forwarding, Jaeger's API, remote stores."""

from __future__ import annotations

import json
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest
from opentelemetry.proto.collector.logs.v1.logs_service_pb2 import ExportLogsServiceRequest
from opentelemetry.proto.collector.trace.v1.trace_service_pb2 import (
    ExportTraceServiceRequest,
    ExportTraceServiceResponse,
)
from prometheus_client.parser import text_string_to_metric_families
from pydantic import ValidationError
from support.certificates import Papers
from support.receivers import RecordingServer, recording
from support.record_stores import RecordStoreContract
from support.telemetry import CLIENT, NOW_MS, Stores, calls, now_ms, report, span, spans_of
from support.waiting import wait_until
from support.web import Site

from ssgovern.capabilities.telemetry import limits
from ssgovern.capabilities.telemetry import queries as q
from ssgovern.capabilities.telemetry.settings import TelemetrySettings
from ssgovern.collector.federation import encoded_answer
from ssgovern.collector.forwarding import OtlpForwarder
from ssgovern.collector.store.remote import RemoteSystem
from ssgovern.collector.store.victorialogs import VictoriaRecords, store_id
from ssgovern.collector.totals import RunningTotals
from ssgovern.errors import ConfigError, UnavailableError
from ssgovern.model import Reach, ServiceKey


class TestDuckRecords(RecordStoreContract):
    """The default store. `tests/compat` runs the same tests on a VictoriaLogs cluster."""


@pytest.fixture
def stores(tmp_path: Path) -> Iterator[Stores]:
    with closing(Stores(tmp_path)) as opened:
        yield opened


@pytest.fixture
def other() -> Iterator[RecordingServer]:
    with recording() as server:
        yield server


# --- totals --------------------------------------------------------------------------------


def scrape(stores: Stores, visible: Any = None) -> list[Any]:
    query = q.TotalsQuery(raw=True)
    text = encoded_answer(query, stores.ask(query, visible=visible)).decode()
    return [sample for family in text_string_to_metric_families(text) for sample in family.samples]


def total(samples: list[Any], name: str, **labels: str) -> float:
    named = (sample for sample in samples if sample.name == f"ssgovern_{name}")
    return float(sum(sample.value for sample in named if labels.items() <= sample.labels.items()))


def test_totals_count_each_call_once_in_exact_buckets(stores: Stores) -> None:
    """Totals ignore repeats, keep sides and namespaces apart, and show a reader only its own."""
    odd, seconds = 'a"b\\\nc', [1e-5, 0.124, 0.126, 0.9, 500]
    made = [calls(odd, seconds), calls(odd, [0.01], status_class=0)]
    body = report("web", calls=[*made, calls("", [0.5], is_incoming=True)])
    for encoded in (body, body, report("web", namespace="prod", calls=made)):
        stores.send("report", encoded)
    stores.send("traces", spans_of("bank", span(), span(span_id=b"short")))
    samples = scrape(stores)
    assert total(samples, "client_calls_total", service="web", callee=odd) == 6
    assert total(samples, "client_errors_total") == 1
    for bound, count in {"0.0009765625": 1, "0.125": 3, "1.0": 5, "64.0": 5, "+Inf": 6}.items():
        assert total(samples, "client_call_seconds_bucket", le=bound) == count
    assert total(samples, "client_call_seconds_sum") == pytest.approx(501.16, rel=0.022)
    assert total(samples, "server_calls_total", source="sdk") == 1
    assert total(samples, "server_calls_total", source="spans") == 1
    assert total(samples, "collector_losses_total", service="bank", why="invalid") == 1
    assert not [sample for sample in scrape(stores, ["w*"]) if "bank" in sample.labels.values()]
    assert not [sample for sample in scrape(stores, []) if sample.labels.get("service")]


def test_totals_are_bounded(stores: Stores, monkeypatch: pytest.MonkeyPatch) -> None:
    """Edges beyond the bound still count, never displace a service's own calls, and expire."""
    monkeypatch.setattr(limits, "TELEMETRY_TOTALS_MAX", 3)
    stores.writer.totals = RunningTotals()
    stores.send("report", report("a", calls=[calls(f"p{number}", [1]) for number in range(10)]))
    stores.send("report", report("z", calls=[calls("", [1], is_incoming=True)]))
    monkeypatch.setattr(limits, "TELEMETRY_EDGE_HISTOGRAMS_MAX", 1)
    samples = scrape(stores)
    assert total(samples, "client_calls_total", service="a", callee="(other)") == 8
    assert total(samples, "client_calls_total", service="a") == 10
    assert total(samples, "client_call_seconds_count") == 8
    assert total(samples, "server_call_seconds_count", service="z") == 1
    stores.maintain(3_600)
    assert not stores.ask(q.TotalsQuery()).calls


# --- forwarding ----------------------------------------------------------------------------


@pytest.fixture
def forwarding(tmp_path: Path, other: RecordingServer) -> Iterator[Stores]:
    (tmp_path / "headers").write_bytes("# ours\r\nAuthorization: Bearer x\r\n".encode("utf-16"))
    receiver = RemoteSystem(f"{other.url}/otlp", str(tmp_path / "headers"))
    forwarder = OtlpForwarder(receiver, ("traces", "logs"), pauses_s=(0, 0))
    with closing(Stores(tmp_path, forwarder=forwarder)) as opened:
        yield opened


def unforwarded(stores: Stores) -> int:
    stores.maintain()
    return stores.losses().get(("spans", "unforwarded"), 0)


def test_what_is_accepted_is_forwarded_once(forwarding: Stores, other: RecordingServer) -> None:
    """OTLP goes on unchanged and reports as OTLP, without repeats or services that were denied."""
    body = spans_of("a", span())
    forwarding.send("traces", body, namespace="prod")
    forwarding.send("traces", body, namespace="prod")
    mixed = spans_of("mine", span()) + spans_of("bank", span())
    forwarding.send("traces", mixed, writable=Reach([ServiceKey("*", "*", "mine")]))
    forwarding.free_bytes = 200 << 20
    line = {"time_us": NOW_MS * 1000, "severity": 17, "body": "no", "trace_id": b"\xff" * 16}
    assert forwarding.send("report", report("b", logs=[line])).dropped == {"storage": 1}
    wait_until(lambda: len(other.received) == 3, lambda: other.received)
    first, second, third = other.received
    assert (first.path, first.body) == ("/otlp/v1/traces", body)
    assert (first.headers["authorization"], first.headers["ssg-namespace"]) == ("Bearer x", "prod")
    assert len(ExportTraceServiceRequest.FromString(second.body).resource_spans) == 1
    assert b"bank" not in second.body
    [logs] = ExportLogsServiceRequest.FromString(third.body).resource_logs
    [record] = logs.scope_logs[0].log_records
    assert (record.body.string_value, record.severity_text) == ("no", "ERROR")
    assert (record.trace_id, record.time_unix_nano) == (line["trace_id"], NOW_MS * 10**6)


@pytest.mark.parametrize("writable", [None, Reach([ServiceKey("*", "*", "mine")])])
def test_forwarded_spans_lose_their_secrets_and_nothing_else(
    forwarding: Stores, other: RecordingServer, writable: Reach | None
) -> None:
    """This holds for a whole request, and for the part of one that its sender may write."""
    secrets = {"url.full": "http://a/b?key=hunter22", "http.request.header.cookie": "hunter22"}
    sent = ExportTraceServiceRequest.FromString(
        spans_of("mine", span(2, secrets), span()) + spans_of("bank", span(2, secrets))
    )
    if writable is None:
        sent.resource_spans[0].scope_spans[0].scope.name = "library"
    forwarding.send("traces", body := sent.SerializeToString(), writable=writable)
    wait_until(lambda: other.received, lambda: other.received)
    expected = ExportTraceServiceRequest.FromString(body.replace(b"hunter22", b"REDACTED"))
    received = ExportTraceServiceRequest.FromString(other.received[0].body)
    assert received.resource_spans[:] == expected.resource_spans[: 1 if writable else 2]


def test_a_refused_request_is_retried_or_counted(
    forwarding: Stores, other: RecordingServer
) -> None:
    """Temporary refusals are retried a few times; final and partial ones are counted."""
    partly = ExportTraceServiceResponse(partial_success={"rejected_spans": 1}).SerializeToString()
    lost = 0
    for replies, loses in [
        ([(503, b""), (429, b""), (200, partly)], 1),
        ([(503, b"")] * 3, 2),
        ([(404, b"no\x1b such path")], 2),
    ]:
        other.replies += replies
        forwarding.send("traces", spans_of("a", span(), span()))
        lost += loses
        wait_until(lambda lost=lost: unforwarded(forwarding) == lost, forwarding.losses)  # type: ignore[misc]
        assert not other.replies
    assert "answered 404 no such path" in forwarding.writer.problem


def test_a_hung_receiver_does_not_hold_up_storing(
    forwarding: Stores, other: RecordingServer, monkeypatch: pytest.MonkeyPatch
) -> None:
    """While the receiver hangs all is stored, and each span is later forwarded or counted."""
    monkeypatch.setattr(limits, "TELEMETRY_FORWARD_BYTES_MAX", 500)
    other.is_open.clear()
    for _ in range(12):
        assert not forwarding.send("traces", spans_of("a", span())).dropped
    lost = unforwarded(forwarding)
    assert 0 < lost < 12
    other.is_open.set()
    wait_until(
        lambda: sum(message.body.count(b"work") for message in other.received) == 12 - lost, list
    )
    assert len(other.received) <= 2


# --- settings and a remote store -----------------------------------------------------------


@pytest.mark.parametrize(
    "url",
    ["127.0.0.1:4318", "ftp://127.0.0.1", "http://u:p@127.0.0.1", "http://127.0.0.1/v1/traces"],
)
def test_a_wrong_url_is_refused(url: str) -> None:
    """A URL without HTTP's scheme, with a password or with a signal's path is not accepted."""
    with pytest.raises(ValidationError):
        TelemetrySettings(forward_url=url)


def test_a_wrong_file_of_headers_is_refused_without_showing_it(tmp_path: Path) -> None:
    """The error names the line, and not the secret in it."""
    (tmp_path / "headers").write_text("\nBearer s3cret\n")
    with pytest.raises(ConfigError, match="line 2") as raised:
        RemoteSystem("http://127.0.0.1", str(tmp_path / "headers"))
    assert "s3cret" not in str(raised.value)


def test_https_is_verified_and_its_connection_reused(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Nothing is sent to a certificate of an unknown CA; `SSL_CERT_FILE` makes the CA known."""
    papers, body = Papers(tmp_path), bytes(range(256)) * 1024
    with recording(papers.listening()) as server:
        with pytest.raises(UnavailableError, match="certificate verify failed"):
            RemoteSystem(server.url).post("/v1/traces", body, {}, 60, 0)
        monkeypatch.setenv("SSL_CERT_FILE", str(papers.ca))
        server.replies += [(200, body)] * 2
        with closing(RemoteSystem(server.url)) as remote:
            monkeypatch.setattr("ssgovern.collector.store.remote._IDLE_S", 600)
            for _ in range(2):
                assert remote.post("/v1/traces", body, {}, 60, len(body)).body == body
    first, second = server.received
    assert (first.body, first.client_port) == (body, second.client_port)


def test_a_failing_remote_store_costs_only_records(tmp_path: Path, other: RecordingServer) -> None:
    """Spans are counted as lost while their calls are kept, and a strange answer is an error."""
    remote = RemoteSystem(other.url)
    assert store_id(remote, "127.0.0.1") != store_id(remote, "127.0.0.2")
    with closing(Stores(tmp_path, records=VictoriaRecords(remote, tmp_path, now_ms))) as stores:
        other.replies += [(500, b"full"), (200, b"<html>"), (200, b"[]\n"), (200, b"{}\n")]
        assert stores.send("traces", spans_of("a", span())).dropped == {"storage": 1}
        assert "answered 500 full" in stores.writer.problem
        assert stores.ask(q.ServiceCallsQuery()).services[0].calls == 1
        for _ in range(3):
            with pytest.raises(UnavailableError, match="not understood"):
                stores.ask(q.TracesQuery())


# --- Jaeger's API --------------------------------------------------------------------------


def test_grafanas_requests_are_answered(stores: Stores, monkeypatch: pytest.MonkeyPatch) -> None:
    """The requests of Grafana's Jaeger data source find services, spans, traces and edges."""
    stores.now_ms = at_ms = now_ms() - 1000
    monkeypatch.setattr("support.telemetry.sample_stores", lambda: stores)
    call = span(CLIENT, {"peer.service": "a/b"}, ms=1500, at_ms=at_ms, name="GET")
    ids = {"trace_id": call["trace_id"], "parent_span_id": call["span_id"]}
    served = span(at_ms=at_ms + 1, status={"code": 2}, events=[{"name": "exception"}], **ids)
    served["links"] = [{"trace_id": b"\x01" * 16, "span_id": b"\x02" * 8}]
    stores.send("traces", spans_of("web", call) + spans_of("a/b", served), namespace="prod")
    site = Site()

    def get(path: str) -> Any:
        answer = site.ask(f"/api/{path}", headers={"ssg-namespace": "prod"})
        return answer.json()["data"] if answer.status_code == 200 else answer.status_code

    assert site.ask("/api/services").json() == {"data": []}
    assert get("services") == ["a/b", "web"]
    assert get("services/a%2Fb/operations") == ["work"]
    during = f"start={(at_ms - 60_000) * 1000}&end={(at_ms + 500) * 1000}&lookback=custom"
    [trace] = get(f"traces?service=web&operation=GET&minDuration=1s400ms&limit=500&{during}")
    assert get(f"traces/{call['trace_id'].hex().lstrip('0')}") == [trace]
    # Grafana's frontend sends the range of a trace in microseconds, and its backend does not.
    for unit in (1000, 1):
        by_id = f"traces/{trace['traceID']}?start={(at_ms - 60_000) * unit}"
        assert get(f"{by_id}&end={(at_ms + 500) * unit}") == [trace]
    root, child = trace["spans"]
    assert (root["startTime"], root["duration"]) == (at_ms * 1000, 1_500_000)
    assert child["references"] == [
        {"refType": "CHILD_OF", "traceID": trace["traceID"], "spanID": root["spanID"]},
        {"refType": "FOLLOWS_FROM", "traceID": "01" * 16, "spanID": "02" * 8},
    ]
    assert trace["processes"][child["processID"]]["serviceName"] == "a/b"
    assert {"key": "error", "type": "bool", "value": True} in child["tags"]
    assert child["logs"][0]["fields"][0]["value"] == "exception"
    failed = json.dumps({"error": "true"})
    assert get(f"traces?service=a/b&tags={failed}") == [trace]
    assert get(f"traces?service=web&tags={failed}") == get("traces?minDuration=1.6s") == []
    assert get(f"dependencies?endTs={at_ms + 9000}&lookback=3600000") == [
        {"parent": "web", "child": "a/b", "callCount": 1}
    ]
    for wrong in ('tags={"x":"1"}', 'tags={"ssg.lane":[]}', "tags=[", "minDuration=5", "start=-1"):
        assert get(f"traces?{wrong}") == 400, wrong
    assert (get("traces/xyz"), get("traces/ffffffff")) == (400, 404)
