"""The twins of governed calls, against their references, on random requests and rules."""

from __future__ import annotations

import gc
import sys
from collections.abc import Callable
from random import Random
from typing import Any

import pytest
from ruled import Ruled, instance

from ssgovern import compiled
from ssgovern.capabilities.rules.hooks.asgi_middleware import admit_request
from ssgovern.capabilities.rules.language.request import PlainRequest
from ssgovern.capabilities.rules.sdk.call import GovernedCall
from ssgovern.capabilities.rules.sdk.context import CURRENT, NO_CONTEXT, CallContext
from ssgovern.capabilities.rules.sdk.guard import Admission

pytestmark = pytest.mark.usefixtures("twins")

PARENT = b"00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-0"
HEADERS = {
    b"traceparent": [PARENT + b"0", PARENT + b"1", PARENT + b"\0", PARENT, b"", b"\xff" * 60],
    b"ssg-caller": [b"web", b"a%20b", b"", b"\xe9", b"x" * 5000],
    b"ssg-timeout": [b"800", b"0", b"007", b"999999999", b"1234567890", b"", b"-1", b"\xb2"],
    b"x-user": [b"ann"],
    b"Traceparent": [PARENT + b"1"],
}
RARE = [(b"baggage", b"ssg.lane=gray"), (b"ssg-attempt", b"2"), (b"ssg-caller", b"again")]
AT_CALLEE = [
    {},
    {"limit": "{rate: 20/s, burst: 2, wait: 60ms}, {concurrency: 3, wait: 1s}"},
    {"limit": "{match: {caller: web}, by: ['header:x-user'], rate: 5/s}, {concurrency: 4}"},
    {"limit": "{adaptive: {median: 1s, loop-lag: 50ms}}"},
    {"lane": "name: gray, enter: [{at: orders, share: 50%}]"},
]
AT_CALLER = [
    {},
    {
        "route": "{match: {headers: {x-user: a}}, to: {version: v1}}",
        "call": "{name: a, match: {method: POST}, attempt-timeout: 1s}, {name: b, timeout: 800ms}",
        "limit": "{at: caller, rate: 15/s, burst: 2, wait: 60ms}, {at: caller, concurrency: 3}",
    },
    {"limit": "{at: caller, concurrency: 2, wait: 1s}, {at: caller, by: [path], rate: 9/s}"},
    {"limit": "{at: caller, adaptive: {median: 50ms}}"},
    {"limit": "{match: {caller-labels: {team: x}}, rate: 1/s}"},
    {"route": "{name: a, split: [{to: {version: v1}, weight: 1}, {to: {version: v2}, weight: 1}]}"},
    {
        "route": "{name: a, match: {method: POST}, to: {version: v3}, otherwise: fail},"
        "{name: b, to: {version: v1}, mirror: {to: {version: v2}, share: 50%}}"
    },
    {"route": "{fault: {delay: 20ms, share: 50%}}"},
    {"breaker": "{level: service, open-when: {in-a-row: 2}, open-for: 1s}"},
    {"breaker": "{level: instance, match: {method: POST}, open-when: {in-a-row: 1}, open-for: 1s}"},
    {"switch": "{name: a, match: {method: POST}}"},
    {"lane": "name: gray, enter: [{at: web, share: 50%}]"},
]
STATUSES = [200, 200, 200, 200, 101, 404, 500, 503, 0, 700]
CARRIED = [{}, {"ssg-timeout": "500"}, {"ssg-timeout": "0"}, {"baggage": "ssg.lane=gray,a=b"}]


def seen_of(admission: Admission, facts: PlainRequest) -> tuple[Any, ...]:
    context, ticket = admission.context, admission.ticket
    return (
        (facts.caller, dict(facts.caller_labels), facts.lane),
        (context.span(), context.lane, context.baggage, context.attempt, repr(context.deadline)),
        (admission.refusal, ticket and ticket.wait_s, admission.has_other_span),
    )


def served(seed: int) -> list[Any]:
    """Serve overlapping requests; return everything that the application or a report can see."""
    rng = Random(seed)
    ruled = Ruled(seed=seed, **AT_CALLEE[seed % len(AT_CALLEE)])
    ruled.counts.sample_share = 0.5
    seen: list[Any] = []
    ruled.counts.span_sink = seen.append if seed % 3 else None
    running: list[Admission] = []
    for _ in range(60):
        headers = [(n, rng.choice(each)) for n, each in HEADERS.items() if rng.random() < 0.6]
        headers += rng.sample(RARE, rng.random() < 0.1)
        facts = PlainRequest(path="/a/1", headers={"x-user": rng.choice("ab")})
        running.append(admit_request(ruled.guard, facts, headers))
        seen.append(seen_of(running[-1], facts))
        ruled.now_s += rng.choice([0.0, 0.01, 0.01, 0.05, rng.random()])
        while running and rng.random() < 0.5:
            ended = running.pop(rng.randrange(len(running)))
            ended.resume()
            seen.append(ended.refusal)
            for _ in range(rng.choice([1, 1, 2])):
                ended.end(rng.choice(STATUSES), rng.choice(["", "/a/{n}"]))
            seen.append(repr(ended.context.deadline))
    return [seen, ruled.counts.drain(), ruled.log, ruled.surroundings.rng.random()]


