"""Writes tests/vectors/guards.json: what the SDK's limits, breakers and balancer decide over time.

A scene of `guards` has overlapping calls to one service, and requests that the service receives.
Each step happens to one of them, and expects its next state. A scene of `shares` or `counters` has
the steps of one shared limit in one process, with the primary's answers.
"""

from __future__ import annotations

import json
from collections.abc import Iterator
from dataclasses import replace
from hashlib import blake2b
from random import Random
from typing import Any

from ssgovern.capabilities.polling.services.rendering import service_body
from ssgovern.capabilities.rules.checking.documents import check_text
from ssgovern.model import Instance
from ssgovern.sdk.calls.call import GovernedCall
from ssgovern.sdk.calls.guard import Admission
from ssgovern.sdk.calls.limiters.keys import limit_key
from ssgovern.sdk.calls.plans import counter_of
from ssgovern.sdk.rules.enforcers.sdk import KEYS
from ssgovern.sdk.rules.enforcers.starter import FULL
from ssgovern.sdk.rules.language.model import RuleSet
from ssgovern.sdk.rules.quota.bucket import CallDecision, CounterState, GrantedShare
from ssgovern.sdk.rules.quota.estimates import CounterEstimates
from ssgovern.sdk.rules.quota.share_bucket import ShareBucket
from support.call_cores import WALL_S, Ruled, text_of
from support.call_vectors import SameNumber, VectorRequest

_FAST = "open-for: 500ms, longest: 2s"
_ANSWER = "answer: {status: 200, json: [好]}"
_SCENES = [
    {"limit": "{rate: 4/s}, {at: caller, rate: 6/s, burst: 2}"},
    {"limit": "{rate: 2/s, burst: 1, wait: 1s}, {at: caller, rate: 3/s, burst: 1, wait: 700ms}"},
    {"limit": "{rate: 2/s, by: ['header:x-user', path]}, {at: caller, rate: 9/m, by: caller}"},
    {"limit": "{rate: 3/s}, {concurrency: 2}, {at: caller, concurrency: 1, by: 'header:x-user'}"},
    {
        "limit": "{concurrency: 1, wait: 400ms}, {at: caller, concurrency: 1, wait: 2s},"
        " {at: caller, rate: 2/s}, {at: gateway, concurrency: 0}",
        "call": "{timeout: 600ms}",
    },
    {"limit": f"{{match: {{method: POST}}, concurrency: 0, {_ANSWER}}}"},
    {
        "limit": "{adaptive: {median: 50ms, least: 1, most: 4}},"
        " {at: caller, adaptive: {median: 400ms, least: 1, most: 3}}"
    },
    {"limit": "{at: caller, rate: 2/s, burst: 1, wait: 1s}", "call": "{timeout: 300ms}"},
    {},
    {"breaker": f"{{open-when: {{in-a-row: 2}}, {_FAST}}}"},
    {"breaker": f"{{open-when: {{in-a-row: 1}}, never-more-than: 100%, {_FAST}, {_ANSWER}}}"},
    {"breaker": f"{{level: service, open-when: {{in-a-row: 2}}, probe: {{calls: 2}}, {_FAST}}}"},
    {
        "breaker": "{level: service, open-when: {ratio: 40%, of-at-least: 5, within: 2s},"
        f" failure: {{status: ['429', '503'], errors: [connect]}}, fallback: f, {_FAST}}}"
    },
    {
        "breaker": "{level: method, match: {path: '/users/{name}'}, open-when: {in-a-row: 1}},"
        f" {{level: method, open-when: {{in-a-row: 2}}, {_FAST}}}"
    },
    {
        "breaker": f"{{level: service, failure: {{slower-than: 500ms}}, {_FAST},"
        " open-when: {ratio: 60%, of-at-least: 4}},"
        f" {{failure: {{slower-than: 300ms}}, open-when: {{in-a-row: 2}}, {_FAST}}}",
        "limit": "{at: caller, concurrency: 3}",
    },
    {
        "breaker": f"{{level: service, failure: {{marked: true}}, open-when: {{in-a-row: 3}},"
        f" {_FAST}}}, {{failure: {{marked: true}}, open-when: {{in-a-row: 2}}, {_FAST}}}",
    },
    {"call": "{retry: {on: [marked], attempts: 3}}"},
    {
        "route": "{match: {method: POST}, fault: {share: 50%, answer: {status: 500}}},"
        " {fault: {share: 40%, delay: 300ms}}",
        "breaker": f"{{level: service, open-when: {{in-a-row: 3}}, {_FAST}}}",
        "switch": "{name: s, on: true, match: {path: /users/bob}, fallback: f, answer: {}}",
    },
    {"call": "{balance: {by: weighted-random, warmup: 20s}}"},
    {"call": "{balance: {warmup: 8s, spill-at: 50%}, connections: {max: 2}}"},
    {"call": "{balance: {by: hash, key: 'header:x-user', warmup: 5s, near: none}}"},
    {
        "limit": "{rate: 2/s, by: 'key:who'}, {by: 'key:never-supplied', concurrency: 0},"
        " {match: {keys: {who: '!ann'}}, at: caller, rate: 3/s}"
    },
]
limit_key("who")(lambda request: request.header("x-user"))
_OUTCOMES = [*[200] * 7, 404, 429, 500, 503, 503, "connect", "reset", "timeout", "cancel"]
_PATHS = ["/orders/17", "/orders/a4b/v2", "/users/ann", "/users/bob"]


