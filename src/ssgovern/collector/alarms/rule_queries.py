"""Runs the queries that a set of alarm rules needs. A failed query becomes missing data."""

from __future__ import annotations

import re
from collections import Counter, defaultdict
from collections.abc import Awaitable, Callable, Collection, Mapping, Sequence
from typing import Any, TypeVar

from ssgovern.capabilities.telemetry import queries
from ssgovern.capabilities.telemetry.alarms import readings
from ssgovern.capabilities.telemetry.alarms.ledger import EVERY
from ssgovern.capabilities.telemetry.alarms.machine import STEP_S
from ssgovern.capabilities.telemetry.alarms.readings import IntervalData, Subject
from ssgovern.capabilities.telemetry.alarms.wording import AlarmSentence
from ssgovern.capabilities.telemetry.answers import (
    CallFigures,
    LatestSample,
    TelemetryAnswer,
)
from ssgovern.collector.alarms.alarm_states import AlarmRules
from ssgovern.collector.alarms.app_metrics import AppMetricReader, AskCollectors
from ssgovern.collector.alarms.evaluator import Measurements
from ssgovern.collector.alarms.held_samples import HeldSamples, sender_of
from ssgovern.collector.alarms.parts import CallParts, PartsQuery
from ssgovern.collector.histograms import grouped
from ssgovern.collector.ingest.batch import OTHER
from ssgovern.errors import DeadlineExceededError, LimitExceededError, SsGovernError
from ssgovern.sdk.calls.records.counts import OLD_MARKS, OWN_MARKS
from ssgovern.sdk.rules.language.alarm_conditions import STATS
from ssgovern.sdk.rules.language.matching import is_literal, split_negated
from ssgovern.sdk.rules.language.model import AlarmCondition

A = TypeVar("A", bound=TelemetryAnswer)
CountInstances = Callable[[str, Collection[str]], Awaitable[Counter[str]]]
CountStuck = Callable[[str], Awaitable[Mapping[str, int]]]
ReadLinkAges = Callable[[str], Awaitable[Mapping[str, float]]]
ReadLanes = Callable[[str], Awaitable[Mapping[Subject, str]]]

Needed = Mapping[AlarmCondition, Collection[str]]
"""The conditions without their thresholds, each with the services, or `*`, that it is read for."""

_POINTS_MAX = 1_000
"""The most points of a series."""
_NAMED_MAX = 3
_CATCH_UP_STEP_MS = 60_000
"""An evaluator that is behind reads applications' metrics only at this distance. Each such rule
takes several queries, so reading every missed interval would put a busy collector further behind.
"""
_MARKING_MS = 3_600_000
"""A marked failure of 0.9.0 keeps those of its service from switches for this long."""
_PLACEMENT_MS = 120_000
"""A service counts as running on a machine for this long after its last sample."""


