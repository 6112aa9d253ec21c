"""Which changes an alarm's page takes for likely, and where it draws the threshold."""

from __future__ import annotations

from typing import Any

import pytest

from ssgovern.capabilities.telemetry.alarms.wording import amount_text, threshold_in
from ssgovern.capabilities.telemetry.answers import CallGraph
from ssgovern.capabilities.telemetry.changes import ranking
from ssgovern.capabilities.telemetry.changes.bodies import SystemChange
from ssgovern.capabilities.telemetry.console import formats
from ssgovern.capabilities.telemetry.console.addresses import TimeWindow
from ssgovern.capabilities.telemetry.console.charts import TimeAxis

FIRED_MS = 10**9


def _change(service: str, minutes: int, **fields: Any) -> SystemChange:
    texts = dict.fromkeys(("id", "namespace", "text", "text_zh", "path"), "")
    when = {"time_ms": FIRED_MS + 60_000 * minutes, "kind": "deployment"}
    return SystemChange.model_validate({**texts, **when, "service": service, **fields})


def test_only_enough_failures_make_a_callee_a_suspect() -> None:
    """A chain is followed to its end. A stray failure, or another caller's, starts none."""
    figures = dict.fromkeys(
        ("rate", *(f"{stat}_ms" for stat in ("mean", "p50", "p90", "p95", "p99", "max"))), 0
    )
    edges = [
        {"caller": a, "callee": b, "calls": calls, "errors": errors, "side": "caller", "layers": []}
        for a, b, calls, errors in (
            ("jobs", "pay", 900, 800),
            ("pay", "bank", 900, 800),
            ("jobs", "mail", 1, 1),
            ("jobs", "search", 5_000, 3),
            ("web", "mail", 900, 900),
        )
    ]
    jobs = {**figures, "service": "jobs", "calls": 3_600, "errors": 1_200, "reports": True}
    answer = {"since_ms": 0, "until_ms": 1, "missing": [], "services": [jobs]}
    graph = CallGraph.model_validate({**answer, "edges": [{**figures, **edge} for edge in edges]})
    assert ranking.failing_callees(graph, "jobs") == {"pay", "bank"}
    assert ranking.bystanders(graph, "jobs") == {"mail"}


def test_a_likely_change_precedes_the_alarm_and_is_involved() -> None:
    """A bad verdict comes first, and a rollout's steps take one place."""
    step, worse = _change("pay", -3, kind="rollout"), _change("bank", -30, verdict="worse")
    shared = _change("", -9, kind="configuration", readers=["jobs"])
    changes = [
        _change("jobs", 1),
        _change("mail", -1, verdict="worse"),
        _change("pay", -2, verdict="rollout"),
        step,
        _change("pay", -8, kind="rollout"),
        shared,
        worse,
        _change("jobs", -61),
    ]
    assert ranking.likeliest(changes, {"jobs"}, FIRED_MS) == [shared]
    assert ranking.likeliest(changes, {"jobs", "pay"}, FIRED_MS) == [step, shared]
    assert ranking.likeliest(changes, {"jobs", "pay", "bank"}, FIRED_MS) == [worse, step]


@pytest.mark.parametrize(
    ("metric", "bound", "drawn"),
    [
        ("error-ratio", 0.05, 0.05),
        ("p99", 0.25, 250),
        ("p99", 2, 2_000),
        ("rate", 2e6, 2e6),
        ("network", 3 << 20, 3 << 20),
        ("depth (sum)", -1e-5, -1e-5),
    ],
)
def test_a_threshold_has_its_charts_unit(metric: str, bound: float, drawn: float) -> None:
    """The ledger stores it only as text."""
    assert threshold_in(f"above {amount_text(metric, bound)}") == pytest.approx(drawn)


def test_a_chart_reaches_up_to_its_threshold() -> None:
    """The readings of an alarm with `below` may all be far under it."""
    chart = TimeAxis(TimeWindow(0, 60_000), 10_000).chart("", formats.COUNTS, {"": [(0, 1)]}, 30)
    assert chart.threshold == (25, "30")
