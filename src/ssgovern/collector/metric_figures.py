"""Computes the figures of applications' metrics from the points of all collectors. Pure.

The increase between two points of a series is spread evenly over the time between them. A gauge
keeps its value until its next point is overdue. If none has followed, it ended with its last point.
"""

from __future__ import annotations

import json
import math
from base64 import b64decode
from bisect import bisect_right
from collections import Counter, defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from itertools import pairwise
from typing import Any, NamedTuple

from ssgovern.capabilities.telemetry.answers import TelemetryLoss
from ssgovern.capabilities.telemetry.metric_answers import (
    AppMetric,
    MetricFigures,
    MetricLine,
    MetricPoint,
)
from ssgovern.capabilities.telemetry.queries import AppMetricsQuery
from ssgovern.collector.histograms import grouped
from ssgovern.collector.ingest.metric_points import EXPORTS, Buckets, add_buckets
from ssgovern.collector.partials import PartialAnswer
from ssgovern.collector.store.metric_reads import MetricTally, StoredPoint

_USUAL_DELAY_S = 60
"""The default interval of OpenTelemetry and Micrometer, for a series with only one point."""
_OVERDUE, _JITTER_MS = 1.5, 3_000
_OF_PROCESSES = ("", "version", "instance")
_PERCENTILES = {"p50": 0.5, "p95": 0.95, "p99": 0.99}


class _Steps(NamedTuple):
    """A range of time, divided at the multiples of `step_ms`."""

    since_ms: int
    until_ms: int
    step_ms: int
    settled_ms: int
    """The time up to which all processes have sent their measurements."""
    known_ms: float
    """A gauge whose next point was overdue before this time has ended."""

    def within(self, from_ms: int, to_ms: int) -> Iterator[tuple[int, int]]:
        """Yield the start of each step that overlaps a time, and the length of the overlap."""
        from_ms, to_ms = max(from_ms, self.since_ms), min(to_ms, self.until_ms)
        if from_ms < to_ms:
            for at_ms in range(from_ms - from_ms % self.step_ms, to_ms, self.step_ms):
                yield at_ms, min(to_ms, at_ms + self.step_ms) - max(from_ms, at_ms)


@dataclass(slots=True)
class _Increase:
    count: float = 0.0
    sum: float = 0.0
    buckets: Buckets = field(default_factory=dict)

    def add(self, other: _Increase, share: float) -> None:
        self.count += share * other.count
        self.sum += share * other.sum
        for bounds, count in other.buckets.items():
            self.buckets[bounds] = self.buckets.get(bounds, 0.0) + share * count

    def figures(self, kind: str, length_ms: int) -> dict[str, Any]:
        found = {"count": round(self.count, 9), "rate": 1000 * self.count / max(length_ms, 1)}
        if kind == "histogram" and self.count:
            found |= {"sum": self.sum, "mean": self.sum / self.count}
            found |= _percentiles(self.buckets, self.sum)
        return found