async def measure(
    ask: AskCollectors,
    instances: CountInstances,
    stuck: CountStuck,
    link_ages: ReadLinkAges,
    rules: AlarmRules,
    starts_ms: Sequence[int],
    held: dict[str, HeldSamples] | None = None,
    lanes: ReadLanes | None = None,
) -> Measurements:
    """Return the data of consecutive intervals for every namespace that has rules.

    A caller that passes the same `held` each time saves reading samples again.
    """
    conditions: dict[str, dict[AlarmCondition, set[str]]] = defaultdict(lambda: defaultdict(set))
    for (namespace, service, _), rule in rules.in_force(starts_ms[0]):
        conditions[namespace][readings.without_threshold(rule.when)].add(service)
    for_switches = rules.for_switches(starts_ms[0])
    for (namespace, service, _), rule in for_switches.items():
        conditions[namespace][readings.without_threshold(rule.when)].add(service)
    held = {} if held is None else held
    for namespace in held.keys() - conditions.keys():
        del held[namespace]
    limits_hit: dict[str, None] = {}
    found: dict[int, dict[str, IntervalData]] = {start: {} for start in starts_ms}
    problems: dict[str, None] = {}
    for namespace, needed in conditions.items():
        for start_ms in starts_ms:
            found[start_ms][namespace] = IntervalData(start_ms + STEP_S * 1000)
        try:
            if counted := {
                k: conditions for k, conditions in needed.items() if k.metric == "instances"
            }:
                # The registry knows only the present, so this counts for the latest interval only.
                names = {*_services_of(counted)}
                found[starts_ms[-1]][namespace].instances = await instances(namespace, names)
            if any(condition.metric == readings.LINK_AGE for condition in needed):
                found[starts_ms[-1]][namespace].link_ages_s = await link_ages(namespace)
            members = await _lane_members(lanes, namespace, problems)
            for start_ms in starts_ms:
                found[start_ms][namespace].lanes = members
                measurer = _IntervalMeasurer(ask, namespace, found[start_ms][namespace])
                await measurer.add_calls(
                    {
                        k: conditions
                        for k, conditions in needed.items()
                        if k.metric in readings.OF_CALLS
                    }
                )
                await measurer.add_samples(needed, held.setdefault(namespace, HeldSamples()))
                await measurer.add_logs(
                    [condition for condition in needed if condition.metric == readings.ERROR_LOGS]
                )
                if (starts_ms[-1] - start_ms) % _CATCH_UP_STEP_MS == 0:
                    await measurer.add_app_metrics(
                        {k: conditions for k, conditions in needed.items() if k.metric in STATS}
                    )
                if start_ms == starts_ms[-1] and any(key[0] == namespace for key in for_switches):
                    await measurer.add_marking()
                problems |= dict.fromkeys(measurer.problems)
                limits_hit |= dict.fromkeys(measurer.limits_hit)
            if any(condition.metric == readings.STUCK for condition in needed):
                found[starts_ms[-1]][namespace].stuck = _by_service(await stuck(namespace))
        except (LimitExceededError, DeadlineExceededError) as error:
            limits_hit[AlarmSentence.QUERY_FAILED(error.message)] = None
        except SsGovernError as error:
            problems[AlarmSentence.QUERY_FAILED(error.message)] = None
    return Measurements(found, list(limits_hit | problems), list(limits_hit))


async def _lane_members(
    lanes: ReadLanes | None, namespace: str, problems: dict[str, None]
) -> Mapping[Subject, str]:
    """Return the instances in lanes. If they are unknown, the alarms watch every instance."""
    try:
        return await lanes(namespace) if lanes else {}
    except SsGovernError as error:
        problems[AlarmSentence.QUERY_FAILED(error.message)] = None
        return {}


def _by_service(by_initiator: Mapping[str, int]) -> Counter[str]:
    """Turn the names of initiators, which are free text, into names that a service may have."""
    stuck: Counter[str] = Counter()
    for initiator, count in by_initiator.items():
        stuck[re.sub("[ *?]|@@+", "-", initiator) or "unknown"] += count
    return stuck


def _services_of(needed: Needed) -> list[str]:
    """Return the services that some conditions are read for. Empty means all."""
    services = set[str]().union(*needed.values())
    return [] if EVERY in services else sorted(services)


def _route_parts(needed: Needed) -> list[str]:
    """Return texts of which each selected route contains one. Empty means that any may be."""
    parts = set[str]()
    for when in needed:
        wanted = split_negated(when.only)[0] if when.on == "route" else ()
        texts = (pattern.strip("*") for pattern in wanted or [""])
        parts.update(text if is_literal(text) else "" for text in texts)
    return [] if "" in parts else sorted(parts)


def _with_few_calls(
    when: AlarmCondition, services: Collection[str], called: Mapping[Subject, list[CallFigures]]
) -> Collection[str]:
    """Return those of the services that need a longer window, because they have too few calls."""
    few = {
        service
        for (service, _), sides in called.items()
        if max(figures.calls for figures in sides) < when.of_at_least
    }
    if EVERY in services:
        return few if called else services
    return set(services) - ({service for service, _ in called} - few)


