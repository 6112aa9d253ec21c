"""A node's metrics for the last few minutes, by period, for the console's charts.

Reads existing counters, and uses no clock: the caller passes the time with each tick. Keeps at most
`limits.CHART_PERIODS_MAX` periods.
"""

from __future__ import annotations

from collections import Counter, deque
from collections.abc import Callable, Iterable
from typing import NamedTuple

from ssgovern import limits
from ssgovern.core.replication.replicated import ReplicatedPrimary
from ssgovern.model import NodeId
from ssgovern.server.node.metrics.histogram import Histogram
from ssgovern.wire.pb import native_pb2


class _Period(NamedTuple):
    ended_s: float
    took_s: float
    entries: int
    pushes: list[int]
    stall_ms: float


class RecentMetrics:
    """A short history of one node's metrics, divided into periods of time.

    The argument `entries` is a function that returns how many entries have been committed so far.
    """

    def __init__(self, entries: Callable[[], int], delays: Histogram) -> None:
        self._entries = entries
        self._delays = delays
        self._periods: deque[_Period] = deque(maxlen=limits.CHART_PERIODS_MAX)
        self._began_s: float | None = None
        self._entries_then = 0
        self._pushes_then: list[int] = []
        self._stall_ms = 0.0

    def __repr__(self) -> str:
        return f"<RecentMetrics {len(self._periods)} periods>"

    def tick(self, now_s: float, late_ms: float) -> None:
        """Advance the time. `late_ms` is the event loop's delay for this tick."""
        if self._began_s is None:
            self._begin(now_s)
            return
        self._stall_ms = max(self._stall_ms, late_ms)
        took_s = now_s - self._began_s
        if took_s * 1000.0 < limits.CHART_PERIOD_MS:
            return
        self._periods.append(
            _Period(
                now_s,
                took_s,
                self._entries() - self._entries_then,
                [n - then for n, then in zip(self._delays.counts, self._pushes_then, strict=True)],
                self._stall_ms,
            )
        )
        self._begin(now_s)

    def _begin(self, now_s: float) -> None:
        self._began_s = now_s
        self._entries_then = self._entries()
        self._pushes_then = list(self._delays.counts)
        self._stall_ms = 0.0

    def tell(self, now_s: float, lately_ms: int) -> native_pb2.NodeDetails:
        """Return the periods that ended in the last `lately_ms`."""
        since_s = now_s - lately_ms / 1000.0
        return native_pb2.NodeDetails(
            loop_stall_ms=int(max((period.stall_ms for period in self._periods), default=0.0)),
            push_bounds_s=self._delays.bounds,
            periods=[
                native_pb2.Period(
                    ended_ms=int((now_s - period.ended_s) * 1000.0),
                    took_ms=int(period.took_s * 1000.0),
                    entries=period.entries,
                    pushes=period.pushes,
                )
                for period in self._periods
                if period.ended_s > since_s
            ],
        )


def replica_lags(primaries: Iterable[ReplicatedPrimary]) -> Counter[NodeId]:
    """Return each replica's unacknowledged entries, summed over these shards."""
    found: Counter[NodeId] = Counter()
    for primary in primaries:
        for node, entries in primary.lags():
            found[node] += entries
    return found
