"""The pure parts of shared limits: shares, counters, and a client's view of both."""

from __future__ import annotations

import random
from bisect import bisect_left
from collections import Counter, defaultdict
from collections.abc import Iterable
from itertools import accumulate, pairwise
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from ssgovern import limits
from ssgovern.capabilities.rules.language.model import LimitRule, Rate
from ssgovern.capabilities.rules.quota import allowance as allowances
from ssgovern.capabilities.rules.quota import shares
from ssgovern.capabilities.rules.quota.allowance import Allowance
from ssgovern.capabilities.rules.quota.asking import AskingVote
from ssgovern.capabilities.rules.quota.bucket import Bucket
from ssgovern.capabilities.rules.quota.counters import CounterClaim, CounterTable, Reading
from ssgovern.capabilities.rules.quota.estimates import Estimates
from ssgovern.capabilities.rules.quota.overloads import OverloadTable
from ssgovern.capabilities.rules.quota.shares import (
    NO_GRANT,
    WHOLE,
    GrantedShare,
    ShareTable,
    Usage,
)

RECOVERY_S = limits.QUOTA_RECOVERY_MS / 1000
HALF = WHOLE // 2


def rule(calls: int, **more: Any) -> LimitRule:
    return LimitRule(rate=Rate(calls, 1.0), shared=True, **more)


def take(
    table: CounterTable, owner: str, name: bytes, bucket: Bucket, claim: CounterClaim, now_s: float
) -> tuple[bool, Reading]:
    """Count a call, with a wall clock that equals `now_s`."""
    return table.on_take(owner, name, bucket, claim, now_s, 1 - now_s % 1)


def per_second(times: Iterable[float], start: int, stop: int) -> list[int]:
    counts = Counter(map(int, times))
    return [counts[second] for second in range(start, stop)]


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

    def passes(name: bytes, now_s: float, used: float = 0.0) -> bool:
        return take(table, "orders", name, bucket, CounterClaim(reading=Reading(used)), now_s)[0]

    assert [passes(b"ann", at) for at in (0, 0, 0, 0, 0.4, 0.5)] == [True] * 3 + [
        False,
        False,
        True,
    ]
    assert [passes(b"bob", 1.0, used=2.0), passes(b"bob", 1.0)] == [True, False]


def test_a_flood_of_keys_evicts_only_its_own_counters(monkeypatch: pytest.MonkeyPatch) -> None:
    """Another service keeps its counter, and drained counters are dropped."""
    monkeypatch.setattr(limits, "QUOTA_COUNTERS_MAX", 10)
    table, bucket = CounterTable(), Bucket(1.0, 1.0)
    assert take(table, "quiet", b"k", bucket, CounterClaim(), 0.0)[0]
    for number in range(100):
        take(table, "flooded", b"%d" % number, bucket, CounterClaim(), 0.0)
    assert (table.counters, table.evicted) == (10, 91)
    assert not take(table, "quiet", b"k", bucket, CounterClaim(), 0.0)[0]
    for _ in range(10):
        take(table, "later", b"k", bucket, CounterClaim(), 60.0)
    assert table.counters == 1


@pytest.mark.parametrize(("contended", "later"), [(True, 0), (False, 20)])
def test_calls_before_the_first_share_are_repaid(contended: bool, later: int) -> None:
    """The calls are admitted at once, and count against the share only under contention."""
    allowance = Allowance(rule(1000))
    assert admitted(allowance, 50, 0.0) == 50
    allowance.report(0.0)
    allowance.on_grant(GrantedShare(HALF, HALF, 2, contended), 0.0, 0.0, 1.0)
    assert admitted(allowance, 20, 0.1) == later


def test_a_new_rate_keeps_the_share() -> None:
    """A change of the rule needs no answer from the primary."""
    allowance = Allowance(rule(1000))
    allowance.take(0.0)
    allowance.on_grant(GrantedShare(HALF, HALF, 2, contended=True), 0.0, 0.0, 1.0)
    allowance.configure(rule(200))
    assert 980 <= sum(admitted(allowance, 20, step / 10) for step in range(1, 101)) <= 1000


