"""Computes the metrics of alarm rules, interval by interval, from the answers to queries. Pure."""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import lru_cache
from statistics import fmean
from typing import NamedTuple

from ssgovern.capabilities.telemetry.alarms.ledger import EVERY
from ssgovern.capabilities.telemetry.alarms.machine import STEP_S
from ssgovern.capabilities.telemetry.alarms.refusals import refused_ratios
from ssgovern.capabilities.telemetry.answers import CallFigures, SampleSeries, SignCount
from ssgovern.capabilities.telemetry.rule_counts import RuleCounts
from ssgovern.sdk.rules.language.matching import compile_patterns
from ssgovern.sdk.rules.language.model import AlarmCondition
from ssgovern.sdk.telemetry.quantities import QUANTITIES, Quantity, Readings, labels_of

OF_CALLS = ("rate", "error-ratio", "p50", "p95", "p99", "refused-ratio", "open-breakers")
OF_PROCESSES = {
    "cpu": "core",
    "load": "load",
    "loop-lag": "lag",
    "gc-pause": "longest_pause",
    "gc-time": "gc",
    "process-memory": "process_memory",
    "heap": "heap",
}
OF_MACHINES = {
    "cpu": "processor",
    "memory": "memory",
    "disk": "disk_space",
    "disk-io": "disk",
    "network": "network",
}
"""For each metric, the key of its quantity."""
OF_RULES: Mapping[str, Sequence[str]] = {
    "refused-ratio": ("process.calls.refused",),
    "open-breakers": ("process.breakers.open", "process.instances.ejected"),
}
STUCK = "stuck-transactions"
LINK_AGE = "link-age"
ERROR_LOGS = "error-logs"
ADDS_UP = ("cpu", "load")
"""The metrics that measure work shared among instances, and so fall when instances are added."""

_WINDOW_S, _QUIET_WINDOW_S = 60, 300

Subject = tuple[str, str]
"""The subject of a reading: a service or `*`, and a route, version, instance, machine or ""."""
CallWindows = dict[tuple[str, str, int], dict[Subject, list[CallFigures]]]
"""Calls by a condition's `on` and `lane`, and by the seconds of the window."""
Combine = Callable[[list[float]], float]


class AlarmReading(NamedTuple):
    """A metric's value over the window that ends with one interval.

    `newest` is the value of that interval alone, or None if the interval adds nothing. If the value
    combines the samples of instances, `instances` is their number. Otherwise it is 0.
    """

    value: float
    newest: float | None
    instances: int = 0
    is_floor: bool = False
    """Whether the true value may be any amount higher."""


@dataclass(slots=True)
class SampleSender:
    """The latest samples of a machine or a process, and the names of those from this interval."""

    readings: Readings
    fresh: Collection[str]
    computed: dict[int, tuple[str, float] | None] = field(default_factory=dict)
    """For the `id` of each quantity that was read, the name of its sample and its value."""


@dataclass(slots=True)
class IntervalData:
    """The telemetry of one namespace, up to the end of one interval."""

    end_ms: int = 0
    calls: CallWindows = field(default_factory=dict)
    """For each `on` and window in seconds, the calls as the callee and as its callers saw them."""
    unmarked_calls: CallWindows = field(default_factory=dict)
    """Like `calls`, for the conditions that count a marked failure by its status."""
    marking: Collection[str] = ()
    """The services whose marked failures turn a switch on, unless its rule says otherwise."""
    of_rules: dict[str, list[SampleSeries]] = field(default_factory=dict)
    rule_counts: dict[int, list[RuleCounts]] = field(default_factory=dict)
    """For each window in seconds, the calls that rules have passed and refused."""
    error_logs: dict[int, list[SignCount]] = field(default_factory=dict)
    """For each window in seconds, the error lines; absent unless all collectors answered."""
    app_metrics: dict[AlarmCondition, dict[Subject, AlarmReading]] = field(default_factory=dict)
    """The readings of each condition on an application's own metric, without its threshold."""
    processes: dict[Subject, SampleSender] = field(default_factory=dict)
    machines: dict[str, SampleSender] = field(default_factory=dict)
    placement: dict[str, Sequence[str]] = field(default_factory=dict)
    """The services on each machine."""
    lanes: Mapping[Subject, str] = field(default_factory=dict)
    """The lane of each instance that is in one."""
    machine_lanes: Mapping[Subject, Collection[str]] = field(default_factory=dict)
    """The lanes of a service's processes on a machine, if the service has an instance in a lane."""
    instances: Mapping[str, int] | None = None
    """Available instances by service; None if the registry was not asked."""
    stuck: Mapping[str, int] | None = None
    """Stuck transactions by the service that began them; None if the nodes were not asked."""
    link_ages_s: Mapping[str, float] | None = None
    """The age of each linked site's copies; None if the registry was not asked."""
    is_complete: bool = False
    """Whether all collectors answered, so that a service without calls really had none."""


