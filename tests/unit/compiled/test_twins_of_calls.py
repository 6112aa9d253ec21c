"""The twins of governed calls, against their references, on random requests and rules."""

from __future__ import annotations

from random import Random
from typing import Any

import pytest
from ruled import Ruled

from ssgovern import compiled
from ssgovern.capabilities.rules.hooks.asgi_middleware import admit_request
from ssgovern.capabilities.rules.language.request import PlainRequest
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
    running: list[Admission] = []
    for _ in range(60):
        headers = [(n, rng.choice(each)) for n, each in HEADERS.items() if rng.random() < 0.6]
        headers += rng.sample(RARE, rng.random() < 0.1)
        facts = PlainRequest(path="/a/1", headers={"x-user": rng.choice("ab")})
        running.append(admit_request(ruled.guard, facts, headers))
        seen.append(seen_of(running[-1], facts))
        ruled.now_s += rng.random() / 20
        while running and rng.random() < 0.5:
            ended = running.pop(rng.randrange(len(running)))
            ended.resume()
            seen.append(ended.refusal)
            ended.end(200)
    return [seen, ruled.counts.drain(), ruled.log, ruled.surroundings.rng.random()]


def test_admitting_a_request_is_the_same_either_way() -> None:
    """Contexts, verdicts, counts and the use of randomness agree, and the twin takes part."""
    before = compiled.handled_calls()["admit_request"]
    for seed in range(20):
        with compiled.references_only():
            expected = served(seed)
        assert served(seed) == expected, seed
    assert compiled.handled_calls()["admit_request"] > before + 300


def test_an_error_in_a_match_releases_the_lock() -> None:
    """The exception of a request's own code passes through the twin."""
    ruled = Ruled(limit="{match: {headers: {a: b}}, rate: 1/s}")
    with pytest.raises(AttributeError):
        admit_request(ruled.guard, PlainRequest(headers=None), [])
    with pytest.raises(RuntimeError, match="un-acquired"):
        ruled.surroundings.lock.release()
