"""When a node is considered slow, and when it is considered recovered."""

from __future__ import annotations

from collections.abc import Iterable

from ssgovern.server.node.membership.degraded import CHECK_INTERVAL_S, SlownessDetector

_TRUSTED_AFTER_S = 30.0


def looks(writes: Iterable[tuple[float, float]], until_s: float) -> list[bool]:
    """Return `is_slow` at each check, for writes given as (start, end) in seconds."""
    detector, busy, found = SlownessDetector(), list(writes), []
    for number in range(1, int(until_s / CHECK_INTERVAL_S) + 1):
        now = number * CHECK_INTERVAL_S
        detector.check(next((begin for begin, end in busy if begin <= now < end), None))
        found.append(detector.is_slow)
    return found


def back_to_back(write_s: float, until_s: float) -> list[tuple[float, float]]:
    return [(n * write_s, (n + 1) * write_s) for n in range(int(until_s / write_s))]


def test_one_write_that_takes_seconds_is_enough() -> None:
    """A single write that takes several seconds marks the node as slow."""
    found = looks([(0.1, 6.0)], 6.0)
    assert found.index(True) * CHECK_INTERVAL_S <= 4.5
    assert found[-1]


def test_many_writes_that_take_long_are_as_bad_as_one() -> None:
    """Consecutive two-second writes mark the node as slow."""
    assert looks(back_to_back(2.0, 20.0), 20.0)[-1]


def test_a_disk_that_is_busy_all_the_time_is_not_slow() -> None:
    """Consecutive half-second writes do not mark the node as slow."""
    assert not any(looks(back_to_back(0.55, 60.0), 60.0))


def test_a_slow_node_recovers_after_a_quiet_period() -> None:
    """A slow node recovers only after 30 s without a slow write."""
    found = looks([(0.1, 6.0), (20.0, 26.0)], 26.0 + _TRUSTED_AFTER_S + 1.0)
    assert all(
        found[int(6.0 / CHECK_INTERVAL_S) : int((25.0 + _TRUSTED_AFTER_S) / CHECK_INTERVAL_S)]
    )
    assert not found[-1]


def test_a_single_stall_is_not_slowness() -> None:
    """One long process pause during a write does not mark the node as slow."""
    detector = SlownessDetector()
    for busy_since, missed in ((None, 0), (1.0, 0), (1.0, 120), (None, 0), (60.0, 0), (60.0, 0)):
        detector.check(busy_since, missed)
        assert not detector.is_slow


def test_repeated_stalls_are_slowness() -> None:
    """Repeated stalls, as on a swapping machine, mark the node as slow."""
    detector = SlownessDetector()
    for _ in range(5):
        detector.check(None, missed=9)
        detector.check(None)
        detector.check(None)
    assert detector.is_slow
