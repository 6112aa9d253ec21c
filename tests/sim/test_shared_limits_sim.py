"""Shared limits in a simulated cluster, compared with one ideal bucket that gets the same calls."""

from __future__ import annotations

import pytest
from shared_limits.simulated import simulated
from shared_limits.trace import Comparison

from ssgovern.capabilities.rules.quota import shares
from ssgovern.capabilities.rules.quota.counters import CounterTable
from ssgovern.sdk.rules import limits
from ssgovern.sdk.rules.quota.bucket import CounterState

pytestmark = pytest.mark.slow

DIVIDED, COUNTED = 400, 50
LEASE_S = limits.QUOTA_LEASE_MS / 1000


def is_close(found: Comparison, rate: int, least: float = 0.9) -> bool:
    """Whether the total is about the ideal one, and no second has a fifth of the rate more."""
    return least <= found.ratio <= 1.05 and found.excess <= rate / 5


def through_a_failover(rate: int, *, power: bool = False, late_s: float = 0.0) -> Comparison:
    """Offer three times the rate. Half of the instances reach the new primary `late_s` late."""
    with simulated(rate) as service:
        since = service.offer(3 * rate)
        service.wait(3.0)
        service.fail_over(power=power)
        late = [process.name for process in service.instances[1::2]]
        service.world.network.partition(late, [process.name for process in service.nodes.values()])
        service.wait(late_s)
        service.world.network.heal()
        service.wait(2.5)
        before = service.answers
        service.wait(0.5)
        assert service.answers - before >= 4 * len(service.instances), "the new primary answers"
        waits_s = limits.QUOTA_ASK_MS / 1000 + 0.001 if rate == COUNTED else 0.0
        assert service.trace.longest_wait_s <= waits_s
        return service.since(since)


def after_losing_instances() -> Comparison:
    with simulated(DIVIDED) as service:
        service.offer(4 * DIVIDED)
        service.wait(1.0)
        for process in service.instances[:4]:
            process.kill()
        since = service.wait(LEASE_S + 0.3)
        service.wait(1.5)
        return service.since(since)


@pytest.mark.parametrize("power", [False, True])
@pytest.mark.parametrize(("rate", "late_s"), [(DIVIDED, 1.0), (COUNTED, 0.0)])
def test_a_limit_admits_about_what_one_bucket_would(rate: int, late_s: float, power: bool) -> None:
    """That holds from the first call on and through a failover, and no call waits long."""
    found = through_a_failover(rate, power=power, late_s=late_s)
    assert is_close(found, rate), found


def test_a_low_limit_never_catches_up() -> None:
    """While the primary answers, 5/s admits the calls of the ideal bucket in every second."""
    with simulated(5, "by: ['header:x-user']") as service:
        since = service.offer(15.0)
        service.wait(10.0)
        found = service.since(since)
    assert abs(found.shared.calls - found.ideal.calls) <= 1, found
    # The wait for the primary moves calls across the edges of an interval.
    assert found.excess <= 2, found


@pytest.mark.parametrize("rate", [DIVIDED, 20])
def test_a_queue_starts_calls_at_the_rate_through_a_failover(rate: int) -> None:
    """Regression: the next primary forgot the queued calls, and admitted as many again."""
    with simulated(rate, burst=1, wait_s=1.0) as service:
        service.offer(3 * rate)
        since = service.wait(2.0)
        service.wait(1.0)
        service.fail_over()
        service.wait(3.0)
        found = service.since(since)
    assert 0.9 <= found.ratio <= 1.1, found
    assert max(found.shared.seconds) <= 1.5 * rate, found


def test_shares_follow_a_jump_of_demand() -> None:
    """An overload that moves to other instances gets most of the limit, and no new burst."""
    with simulated(DIVIDED) as service:
        since = service.world.now
        for busy in range(3):
            service.load = lambda number, busy=busy: DIVIDED if number // 2 == busy else 4.0
            service.wait(2.5)
        found = service.since(since)
    assert is_close(found, DIVIDED, least=0.75), found


