"""Rules act in the outages for which they are written."""

from __future__ import annotations

import heapq
from collections import Counter
from email.utils import formatdate

import pytest
from support.call_cores import WALL_S, Ruled, instance

from ssgovern.errors import NoInstanceError
from ssgovern.sdk.calls.call import GovernedCall
from ssgovern.sdk.calls.context import CURRENT
from ssgovern.sdk.calls.retry_after import retry_after_s


def begin_at(ruled: Ruled, wanted: str) -> GovernedCall:
    """Return a call that goes to the wanted instance; the others succeed at once."""
    for _ in range(200):
        call = ruled.begin()
        if call.upstream.id == wanted:
            return call
        call.answered(200)
        call.end()
    raise AssertionError(f"no call goes to {wanted}")


@pytest.mark.parametrize("level", ["instance", "method", "service"])
def test_a_fallback_answers_the_first_call_that_finds_no_instance(level: str) -> None:
    """The breaker need not open first, and calls resume as soon as an instance is back."""
    ruled = Ruled([], breaker=f"{{level: {level}, match: {{path: /plans}}, fallback: basic}}")
    for _ in range(30):
        call = ruled.begin(path="/plans")
        assert (call.refusal.kind, call.refusal.fallback) == ("empty", "basic")
        call.end()
    assert isinstance(call.refusal.error(), NoInstanceError)
    assert ruled.begin(path="/other").refusal.fallback == ""
    ruled.list("a")
    assert ruled.call(path="/plans") == "a"


def test_an_answer_is_given_when_a_strict_route_or_a_retry_finds_no_instance() -> None:
    """An instance may also be missing from a route, or leave between two attempts."""
    breaker = "{level: service, answer: {status: 204}}"
    strict = Ruled("a", breaker=breaker, route="{to: {version: v9}, otherwise: fail}")
    assert strict.begin().refusal.status == 204

    ruled = Ruled("a", breaker=breaker)
    call = ruled.begin()
    assert call.failed("reset") is not None
    ruled.list([])
    call.retry()
    assert call.refusal.status == 204


@pytest.mark.parametrize(
    ("usual_s", "cancelled_after_s", "is_ejected"),
    [(0.002, 1.0, True), (0.002, 0.1, True), (0.002, 0.02, False), (30.0, 10.0, False)],
)
def test_a_cancelled_attempt_counts_if_it_was_unusually_slow(
    usual_s: float, cancelled_after_s: float, is_ejected: bool
) -> None:
    """A hung instance is ejected, but neither an impatient caller nor a long poll ejects one."""
    ruled = Ruled("ab")
    for _ in range(50):
        call = ruled.begin()
        ruled.now_s += usual_s
        call.answered(200)
        call.end()
    ruled.list("a")
    hung = [ruled.begin() for _ in range(5)]
    ruled.list("ab")
    ruled.now_s += cancelled_after_s
    for call in hung:
        call.cancelled()
        call.end()
    assert set(ruled.shares(100)) == ({"b"} if is_ejected else {"a", "b"})
    assert [upstream.in_flight for upstream in ruled.target.upstreams.values()] == [0, 0]


def test_cancelled_calls_open_the_breaker_of_a_service_that_hangs() -> None:
    """Callers that bound their calls themselves reach the fallback too."""
    ruled = Ruled("a", breaker="{level: service, open-when: {in-a-row: 3}, fallback: basic}")
    for _ in range(3):
        call = ruled.begin()
        ruled.now_s += 1.0
        call.cancelled()
        call.end()
    assert ruled.call() == "!breaker"


@pytest.mark.parametrize("pattern", ["/users/*", "/users/{name}"])
def test_a_methods_breaker_counts_by_the_pattern_that_matched(pattern: str) -> None:
    """Paths that no guess would merge share a circuit; another pattern has its own."""
    rule = f'{{level: method, match: {{path: ["{pattern}", /health]}}, open-when: {{in-a-row: 3}}}}'
    ruled = Ruled("a", breaker=rule)
    for name in ("ann", "bob", "eve"):
        assert ruled.call({"*": 500}, path=f"/users/{name}") == "a"
    assert ruled.call(path="/users/joe") == "!breaker"
    assert ruled.call(path="/health") == "a"


@pytest.mark.parametrize(
    ("header", "seconds"),
    [
        (" 3 ", 3.0),
        ("0.5", 0.5),
        (formatdate(WALL_S + 90, usegmt=True), 90.0),
        (formatdate(WALL_S - 90, usegmt=True), 0.0),
        ("-1", 0.0),
        ("nan", 0.0),
        ("soon", 0.0),
        ("9" * 400, 0.0),
        ("Fri, 31 Dec 99999999999 23:59:59 GMT", 0.0),
    ],
)
def test_retry_after_is_seconds_or_a_date(header: str, seconds: float) -> None:
    """Any other text asks for no pause."""
    assert retry_after_s(header, WALL_S) == seconds


