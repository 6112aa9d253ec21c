"""Each limit, breaker and switch counts its calls, and collectors keep those counts exactly."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest
from support.call_cores import Ruled
from support.telemetry import NOW_MS, Stores, report

from ssgovern.capabilities.telemetry import limits
from ssgovern.capabilities.telemetry.queries import RuleCountsQuery

AT_MS = NOW_MS - 20_000


@pytest.fixture
def stores(tmp_path: Path) -> Iterator[Stores]:
    with closing(Stores(tmp_path)) as opened:
        yield opened


def counted(passed: int, refused: int, **fields: Any) -> dict[str, Any]:
    source = "sentinel" if "resource" in fields else "sdk"
    return {"time_ms": AT_MS, "source": source, "passed": passed, "refused": refused, **fields}


def _totals(answer: Any) -> dict[tuple[str, str], tuple[int, int]]:
    return {
        (count.counted_by, count.rule or count.resource): count.total[1:3]
        for count in answer.counts
    }


def _decided(ruled: Ruled) -> dict[str, tuple[int, int]]:
    return {rule.partition("#")[2]: n for (_, rule, _), n in ruled.counts.drain_rules().items()}


# --- the SDK -------------------------------------------------------------------------------


def test_a_limit_counts_only_the_calls_that_it_matches() -> None:
    """Each side counts its own limits, and a drain starts again from zero."""
    ruled = Ruled(
        limit="{name: in, match: {path: /a}, rate: 2/h}, {name: out, at: caller, rate: 1/h}"
    )
    for path in ("/a", "/a", "/a", "/b"):
        ruled.admit(path=path).end(200)
        ruled.call()
    assert ruled.counts.drain_rules() == {
        ("orders", "orders.limit#in", False): (2, 1),
        ("orders", "orders.limit#out", True): (1, 3),
    }
    assert not ruled.counts.drain_rules()


def test_a_call_that_waits_counts_when_its_wait_ends() -> None:
    """It passes if it gets a place, is refused if it does not, and else is not counted."""
    ruled = Ruled(limit="{name: one, concurrency: 1, wait: 1s}")
    first, served, late, cancelled = (ruled.admit() for _ in range(4))
    first.end(200)
    served.resume()
    late.resume()
    cancelled.end(0)
    assert _decided(ruled) == {"one": (2, 1)}


@pytest.mark.parametrize("level", ["service", "method", "instance"])
def test_a_breaker_counts_the_calls_before_and_after_it_opens(level: str) -> None:
    """A breaker of instances refuses calls only when all are ejected."""
    every = ", never-more-than: 100%, fallback: f" * (level == "instance")
    rule = f"{{name: b, level: {level}, open-when: {{in-a-row: 2}}{every}}}"
    ruled = Ruled("a", breaker=rule)
    assert [ruled.call({"*": 500}) for _ in range(5)] == ["a"] * 2 + ["!breaker"] * 3
    assert _decided(ruled) == {"b": (2, 3)}


def test_the_counts_of_a_switch_outlive_it() -> None:
    """A switch that is on for less than one interval is still reported."""
    ruled = Ruled(switch="{name: rush, on: true}")
    assert ruled.call() == "!switch"
    ruled.publish()
    ruled.call()
    assert _decided(ruled) == {"rush": (0, 1)}


# --- collectors ----------------------------------------------------------------------------


def test_counts_add_up_over_processes_collectors_and_days(stores: Stores, tmp_path: Path) -> None:
    """Sums are exact at every resolution."""
    with closing(Stores(tmp_path / "other")) as other:
        for collector, at_ms in ((stores, AT_MS), (stores, AT_MS), (other, AT_MS - 60_000)):
            collector.send(
                "report", report("orders", rules=[counted(5, 2, rule="r", time_ms=at_ms)])
            )
        [found] = stores.ask(RuleCountsQuery(points=90), other).counts
        assert [point[1:3] for point in found.points] == [(5, 2), (10, 4)]
        for collector in (stores, other):
            collector.maintain(later_s=3 * 86_400)
        for since in ("4d", "30d"):
            found = stores.ask(RuleCountsQuery(since=since), other)
            assert _totals(found) == {("orders", "r"): (15, 6)}


def test_a_service_has_the_counts_of_its_callers_and_its_own_resources(stores: Stores) -> None:
    """A count is visible to the readers of either service."""
    rules = [counted(1, 1, rule="r", callee="orders"), counted(2, 2, rule="p", callee="pay")]
    stores.send("report", report("web", rules=rules))
    resources = [counted(3, 3, resource="/a"), counted(4, 4, resource="pay", callee="pay")]
    stores.send("report", report("orders", rules=resources))
    found = _totals(stores.ask(RuleCountsQuery(service="orders")))
    assert found == {("web", "r"): (1, 1), ("orders", "/a"): (3, 3), ("orders", "pay"): (4, 4)}
    found = _totals(stores.ask(RuleCountsQuery(service="orders", resources="/a|/b")))
    assert found.keys() == {("web", "r"), ("orders", "/a")}
    found = _totals(stores.ask(RuleCountsQuery(), visible=["pay"]))
    assert found.keys() == {("web", "p"), ("orders", "pay")}


def test_one_sender_cannot_use_up_the_names(stores: Stores) -> None:
    """The excess and implausible counts are reported as lost."""
    many = [counted(1, 0, resource=f"/{n}") for n in range(limits.TELEMETRY_SERVICE_NAMES_MAX + 3)]
    stores.send("report", report("web", rules=[*many, counted(1 << 63, 0, rule="r")]))
    stores.send("report", report("orders", rules=[counted(1, 0, rule="r")]))
    assert stores.losses() == {("samples", "cardinality"): 3, ("samples", "invalid"): 1}
    assert _totals(stores.ask(RuleCountsQuery(service="orders"))) == {("orders", "r"): (1, 0)}
