"""The pure parts of shared limits: shares, counters, and a client's view of both."""

from __future__ import annotations

import random
from bisect import bisect_left
from collections import defaultdict
from itertools import accumulate
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from ssgovern import limits
from ssgovern.capabilities.rules.language.model import LimitRule, Rate
from ssgovern.capabilities.rules.quota import shares
from ssgovern.capabilities.rules.quota.allowance import Allowance
from ssgovern.capabilities.rules.quota.counters import Bucket, CounterClaim, CounterTable, Reading
from ssgovern.capabilities.rules.quota.estimates import Estimates
from ssgovern.capabilities.rules.quota.shares import NO_GRANT, WHOLE, GrantedShare, ShareTable

RECOVERY_S = limits.QUOTA_RECOVERY_MS / 1000
HALF = WHOLE // 2


def rule(calls: int, **more: Any) -> LimitRule:
    return LimitRule(rate=Rate(calls, 1.0), shared=True, **more)


def admitted(allowance: Allowance, calls: int, now_s: float) -> int:
    return sum(allowance.take(now_s).admitted for _ in range(calls))


@given(
    st.lists(
        st.tuples(
            st.sampled_from("ab"),
            st.binary(min_size=1, max_size=1).map(lambda each: bytes([each[0] % 5])),
            st.none() | st.integers(0, 3 * WHOLE) | st.integers(0, 2**64),
            st.integers(0, WHOLE) | st.integers(0, 2**32),
            st.floats(0.0, 0.6),
        ),
        max_size=40,
    )
)
def test_shares_never_exceed_the_whole(
    reports: list[tuple[str, bytes, int | None, int, float]],
) -> None:
    """The invariants hold after any reports, including false ones."""
    table, now_s = ShareTable(), 0.0
    for limit, session, demand, held, pause_s in reports:
        now_s += pause_s
        if demand is None:
            table.on_leave(limit, session)
        else:
            grant = table.on_report(limit, session, demand, held, now_s, 0.0)
            assert 0 <= grant.share <= grant.due <= WHOLE
        table.validate()


def test_a_share_grows_only_after_another_has_shrunk() -> None:
    """Overload is divided by demand, and spare capacity evenly."""
    table = ShareTable()
    assert table.on_report("l", b"a", WHOLE, 0, 0.0).share == WHOLE
    assert table.on_report("l", b"b", 3 * WHOLE, 0, 0.0) == GrantedShare(
        0, 750_000, 2, contended=True, cold=True
    )
    assert table.on_report("l", b"a", WHOLE, WHOLE, 0.1).share == 250_000
    assert table.on_report("l", b"b", 3 * WHOLE, 0, 0.1).share == 750_000
    table.on_report("l", b"a", 100_000, 250_000, 0.2)
    assert table.on_report("l", b"b", HALF, 750_000, 0.2).due == 700_000


@pytest.mark.parametrize(("held", "took_over_s"), [(0, 10.0), (100_000, None)])
def test_a_recovering_primary_reserves_unknown_shares(held: int, took_over_s: float | None) -> None:
    """The first client gets its old share, or a tenth if it is new, until the recovery ends."""
    table = ShareTable()
    for step in range(int(RECOVERY_S * 2)):
        grant = table.on_report("l", b"a", 5 * WHOLE, held, 10.0 + step / 2, took_over_s)
        assert grant.share == 100_000
    assert table.on_report("l", b"a", 5 * WHOLE, held, 10.0 + RECOVERY_S).share == WHOLE


def test_shares_are_bounded_per_session_and_per_node(monkeypatch: pytest.MonkeyPatch) -> None:
    """One session cannot fill the table, and room returns when leases end."""
    monkeypatch.setattr(limits, "QUOTA_SESSION_HOLDERS_MAX", 2)
    monkeypatch.setattr(limits, "QUOTA_HOLDERS_MAX", 3)
    table = ShareTable()
    reports = [("x", b"a"), ("y", b"a"), ("z", b"a"), ("z", b"b"), ("z", b"c")]
    refused = [table.on_report(*each, 1, 0, 0.0) == NO_GRANT for each in reports]
    assert refused == [False, False, True, False, True]
    assert table.on_report("z", b"c", 1, 0, 5.0).share == WHOLE
    assert (table.limits, table.holders) == (1, 1)