def _ms(seconds: float) -> int:
    return int(seconds * 1000 + 0.5)


def _rules(**texts: str) -> RuleSet:
    return RuleSet.of([check_text(text_of(*entry)).document for entry in texts.items()], WALL_S)


def _state(call: GovernedCall | Admission) -> str:
    if (refusal := call.refusal) is not None:
        asked = dict(refusal.answer.headers).get("retry-after", "") if refusal.answer else ""
        return f"refused|{refusal.kind}|{refusal.rule}|{refusal.status}|{asked}|{refusal.fallback}"
    if call.ticket is not None:
        return f"waits {_ms(call.ticket.wait_s)}"
    return f"to {call.upstream.id}" if isinstance(call, GovernedCall) else "admitted"


class _Scene:
    """Plays random steps, and records what the SDK makes of them."""

    def __init__(self, seed: int) -> None:
        self._rng, self._core = Random(seed), Ruled(())
        self._rules = _rules(**_SCENES[seed % len(_SCENES)])
        self._open: dict[int, tuple[GovernedCall | Admission, str, float]] = {}
        """Each unfinished call, with its state and the end of its wait."""
        core = self._core
        core.runtime.rng, core.runtime.zone = SameNumber(), "east"
        core.target = type(core.target)("orders", core.runtime)
        core.target.set_rules(self._rules)
        core.guard.set_rules(self._rules)
        born_ms = int((WALL_S + core.now_s) * 1000)
        self._instances = [
            Instance(
                f"i{index}",
                "10.0.0.1",
                80 + index,
                weight=self._rng.choice([100.0, 300.0]),
                zone="west" if index == 2 else "east",
                registered_at_ms=born_ms - self._rng.choice([2_000, 90_000]),
            )
            for index in range(4)
        ]

    def steps(self) -> Iterator[dict[str, Any]]:
        core, rng = self._core, self._rng
        for number in range(160):
            core.now_s += rng.choice([1, 1, 2, 4, 16]) / 128 * bool(number)
            core.runtime.rng.value = random = rng.randrange(1000) / 1000
            # The SDK keeps the weights of a warm-up for a twentieth of its time.
            core.target.selections.clear()
            step = self._list(number) if number % 60 == 0 else self._step(number)
            yield {"at_s": core.now_s, "random": random, **step}

    def _list(self, number: int) -> dict[str, Any]:
        listed = self._instances[: 3 if number == 0 else 4]
        if number == 120:
            listed = [replace(listed[1], healthy=False), listed[3]]
        self._core.list(listed)
        self._core.target.set_rules(self._rules)
        body = service_body("orders", self._rules, listed, features=[FULL, KEYS])
        return {"do": "list", "service": body.model_dump()}

    def _step(self, number: int) -> dict[str, Any]:
        core, rng = self._core, self._rng
        due = [
            call_id
            for call_id, (call, _, until_s) in self._open.items()
            if until_s <= core.now_s or (call.ticket and call.ticket.is_settled)
        ]
        if due or (self._open and rng.random() < 0.2 + len(self._open) / 12):
            number = due[0] if due else rng.choice([*self._open])
            call, state, _ = self._open.pop(number)
            step, state = self._advance(call, state, is_due=bool(due))
        else:
            user = rng.choice(["ann", "bob", "", "u" * 200])
            request = {"method": rng.choice(["GET", "GET", "POST"]), "path": rng.choice(_PATHS)}
            request |= {"query": "", "headers": {"x-user": user} if user else {}}
            is_served = bool(core.guard.limits) and rng.random() < 0.5
            facts = VectorRequest(request)
            call = core.guard.admit(facts, {}) if is_served else core.target.begin(facts)
            step, state = {"do": "serve" if is_served else "call", "request": request}, _state(call)
        word, _, time_ms = state.partition(" ")
        if word in ("waits", "pauses"):
            self._open[number] = call, word, core.now_s + int(time_ms) / 1000
        elif word in ("to", "admitted"):
            self._open[number] = call, word, float("inf")
        elif isinstance(call, GovernedCall):
            call.end()
        else:
            call.end(200)
        return step | {"number": number, "state": state}

    def _advance(
        self, call: GovernedCall | Admission, state: str, *, is_due: bool
    ) -> tuple[dict[str, Any], str]:
        if state == "waits" and is_due:
            call.resume()
            return {"do": "resume"}, _state(call)
        if state == "waits" or isinstance(call, Admission):
            return {"do": "end"}, "over"
        if state == "pauses":
            call.retry()
            return {"do": "retry"}, _state(call)
        outcome = self._rng.choice(_OUTCOMES)
        if outcome == "cancel":
            call.cancelled()
            return {"do": "end"}, "over"
        mark = self._rng.choice(["", "", "", "1", "2", "2"]) if outcome == 200 else ""
        if isinstance(outcome, int):
            pause_s = call.answered(outcome, mark=mark)
        else:
            pause_s = call.failed(outcome)
        last = "over" if call.refusal is None else _state(call)
        state = last if pause_s is None else f"pauses {round(pause_s * 1000)}"
        return {"do": "outcome", "outcome": outcome, "mark": mark}, state


