"""Computes the metrics of alarm rules, interval by interval, from the answers to queries. Pure."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from statistics import fmean
from typing import NamedTuple

from ssgovern.capabilities.rules.language.model import AlarmCondition
from ssgovern.capabilities.telemetry.alarms.ledger import EVERY
from ssgovern.capabilities.telemetry.alarms.machine import STEP_S
from ssgovern.capabilities.telemetry.answers import CallPoint, CallsOverTime, SampleSeries

OF_CALLS = ("rate", "error-ratio", "p50", "p95", "p99", "refused-ratio", "open-breakers")
OF_PROCESSES: Mapping[str, Sequence[str]] = {
    "cpu": ("process.cpu.utilization", "jvm.cpu.recent_utilization"),
    "load": ("process.load",),
    "loop-lag": ("cpython.eventloop.lag", "nodejs.eventloop.delay.max"),
    "gc-pause": ("cpython.gc.pause.max",),
}
OF_MACHINES: Mapping[str, Sequence[str]] = {
    "cpu": ("container.cpu.utilization", "system.cpu.utilization"),
    "memory": ("container.memory.utilization", "system.memory.utilization"),
    "disk": ("system.filesystem.utilization",),
}
"""For each metric, the names that its samples can have, in order of preference."""
OF_RULES: Mapping[str, Sequence[str]] = {
    "refused-ratio": ("process.calls.refused",),
    "open-breakers": ("process.breakers.open", "process.instances.ejected"),
}
ADDS_UP = ("cpu", "load")
"""The metrics that measure work shared among instances, and so fall when instances are added."""

Subject = tuple[str, str]
"""The subject of a reading: a service or `*`, and an instance or machine ("" for none)."""


class AlarmReading(NamedTuple):
    """A metric's value in one interval.

    If the value combines the samples of instances, `instances` is their number. Otherwise it is 0.
    """

    value: float
    instances: int = 0


@dataclass(slots=True)
class IntervalData:
    """The telemetry of one namespace in one interval."""

    at_callee: dict[str, CallPoint] = field(default_factory=dict)
    at_callers: dict[str, CallPoint] = field(default_factory=dict)
    samples: dict[str, list[tuple[SampleSeries, float]]] = field(default_factory=dict)
    machines: Mapping[str, Sequence[str]] = field(default_factory=dict)
    """The services on each machine."""
    instances: Mapping[str, int] | None = None
    """Available instances by service; None if the registry was not asked."""
    is_complete: bool = False
    """Whether all collectors answered, so that a service without calls really had none."""


def add_calls(
    intervals: Mapping[int, IntervalData], series: Iterable[CallsOverTime], *, at_callers: bool
) -> None:
    """Put each point into the interval that starts at its time."""
    for each in series:
        for point in each.points:
            if (interval := intervals.get(point.time_ms)) is not None:
                (interval.at_callers if at_callers else interval.at_callee)[each.name] = point


def add_samples(intervals: Mapping[int, IntervalData], series: Iterable[SampleSeries]) -> None:
    """Put each sample into the interval that starts at its time."""
    for each in series:
        for time_ms, mean, _ in each.points:
            if (interval := intervals.get(time_ms)) is not None:
                interval.samples.setdefault(each.name, []).append((each, mean))


def is_of_machines(when: AlarmCondition) -> bool:
    """Whether a condition reads the samples of machines."""
    return when.metric in OF_MACHINES and (when.on == "machine" or when.metric not in OF_PROCESSES)


def sample_names(when: AlarmCondition) -> Sequence[str]:
    """Return the names of the samples that a condition reads."""
    if is_of_machines(when):
        return OF_MACHINES[when.metric]
    return OF_PROCESSES.get(when.metric) or OF_RULES.get(when.metric, ())


def is_zero_if_absent(when: AlarmCondition, interval: IntervalData) -> bool:
    """Whether a service without a reading has the value 0, rather than no data."""
    if when.metric == "instances":
        return interval.instances is not None
    return when.metric == "rate" and interval.is_complete


def read(when: AlarmCondition, interval: IntervalData) -> dict[Subject, AlarmReading]:
    """Return the readings of all services for one interval.

    A machine's reading appears once under `*`, and once under each service that runs on it.
    """
    if when.metric == "instances":
        return {
            (name, ""): AlarmReading(count) for name, count in (interval.instances or {}).items()
        }
    if when.metric in OF_CALLS:
        return {(name, ""): AlarmReading(value) for name, value in _of_calls(when, interval)}
    if is_of_machines(when):
        return _of_machines(when, interval)
    return _of_processes(when, interval)


def _of_calls(when: AlarmCondition, interval: IntervalData) -> Iterator[tuple[str, float]]:
    by_rules: dict[str, float] = defaultdict(float)
    for name in OF_RULES.get(when.metric, ()):
        for series, value in interval.samples.get(name, ()):
            by_rules[_labels(series).get("service", "")] += value
    for service in {**interval.at_callee, **interval.at_callers}:
        sides = [
            each[service] for each in (interval.at_callee, interval.at_callers) if service in each
        ]
        calls = max(each.calls for each in sides)
        enough = [each for each in sides if each.calls >= max(when.of_at_least, 1)]
        if when.metric == "rate":
            yield service, calls / STEP_S
        elif when.metric == "open-breakers":
            yield service, by_rules[service]
        elif not enough:
            continue
        elif when.metric == "refused-ratio":
            yield service, min(1.0, by_rules[service] * STEP_S / calls)
        elif when.metric == "error-ratio":
            # Use the higher of the callers' and the callee's error ratio, because each view is
            # incomplete: only callers see refused connections, and only the callee sees the calls
            # of all callers.
            yield service, max(each.errors / each.calls for each in enough)
        else:
            yield service, getattr(enough[0], f"{when.metric}_ms") / 1000


def _of_processes(when: AlarmCondition, interval: IntervalData) -> dict[Subject, AlarmReading]:
    values: dict[Subject, float] = {}
    for name in reversed(OF_PROCESSES.get(when.metric, ())):
        found: dict[Subject, float] = defaultdict(float)
        for series, value in interval.samples.get(name, ()):
            # Add up the series, because OpenTelemetry reports user and system processor time
            # separately.
            found[series.service, series.instance] += value
        values |= found
    # The SDK names a process `INSTANCE#PID`. Drop the PID below, so that an alarm keeps its
    # identity when the process restarts.
    combine: Callable[[list[float]], float] = fmean if when.metric in ADDS_UP else max
    processes: dict[Subject, list[float]] = defaultdict(list)
    for (service, process), value in values.items():
        processes[service, process.rpartition("#")[0] or process].append(value)
    if when.on == "instance":
        return {subject: AlarmReading(combine(some)) for subject, some in processes.items()}
    services: dict[str, list[float]] = defaultdict(list)
    for (service, _), some in processes.items():
        services[service].append(combine(some))
    return {(name, ""): AlarmReading(combine(some), len(some)) for name, some in services.items()}


def _of_machines(when: AlarmCondition, interval: IntervalData) -> dict[Subject, AlarmReading]:
    values: dict[str, float] = {}
    combine: Callable[[list[float]], float] = fmean if when.metric == "cpu" else max
    for name in reversed(OF_MACHINES[when.metric]):
        found: dict[str, list[float]] = defaultdict(list)
        for series, value in interval.samples.get(name, ()):
            if (used := _used(series, value)) is not None:
                found[series.machine].append(used)
        values |= {machine: combine(some) for machine, some in found.items()}
    readings: dict[Subject, AlarmReading] = {}
    for machine, value in values.items():
        services = interval.machines.get(machine, ())
        if when.on == "machine":
            readings |= {(each, machine): AlarmReading(value) for each in (EVERY, *services)}
        else:
            for each in services:
                readings[each, ""] = max(
                    AlarmReading(value), readings.get((each, ""), AlarmReading(0.0))
                )
    return readings


def _used(series: SampleSeries, value: float) -> float | None:
    """Return the fraction of a resource that is in use, or None if this series does not say.

    OpenTelemetry sends one series for each state or mode, such as `used` or `idle`.
    """
    state = next((v for k, v in _labels(series).items() if k.endswith(("state", "cpu.mode"))), "")
    return {"": value, "used": value, "idle": 1.0 - value}.get(state)


def _labels(series: SampleSeries) -> dict[str, str]:
    return dict(each.partition("=")[::2] for each in series.labels.split(",") if each)
