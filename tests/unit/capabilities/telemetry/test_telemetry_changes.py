"""Deployments and rollbacks that only the counted calls show, and the services behind failures."""

from __future__ import annotations

import asyncio
import random
from collections import Counter
from types import SimpleNamespace
from typing import Any

import pytest

from ssgovern.capabilities.telemetry.changes.bodies import ChangeScope
from ssgovern.capabilities.telemetry.changes.instances import from_calls
from ssgovern.capabilities.telemetry.changes.listing import behind_failures
from ssgovern.capabilities.telemetry.changes.lives import InstanceLives
from ssgovern.capabilities.telemetry.changes.ranking import graph_query
from ssgovern.collector.store.levels import plan_of
from ssgovern.model import LogPosition
from ssgovern.sdk.client.admin.observed import Event, EventKind, FieldChange

NOW_S, HOUR_S = 1_800_000_000, 3_600
Run = tuple[str, int, int]
"""A version, and how many seconds ago its calls began and ended."""


def calls_of(*runs: Run) -> list[tuple[str, int]]:
    return [(name, NOW_S - ago) for name, began, ended in runs for ago in range(began, ended, -2)]


def listed(calls: list[tuple[str, int]], hours: int, kept_from_s: int = 0) -> list[tuple[int, str]]:
    """Return the changes as (seconds ago, text), oldest first, in the store's real steps."""

    async def ask(query: Any) -> Any:
        points = getattr(query, "points", 0)
        plan = plan_of(int(query.since), int(query.until), points, {"10s": kept_from_s})
        counts = Counter(
            (name, time_s // plan.step_s * plan.step_s * 1000)
            for name, time_s in calls
            if plan.since_s <= time_s < plan.until_s
        )
        return SimpleNamespace(
            since_ms=plan.since_s * 1000,
            step_ms=plan.step_s * 1000,
            missing=[],
            outcomes=[
                (time_ms if points else 0, "stock", name, count, 0)
                for (name, time_ms), count in counts.items()
                if name or not query.is_versioned
            ],
        )

    times = {"since_ms": (NOW_S - hours * HOUR_S) * 1000, "until_ms": NOW_S * 1000}
    found = asyncio.run(from_calls(ask, ChangeScope(namespace="prod", services=[], **times)))
    assert len({change.id for change in found.changes}) == len(found.changes)
    return sorted((NOW_S - change.time_ms // 1000, change.text) for change in found.changes)[::-1]


START, BACK = "version v2 started to receive calls", "calls moved from version v2 to v1"
OLD = 30 * HOUR_S


@pytest.mark.parametrize("hours", [1, 24])
@pytest.mark.parametrize(
    ("runs", "wanted"),
    [
        ([("v1", OLD, 1569), ("v2", 1569, 0)], [(1569, START)]),
        ([("v1", OLD, 1569), ("v2", 1569, 865), ("v1", 825, 300)], [(1569, START), (825, BACK)]),
        ([("v1", OLD, 0), ("v2", 1569, 865)], [(1569, START), (867, BACK)]),
        ([("v1", OLD, 1569), ("v2", 1569, 125), ("v1", 125, 0)], [(1569, START), (125, BACK)]),
        (
            [("v1", OLD, 0), ("v2", 1569, 865), ("v2", 425, 0)],
            [(1569, START), (867, BACK), (425, "version v2 received calls again")],
        ),
        ([("v1", OLD, 900), ("", 900, 400), ("v1", 400, 0)], []),
    ],
    ids=["release", "rollback, then dead", "canary", "in the last step", "second try", "outage"],
)
def test_moves_are_listed_and_never_dated_early(
    runs: list[Run], wanted: list[tuple[int, str]], hours: int
) -> None:
    """Regression: a rollback was left out, and a day's list dated a start minutes too early."""
    found = listed(calls_of(*runs), hours)
    assert [text for _, text in found] == [
        f"{text} (time known to within 10 s)" for _, text in wanted
    ]
    for (ago, _), (truly_ago, _) in zip(found, wanted, strict=True):
        assert 0 <= truly_ago - ago <= 10


def test_a_rollback_of_a_release_before_the_range_is_listed() -> None:
    """The old version had calls shortly before the range, so it does not count as new."""
    calls = calls_of(("v1", OLD, 4000), ("v2", 4000, 600), ("v1", 600, 0))
    assert listed(calls, 1) == [
        (591, "version v1 received calls again (time known to within 10 s)")
    ]


def test_a_start_in_a_long_step_is_dated_at_its_end() -> None:
    """Once the short steps are deleted, the text gives the length of the long one."""
    calls = calls_of(("v1", OLD, 1569), ("v2", 1569, 0))
    assert listed(calls, 24, NOW_S) == [(1501, f"{START} (time known to within 5 min)")]


@pytest.mark.parametrize("share", [0.002, 0.02, 0.2])
def test_the_pauses_of_a_small_canary_are_no_rollbacks(share: float) -> None:
    """A version with few calls has many steps without any."""
    rng = random.Random(1)
    calls = [("v2" if rng.random() < share else "v1", NOW_S - ago) for ago in range(2 * HOUR_S)]
    assert listed(calls, 1) == []


def test_failing_calls_are_followed_to_their_end() -> None:
    """Regression: the gateway's alarm did not name a change two hops down."""
    pairs = "gateway web 9, web orders 9, orders stock 0, stock bank 0, orders web 1, job mail 9"
    edges: list[Any] = [
        SimpleNamespace(caller=caller, callee=callee, errors=int(errors))
        for caller, callee, errors in map(str.split, pairs.split(","))
    ]

    async def ask(query: Any) -> Any:
        wanted = set(query.focus.services)
        return SimpleNamespace(
            edges=[edge for edge in edges if wanted & {edge.caller, edge.callee}]
        )

    callees = asyncio.run(behind_failures(ask, graph_query({}, "gateway")))
    assert callees == ["web", "orders", "stock"]


def test_a_reload_of_workers_is_a_start_only_with_a_new_version() -> None:
    """Regression: each reload of gunicorn was a deployment, and so a suspect of alarms."""

    def event(time_ms: int, *changes: FieldChange) -> Event:
        kind = EventKind.REPLACED if changes else EventKind.REGISTERED
        return Event(kind, time_ms, LogPosition(1, time_ms), instance_id="a", changes=changes)

    left, taken = FieldChange("lease_ms", "0", "30000"), FieldChange("lease_ms", "30000", "0")
    reloads = [event(2, left), event(3, taken), event(4, left)]
    lives = InstanceLives([event(1), *reloads, event(5, taken, FieldChange("version", "1", "2"))])
    assert [start.time_ms for start in lives.starts] == [1, 5]
    assert lives.turns == []
