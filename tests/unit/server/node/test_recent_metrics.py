"""A node's metrics for the last few minutes."""

from __future__ import annotations

from ssgovern import limits
from ssgovern.server.node.metrics.histogram import Histogram
from ssgovern.server.node.metrics.recent import RecentMetrics

PERIOD_S = limits.CHART_PERIOD_MS / 1000.0


def test_metrics_are_kept_per_period_and_bounded() -> None:
    """Metrics are kept per period, queries return only their window, and old periods expire."""
    committed = 0
    delays = Histogram((0.001, 0.01))
    recent = RecentMetrics(lambda: committed, delays)
    recent.tick(0.0, 900.0)
    for number in range(1, limits.CHART_PERIODS_MAX + 10):
        committed += number
        delays.observe(0.005, number)
        recent.tick((number - 0.5) * PERIOD_S, 30.0)
        recent.tick(number * PERIOD_S, 0.0)
    now_s = number * PERIOD_S + 0.3
    details = recent.tell(now_s, 3 * limits.CHART_PERIOD_MS)
    assert [period.entries for period in details.periods] == [number - 2, number - 1, number]
    assert list(details.periods[-1].pushes) == [0, number, 0]
    assert details.periods[-1].ended_ms in (299, 300)
    assert details.periods[-1].took_ms == limits.CHART_PERIOD_MS
    # The stall before the first period is not counted.
    assert details.loop_stall_ms == 30
    assert len(recent.tell(now_s, 1 << 31).periods) == limits.CHART_PERIODS_MAX


def test_ticks_that_come_late_make_longer_periods() -> None:
    """A period that includes a loop stall reports its actual duration."""
    committed = 0
    recent = RecentMetrics(lambda: committed, Histogram((0.001,)))
    recent.tick(10.0, 0.0)
    committed = 50
    recent.tick(20.0, 10_000.0)
    [period] = recent.tell(20.0, 60_000).periods
    assert (period.took_ms, period.entries) == (10_000, 50)
