"""Limits under a simulated clock: against plain models, with planted bugs, and under overload."""

from __future__ import annotations

import asyncio
import heapq
import sys
import threading
import time
from collections import deque
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from random import Random
from statistics import median

import pytest
from support.call_cores import Ruled, plant

from ssgovern.errors import CallLimitedError
from ssgovern.sdk.calls.guard import Admission
from ssgovern.sdk.calls.limiters.limited_request import LimitedRequest
from ssgovern.sdk.calls.limiters.limiting import Bulkhead, RateLimiter
from ssgovern.sdk.calls.limiters.waiting import wait, wait_blocking
from ssgovern.sdk.calls.selection.probing import LoopLag
from ssgovern.sdk.rules import limits

SEEDS = 15
RATES = (
    "{name: all, rate: 8/s, burst: 6}, {name: user, by: ['header:x-user'], rate: %d/s, burst: 3}"
)
PLACES = "{name: places, concurrency: %d, wait: 1s}"


def walk_rates(seed: int) -> None:
    """Compare with token buckets. All times and rates are exact in binary."""
    rng, rate = Random(seed), 2
    ruled = Ruled(limit=RATES % rate)
    tokens = {"all": 6.0, "ann": 3.0, "bob": 3.0, "eve": 3.0}
    for step in range(400):
        if rng.random() < 0.3:
            passed_s = rng.choice((1 / 8, 1 / 8, 1 / 4, 4))
            ruled.now_s += passed_s
            for name, left in tokens.items():
                most, per_s = (6, 8) if name == "all" else (3, rate)
                tokens[name] = min(most, left + passed_s * per_s)
        user = rng.choice(("ann", "bob", "eve", "eve"))
        admission = ruled.admit(user)
        admission.end(200)
        has_tokens = tokens["all"] >= 1 and tokens[user] >= 1
        assert (admission.refusal is None) == has_tokens, (seed, step)
        if has_tokens:
            tokens["all"] -= 1
            tokens[user] -= 1
            if rng.random() < 0.05:
                rate = rng.choice((1, 2, 4))
                ruled.publish(limit=RATES % rate)


def walk_places(seed: int) -> None:
    """Compare with a list of holders and a queue."""
    rng, places = Random(seed), 3
    ruled = Ruled(limit=PLACES % places)
    holders: list[Admission] = []
    queue: list[Admission] = []
    for step in range(400):
        action = rng.random()
        if action < 0.45:
            queue.append(ruled.admit())
        elif action < 0.75 and holders:
            # Some have not yet woken from their wait. A second `end` must change nothing.
            ended = holders.pop(rng.randrange(len(holders)))
            ended.end(200)
            ended.end(200)
        elif action < 0.85 and queue:
            queue.pop(rng.randrange(len(queue))).end(0)
        elif action < 0.95 and queue:
            late = queue.pop(0)
            late.resume()
            assert late.refusal is not None, (seed, step)
            late.end(429)
        else:
            places = rng.randint(1, 5)
            ruled.publish(limit=PLACES % places)
        while queue and len(holders) < places:
            holders.append(queue.pop(0))
        for holder in holders:
            assert holder.refusal is None, (seed, step)
            assert holder.ticket is None or holder.ticket.granted, (seed, step)
            if rng.random() < 0.3:
                holder.resume()
        assert all(admission.ticket and not admission.ticket.granted for admission in queue), (
            seed,
            step,
        )


def test_rates_and_bulkheads_agree_with_their_plain_models() -> None:
    """Through edits, cancellations and time-outs, they admit the same calls as the models."""
    for seed in range(SEEDS):
        walk_rates(seed)
        walk_places(seed)


BUGS = {
    "idle time is saved up": (RateLimiter, "take", " or due_s < now_s", ""),
    "the burst is one more": (RateLimiter, "configure", "burst - 1 +", "burst +"),
    "edits refill": (RateLimiter, "configure", "if due_s > last_s and calls", "if False"),
    "edits keep times": (RateLimiter, "configure", ") / self._interval_s", ") / interval_s"),
    "keys share a counter": (LimitedRequest, "_pass_limits", "limit.key_of is None", "True"),
    "rejected calls use tokens": (LimitedRequest, "_refuse", "self._refund()", "pass"),
    "one place too many": (Bulkhead, "take", "in_use <= places", "in_use - 1 <= places"),
    "last come first served": (Bulkhead, "_serve", "last=False", "last=True"),
    "a handed-over place is free": (Bulkhead, "_serve", "places.in_use += 1", "pass"),
    "edits wake nobody": (Bulkhead, "configure", "self._serve(places)", "pass"),
    "gone waiters stay": (
        LimitedRequest,
        "_end_wait",
        "limit.bulkhead.withdraw(key, ticket)",
        "pass",
    ),
    "cancelled winners leak": (Admission, "end", "self._refund()", "pass"),
}


