"""Cluster-wide chart data, combined from each node's recent measurements.

This module does no I/O. Each node measures its rates in periods, and the periods of different nodes
start at different times. To compute the chart's point for a given time, this module takes each
node's period that contains that time, and adds up their rates.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable, Mapping, Sequence
from typing import NamedTuple

from ssgovern import limits
from ssgovern.model import NodeId
from ssgovern.wire.pb import native_pb2

_PERIOD_MS = limits.CHART_PERIOD_MS
_WHOLE_MS = _PERIOD_MS * limits.CHART_PERIODS_MAX
_PATIENCE_MS = 3 * _PERIOD_MS
"""How long to wait for a node's report before finishing a point without that node."""


class Point(NamedTuple):
    """The chart values at one instant."""

    time_ms: int
    changes_per_s: float
    push_ms_p50: float | None
    """The median push latency, or None if nothing was pushed."""
    push_ms_p99: float | None


class _Sum:
    """One unfinished point of the chart: the sum of the values that nodes have reported so far for
    that time.
    """

    __slots__ = ("changes_per_s", "pushes")

    def __init__(self) -> None:
        self.changes_per_s = 0.0
        self.pushes: list[float] = []


class Rates:
    """A cluster's rates over the last few minutes. Node reports may arrive in any order."""

    def __init__(self) -> None:
        self.points: deque[Point] = deque(maxlen=limits.CHART_PERIODS_MAX)
        self._sums: dict[int, _Sum] = {}
        """Unfinished points by timestamp, which is a multiple of the period."""
        self._known_ms: dict[NodeId, int] = {}
        """The end of each node's last reported period."""
        self._bounds_s: Sequence[float] = ()

    def __repr__(self) -> str:
        return f"<Rates {len(self.points)} points, {len(self._sums)} to come>"

    def wanted_ms(self, now_ms: int) -> int:
        """Return how much history to request from the nodes."""
        last_ms = min(self._known_ms.values(), default=0)
        return max(1, min(_WHOLE_MS, now_ms - last_ms + _PERIOD_MS))

    def take(self, now_ms: int, statuses: Mapping[NodeId, native_pb2.StatusResponse]) -> None:
        """Add freshly received node statuses."""
        for node in [node_id for node_id in self._known_ms if node_id not in statuses]:
            del self._known_ms[node]
        for node, status in statuses.items():
            self._take_node(now_ms, node, status.details)
        reported_ms = min(self._known_ms.values(), default=0)
        until_ms = max(reported_ms, now_ms - _PATIENCE_MS)
        for moment in sorted(self._sums):
            if moment >= until_ms:
                break
            self._finish(moment, self._sums.pop(moment))

    def _take_node(self, now_ms: int, node: NodeId, details: native_pb2.NodeDetails) -> None:
        self._bounds_s = details.push_bounds_s or self._bounds_s
        known_ms = self._known_ms.get(node, 0)
        for period in details.periods:
            ended_ms = now_ms - period.ended_ms
            if ended_ms < known_ms + _PERIOD_MS // 2:
                # This period has already been counted. The comparison allows an error of half a
                # period, because the computed end time varies with the network delay.
                continue
            began_ms = ended_ms - period.took_ms
            if abs(began_ms - known_ms) < _PERIOD_MS // 2:
                began_ms = known_ms
            self._add(began_ms, ended_ms, period)
            known_ms = ended_ms
        self._known_ms[node] = known_ms

    def _add(self, began_ms: int, ended_ms: int, period: native_pb2.Period) -> None:
        past_ms = self.points[-1].time_ms if self.points else 0
        first = -(-began_ms // _PERIOD_MS) * _PERIOD_MS
        for moment in range(max(first, past_ms + _PERIOD_MS), ended_ms, _PERIOD_MS):
            if moment <= ended_ms - _WHOLE_MS:
                continue
            total = self._sums.setdefault(moment, _Sum())
            total.changes_per_s += 1000.0 * period.entries / max(1, period.took_ms)
            if len(total.pushes) != len(period.pushes):
                total.pushes = [0.0] * len(period.pushes)
            for at, count in enumerate(period.pushes):
                total.pushes[at] += count

    def _finish(self, moment: int, total: _Sum) -> None:
        p50, p99 = (quantile_ms(self._bounds_s, total.pushes, share) for share in (0.5, 0.99))
        self.points.append(Point(moment, total.changes_per_s, p50, p99))


def quantile_ms(bounds_s: Sequence[float], counts: Iterable[float], share: float) -> float | None:
    """Estimate a quantile from a histogram; None if it is empty.

    `counts` has one non-cumulative bucket per bound, plus an overflow bucket.
    """
    found = list(counts)
    wanted = share * sum(found)
    if wanted <= 0.0 or len(found) != len(bounds_s) + 1:
        return None
    below_s = 0.0
    for bound_s, count in zip(bounds_s, found, strict=False):
        if count >= wanted:
            return (below_s + (bound_s - below_s) * wanted / count) * 1000.0
        wanted -= count
        below_s = bound_s
    return below_s * 1000.0
