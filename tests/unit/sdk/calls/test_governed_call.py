"""One call: switches, time-outs, retries, and its counts."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

import pytest
from support.call_cores import Ruled, instance

from ssgovern.errors import DeadlineExceededError, NoInstanceError, SwitchedOffError
from ssgovern.sdk.calls.context import CURRENT
from ssgovern.sdk.calls.records import counts
from ssgovern.sdk.calls.records.counts import CallSpan
from ssgovern.sdk.rules import limits

NO_EJECTION = "{never-more-than: 0%}"


@contextmanager
def serving(ruled: Ruled, **carried: str) -> Iterator[None]:
    admission = ruled.admit(**carried)
    token = CURRENT.set(admission.context)
    yield
    CURRENT.reset(token)
    admission.end(200)


def test_a_switch_answers_before_anything_is_used() -> None:
    """It needs no instance and takes no token; a fallback without an answer ends in an error."""
    switches = (
        "{name: idle, answer: {status: 400}},"
        "{name: rush, on: true, match: {caller: web, path: /x}, answer: {status: 200, json: []}},"
        "{name: plan, on: true, match: {path: /y}, fallback: cheap}"
    )
    ruled = Ruled("", switch=switches, limit="{at: caller, rate: 1/h}")
    rush, plan, empty = (ruled.begin(path=path).refusal for path in ("/x", "/y", "/z"))
    assert rush is not None
    assert rush.answer is not None
    assert (rush.status, rush.answer.body, rush.rule) == (200, b"[]", "orders.switch#rush")
    assert plan is not None
    assert (plan.fallback, plan.answer, type(plan.error())) == ("cheap", None, SwitchedOffError)
    assert empty is not None
    assert isinstance(empty.error(), NoInstanceError)


def test_time_outs_shrink_along_the_chain() -> None:
    """The least of the rule, the application and the caller applies, and is passed on."""
    ruled = Ruled(call="{match: {path: /slow}}, {timeout: 800ms}")
    assert ruled.begin(path="/slow").timeout_s is None
    assert dict(ruled.begin().headers())["ssg-timeout"] == "800"
    assert ruled.begin(timeout_s=0.5).timeout_s == pytest.approx(0.5)
    with serving(ruled, ssg_timeout="600"):
        ruled.now_s += 0.25
        assert dict(ruled.begin(path="/slow").headers())["ssg-timeout"] == "350"
        ruled.now_s += 0.35
        refusal = ruled.begin().refusal
    assert refusal is not None
    assert isinstance(refusal.error(), DeadlineExceededError)


def test_attempts_share_the_time_of_the_call() -> None:
    """Each attempt gets its time-out or the remaining time, and none starts after the deadline."""
    rule = "{timeout: 800ms, attempt-timeout: 300ms, retry: {attempts: 9, backoff: 0ms}}"
    ruled = Ruled(call=rule)
    call, granted_s = ruled.begin(), []
    while True:
        assert call.timeout_s is not None
        granted_s.append(call.timeout_s)
        ruled.now_s += call.timeout_s
        if call.failed("timeout") is None:
            break
        call.retry()
    assert granted_s == pytest.approx([0.3, 0.3, 0.2])
    assert dict(call.headers())["ssg-attempt"] == "3"


def test_an_impatient_caller_opens_no_breaker() -> None:
    """A time-out that came from up the chain is not held against the service."""
    ruled = Ruled(breaker="{level: service, open-when: {in-a-row: 1}}")
    with serving(ruled, ssg_timeout="1"):
        ruled.call({"*": "timeout"})
    assert ruled.call({"*": "timeout"}) in ("a", "b")
    assert ruled.call() == "!breaker"


def time_out(ruled: Ruled, inherited_ms: int) -> None:
    """Let a call run into its time-out while a request with this deadline is served."""
    with serving(ruled, ssg_timeout=str(inherited_ms)):
        call = ruled.begin(method="POST")
        assert call.timeout_s is not None
        ruled.now_s += call.timeout_s
        assert call.failed("timeout") is None
        call.end()


@pytest.mark.parametrize(("inherited_ms", "ejects"), [(1, False), (200, False), (900, True)])
def test_an_impatient_caller_ejects_no_instance(inherited_ms: int, ejects: bool) -> None:
    """An inherited deadline counts against an instance only if it left time for an answer."""
    ruled = Ruled()
    for _ in range(12):
        time_out(ruled, inherited_ms)
    assert any("is ejected" in line for line in ruled.log) is ejects


def test_an_inherited_deadline_excuses_no_earlier_time_out() -> None:
    """An attempt that exceeds its own time-out counts against the service, also in a chain."""
    breaker = "{level: service, open-when: {in-a-row: 1}}"
    ruled = Ruled(breaker=breaker, call="{attempt-timeout: 100ms}")
    time_out(ruled, 5_000)
    assert ruled.call() == "!breaker"


@pytest.mark.parametrize(
    ("outcome", "options", "attempts"),
    [
        (503, {}, 2),
        (500, {}, 1),
        ("reset", {}, 2),
        ("timeout", {}, 1),
        (503, {"method": "POST"}, 1),
        ("reset", {"method": "POST"}, 1),
        ("refused", {"method": "POST"}, 2),
        ("connect", {"method": "POST", "replayable": False}, 2),
        (503, {"method": "POST", "idempotent": True}, 2),
        (503, {"idempotent": False}, 1),
        (503, {"replayable": False}, 1),
        ("refused", {"replayable": False}, 1),
    ],
)
def test_only_safe_calls_are_retried(outcome: Any, options: dict[str, Any], attempts: int) -> None:
    """A retry needs a listed cause, and a request that was not processed or may be repeated."""
    tried = Ruled().call({"*": outcome}, **options)
    assert len(tried) == len(set(tried)) == attempts


@pytest.mark.parametrize(
    ("outcome", "attempts"), [(503, 1), ("reset", 1), ("connect", 2), ("refused", 2)]
)
def test_a_call_in_a_transaction_is_retried_only_if_unsent(outcome: Any, attempts: int) -> None:
    """A try that has joined and lost its response would join again, and be confirmed twice."""
    xid = "10.0.0.7:8091:3771234567890123456"
    assert len(Ruled().call({"*": outcome}, headers={"tx_xid": xid})) == attempts
    with serving(Ruled(), tx_xid=xid):
        assert len(Ruled().call({"*": outcome}, method="PUT")) == attempts
        assert len(Ruled().call({"*": outcome}, method="POST", idempotent=True)) == attempts


def test_a_broken_body_is_not_retried() -> None:
    """After a response was handed on, a failure only changes the count."""
    for status in (200, 500):
        ruled = Ruled()
        call = ruled.begin()
        assert (call.answered(status), call.failed("reset")) == (None, None)
        call.end()
        assert [series.status_class for series in ruled.counts.drain()] == [counts.NO_ANSWER]


def test_the_budget_bounds_retries() -> None:
    """They add at most a fifth, ten are always allowed, and the budget returns with time."""
    ruled = Ruled(call="{retry: {backoff: 0ms}}", breaker=NO_EJECTION)
    attempts = [len(ruled.call({"*": 503})) for _ in range(500)]
    assert attempts[:12] == [2] * 10 + [1, 1]
    assert sum(attempts) == 600
    ruled.now_s += 11
    assert len(ruled.call({"*": 503})) == 2
    assert len(Ruled(call="{retry: {budget: 0%}}").call({"*": 503})) == 1


def test_a_quiet_caller_loses_no_call_to_an_instance_that_hangs() -> None:
    """The budget lasts until the instance is ejected, and covers the probes that follow."""
    ruled = Ruled(call="{attempt-timeout: 100ms, balance: {by: round-robin}}")
    calls = set()
    for _ in range(60):
        calls.add(ruled.call({"a": "timeout"}))
        ruled.now_s += 0.5
    assert calls == {"ab", "b"}


def test_a_dead_instance_fails_no_call() -> None:
    """Retries after connect errors need no budget, and leave a route whose instances are dead."""
    ruled = Ruled(breaker=NO_EJECTION)
    assert set(ruled.shares(200, outcomes={"a": "connect"})) == {"ab", "b"}
    versions = [instance("a", version="v2"), instance("b")]
    assert Ruled(versions, route="{to: {version: v2}}").call({"a": "connect"}) == "ab"
    assert Ruled(versions, route="{to: {version: v2}}").call({"a": 503}) == "aa"
    strict = Ruled(versions, route="{to: {version: v2}, otherwise: fail}")
    assert strict.call({"a": "connect"}) == "aa"


def test_a_retry_does_not_retry() -> None:
    """The mark passes down the chain, so that retries do not multiply."""
    ruled = Ruled()
    with serving(ruled, ssg_attempt="2"):
        assert len(ruled.call({"*": 503})) == 1
        assert dict(ruled.begin().headers())["ssg-attempt"] == "2"


def test_the_callee_limits_by_the_labels_of_its_caller() -> None:
    """A caller sends only the labels that the callee's limits name."""
    ruled = Ruled(limit="{match: {not: {caller-labels: {team: 'a b'}}}, rate: 1/h}")
    headers = dict(ruled.begin().headers())
    assert headers["ssg-labels"] == "team=a%20b"
    assert all(ruled.admit(ssg_labels=headers["ssg-labels"]).refusal is None for _ in range(3))
    assert [ruled.admit().refusal is None for _ in range(2)] == [True, False]


