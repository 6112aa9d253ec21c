"""Runs the queries that a set of alarm rules needs. A failed query becomes missing data."""

from __future__ import annotations

from collections import Counter
from collections.abc import Awaitable, Callable, Collection, Sequence
from typing import Protocol, TypeVar

from ssgovern.capabilities.rules.language.model import AlarmCondition
from ssgovern.capabilities.telemetry import queries
from ssgovern.capabilities.telemetry.alarms import readings
from ssgovern.capabilities.telemetry.alarms.evaluator import Measurements
from ssgovern.capabilities.telemetry.alarms.machine import STEP_S
from ssgovern.capabilities.telemetry.alarms.readings import IntervalData
from ssgovern.capabilities.telemetry.alarms.watching import AlarmRules
from ssgovern.capabilities.telemetry.answers import TelemetryAnswer
from ssgovern.client.values import ServiceSummary
from ssgovern.errors import SsGovernError

A = TypeVar("A", bound=TelemetryAnswer)
ListServices = Callable[[str], Awaitable[Sequence[ServiceSummary]]]

_SERVICES_MAX, _SERIES_MAX, _POINTS_MAX = 1_000, 2_000, 1_000
"""The most services, series and points that one query may ask for."""
_PLACEMENT_MS = 120_000
"""A service counts as running on a machine for this long after its last sample."""


class AskCollectors(Protocol):
    """Runs a query on all collectors."""

    async def __call__(self, query: queries.TelemetryQuery[A]) -> A:
        """Return the merged answer. Raises SsGovernError."""


async def measure(
    ask: AskCollectors, services: ListServices, rules: AlarmRules, starts_ms: Sequence[int]
) -> Measurements:
    """Return the data of consecutive intervals for every namespace that has rules."""
    conditions: dict[str, list[AlarmCondition]] = {}
    for (namespace, _, _), rule in rules.in_force(starts_ms[0]):
        conditions.setdefault(namespace, []).append(rule.when)
    found = {start: {name: IntervalData() for name in conditions} for start in starts_ms}
    problems: dict[str, None] = {}
    for namespace, needed in conditions.items():
        intervals = {start: found[start][namespace] for start in starts_ms}
        measurer = _NamespaceMeasurer(ask, namespace, intervals)
        try:
            if any(each.metric == "instances" for each in needed):
                measurer.add_instances(await services(namespace))
            await measurer.add_telemetry(needed)
        except SsGovernError as error:
            measurer.problems.append(f"a query failed: {error.message}")
        problems |= dict.fromkeys(measurer.problems)
    return Measurements(found, list(problems))


class _NamespaceMeasurer:
    def __init__(
        self, ask: AskCollectors, namespace: str, intervals: dict[int, IntervalData]
    ) -> None:
        self._ask = ask
        self._namespace = namespace
        self._intervals = intervals
        self.problems: list[str] = []

    def add_instances(self, services: Sequence[ServiceSummary]) -> None:
        available: Counter[str] = Counter()
        for each in services:
            available[each.service] += each.available
        # The registry knows only the current instances, so use them for the latest interval only.
        self._intervals[max(self._intervals)].instances = available

    async def add_telemetry(self, needed: Collection[AlarmCondition]) -> None:
        intervals = self._intervals
        if any(each.metric in readings.OF_CALLS for each in needed):
            for side in ("callee", "caller"):
                calls = await self._query(
                    queries.CallSeriesQuery,
                    by="service",
                    side=side,
                    top=_SERVICES_MAX,
                    points=_POINTS_MAX,
                )
                readings.add_calls(intervals, calls.series, at_callers=side == "caller")
            for each in intervals.values():
                each.is_complete = not self.problems
        for name in dict.fromkeys(name for each in needed for name in readings.sample_names(each)):
            samples = await self._query(
                queries.SampleSeriesQuery, name=name, top=_SERIES_MAX, points=_POINTS_MAX
            )
            readings.add_samples(intervals, (each for each in samples.series if each.name == name))
        if any(map(readings.is_of_machines, needed)):
            found = await self._query(queries.MachinesQuery, _PLACEMENT_MS, top=_SERIES_MAX)
            machines = {each.machine: each.services for each in found.machines}
            for each in intervals.values():
                each.machines = machines

    async def _query(
        self, kind: type[queries.TelemetryQuery[A]], earlier_ms: int = 0, **fields: object
    ) -> A:
        since, until = min(self._intervals) - earlier_ms, max(self._intervals) + STEP_S * 1000
        scope = {"namespace": self._namespace, "since": str(since), "until": str(until)}
        answer = await self._ask(kind.model_validate(scope | fields))
        self.problems += [f"the data of collector {each.id} is missing" for each in answer.missing]
        if answer.more:
            self.problems.append(f"only {fields['top']} {kind.kind} of a namespace are evaluated")
        return answer