def test_a_counter_admits_its_burst_and_then_its_rate() -> None:
    """A lost counter continues from the client's estimate, which never changes a known one."""
    table, bucket = CounterTable(), Bucket(2.0, 3.0)

    def take(name: bytes, now_s: float, used: float = 0.0) -> bool:
        return table.on_take("orders", name, bucket, CounterClaim(reading=Reading(used)), now_s)[0]

    assert [take(b"ann", at) for at in (0, 0, 0, 0, 0.4, 0.5)] == [True] * 3 + [False, False, True]
    assert [take(b"bob", 1.0, used=2.0), take(b"bob", 1.0)] == [True, False]


def test_a_flood_of_keys_evicts_only_its_own_counters(monkeypatch: pytest.MonkeyPatch) -> None:
    """Another service keeps its counter, and drained counters are dropped."""
    monkeypatch.setattr(limits, "QUOTA_COUNTERS_MAX", 10)
    table, bucket = CounterTable(), Bucket(1.0, 1.0)
    assert table.on_take("quiet", b"k", bucket, CounterClaim(), 0.0)[0]
    for number in range(100):
        table.on_take("flooded", b"%d" % number, bucket, CounterClaim(), 0.0)
    assert (table.counters, table.evicted) == (10, 91)
    assert not table.on_take("quiet", b"k", bucket, CounterClaim(), 0.0)[0]
    for _ in range(10):
        table.on_take("later", b"k", bucket, CounterClaim(), 60.0)
    assert table.counters == 1


@pytest.mark.parametrize(("contended", "later"), [(True, 0), (False, 20)])
def test_calls_before_the_first_share_are_repaid(contended: bool, later: int) -> None:
    """The calls are admitted at once, and count against the share only under contention."""
    allowance = Allowance(rule(1000))
    assert admitted(allowance, 50, 0.0) == 50
    allowance.report(0.0)
    allowance.on_grant(GrantedShare(HALF, HALF, 2, contended), 0.0, 0.0)
    assert admitted(allowance, 20, 0.1) == later


def test_a_new_rate_keeps_the_share() -> None:
    """A change of the rule needs no answer from the primary."""
    allowance = Allowance(rule(1000))
    allowance.take(0.0)
    allowance.on_grant(GrantedShare(HALF, HALF, 2, contended=True), 0.0, 0.0)
    allowance.configure(rule(200))
    assert 995 <= sum(admitted(allowance, 20, step / 10) for step in range(1, 101)) <= 1000


def test_a_call_waits_for_its_share_only_as_long_as_the_rule_allows() -> None:
    """Delays grow by one interval of the share, up to `wait`."""
    allowance = Allowance(rule(200, wait_s=0.045))
    allowance.take(0.0)
    allowance.on_grant(GrantedShare(HALF, HALF, 2, contended=True), 0.0, 0.0)
    verdicts = [allowance.take(0.0) for _ in range(4)]
    assert [each.admitted for each in verdicts] == [True, True, True, False]
    assert [each.delay_s for each in verdicts] == pytest.approx([0.02, 0.03, 0.04, 0.05])


def test_alone_a_client_admits_its_part_of_a_small_limit() -> None:
    """A client that made a quarter of the requests admits a quarter of the rate."""
    estimates, table = Estimates(rule(20)), CounterTable()
    for step in range(2000):
        reading = table.on_take("o", b"k", estimates.bucket, CounterClaim(), step / 80)[1]
        if step % 4 == 3:
            estimates.on_answer(b"k", reading, step / 80)
    assert estimates.certain_rejection(estimates.of(b"k", 1999 / 80)) is not None
    alone = [estimates.take_alone(estimates.of(b"k", 25 + step / 20)) for step in range(400)]
    assert 95 <= sum(each.admitted for each in alone) <= 102


