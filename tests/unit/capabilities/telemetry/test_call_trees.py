"""Spans are added up into call trees and slow statements, and a trace is folded and searched."""

from __future__ import annotations

import html
import re
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest
from support.telemetry import CLIENT, NOW_MS, SERVER, Stores, now_ms, span, spans_of
from test_telemetry_pages import StoredTelemetry, Visitor

from ssgovern.capabilities.telemetry import limits
from ssgovern.capabilities.telemetry import queries as q
from ssgovern.capabilities.telemetry.console.record_pages import folding
from ssgovern.capabilities.telemetry.console.record_pages.waterfall import waterfall

AT_MS = NOW_MS - 60_000
SQL = {"db.system": "mysql"}
KAFKA = {"messaging.system": "kafka", "messaging.destination.name": "paid"}


@pytest.fixture
def stores(tmp_path: Path) -> Iterator[Stores]:
    with closing(Stores(tmp_path / "one")) as opened:
        yield opened


def _child(parent: Any, kind: int, attributes: Any, start: int, ms: int, **fields: Any) -> Any:
    ids = {"trace_id": parent["trace_id"], "parent_span_id": parent["span_id"]}
    return span(kind, attributes, ms=ms, at_ms=AT_MS + start, **ids, **fields)


def _request(front: Stores, back: Stores, method: str = "POST", **failure: Any) -> Any:
    """Send a request of 100 ms: 60 in `orders`, with 3 statements, and 2 parallel calls of 20."""
    root = span(SERVER, {"http.route": "/buy", "http.method": method}, ms=100, at_ms=AT_MS)
    inner = _child(root, 1, {}, 0, 90)
    call = _child(inner, CLIENT, {"server.address": "10.0.0.1"}, 0, 60)
    pays = [_child(root, CLIENT, {"peer.service": "pay"}, 60, 20, **failure) for _ in range(2)]
    sent = _child(root, 4, KAFKA, 80, 5)
    front.send("traces", spans_of("web", root, inner, call, *pays, sent))
    served = _child(call, SERVER, {"http.route": "/o"}, 5_000, 55, name="GET /o")
    selects = [_child(served, CLIENT, SQL, 5_000 + 10 * n, 10, name="SELECT") for n in range(3)]
    back.send("traces", spans_of("orders", served, *selects))
    back.send("traces", spans_of("mail", _child(sent, 5, KAFKA, 900, 700)))
    return root


def test_a_call_tree_adds_up_hops_across_collectors(stores: Stores, tmp_path: Path) -> None:
    """Parallel calls count once, queued work not at all, and neither does a span kept as slow."""
    with closing(Stores(tmp_path / "other")) as other:
        _request(stores, other)
        failed = _request(stores, other, status={"code": 2})
        _request(stores, other, "GET")
        kept = {"http.route": "/buy", "http.method": "POST", "ssg.kept": "slow"}
        stores.send("traces", spans_of("web", span(SERVER, kept, ms=900)))
        query = q.CallTreeQuery(service="web", route="POST /buy")
        tree, limited = stores.ask(query, other), stores.ask(query, other, visible=["web"])
    assert tree.requests == 2
    assert [
        (
            hop.depth,
            hop.service,
            hop.route,
            hop.per_request,
            hop.errors,
            hop.share,
            hop.own_share,
            hop.is_queued,
        )
        for hop in tree.hops
    ] == [
        (0, "web", "POST /buy", 1, 0, 1, 0.15, False),
        (1, "orders", "GET /o", 1, 0, 0.6, 0.3, False),
        (2, "mysql", "SELECT", 3, 0, 0.3, 0.3, False),
        (1, "pay", "work", 2, 2, 0.2, 0.2, False),
        (1, "kafka", "paid", 1, 0, 0.05, 0.05, False),
        (2, "mail", "paid", 1, 0, 0, 0, True),
    ]
    assert tree.hops[3].trace_id == failed["trace_id"].hex()
    assert "mysql" not in {hop.service for hop in limited.hops}
    assert stores.ask(q.CallTreeQuery(service="web", route="/none")).hops == []


def test_spans_that_are_their_own_ancestors_end(stores: Stores) -> None:
    """A cycle of parents is followed once."""
    root = span(SERVER, at_ms=AT_MS)
    call = _child(root, CLIENT, SQL, 0, 5)
    stores.send("traces", spans_of("web", root | {"parent_span_id": call["span_id"]}, call))
    assert [hop.calls for hop in stores.ask(q.CallTreeQuery(service="web")).hops] == [1, 1]


def test_a_trace_is_folded_and_searched(stores: Stores) -> None:
    """A folded row counts what it hides, and a match keeps its ancestors."""
    root = _request(stores, stores, status={"code": 2})
    rows = waterfall(stores.ask(q.TraceQuery(trace_id=root["trace_id"].hex())).spans)
    [top] = folding.folded(rows, 1, "")
    assert (top.hidden, top.hides_failure) == (10, True)
    second = folding.folded(rows, 1, top.toggled)
    assert [row.hidden for row in second] == [0, 5, 0, 0, 1]
    assert folding.folded(rows, 1, second[0].toggled) == [top]
    found = folding.found(rows, "DB.system=mysql orders", failed=False)
    assert [row.is_match for row in found] == [False] * 4 + [True] * 3
    assert len(folding.found(rows, "", failed=True)) == 3


def test_pages_lead_to_the_tree_and_to_statements(
    stores: Stores, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A database gets statements instead of rules, and senders' text stays text."""

    async def send(_self: Any, _client: Any, question: bytes) -> bytes:
        return stores.answer(question)

    monkeypatch.setattr(StoredTelemetry, "send", send)
    monkeypatch.setattr(limits, "TELEMETRY_PAGE_WAIT_MS", 60_000)
    stores.now_ms = now_ms()
    root = span(SERVER, {"http.route": "/<b>"}, ms=900, at_ms=stores.now_ms - 40_000)
    below = {"trace_id": root["trace_id"], "parent_span_id": root["span_id"]}
    below["links"] = [{"trace_id": b"\x07" * 16, "span_id": b"\x08" * 8}]
    text = {"db.statement": "SELECT <b>"}
    slow = span(CLIENT, SQL | text, ms=800, at_ms=stores.now_ms - 40_000, **below)
    stores.send("traces", spans_of("web", root, slow))
    visitor = Visitor(stores)

    def follow(page: str, label: str) -> str:
        [*_, link] = re.findall(rf'href="(/[^"]*)"[^>]*>{label}<', page)
        return visitor.get(html.unescape(link))

    tree = follow(visitor.page("/services/default/web"), "Call tree")
    assert ("/&lt;b&gt;" in tree, "88.9%" in tree) == (True, True)
    database = follow(tree, "mysql")
    assert ("Statements are slow" in database, "Set a limit" in database) == (True, False)
    trace = follow(database, "SELECT &lt;b&gt;")
    assert re.search(rf"/traces/{'07' * 16}\?\S*span={'08' * 8}", trace)
    assert "+1<" in follow(trace, "▾")
    assert "SELECT" not in Visitor(stores, {"read": "*"}).page("/services/default/mysql")
