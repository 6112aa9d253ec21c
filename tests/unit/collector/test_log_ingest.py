"""However a line arrives by OTLP, its level, its order and both ends of its stack trace survive."""

from __future__ import annotations

import json
from collections.abc import Iterator
from contextlib import closing
from typing import Any

import pytest
from google.protobuf.json_format import MessageToDict
from opentelemetry.proto.collector.logs.v1.logs_service_pb2 import ExportLogsServiceRequest
from support.telemetry import NOW_MS, Stores, key_values, report, span, spans_of

from ssgovern.capabilities.telemetry import queries as q
from ssgovern.errors import InvalidArgumentError

AT_NS = (NOW_MS - 1000) * 10**6
FRAMES = "\tat org.shop.Filter.doFilter(Filter.java:1)\n" * 900
STACK = f"a.ServletException: failed\n{FRAMES}Caused by: a.SqlError: no pool\n{FRAMES}\tat last"


@pytest.fixture(scope="module")
def stores(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Stores]:
    with closing(Stores(tmp_path_factory.mktemp("stores"))) as opened:
        yield opened


def record(body: str, attributes: Any = (), **fields: Any) -> dict[str, Any]:
    given = {"body": {"string_value": body}, "attributes": key_values(dict(attributes))}
    return {**given, "time_unix_nano": AT_NS, **fields}


def request(service: str, *scopes: list[dict[str, Any]]) -> ExportLogsServiceRequest:
    resource = {"attributes": key_values({"service.name": service})}
    group = {"resource": resource, "scope_logs": [{"log_records": scope} for scope in scopes]}
    return ExportLogsServiceRequest(resource_logs=[group])


def lines(stores: Stores, service: str) -> list[Any]:
    return list(reversed(stores.ask(q.LogsQuery(service=service)).logs))


@pytest.mark.parametrize("form", ["protobuf", "json"])
def test_a_bad_byte_costs_only_itself(stores: Stores, form: str) -> None:
    """GBK is read, and other bytes are replaced, in bodies and in attributes."""
    sent = request(form, [record("好"), record("GBK!"), record("a~b" * 50, {"k": "好~"})])
    body = sent.SerializeToString()
    if form == "json":
        body = json.dumps(MessageToDict(sent), ensure_ascii=False).encode()
    body = body.replace(b"GBK!", "订单".encode("gbk")).replace(b"~", b"\xff")
    stores.send("logs", body, is_json=form == "json")
    found = lines(stores, form)
    assert [line.body for line in found] == ["好", "订单", "a\ufffdb" * 50]
    assert found[2].attributes == {"k": "好\ufffd"}
    with pytest.raises(InvalidArgumentError):
        stores.send("logs", body[:-3], is_json=form == "json")


def test_a_span_keeps_its_stack_trace_beside_large_attributes_and_a_bad_byte(
    stores: Stores,
) -> None:
    """Spans are repaired like logs, and attributes leave room for the exception."""
    event = {"name": "exception", "attributes": key_values({"exception.stacktrace": STACK})}
    sent = span(2, {f"k{n}": "x" * 3000 for n in range(20)}, name="BAD!", events=[event])
    stores.send("traces", spans_of("a", sent).replace(b"BAD!", b"BAD\xff"))
    [kept] = stores.ask(q.TraceQuery(trace_id=sent["trace_id"].hex())).spans
    assert kept.name == "BAD\ufffd"
    assert "no pool" in kept.events[0].attributes["exception.stacktrace"]


def test_a_long_stack_trace_keeps_its_ends_and_gives_its_type(stores: Stores) -> None:
    """In a body or after many other attributes, the first line, the cause and the end are kept."""
    many = {f"k{n}": "x" * 3000 for n in range(20)} | {"exception.stacktrace": STACK}
    stores.send("logs", request("long", [record(STACK), record("", many)]).SerializeToString())
    first, second = lines(stores, "long")
    assert first.body == second.attributes["exception.stacktrace"]
    assert first.body.startswith("a.ServletException: failed\n")
    assert "Caused by: a.SqlError: no pool" in first.body
    assert first.body.endswith("\tat last")
    for line in (first, second):
        assert (line.level, line.attributes["exception.type"]) == ("error", "a.ServletException")


def test_a_level_is_found_wherever_it_is(stores: Stores) -> None:
    """The number counts first, then the level's text, a field, and the line's own words."""
    sent = [
        ("debug", record("ERROR", severity_number=5, severity_text="fatal")),
        ("fatal", record("", severity_text="EMERG")),
        ("error", record("", severity_text=" E")),
        ("debug", record("", severity_text="FINE")),
        ("warning", record("ERROR", {"level": 40})),
        ("warning", record("\x1b[33mWARN\x1b[0m low")),
        ("info", record("no error")),
    ]
    stores.send("logs", request("levels", [line for _, line in sent]).SerializeToString())
    found = lines(stores, "levels")
    assert [line.level for line in found] == [level for level, _ in sent]
    assert found[5].body == "WARN low"


def test_lines_of_one_millisecond_keep_their_order(stores: Stores) -> None:
    """The order survives a request's grouping by logger, and the ends of requests and reports."""
    for first in range(0, 24, 4):
        times = [AT_NS + (first + n + 2) // 4 * 10**6 for n in range(4)]
        some = [
            record(str(first + n), time_unix_nano=ns, observed_time_unix_nano=ns + first + n)
            for n, ns in enumerate(times)
        ]
        body = request("otlp", some[1::2], some[::2]).SerializeToString()
        assert [stores.send("logs", body).is_repeat for _ in "12"] == [False, True]
        logs = [{"body": str(first + n), "time_us": AT_NS // 1000} for n in range(4)]
        stores.send("report", report("sdk", reporter=b"r" * 16, sequence=first + 1, logs=logs))
    for service in ("otlp", "sdk"):
        assert [int(line.body) for line in lines(stores, service)] == list(range(24))


def test_a_millisecond_that_spans_many_requests_keeps_its_order(stores: Stores) -> None:
    """A sender without batching makes a request for each line, and they may arrive in any order."""
    for number in (index * 7 % 12 for index in range(12)):
        seen_ns = AT_NS + number * 50_000
        line = record(str(number), time_unix_nano=AT_NS, observed_time_unix_nano=seen_ns)
        stores.send("logs", request("single", [line]).SerializeToString())
    assert [int(entry.body) for entry in lines(stores, "single")] == list(range(12))


def test_requests_whose_times_are_all_equal_keep_the_order_of_arrival(stores: Stores) -> None:
    """A repeat of an earlier request neither adds a line nor moves one."""
    for number in (*range(12), 3):
        pair = [record(str(2 * number + offset), time_unix_nano=AT_NS) for offset in (0, 1)]
        stores.send("logs", request("equal", pair).SerializeToString())
    assert [int(line.body) for line in lines(stores, "equal")] == list(range(24))


def test_a_search_finds_the_newest_lines_wherever_they_are_stored(
    stores: Stores, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Reading a file's last rows first hides no line that arrived out of order."""
    monkeypatch.setattr("ssgovern.collector.store.segments._STRETCH_ROWS", (4, 16))
    numbers = [index * 7 % 50 for index in range(50)]
    logs = [{"body": f"mixed {number}", "time_us": AT_NS // 1000 + number} for number in numbers]
    stores.send("report", report("mixed", logs=logs))
    for limit in (2, 50):
        found = stores.ask(q.LogsQuery(text="mixed", limit=limit)).logs
        assert [line.body for line in found] == [f"mixed {49 - n}" for n in range(limit)]