def test_calls_attempts_and_requests_are_counted() -> None:
    """Each is counted once, in the cell of its duration, under its route's template."""
    ruled = Ruled([instance("a", version="v1")], call="{retry: {backoff: 0ms}}")
    call = ruled.begin(path="/v2/orders/17/items/3f2a9c")
    ruled.now_s += 0.25
    call.answered(503)
    call.retry()
    ruled.now_s += 0.25
    call.answered(200)
    call.end()
    call.end()
    ruled.admit(ssg_caller="web", baggage="ssg.lane=gray").end(201, "/orders")
    ruled.admit(path="/wp-admin").end(404)
    ruled.target.count_external("GET", 0, 1.0)
    route = "/v2/orders/{id}/items/{id}"
    assert ruled.counts.drain() == [
        ("web", "orders", route, "GET", 5, "", "v1", counts.RETRIED_SIDE, {-32: 1}),
        ("web", "orders", route, "GET", 2, "", "v1", counts.CALLER_SIDE, {-16: 1}),
        ("web", "orders", "/orders", "GET", 2, "gray", "v1", counts.CALLEE_SIDE, {-319: 1}),
        ("", "orders", counts.OTHER, "GET", 4, "", "v1", counts.CALLEE_SIDE, {-319: 1}),
        ("web", "orders", "", "GET", 0, "", "", counts.CALLER_SIDE, {0: 1}),
    ]
    assert ruled.counts.drain() == []
    assert ruled.counts.drain_attempts() == {
        ("web", "orders", call.upstream.id, "v1", status_class): {-32: 1} for status_class in (5, 2)
    }


