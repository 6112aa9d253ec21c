"""Leaks, caches that only look like them, and verdicts that change."""

from __future__ import annotations

import asyncio
import math
from collections.abc import Callable
from contextlib import closing
from pathlib import Path
from types import SimpleNamespace
from typing import Any, get_args

import pytest
from support.telemetry import NOW_MS, Stores, calls, report

from ssgovern.capabilities.rollouts.count_reader import CountReader
from ssgovern.capabilities.rollouts.deployments.comparison import DeploymentComparison
from ssgovern.capabilities.rollouts.deployments.model import Deployment
from ssgovern.capabilities.rollouts.judging.intervals import Interval
from ssgovern.capabilities.rollouts.judging.resources import (
    RESOURCE_SIGNALS,
    ProcessFigures,
    VersionProcesses,
    first_finding,
)
from ssgovern.capabilities.rollouts.judging.signals import FINDINGS, SignalName
from ssgovern.capabilities.rollouts.judging.tally import Calls
from ssgovern.capabilities.rollouts.observer import Roster
from ssgovern.capabilities.rollouts.process_reader import ProcessReader
from ssgovern.model import ServiceKey

MB = 1 << 20
WELL, FAILING = Calls(100, 0, {20.0: 100}), Calls(100, 50, {20.0: 100})


def found_at(signal: Any, values: list[float], usual: float, limit: float = 0) -> int | None:
    """Return the first minute with a finding. There is one value for each minute."""
    old = [ProcessFigures("a", {signal: [(0, usual)]})]
    series = [(60_000 * n, value) for n, value in enumerate(values)]
    for minute in range(len(values)):
        new = [ProcessFigures("b", {signal: series[: minute + 1]}, limit)]
        if first_finding(VersionProcesses(new, old), ()):
            assert not first_finding(VersionProcesses(new, old), [signal])
            return minute
    return None


def test_every_signal_has_a_name_that_can_be_ignored() -> None:
    assert {*FINDINGS, *(signal.name for signal in RESOURCE_SIGNALS)} == {*get_args(SignalName)}


@pytest.mark.parametrize(
    ("percents", "leaks"),
    [
        pytest.param("1 1 4 5 6 6 6 5 5 4 4 3 2 73 76 83 88 92 93", True, id="G1, fixed heap"),
        pytest.param("1 13 13 13 14 15 14 14 16 15 16 15 15 70 71 70 70 87 87", True, id="G1"),
        pytest.param("12 12 15 17 28 36 35 36 50 50 50 65 65 74 79 84 89", True, id="Parallel"),
        pytest.param("0 3 3 3 3 3 3 74 88 97", True, id="Serial"),
        pytest.param("1 2 4 4 4 5 5 5 5 4 53 56 54 53 56 52 55 54 55 55", False, id="G1, cache"),
        pytest.param("0 12 20 20 20 34 35 35 35 35 46 49 49 49 49 49", False, id="Serial, cache"),
    ],
)
def test_a_real_heap_rises_in_steps(percents: str, leaks: bool) -> None:
    """These were measured on OpenJDK 17. Each leak ended in an OutOfMemoryError."""
    minute = found_at("memory", [float(part) for part in percents.split()[:-1]], 12, 100)
    assert (minute is not None) == leaks


@pytest.mark.parametrize(
    ("signal", "value", "usual", "minute"),
    [
        ("memory", lambda n: (80 + 10 * n) * MB, 80 * MB, 24),
        ("memory", lambda n: (80 + 10 * n) * MB, 400 * MB, None),
        ("memory", lambda n: (80 + 30 * min(n, 20)) * MB, 80 * MB, None),
        ("memory", lambda n: (900 - 820 * math.exp(-n / 15)) * MB, 80 * MB, None),
        ("threads", lambda n: 30 + 50 * n, 30, 10),
        ("threads", lambda n: min(30 + 50 * n, 430), 30, None),
        ("threads", lambda n: 900 if n > 10 else 30, 30, None),
        ("gc-time", lambda n: 0.2 * (n >= 10), 0.01, 12),
        ("gc-time", lambda n: 0.2 * (n < 3 or n == 10), 0.01, None),
        ("gc-time", lambda _: 0.2, 0.15, None),
    ],
)
def test_only_lasting_growth_beyond_the_old_version_counts(
    signal: str, value: Callable[[int], float], usual: float, minute: int | None
) -> None:
    assert found_at(signal, [*map(value, range(30))], usual) == minute


def comparison_from(started_ms: int) -> DeploymentComparison:
    deployment = Deployment(version="v2", started_ms=started_ms, old_versions=["v1"])
    return DeploymentComparison(ServiceKey("default", "default", "orders"), deployment)


@pytest.mark.parametrize(("minutes", "verdict"), [(8, "no-worse"), (11, "worse")])
def test_later_failures_change_a_verdict_only_if_they_last(minutes: int, verdict: str) -> None:
    """A pool that leaks connections never recovers, unlike most outages."""
    comparison = comparison_from(600_000)
    for length, new in ((10, Calls()), (5, WELL), (minutes, FAILING), (2, WELL), (5, FAILING)):
        for _ in range(6 * length):
            comparison.add(
                [Interval(comparison.through_ms, new, Calls() if new.total else WELL)], 1
            )
    assert comparison.deployment.verdict == verdict
    assert comparison.deployment.is_open == (verdict != "worse")


@pytest.mark.parametrize(("limit_mb", "verdict"), [(600, "worse"), (6_000, "judging")])
def test_python_is_judged_by_its_containers_limit(
    tmp_path: Path, limit_mb: int, verdict: str
) -> None:
    """Both versions have run under one name, so only their calls tell their samples apart."""
    with closing(Stores(tmp_path)) as stores:
        for minute in range(-6, 0):
            time_ms, version = NOW_MS + 60_000 * minute, "v1" if minute < -4 else "v2"
            used = 100 * MB * max(1, minute + 6)
            values = {"cpython.gc.pause": 0, "process.memory.usage": used}
            values |= {"container.memory.limit": limit_mb * MB, "container.memory.usage": used}
            samples = [
                {"time_ms": time_ms, "name": k, "value": value} for k, value in values.items()
            ]
            own = [calls("web", [0.01], time_ms, is_incoming=True, version=version)]
            sent = report("orders", instance="b#1", version=version, calls=own, samples=samples)
            stores.send("report", sent)

        async def ask(_cluster: object, query: Any, _reach: object) -> Any:
            return stores.ask(query)

        reader = ProcessReader(CountReader(SimpleNamespace(ask=ask), None, lambda: NOW_MS))  # type: ignore[arg-type]
        comparison = comparison_from(NOW_MS - 240_000)
        comparison.add_processes(asyncio.run(reader.read(comparison.rollout, Roster(), NOW_MS)))
    assert comparison.deployment.verdict == verdict
    assert ("100 MiB -> 500 MiB, b#1" in comparison.deployment.sentence()) == (verdict == "worse")