@pytest.mark.parametrize("bug", BUGS)
def test_a_planted_limit_bug_is_found(bug: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """The walks find each planted bug within their seeds."""
    plant(monkeypatch, *BUGS[bug])
    with pytest.raises(AssertionError):
        test_rates_and_bulkheads_agree_with_their_plain_models()


def test_a_rate_with_wait_spaces_calls_out() -> None:
    """Calls wait for their turn up to `wait`; later ones get `retry-after`."""
    ruled = Ruled(limit="{name: slow, at: caller, rate: 10/s, burst: 1, wait: 250ms}")
    calls = [ruled.begin() for _ in range(4)]
    waits_s = [call.ticket and call.ticket.wait_s for call in calls]
    assert waits_s == [None, pytest.approx(0.1, abs=1e-3), pytest.approx(0.2, abs=1e-3), None]
    refusal = calls[3].refusal
    assert refusal is not None
    assert refusal.answer is not None
    assert (refusal.status, refusal.answer.headers) == (429, (("retry-after", "1"),))
    assert isinstance(refusal.error(), CallLimitedError)
    assert "orders.limit#slow" in str(refusal.error())
    assert ruled.admit().refusal is None


def test_a_wait_ends_at_the_deadline() -> None:
    """A request does not wait longer than its caller does, and then is not served."""
    ruled = Ruled(limit="{rate: 1/s, wait: 5s}")
    ruled.admit()
    admission = ruled.admit(ssg_timeout="100")
    assert admission.ticket is not None
    assert admission.ticket.wait_s == pytest.approx(0.1)
    ruled.now_s += 0.1
    admission.resume()
    assert admission.refusal is not None
    assert admission.refusal.status == 504


def test_keys_and_queues_are_bounded(monkeypatch: pytest.MonkeyPatch) -> None:
    """A flood of keys grows no table and frees no active key; a full queue rejects."""
    monkeypatch.setattr(limits, "LIMIT_KEYS_MAX", 10)
    monkeypatch.setattr(limits, "BULKHEAD_WAITING_MAX", 2)
    by = "by: ['header:x-user', path]"
    ruled = Ruled(limit=f"{{{by}, concurrency: 1}}, {{{by}, rate: 1/h}}")
    ruled.admit("eve").end(200)
    for number in range(200):
        ruled.admit(f"{number}" * 500).end(200)
        assert ruled.admit("eve").refusal is not None
    for limit in ruled.guard.limits:
        assert int(repr(limit.limiter).split("keys=")[1][:-1]) <= 10
    ruled.publish(limit=PLACES % 1)
    assert [ruled.admit().refusal is None for _ in range(4)] == [True, True, True, False]


def test_removing_a_bulkhead_lets_its_queue_through() -> None:
    """Waiting requests go on at once."""
    ruled = Ruled(limit=PLACES % 1)
    first, second, third = (ruled.admit() for _ in range(3))
    first.end(200)
    assert [
        bool(admission.ticket and admission.ticket.granted) for admission in (second, third)
    ] == [True, False]
    ruled.publish()
    third.resume()
    assert (third.ticket, third.refusal) == (None, None)


def serve(per_s: Callable[[float], float], rule: str) -> tuple[float, float, float]:
    """Offer load to 8 workers that take 20 ms a call, 400 calls a second in all.

    Return the calls done per second, the share rejected and the median latency, after 5 s.
    """
    rng, ruled, seconds = Random(1), Ruled(limit=rule), 20
    ruled.now_s = 0.0
    events: list[tuple[float, float, Admission | None]] = [(0.0, 0.0, None)]
    queue: deque[tuple[float, Admission]] = deque()
    idle, rejected, latencies = 8, 0, []
    while ruled.now_s < seconds:
        ruled.now_s, born_s, done = heapq.heappop(events)
        now_s = ruled.now_s
        if done is not None:
            done.end(200)
            idle += 1
            latencies += [now_s - born_s] if now_s > 5 else []
        else:
            heapq.heappush(events, (now_s + rng.expovariate(per_s(now_s)), 0.0, None))
            if (admission := ruled.admit()).refusal is None:
                queue.append((now_s, admission))
            elif now_s > 5:
                rejected += 1
        if idle and queue:
            idle -= 1
            heapq.heappush(events, (now_s + rng.expovariate(50), *queue.popleft()))
    return len(latencies) / (seconds - 5), rejected / (rejected + len(latencies)), median(latencies)


ADAPTIVE = "{adaptive: {median: 100ms}}"


@pytest.mark.parametrize("per_s", [lambda _: 800, lambda now_s: 200 if now_s < 4 else 1200])
def test_an_adaptive_limit_keeps_its_latency_under_overload(
    per_s: Callable[[float], float],
) -> None:
    """From a start under overload or after a jump, the median holds and the workers stay busy."""
    done_per_s, _, median_s = serve(per_s, ADAPTIVE)
    assert done_per_s > 380
    assert median_s < 0.1


def test_an_adaptive_limit_leaves_healthy_load_alone() -> None:
    """At 90 % of the capacity, it rejects less than 1 %."""
    assert serve(lambda _: 360, ADAPTIVE)[1] < 0.01


@pytest.mark.parametrize(
    ("old", "new"), [("ADAPTIVE_DECREASE", "1.0"), ("2 * places.slow_calls", "places.slow_calls")]
)
def test_a_planted_adaptive_bug_is_found(
    old: str, new: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A limit that does not shrink, or shrinks only when all calls are slow, misses the median."""
    plant(monkeypatch, Bulkhead, "_adapt", old, new)
    assert serve(lambda _: 800, ADAPTIVE)[2] > 0.1


def test_loop_lag_shrinks_the_limit_down_to_least() -> None:
    """Fast calls on a late loop count as slow."""
    ruled = Ruled(limit="{adaptive: {median: 1s, loop-lag: 50ms, least: 2, most: 12}}")

    def admitted() -> int:
        batch = [ruled.admit() for _ in range(30)]
        for admission in batch:
            admission.resume()
        ruled.now_s += 0.2
        for admission in batch:
            admission.end(200)
        return sum(admission.refusal is None for admission in batch)

    assert [admitted() for _ in range(5)] == [12] * 5
    ruled.lag_s = 0.06
    assert [admitted() for _ in range(60)][-1] == 2


def test_handlers_that_never_await_reach_a_limit_with_loop_lag() -> None:
    """Requests that are ready in one turn of the loop count as concurrent."""
    ruled = Ruled(limit="{name: lag, adaptive: {median: 1s, loop-lag: 50ms}}")

    async def request() -> bool:
        await wait(admission := ruled.admit())
        admission.end(200)
        return admission.refusal is None

    async def program() -> int:
        return sum([await task for task in [asyncio.create_task(request()) for _ in range(50)]])

    assert asyncio.run(program()) == 20
    assert ruled.log == ["orders: limit orders.limit#lag rejects calls, 1 so far"]


def test_loop_lag_is_measured() -> None:
    """A blocked loop shows as lag; a thread without a loop has none."""
    lag = LoopLag()

    async def program() -> float:
        lag.read()
        time.sleep(0.06)
        await asyncio.sleep(0)
        return lag.read()

    assert lag.read() == 0.0
    assert asyncio.run(program()) >= 0.03


@pytest.fixture
def _restless_threads() -> Iterator[None]:
    before_s = sys.getswitchinterval()
    sys.setswitchinterval(1e-5)
    yield
    sys.setswitchinterval(before_s)


@pytest.mark.usefixtures("_restless_threads")
def test_threads_and_tasks_share_limits_exactly() -> None:
    """While lists and rules change, no place or token is handed out twice, and no count is lost."""
    rules = "{at: caller, concurrency: 2, wait: 60s}, {at: caller, rate: 1000/d, note: n%d}"
    ruled, lock, inside, most = Ruled(limit=rules % 0), threading.Lock(), [0], [0]

    def work(call: LimitedRequest) -> bool:
        with lock:
            inside[0] += 1
            most[0] = max(most[0], inside[0]) if call.refusal is None else most[0]
            inside[0] -= call.refusal is not None
        time.sleep(0)
        with lock:
            inside[0] -= call.refusal is None
        return call.refusal is None

    def in_thread() -> int:
        admitted = 0
        for _ in range(300):
            wait_blocking(call := ruled.begin())
            admitted += work(call)
            call.end()
        return admitted

    async def in_loop() -> int:
        admitted = 0
        for number in range(300):
            await wait(call := ruled.begin())
            admitted += work(call)
            call.end()
            if number % 10 == 0:
                ruled.list("abc"[: 2 + number % 20 // 10])
                ruled.publish(limit=rules % (number % 20))
        return admitted

    with ThreadPoolExecutor(4) as pool:
        threads = [pool.submit(in_thread) for _ in range(4)]
        assert asyncio.run(in_loop()) + sum(future.result() for future in threads) == 1000
    assert most[0] <= 2
    assert sum(series.calls for series in ruled.counts.drain()) == 1500
    assert not any(upstream.in_flight for upstream in ruled.target.upstreams.values())
    bulkhead = ruled.target.limits[0].bulkhead
    assert bulkhead is not None
    assert bulkhead.usage() == (0, 0, 2)
