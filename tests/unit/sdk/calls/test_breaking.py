"""Breakers under a simulated clock: against a plain model, with planted bugs, and by example."""

from __future__ import annotations

from random import Random

import pytest
from support.call_cores import Ruled, instance, plant

from ssgovern.errors import BreakerOpenError
from ssgovern.sdk.calls.call import GovernedCall
from ssgovern.sdk.calls.circuit_breakers import (
    PROBE_PATIENCE_S,
    BreakerGroup,
    Circuit,
    SlidingCount,
)
from ssgovern.sdk.calls.context import lane
from ssgovern.sdk.calls.target import CallTarget
from ssgovern.sdk.rules import limits

SEEDS = 30
RULE = (
    "{level: service, open-when: {ratio: 50%%, of-at-least: 8, within: 10s, in-a-row: 4},"
    " open-for: 2s, longest: 8s, probe: {calls: 3}, note: edit %d}"
)


class PlainBreaker:
    """A model of `RULE`. Time moves in whole seconds, so that the window's edge is exact."""

    def __init__(self) -> None:
        self.outcomes: list[tuple[float, bool]] = []
        self.valid: dict[GovernedCall, float] = {}
        """The calls in flight whose outcome counts, with their starts."""
        self.open_until_s: float | None = None
        self.closed_at_s = self.pause_s = 0.0
        self.passed = 0

    def admits(self, call: GovernedCall, now_s: float) -> bool:
        if self.open_until_s is not None:
            if now_s < self.open_until_s:
                return False
            self.valid = {c: at for c, at in self.valid.items() if now_s < at + PROBE_PATIENCE_S}
            if len(self.valid) + self.passed >= 3:
                return False
        self.valid[call] = now_s
        return True

    def ended(self, call: GovernedCall, failed: bool | None, now_s: float) -> None:
        if self.valid.pop(call, None) is None or failed is None:
            return
        if self.open_until_s is None:
            self.outcomes.append((now_s, failed))
            recent = [bad for at_s, bad in self.outcomes if at_s > now_s - 10]
            in_a_row = [bad for _, bad in self.outcomes[-4:]] == [True] * 4
            if failed and (in_a_row or (len(recent) >= 8 and 2 * sum(recent) >= len(recent))):
                self._open(now_s, is_fresh=now_s - self.closed_at_s > 8)
        elif failed:
            self._open(now_s, is_fresh=False)
        else:
            self.passed += 1
            if self.passed == 3:
                self.open_until_s, self.closed_at_s, self.outcomes = None, now_s, []

    def _open(self, now_s: float, is_fresh: bool) -> None:
        self.pause_s = 2.0 if is_fresh else min(8.0, 2 * self.pause_s)
        self.open_until_s, self.passed, self.valid = now_s + self.pause_s, 0, {}