@pytest.mark.parametrize(
    ("instances", "status", "header", "timeout", "pause_s"),
    [
        ("a", 503, "2", "", 2.0),
        ("ab", 429, "2", "", 2.0),
        ("a", 503, "20", "timeout: 30s,", 20.0),
        ("a", 503, "20", "", None),
        ("a", 429, "2", "timeout: 1s,", None),
    ],
)
def test_a_retry_is_never_sent_before_retry_after(
    instances: str, status: int, header: str, timeout: str, pause_s: float | None
) -> None:
    """The call waits if it has the time, and otherwise returns the response."""
    ruled = Ruled(instances, call=f"{{{timeout} retry: {{on: [429, 503]}}}}")
    assert ruled.begin().answered(status, header) == pause_s


def test_an_instance_that_answers_503_rests_for_its_retry_after() -> None:
    """The retry goes to another instance without that wait, and so do later calls."""
    ruled = Ruled("ab")
    call = begin_at(ruled, "a")
    assert call.answered(503, "30") < 1.0
    call.retry()
    assert call.upstream.id == "b"
    call.answered(200)
    call.end()
    ruled.now_s += 29.0
    assert set(ruled.shares(100)) == {"b"}
    ruled.now_s += 1.1
    assert set(ruled.shares(100)) == {"a", "b"}


def test_at_most_half_of_the_instances_rest() -> None:
    """One instance is not left with the load of all."""
    ruled = Ruled("abc")
    for name in "ab":
        call = begin_at(ruled, name)
        call.answered(503, "30")
        call.end()
    assert set(ruled.shares(200)) == {"a", "b", "c"}


@pytest.mark.parametrize("status", [429, 500])
def test_an_instance_that_refuses_quickly_gets_no_more_than_its_share(status: int) -> None:
    """With 20 calls in flight it always looks idle, and must not win for that reason."""
    ruled = Ruled("ab", breaker="{failure: {status: [599]}}")
    running: list[tuple[float, int, GovernedCall]] = []
    chosen: Counter[str] = Counter()
    for number in range(3_000):
        if len(running) == 20:
            ruled.now_s, _, ended = heapq.heappop(running)
            ended.answered(status if ended.upstream.id == "a" else 200)
            ended.end()
        call = ruled.begin("POST")
        chosen[call.upstream.id] += 1
        took_s = 0.001 if call.upstream.id == "a" else 0.1
        heapq.heappush(running, (ruled.now_s + took_s, number, call))
    assert chosen["a"] / 3_000 < 0.54


def test_a_call_in_flight_is_freed_from_the_deadline_of_an_answered_request() -> None:
    """After the response, the call may be retried although that deadline has passed."""
    ruled = Ruled([instance("a"), instance("b")], call="{timeout: 10s}")
    admission = ruled.admit(ssg_timeout="500")
    token = CURRENT.set(admission.context)
    try:
        call = ruled.begin()
    finally:
        CURRENT.reset(token)
    assert call.detach_inherited_deadline() == pytest.approx(0.5)
    assert (call.timeout_s, dict(call.headers())["ssg-timeout"]) == (10.0, "500")
    assert call.inherits_deadline
    admission.end(202)
    assert not call.inherits_deadline
    ruled.now_s += 2.0
    assert call.answered(502) is not None
    call.retry()
    assert (call.refusal, call.timeout_s) == (None, 8.0)


@pytest.mark.parametrize("instances", ["a", "ab", "abcdefgh"])
def test_a_fallback_answers_when_all_listed_instances_have_crashed(instances: str) -> None:
    """`never-more-than` keeps some of them in the pool, which must not hide the fallback."""
    ruled = Ruled(instances, breaker="{open-when: {in-a-row: 3}, fallback: basic}")
    for _ in range(50):
        ruled.call({"*": "connect"})
    call = ruled.begin()
    while call.failed("connect") is not None:
        call.retry()
    assert call.refusal.fallback == "basic"
    call.end()
    assert not any(upstream.in_flight for upstream in ruled.target.upstreams.values())
    assert "!" not in ruled.call(), "the first instance that is back gets calls"


def test_no_fallback_hides_the_error_while_an_instance_may_work() -> None:
    """Nor does one replace a request that was sent, or a service's breaker that is still closed."""
    once = "{retry: {attempts: 1}}"
    assert "!" not in Ruled("ab", breaker="{fallback: basic}", call=once).call({"*": "connect"})
    assert Ruled("a", breaker="{fallback: basic}", call=once).call({"*": "reset"}) == "a"
    ruled = Ruled("a", breaker="{level: service, fallback: basic}", call=once)
    assert ruled.call({"*": "connect"}) == "a"
    ruled.list([instance("a", healthy=False)])
    assert ruled.call({"*": "connect"}) == "a!empty"


@pytest.mark.parametrize("error", ["reset", "timeout"])
def test_an_instance_whose_bodies_break_off_is_ejected(error: str) -> None:
    """A good head does not make a good call, and a body is never retried."""
    ruled = Ruled("ab")
    for _ in range(5):
        call = begin_at(ruled, "a")
        assert call.answered(200) is None
        assert call.failed(error) is None
        call.end()
    assert ruled.shares(50) == {"b": 1.0}