class _IntervalMeasurer:
    def __init__(self, ask: AskCollectors, namespace: str, interval: IntervalData) -> None:
        self._ask = ask
        self._namespace = namespace
        self._interval = interval
        self.problems: list[str] = []
        self.limits_hit: list[str] = []

    async def add_calls(self, needed: Needed) -> None:
        interval = self._interval
        for (on, lane, marked), some in grouped(
            needed, lambda condition: (condition.on, condition.lane, condition.marked)
        ).items():
            calls = interval.calls if marked else interval.unmarked_calls
            await self._add_windows(
                on, lane, {condition: needed[condition] for condition in some}, calls
            )
        interval.is_complete = bool(needed) and not self.problems
        window_s = max((readings.windows_s(condition)[-1] for condition in needed), default=0)
        for name in dict.fromkeys(
            n for condition in needed for n in readings.OF_RULES.get(condition.metric, ())
        ):
            fields = {"name": name, "points": _POINTS_MAX}
            found = await self._query(queries.SampleSeriesQuery, 1000 * window_s, **fields)
            interval.of_rules[name] = [series for series in found.series if series.name == name]
        refusing = [condition for condition in needed if condition.metric == "refused-ratio"]
        windows_s = {s for when in refusing for s in (STEP_S, *readings.windows_s(when))}
        for window_s in sorted(windows_s, reverse=True):
            counted = await self._query(queries.RuleCountsQuery, 1000 * window_s)
            interval.rule_counts[window_s] = counted.counts
            if not counted.counts:
                break

    async def _add_windows(
        self, on: str, lane: str, needed: Needed, calls: readings.CallWindows
    ) -> None:
        """Read each window once, for the services and routes that some condition needs."""
        for window_s in sorted({s for when in needed for s in (STEP_S, *readings.windows_s(when))}):
            wanted: dict[AlarmCondition, Collection[str]] = {}
            for when, services in needed.items():
                first_s, *longer_s = readings.windows_s(when)
                if window_s in (STEP_S, first_s):
                    wanted[when] = services
                elif window_s in longer_s:
                    wanted[when] = _with_few_calls(when, services, calls[on, lane, first_s])
            if wanted := {when: collection for when, collection in wanted.items() if collection}:
                calls[on, lane, window_s] = await self._read_window(on, lane, window_s, wanted)
        if merged := sorted(service for service, part in calls[on, lane, STEP_S] if part == OTHER):
            named = ", ".join(merged[:_NAMED_MAX])
            self.limits_hit.append(AlarmSentence.MANY_SUBJECTS(f"{on}s", named))

    async def _read_window(
        self, on: str, lane: str, window_s: int, needed: Needed
    ) -> dict[Subject, list[CallFigures]]:
        found: dict[Subject, list[CallFigures]] = defaultdict(list)
        kind = queries.BreakdownQuery if on == "service" else PartsQuery
        focus = {
            "services": _services_of(needed),
            "route_parts": _route_parts(needed),
            "has_marked": all(condition.marked for condition in needed),
            "is_outside_lanes": not lane,
        }
        # Counts by instance have no lane, so their readings select the instances.
        lane = "" if lane == EVERY or on == "instance" else lane
        for side in ("callee", "caller"):
            answer = await self._query(kind, 1000 * window_s, focus, by=on, side=side, lane=lane)
            for calls in answer.groups:
                found[calls.name, ""].append(calls)
            of_services = answer.of_services if isinstance(answer, CallParts) else {}
            for service, parts in of_services.items():
                for calls in (named_calls for named_calls in parts if named_calls.name):
                    found[service, calls.name].append(calls)
        return dict(found)

    async def add_marking(self) -> None:
        """Find the services that have lately marked failures, unless a process of 0.9.0 has."""
        own, old = [
            await self._query(queries.SignsQuery, _MARKING_MS, sign=sign, is_summed=True)
            for sign in (OWN_MARKS, OLD_MARKS)
        ]
        if not old.missing:
            self._interval.marking = {count.service for count in own.signs} - {
                count.service for count in old.signs
            }

    async def add_logs(self, needed: Collection[AlarmCondition]) -> None:
        for window_s in {s for when in needed for s in (STEP_S, readings.windows_s(when)[0])}:
            fields = {"sign": readings.ERROR_LOGS, "is_summed": True}
            found = await self._query(queries.SignsQuery, 1000 * window_s, **fields)
            if not found.missing:
                self._interval.error_logs[window_s] = found.signs

    async def add_app_metrics(self, needed: Needed) -> None:
        interval = self._interval
        for when, service in (
            (k, condition) for k, some in needed.items() for condition in sorted(some)
        ):
            reader = AppMetricReader(self._ask, self._namespace, service, when, interval)
            try:
                interval.app_metrics.setdefault(when, {}).update(await reader.read())
            except (LimitExceededError, DeadlineExceededError) as error:
                self.limits_hit.append(AlarmSentence.QUERY_FAILED(error.message))
            except SsGovernError as error:
                # These metrics have a store of their own, whose failure must not stop other alarms.
                self.problems.append(AlarmSentence.QUERY_FAILED(error.message))
            self.problems += reader.problems
            self.limits_hit += reader.limits_hit

    async def add_samples(self, needed: Needed, held: HeldSamples) -> None:
        interval = self._interval
        of_machines: dict[str, set[str]] = defaultdict(set)
        of_processes: dict[str, set[str]] = defaultdict(set)
        has_placement = False
        for when, services in needed.items():
            is_of_machines, quantity = readings.is_of_machines(when), readings.quantity_of(when)
            is_by_service = when.on != "machine" or {*services} != {EVERY} or bool(interval.lanes)
            has_placement |= is_of_machines and is_by_service
            for name in quantity.names if quantity else ():
                (of_machines if is_of_machines else of_processes)[name].update(services)
        if of_machines:
            focus = {"names": list(of_machines), "has_placement": has_placement}
            for machine in (
                await self._query(queries.MachinesQuery, _PLACEMENT_MS, focus)
            ).machines:
                interval.machines[machine.machine] = sender_of(machine.samples, interval.end_ms)
                interval.placement[machine.machine] = machine.services
            await self._add_machine_lanes()
        processes: dict[Subject, list[LatestSample]] = defaultdict(list)
        window_ms = held.begin(of_processes, interval.end_ms)
        for is_for_all, names in grouped(
            of_processes, lambda name: EVERY in of_processes[name]
        ).items():
            named = (
                set()
                if is_for_all
                else {process for name in names for process in of_processes[name]}
            )
            focus = {"names": names, "services": sorted(named)}
            for runtime in (await self._query(queries.RuntimesQuery, window_ms, focus)).runtimes:
                processes[runtime.service, runtime.instance] += [
                    sample for sample in runtime.samples if sample.name in names
                ]
        interval.processes = held.add(processes, interval.end_ms, is_complete=not self.problems)

    async def _add_machine_lanes(self) -> None:
        lanes, placed = self._interval.lanes, defaultdict[Subject, set[str]](set)
        if services := sorted({service for service, _ in lanes}):
            found = await self._query(queries.RuntimesQuery, _PLACEMENT_MS, {"services": services})
            for process in found.runtimes:
                lane = lanes.get((process.service, readings.instance_of(process.instance)), "")
                placed[process.service, process.machine].add(lane)
        self._interval.machine_lanes = placed

    async def _query(
        self,
        kind: type[queries.TelemetryQuery[A]],
        window_ms: int,
        focus: Mapping[str, Any] | None = None,
        /,
        **fields: object,
    ) -> A:
        since, until = self._interval.end_ms - window_ms, self._interval.end_ms
        scope = {"namespace": self._namespace, "since": str(since), "until": str(until)}
        answer = await self._ask(
            kind.model_validate(scope | fields).focused(is_whole=True, **focus or {})
        )
        self.problems += [AlarmSentence.MISSING_DATA(collector.id) for collector in answer.missing]
        return answer
