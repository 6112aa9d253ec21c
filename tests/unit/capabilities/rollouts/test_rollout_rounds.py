"""Rounds in seeded surroundings, with the record stored and read as the driver does."""

from __future__ import annotations

import re
from contextlib import suppress
from itertools import product
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from support.rollout_walks import Walk

from ssgovern.capabilities.rollouts.judging import caller_blame
from ssgovern.capabilities.rollouts.judging.verdict import RoundObservation
from ssgovern.capabilities.rollouts.model import Rollout, RolloutPlan
from ssgovern.capabilities.rollouts.record import RolloutRecord, record_of, state_of
from ssgovern.capabilities.rollouts.states import machine, takeover, traffic_plan, transitions
from ssgovern.capabilities.rollouts.states.round import (
    Effect,
    ItemVersions,
    Publish,
    Round,
    RoundInput,
)
from ssgovern.capabilities.rollouts.states.table import Transition
from ssgovern.capabilities.rollouts.waits import Wait
from ssgovern.errors import NotFoundError, RevisionConflictError
from ssgovern.sdk.rules.language.items import DocumentName

ROUTE = DocumentName.of_rollout("orders").item
TEAM = SimpleNamespace(digest="team", rule=SimpleNamespace(id="r", sticky="", order=0), earlier=[])


def stored(rollout: Rollout) -> Any:
    return record_of(rollout).model_dump(mode="json", exclude_defaults=True)


def play_round(walk: Walk, record: Any) -> Any:
    """Run one round, check its effects, and return the record that is stored afterwards."""
    rollout = state_of(RolloutRecord.model_validate(record))
    items = (ItemVersions(*walk.items.get(name, ())) for name in (ROUTE, "orders.yaml"))
    round_ = Round(rollout, RoundInput(walk.instances, *items), walk.now_ms)
    if not round_.is_idle:
        seen = walk.seen(record, caller_blame.counted_through_ms(rollout))
        behind = seen["behind"] if round_.is_applied() else ("callers", "")
        seen["behind"] = behind and Wait.parse(*behind)
        seen["doubtful"] = seen["doubtful"] and Wait.parse(
            "calls", "alarm-{} {}".format(*seen["doubtful"])
        )
        sides = traffic_plan.sides_of(rollout, walk.instances)
        round_.advance(RoundObservation(walk.now_ms, *map(len, sides), **seen))
    effects, after = round_.finish(""), stored(rollout)
    changes = [mark for mark in effects if not isinstance(mark, Effect)]
    awaits_rule = round_.is_idle and changes and "takeover" in record.keys() - after.keys()
    assert (Effect.STORE in effects) == (after != record and not awaits_rule)
    assert not changes or effects[0] in (Effect.STORE, Effect.CONFIRM)
    for mark in changes:
        if isinstance(mark, Publish):
            walk.publish(*mark)
        else:
            walk.mark(mark)
    return after if Effect.STORE in effects else record


def play(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    walk = Walk(seed)
    monkeypatch.setattr(takeover, "team_route", lambda *_: TEAM if walk.team_route else None)
    rollout = state_of(RolloutRecord.model_validate(walk.first))
    (machine.propose if walk.is_proposed else machine.begin)(rollout, walk.now_ms, "ann")
    record = stored(rollout)
    for _ in range(120):
        if command := walk.step(record):
            rollout = state_of(RolloutRecord.model_validate(record))
            # A command that does not fit the state is rejected, as a person's would be.
            with suppress(NotFoundError, RevisionConflictError):
                if command == "admit":
                    machine.admit(rollout, "")
                else:
                    machine.apply_command(rollout, command, "bob", walk.now_ms)
                record = stored(rollout)
        record = play_round(walk, record)


@pytest.mark.parametrize("seed", range(8))
def test_a_round_stores_the_record_exactly_if_it_has_changed(
    seed: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    play(seed, monkeypatch)


@pytest.mark.slow
def test_the_machine_makes_every_transition_of_the_table_and_no_other(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    made, fits = set(), Transition.fits
    monkeypatch.setattr(Transition, "fits", lambda how, value: made.add(how) or fits(how, value))
    for seed in range(60):
        play(seed, monkeypatch)
    assert made == {*Transition}


def test_a_transition_outside_the_table_is_a_bug() -> None:
    rollout = Rollout("default", "default", "orders", 1, RolloutPlan(to="v2"), 0, 0, "done")
    with pytest.raises(AssertionError, match="no ROLL_BACK from done"):
        transitions.enter(rollout, Transition.ROLL_BACK, 1)
    assert (rollout.state, rollout.events) == ("done", ())


@pytest.mark.parametrize("language", ["en", "zh"])
def test_the_arrows_of_the_manuals_diagram_are_transitions_of_the_table(language: str) -> None:
    """The diagram shows the usual causes, so it leaves out the rows that are named here."""
    picture = (Path(__file__).parents[4] / f"docs/{language}/diagrams/rollout.svg").read_text(
        "utf-8"
    )
    rectangle = r'x="(\d+)" y="(\d+)" width="(\d+)" height="(\d+)"[^<]*<text[^>]*>([^<]*)<'
    shapes = {name: [*map(int, box)] for *box, name in re.findall(rectangle, picture)}
    frame, *_ = shapes

    def touched(x: int, y: int) -> str:
        [name] = (
            name
            for name, (left, top, width, height) in shapes.items()
            if 0 <= x - left <= width and 0 <= y - top <= height
            if x - left in (0, width) or y - top in (0, height)
        )
        return name

    arrows = set()
    line = r'class="line \w+" d="M(\d+) (\d+)([HVL])(\d+) ?(\d*)" (marker-start)?'
    for x, y, how, first, second, is_two_way in re.findall(line, picture):
        end = {"H": (first, y), "V": (x, first), "L": (first, second)}[how]
        source, target = touched(int(x), int(y)), touched(*map(int, end))
        # An arrow from the frame stands for one from each state in it.
        inner = ("preparing", "held", "shifting", "judging", "watching")
        arrows |= {*product(inner if source == frame else [source], [target])}
        arrows |= {(target, source)} if is_two_way else set()
    assert picture.count('class="line') == len(re.findall(line, picture))
    edges = {
        transition: {*product(transition.sources, [transition.target])} for transition in Transition
    }
    assert arrows <= set().union(*edges.values())
    left_out = {transition.name for transition, own in edges.items() if not own & arrows}
    assert left_out == {"PROPOSE", "DISCARD", "ACCEPT_ALARM", "WATCH_ALONE", "LOOK_AGAIN", "REJOIN"}