def metric_fields(
    query: AppMetricsQuery, partials: Sequence[PartialAnswer], now_ms: int
) -> dict[str, Any]:
    """Return the fields of the answer."""
    since_ms = min(partial.since_ms for partial in partials)
    until_ms = min(max(partial.until_ms for partial in partials), now_ms)
    meanings = {
        stream: meaning for partial in partials for stream, meaning in partial.meanings.items()
    }
    tallies = (metric for partial in partials for metric in partial.metrics)
    streams = grouped(tallies, lambda tally: meanings.get(tally.stream, tally.stream))
    merged = (
        some[-1]._replace(points=sorted({p[0]: p for tally in some for p in tally.points}.values()))
        for some in streams.values()
    )
    series = [tally for tally in merged if _overlaps(tally, since_ms, until_ms)]
    exports = [tally for tally in series if tally.name == EXPORTS]
    running = [
        tally.points[-1] for tally in exports if _held_until_ms(tally.points[-1]) >= until_ms
    ]
    delay_ms = 1000 * max((entry[1] or _USUAL_DELAY_S for entry in running), default=0)
    settled_ms = min([until_ms, *(entry[0] for entry in running)])
    step_ms = 1000 * max(partial.step_s for partial in partials)
    known_ms = math.inf if query.focus.is_confirmed else now_ms
    steps = _Steps(since_ms, until_ms, step_ms, settled_ms, known_ms)
    top = len(series) if query.focus.is_whole else query.top
    of_services = grouped(exports, lambda tally: tally.service)
    metrics = grouped(
        (tally for tally in series if tally.name != EXPORTS), lambda tally: (tally[2:5], tally.unit)
    )
    shown = [
        _metric(query, metrics[key], of_services.get(metrics[key][0].service, []), steps)
        for key in sorted(metrics)
    ]
    dropped = Counter[tuple[str, str, str]]()
    for loss in (telemetry_loss for partial in partials for telemetry_loss in partial.dropped):
        dropped[loss.service, loss.what, loss.why] += loss.count
    return {
        "step_ms": steps.step_ms,
        "delay_ms": delay_ms,
        "started_ms": max(partial.started_ms for partial in partials),
        "metrics": [metric.model_copy(update={"lines": metric.lines[:top]}) for metric in shown],
        "more": any(len(metric.lines) > top for metric in shown),
        "senders": sorted({(tally.service, _line_of(tally, query.by)) for tally in exports}),
        "dropped": [
            TelemetryLoss(service=service, what=what, why=why, count=count)
            for (service, what, why), count in dropped.most_common()
        ],
    }


def _overlaps(series: MetricTally, since_ms: int, until_ms: int) -> bool:
    last = series.points[-1]
    last_ms = _held_until_ms(last) if series.kind == "gauge" else last[0]
    return last_ms > since_ms and (series.start_ms or series.points[0][0]) <= until_ms


def _held_until_ms(point: StoredPoint) -> float:
    return point[0] + 1000 * _OVERDUE * (point[1] or _USUAL_DELAY_S) + _JITTER_MS


def _line_of(series: MetricTally, by: str) -> str:
    if by in _OF_PROCESSES:
        return getattr(series, by) if by else ""
    return str(json.loads(series.attributes).get(by.removeprefix("attribute."), ""))


def _metric(
    query: AppMetricsQuery, series: list[MetricTally], exports: list[MetricTally], steps: _Steps
) -> AppMetric:
    last = series[-1]
    # A counter stands still, rather than being unknown, while its process sends other metrics.
    idle = exports if last.kind == "counter" and query.by in _OF_PROCESSES else []
    lines = []
    for name, some in grouped([*series, *idle], lambda tally: _line_of(tally, query.by)).items():
        total, points = (
            _levels(some, steps) if last.kind == "gauge" else _increases(some, steps, last.kind)
        )
        shown = [MetricPoint(time_ms=at, **points[at]) for at in sorted(points) if query.name]
        lines.append(MetricLine(name=name, total=MetricFigures(**total), points=shown))
    lines.sort(key=lambda line: (-(line.total.count or line.total.sum or 0), line.name))
    keys = {key for text in {tally.attributes for tally in series} for key in json.loads(text)}
    return AppMetric(
        **{name: getattr(last, name) for name in ("service", "name", "kind", "unit")},
        description=last.description,
        series=len(series),
        attributes=sorted(keys),
        lines=lines,
    )


_Figures = tuple[dict[str, Any], dict[int, dict[str, Any]]]
"""The figures of the whole range, and those of each step."""