def finish(call: GovernedCall, rng: Random) -> list[Any]:
    """Make the attempts of a call, with random outcomes; return what a hook can see."""
    call.resume()
    seen: list[Any] = []
    while call.refusal is None and call.ticket is None and rng.random() < 0.95:
        seen += [call.upstream.id, call.timeout_s, call.headers(), call.mirror and call.mirror.id]
        status = rng.choice(STATUSES)
        seen.append(call.answered(status) if status else call.failed("connect"))
        if seen[-1] is None:
            break
        call.retry()
    for _ in range(rng.choice([1, 1, 2])):
        call.end()
    return [*seen, call.refusal]


def called(seed: int) -> list[Any]:
    """Make overlapping calls; return everything that a hook or a report can see."""
    rng = Random(seed)
    listed = [instance(name, version="v2" if name == "c" else "v1") for name in "abc"]
    ruled = Ruled(listed, seed=seed, **AT_CALLER[seed % len(AT_CALLER)])
    ruled.counts.sample_share = 0.2
    seen: list[Any] = []
    ruled.counts.span_sink = seen.append if seed % 3 else None
    running: list[GovernedCall] = []
    for _ in range(80):
        context = NO_CONTEXT
        if rng.random() < 0.3:
            context = CallContext(ruled.guard.identity, rng.choice(CARRIED), ruled.now_s, seed)
        own = {"traceparent": f"{PARENT.decode()}1"} if rng.random() < 0.1 else {}
        facts = PlainRequest(
            method=rng.choice(["GET", "POST"]),
            path=f"/a/{rng.randrange(3)}",
            headers={"x-user": rng.choice("ab"), **own},
        )
        route, timeout_s = rng.choice(["", "/a/{n}"]), rng.choice([None, None, 0.5, 2, 0.0])
        token = CURRENT.set(context)
        running.append(ruled.target.begin(facts, route, timeout_s, None, rng.random() < 0.9))
        CURRENT.reset(token)
        seen.append((facts.caller, dict(facts.caller_labels), facts.lane))
        ruled.now_s += rng.choice([0.0, 0.01, 0.01, 0.05, rng.random()])
        while running and rng.random() < 0.6:
            seen.append(finish(running.pop(rng.randrange(len(running))), rng))
        seen.append([each.in_flight for each in ruled.target.upstreams.values()])
        seen.append(len(context.calls))
        if rng.random() < 0.03:
            ruled.list(rng.sample(listed, rng.randrange(4)))
    windows = [each.window for each in ruled.target.default_ejection.circuits.values()]
    seen += [each.totals(ruled.now_s) for each in (ruled.target.retries, *windows)]
    return [seen, ruled.counts.drain(), ruled.log, ruled.surroundings.rng.random()]


@pytest.mark.parametrize(
    ("play", "names"),
    [
        (served, ["admit_request", "Admission.end"]),
        (called, ["CallTarget.begin", "GovernedCall.headers", "GovernedCall.end"]),
    ],
)
def test_calls_and_requests_are_the_same_either_way(
    monkeypatch: pytest.MonkeyPatch, play: Callable[[int], list[Any]], names: list[str]
) -> None:
    """Verdicts, headers, counts, spans and the use of randomness agree, and the twins take part."""
    # With OpenTelemetry, which other tests import, Python would start every trace.
    monkeypatch.delitem(sys.modules, "opentelemetry.trace", raising=False)
    before = compiled.handled_calls()
    for seed in range(33):
        with compiled.references_only():
            expected = play(seed)
        is_same = play(seed) == expected
        assert is_same, seed
    assert [each for each in names if compiled.handled_calls()[each] < before[each] + 200] == []


def test_calls_and_requests_leak_no_objects(monkeypatch: pytest.MonkeyPatch) -> None:
    """Playing the same calls and requests again leaves no more memory allocated."""
    monkeypatch.delitem(sys.modules, "opentelemetry.trace", raising=False)

    def blocks_after_playing() -> int:
        for seed in range(5):
            served(seed)
            called(seed)
        gc.collect()
        return sys.getallocatedblocks()

    blocks_after_playing()
    before = blocks_after_playing()
    assert blocks_after_playing() - before < 40


def test_an_error_in_a_match_releases_the_lock() -> None:
    """The exception of a request's own code passes through the twin."""
    ruled = Ruled(limit="{match: {headers: {a: b}}, rate: 1/s}")
    with pytest.raises(AttributeError):
        admit_request(ruled.guard, PlainRequest(headers=None), [])
    with pytest.raises(RuntimeError, match="un-acquired"):
        ruled.surroundings.lock.release()


def test_an_end_that_raises_can_be_repeated() -> None:
    """The second `end` frees the place, as in the reference."""

    class Unreadable(PlainRequest):
        def __getattribute__(self, name: str) -> Any:
            if name == "rpc":
                raise KeyboardInterrupt
            return super().__getattribute__(name)

    guard = Ruled(limit="{concurrency: 1}").guard
    admission = admit_request(guard, Unreadable(), [])
    with pytest.raises(KeyboardInterrupt):
        admission.end(200)
    admission.end(200, "/orders")
    assert admit_request(guard, PlainRequest(), []).refusal is None