def _decided(decision: CallDecision | None) -> str:
    if decision is None or (decision.admitted and not decision.delay_s):
        return "passes"
    return f"{'waits' if decision.admitted else 'rejected'} {_ms(decision.delay_s)}"


def _shared(text: str) -> tuple[Any, dict[str, Any]]:
    rules = _rules(limit=f"{{shared: true, {text}}}")
    return rules.limits[0], service_body("", rules, features=[FULL]).rules.limits[0].model_dump()


def _share_steps(bucket: ShareBucket, rng: Random) -> Iterator[dict[str, Any]]:
    now_s = 1000.0
    for number in range(150):
        now_s += 2.5 if number % 70 == 69 else rng.choice([0, 0, 1, 16]) / 256
        if not bucket.is_active or (number % 70 != 69 and rng.random() < 0.85):
            yield {"at_s": now_s, "do": "take", "state": _decided(bucket.take(now_s))}
            continue
        report, grant = bucket.report(now_s), None
        is_final = rng.random() < 0.3
        if report.leaves:
            bucket.on_left()
        elif rng.random() < 0.25:
            bucket.on_failure(is_final=is_final)
        else:
            share, flags = rng.choice([0, 50_000, 400_000]), (rng.random() < 0.3 for _ in "abc")
            grant = GrantedShare(share, share + 100_000, rng.randint(1, 4), *flags)
            bucket.on_grant(grant, now_s, now_s)
        outcome = {"grant": grant and grant._asdict(), "is_final": is_final}
        yield {"at_s": now_s, "do": "report", "report": report._asdict(), **outcome}


def _counter_steps(estimates: CounterEstimates, rng: Random) -> Iterator[dict[str, Any]]:
    now_s = 1000.0
    for _ in range(80):
        now_s += rng.choice([0, 1, 8, 64]) / 256
        estimate = estimates.of(b"", now_s)
        step = {"at_s": now_s, "certain": _decided(estimates.certain_rejection(estimate))}
        step["alone"] = _decided(estimates.take_alone(estimate))
        if rng.random() < 0.4:
            state, is_late = CounterState(rng.randrange(7), rng.randrange(30)), rng.random() < 0.2
            estimates.on_answer(b"", state, now_s, is_late=is_late)
            step |= {"answer": state._asdict(), "is_late": is_late}
        yield step


def _digests() -> Iterator[dict[str, str]]:
    name = blake2b("orders.limit#每人".encode(), digest_size=16).digest()
    for user in ("", "ann", "张" * 128, "😀" * 128, "u" * 129):
        counter = blake2b(counter_of(user).encode(), digest_size=16, salt=name)
        yield {"user": user, "limit": name.hex(), "counter": counter.hexdigest()}


def vectors() -> dict[str, Any]:
    """Return the file's content."""
    shares, counters = [], []
    for seed, rest in enumerate(
        ["alone: last-share", "wait: 200ms", "alone: open", "alone: closed"]
    ):
        rule, body = _shared(f"rate: 100/s, burst: 8, {rest}")
        shares.append({"rule": body, "steps": [*_share_steps(ShareBucket(rule), Random(seed))]})
        rule, body = _shared(f"rate: 5/s, {rest}")
        steps = _counter_steps(CounterEstimates(rule), Random(seed))
        counters.append({"rule": body, "steps": [*steps]})
    _, keyed = _shared("name: 每人, rate: 5/s, by: 'header:x-user'")
    return {
        "guards": [{"steps": [*_Scene(seed).steps()]} for seed in range(len(_SCENES))],
        "shares": shares,
        "counters": counters,
        "digests": {"rule": keyed, "cases": [*_digests()]},
    }


def text_of_vectors() -> str:
    """Return the file's text, with a line for each step, so that a change can be reviewed."""
    text = json.dumps(vectors(), ensure_ascii=False, separators=(",", ":"))
    return text.replace('{"at_s"', '\n{"at_s"') + "\n"
