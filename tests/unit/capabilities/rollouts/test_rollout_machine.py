"""The transitions of a rollout, and the rule, marks and trial that its states call for."""

from __future__ import annotations

import json
import subprocess
import sys
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from ssgovern import Instance
from ssgovern.bilingual import LANGUAGES
from ssgovern.capabilities.rollouts import observer, summary, wording
from ssgovern.capabilities.rollouts.deployments.comparison import DeploymentComparison
from ssgovern.capabilities.rollouts.deployments.model import Deployment
from ssgovern.capabilities.rollouts.judging import baseline, caller_blame, callers
from ssgovern.capabilities.rollouts.judging.intervals import Interval
from ssgovern.capabilities.rollouts.judging.tally import Baseline, Calls
from ssgovern.capabilities.rollouts.judging.verdict import RoundObservation
from ssgovern.capabilities.rollouts.model import (
    Alone,
    CriticalAlarm,
    Decided,
    Rollout,
    RolloutPlan,
    RolloutWarning,
    Running,
)
from ssgovern.capabilities.rollouts.preflight import completed
from ssgovern.capabilities.rollouts.record import RolloutRecord, record_of, state_of
from ssgovern.capabilities.rollouts.states import machine, traffic_plan
from ssgovern.capabilities.rollouts.step_parser import read_steps
from ssgovern.capabilities.rollouts.view import view_of
from ssgovern.capabilities.rollouts.waits import Wait, WaitKind
from ssgovern.capabilities.rules.checking.documents import check_beside, check_text
from ssgovern.capabilities.telemetry.alarms.ledger import (
    AlarmFacts,
    AlarmLedger,
    AlarmProgress,
    TrackedAlarm,
)
from ssgovern.errors import InvalidArgumentError, NotFoundError, RevisionConflictError
from ssgovern.model import ServiceKey
from ssgovern.sdk.rules.language.matching import compile_labels, labels_of
from ssgovern.sdk.rules.language.model import RouteRule

WELL, FAILING = Calls(500, 0, {20.0: 500}), Calls(500, 400, {20.0: 500})


