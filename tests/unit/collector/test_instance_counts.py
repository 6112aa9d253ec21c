"""Calls are counted by instance, retried attempts too, and each call only once."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest
from support.telemetry import NOW_MS, Stores, calls, report, span, spans_of

from ssgovern.capabilities.telemetry import limits
from ssgovern.capabilities.telemetry import queries as q
from ssgovern.errors import InvalidArgumentError

AT_MS = NOW_MS - 20_000


@pytest.fixture
def stores(tmp_path: Path) -> Iterator[Stores]:
    with closing(Stores(tmp_path)) as opened:
        yield opened


def _groups(stores: Stores, by: Any, **fields: Any) -> dict[str, tuple[int, int]]:
    answer = stores.ask(q.BreakdownQuery(service="orders", by=by, top=2_000, **fields))
    return {group.name: (group.calls, group.errors) for group in answer.groups}


def _made(count: int, status_class: int = 2, at_ms: int = AT_MS, **fields: Any) -> Any:
    return calls("orders", [0.04] * count, at_ms, status_class=status_class, **fields)


def _served(count: int, status_class: int = 2, at_ms: int = AT_MS, **fields: Any) -> Any:
    fields |= {"is_incoming": True, "status_class": status_class}
    return calls("web", [0.002] * count, at_ms, **fields)


def test_spans_and_workers_count_against_their_instance(stores: Stores) -> None:
    """The workers of one server are one instance, and the counts outlive a roll-up."""
    for pid, status_class in ((7, 2), (8, 5)):
        served = [_served(3, status_class)]
        stores.send("report", report("orders", instance=f"a:80#{pid}", calls=served))
    assert _groups(stores, "instance") == {"a:80": (6, 3)}
    resource = {"service.instance.id": "pod-1", "service.version": "v3"}
    stores.send("traces", spans_of("pay", span(), span(status={"code": 2}), resource=resource))
    stores.maintain(later_s=9 * 3600)
    found = stores.ask(q.BreakdownQuery(by="instance", since="10h"), visible=["pay"]).groups
    assert [(row.service, row.name, row.version, row.calls, row.errors) for row in found] == [
        ("pay", "pod-1", "v3", 2, 1)
    ]
    assert _groups(stores, "instance", since="560m", until="530m") == {"a:80": (6, 3)}


def test_retried_attempts_count_against_version_and_instance(stores: Stores) -> None:
    """A version that fails every third attempt shows that, while its callers see no failure."""
    v1, v2 = {"version": "v1"}, {"version": "v2"}
    attempts = [_made(30, instance="a", **v1), _made(20, instance="b", **v2)]
    body = report(
        "web",
        calls=[_made(30, **v1), _made(20, **v2)],
        retried=[_made(10, 5, **v2)],
        attempts=[*attempts, _made(10, 5, instance="b", **v2)],
    )
    stores.send("report", body)
    assert _groups(stores, "version") == {"v1": (30, 0), "v2": (30, 10)}
    assert _groups(stores, "instance") == {"a": (30, 0), "b": (30, 10)}
    assert _groups(stores, "service", instance="b") == {"orders": (30, 10)}
    assert [(edge.calls, edge.errors) for edge in stores.ask(q.TopologyQuery()).edges] == [(50, 0)]
    with pytest.raises(InvalidArgumentError, match="by instance have no route"):
        _groups(stores, "route", instance="b")


def test_a_crashed_canary_is_seen_through_its_callers(stores: Stores) -> None:
    """It has few of the calls and reports nothing, and most callers do not report either."""
    stores.send("report", report("orders", instance="a#1", calls=[_served(900, version="v1")]))
    body = report(
        "web",
        calls=[_made(100, version="v1")],
        retried=[_made(5, 0, version="v2")],
        attempts=[_made(100, instance="a", version="v1"), _made(5, 0, instance="b", version="v2")],
    )
    stores.send("report", body)
    assert _groups(stores, "version") == {"v1": (900, 0), "v2": (5, 5)}
    assert _groups(stores, "instance") == {"a": (900, 0), "b": (5, 5)}


@pytest.mark.parametrize(
    ("method", "medians"), [("", {"a": 2, "b": 3000, "c": 40}), ("GET", dict.fromkeys("abc", 40))]
)
def test_an_instance_behind_a_proxy_shows_its_own_latency(
    stores: Stores, method: str, medians: dict[str, int]
) -> None:
    """A proxy, whose calls have no method, reports the same durations for every instance."""
    attempts = [_made(30, instance="a"), _made(10, 5, instance="b"), _made(5, 0, instance="c")]
    stores.send("report", report("edge", calls=[_made(45, method=method)], attempts=attempts))
    slow = calls("edge", [3.0] * 9, AT_MS, status_class=5, is_incoming=True)
    for name, served in (("a", _served(29)), ("b", slow), ("c", _served(1, 5))):
        stores.send("report", report("orders", instance=f"{name}#1", calls=[served]))
    assert _groups(stores, "instance") == {"a": (30, 0), "b": (10, 10), "c": (5, 5)}
    groups = stores.ask(q.BreakdownQuery(service="orders", by="instance")).groups
    assert {group.name: group.p50_ms for group in groups} == pytest.approx(medians, rel=0.03)


def test_many_instances_share_a_name_until_places_are_free(stores: Stores) -> None:
    """A failing instance is still named, no call is lost, and new pods replace idle ones."""
    most = limits.TELEMETRY_INSTANCES_MAX
    many = [_made(1, instance=f"pod-{n}") for n in range(900)]
    stores.send("report", report("web", attempts=many))
    stores.send("report", report("web", attempts=[_made(1, s, instance="bad") for s in (2, 5)]))
    found = _groups(stores, "instance")
    assert (len(found), found["(other)"], found["bad"]) == (most + 2, (900 - most, 0), (2, 1))
    stores.maintain(later_s=limits.TELEMETRY_INSTANCE_IDLE_S)
    stores.send("report", report("web", attempts=[_made(1, instance="new")]))
    assert _groups(stores, "instance")["new"] == (1, 0)


@pytest.mark.parametrize("outage_ms", [10_000, 300_000])
def test_an_outage_leaves_past_latency_alone(stores: Stores, outage_ms: int) -> None:
    """The callee's own latency stays, also next to the outage, whose failures are shown."""
    past_ms = NOW_MS - 400_000
    made = [_made(100, at_ms=past_ms), _made(30, 0, at_ms=past_ms + outage_ms)]
    stores.send("report", report("web", calls=made))
    stores.send("report", report("orders", calls=[_served(100, at_ms=past_ms)]))
    for until in ("395s", ""):
        [series] = stores.ask(q.CallSeriesQuery(service="orders", until=until)).series
        assert series.points[0].p50_ms == pytest.approx(2, rel=0.03)
    orders = stores.ask(q.ServiceCallsQuery()).services[0]
    for total in (series.total, orders):
        assert (total.calls, total.errors, round(total.p50_ms)) == (130, 30, 2)


@pytest.mark.parametrize("caller_sees", [True, False])
def test_a_marked_failure_is_an_error_unless_a_query_leaves_it_out(
    stores: Stores, caller_sees: bool
) -> None:
    """It counts once, also behind a caller that knows only the status."""
    served = [_served(6, version="v1"), _served(4, version="v1", is_marked=True)]
    stores.send("report", report("orders", instance="a#1", version="v1", calls=served))
    made = [(6, False), (4, caller_sees)]
    sent = [_made(n, version="v1", is_marked=mark) for n, mark in made]
    attempts = [_made(n, instance="a", version="v1", is_marked=mark) for n, mark in made]
    stores.send("report", report("web", calls=sent, attempts=attempts))
    assert _groups(stores, "status") == {"2xx": (6, 0), "marked": (4, 4)}
    for by, name in (("service", "orders"), ("version", "v1"), ("instance", "a")):
        assert _groups(stores, by) == {name: (10, 4)}
        plain = q.BreakdownQuery(service="orders", by=by).focused(has_marked=False)
        assert [(group.calls, group.errors) for group in stores.ask(plain).groups] == [(10, 0)]