def test_a_restored_counter_reserves_the_rate_of_absent_clients() -> None:
    """It drains at the sum of the parts that clients have shown, until the recovery ends."""
    table, bucket = CounterTable(), Bucket(40.0, 40.0)

    def second(start: int, *sessions: bytes) -> int:
        claims = [CounterClaim(each, Reading(40.0, 500.0), 0.25) for each in sessions]
        times = [start + step / 100 for step in range(100)]
        return sum(table.on_take("o", b"k", bucket, c, at)[0] for at in times for c in claims)

    seconds = [second(0, b"a"), second(1, b"a", b"b"), *(second(at, b"a") for at in range(2, 6))]
    assert seconds == pytest.approx([10, 20, 20, 20, 20, 40], abs=1)


def test_a_client_that_misses_answers_keeps_its_share_reserved() -> None:
    """Its old share is not given to another client."""
    table = ShareTable()
    table.on_report("l", b"a", WHOLE, 0, 0.0)
    table.on_report("l", b"b", WHOLE, 0, 0.0)
    for _ in range(2):
        assert table.on_report("l", b"a", WHOLE, WHOLE, 0.1).share == HALF
    assert table.on_report("l", b"b", WHOLE, 0, 0.1).share == 0
    table.on_report("l", b"a", WHOLE, HALF, 0.2)
    assert table.on_report("l", b"b", WHOLE, 0, 0.2).share == HALF


def test_a_moved_counter_keeps_its_schedule_and_waits_for_its_clients() -> None:
    """It has room at the same times as before, and reserves absent clients' rate only later."""
    table, bucket = CounterTable(), Bucket(10.0, 10.0)
    claim = CounterClaim(b"a", Reading(6.55), 0.5, stand_in=True, moved=True, full=True)
    times = [at for at in range(1000) if table.on_take("o", b"k", bucket, claim, at / 100)[0]]
    assert times[:5] == [6, 16, 26, 41, 61]
    assert times[-1] - times[-2] == 20, "a stand-in never gets the rate of absent clients"


@pytest.mark.parametrize(("ceiling", "most"), [(51, range(51, 52)), (0, range(52, 60))])
def test_the_ceiling_removes_the_peaks_of_random_overload(ceiling: int, most: range) -> None:
    """No second has more calls than the ceiling, and the mean stays at the rate."""
    table, bucket, rng = CounterTable(), Bucket(50.0, 50.0, ceiling=ceiling), random.Random(0)
    calls = accumulate(rng.expovariate(150.0) for _ in range(4000))
    times = [at for at in calls if table.on_take("o", b"k", bucket, CounterClaim(), at)[0]]
    seconds = [bisect_left(times, at + 1) - index for index, at in enumerate(times) if 9 < at < 24]
    assert max(seconds) in most
    assert sum(10 <= at < 20 for at in times) == pytest.approx(500, abs=2)


@pytest.mark.parametrize("rate", [5, 10, 20, 50])
def test_a_node_with_records_decides_like_its_predecessor(rate: int) -> None:
    """No second exceeds 102 %, although another node takes over every 3 s."""
    nodes, rng = [CounterTable(), CounterTable()], random.Random(0)
    bucket, claim = Estimates(rule(rate)).bucket, CounterClaim(moved=True)
    times = []
    for at in accumulate(rng.expovariate(3.0 * rate) for _ in range(90 * rate)):
        turn = int(at / 3) % 2
        is_admitted, reading = nodes[turn].on_take("o", b"k", bucket, claim, at)
        times += [at] * is_admitted
        if is_admitted and reading.overloaded:
            nodes[1 - turn].on_record("o", b"k", bucket, CounterClaim(reading=reading), at)
    steady = times[bisect_left(times, 3.0) :]
    assert max(bisect_left(steady, at + 1) - n for n, at in enumerate(steady)) == int(1.02 * rate)
    assert len(steady) / (steady[-1] - steady[0]) > rate - 0.75


def test_the_ceiling_spares_calls_within_the_limit() -> None:
    """Batches that let the counter drain pass, although they are less than a second apart."""
    table, bucket = CounterTable(), Estimates(rule(10)).bucket._replace(cold_s=0.0)
    times = [batch * 0.9 for batch in range(10) for _ in range(9)]
    assert all(table.on_take("o", b"k", bucket, CounterClaim(), at)[0] for at in times)