class Run:
    """A rollout with two old instances, and a clock."""

    def __init__(self, **plan: Any) -> None:
        self.now_ms = 1_000_000
        self.rollout = Rollout(
            **dict.fromkeys(("namespace", "group", "service"), "orders"),
            number=1,
            plan=completed(RolloutPlan(**({} if "config" in plan else {"to": "v2"}) | plan)),
            started_ms=self.now_ms,
            since_ms=self.now_ms,
            old_versions=["v1"],
            old_instances=2,
            state="proposed",
        )
        self._calls: list[Interval] = []
        self.gap_until_ms = 0
        machine.begin(self.rollout, self.now_ms, "ann")

    def wait(self, seconds: int, new: Calls = WELL, old: Calls = WELL, /, **seen: Any) -> Any:
        """Let time pass with these calls for each version that has traffic."""
        rollout = self.rollout
        for _ in range(seconds // 10):
            sides = new if rollout.percent else Calls(), old if rollout.percent < 100 else Calls()
            gap_ms = self.gap_until_ms if self.gap_until_ms > self.now_ms else 0
            self._calls.append(Interval(self.now_ms, *sides, gap_until_ms=gap_ms))
            self.now_ms += 10_000
            fields = {"new": 2, "old": 2, "behind": None, "counts": self._calls} | seen
            machine.advance(rollout, RoundObservation(self.now_ms, **fields))
            assert all(wording.waiting(rollout, language) is not None for language in LANGUAGES)
        return rollout.state, rollout.percent

    def apply_command(self, command: Any) -> None:
        machine.apply_command(self.rollout, command, "bob", self.now_ms)

    def causes(self) -> list[str]:
        return [event.cause for event in self.rollout.events if event.cause]


def test_a_good_version_passes_every_step_and_the_old_one_keeps_its_size() -> None:
    run = Run()
    assert run.wait(1_000) == ("watching", 100)
    assert (run.rollout.wanted_new, run.rollout.fleet.wanted_old) == (2, 2)
    assert run.wait(400, behind=Wait(WaitKind.CALLERS, "web")) == ("retiring", 100)
    assert run.wait(80) == ("retiring", 100)
    assert run.rollout.fleet.wanted_old == 2
    assert run.wait(30) == ("done", 100)
    assert run.rollout.fleet.wanted_old == 0
    assert [event.percent for event in run.rollout.events if event.state == "shifting"] == [
        5,
        25,
        50,
        100,
    ]


def test_an_outage_of_both_versions_blames_neither() -> None:
    run = Run()
    assert run.wait(400, FAILING, FAILING) == ("judging", 50)
    assert run.causes() == []


def test_an_outage_with_all_traffic_returns_to_a_comparison() -> None:
    run = Run()
    assert run.wait(600) == ("watching", 100)
    assert run.wait(120, FAILING, FAILING) == ("judging", 50)
    assert run.wait(1_000, FAILING, FAILING) == ("done", 100)
    assert run.causes() == ["failing"]


@pytest.mark.parametrize("calls", [(Calls(), Calls()), (WELL, Calls())])
def test_missing_calls_hold_a_step(calls: tuple[Calls, Calls]) -> None:
    run = Run()
    assert run.wait(3_000, *calls) == ("judging", 5)
    assert run.rollout.wait.kind.category == "calls"


def test_no_step_passes_on_the_counts_of_a_collector_that_refuses_requests() -> None:
    """The rollout says why it waits, and afterwards needs a whole step's time and calls."""
    run = Run()
    run.gap_until_ms = run.now_ms + 3_000_000
    assert run.wait(3_000) == ("judging", 5)
    assert "a collector refused requests" in wording.waiting(run.rollout)
    assert machine.is_stalled(run.rollout, run.now_ms)
    assert run.wait(100, Calls(), WELL, sighted_ms=10**9) == ("judging", 5)
    assert "a collector refused requests" in wording.waiting(run.rollout)
    assert run.wait(100, Calls(), WELL, sighted_ms=10**9) == ("judging", 5)
    assert run.wait(50) == ("judging", 25)


def test_one_refusal_delays_a_rollout_only_by_its_intervals() -> None:
    plain, refused = Run(), Run()
    for run in (plain, refused):
        run.wait(60)
    refused.gap_until_ms = refused.now_ms + 15_000
    assert plain.wait(1_500) == refused.wait(1_500) == ("done", 100)
    assert refused.rollout.since_ms - plain.rollout.since_ms == 20_000


def test_incomplete_counts_show_failures_but_no_silence() -> None:
    run = Run()
    run.wait(60)
    run.gap_until_ms = run.now_ms + 3_000_000
    assert run.wait(300, Calls(), WELL) == ("judging", 5)
    assert run.wait(10, FAILING) == ("withdrawn", 0)


def test_a_version_alone_is_not_judged_by_incomplete_counts() -> None:
    run = left_alone("deployed first")
    run.gap_until_ms = run.now_ms + 3_000_000
    assert run.wait(900, WELL, Calls(), old=0, before=SOUND) == ("done", 100)
    assert (run.rollout.phase.unjudged, run.rollout.marks.kept_out) == ("no-counts", [])


@pytest.mark.parametrize(
    ("calls", "gap_s", "verdict"),
    [
        (WELL, 0, "no-worse"),
        (WELL, 20, "no-worse"),
        (WELL, 900, "not-judged"),
        (Calls(), 900, "not-judged"),
        (FAILING, 900, "worse"),
    ],
)
def test_a_deployment_is_not_cleared_by_incomplete_counts(
    calls: Calls, gap_s: int, verdict: str
) -> None:
    at_ms = 1_000_000
    deployment = Deployment(version="v2", started_ms=at_ms, old_versions=["v1"], old_instances=2)
    comparison = DeploymentComparison(ServiceKey("default", "default", "orders"), deployment)
    comparison.add(
        [Interval(index, Calls(), WELL) for index in range(at_ms - 600_000, at_ms, 10_000)], 2
    )
    until_ms = at_ms + 1000 * gap_s
    for start_ms in range(at_ms, at_ms + 910_000, 10_000):
        gap_ms = until_ms if start_ms < until_ms else 0
        comparison.add([Interval(start_ms, calls, Calls(), gap_until_ms=gap_ms)], 2)
    assert deployment.verdict == verdict
    assert ("refused requests" in deployment.detail[0]) == (verdict == "not-judged")


@pytest.mark.parametrize(
    ("doubt", "percent"), [(WaitKind.ALARM_PENDING, 5), (WaitKind.ALARM_UNREAD, 50)]
)
def test_an_alarm_that_is_not_known_to_be_fine_holds_a_step(doubt: WaitKind, percent: int) -> None:
    run = Run(fail_on=["orders"])
    assert run.wait(3_000, doubtful=Wait(doubt, "orders")) == ("judging", percent)
    assert "the alarm orders" in wording.waiting(run.rollout)
    assert machine.is_stalled(run.rollout, run.now_ms)
    assert run.wait(600) == ("watching", 100)
    assert run.wait(3_000, doubtful=Wait(doubt, "orders")) == ("watching", 100)
    assert run.wait(200) == ("done", 100)


def test_the_alarm_of_a_rolled_back_version_does_not_block_its_fix() -> None:
    def concerns(service: str, version: str) -> bool:
        alarm = AlarmFacts(namespace="", service=service, name="a", on="version", subject=version)
        return observer.concerns(Run(to="v3").rollout, alarm)

    assert [concerns("orders", label) for label in ("v1", "v2", "v3")] == [True, False, True]
    assert concerns("stock", "v2")


def test_quiet_steps_widen_but_the_last_waits_for_its_calls() -> None:
    run, few = Run(), Calls(1, 0, {20.0: 1})
    assert run.wait(2_000, few, few) == ("judging", 50)
    assert "cannot rule out" in wording.caveat(run.rollout, run.rollout.tally.new.summary())


@pytest.mark.parametrize("how", ["confirm", "hold", "unacknowledged"])
def test_the_judge_runs_while_a_step_waits(how: str) -> None:
    run = Run(steps=[5, "confirm"] if how == "confirm" else [5, 50])
    run.wait(20)
    if how == "hold":
        run.apply_command("hold")
    seen = {"behind": Wait(WaitKind.CALLERS, "web")} if how == "unacknowledged" else {}
    assert run.wait(600, **seen)[1] == 5
    assert run.wait(10, FAILING, **seen) == ("reverting" if how == "hold" else "withdrawn", 0)


def test_a_hold_after_a_withdrawal_says_that_resuming_tries_again() -> None:
    run = Run()
    run.wait(20)
    assert run.wait(10, FAILING) == ("withdrawn", 0)
    run.apply_command("hold")
    assert run.wait(600) == ("withdrawn", 0)
    assert "resume it to try v2 again" in wording.waiting(run.rollout)
    run.apply_command("resume")
    assert run.wait(100) == ("judging", 5)


@pytest.mark.parametrize("seconds", [20, 600])
def test_a_second_resume_passes_no_step(seconds: int) -> None:
    run = Run()
    before = run.wait(seconds)
    run.apply_command("hold")
    assert wording.state(run.rollout) == "on hold"
    run.apply_command("resume")
    with pytest.raises(RevisionConflictError, match="not on hold"):
        run.apply_command("resume")
    assert (run.rollout.state, run.rollout.percent) == before


def test_lost_instances_are_a_strike_unless_the_old_version_lost_some_too() -> None:
    run = Run()
    run.wait(40)
    seen = RoundObservation(run.now_ms, new=0, old=1)
    machine.advance(run.rollout, seen)
    assert run.causes() == []
    machine.advance(run.rollout, seen._replace(old=2))
    for seconds in (60, 660):
        machine.advance(run.rollout, seen._replace(now_ms=run.now_ms + 1000 * seconds))
    assert run.causes() == ["instances-lost", "not-ready"]


def test_blue_green_waits_for_all_instances_and_a_person() -> None:
    run = Run(steps=["confirm"])
    assert run.wait(3_000) == ("held", 0)
    assert run.rollout.wanted_new == 2
    run.apply_command("promote")
    assert run.wait(200, FAILING)[1] == 0
    assert run.causes() == ["promoted", "failing", "failing"]


def test_a_verdict_is_final() -> None:
    run = Run()
    run.apply_command("promote-all")
    assert run.wait(40, blind="no collector", counts=None) == ("retiring", 100)
    with pytest.raises(RevisionConflictError, match="roll out the old version"):
        run.apply_command("abort")


@pytest.mark.parametrize(
    ("command", "winner", "leaving", "end"),
    [("abort", "old", "reverting", "rolled-back"), ("promote", "new", "retiring", "done")],
)
@pytest.mark.parametrize("is_forced", [False, True])
def test_the_loser_keeps_running_while_the_winner_has_no_instance(
    command: str, winner: str, leaving: str, end: str, is_forced: bool
) -> None:
    """Callers fall back to the loser, so they get the whole grace period once they can leave."""
    run, gone = Run(), {winner: 0}
    assert run.wait(600) == ("watching", 100)
    run.apply_command(command)
    run.wait(50)
    assert run.wait(600, **gone)[0] == leaving
    assert (run.rollout.wanted_new, run.rollout.fleet.wanted_old) == (2, 2)
    name = {"old": "v1", "new": "v2"}[winner]
    assert wording.waiting(run.rollout).startswith(f"{name} has no healthy instance")
    if is_forced:
        run.apply_command("promote")
    else:
        gone = {}
    assert run.wait(80, **gone)[0] == leaving
    assert run.wait(30, **gone)[0] == end


def test_a_slow_spell_before_the_first_share_does_not_excuse_a_slow_version() -> None:
    run, slow = Run(), Calls(500, 0, {300.0: 500})
    assert run.wait(300, WELL, Calls(500, 0, {1500.0: 500}), new=0) == ("preparing", 0)
    run.wait(30, new=0)
    run.wait(150, slow)
    assert run.causes() == ["slow"]


@pytest.mark.parametrize("took_ms", [10.0, 150.0])
def test_a_version_may_be_slow_until_calls_have_warmed_it(took_ms: float) -> None:
    """At a small share, a JVM takes minutes to get the calls after which it compiles its code."""
    run, old = Run(steps=[5, "confirm"]), Calls(200, 0, {2.5: 200})
    run.wait(120, Calls(10, 0, {took_ms: 10}), old)
    assert run.causes() == []
    run.wait(1_200, Calls(10, 0, {took_ms: 10}), old)
    assert run.causes()[0] == "slow"


@pytest.mark.parametrize("instances", [2, 8])
def test_warming_up_does_not_excuse_a_slow_version_to_the_end(instances: int) -> None:
    """Each try counted as a new start, and a short one ended before the instances were warm."""
    run = Run()
    run.wait(6_000, Calls(20, 0, {350.0: 20}), Calls(20, 0, {200.0: 20}), new=instances)
    assert run.causes() == ["slow", "slow"]
    assert all(event.percent < 100 for event in run.rollout.events)


def test_a_cold_start_does_not_hold_a_quiet_step() -> None:
    """A few slow calls once kept a sound version at 5 % until it had 300 more."""
    run, old = Run(), Calls(100, 0, {20.0: 100})
    run.wait(90, Calls(5, 0, {20.0: 5}), old)
    run.wait(10, Calls(4, 0, {600.0: 4}), old)
    assert run.wait(240, Calls(5, 0, {20.0: 5}), old)[1] == 25


# --- signs ---------------------------------------------------------------------------------


def showing(calls: int = 500, **signs: int) -> Calls:
    return Calls(
        calls, 0, {20.0: calls}, {k.strip("_").replace("_", "-"): n for k, n in signs.items()}
    )


SIGNS = {
    "failing": FAILING,
    "4xx": showing(_4xx=500),
    "3xx": showing(_3xx=500),
    "dependencies": showing(dependencies=100),
    "error-logs": showing(error_logs=100),
    "ejected": showing(ejected=2),
    "silent": Calls(),
}


@pytest.mark.parametrize("steps", [[5, 50], ["all"]])
@pytest.mark.parametrize("sign", SIGNS)
def test_each_sign_rolls_back_and_is_named(sign: str, steps: list[Any]) -> None:
    """That holds side by side, and against the time before with all traffic."""
    run = Run(steps=[100] if steps == ["all"] else steps)
    run.wait(100, new=0)
    assert run.wait(400, SIGNS[sign]) == ("rolled-back", 0)
    assert [event.sign for event in run.rollout.events if event.cause] == [sign, sign]
    assert f"(signal: {sign})" in wording.outcome(run.rollout)
    assert sign in wording.outcome(run.rollout, "zh")


@pytest.mark.parametrize("sign", [sign for sign in SIGNS if sign != "silent"])
def test_a_sign_blames_neither_version_if_both_show_it_or_it_is_ignored(sign: str) -> None:
    assert Run().wait(1_500, SIGNS[sign], SIGNS[sign]) == ("done", 100)
    assert Run(ignore=[sign]).wait(1_500, SIGNS[sign]) == ("done", 100)


def test_events_that_grow_with_the_instances_blame_no_small_share() -> None:
    """A scanner and a timer hit a new instance as often as an old one with far more calls."""
    run = Run()
    run.wait(150, showing(70, _4xx=20, error_logs=5), showing(970, _4xx=20, error_logs=5))
    assert run.causes() == []


def test_an_ejection_that_a_shared_outage_caused_is_no_sign() -> None:
    """Callers eject at most half of the instances, and probe them only after the outage."""
    run = Run()
    run.wait(40)
    run.wait(60, showing(0, ejected=1), FAILING)
    run.wait(60, showing(0, ejected=1))
    assert run.causes() == []


def test_a_doubt_ends_with_enough_good_calls() -> None:
    """With no failure in either version, one hiccup once held a step for ever."""
    run = Run()
    run.wait(40)
    run.wait(10, WELL._replace(failed=20))
    assert run.wait(1_500) == ("done", 100)
    assert run.causes() == []


def test_a_scanner_during_the_watch_adds_calls_and_takes_none() -> None:
    run = Run()
    assert run.wait(600) == ("watching", 100)
    run.wait(100, showing(3_000, _4xx=2_000))
    assert run.causes() == []


def test_a_sample_of_spans_holds_a_step_whose_traced_calls_all_failed() -> None:
    """One call in a hundred has a span, so its failed SQL is far below 2 % of all calls."""
    run = Run()
    run.wait(20)
    for _ in range(3):
        run.wait(10, showing(traced=1, dependencies=1), showing(traced=1))
        run.wait(100)
    assert (run.rollout.percent, run.rollout.wait.kind) == (5, WaitKind.DOUBT)


def test_a_baseline_that_was_stored_without_signs_leaves_them_out() -> None:
    run = Run()
    assert run.wait(600, WELL, WELL) == ("watching", 100)
    run.rollout.tally.baseline_has_signs = False
    assert run.wait(700, SIGNS["error-logs"]) == ("done", 100)


@pytest.mark.parametrize(
    ("plan", "old", "seen", "is_struck"),
    [
        ({}, WELL, {}, True),
        ({"sticky": "ip"}, WELL, {}, False),
        ({"ignore": ["silent"]}, WELL, {}, False),
        ({}, Calls(500, 0, {60_000.0: 500}), {}, False),
        ({}, WELL, {"sighted_ms": 10**9}, False),
    ],
)
def test_silence_counts_only_if_calls_are_overdue(
    plan: Any, old: Calls, seen: Any, is_struck: bool
) -> None:
    """Sticky users may all be elsewhere, streams end late, and a collector may have lost counts."""
    run = Run(**plan)
    run.wait(110, Calls(), old, **seen)
    assert run.causes() == ["failing"] * is_struck


def test_health_checks_do_not_break_a_silence() -> None:
    """A version that hangs would otherwise be promoted on them."""
    run = Run()
    assert run.wait(300, showing(5)) == ("rolled-back", 0)
    assert run.rollout.events[-2].sign == "silent"


@pytest.mark.parametrize("is_proxied", [False, True])
def test_calls_that_wait_for_ever_are_a_silence_though_all_traffic_has_stopped(
    is_proxied: bool,
) -> None:
    run = Run(sticky="ip")
    run.rollout.evidence = run.rollout.evidence._replace(is_proxied=is_proxied)
    run.wait(40, Calls())
    assert run.wait(50, showing(0, waiting=4), Calls()) == ("withdrawn", 0)
    assert run.wait(300, Calls(), Calls()) == ("rolled-back", 0), "the callers are still stuck"


def test_callers_without_rules_get_the_grace_period_to_find_the_new_version() -> None:
    run = Run()
    run.rollout.setup = run.rollout.setup._replace(warnings=[RolloutWarning(kind="callers")])
    assert run.wait(110, Calls()) == ("judging", 5)
    assert run.wait(30, Calls()) == ("withdrawn", 0)


def test_a_quiet_step_whose_few_calls_failed_is_not_widened() -> None:
    """It once passed with "7 of 7 calls failed", since no single interval proved anything."""
    run, one = Run(), Calls(1, 0, {20.0: 1})
    for _ in range(7):
        run.wait(10, one._replace(failed=1), Calls())
        run.wait(60, Calls(), one)
    assert (run.rollout.percent, run.rollout.wait.kind) == (5, WaitKind.DOUBT)
    assert machine.is_stalled(run.rollout, run.now_ms)


def test_only_a_step_that_lacks_evidence_is_stalled() -> None:
    run = Run()
    for _ in range(130):
        run.wait(10)
        assert not machine.is_stalled(run.rollout, run.now_ms)
    run = Run()
    run.wait(400, Calls(), Calls())
    assert machine.is_stalled(run.rollout, run.now_ms)
    run.apply_command("hold")
    assert not machine.is_stalled(run.rollout, run.now_ms)


@pytest.mark.parametrize(("old", "wanted"), [(0, ("done", 100)), (2, ("judging", 5))])
def test_without_an_old_version_only_instances_are_awaited(old: int, wanted: Any) -> None:
    """If the old version is back by the time that they are ready, the usual steps follow."""
    run = Run()
    run.rollout.mode = Alone()
    assert run.wait(100, new=1, old=0) == ("preparing", 0)
    assert run.rollout.wanted_new == 2
    assert run.wait(40, old=old, before=[]) == wanted


# --- the baseline --------------------------------------------------------------------------


def earlier(*spells: tuple[int, Calls, Calls]) -> list[Interval] | None:
    """Return the baseline in a history, given as seconds with the new and the old calls."""
    calls = [(new, old) for seconds, new, old in spells for _ in range(seconds // 10)]
    history = [
        Interval(1_000_000 - 10_000 * (len(calls) - n), *call) for n, call in enumerate(calls)
    ]
    return baseline.before_change(history, is_all=True)


SOUND = earlier((600, Calls(), showing(1_000)))
SLOWED = Calls(500, 0, {160.0: 500})


def test_the_baseline_ends_before_the_first_call_of_a_version_that_was_deployed_first() -> None:
    beside, gap = (60, FAILING, FAILING), (20, Calls(), FAILING)
    found = earlier((300, Calls(), WELL), beside, gap, beside, (100, FAILING, Calls()))
    assert [interval.old for interval in found or ()] == [WELL] * 30
    assert baseline.before_change([Interval(0, WELL, WELL)], is_all=False) is None


@pytest.mark.parametrize("plan", [{}, {"config": "orders.yaml"}])
@pytest.mark.parametrize("harmed", [FAILING, SLOWED, SIGNS["4xx"]])
def test_a_version_that_harms_both_is_rolled_back(harmed: Calls, plan: Any) -> None:
    run = Run(**plan)
    for _ in range(60):
        calls = harmed if run.rollout.percent else WELL
        run.wait(10, calls, calls, before=SOUND)
    assert run.rollout.state == "rolled-back"
    assert [event.percent for event in run.rollout.events if event.state == "shifting"] == [5, 5]
    assert "the whole service recovered without" in wording.outcome(run.rollout)
    assert "before: 0 of 60000 calls failed" in wording.outcome(run.rollout)


@pytest.mark.parametrize("is_accepted", [False, True])
def test_an_outage_holds_a_rollout_until_it_ends_or_a_person_accepts_it(is_accepted: bool) -> None:
    run = Run()
    assert run.wait(3_000, FAILING, FAILING, before=SOUND) == ("withdrawn", 0)
    assert machine.is_stalled(run.rollout, run.now_ms)
    assert "has not recovered without v2" in wording.waiting(run.rollout)
    assert "the whole service is worse" in wording.stall(run.rollout)
    if is_accepted:
        run.apply_command("promote")
    calls = FAILING if is_accepted else WELL
    assert run.wait(1_500, calls, calls) == ("done", 100)


def test_harm_that_ends_late_blames_nobody_but_is_not_repeated_for_ever() -> None:
    run = Run()
    for _ in range(3):
        assert run.wait(200, FAILING, FAILING, before=SOUND) == ("withdrawn", 0)
        run.wait(80)
    assert run.wait(1_000) == ("withdrawn", 0)
    assert "three tries" in wording.waiting(run.rollout)
    assert machine.is_stalled(run.rollout, run.now_ms)


def test_neither_a_failing_old_version_nor_twice_the_traffic_withdraws_the_new_one() -> None:
    busy = Calls(1_000, 0, {160.0: 1_000})
    for calls in ((WELL, FAILING), (busy, busy)):
        run = Run()
        assert run.wait(400, *calls, before=SOUND) == ("judging", 50)
        assert run.causes() == []


def left_alone(how: str) -> Run:
    run = Run()
    if how == "deployed first":
        run.rollout.mode = Alone()
    else:
        run.wait({"replaced in place": 200, "scaled away in the watch": 600}[how], before=SOUND)
    return run


@pytest.mark.parametrize("how", ["deployed first", "replaced in place", "scaled away in the watch"])
def test_without_an_old_instance_the_baseline_judges(how: str) -> None:
    run = left_alone(how)
    assert run.wait(700, WELL, Calls(), old=0, before=SOUND) == ("done", 100)
    assert "not judged" not in wording.outcome(run.rollout)

    run = left_alone(how)
    assert run.wait(200, FAILING, Calls(), old=0, before=SOUND)[0] == "reverting"
    rollout = run.rollout
    assert rollout.verdict is not None
    said = wording.event(rollout, rollout.verdict), wording.change(rollout, rollout.verdict)
    for text in (*said, wording.outcome(rollout), wording.stall(rollout)):
        assert "v2 is bad and still serves" in text
    assert summary.notes(rollout)[0].startswith("Deploy v1 again")
    assert (run.wait(120), rollout.marks.kept_out) == (("rolled-back", 0), ["v2"])


def test_the_old_version_gets_the_calls_if_it_returns_before_the_verdict() -> None:
    run = left_alone("deployed first")
    assert run.wait(60, WELL, Calls(), old=0, before=SOUND) == ("watching", 100)
    assert '"v2"' not in traffic_plan.route_text(run.rollout)
    assert run.wait(40) == ("judging", 5)


def test_a_hotfix_that_is_no_worse_than_a_broken_predecessor_passes() -> None:
    run, broken = (
        left_alone("deployed first"),
        earlier((540, Calls(), WELL), (60, Calls(), FAILING)),
    )
    assert run.wait(300, FAILING, Calls(), old=0, before=broken) == ("done", 100)
    assert (run.rollout.phase.unjudged, run.rollout.marks.kept_out) == ("", ["v1"])


@pytest.mark.parametrize("seen", [{"before": []}, {"before": SOUND}, {"blind": "no collector"}])
def test_a_version_that_was_not_judged_keeps_nobody_out(seen: Any) -> None:
    run = left_alone("deployed first")
    assert run.wait(700, Calls(), Calls(), old=0, **seen) == ("done", 100)
    assert "not judged" in wording.outcome(run.rollout)
    assert run.rollout.marks.kept_out == []


def test_losing_the_old_version_does_not_skip_a_confirmation() -> None:
    run = Run(steps=[5, "confirm"])
    run.wait(60, before=SOUND)
    assert run.wait(1_000, WELL, Calls(), old=0, before=SOUND) == ("watching", 100)
    run.apply_command("promote")
    assert run.wait(30, old=0) == ("done", 100)


# --- steering ------------------------------------------------------------------------------


def instance(number: int, version: str, host: str = "a") -> Instance:
    return Instance(f"{host}:{number}", host, number, version=version)


def marked(rollout: Rollout, instances: list[Instance]) -> dict[str, tuple[bool, float]]:
    """Apply the marks in place until nothing changes; return each instance's switch and weight."""
    while marks := traffic_plan.plan_marks(rollout, instances):
        for before, enabled, weight in marks:
            index = [member.id for member in instances].index(before.id)
            change = {"weight": weight} if enabled is None else {"enabled": enabled}
            instances[index] = replace(instances[index], **change)
    return {member.id: (member.enabled, member.weight) for member in instances}


@pytest.mark.parametrize(
    "version", ["1.10", "*", "!v1", "~x", "1..5", "v2*", 'a": [b', "版本 二", "no"]
)
@pytest.mark.parametrize("old", ["v1", ""])
def test_a_version_stays_text_in_the_rule(version: str, old: str) -> None:
    run = Run(to=version)
    run.rollout.fleet = run.rollout.fleet._replace(old_versions=[old])
    candidates = [instance(n, label) for n, label in enumerate((old, version))]

    def selected(labels: Any) -> list[str]:
        return [
            candidate.version
            for candidate in candidates
            if compile_labels(labels)(labels_of(candidate))
        ]

    def rules() -> list[Any]:
        found = check_text(traffic_plan.route_text(run.rollout)).document.rules
        assert all(isinstance(rule, RouteRule) for rule in found)
        return [*found]

    run.wait(40)
    split, fallback = rules()
    assert [(selected(part.to), part.weight) for part in split.split] == [
        ([old], 95),
        ([version], 5),
    ]
    assert (split.until_s, selected(fallback.to)) == (run.rollout.running.until_ms // 1000, [old])
    for state, winner in (("reverting", old), ("retiring", version)):
        run.rollout.phase = Decided(state)
        assert selected(rules()[0].to) == [winner]


def test_weights_follow_the_steps_and_marks_are_taken_back() -> None:
    """An instance that an operator has disabled stays so."""
    run = Run(by="weights", steps=[20])
    by_operator = replace(instance(4, "v2"), enabled=False)
    instances = [instance(1, "v1"), instance(2, "v1"), instance(3, "v2"), by_operator]
    assert marked(run.rollout, instances)["a:3"] == (True, 0)
    run.wait(40)
    assert marked(run.rollout, instances)["a:3"] == (True, 50)
    run.wait(10, FAILING)
    assert marked(run.rollout, instances)["a:3"] == (False, 0)
    run.wait(100)
    assert marked(run.rollout, instances)["a:3"] == (True, 50)
    assert run.wait(200) == ("watching", 100)
    run.apply_command("promote")
    assert [*marked(run.rollout, instances).values()] == [
        *[(False, 100)] * 2,
        (True, 100),
        (False, 100),
    ]
    instances[0] = replace(instances[0], version="v3")
    assert marked(run.rollout, instances)["a:1"] == (True, 100)


def test_the_only_healthy_version_is_never_disabled() -> None:
    run = Run()
    run.apply_command("abort")
    instances = [instance(1, "v1"), instance(2, "v2")]
    assert marked(run.rollout, instances)["a:2"] == (False, 100)
    instances[0] = replace(instances[0], healthy=False)
    assert marked(run.rollout, instances)["a:2"] == (True, 100)


def test_a_rolled_back_version_stays_out_until_it_is_admitted() -> None:
    """That includes instances that are not healthy yet, and an old version that was replaced."""
    run = Run()
    run.apply_command("abort")
    with pytest.raises(RevisionConflictError, match="let it end first"):
        machine.admit(run.rollout, "")
    assert run.wait(20, new=0) == ("rolled-back", 0)
    rollout = run.rollout
    rollout.marks = rollout.marks._replace(is_tidy=True)
    instances = [instance(1, "v3"), replace(instance(2, "v2"), healthy=False)]
    assert [*marked(rollout, instances).values()] == [(True, 100), (False, 100)]
    assert '"!v2"' in traffic_plan.route_text(rollout, has_losers=False)
    own = check_text("{kind: route, service: orders, rules: [{to: {zone: a}}]}")
    check_beside(own, [check_text(traffic_plan.route_text(rollout, has_losers=False)).document])
    assert "ss-govern rollout admit orders v2" in wording.kept_out(rollout)
    with pytest.raises(NotFoundError, match="name one of v2"):
        machine.admit(rollout, "v9")
    machine.admit(rollout, "")
    assert marked(rollout, instances)["a:2"] == (True, 100)
    assert traffic_plan.route_text(rollout, has_losers=False) == ""


def test_the_retired_version_is_the_last_resort_before_one_that_was_rolled_back() -> None:
    run = Run()
    run.rollout.marks = run.rollout.marks._replace(kept_out=["bad"])
    run.apply_command("promote-all")
    assert run.wait(2_000)[0] == "done"
    run.rollout.marks = run.rollout.marks._replace(is_tidy=True)
    instances = [instance(1, "v1"), instance(2, "v2"), instance(3, "bad")]
    assert [on for on, _ in marked(run.rollout, instances).values()] == [False, True, False]
    instances[1] = replace(instances[1], healthy=False)
    assert [on for on, _ in marked(run.rollout, instances).values()] == [True, True, False]


def test_a_rollback_that_an_older_node_has_stored_is_kept_out_too() -> None:
    run = Run()
    run.apply_command("abort")
    older = record_of(run.rollout).model_dump(exclude={"kept_out"})
    run.rollout = state_of(RolloutRecord.model_validate(older))
    run.wait(10)
    assert run.rollout.marks.kept_out == ["v2"]


def test_lanes_and_copies_of_other_sites_are_neither_counted_nor_marked() -> None:
    run = Run()
    run.apply_command("abort")
    others = [{"lane": "test"}, {"ssg-origin": "site/east"}]
    instances = [instance(1, "v1"), instance(2, "v2")]
    instances += [
        replace(instance(3 + n, "v2"), metadata=metadata) for n, metadata in enumerate(others)
    ]
    assert [len(side) for side in traffic_plan.sides_of(run.rollout, instances)] == [1, 1]
    assert [on for on, _ in marked(run.rollout, instances).values()] == [True, False, True, True]


def test_a_cohort_has_whole_hosts_and_others_in_the_second_try() -> None:
    run = Run(config="orders.yaml")
    rollout, instances = run.rollout, [instance(n, "v1", host) for host in "abc" for n in (1, 2)]
    rollout.fleet = rollout.fleet._replace(old_instances=6)
    for strikes, percent, hosts in ((0, 5, "aa"), (0, 99, "aabb"), (1, 0, ""), (1, 5, "cc")):
        rollout.strikes, rollout.phase = strikes, Running("shifting", percent)
        traffic_plan.choose_cohort(rollout, instances)
        assert "".join(member[0] for member in rollout.marks.cohort) == hosts


@pytest.mark.parametrize("text", ["5%,confirm,50%", "5 %, Confirm, 50 %,", "５％，confirm、50％"])
def test_steps_are_read_in_any_usual_spelling(text: str) -> None:
    assert read_steps(text) == [5, "confirm", 50]


@pytest.mark.parametrize("text", ["5,25", "0%", "101%", "50%,5%", "all,confirm", "2,5%", ""])
def test_doubtful_steps_are_refused(text: str) -> None:
    with pytest.raises(InvalidArgumentError):
        completed(RolloutPlan.model_validate({"to": "v2", "steps": read_steps(text)}))


@pytest.mark.slow
def test_the_judge_meets_its_targets_on_seeded_traffic() -> None:
    command = [sys.executable, "-m", "benchmarks.rollouts.judge", "--json", "--jobs", "1"]
    command += ["--only", "^(?!.*(1 old|fails 1 |fails 20|slow|route|only|cache|heap|200 callers))"]
    done = subprocess.run(
        [*command, "--rates", "10", "--runs", "30", "--ours"],
        cwd=Path(__file__).parents[4],
        capture_output=True,
        check=True,
    )
    found = {
        result["setting"]: result["ours"] for result in map(json.loads, done.stdout.splitlines())
    }
    assert [result["rolled_back"] for result in found.values()][:8] == [0] * 8
    assert [result["stalled"] for result in found.values()][:8] == [0] * 8
    assert found["makes both fail 40 %"]["rolled_back"] >= 0.99
    for trouble in ("calm", "noisy", "deploying", "with outages"):
        good = found[f"3 callers, {trouble}"]
        assert (good["rolled_back"], good["stalled"]) == (0, 0)
        assert found[f"breaks 1 of 3 callers, {trouble}"]["stopped_early"] >= 0.9
    assert found["fails 5 %"]["rolled_back"] >= 0.99
    assert found["fails every call"]["p95_s"] <= 45
    assert max(result["p95_s"] for name, result in found.items() if "always" in name) <= 60


def test_browsers_that_all_stay_on_the_old_version_are_no_silence() -> None:
    run = Run()
    run.rollout.evidence = run.rollout.evidence._replace(is_proxied=True)
    assert (run.wait(1_000, Calls()), run.causes()) == (("judging", 50), [])
    assert run.wait(400, Calls(signs={"waiting": 9})) == ("rolled-back", 0)


def test_an_item_is_not_promoted_without_followers_or_past_a_harmed_reader() -> None:
    run = Run(config="shared.yaml")
    run.rollout.setup = run.rollout.setup._replace(readers=["cart"])
    assert run.wait(1_000, is_followed=False) == ("judging", 5)
    assert "no program follows" in wording.waiting(run.rollout)
    assert run.wait(2_000) == ("watching", 100)
    assert run.wait(300, readers={"cart": Baseline(harm="failing")}) == ("rolled-back", 0)
    assert "cart also reads the item" in wording.outcome(run.rollout)


# --- callers, their alarms, and warming up -------------------------------------------------


def beside(run: Run, seconds: int, billing: Callable[[float], dict[str, Calls]]) -> Any:
    """Let time pass, while the caller's calls follow from the new version's percentage."""
    rollout = run.rollout
    before = [callers.CallerInterval(0, {"billing": {"a": WELL}})]
    rollout.caller_watch = rollout.caller_watch or callers.frozen(before)
    for _ in range(seconds // 10):
        counts = [callers.CallerInterval(run.now_ms, {"billing": billing(rollout.percent)})]
        run.wait(10, callers=counts if caller_blame.counted_through_ms(rollout) else [])
    return rollout.state, rollout.percent


def broken(percent: float) -> dict[str, Calls]:
    return {"a": Calls(500, int(5 * percent / 3))}


def test_a_version_that_breaks_its_caller_is_rolled_back_and_names_it_by_rights() -> None:
    run = Run()
    assert beside(run, 800, broken) == ("rolled-back", 0)
    assert [event.percent for event in run.rollout.events if event.state == "shifting"] == [5, 5]
    run.rollout.evidence = run.rollout.evidence._replace(
        critical=[CriticalAlarm(episode=1, service="billing", name="billing-errors")]
    )
    hidden = run.rollout.seen_by(lambda _: False)
    assert "billing" not in view_of(hidden).model_dump_json()
    assert "a caller repeatedly got worse" in wording.outcome(hidden)
    for language in LANGUAGES:
        assert "billing" in wording.outcome(run.rollout.seen_by(lambda _: True), language)


def test_a_callers_drift_at_a_small_share_costs_only_one_withdrawal() -> None:
    run = Run(step_s=300)
    assert beside(run, 3_000, lambda _: {"a": Calls(500, 6)}) == ("done", 100)
    assert (run.causes(), run.rollout.strikes) == (["failing"], 0)


def test_a_caller_that_stays_down_delays_a_release_only_once() -> None:
    run = Run()
    assert beside(run, 2_000, lambda _: {"a": FAILING}) == ("done", 100)
    assert (run.causes(), run.rollout.strikes) == (["failing"], 0)
    assert "the caller billing got worse" in " ".join(summary.notes(run.rollout))


def test_a_callers_own_canary_is_not_blamed_even_if_it_moves_in_step() -> None:
    run = Run()
    ended = beside(run, 1_500, lambda percent: {"a": WELL, "b": FAILING if percent else Calls()})
    assert (ended, run.causes()) == (("done", 100), [])


def test_a_hotfix_is_not_blamed_for_the_failures_that_it_has_not_ended_yet() -> None:
    run, history = Run(), [WELL] * 50 + [FAILING] * 10
    run.rollout.caller_watch = callers.frozen(
        [callers.CallerInterval(0, {"billing": {"a": calls}}) for calls in history]
    )
    ended = beside(run, 1_500, lambda percent: {"a": Calls(500, int(400 - 4 * percent))})
    assert (ended, run.causes()) == (("done", 100), [])


def test_the_owner_can_go_on_without_a_caller() -> None:
    run = Run(steps=[50])
    assert beside(run, 60, broken) == ("withdrawn", 0)
    run.apply_command("promote")
    assert beside(run, 1_500, broken) == ("done", 100)


def test_no_step_passes_without_the_callers_counts() -> None:
    run = Run()
    beside(run, 40, broken)
    assert run.wait(1_000) == ("judging", 5)
    assert machine.is_stalled(run.rollout, run.now_ms)


def test_each_critical_alarm_holds_a_step_until_it_ends_or_is_accepted() -> None:
    run, told, alarms = Run(), set(), []
    run.rollout.evidence = run.rollout.evidence._replace(critical=alarms)
    for episode, percent in ((1, 5), (2, 25)):
        run.wait(50)
        alarms.append(CriticalAlarm(episode=episode, service="billing", name="errors"))
        assert run.wait(1_000) == ("judging", percent)
        assert "billing/errors" in wording.waiting(run.rollout)
        assert machine.is_stalled(run.rollout, run.now_ms)
        told.add(observer.stalled_step(run.rollout))
        if episode == 1:
            run.apply_command("promote")
    alarms.pop()
    assert (run.wait(1_500), len(told)) == (("done", 100), 2)
    assert "billing/errors" in " ".join(summary.notes(run.rollout))


def test_a_critical_alarm_does_not_delay_a_rollback() -> None:
    run = Run()
    run.wait(50)
    run.rollout.evidence = run.rollout.evidence._replace(
        critical=[CriticalAlarm(episode=1, service="orders", name="errors")]
    )
    assert run.wait(400, FAILING) == ("rolled-back", 0)


def test_only_critical_alarms_that_fired_during_a_rollout_count() -> None:
    run = Run()
    usual = {
        "namespace": "orders",
        "service": "orders",
        "level": "critical",
        "since_ms": run.now_ms,
        "progress": AlarmProgress(is_open=True),
    }
    kinds = {
        "new": {},
        "older": {"since_ms": 1},
        "mild": {"level": "warning"},
        "far": {"namespace": "x"},
        "pending": {"progress": AlarmProgress()},
    }
    ledger = AlarmLedger(
        alarms=[TrackedAlarm(name=name, **usual | kind) for name, kind in kinds.items()]
    )
    assert [alarm.name for alarm in observer.critical_since_start(run.rollout, ledger)] == ["new"]


@pytest.mark.parametrize(
    ("kept", "state", "widest"), [(0.997, "done", 100), (1, "rolled-back", 25)]
)
def test_a_cache_may_fill_but_a_slow_version_gets_only_one_more_step(
    kept: float, state: str, widest: int
) -> None:
    run, missing = Run(), 1.0
    for _ in range(400):
        calls = int(run.rollout.percent)
        missing *= kept**calls
        slow = round(calls * missing)
        run.wait(
            10,
            Calls(calls, 0, {20.0: calls - slow, 200.0: slow}),
            Calls(100 - calls, 0, {20.0: 100 - calls}),
        )
    assert (run.rollout.state, max(event.percent for event in run.rollout.events)) == (
        state,
        widest,
    )
    assert run.rollout.strikes == (0 if state == "done" else 2)


@pytest.mark.parametrize(("kept", "state", "widest"), [(0.997, "done", 100), (1, "rolled-back", 5)])
def test_a_partly_slow_version_is_withdrawn_early_and_widens_only_if_it_gets_faster(
    kept: float, state: str, widest: int
) -> None:
    """Regression: it was taken for a cold cache, and served a quarter of the calls for minutes."""
    run, missing = Run(), 0.4
    for _ in range(400):
        calls = int(run.rollout.percent)
        missing *= kept**calls
        slow = round(calls * missing)
        new = Calls(calls, 0, {20.0: calls - slow, 200.0: slow})
        run.wait(10, new, Calls(100 - calls, 0, {20.0: 100 - calls}), new=run.rollout.wanted_new)
    first = next(event for event in run.rollout.events if event.sign)
    assert first.new
    assert first.new.calls < 100
    assert (run.rollout.state, max(event.percent for event in run.rollout.events)) == (
        state,
        widest,
    )
    assert run.rollout.strikes == (0 if state == "done" else 2)


def test_the_time_left_counts_the_later_steps() -> None:
    run = Run()
    run.wait(60)
    left = "1 min 30 s left in this step, at least 17 min 0 s until the end"
    assert wording.time_left(run.rollout, run.now_ms) == left
