"""The signals in a version's processes: leaks of memory or threads, and collection time. Pure.

While a cache fills, it looks like a leak. So growth counts only if it is about to exhaust the
memory, or has not slowed down for a long time (ADR 95).
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping, Sequence
from itertools import pairwise
from typing import NamedTuple

from ssgovern.bilingual import Text
from ssgovern.capabilities.rollouts.judging.signals import SignalName

Series = Sequence[tuple[int, float]]
"""Times in milliseconds with their values, oldest first."""

_MINUTE_MS, _MIB = 60_000, 1 << 20
_FULL_SOON_MS = 5 * _MINUTE_MS
_RISE_MIN = 0.02
"""A smaller part of the limit is noise between two collections."""
_LEAKED_BYTES_MIN = 100 * _MIB
_LEAKED_THREADS_MIN = 500
"""The pools of Tomcat and Dubbo grow to 200 threads each."""
_GC_SHARE_MIN = 0.1


class ProcessFigures(NamedTuple):
    """The samples of one process while it ran one version."""

    instance: str
    series: Mapping[SignalName, Series]
    memory_limit_bytes: float = 0
    """0 if it is not known."""


class VersionProcesses(NamedTuple):
    """The processes of both versions, including those that have stopped."""

    new: Sequence[ProcessFigures] = ()
    old: Sequence[ProcessFigures] = ()


class ResourceSignal(NamedTuple):
    """One way in which a process can be worse."""

    name: SignalName
    finding: Text
    of_java: str
    """The key in `sdk/telemetry/quantities.py` of the figure that it reads."""
    of_python: str
    test: Callable[[Series, float, ProcessFigures], bool]
    """Receives a new process's series, the old version's usual value, and that process."""
    shown: Callable[[float], str]


def first_finding(processes: VersionProcesses, ignored: Collection[str]) -> tuple[str, str] | None:
    """Return a signal that a new process shows, and its figures. It needs old ones to compare."""
    for signal in RESOURCE_SIGNALS:
        olds = [
            sorted(v for _, v in own_figures.series.get(signal.name, ()))
            for own_figures in processes.old
        ]
        if signal.name in ignored or not any(olds):
            continue
        # The upper quartile leaves out both a spike and the time without traffic.
        usual = max(old_values[3 * len(old_values) // 4] for old_values in olds if old_values)
        for figures in processes.new:
            if (series := figures.series.get(signal.name)) and signal.test(series, usual, figures):
                values = map(signal.shown, (usual, series[-1][1]))
                return signal.name, f"{' -> '.join(values)}, {figures.instance}"
    return None


def _leaks_memory(series: Series, usual: float, process: ProcessFigures) -> bool:
    used, limit = series[-1][1], process.memory_limit_bytes
    if limit and used >= max(2 * limit / 3, 1.1 * usual) and _is_full_soon(series, limit):
        return True
    return used >= 2 * usual and _steady_growth(series, 24 * _MINUTE_MS) >= _LEAKED_BYTES_MIN


def _is_full_soon(series: Series, limit: float) -> bool:
    """Whether each of the last two rises was fast enough to reach the limit soon.

    A JVM updates the figure only when it collects the old generation, so one rise shows no rate.
    """
    peaks = [series[0]]
    for time_ms, used in series:
        if used < peaks[-1][1] / 2:
            peaks = [(time_ms, used)]
        elif used >= peaks[-1][1] + _RISE_MIN * limit:
            peaks.append((time_ms, used))
    # The last rise ends now, so that its rate falls while the figure stays level.
    points = [*peaks[-3:-1], series[-1]]
    rates = [(b - a) / max(b_ms - a_ms, _MINUTE_MS) for (a_ms, a), (b_ms, b) in pairwise(points)]
    return len(rates) == 2 and min(rates) * _FULL_SOON_MS >= limit - series[-1][1]


def _steady_growth(series: Series, span_ms: int) -> float:
    """Return the growth in the last span; 0 if a quarter of the span had far less than its part."""
    ends_ms = [series[-1][0] - n * span_ms // 4 for n in range(4, -1, -1)]
    if ends_ms[0] < series[0][0]:
        return 0
    values = [next(v for time_ms, v in reversed(series) if time_ms <= end) for end in ends_ms]
    growth = values[-1] - values[0]
    return growth if all(b - a >= growth / 6 for a, b in pairwise(values)) else 0


def _leaks_threads(series: Series, usual: float, _: ProcessFigures) -> bool:
    is_high = series[-1][1] >= max(2 * usual, usual + _LEAKED_THREADS_MIN)
    return is_high and _steady_growth(series, 8 * _MINUTE_MS) > 0


def _collects_long(series: Series, usual: float, _: ProcessFigures) -> bool:
    since_ms = series[-1][0] - 2 * _MINUTE_MS
    shares = [share for time_ms, share in series if time_ms >= since_ms]
    # A heap is collected often while it grows to its working size.
    is_warm = since_ms >= series[0][0] + 2 * _MINUTE_MS
    return is_warm and len(shares) > 1 and min(shares) >= max(_GC_SHARE_MIN, 3 * usual)


RESOURCE_SIGNALS = (
    ResourceSignal(
        "memory",
        Text(
            "{new} holds more memory than {old}, and it keeps growing: {detail}",
            "{new} 占用的内存多于 {old}，且仍在增长：{detail}",
        ),
        of_java="live_heap",
        of_python="process_memory",
        test=_leaks_memory,
        shown=lambda used: f"{used / _MIB:.0f} MiB",
    ),
    ResourceSignal(
        "gc-time",
        Text(
            "{new} spends more time on garbage collection than {old}: {detail}",
            "{new} 的垃圾回收时间多于 {old}：{detail}",
        ),
        of_java="gc",
        of_python="gc",
        test=_collects_long,
        shown="{:.1%}".format,
    ),
    ResourceSignal(
        "threads",
        Text(
            "{new} has more threads than {old}, and their number keeps growing: {detail}",
            "{new} 的线程多于 {old}，且仍在增加：{detail}",
        ),
        of_java="threads",
        of_python="threads",
        test=_leaks_threads,
        shown="{:.0f}".format,
    ),
)