def walk(seed: int) -> None:
    rng, ruled, model = Random(seed), Ruled("a", breaker=RULE % 0), PlainBreaker()
    flying: list[GovernedCall] = []
    for step in range(600):
        action = rng.random()
        if action < 0.42:
            call = ruled.begin("POST")
            assert (call.refusal is None) == model.admits(call, ruled.now_s), (seed, step)
            if call.refusal is None:
                flying.append(call)
            else:
                call.end()
        elif action < 0.78 and flying:
            call = flying.pop(rng.randrange(len(flying)))
            failed = None if rng.random() < 0.1 else rng.random() < (0.15, 0.5)[step // 100 % 2]
            if failed is not None:
                call.answered(500 if failed else 200)
            call.end()
            model.ended(call, failed, ruled.now_s)
        elif action < 0.98:
            ruled.now_s += rng.choices((0, 1, 3, 40), (8, 8, 2, 1))[0]
        else:
            ruled.publish(breaker=RULE % (step % 2))


def test_a_breaker_agrees_with_its_plain_model() -> None:
    """Under overlapping, failing, lost and cancelled calls, it decides as the model does."""
    for seed in range(SEEDS):
        walk(seed)


BUGS = {
    "every call probes": (Circuit, "admit_probe", "if len(self._probes) >= max(", "if 0 >= max("),
    "passed probes free places": (Circuit, "admit_probe", " - self._passed", ""),
    "a lost probe stays": (Circuit, "admit_probe", "if at_s > now_s", ""),
    "no pause": (Circuit, "admit_probe", "now_s < self.probe_at_s", "False"),
    "one probe closes": (Circuit, "record_success", "self.group.rule.probe.calls", "1"),
    "an old call closes": (Circuit, "record_success", "permit, None) is not None", "permit, 1)"),
    "an old call reopens": (Circuit, "record", "permit, None) is not None", "permit, 1)"),
    "successes keep the row": (Circuit, "record_success", "self._in_a_row = 0", "pass"),
    "closing keeps the counts": (
        Circuit,
        "close",
        "SlidingCount(self.window.within_s)",
        "self.window",
    ),
    "old permits stay valid": (Circuit, "close", "self.permit = self._issued", "self.permit = 1"),
    "the pause never resets": (Circuit, "record", "self._openings = 0", "pass"),
    "the pause has no bound": (Circuit, "open_for_s", "rule.longest_s", "inf"),
    "no minimum of calls": (Circuit, "_why_open", "when.of_at_least", "1"),
    "a cancelled probe stays": (Circuit, "abandon", "self._probes.pop(permit, None)", "pass"),
    "the window never slides": (SlidingCount, "totals", "starts_s > now_s - self.within_s", "1"),
    "edits reset": (CallTarget, "_set_breakers", "before.get((rule.id, rule.level))", "None"),
}


@pytest.mark.parametrize("bug", BUGS)
def test_a_planted_breaker_bug_is_found(bug: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """The walk finds each planted bug within its seeds."""
    plant(monkeypatch, *BUGS[bug])
    with pytest.raises((AssertionError, KeyError)):
        test_a_breaker_agrees_with_its_plain_model()


def test_a_failing_instance_is_ejected_probed_and_taken_back() -> None:
    """Without any rule, five failures eject it; after each pause it gets exactly one call."""
    ruled = Ruled("abc")
    results = [ruled.call({"a": 500}) for _ in range(200)]
    assert results.count("a") == 5
    assert ruled.log == [
        "orders: instance a is ejected for 5 s: 5 calls in a row failed (rule default#ejection)"
    ]
    ruled.now_s += 5
    probe = ruled.begin()
    assert probe.upstream.id == "a"
    assert "a" not in ruled.shares(100)
    probe.answered(500)
    probe.end()
    ruled.now_s += 9.9
    assert "a" not in ruled.shares(100)
    ruled.now_s += 0.2
    assert ruled.shares()["a"] == pytest.approx(1 / 3, abs=0.04)
    assert "instance a is back" in ruled.log[-1]


def test_never_more_than_a_share_is_ejected() -> None:
    """If all instances fail, half stay; if the list shrinks, ejected instances return."""
    ruled = Ruled("abcd")
    ruled.shares(200, outcomes={"*": 500})
    left = sorted(ruled.shares(100, outcomes={"*": 500}))
    assert len(left) == 2
    gone = sorted(set("abcd") - set(left))
    ruled.list(gone)
    assert len(ruled.target.default_ejection.opened) == 1


@pytest.mark.parametrize(("ordinary", "kept"), [("a", 1), ("ab", 1), ("abc", 2)])
def test_ejection_sends_no_ordinary_call_into_a_lane(ordinary: str, kept: int) -> None:
    """As many ordinary instances stay as without the lane, whose member can still be ejected."""
    ruled = Ruled([*ordinary, *(instance(name, lane="gray") for name in "xyz")])
    assert set(ruled.shares(200, outcomes={"*": 500})) == set(ordinary)
    assert len(ruled.shares(100, outcomes={"*": 500})) == kept
    with lane("gray"):
        ruled.shares(200, outcomes={"x": 500})
        assert set(ruled.shares(100)) == {"y", "z"}


def test_the_last_ordinary_instance_returns_although_a_lane_has_members() -> None:
    """An ejection ends when the other ordinary instances leave."""
    member = instance("x", lane="gray")
    ruled = Ruled([*"ab", member])
    ruled.shares(200, outcomes={"a": 500})
    assert set(ruled.shares(100)) == {"b"}
    ruled.list(["a", member])
    assert set(ruled.shares(100)) == {"a"}


def test_the_last_ejection_gives_the_answer_if_the_rule_has_one() -> None:
    """Without an answer, ejected instances are the last resort; probes go on in both cases."""
    rule = "{open-when: {in-a-row: 1}, never-more-than: 100%%%s}"
    for answer, result in (("", "a"), (", answer: {status: 200}", "!breaker")):
        ruled = Ruled("a", breaker=rule % answer)
        assert [ruled.call({"a": 500}), ruled.call()] == ["a", result]
        ruled.now_s += 5
        assert [ruled.call(), ruled.call()] == ["a", "a"]


def test_a_restarted_instance_starts_with_a_closed_breaker() -> None:
    """An ejection ends when the instance has been out of the list or out of traffic."""
    ruled = Ruled("ab")
    ruled.shares(50, outcomes={"a": 500})
    ruled.list([instance("a", enabled=False), "b"])
    ruled.list("ab")
    assert "a" in ruled.shares(50)


def test_methods_have_their_own_breakers() -> None:
    """Paths that differ only in ids share a breaker, and other methods go on."""
    ruled = Ruled("a", breaker="{name: m, level: method, open-when: {in-a-row: 2}, fallback: old}")
    for number in (1, 2):
        ruled.call({"*": 500}, path=f"/orders/{number}")
    assert [ruled.call(path="/stock/3"), ruled.call(method="PUT", path="/orders/3")] == ["a", "a"]
    refusal = ruled.begin(path="/orders/3").refusal
    assert refusal is not None
    assert refusal.fallback == "old"
    assert isinstance(refusal.error(), BreakerOpenError)
    assert refusal.error().fields["rule"] == "orders.breaker#m"


def test_the_table_of_methods_is_bounded(monkeypatch: pytest.MonkeyPatch) -> None:
    """Endless new routes do not grow it, and do not close an open breaker."""
    monkeypatch.setattr(limits, "METHOD_BREAKERS_MAX", 10)
    ruled = Ruled("a", breaker="{level: method, open-when: {in-a-row: 1}}")
    ruled.call({"*": 500}, route="/bad")
    for number in range(100):
        ruled.call(route=f"/r{number}")
    [[group]] = ruled.target.breaker_levels
    assert isinstance(group, BreakerGroup)
    assert len(group.circuits) <= 10
    assert ruled.call(route="/bad") == "!breaker"


@pytest.mark.parametrize(
    ("failure", "outcome", "takes_s", "opens"),
    [
        ("{}", 404, 0, False),
        ("{}", "reset", 0, True),
        ("{status: [429]}", 429, 0, True),
        ("{status: [429]}", 500, 0, False),
        ("{errors: [connect]}", "reset", 0, False),
        ("{slower-than: 1s}", 200, 2, True),
        ("{slower-than: 1s}", 200, 0.5, False),
        ("{slower-than: 1s}", None, 2, True),
        ("{}", None, 2, False),
    ],
)
def test_what_counts_as_a_failure(
    failure: str, outcome: int | str | None, takes_s: float, opens: bool
) -> None:
    """Listed statuses and errors count, and slow calls, even if they were cancelled."""
    ruled = Ruled(breaker=f"{{level: service, failure: {failure}, open-when: {{in-a-row: 1}}}}")
    call = ruled.begin("POST")
    ruled.now_s += takes_s
    if isinstance(outcome, int):
        call.answered(outcome)
    elif outcome:
        call.failed("reset")
    call.end()
    assert (ruled.call() == "!breaker") is opens


def test_a_repaired_call_is_a_success_for_the_service() -> None:
    """The breaker of the service sees whole calls, not attempts."""
    ruled = Ruled(breaker="{level: service, open-when: {in-a-row: 1}}")
    assert set(ruled.shares(50, outcomes={"a": "connect"})) == {"ab", "b"}