def test_a_call_waits_for_its_share_only_as_long_as_the_rule_allows() -> None:
    """Delays grow by one interval of the share, up to `wait`."""
    allowance = Allowance(rule(200, wait_s=0.045))
    allowance.take(0.0)
    allowance.on_grant(GrantedShare(HALF, HALF, 2, contended=True), 0.0, 0.0, 1.0)
    verdicts = [allowance.take(0.0) for _ in range(4)]
    assert [each.admitted for each in verdicts] == [True, True, True, False]
    assert [each.delay_s for each in verdicts] == pytest.approx([0.02, 0.03, 0.04, 0.05])


def test_alone_a_client_admits_its_part_of_a_small_limit() -> None:
    """A client that made a quarter of the requests admits a quarter of the rate."""
    estimates, table = Estimates(rule(20, burst=20)), CounterTable()
    for step in range(2000):
        reading = take(table, "o", b"k", estimates.bucket, CounterClaim(), step / 80)[1]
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
        return sum(take(table, "o", b"k", bucket, c, at)[0] for at in times for c in claims)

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
    times = [at for at in range(1000) if take(table, "o", b"k", bucket, claim, at / 100)[0]]
    assert times[:5] == [6, 16, 26, 41, 61]
    assert times[-1] - times[-2] == 20, "a stand-in never gets the rate of absent clients"


@pytest.mark.parametrize(("ceiling", "most"), [(204, range(202, 205)), (0, range(205, 220))])
def test_the_ceiling_removes_the_peaks_of_random_overload(ceiling: int, most: range) -> None:
    """No interval of a second has more calls than the ceiling, and the mean stays at the rate."""
    table, bucket, rng = CounterTable(), Bucket(200.0, 40.0, ceiling=ceiling), random.Random(0)
    calls = accumulate(rng.expovariate(320.0) for _ in range(9000))
    times = [at for at in calls if take(table, "o", b"k", bucket, CounterClaim(), at)[0]]
    seconds = [bisect_left(times, at + 1) - index for index, at in enumerate(times) if 9 < at < 24]
    assert max(seconds) in most
    assert sum(10 <= at < 20 for at in times) == pytest.approx(2000, abs=5)


@pytest.mark.parametrize("rate", [2, 5, 10, 20, 50])
def test_a_node_with_records_decides_like_its_predecessor(rate: int) -> None:
    """Each second of the clock has 95 to 102 %, although another node takes over every 1.7 s."""
    nodes, rng = [CounterTable(), CounterTable()], random.Random(0)
    bucket, claim = Estimates(rule(rate)).bucket, CounterClaim(moved=True)
    times = []
    for at in accumulate(rng.expovariate(4.0 * rate) for _ in range(160 * rate)):
        turn = int(at / 1.7) % 2
        is_admitted, reading = take(nodes[turn], "o", b"k", bucket, claim, at)
        times += [at] * is_admitted
        if is_admitted and reading.overloaded:
            nodes[1 - turn].on_record("o", b"k", bucket, CounterClaim(reading=reading), at)
    seconds = per_second(times, 4, 30)
    assert 0.95 * rate <= min(seconds) <= max(seconds) <= 1.02 * rate


def test_a_late_client_does_not_reset_a_counter_that_was_taken_over() -> None:
    """Regression: 5 s after the last record, the node preferred that client's old estimate."""
    table, bucket = CounterTable(), Estimates(rule(1)).bucket
    table.on_record("o", b"k", bucket, CounterClaim(reading=Reading(1.0, 60.0)), 0.0)
    for step in range(1, 33):
        take(table, "o", b"k", bucket, CounterClaim(), step / 4)
    assert take(table, "o", b"k", bucket, CounterClaim(moved=True), 8.5)[1].asked > 60


def test_a_client_that_rejects_calls_itself_misses_no_second() -> None:
    """It reports those calls, so that the node knows the demand, and it asks again in time."""
    estimates, table, rng = Estimates(rule(5)), CounterTable(), random.Random(0)
    times, requests = [], 0
    for at in accumulate(rng.expovariate(500.0) for _ in range(10_000)):
        estimate = estimates.of(b"k", at)
        if estimates.certain_rejection(estimate) is None:
            claim, estimate.rejected = CounterClaim(rejected=estimate.rejected), 0.0
            is_admitted, reading = take(table, "o", b"k", estimates.bucket, claim, at)
            estimates.on_answer(b"k", reading, at, rejected=claim.rejected)
            times += [at] * is_admitted
            requests += 1
    assert set(per_second(times, 3, 19)) == {5}
    assert estimate.asked == pytest.approx(500 * estimates.bucket.memory_s, rel=0.1)
    assert requests < 2000


