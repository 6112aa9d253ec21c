"""Calls without a response count by the SDK's rule, whoever reports them.

The spans in unanswered/ are what real senders emitted. The script that records them is
tests/compat/harness/record_unanswered.py.
"""

from __future__ import annotations

import json
from collections import Counter
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest
from google.protobuf.json_format import ParseDict
from opentelemetry.proto.collector.trace.v1.trace_service_pb2 import ExportTraceServiceRequest
from opentelemetry.proto.trace.v1.trace_pb2 import Span
from support.telemetry import NOW_MS, SERVER, Stores, calls, report, span, spans_of

from ssgovern.capabilities.telemetry import queries as q
from ssgovern.collector.ingest.addresses import AddressBook
from ssgovern.collector.ingest.deliveries import TelemetryDelivery, batch_of
from ssgovern.collector.skywalking.spans import spans_of as translated
from ssgovern.sdk.calls.records.counts import ABANDONED
from ssgovern.wire.pb.skywalking_pb2 import SwSegment

_RECORDINGS = Path(__file__).with_name("unanswered")
_REPEATS = 20
_SITUATIONS = "answered", "timed out", "reset by the callee", "left during a call", "left"
_EXPECTED = {
    "java-servlets": ("ok ok", "5xx none", "5xx none", "5xx none", "ok"),
    "java-webflux": ("ok ok", "5xx left", "5xx none", "left left", "left"),
    "java-gateway": ("ok ok", "5xx left", "5xx none", "left left"),
    "java-dubbo": ("ok ok", "ok none", "ok none"),
    "go": ("ok ok", "5xx none", "5xx none", "5xx left", "ok"),
    "node": ("ok ok", "5xx left", "5xx none", "ok none", "ok"),
    "skywalking-node": ("ok ok", "5xx none", "5xx none", "ok none", "ok"),
    "skywalking-python": ("ok ok", "5xx none", "5xx none", "5xx none", "ok"),
}
"""For each of `_SITUATIONS`, the outcome of the served call, and then of the call that it made.

A served call is `ok` although its caller has left if the span claims a status of 200.
"""
_CLASSES = {
    "ok": {2: _REPEATS},
    "5xx": {5: _REPEATS},
    "none": {0: _REPEATS},
    "left": {4: 3, 0: _REPEATS - 3},
}


def _recorded(sender: str) -> dict[str, bytes]:
    """Return a request for each situation, which has happened `_REPEATS` times."""
    scopes: dict[str, dict[str, list[Span]]] = {}
    for line in map(json.loads, (_RECORDINGS / f"{sender}.jsonl").read_text().splitlines()):
        spans = [ParseDict(line["span"], Span())] if "span" in line else []
        spans += translated(ParseDict(line.get("segment", {}), SwSegment()))
        of_situation = scopes.setdefault(line["situation"], {})
        of_situation.setdefault(line.get("scope", ""), []).extend(spans * _REPEATS)
    requests = {}
    for situation, some in scopes.items():
        groups = [{"scope": {"name": name}, "spans": spans} for name, spans in some.items()]
        request = ExportTraceServiceRequest(resource_spans=[{"scope_spans": groups}])
        requests[situation] = request.SerializeToString()
    return requests


# Protobuf's JSON parser reads the recordings' standard Base64 with Python's URL-safe decoder.
@pytest.mark.filterwarnings("ignore:invalid character:FutureWarning:google.protobuf.json_format")
@pytest.mark.parametrize("sender", _EXPECTED)
def test_recorded_spans(sender: str) -> None:
    """A caller that resets its connection counts like one that closes it."""
    expected = dict(zip(_SITUATIONS, _EXPECTED[sender], strict=False))
    recorded = _recorded(sender)
    assert expected.keys() <= recorded.keys()
    for situation, body in recorded.items():
        batch = batch_of(TelemetryDelivery("traces", body), body, AddressBook(), NOW_MS)
        by_view: dict[int, Counter[int]] = {}
        for (*_, status_class, _, _, view), histogram in batch.calls.items():
            by_view.setdefault(view, Counter())[status_class] += sum(histogram.values())
        outcomes = expected.get(situation) or expected["left"]
        found = [by_view[view] for view in sorted(by_view, reverse=True)]
        assert found == [_CLASSES[part] for part in outcomes.split()], situation


@pytest.fixture
def stores(tmp_path: Path) -> Iterator[Stores]:
    with closing(Stores(tmp_path)) as opened:
        yield opened


def _statuses(stores: Stores, **fields: Any) -> dict[str, int]:
    found = stores.ask(q.BreakdownQuery(service="edge", by="status", **fields))
    return {group.name: group.calls for group in found.groups}


def test_impatient_callers_fail_only_once_the_answers_stop(stores: Stores) -> None:
    """The rule remembers a process from one request to the next."""
    get = {"http.request.method": "GET"}
    left = [span(SERVER, get | {"error.type": "_OTHER"}, ms=200) for _ in range(10)]
    stores.send("traces", spans_of("edge", *left, span(SERVER, get)))
    assert _statuses(stores) == {"2xx": 1, "4xx": 10}
    for abandoned in left:
        stores.send("traces", spans_of("edge", abandoned))
    assert _statuses(stores) == {"2xx": 1, "4xx": 16, "none": 4}
    assert len(stores.ask(q.TracesQuery(failed=True)).traces) == 10


def test_the_starters_abandoned_calls_are_settled(stores: Stores) -> None:
    """The calls to a version have the failures of its instances."""
    hung = calls("edge", [5.0] * 20, NOW_MS - 1000, status_class=ABANDONED)
    tried = calls("edge", [5.0] * 20, NOW_MS - 1000, status_class=ABANDONED, instance="a")
    stores.send("report", report("web", calls=[hung], attempts=[tried]))
    assert _statuses(stores) == {"4xx": 3, "none": 17}
    [instance] = stores.ask(q.BreakdownQuery(service="edge", by="instance")).groups
    assert (instance.name, instance.calls, instance.errors) == ("a", 20, 17)