def windows_s(when: AlarmCondition) -> Sequence[int]:
    """Return the windows of a condition on calls. The first that has enough calls is read."""
    if when.over_s:
        return (-(-round(when.over_s) // STEP_S) * STEP_S,)
    if when.metric in ("rate", "open-breakers"):
        return (STEP_S,)
    return (_WINDOW_S, _QUIET_WINDOW_S) if when.of_at_least > 1 else (_WINDOW_S,)


def without_threshold(when: AlarmCondition) -> AlarmCondition:
    """Return the part of a condition that determines its readings."""
    return replace(when, above=0.0 if is_raised_by_ended_series(when) else None, below=None)


def is_raised_by_ended_series(when: AlarmCondition) -> bool:
    """Whether the last value of a process that was replaced could meet a condition falsely."""
    return when.metric == "gauge" and when.stat == "sum" and when.above is not None


def is_of_machines(when: AlarmCondition) -> bool:
    """Whether a condition reads the samples of machines."""
    return when.metric in OF_MACHINES and (when.on == "machine" or when.metric not in OF_PROCESSES)


def quantity_of(when: AlarmCondition) -> Quantity | None:
    """Return the quantity of machines or processes that a condition reads, if it reads one."""
    return QUANTITIES.get(
        (OF_MACHINES if is_of_machines(when) else OF_PROCESSES).get(when.metric, "")
    )


def is_zero_if_absent(when: AlarmCondition, interval: IntervalData) -> bool:
    """Whether a subject without a reading has the value 0, rather than no data."""
    if when.metric == "instances":
        return interval.instances is not None
    if when.metric == STUCK:
        return interval.stuck is not None
    if when.metric == LINK_AGE:
        return interval.link_ages_s is not None
    if when.metric == ERROR_LOGS:
        return {STEP_S, windows_s(when)[0]} <= interval.error_logs.keys()
    # Versions and instances are retired on purpose.
    return when.metric == "rate" and when.on in ("service", "route") and interval.is_complete


_test_of = lru_cache(1024)(compile_patterns)


def selects(when: AlarmCondition, subject: str) -> bool:
    """Whether a condition's `only` selects a subject. A route may be named without its method."""
    if not when.only:
        return True
    if when.on == "route" and not any(" " in pattern for pattern in when.only):
        subject = re.sub("^[A-Z]+ ", "", subject)
    return _test_of(when.only)(subject)


def instance_of(process: str) -> str:
    """Return the instance of a process, which the SDK names `INSTANCE#PID`."""
    return process.rpartition("#")[0] or process


def _is_in_lane(when: AlarmCondition, interval: IntervalData, service: str, process: str) -> bool:
    """Whether a process is in the lane that a condition watches, which by default is none."""
    return when.lane in (EVERY, interval.lanes.get((service, instance_of(process)), ""))


def read(when: AlarmCondition, interval: IntervalData) -> dict[Subject, AlarmReading]:
    """Return the readings of all services for one interval.

    A machine's reading appears once under `*`, and once under each service that runs on it.
    """
    of_nodes: dict[str, Mapping[str, float] | None] = {
        "instances": interval.instances,
        STUCK: interval.stuck,
        LINK_AGE: interval.link_ages_s,
    }
    if when.metric in of_nodes:
        return {(k, ""): AlarmReading(n, n) for k, n in (of_nodes[when.metric] or {}).items()}
    if when.name:
        found = interval.app_metrics.get(without_threshold(when), {})
    elif when.metric == ERROR_LOGS:
        found = _of_error_logs(when, interval) if is_zero_if_absent(when, interval) else {}
    elif (quantity := quantity_of(when)) is None:
        found = _of_calls(when, interval)
    else:
        found = (_of_machines if is_of_machines(when) else _of_processes)(when, interval, quantity)
    return {subject: reading for subject, reading in found.items() if selects(when, subject[1])}


def _of_error_logs(when: AlarmCondition, interval: IntervalData) -> dict[Subject, AlarmReading]:
    def a_minute(window_s: int) -> dict[Subject, float]:
        lines: dict[Subject, float] = defaultdict(float)
        for count in interval.error_logs[window_s]:
            part = {"version": count.version, "instance": count.instance}.get(when.on)
            if part != "" and _is_in_lane(when, interval, count.service, count.instance):
                lines[count.service, part or ""] += count.times * 60 / window_s
        return lines

    newest, lines = a_minute(STEP_S), a_minute(windows_s(when)[0])
    return {key: AlarmReading(value, newest[key]) for key, value in lines.items()}


def _of_calls(when: AlarmCondition, interval: IntervalData) -> dict[Subject, AlarmReading]:
    newest = _over(when, interval, STEP_S, 1)
    idle = 0.0 if is_zero_if_absent(when, interval) else None
    values: dict[Subject, float] = {}
    for window_s in reversed(windows_s(when)):
        values |= _over(when, interval, window_s, max(when.of_at_least, 1))
    return {key: AlarmReading(value, newest.get(key, idle)) for key, value in values.items()}


def _over(
    when: AlarmCondition, interval: IntervalData, window_s: int, calls_min: int
) -> dict[Subject, float]:
    """Return a metric of calls over one window, for the subjects that have enough calls."""
    by_rules: dict[str, float] = defaultdict(float)
    since_ms = interval.end_ms - 1000 * window_s
    for name in OF_RULES.get(when.metric, ()):
        for series in interval.of_rules.get(name, ()):
            if not _is_in_lane(when, interval, series.service, series.instance):
                continue
            total = sum(mean for time_ms, mean, _ in series.points if time_ms >= since_ms)
            by_rules[labels_of(series.labels).get("service", "")] += total
    sides_of = interval.calls if when.marked else interval.unmarked_calls
    measured = sides_of.get((when.on, when.lane, window_s), {})
    if when.on == "instance":
        measured = {
            key: figures for key, figures in measured.items() if _is_in_lane(when, interval, *key)
        }
    if when.metric == "refused-ratio":
        ratios = refused_ratios(
            {
                service: max(figures.calls for figures in sides)
                for (service, _), sides in measured.items()
            },
            {service: rate * STEP_S for service, rate in by_rules.items()},
            interval.rule_counts.get(window_s, ()),
            calls_min,
        )
        return {(service, ""): ratio for service, ratio in ratios.items()}
    values: dict[Subject, float] = {}
    for subject, sides in measured.items():
        calls = max(figures.calls for figures in sides)
        enough = [figures for figures in sides if figures.calls >= calls_min]
        if when.metric == "rate":
            values[subject] = calls / window_s
        elif when.metric == "open-breakers":
            values[subject] = by_rules[subject[0]]
        elif not enough:
            continue
        elif when.metric == "error-ratio":
            # Use the higher of the callers' and the callee's error ratio, because each view is
            # incomplete: only callers see refused connections, and only the callee sees the calls
            # of all callers.
            values[subject] = max(figures.errors / figures.calls for figures in enough)
        else:
            values[subject] = getattr(enough[0], f"{when.metric}_ms") / 1000
    return values


def _sampled(quantity: Quantity, sender: SampleSender) -> AlarmReading | None:
    if id(quantity) not in sender.computed:
        sender.computed[id(quantity)] = quantity.named_value(sender.readings)
    if (found := sender.computed[id(quantity)]) is None:
        return None
    name, value = found
    return AlarmReading(value, value if name in sender.fresh else None)


def _combined(
    readings: Iterable[tuple[Subject, AlarmReading]], combine: Combine
) -> dict[Subject, AlarmReading]:
    """Combine the readings of each subject. Senders report at different moments of a minute."""
    grouped: dict[Subject, list[AlarmReading]] = defaultdict(list)
    for subject, reading in readings:
        grouped[subject].append(reading)
    found = {}
    for subject, some in grouped.items():
        if len(some) == 1:
            found[subject] = AlarmReading(some[0].value, some[0].newest, 1)
            continue
        fresh = [alarm_reading.newest for alarm_reading in some if alarm_reading.newest is not None]
        value = combine([alarm_reading.value for alarm_reading in some])
        found[subject] = AlarmReading(value, combine(fresh) if fresh else None, len(some))
    return found


def _of_processes(
    when: AlarmCondition, interval: IntervalData, quantity: Quantity
) -> dict[Subject, AlarmReading]:
    combine: Combine = fmean if when.metric in ADDS_UP else max
    # Drop the PID, so that an alarm keeps its identity when the process restarts.
    processes = (
        ((service, instance_of(process)), reading)
        for (service, process), sender in interval.processes.items()
        if _is_in_lane(when, interval, service, process) and (reading := _sampled(quantity, sender))
    )
    instances = _combined(processes, combine)
    if when.on == "instance":
        return {
            subject: alarm_reading._replace(instances=0)
            for subject, alarm_reading in instances.items()
        }
    return _combined(
        (((name, ""), alarm_reading) for (name, _), alarm_reading in instances.items()), combine
    )


def _of_machines(
    when: AlarmCondition, interval: IntervalData, quantity: Quantity
) -> dict[Subject, AlarmReading]:
    sampled = {name: _sampled(quantity, sender) for name, sender in interval.machines.items()}
    placed = [
        ((service, machine), reading)
        for machine, reading in sampled.items()
        if reading is not None
        for service in _watched_on(when, interval, machine)
    ]
    if when.on == "machine":
        return dict(placed)
    return _combined((((name, ""), reading) for (name, _), reading in placed if name != EVERY), max)


def _watched_on(when: AlarmCondition, interval: IntervalData, machine: str) -> list[str]:
    """Return a machine's services and `*`. A laptop with only a lane's instances has none."""
    placed = interval.placement.get(machine, ())
    watched = [
        service
        for service in placed
        if when.lane in (EVERY, *interval.machine_lanes.get((service, machine), [""]))
    ]
    return [EVERY, *watched] if watched or (not placed and when.lane in ("", EVERY)) else []