def test_attempts_name_a_bounded_number_of_instances() -> None:
    """Further instances share a name and keep their version, and no attempt is lost."""
    counted = counts.CallCounts()
    for number in range(counts.ATTEMPT_SERIES_MAX + 5):
        counted.add_attempt(("web", "orders", f"pod-{number}", "v2", 2), 1.0)
    attempts = counted.drain_attempts()
    assert len(attempts) == counts.ATTEMPT_SERIES_MAX + 1
    assert attempts["web", "orders", counts.OTHER, "v2", 2] == {0: 5}


@pytest.mark.parametrize(
    ("path", "template"),
    [
        ("/orders/17", "/orders/{id}"),
        ("/v1/users/8d1f0c52-7b1e-4c1a/oauth2", "/v1/users/{id}/oauth2"),
        ("/", "/"),
        ("/health", "/health"),
    ],
)
def test_ids_are_taken_out_of_paths(path: str, template: str) -> None:
    """Segments with digits are ids, except for words with a short number."""
    assert [counts.template_of(path) for _ in range(2)] == [template] * 2


def test_series_are_bounded_and_lose_no_call(monkeypatch: pytest.MonkeyPatch) -> None:
    """Invented callers, lanes and routes end up in one series."""
    monkeypatch.setattr(limits, "CALL_SERIES_PER_CALLEE_MAX", 10)
    ruled = Ruled()
    for number in range(300):
        ruled.admit(ssg_caller=f"c{number}", service_lane=f"l{number}").end(200, "/x" * 999)
    series = ruled.counts.drain()
    assert (len(series), sum(time_series.calls for time_series in series)) == (11, 300)
    assert max(len(time_series.route) for time_series in series) == limits.ROUTE_CHARS_MAX


def test_sampled_failed_and_slow_calls_reach_the_sink() -> None:
    """Spans link up through the headers; slow means five times the p99 of the last interval."""
    ruled, spans = Ruled(), list[CallSpan]()
    ruled.counts.span_sink, ruled.counts.sample_share = spans.append, 0.0

    def call(takes_s: float, status: int = 200) -> None:
        one = ruled.begin()
        ruled.now_s += takes_s
        one.answered(status)
        one.end()

    for _ in range(100):
        call(0.01)
    ruled.counts.drain()
    call(0.04)
    call(0.06)
    call(0.01, 500)
    assert [span.kept for span in spans] == ["slow", "error"]

    spans.clear()
    ruled.counts.sample_share = 1.0
    with serving(ruled):
        outgoing = ruled.begin()
        ruled.admit(traceparent=dict(outgoing.headers())["traceparent"]).end(200)
        outgoing.end()
    callee, caller, root = spans
    assert callee.trace_id == caller.trace_id == root.trace_id
    assert (callee.parent_id, caller.parent_id, root.parent_id) == (
        caller.span_id,
        root.span_id,
        "",
    )
    assert (caller.error, caller.address) == ("cancelled", outgoing.upstream.address)


def test_a_retry_obeys_a_route_that_came_after_the_first_attempt() -> None:
    """A call that began before "no traffic to v2" does not reach a v2 that started afterwards."""
    ruled = Ruled([instance("a", version="v1")])
    call = ruled.begin()
    ruled.publish(route="{to: {version: '!v2'}, otherwise: fail}")
    ruled.list([instance("a", version="v1"), instance("b", version="v2")])
    assert call.answered(503) is not None
    call.retry()
    assert call.upstream.id == "a"
    call.end()
