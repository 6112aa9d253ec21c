"""What SkyWalking's spans and ids mean here."""

from __future__ import annotations

from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st
from opentelemetry.proto.trace.v1.trace_pb2 import Span

from ssgovern.capabilities.telemetry.console.record_pages.records import trace_id_in
from ssgovern.capabilities.telemetry.queries import LogsQuery
from ssgovern.collector.ingest.conventions import call_of
from ssgovern.collector.skywalking.spans import spans_of
from ssgovern.sdk.telemetry.programs.entries import LogEntry
from ssgovern.sdk.telemetry.programs.fields import line_of
from ssgovern.wire.pb.skywalking_pb2 import SwSegment

JAVA_ID = "a" * 32 + ".57.17000000000000001"
EXIT, DATABASE, RPC, HTTP, QUEUE, CACHE = 1, 1, 2, 3, 4, 5


def translated(tags: dict[str, str], **fields: Any) -> Span:
    pairs = [{"key": key, "value": value} for key, value in tags.items()]
    only = SwSegment.Span(tags=pairs, **{"parent_id": -1, "layer": HTTP, **fields})
    [span] = spans_of(SwSegment(trace_id=JAVA_ID, segment_id="s", spans=[only]))
    return span


@pytest.mark.parametrize(
    ("tags", "is_error", "failed"),
    [
        ({"http.status_code": "404"}, True, False),
        ({"status_code": "429"}, True, False),
        ({"http.status_code": "308"}, True, False),
        ({"rpc.status_code": "NOT_FOUND"}, True, False),
        ({"rpc.status_code": "INTERNAL"}, True, True),
        ({"http.status_code": "200"}, True, True),
        ({"http.status_code": "503"}, False, True),
        ({}, True, True),
        ({}, False, False),
    ],
)
def test_the_status_wins_over_the_agents_mark(
    tags: dict[str, str], is_error: bool, failed: bool
) -> None:
    """A caller's mistake is no failure, on either side of the call."""
    for kind in (0, EXIT):
        assert bool(translated(tags, is_error=is_error, type=kind).status.code) == failed


@pytest.mark.parametrize(
    ("operation", "status", "method", "route"),
    [
        ("GET:/orders/{id}", "404", "GET", "/orders/{id}"),
        ("{POST}/orders", "200", "POST", "/orders"),
        ("/v2/orders/17/items/3?all=1", "200", "", "/v2/orders/{id}/items/{id}"),
        ("/users/0af76519-16cd-43dd-8448-eb211c80319c", "200", "", "/users/{id}"),
        ("GET:/wp-login.php", "404", "GET", ""),
    ],
)
def test_a_path_becomes_a_route(operation: str, status: str, method: str, route: str) -> None:
    """Ids and the paths of scanners do not become routes of their own."""
    span = translated({"http.status_code": status}, operation=operation)
    call = call_of(span.SerializeToString())
    assert (call.method, call.route) == (method, route)


@pytest.mark.parametrize(
    ("layer", "operation", "peer", "tags", "expected"),
    [
        (DATABASE, "", "db:3306,b:1", {"db.type": "Mysql", "db.statement": " select 1"},
         ("mysql@db:3306", "SELECT")),
        (DATABASE, "", "localhost:-1", {"db.type": "H2"}, ("h2@localhost", "")),
        (CACHE, "", "[::1]:6379", {"cache.type": "Redis", "cache.cmd": "get"},
         ("redis@[::1]:6379", "GET")),
        (QUEUE, "Kafka/paid/Producer", "k:9092", {"mq.topic": "paid"}, ("kafka", "paid")),
        (RPC, "Stock.take(int)", "10.0.0.1:20880", {}, ("10.0.0.1:20880", "/Stock.take(int)")),
        (HTTP, "/pay/1", "http://user:secret@pay:80/", {}, ("pay", "")),
    ],
)  # fmt: skip
def test_callees_are_named_as_with_opentelemetry(
    layer: int, operation: str, peer: str, tags: dict[str, str], expected: tuple[str, str]
) -> None:
    """Databases, caches and queues get the names by which the topology recognizes them."""
    span = translated(tags, type=EXIT, layer=layer, operation=operation, peer=peer)
    call = call_of(span.SerializeToString())
    assert (call.peer or call.address, call.route or call.method) == expected


def test_a_consumers_further_parents_are_links() -> None:
    """Only a parent in the same trace becomes the span's parent."""
    parents = [{"trace_id": trace_id, "segment_id": trace_id} for trace_id in ("b" * 32, JAVA_ID)]
    span = translated({}, layer=QUEUE, references=parents)
    assert span.kind == Span.SPAN_KIND_CONSUMER
    assert span.parent_span_id
    assert [link.trace_id for link in span.links] == [b"\xbb" * 16]
    assert translated({}, is_uncounted=True).kind == Span.SPAN_KIND_INTERNAL


def test_a_printed_id_is_the_same_trace_everywhere() -> None:
    """Spans, searches, the console and log files agree, and the conversion is fixed for good."""
    stored = translated({}).trace_id.hex()
    assert stored == "3ea43d75bf9cfc64753673a51fb3490d"
    assert LogsQuery(trace_id=JAVA_ID).trace_id == trace_id_in(f" TID: {JAVA_ID}") == stored
    assert stored in line_of(LogEntry(f"INFO [TID:{JAVA_ID}] paid", 1.0), 0.0, {})
    assert trace_id_in("1.2.3") == ""


@given(st.text(max_size=30), st.integers(-(2**63), 2**63 - 1), st.integers(0, 7), st.integers(0, 3))
def test_any_span_is_translated(text: str, time_ms: int, layer: int, kind: int) -> None:
    """No text or time raises an error, which would stop the collector."""
    tags = dict.fromkeys(("http.status_code", "db.statement", "rpc.status_code"), text)
    times = {"start_ms": time_ms, "end_ms": time_ms, "events": [{"time_ms": time_ms}]}
    span = translated(
        tags, operation=text, peer=text, layer=layer, type=kind, is_error=True, **times
    )
    assert len(span.span_id) == 8


def test_a_scheduled_job_is_a_call() -> None:
    """Regression: the failed runs of `@Scheduled` methods were neither calls nor errors."""
    mark, local = {"x-le": '{"logic-span":true}'}, {"type": 2, "layer": 0, "is_error": True}
    job = translated(mark, operation="SpringScheduled/Billing.run", **local)
    assert (job.kind, job.status.code) == (Span.SPAN_KIND_CONSUMER, 2)
    assert call_of(job.SerializeToString()).route == "SpringScheduled/Billing.run"
    assert translated(mark, parent_id=0, **local).kind == Span.SPAN_KIND_INTERNAL
    assert translated({}, **local).kind == Span.SPAN_KIND_INTERNAL