@pytest.mark.parametrize(("rate", "pause_s"), [(1, 1.05), (1, 1.5), (2, 0.55), (5, 0.21)])
def test_calls_that_keep_to_the_rate_all_pass(rate: int, pause_s: float) -> None:
    """Regression: a cold start did not refill the counter, so 1/s rejected every second call."""
    table, bucket = CounterTable(), Estimates(rule(rate)).bucket
    assert all(take(table, "o", b"k", bucket, CounterClaim(), n * pause_s)[0] for n in range(50))


def test_batches_just_within_the_limit_pass_after_a_cold_start() -> None:
    """A job that sends 49 calls every 0.99 s is no overload for 50/s."""
    table, bucket = CounterTable(), Estimates(rule(50)).bucket
    times = [0.99 * batch for batch in range(30) for _ in range(49)]
    rejected = [at for at in times if not take(table, "o", b"k", bucket, CounterClaim(), at)[0]]
    assert max(rejected) < 10


def test_the_ceiling_ends_soon_after_a_heavy_overload() -> None:
    """Batches at 89 % of the limit all pass again, although two may fall into one second."""
    table, bucket = CounterTable(), Estimates(rule(10)).bucket
    batches = [12 + 0.9 * batch for batch in range(50) for _ in range(8)]
    times = [step / 500 for step in range(5000)] + batches
    rejected = [at for at in times if not take(table, "o", b"k", bucket, CounterClaim(), at)[0]]
    assert max(rejected) < 25


def test_a_rate_for_less_than_a_second_keeps_its_spacing() -> None:
    """Its seconds never catch up."""
    table, rng = CounterTable(), random.Random(0)
    bucket = Estimates(LimitRule(rate=Rate(1, 0.3), shared=True)).bucket
    calls = accumulate(rng.expovariate(12.0) for _ in range(500))
    times = [at for at in calls if take(table, "o", b"k", bucket, CounterClaim(), at)[0]]
    assert min(after - before for before, after in pairwise(times)) > 0.299


def test_clients_without_a_ceiling_prevent_catching_up() -> None:
    """An older SDK has no ceiling for a limit with `by`, and its calls are not made up for."""
    table, bucket, rng = CounterTable(), Estimates(rule(20)).bucket, random.Random(0)
    buckets = [bucket, bucket._replace(ceiling=0)]
    calls = accumulate(rng.expovariate(60.0) for _ in range(1300))
    times = [
        at for at in calls if take(table, "o", b"k", rng.choice(buckets), CounterClaim(), at)[0]
    ]
    assert sum(per_second(times, 5, 15)) == pytest.approx(200, abs=3)


def test_calls_admitted_alone_count_for_their_second() -> None:
    """A node that was silent for 0.7 s does not make up for calls that its clients admitted."""
    table, bucket = CounterTable(), Estimates(rule(50)).bucket
    steps = [step for step in range(1200) if not 1000 <= step < 1140]
    claims = {step: CounterClaim(taken=35 * (step == 1140)) for step in steps}
    times = [n / 200 for n in steps if take(table, "o", b"k", bucket, claims[n], n / 200)[0]]
    assert 35 + per_second(times, 5, 6)[0] <= 51


def test_a_ceiling_that_no_node_keeps_is_not_sent() -> None:
    """It might not fit into the request."""
    assert Estimates(rule(10**10, by=("header:x-user",))).bucket.ceiling == 0


def _sole_holder(allowance: Allowance, calls: Iterable[float], clock_s: float = 0.0) -> list[float]:
    """Grant a client the whole limit every 100 ms; return the times of the admitted calls.

    The wall clock is `clock_s` ahead.
    """
    times, granted_s = [], -1.0
    for at in calls:
        times += [at] * allowance.take(at).admitted
        if at >= granted_s + 0.1:
            granted_s = at
            allowance.report(at)
            grant = GrantedShare(WHOLE, WHOLE, 1, contended=True)
            allowance.on_grant(grant, at, at, 1 - (at + clock_s) % 1)
    return times


def test_a_share_keeps_each_second_in_range_and_follows_the_clock() -> None:
    """With random calls at 1.4 times the limit, also after the wall clock is set forward."""
    allowance, rng = Allowance(rule(100)), random.Random(0)
    calls = list(accumulate(rng.expovariate(140.0) for _ in range(8000)))
    before = _sole_holder(allowance, calls[:4000])
    after = _sole_holder(allowance, calls[4000:], clock_s=0.5)
    seconds = per_second(before, 3, 27) + per_second((at + 0.5 for at in after), 32, 55)
    assert 95 <= min(seconds) <= max(seconds) <= 102