def test_the_ceiling_ends_after_an_overload() -> None:
    """Random calls at 85 % of the limit pass again, although some seconds exceed the ceiling."""
    table, bucket, rng = CounterTable(), Estimates(rule(20)).bucket, random.Random(0)
    times = accumulate(rng.expovariate(60.0 if call < 300 else 17.0) for call in range(1300))
    verdicts = [table.on_take("o", b"k", bucket, CounterClaim(), at)[0] for at in times]
    assert verdicts[-600:].count(False) <= 6


def test_a_stand_in_declines_only_while_the_primary_admits_calls() -> None:
    """Records from before the client's silence, from a stand-in or from long ago do not count."""
    table, bucket = CounterTable(), Estimates(rule(10)).bucket
    table.on_record("o", b"k", bucket, CounterClaim(reading=Reading(10.0)), 5.0)
    table.on_record("o", b"k", bucket, CounterClaim(reading=Reading(10.0), stand_in=True), 5.4)
    asked = [(1.0, 5.5), (0.5, 5.5), (3.0, 6.1)]
    assert [table.is_counted_by_primary("o", b"k", *each) for each in asked] == [True, False, False]


@pytest.mark.parametrize(
    ("holders", "calls", "contended", "asks"),
    [
        (100, 2, True, True),
        (100, 3, True, False),
        (500, 1, True, False),
        (100, 1, False, False),
        (10, 12, True, False),
    ],
)
def test_a_crowded_high_limit_asks_only_under_slight_overload(
    holders: int, calls: int, contended: bool, asks: bool
) -> None:
    """Calls wait for a node only while shares are inexact and the total demand is bearable."""
    allowance, share = Allowance(rule(1100)), WHOLE // holders
    admitted(allowance, calls, 0.0)
    allowance.report(0.1)
    allowance.on_grant(GrantedShare(share, share, holders, contended), 0.1, 0.1)
    assert allowance.is_asking == asks
    allowance.on_grant(GrantedShare(share, share, holders, contended=False), 1.2, 1.2)
    assert not allowance.is_asking


def test_a_new_primary_is_not_charged_for_the_calls_of_the_failover() -> None:
    """Hundreds of clients would otherwise keep its counter full for half a second."""
    estimate, charged = Estimates(rule(50)).of(b"k", 0.0), []
    for primary in (1, 1, 2, 2):
        estimate.taken += 3
        charged.append(estimate.pop_taken(primary))
    assert charged == [3, 3, 0, 3]


def _worst_second_of_a_jump(rate: int, clients: int) -> float:
    """Move 1.2 times the limit from one half of the clients to the other half."""
    table, rng, half = ShareTable(), random.Random(0), clients // 2
    allowances = [Allowance(rule(rate)) for _ in range(clients)]
    reporting: defaultdict[int, list[int]] = defaultdict(list)
    times = []
    for ms in range(4500):
        now_s, left = ms / 1000, 1.28 * rate / 1000
        while (left := left - rng.expovariate(1.0)) > 0:
            number = rng.randrange(half) + half * ((now_s >= 3.0) != (rng.random() < 0.03))
            if not allowances[number].is_active:
                reporting[ms].append(number)
            if allowances[number].take(now_s).admitted:
                times.append(now_s)
        for number in reporting.pop(ms, ()):
            each, session = allowances[number], bytes([number])
            demand, held, leaves, usage = each.report(now_s)
            if leaves:
                table.on_leave("l", session)
                each.on_left()
                continue
            grant = table.on_report("l", session, demand, held, now_s, usage=usage)
            each.on_grant(grant, now_s, now_s)
            reporting[ms + (25 if each.is_hurried or each.is_new else 100)].append(number)
    starts = [step / 20 for step in range(40, 70)]
    return min(bisect_left(times, at + 1) - bisect_left(times, at) for at in starts) / rate


def test_many_small_shares_follow_a_jump_of_demand(monkeypatch: pytest.MonkeyPatch) -> None:
    """With 20 calls a second for each client, 80 % are admitted, but not without extra calls."""
    assert _worst_second_of_a_jump(2000, 100) >= 0.8
    monkeypatch.setattr(shares, "_SLACK_OFFERS", 0.0)
    assert _worst_second_of_a_jump(2000, 100) < 0.7