def test_the_shares_of_killed_instances_are_reassigned() -> None:
    """One lease after half of the instances died, the rest use the whole limit."""
    found = after_losing_instances()
    assert is_close(found, DIVIDED), found


@pytest.mark.parametrize("rate", [DIVIDED, COUNTED])
def test_a_primary_that_was_paused_gives_no_new_burst(rate: int) -> None:
    """The calls that the instances admitted meanwhile still count."""
    with simulated(rate) as service:
        service.offer(3 * rate)
        since, primary = service.wait(2.0), service.primary
        primary.pause()
        service.wait(1.5)
        primary.resume()
        service.wait(2.0)
        found = service.since(since)
    assert is_close(found, rate, least=0.8), found


def test_a_primary_that_always_answers_late_does_not_close_the_limit() -> None:
    """Each instance admits its part, although every answer shows a used-up counter."""
    with simulated(COUNTED) as service:
        for process in service.instances:
            service.world.network.set_link(process.name, service.primary.name, latency=0.02)
        service.offer(3 * COUNTED)
        since = service.wait(3.0)
        service.wait(5.0)
        found = service.since(since)
    assert 0.85 <= found.ratio <= 1.15, found


def test_light_load_is_admitted_and_idle_instances_are_silent() -> None:
    """Calls below the limit pass, from the first on, and reports end with them."""
    with simulated(DIVIDED) as service:
        assert service.answers == 0
        service.load = lambda number: DIVIDED / 5 / (number + 1)
        service.wait(2.0)
        service.offer(8.0)
        service.wait(4.0)
        assert len(service.trace.started) == len(service.trace.arrived)
        service.offer(0.0)
        service.wait(1.5)
        before = service.answers
        service.wait(3.0)
        assert service.answers == before
        assert not any(quota.shares.holders for quota in service.quotas)


@pytest.mark.parametrize("rate", [DIVIDED, COUNTED])
@pytest.mark.parametrize("alone", ["open", "closed"])
def test_without_a_primary_the_rule_decides(rate: int, alone: str) -> None:
    """`open` admits and `closed` rejects every call, until a primary answers again."""
    with simulated(rate, f"alone: {alone}", instances=2) as service:
        trace = service.trace

        def admitted_part() -> float:
            arrived, started = len(trace.arrived), len(trace.started)
            service.wait(0.5)
            return (len(trace.started) - started) / (len(trace.arrived) - arrived)

        service.offer(3 * rate)
        service.wait(1.0)
        for node in service.nodes.values():
            node.pause()
        service.wait(LEASE_S)
        assert admitted_part() == (alone == "open")
        for node in service.nodes.values():
            node.resume()
        service.wait(2.0)
        assert 0.2 < admitted_part() < 0.5


# --- planted bugs --------------------------------------------------------------------------


def test_a_new_primary_that_forgets_absent_holders_is_found(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Planted bug: the first clients that report get the whole limit."""
    monkeypatch.setattr(shares, "_recovery_end", lambda _held, now_s, _took_over_s: now_s)
    assert not is_close(through_a_failover(DIVIDED, late_s=1.0), DIVIDED)


def test_shares_that_never_expire_are_found(monkeypatch: pytest.MonkeyPatch) -> None:
    """Planted bug: a dead client keeps its share."""
    monkeypatch.setattr(shares.ShareTable, "expire", lambda *_: None)
    assert not is_close(after_losing_instances(), DIVIDED)


def test_a_counter_that_restarts_empty_is_found(monkeypatch: pytest.MonkeyPatch) -> None:
    """Planted bug: a new primary ignores the client's estimate."""
    on_take = CounterTable.on_take
    monkeypatch.setattr(
        CounterTable,
        "on_take",
        lambda self, *given, **_: on_take(self, *given[:3], CounterState(), *given[4:]),
    )
    assert not is_close(through_a_failover(COUNTED), COUNTED)