@pytest.mark.parametrize("rate", [100, 4000])
def test_a_new_rate_applies_to_an_overload_without_a_primary(rate: int) -> None:
    """The client neither catches up with the old rate, nor stays below it."""
    allowance = Allowance(rule(1000))
    _sole_holder(allowance, (step / 5000 for step in range(17_000)))
    allowance.configure(rule(rate))
    times = [step / 5000 for step in range(17_000, 30_000) if allowance.take(step / 5000).admitted]
    assert per_second(times, 4, 6) == pytest.approx([rate] * 2, rel=0.03)


def test_overloads_are_bounded_by_their_times(monkeypatch: pytest.MonkeyPatch) -> None:
    """A high ceiling displaces several low ones, the least recently used first."""
    monkeypatch.setattr(limits, "QUOTA_CEILING_TIMES_MAX", 200)
    table = OverloadTable()
    for key, ceiling in [("a", 5), ("b", 5), ("c", 5), ("a", 5), ("d", 100)]:
        table.use(key, ceiling, 0.0, 0.0)
    assert [key for key in "abcd" if table.get(key)] == ["a", "d"]


def test_the_ceiling_spares_calls_within_the_limit() -> None:
    """Batches that let the counter drain pass, although they are less than a second apart."""
    table, bucket = CounterTable(), Estimates(rule(10)).bucket._replace(cold_s=0.0)
    times = [batch * 0.9 for batch in range(10) for _ in range(9)]
    assert all(take(table, "o", b"k", bucket, CounterClaim(), at)[0] for at in times)


def test_the_ceiling_ends_after_an_overload() -> None:
    """Random calls at 85 % of the limit pass again, although some seconds exceed the ceiling."""
    table, bucket, rng = CounterTable(), Estimates(rule(20)).bucket, random.Random(0)
    times = accumulate(rng.expovariate(60.0 if call < 300 else 17.0) for call in range(1300))
    verdicts = [take(table, "o", b"k", bucket, CounterClaim(), at)[0] for at in times]
    assert verdicts[-600:].count(False) <= 6


def test_a_stand_in_declines_only_while_the_primary_admits_calls() -> None:
    """Records from before the client's silence, from a stand-in or from long ago do not count."""
    table, bucket = CounterTable(), Estimates(rule(10)).bucket
    table.on_record("o", b"k", bucket, CounterClaim(reading=Reading(10.0)), 5.0)
    table.on_record("o", b"k", bucket, CounterClaim(reading=Reading(10.0), stand_in=True), 5.4)
    asked = [(1.0, 5.5), (0.5, 5.5), (3.0, 6.1)]
    assert [table.is_counted_by_primary("o", b"k", *each) for each in asked] == [True, False, False]


def _asks_after(rate: int, holders: int, demands: list[float]) -> bool:
    """Tell a client each total demand in turn; the primary echoes its vote."""
    vote, share = AskingVote(), WHOLE // holders
    for total in demands:
        grant = GrantedShare(share, share, holders, contended=total > rate, asks=vote.wants)
        vote.on_grant(grant, rate, total / holders)
    return vote.asks


@pytest.mark.parametrize(
    ("rate", "holders", "demands", "asks"),
    [
        pytest.param(1100, 100, [1500] * 9, True, id="crowded and slight"),
        pytest.param(1100, 100, [1500] * 4, False, id="only passing"),
        pytest.param(1100, 100, [2000] * 9, False, id="within the margin"),
        pytest.param(1100, 100, [1500] * 9 + [2000] * 9, True, id="stays within the margin"),
        pytest.param(1100, 100, [1500] * 9 + [2200] * 2, False, id="grows heavy"),
        pytest.param(1100, 100, [1500] * 9 + [1000] * 2, False, id="ends"),
        pytest.param(3900, 500, [4100] * 9, False, id="too many requests"),
        pytest.param(1000, 20, [1100] * 9, False, id="enough calls"),
        pytest.param(200, 4, [260] * 9, True, id="thin and slight"),
        pytest.param(200, 4, [400] * 9, False, id="thin and heavy"),
        pytest.param(200, 4, [260] * 9 + [400] * 2, False, id="thin and grows heavy"),
        pytest.param(200, 2, [260] * 9, False, id="not thin"),
    ],
)
def test_a_divided_limit_asks_only_under_slight_overload(
    rate: int, holders: int, demands: list[float], asks: bool
) -> None:
    """Calls wait for a node only while shares are inexact and the total demand is bearable."""
    assert _asks_after(rate, holders, demands) == asks


