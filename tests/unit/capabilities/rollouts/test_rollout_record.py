"""The record and the view are what earlier releases stored and showed.

Each line of `tests/formats/rollouts.jsonl` has a record that the release of one format wrote. The
lines with a `view` use every field of 0.8.0 between them.
"""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest

from ssgovern.capabilities.rollouts import summary, wording
from ssgovern.capabilities.rollouts.judging.intervals import Interval
from ssgovern.capabilities.rollouts.judging.tally import Calls
from ssgovern.capabilities.rollouts.judging.verdict import RoundObservation
from ssgovern.capabilities.rollouts.model import Rollout
from ssgovern.capabilities.rollouts.record import RolloutRecord, record_of, state_of
from ssgovern.capabilities.rollouts.states import machine
from ssgovern.capabilities.rollouts.view import RolloutView, state_shown, view_of
from ssgovern.capabilities.rollouts.waits import Wait, WaitKind

SAMPLES = Path(__file__).parents[3] / "formats/rollouts.jsonl"
LINES = [*map(json.loads, SAMPLES.read_text().splitlines())]
WITH_VIEWS = [line for line in LINES if "view" in line]
WELL, FAILING = Calls(500, 0, {20.0: 500}), Calls(500, 400, {20.0: 500})
WAITS_OF_0_8_0 = [
    *((cause, "") for cause in ("", "approval", "instances", "calls", "doubt", "time", "winner")),
    *(("callers", "web at a:1"), ("cohort", "a:1"), ("counts", "gaps everywhere")),
    *(("doubt", "GET /cart"), ("calls", "alarm-pending a b"), ("calls", "alarm-unread web/a")),
    *(
        ("calls", cause)
        for cause in ("critical", "gaps", "warming", "unfollowed", "readers", "both")
    ),
    *(("calls", f"caller-{cause}") for cause in ("counts", "doubt", "recovery", "again")),
    *(("calls", cause) for cause in ("recovery", "unrecovered", "harmed-again")),
    *(("calls", cause) for cause in ("ejected", "idle", "nothing")),
]


def opened(line: Any) -> Rollout:
    return state_of(RolloutRecord.model_validate(line["record"]))


def of_format(name: str) -> list[Any]:
    return [line for line in LINES if line["format"] == name and "view" not in line]


FORMATS = sorted({line["format"] for line in LINES})


@pytest.mark.parametrize("name", FORMATS)
def test_a_record_is_written_again_as_its_release_wrote_it(name: str) -> None:
    """So that release can read it. Only a decided rollout loses the fields of a share."""
    for line in (*of_format(name), *WITH_VIEWS):
        rollout, wanted = opened(line), {**line["record"]}
        for field in ("until_ms", "needed") if rollout.is_decided else ():
            wanted.pop(field, None)
        assert json.loads(record_of(rollout).model_dump_json(exclude_defaults=True)) == wanted


@pytest.mark.parametrize("line", WITH_VIEWS)
def test_the_view_keeps_the_values_of_its_fields(line: Any) -> None:
    view = view_of(opened(line))
    released = {
        name: {*value} if name == "takeover" and value else True
        for name, value in line["view"].items()
    }
    shown = {name: line["view"][name] for name in RolloutView.model_fields}
    assert json.loads(view.model_dump_json(include=released)) == shown


@pytest.mark.parametrize("line", LINES)
def test_the_view_has_all_that_a_command_says_of_a_rollout(line: Any) -> None:
    def said(rollout: Rollout) -> list[object]:
        texts = (wording.title, wording.steps, wording.warnings, wording.waiting, wording.stall)
        others = (wording.kept_out, wording.hold, wording.readers, summary.notes)
        times_ms = [rollout.since_ms + 60_000 * minutes for minutes in range(30)]
        return [
            *(text(rollout) for text in (*texts, *others)),
            *(wording.time_left(rollout, now_ms) for now_ms in times_ms),
            *(machine.is_stalled(rollout, now_ms) for now_ms in times_ms),
        ]

    assert said(state_shown(view_of(opened(line)))) == said(opened(line))


def test_the_record_has_a_place_for_every_field_of_the_state() -> None:
    """A field that the record lacks would be lost after each round, without an error."""
    for line in WITH_VIEWS:
        rollout = opened(line)
        parts = rollout.setup, rollout.phase, rollout.fleet, rollout.marks, rollout.evidence
        names = {name for part in (*parts, rollout.report) for name in part._fields}
        assert names <= record_of(rollout).model_fields_set == RolloutRecord.model_fields.keys()


@pytest.mark.parametrize(("calls", "end"), [(WELL, "done"), (FAILING, "rolled-back")])
@pytest.mark.parametrize("name", FORMATS)
def test_a_rollout_of_an_earlier_release_is_judged_to_its_end(
    name: str, calls: Calls, end: str
) -> None:
    before = [Interval(index, Calls(), WELL) for index in range(900_000, 1_000_000, 10_000)]
    running = [loaded for loaded in map(opened, of_format(name)) if not loaded.is_decided]
    assert len(running) >= 7
    for rollout in running:
        counts, old = [], 0 if rollout.is_alone else 2
        for now_ms in range(rollout.since_ms, rollout.since_ms + 600_000, 10_000):
            if rollout.state == "held":
                machine.apply_command(rollout, "promote", "bob", now_ms)
            sides = (
                calls if rollout.percent else Calls(),
                WELL if rollout.percent < 100 else Calls(),
            )
            counts.append(Interval(now_ms, *sides))
            old = 2 if rollout.is_decided else old
            machine.advance(
                rollout, RoundObservation(now_ms + 10_000, 2, old, None, counts, before=before)
            )
        assert rollout.state == end, rollout.events


def test_each_stored_wait_has_a_kind_of_its_own_and_is_stored_again_as_it_was() -> None:
    waits = [Wait.parse(*wait) for wait in WAITS_OF_0_8_0]
    assert [(wait.kind.category, wait.detail) for wait in waits] == WAITS_OF_0_8_0
    assert len({wait.kind for wait in waits}) == len(waits)


@pytest.mark.parametrize("kind", WaitKind)
def test_every_kind_of_wait_survives_the_record(kind: WaitKind) -> None:
    rollout = opened(LINES[0])
    rollout.wait = Wait(kind, "GET /cart" if "{detail}" in kind.text.en else "")
    assert state_of(record_of(rollout)).wait == rollout.wait


def test_the_wait_of_a_newer_node_is_kept_and_counts_as_its_category() -> None:
    wait = Wait.parse("time", "full-moon soon")
    assert (wait.kind, wait.detail) == (WaitKind.TIME, "full-moon soon")
