"""When a node is taken to be slow, and when it is trusted again."""

from __future__ import annotations

from collections.abc import Iterable

from ssgovern.node.membership.degraded import CHECK_INTERVAL_S, SlownessDetector

_TRUSTED_AFTER_S = 30.0


def looks(writes: Iterable[tuple[float, float]], until_s: float) -> list[bool]:
    """Look at a disk that was at writes from one second to another; return whether it is slow."""
    detector, busy, found = SlownessDetector(), list(writes), []
    for number in range(1, int(until_s / CHECK_INTERVAL_S) + 1):
        now = number * CHECK_INTERVAL_S
        detector.check(next((begin for begin, end in busy if begin <= now < end), None))
        found.append(detector.is_slow)
    return found


def back_to_back(write_s: float, until_s: float) -> list[tuple[float, float]]:
    return [(n * write_s, (n + 1) * write_s) for n in range(int(until_s / write_s))]


def test_one_write_that_takes_seconds_is_enough() -> None:
    """Whoever waits for it does not wait for the next as well."""
    found = looks([(0.1, 6.0)], 6.0)
    assert found.index(True) * CHECK_INTERVAL_S <= 4.5
    assert found[-1]


def test_many_writes_that_take_long_are_as_bad_as_one() -> None:
    """None of them alone would be."""
    assert looks(back_to_back(2.0, 20.0), 20.0)[-1]


def test_a_disk_that_is_busy_all_the_time_is_not_slow() -> None:
    """Writes of half a second are what a loaded disk does."""
    assert not any(looks(back_to_back(0.55, 60.0), 60.0))


def test_it_is_trusted_when_it_kept_up_for_a_while() -> None:
    """Between two slow writes it does nothing, and that proves nothing."""
    found = looks([(0.1, 6.0), (20.0, 26.0)], 26.0 + _TRUSTED_AFTER_S + 1.0)
    assert all(
        found[int(6.0 / CHECK_INTERVAL_S) : int((25.0 + _TRUSTED_AFTER_S) / CHECK_INTERVAL_S)]
    )
    assert not found[-1]


def test_to_stand_still_once_is_no_reason() -> None:
    """Somebody paused the process for a minute, in the middle of a write."""
    detector = SlownessDetector()
    for busy_since, missed in ((None, 0), (1.0, 0), (1.0, 120), (None, 0), (60.0, 0), (60.0, 0)):
        detector.check(busy_since, missed)
        assert not detector.is_slow


def test_to_stand_still_again_and_again_is() -> None:
    """The machine swaps: it runs for a second and a half, and stands still for four."""
    detector = SlownessDetector()
    for _ in range(5):
        detector.check(None, missed=9)
        detector.check(None)
        detector.check(None)
    assert detector.is_slow
