"""The pure parts of shared limits: shares, counters, and a client's view of both."""

from __future__ import annotations

import random
from collections import defaultdict
from collections.abc import Iterable
from itertools import accumulate
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from ssgovern.capabilities.rules.quota.counters import CounterTable
from ssgovern.capabilities.rules.quota.shares import NO_GRANT, ShareTable
from ssgovern.sdk.calls.limiters.limiting import RateLimiter
from ssgovern.sdk.rules import limits
from ssgovern.sdk.rules.language.model import LimitRule, Rate
from ssgovern.sdk.rules.quota.bucket import WHOLE, Bucket, CounterState, GrantedShare
from ssgovern.sdk.rules.quota.estimates import CounterEstimates
from ssgovern.sdk.rules.quota.share_bucket import ShareBucket

RECOVERY_S = limits.QUOTA_RECOVERY_MS / 1000
HALF = WHOLE // 2
UNKNOWN = CounterState()


def rule(calls: int, per_s: float = 1.0, **more: Any) -> LimitRule:
    return LimitRule(rate=Rate(calls, per_s), shared=True, **more)


def admitted(bucket: ShareBucket, calls: int, now_s: float) -> int:
    return sum(bucket.take(now_s).admitted for _ in range(calls))


@given(
    st.lists(
        st.tuples(
            st.sampled_from("ab"),
            st.binary(min_size=1, max_size=1).map(lambda secret: bytes([secret[0] % 5])),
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
    refused = [table.on_report(*report, 1, 0, 0.0) == NO_GRANT for report in reports]
    assert refused == [False, False, True, False, True]
    assert table.on_report("z", b"c", 1, 0, 5.0).share == WHOLE
    assert (table.limits, table.holders) == (1, 1)


def test_a_counter_admits_its_burst_and_then_its_rate() -> None:
    """A lost counter continues from the client's estimate, which never changes a known one."""
    table, bucket = CounterTable(), Bucket(2.0, 3.0)

    def passes(name: bytes, now_s: float, used: float = 0.0) -> bool:
        return table.on_take("orders", name, bucket, CounterState(used), now_s)[0]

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
    assert table.on_take("quiet", b"k", bucket, UNKNOWN, 0.0)[0]
    for number in range(100):
        table.on_take("flooded", b"%d" % number, bucket, UNKNOWN, 0.0)
    assert (table.counters, table.evicted) == (10, 91)
    assert not table.on_take("quiet", b"k", bucket, UNKNOWN, 0.0)[0]
    for _ in range(10):
        table.on_take("later", b"k", bucket, UNKNOWN, 60.0)
    assert table.counters == 1


@given(
    st.sampled_from([rule(1), rule(5), rule(3, 60.0), rule(20, burst=2), rule(4, wait_s=0.55)]),
    st.lists(st.integers(0, 96).map(lambda steps: steps / 64) | st.just(0.0), max_size=80),
)
def test_a_counter_decides_like_an_unshared_limit(limit: LimitRule, pauses: list[float]) -> None:
    """It admits the same calls, from the first one on and after any pause."""
    table, unshared, bucket = CounterTable(), RateLimiter(limit), Bucket.of(limit)
    for at in accumulate(pauses):
        is_admitted, state = table.on_take("o", b"k", bucket, UNKNOWN, at)
        if not is_admitted and bucket.has_room(state.used - 0.002):
            return  # An unshared limit rounds this case in the call's favour.
        assert is_admitted != isinstance(unshared.take("", at), float)


def test_estimates_of_clients_that_were_alone_raise_a_counter() -> None:
    """Regression: a restored counter kept the low estimate of the first client that asked."""
    table, bucket = CounterTable(), Bucket(1.0, 10.0)
    levels = [
        table.on_take("o", b"k", bucket, CounterState(used), 0.0, was_alone=True)[1].used
        for used in (1.0, 6.0, 6.0, 50.0)
    ]
    assert levels == [2.0, 7.0, 8.0, 10.0]


@pytest.mark.parametrize(
    ("contended", "cold", "later"), [(True, False, 0), (True, True, 450), (False, False, 450)]
)
def test_calls_before_the_first_share_count(contended: bool, cold: bool, later: int) -> None:
    """A client keeps its part of the burst, unless other clients have used the limit up."""
    bucket = ShareBucket(rule(1000))
    assert admitted(bucket, 50, 0.0) == 50
    bucket.on_grant(GrantedShare(HALF, HALF, 2, contended, cold), 0.0, 0.0)
    assert admitted(bucket, 1000, 0.0) == later


def test_a_client_repays_at_most_one_bucket() -> None:
    """One that has used the whole burst on credit admits calls again a second later."""
    bucket = ShareBucket(rule(1000))
    assert admitted(bucket, 2000, 0.0) == 1000
    bucket.on_grant(GrantedShare(WHOLE // 10, WHOLE // 10, 10, contended=True), 0.0, 0.0)
    assert [admitted(bucket, 100, at) for at in (1.0, 1.5)] == [0, 50]


def test_a_new_rate_keeps_the_share() -> None:
    """A change of the rule needs no answer from the primary."""
    bucket = ShareBucket(rule(1000))
    bucket.take(0.0)
    bucket.on_grant(GrantedShare(HALF, HALF, 2, contended=True), 0.0, 0.0)
    bucket.configure(rule(200))
    assert 980 <= sum(admitted(bucket, 20, step / 10) for step in range(1, 101)) <= 1000


@pytest.mark.parametrize("share", [HALF, 0])
def test_a_call_waits_for_its_share_only_as_long_as_the_rule_allows(share: int) -> None:
    """Delays grow by one interval of the due share, up to `wait`."""
    bucket = ShareBucket(rule(200, wait_s=0.045))
    bucket.take(0.0)
    bucket.on_grant(GrantedShare(share, HALF, 2, contended=True), 0.0, 0.0)
    decisions = [bucket.take(0.0) for _ in range(4)]
    assert [decision.admitted for decision in decisions] == [True, True, True, False]
    assert [decision.delay_s for decision in decisions] == pytest.approx([0.02, 0.03, 0.04, 0.05])


def test_alone_a_client_admits_its_part_of_a_counted_limit() -> None:
    """A client that made a quarter of the requests admits a quarter of the rate."""
    estimates, table = CounterEstimates(rule(20)), CounterTable()
    for step in range(2000):
        state = table.on_take("o", b"k", estimates.bucket, UNKNOWN, step / 80)[1]
        if step % 4 == 3:
            estimates.on_answer(b"k", state, step / 80)
    assert estimates.certain_rejection(estimates.of(b"k", 1999 / 80)) is not None
    alone = [estimates.take_alone(estimates.of(b"k", 25 + step / 20)) for step in range(400)]
    assert 95 <= sum(decision.admitted for decision in alone) <= 102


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


def _divided(limit: LimitRule, calls: Iterable[tuple[int, int]]) -> float:
    """Return the admitted calls, as a part of those that an unshared limit admits.

    Each call is given as its millisecond and the number of its client.
    """
    table, unshared = ShareTable(), RateLimiter(limit)
    clients: defaultdict[int, ShareBucket] = defaultdict(lambda: ShareBucket(limit))
    reporting: defaultdict[int, list[int]] = defaultdict(list)
    shared = ideal = done_ms = 0
    for call_ms, caller in sorted(calls):
        for ms in range(done_ms, call_ms):
            for number in reporting.pop(ms, ()):
                each, session, now_s = clients[number], bytes([number]), ms / 1000
                demand, held, leaves = each.report(now_s)
                if leaves:
                    table.on_leave("l", session)
                    each.on_left()
                else:
                    each.on_grant(table.on_report("l", session, demand, held, now_s), now_s, now_s)
                    reporting[ms + limits.QUOTA_REPORT_MS].append(number)
        done_ms = call_ms
        if not clients[caller].is_active:
            reporting[call_ms].append(caller)
        shared += clients[caller].take(call_ms / 1000).admitted
        ideal += not isinstance(unshared.take("", call_ms / 1000), float)
    return shared / ideal


@pytest.mark.parametrize(
    ("limit", "clients", "calls_per_s"),
    [
        pytest.param(rule(1000), 8, 1100, id="slight overload"),
        pytest.param(rule(1000), 200, 1300, id="many clients"),
        pytest.param(rule(100), 64, 200, id="few calls for each client"),
        pytest.param(rule(100), 64, 70, id="clients that come and go"),
        pytest.param(rule(1000, burst=10), 8, 2000, id="small burst"),
        pytest.param(rule(100, burst=1), 8, 200, id="no burst"),
    ],
)
def test_shares_admit_about_what_one_bucket_would(
    limit: LimitRule, clients: int, calls_per_s: int
) -> None:
    """With random calls, the clients together admit a little less."""
    rng = random.Random(0)
    calls = [(rng.randrange(15_000), rng.randrange(clients)) for _ in range(15 * calls_per_s)]
    assert 0.88 <= _divided(limit, calls) <= 1.02


@pytest.mark.parametrize(
    ("limit", "size", "every_ms"),
    [
        pytest.param(rule(1000), 60, 900, id="within the limit"),
        pytest.param(rule(1000), 400, 4000, id="a full bucket each time"),
        pytest.param(rule(6000, 60.0), 500, 3000, id="a pause gives no new burst"),
    ],
)
def test_shares_treat_batches_as_one_bucket_would(
    limit: LimitRule, size: int, every_ms: int
) -> None:
    """Eight clients send their batches together, and pause in between."""
    starts = range(0, 6 * every_ms, every_ms)
    calls = [(at + ms, client) for at in starts for ms in range(size) for client in range(8)]
    assert 0.95 <= _divided(limit, calls) <= 1.05