def test_all_clients_ask_if_one_does() -> None:
    """Regression: some clients asked and got the whole limit, while the rest used their shares."""
    table, vote = ShareTable(), AskingVote()
    table.on_report("l", b"a", WHOLE, 0, 0.0, usage=Usage(asks=True, votes=True))
    vote.on_grant(
        table.on_report("l", b"b", WHOLE, 0, 0.1, usage=Usage(votes=True)), 5000.0, 5000.0
    )
    assert (vote.wants, vote.asks) == (False, True)
    vote.on_grant(
        table.on_report("l", b"b", WHOLE, 0, 1.05, usage=Usage(votes=True)), 5000.0, 5000.0
    )
    assert not vote.asks


def test_a_client_that_cannot_vote_keeps_a_thin_limit_divided() -> None:
    """An older SDK would go on using its share, on top of the calls of those that ask."""
    table, vote = ShareTable(), AskingVote()
    for step in range(20):
        table.on_report("l", b"old", 600_000, 0, step / 10)
        usage = Usage(asks=vote.wants, votes=True)
        vote.on_grant(table.on_report("l", b"new", 600_000, 0, step / 10, usage=usage), 100.0, 60.0)
    assert (vote.wants, vote.asks) == (True, False)


def test_a_new_primary_is_not_charged_for_the_calls_of_the_failover() -> None:
    """Hundreds of clients would otherwise keep its counter full for half a second."""
    estimate, charged = Estimates(rule(50)).of(b"k", 0.0), []
    for primary in (1, 1, 2, 2):
        estimate.taken += 3
        charged.append(estimate.pop_taken(primary))
    assert charged == [3, 3, 0, 3]


def _worst_second(rate: int, clients: int, *, jumps: bool) -> float:
    """Offer 1.28 times the limit. After 5 s, the demand jumps from one half of the clients to the
    other, or else the primary stops answering.
    """
    table, rng, half = ShareTable(), random.Random(0), clients // 2
    every = [Allowance(rule(rate)) for _ in range(clients)]
    reporting: defaultdict[int, list[int]] = defaultdict(list)
    times = []
    for ms in range(7000):
        now_s, left = ms / 1000, 1.28 * rate / 1000
        while (left := left - rng.expovariate(1.0)) > 0:
            is_upper = (now_s >= 5.0) != (rng.random() < (0.03 if jumps else 0.5))
            number = rng.randrange(half) + half * is_upper
            if not every[number].is_active:
                reporting[ms].append(number)
            if every[number].take(now_s).admitted:
                times.append(now_s)
        for number in reporting.pop(ms, ()) if jumps or now_s < 5.0 else ():
            each, session = every[number], bytes([number])
            demand, held, leaves, usage = each.report(now_s)
            if leaves:
                table.on_leave("l", session)
                each.on_left()
                continue
            grant = table.on_report("l", session, demand, held, now_s, usage=usage)
            each.on_grant(grant, now_s, now_s, 1 - now_s % 1)
            reporting[ms + (25 if each.is_hurried or each.is_new else 100)].append(number)
    starts = [step / 20 for step in range(80, 120)]
    return min(bisect_left(times, at + 1) - bisect_left(times, at) for at in starts) / rate


def test_many_small_shares_follow_a_jump_of_demand(monkeypatch: pytest.MonkeyPatch) -> None:
    """With 20 calls a second for each client, 80 % are admitted, but not without extra calls."""
    assert _worst_second(2000, 100, jumps=True) >= 0.8
    monkeypatch.setattr(shares, "_SLACK_OFFERS", 0.0)
    assert _worst_second(2000, 100, jumps=True) < 0.75


def test_many_small_shares_last_through_a_failover(monkeypatch: pytest.MonkeyPatch) -> None:
    """With 12 calls a second for each client, 95 % are admitted, but not without the boost."""
    assert _worst_second(3000, 250, jumps=False) >= 0.95
    monkeypatch.setattr(allowances, "_BOOST_MAX", 0.0)
    assert _worst_second(3000, 250, jumps=False) < 0.95
