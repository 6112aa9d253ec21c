"""What a failed call is: in spans, across views, and among the calls that callers abandon."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from contextlib import closing
from math import floor, log2
from pathlib import Path
from typing import Any

import pytest
from support.call_cores import Ruled
from support.telemetry import CLIENT, NOW_MS, SERVER, Stores, calls, report, span, spans_of

from ssgovern.capabilities.telemetry import queries as q
from ssgovern.sdk.calls.records.counts import ABANDONED
from ssgovern.sdk.calls.records.state import state_of
from ssgovern.sdk.telemetry.abandoned import AbandonedCalls
from ssgovern.sdk.telemetry.messages import CallKind, standing_of

AT_MS = NOW_MS - 20_000
_FAILED = {"code": 2}
_STATUS = "http.response.status_code"


@pytest.fixture
def stores(tmp_path: Path) -> Iterator[Stores]:
    with closing(Stores(tmp_path)) as opened:
        yield opened


@pytest.mark.parametrize(
    ("kind", "attributes", "name", "errors"),
    [
        (SERVER, {_STATUS: 200}, "GET", 1),
        (SERVER, {_STATUS: 200, "error.type": "java.sql.SQLException"}, "GET", 1),
        (SERVER, {_STATUS: 200, "error.type": "org.apache.ClientAbortException"}, "GET", 0),
        (CLIENT, {_STATUS: 200, "peer.service": "pay"}, "GET", 1),
        (CLIENT, {_STATUS: 404, "peer.service": "pay"}, "GET", 0),
        (CLIENT, {"db.system": "redis", "db.operation": "CLIENT"}, "CLIENT", 0),
        (CLIENT, {"db.system": "redis"}, "CLIENT SETINFO", 0),
        (CLIENT, {"db.system.name": "redis"}, "client setinfo", 0),
        (CLIENT, {"db.system": "redis"}, "HELLO", 0),
        (CLIENT, {"db.system": "redis"}, "GET", 1),
        (CLIENT, {"db.system": "mysql"}, "CLIENT", 1),
    ],
)
def test_a_failed_span_is_a_failed_call_but_for_streams_and_probes(
    stores: Stores, kind: int, attributes: Any, name: str, errors: int
) -> None:
    stores.send("traces", spans_of("orders", span(kind, attributes, name=name, status=_FAILED)))
    found = stores.ask(q.ServiceCallsQuery()).services
    assert [(point.calls, point.errors) for point in found if point.calls] == [(1, errors)]
    signs = [sign.sign for sign in stores.ask(q.SignsQuery()).signs]
    assert signs.count("dependencies") == errors * (kind == CLIENT)


@pytest.mark.parametrize("spans", [100, 10])
@pytest.mark.parametrize("by", ["service", "version", "instance"])
def test_failed_spans_show_though_the_gateway_saw_status_200(
    stores: Stores, by: Any, spans: int
) -> None:
    """Each call still counts once, also if the spans are a sample."""
    good = [
        calls("orders", [0.01] * 100, AT_MS, version=version, instance=version)
        for version in ("v1", "v2")
    ]
    stores.send("report", report("gateway", calls=good, attempts=good))
    for version, status in (("v1", {}), ("v2", _FAILED)):
        made = [span(SERVER, {_STATUS: 200}, at_ms=AT_MS, status=status) for _ in range(spans)]
        resource = {"service.version": version, "service.instance.id": version}
        stores.send("traces", spans_of("orders", *made, resource=resource))
    groups = stores.ask(q.BreakdownQuery(service="orders", by=by)).groups
    wanted = {"orders": (200, spans)} if by == "service" else {"v1": (100, 0), "v2": (100, spans)}
    assert {group.name: (group.calls, group.errors) for group in groups} == wanted


def settle(core: AbandonedCalls, answered: int, *left_s: float, others: int = 0) -> int:
    """Return the failures of an interval at one instance, which its version must show too."""

    def cells(*seconds: float) -> dict[int, int]:
        return dict(Counter(floor(16 * log2(second)) for second in seconds))

    call = CallKind(False, "orders", "", "", 2, "", "v2")
    attempt = call._replace(part="attempts", instance="a")
    given = [
        (call, cells(*[0.1] * (answered + others))),
        (attempt, cells(*[0.1] * answered)),
        (attempt._replace(instance="b"), cells(*[0.1] * others)),
        *(
            (call_kind._replace(status_class=ABANDONED), cells(*left_s))
            for call_kind in (call, attempt)
        ),
    ]
    found = Counter[tuple[str, int]]()
    for kind, some in core.settled([entry for entry in given if entry[1]]):
        found[kind.part, kind.status_class] += sum(some.values())
    assert found["calls", 0] + found["calls", 4] == len(left_s)
    assert found["calls", 0] == found["attempts", 0]
    return found["calls", 0]


def test_impatient_users_and_a_few_long_polls_are_excused() -> None:
    core = AbandonedCalls()
    assert [settle(core, 100, *[0.05] * 40, *[25.0] * 5) for _ in range(20)] == [0] * 20


def test_calls_that_hang_are_failures_beyond_the_first_few() -> None:
    """That holds at one instance among busy ones, at a low rate, and for hasty callers."""
    assert settle(AbandonedCalls(), 0, *[2.0] * 20, others=1_000) == 17
    assert settle(AbandonedCalls(), 80, *[2.0] * 20) == 13
    assert settle(AbandonedCalls(), 0, *[0.3] * 20) == 17
    core = AbandonedCalls()
    assert [settle(core, 0, 8.0) for _ in range(5)] == [0, 0, 0, 1, 1]


def test_the_sdk_tells_an_abandoned_call_from_a_closed_stream_and_a_time_out() -> None:
    classes = []
    for end in ("cancelled", "closed", "timeout"):
        call = (ruled := Ruled("a")).begin()
        ruled.now_s += 5
        call.failed("timeout") if end == "timeout" else getattr(call, end)()
        call.end()
        [series], [attempt] = ruled.counts.drain(), ruled.counts.drain_attempts()
        classes.append((series.status_class, attempt[4]))
    assert classes == [(ABANDONED, ABANDONED), (4, 4), (0, 0)]


def test_a_caller_reports_ejected_instances_and_calls_that_wait() -> None:
    """A stream that has begun does not wait, and an ejection ends when its probe is due."""

    def standing() -> list[tuple[str, str, int]]:
        called = state_of([ruled.target], [], ruled.now_s).called
        found = standing_of(called, ruled.counts.drain_attempts())
        return [(kind.part, kind.instance, cells[0]) for kind, cells in found]

    ruled = Ruled("ab")
    for _ in range(40):
        ruled.call({"a": 500})
    _, stream = ruled.begin(), ruled.begin()
    stream.streams()
    assert standing() == [("ejected", "a", 1)]
    ruled.now_s += 10
    assert standing() == [("waiting", "b", 1)]