def _increases(series: Sequence[MetricTally], steps: _Steps, kind: str) -> _Figures:
    found: dict[int, _Increase] = defaultdict(_Increase)
    for tally in series:
        zero = (
            [(tally.start_ms, 0, 0.0, 0.0, "")] if 0 < tally.start_ms < tally.points[0][0] else []
        )
        for before, after in pairwise(zero + tally.points):
            since_ms, _, old_count, old_sum, old_buckets = before
            until_ms, _, new_count, new_sum, new_buckets = after
            increase = _Increase(new_count, new_sum)
            if new_count != old_count:
                add_buckets(increase.buckets, b64decode(new_buckets))
            # A total that has fallen was reset, by a sender that gives no start time.
            if new_count >= old_count:
                increase.count, increase.sum = new_count - old_count, new_sum - old_sum
                add_buckets(increase.buckets, b64decode(old_buckets) if increase.count else b"", -1)
            for at_ms, length_ms in steps.within(since_ms, until_ms):
                found[at_ms].add(increase, length_ms / (until_ms - since_ms))
    total = _Increase()
    for increase in found.values():
        total.add(increase, 1.0)
    # Leave out the steps for which some exports are still to come: they would look like a fall.
    # If that is all of them, the range is so short that a low figure is better than none.
    lengths_ms = dict(steps.within(steps.since_ms, steps.until_ms))
    settled = [at for at in found if min(at + steps.step_ms, steps.until_ms) <= steps.settled_ms]
    points = {at: found[at].figures(kind, lengths_ms[at]) for at in settled or found}
    return total.figures(kind, steps.until_ms - steps.since_ms), points


def _levels(series: Sequence[MetricTally], steps: _Steps) -> _Figures:
    found: dict[int, list[float]] = defaultdict(list)
    ended: dict[int, list[float]] = defaultdict(list)
    starts_ms = [at_ms for at_ms, _ in steps.within(steps.since_ms, steps.until_ms)]
    for tally in series:
        times_ms = [point[0] for point in tally.points]
        has_ended = _held_until_ms(tally.points[-1]) < steps.known_ms
        for at_ms in starts_ms:
            end_ms = min(at_ms + steps.step_ms - 1, steps.until_ms)
            index = bisect_right(times_ms, end_ms)
            if index and _held_until_ms(tally.points[index - 1]) >= end_ms:
                into = ended if has_ended and times_ms[-1] < end_ms else found
                into[at_ms].append(tally.points[index - 1][2])
    # Without a successor nothing counts twice, and a job that exports only once stays visible.
    found = ended | found
    points: dict[int, dict[str, Any]] = {
        at_ms: {"sum": sum(some), "mean": sum(some) / len(some), "min": min(some), "max": max(some)}
        for at_ms, some in found.items()
    }
    return points.get(starts_ms[-1], {}) if starts_ms else {}, points


def _percentiles(buckets: Buckets, values_sum: float) -> dict[str, Any]:
    """Estimate percentiles, assuming that the values of a bucket are spread evenly."""
    filled = sorted((bounds, count) for bounds, count in buckets.items() if count > 1e-9)
    beyond = None
    if filled and filled[-1][0][0] == filled[-1][0][1] > 0:
        # The last bucket is open. The sum shows how large its values are at least, on average.
        (bound, _), count = filled[-1]
        beyond = max(bound, (values_sum - sum(high * n for (_, high), n in filled[:-1])) / count)
    if filled and filled[0][0][0] == 0:
        # The first bucket can be far too wide: OpenTelemetry's default one ends at 5, even for
        # seconds. Narrow it to what the sum of the values allows.
        (_, high), count = filled[0]
        rest = values_sum - sum(low * n for (low, _), n in filled)
        if rest > 0:
            filled[0] = (0.0, min(high, 2 * rest / count)), count
    total, found = sum(count for _, count in filled), dict[str, Any]()
    for name, share in _PERCENTILES.items():
        rank = share * total
        for (low, high), count in filled:
            if rank <= count:
                found[name] = low + (high - low) * rank / count
                if beyond and low == filled[-1][0][0]:
                    found[name] = beyond
                    found.setdefault("beyond_buckets", []).append(name)
                break
            rank -= count
    return found
