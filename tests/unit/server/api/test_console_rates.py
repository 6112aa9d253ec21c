"""Chart data merged from the histories of several nodes."""

from __future__ import annotations

import pytest

from ssgovern import limits
from ssgovern.model import NodeId
from ssgovern.server.api.http.console.rates import Rates, quantile_ms
from ssgovern.wire.pb import native_pb2

PERIOD_MS = limits.CHART_PERIOD_MS
BEGIN_MS = 1_800_000_000_000
BOUNDS_S = (0.001, 0.01)


class Memory:
    """A node with a constant commit rate and its own sampling schedule."""

    def __init__(self, per_s: int, beat_ms: int) -> None:
        self.per_s = per_s
        self.beat_ms = beat_ms

    def says(self, now_ms: int, lately_ms: int) -> native_pb2.StatusResponse:
        details = native_pb2.NodeDetails(push_bounds_s=BOUNDS_S)
        for back in range(limits.CHART_PERIODS_MAX - 1, -1, -1):
            ended_ms = (now_ms - self.beat_ms) % PERIOD_MS + back * PERIOD_MS
            if ended_ms < lately_ms:
                details.periods.add(
                    ended_ms=ended_ms,
                    took_ms=PERIOD_MS,
                    entries=self.per_s * PERIOD_MS // 1000,
                    pushes=[0, 100, 0],
                )
        return native_pb2.StatusResponse(details=details)


def test_the_first_poll_fills_the_charts() -> None:
    """One poll fills the charts with the sum over all nodes, whatever their sampling schedules."""
    rates = Rates()
    nodes = {NodeId(1): Memory(10, 0), NodeId(2): Memory(20, 700), NodeId(3): Memory(30, 1_900)}
    asked_ms = rates.wanted_ms(BEGIN_MS)
    assert asked_ms == PERIOD_MS * limits.CHART_PERIODS_MAX
    rates.take(BEGIN_MS, {node: memory.says(BEGIN_MS, asked_ms) for node, memory in nodes.items()})
    points = list(rates.points)
    assert len(points) >= limits.CHART_PERIODS_MAX - 3
    # The oldest period of some nodes began before that of others.
    assert {point.changes_per_s for point in points[1:]} == {60.0}
    assert points[-1].time_ms > BEGIN_MS - 2 * PERIOD_MS
    assert points[-1].push_ms_p50 == pytest.approx(5.5)


def test_answers_add_what_is_new_and_count_nothing_twice() -> None:
    """Varying response latency neither duplicates nor drops a period."""
    rates = Rates()
    nodes = {NodeId(1): Memory(10, 0), NodeId(2): Memory(20, 700)}
    now_ms = BEGIN_MS
    for turn in range(400):
        asked_ms = rates.wanted_ms(now_ms)
        late_ms = turn * 37 % 300
        rates.take(
            now_ms + late_ms,
            {node: memory.says(now_ms, asked_ms) for node, memory in nodes.items()},
        )
        assert turn == 0 or asked_ms < 5 * PERIOD_MS
        now_ms += 1_000
    times = [point.time_ms for point in rates.points]
    assert times == list(range(times[0], times[0] + len(times) * PERIOD_MS, PERIOD_MS))
    assert len(times) == limits.CHART_PERIODS_MAX
    assert {point.changes_per_s for point in rates.points} == {30.0}


def test_a_silent_node_delays_charts_only_briefly() -> None:
    """Charts keep updating without a node that runs another version or has left."""
    rates = Rates()
    memory = Memory(10, 0)
    for turn in range(12):
        now_ms = BEGIN_MS + turn * 1_000
        said = {NodeId(1): memory.says(now_ms, 10_000), NodeId(2): native_pb2.StatusResponse()}
        rates.take(now_ms, said)
    assert rates.points[-1].time_ms >= now_ms - 4 * PERIOD_MS
    assert rates.points[-1].changes_per_s == 10.0
    rates.take(now_ms + 1_000, {NodeId(1): memory.says(now_ms + 1_000, 10_000)})
    assert rates.points[-1].time_ms >= now_ms - PERIOD_MS


@pytest.mark.parametrize(
    ("counts", "share", "expected"),
    [
        ([10, 0, 0], 0.5, 0.5),
        ([0, 10, 0], 0.5, 5.5),
        ([50, 49, 1], 0.99, 10.0),
        ([0, 0, 5], 0.99, 10.0),
        ([0, 0, 0], 0.5, None),
        ([1, 2], 0.5, None),
    ],
)
def test_a_quantile_lies_between_its_bounds(
    counts: list[int], share: float, expected: float | None
) -> None:
    """A quantile is interpolated between bucket bounds and capped at the highest bound."""
    found = quantile_ms(BOUNDS_S, counts, share)
    assert found == (None if expected is None else pytest.approx(expected))
