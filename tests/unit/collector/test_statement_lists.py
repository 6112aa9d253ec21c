"""Counted statements get their texts from spans, and add up with other senders'."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest
from support.telemetry import CLIENT, NOW_MS, Stores, calls, report, span, spans_of

from ssgovern.capabilities.telemetry import limits
from ssgovern.capabilities.telemetry import queries as q
from ssgovern.wire.pb import telemetry_pb2 as pb

DATABASE, AT_MS = "mysql@db:3306", NOW_MS - 60_000


@pytest.fixture
def stores(tmp_path: Path) -> Iterator[Stores]:
    with closing(Stores(tmp_path / "one")) as opened:
        yield opened


def _example(number: int, route: str, ms: int, at_ms: int = AT_MS) -> Any:
    return pb.ReportedSpan(
        trace_id=number.to_bytes(16),
        span_id=number.to_bytes(8),
        kind=CLIENT,
        start_us=1000 * at_ms,
        duration_us=1000 * ms,
        peer=DATABASE,
        route=route,
        attributes={"db.query.text": f"text of {route}", "ssg.kept": "example"},
    )


def test_every_counted_statement_finds_its_example(stores: Stores) -> None:
    """Neither many slower spans nor its age hide it. A statement without one shows its route."""
    seconds = {"A #1": [0.9], "B #2": [0.001] * 70, "C #3": [0.01] * 2}
    counted = [calls(DATABASE, some, AT_MS, route=route) for route, some in seconds.items()]
    examples = [_example(number, "A #1", number) for number in range(100, 220)]
    examples.append(_example(7, "B #2", 1, NOW_MS - 17 * 60_000))
    stores.send("report", report("web", calls=counted, spans=examples))
    found = stores.ask(q.StatementsQuery(caller="web")).statements
    assert [(row.statement, row.calls, row.trace_id[-2:]) for row in found] == [
        ("text of A #1", 1, f"{219:x}"),
        ("C #3", 2, ""),
        ("text of B #2", 70, "07"),
    ]
    [frequent] = stores.ask(q.StatementsQuery(order="frequent", top=1)).statements
    assert frequent.statement == "text of B #2"


def test_counted_calls_and_an_agents_spans_add_up(stores: Stores) -> None:
    """The literals that the agent has left in are not shown."""
    stores.send("report", report("web", calls=[calls(DATABASE, [0.01] * 5, AT_MS, route="A #1")]))
    place = {"db.system": "mysql", "server.address": "db", "server.port": 3306}
    texts = (f'select a from t where b = "{name}"' for name in ("ann", "bob"))
    sent = [span(CLIENT, {**place, "db.statement": text}, ms=50, at_ms=AT_MS) for text in texts]
    stores.send("traces", spans_of("shop", *sent))
    found = stores.ask(q.StatementsQuery(service=DATABASE)).statements
    assert [(row.statement, row.callers, row.calls) for row in found] == [
        ("select a from t where b = ?", ["shop"], 2),
        ("A #1", ["web"], 5),
    ]
    assert stores.ask(q.CallSeriesQuery(service=DATABASE)).series[0].total.calls == 7


def test_statements_leave_names_for_routes(stores: Stores, monkeypatch: pytest.MonkeyPatch) -> None:
    """A service with ever new statements still has its own routes counted by name."""
    monkeypatch.setattr(limits, "TELEMETRY_SERVICE_NAMES_MAX", 10)
    counted = [calls(DATABASE, [0.01], AT_MS, route=f"A #{number}") for number in range(20)]
    counted.append(calls("", [0.01], AT_MS, route="/buy", is_incoming=True))
    stores.send("report", report("web", calls=counted))
    assert len(stores.ask(q.StatementsQuery()).statements) == 5
    assert stores.ask(q.BreakdownQuery(service="web", by="route")).groups[0].name == "/buy"
