"""The timetable of checks, and the clock that it runs on."""

from __future__ import annotations

import random
from typing import Any

from support.builders import ORDERS

from ssgovern.capabilities.checks import limits
from ssgovern.capabilities.checks.scheduler import CheckResult, CheckScheduler, StallFreeClock
from ssgovern.wire.pb import model_pb2

PASSING = CheckResult(model_pb2.CHECK_STATE_PASSING, "")
CRITICAL = CheckResult(model_pb2.CHECK_STATE_CRITICAL, "")
PLACE = ORDERS, "a"


def check(kind: str = "TCP", **fields: Any) -> model_pb2.Check:
    given = {"revision": 1, "state": PASSING.state, "interval_ms": 10_000, **fields}
    return model_pb2.Check(id="c", kind=f"CHECK_KIND_{kind}", **given)


def timetable() -> CheckScheduler:
    return CheckScheduler(random.Random(0).random)


def test_a_state_changes_only_after_consecutive_results() -> None:
    """One pass between failures starts the count again; a probe without result does not count."""
    table, changes = timetable(), []
    table.follow(PLACE, [check(failures_before_critical=2)], 0)
    for step, result in enumerate((CRITICAL, PASSING, CRITICAL, None, CRITICAL), 1):
        table.tick(step * 20_000)
        [timed] = table.take_probes()
        changes.append(table.on_probed(timed, result, step * 20_000))
    assert changes == [None] * 4 + [(*PLACE, "c", 1, CRITICAL)]


def test_the_result_for_a_replaced_check_is_dropped() -> None:
    """A probe that ends after its check was redefined changes nothing."""
    table = timetable()
    table.follow(PLACE, [check()], 0)
    table.tick(1_000)
    [timed] = table.take_probes()
    table.follow(PLACE, [check(revision=2)], 1_000)
    assert table.on_probed(timed, CRITICAL, 1_000) is None


def test_probes_are_bounded_and_no_origin_takes_all() -> None:
    """Hanging probes of one origin leave room for others, up to the node's limit."""
    table = timetable()
    for number in range(1_000):
        table.follow((ORDERS, f"a{number}"), [check(origin="busy")], 0)
    table.tick(1_000)
    assert len(table.take_probes()) == limits.CHECK_PROBES_PER_ORIGIN_MAX
    for number in range(1_000):
        table.follow((ORDERS, f"b{number}"), [check(origin=str(number))], 1_000)
    table.tick(2_000)
    started = table.take_probes()
    assert len(started) == limits.CHECK_PROBES_MAX - limits.CHECK_PROBES_PER_ORIGIN_MAX
    assert table.take_probes() == []
    table.on_probed(started[0], PASSING, 2_000)
    assert len(table.take_probes()) == 1


def test_inherited_probes_are_spread_over_their_interval() -> None:
    """A new primary does not probe everything at once."""
    table = timetable()
    for number in range(1_000):
        table.follow((ORDERS, str(number)), [check()], 0, inherited=True)
    table.tick(1_000)
    assert 50 < table.waiting < 150


def test_an_inherited_check_without_a_result_is_probed_at_once() -> None:
    """A failover just after a registration does not leave it critical for a whole interval."""
    table = timetable()
    table.follow((ORDERS, "a"), [check(state=0, interval_ms=3_600_000)], 0, inherited=True)
    table.tick(1_000)
    assert table.waiting == 1


def test_a_report_ends_the_grace_time_and_an_expiry_is_repeated() -> None:
    """After a report the check's own TTL applies; its expiry recurs until it is committed."""
    table, ttl = timetable(), check("TTL")
    table.follow(PLACE, [ttl], 0, inherited=True)
    assert not table.on_report(PLACE, ttl, PASSING, 1_000)
    assert [len(table.tick(now_ms)) for now_ms in (11_000, 12_000, 12_100, 14_000)] == [0, 1, 0, 1]
    table.follow(PLACE, [check("TTL", state=CRITICAL.state)], 14_000)
    assert table.tick(99_000) == []


def test_removed_checks_leave_nothing_behind() -> None:
    """Registering and removing checks with a long TTL does not grow the heap."""
    table = timetable()
    for revision in range(1, 1_000):
        table.follow(PLACE, [check("TTL", revision=revision, interval_ms=86_400_000)], 0)
        table.follow(PLACE, [], 0)
    assert (len(table), table.shards) == (0, [])
    assert len(table._heap) < 100


def test_the_clock_stops_during_a_stall() -> None:
    """A stall advances the clock by one step, whether or not a tick has noticed it yet."""
    clock = StallFreeClock(300)
    assert (clock.tick(250), clock.now_ms(400), clock.now_ms(9_000)) == (0, 400, 550)
    assert (clock.tick(9_000), clock.now_ms(9_100)) == (8_450, 650)
