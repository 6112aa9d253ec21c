"""Shows a rollout, follows it to its end, and runs the script that starts and stops processes."""

from __future__ import annotations

import asyncio
import json
import os
import shlex
import sys
import time
from collections.abc import Mapping
from datetime import datetime

import click

from ssgovern.capabilities.configuration.inbox import OtherProposal
from ssgovern.capabilities.rollouts import limits, summary, view, wording
from ssgovern.capabilities.rollouts.judging import signals
from ssgovern.capabilities.rollouts.model import PROMOTED, Rollout, RolloutEvent
from ssgovern.capabilities.rollouts.steps import ALL
from ssgovern.capabilities.rollouts.waits import Wait, WaitKind
from ssgovern.cli.authors import shown_authors
from ssgovern.cli.exits import EXIT_FAILED, EXIT_OK
from ssgovern.cli.options import Target
from ssgovern.cli.output import Cell, counted, print_facts, print_json, print_table, toned, visible
from ssgovern.errors import (
    DeadlineExceededError,
    NotFoundError,
    OverloadedError,
    PermissionDeniedError,
    RevisionConflictError,
    ShardUnavailableError,
    ShuttingDownError,
    UnavailableError,
)
from ssgovern.model import ServiceKey
from ssgovern.model.names import place_options
from ssgovern.sdk.client.registry import Registry
from ssgovern.wire.codec import key_to_wire
from ssgovern.wire.pb import rollouts_pb2 as pb

_POLL_S, _STARTING_S = 1.0, 60.0
_SILENCE_S_MAX = 300.0
"""Some CI systems end a job that prints nothing for ten minutes."""
_SCRIPT_PAUSES_S = (2.0, 8.0)
"""A script that fails is run again after each of these, since its failure aborts the rollout."""
_PASSING = (
    DeadlineExceededError,
    OverloadedError,
    ShardUnavailableError,
    ShuttingDownError,
    UnavailableError,
)
_TONES = {"withdrawn": "warn", "reverting": "bad", "rolled-back": "bad", "done": "good"}


class RolloutClient:
    """The rollouts of one service. An empty name stands for the whole namespace."""

    def __init__(self, registry: Registry, target: Target, service: str) -> None:
        self._client = registry.capability("rollouts")
        self._key = ServiceKey(target.namespace, target.group_name, service)
        self._timeout_s = target.timeout_s

    async def ask(self, operation: str, body: Mapping[str, object] | None = None) -> bytes:
        """Send a request, which changes something if it has a body. Return the answer's JSON."""
        request = pb.RolloutRequest(service=key_to_wire(self._key))
        if body is not None:
            request.body_json = json.dumps(body).encode()
        wait_s = self._timeout_s + (2 * limits.ROLLOUT_START_MS / 1000 if body else 0)
        # A repeated start joins its rollout. A repeated `promote` would pass a second step.
        is_repeatable = body is None or body.get("command") in (None, "abort", "hold")
        try:
            response = await self._client.ask(
                operation, request, pb.RolloutResponse, repeatable=is_repeatable, timeout=wait_s
            )
        except (NotFoundError, RevisionConflictError) as error:
            raise type(error)(error.message, rollout=self._key.service) from None
        return response.body_json

    async def rollout(self, operation: str, body: Mapping[str, object] | None = None) -> Rollout:
        """Like `ask`, for the operations that answer with one rollout."""
        answer = view.RolloutView.model_validate_json(await self.ask(operation, body))
        return view.state_shown(answer)

    async def listed(self, operation: str) -> list[Rollout]:
        """Like `ask`, for the operations that answer with a list."""
        answer = view.RolloutList.model_validate_json(await self.ask(operation))
        return [*map(view.state_shown, answer.rollouts)]


async def to_review(registry: Registry, target: Target) -> list[OtherProposal]:
    """Return the rollouts that the caller may approve, for `config inbox`."""
    try:
        found = await RolloutClient(registry, target, "").listed("to_approve")
    except PermissionDeniedError:
        # A reviewer of items need not have the right to read any service.
        return []
    return [
        OtherProposal(
            "rollout",
            *rollout.key,
            wording.title(rollout),
            rollout.setup.author,
            f"ss-govern rollout approve {shlex.quote(rollout.service)}"
            + place_options(rollout.key.namespace, rollout.key.group),
        )
        for rollout in found
    ]


def note(text: str, tone: str = "") -> None:
    """Print progress, which stays out of the way of `--json`."""
    click.echo(toned(visible(text), tone, sys.stderr), err=True)


def _time(time_ms: int, form: str = "%H:%M:%S") -> str:
    return datetime.fromtimestamp(time_ms / 1000).astimezone().strftime(form)


def _state(rollout: Rollout) -> Cell:
    return Cell(wording.state(rollout), _TONES.get(rollout.state, ""))


def _event_line(rollout: Rollout, event: RolloutEvent) -> str:
    percent = ALL if event.is_alone else event.percent
    return f"{_time(event.time_ms)}  {percent:>4g}%  {wording.event(rollout, event)}"


def print_view(rollout: Rollout) -> None:
    """Print a rollout as the JSON of the API."""
    print_json(view.view_of(rollout).model_dump())


def show(target: Target, rollout: Rollout) -> None:
    """Print a rollout's state, the counts behind it, and its story."""
    if target.json:
        print_view(rollout)
        return
    steps = wording.steps(rollout)
    if not rollout.is_decided:
        steps[rollout.step] = f"[{steps[rollout.step]}]"
    percent = ALL if rollout.serves_alone else rollout.percent
    facts: dict[str, str | Cell] = {
        "service": f"{rollout.service}, {wording.title(rollout)}",
        "state": _state(rollout),
        "steps": " > ".join(steps),
        "traffic": f"{percent:g}% to {wording.new_name(rollout)}",
        "outcome": wording.outcome(rollout) if rollout.verdict else "",
        "next": wording.waiting(rollout),
        "ignored": ", ".join(rollout.plan.ignore),
        "kept out": wording.kept_out(rollout),
        "your route": wording.hold(rollout),
        "readers": wording.readers(rollout),
    }
    print_facts({name: fact for name, fact in facts.items() if fact})
    new, old = rollout.tally.summaries()
    sides = (
        (wording.new_name(rollout), rollout.fleet.running_new, new),
        (wording.old_side(rollout, old), rollout.fleet.running_old, old),
    )
    click.echo()
    others = map(str.upper, signals.COUNTED)
    print_table(
        ("VERSION", "INSTANCES", "CALLS", "FAILED", "SLOW", "P95", *others),
        [
            [
                *(
                    name,
                    *map(
                        str, (running, call_summary.calls, call_summary.failed, call_summary.slow)
                    ),
                    f"{call_summary.p95_ms:g} ms",
                ),
                *(str(call_summary.signs.get(signal, 0)) for signal in signals.COUNTED),
            ]
            for name, running, call_summary in sides
        ],
    )
    if rows := summary.route_rows(rollout):
        click.echo()
        print_table(("ROUTE", "VERSION", "CALLS", "FAILED", "4XX", "3XX", "SLOW"), rows)
    notes = summary.notes(rollout) if rollout.is_decided else [wording.caveat(rollout, new)]
    for line in (
        "",
        *filter(None, notes),
        *(_event_line(rollout, event) for event in rollout.events),
    ):
        click.echo(visible(line))
    for warning in wording.warnings(rollout):
        note(f"warning: {warning}")


async def show_list(
    target: Target, registry: Registry, rollouts: list[Rollout], otherwise: str
) -> None:
    """Print a line for each rollout."""
    if target.json:
        print_json(view.list_of(rollouts).model_dump())
    elif not rollouts:
        note(otherwise)
    else:
        authors = await shown_authors(registry, (rollout.setup.author for rollout in rollouts))
        rows: list[list[str | Cell]] = [
            [
                *(
                    _time(rollout.setup.started_ms, "%Y-%m-%d %H:%M"),
                    rollout.service,
                    wording.title(rollout),
                ),
                authors[rollout.setup.author],
                _state(rollout),
                wording.outcome(rollout)
                if rollout.verdict
                else f"{rollout.percent:g}% of the traffic",
            ]
            for rollout in rollouts
        ]
        print_table(("STARTED", "SERVICE", "WHAT", "BY", "STATE", "DETAIL"), rows)


async def follow(
    client: RolloutClient, target: Target, rollout: Rollout, script: str, approved_by_s: float
) -> int:
    """Report progress until all callers have left the loser; return the exit code.

    `approved_by_s` is the loop's time until which a proposed rollout is awaited.
    """
    scaler = _Scaler(script, to_stderr=target.json)
    rollout = await _until_over(client, rollout, scaler, approved_by_s)
    if target.json:
        print_view(rollout)
    else:
        click.echo(
            visible(f"{rollout.service}, {wording.title(rollout)}: {wording.outcome(rollout)}")
        )
    is_stopped = script and rollout.evidence.is_worker and rollout.state == "rolled-back"
    for line in () if is_stopped else summary.notes(rollout):
        note(line)
    if rollout.still_serves:
        return EXIT_FAILED
    if not {rollout.plan.to, *rollout.fleet.old_versions}.isdisjoint(rollout.marks.kept_out):
        note(f"kept out: {wording.kept_out(rollout)}", "dim")
    if not script and (left := wording.waiting(rollout)):
        note(left)
    return EXIT_OK if rollout.state == "done" else EXIT_FAILED


async def finish_last(client: RolloutClient, target: Target, to: str, script: str) -> None:
    """Before a start, see a decided rollout to its end, which a cancelled job has left undone."""
    try:
        last = await client.rollout("newest")
    except NotFoundError:
        return
    is_promoted = last.state in PROMOTED
    if not last.is_decided or last.marks.is_tidy or (is_promoted and last.plan.to == to):
        return
    is_needed = to in (last.fleet.old_versions if is_promoted else [last.plan.to])
    scaler = _Scaler("" if is_needed else script, to_stderr=target.json)
    if not last.is_over:
        note(f"{wording.title(last)} has to end first: {wording.state(last)}")
    # The node lets a new rollout replace one that waits for a healthy instance of its winner.
    while not last.is_over and last.wait.kind is not WaitKind.WINNER:
        last = await _again(client, last.number)
    has_winner = last.fleet.running_new if is_promoted else last.fleet.running_old
    if last.is_over and has_winner and (failure := await scaler.scale(last)):
        raise click.ClickException(failure)


async def _until_over(
    client: RolloutClient, rollout: Rollout, scaler: _Scaler, approved_by_s: float
) -> Rollout:
    loop, number = asyncio.get_running_loop(), rollout.number
    shown: list[RolloutEvent] = []
    said, said_s, was_worker = set[object](), 0.0, rollout.evidence.is_worker
    while True:
        for event in rollout.events:
            if event not in shown:
                note(_event_line(rollout, event), _TONES.get(event.state, ""))
                said.clear()
        shown = [*rollout.events]
        if rollout.evidence.is_worker and not was_worker:
            note(f"warning: {wording.warning(rollout, 'worker')}", "warn")
        was_worker = rollout.evidence.is_worker
        # These waits alternate while a score hovers around its limit, which is no news.
        is_usual = rollout.wait.kind.category in ("time", "calls", "doubt")
        is_usual &= not (rollout.report.problem or rollout.awaits_alarm)
        reason = rollout.wait if is_usual else wording.waiting(rollout)
        if not rollout.is_over and (reason not in said or loop.time() - said_s > _SILENCE_S_MAX):
            said = {reason, *(entry for entry in said if is_usual and isinstance(entry, Wait))}
            said_s = loop.time()
            if text := wording.waiting(rollout):
                if left := wording.time_left(rollout, time.time_ns() // 1_000_000):
                    text += f" ({left})"
                note(f"{'':17}{text}", "warn" if rollout.awaits_alarm else "dim")
        if rollout.state == "proposed" and loop.time() >= approved_by_s:
            raise click.ClickException(
                f"nobody has approved {wording.title(rollout)} in time. It stays proposed, and"
                " starts if somebody approves it later; `ss-govern rollout abort` withdraws it"
            )
        if failure := await scaler.scale(rollout):
            if rollout.is_decided:
                raise click.ClickException(f"{failure}; {wording.outcome(rollout)}")
            note(f"{failure}: aborting", "bad")
            await client.ask("command", {"command": "abort", "number": number})
        # A job must end, so that its pipeline can bring the old version back.
        elif rollout.is_over or (rollout.still_serves and rollout.wait.kind is WaitKind.WINNER):
            return rollout
        rollout = await _again(client, number)


async def until_started(client: RolloutClient, rollout: Rollout) -> Rollout:
    """Wait until every caller has the rule that keeps calls from new instances."""
    try:
        async with asyncio.timeout(_STARTING_S):
            while rollout.state == "starting":
                rollout = await _again(client, rollout.number)
    except TimeoutError:
        reason = wording.waiting(rollout) or "no node has begun to run it"
        raise click.ClickException(
            visible(f"the rollout is still starting, so do not start new instances yet: {reason}")
        ) from None
    return rollout


async def _again(client: RolloutClient, number: int) -> Rollout:
    """Read a rollout once more, waiting through an outage of the nodes."""
    has_failed = False
    while True:
        await asyncio.sleep(_POLL_S)
        try:
            newest = await client.rollout("newest")
            found = [newest] if newest.number == number else await client.listed("history")
        except _PASSING as error:
            if not has_failed:
                note(f"cannot read the rollout, and will keep trying: {error.message}", "warn")
            has_failed = True
            continue
        for rollout in found:
            if rollout.number == number and not (rollout.is_over or rollout is newest):
                raise click.ClickException(f"rollout {newest.number} has replaced rollout {number}")
            if rollout.number == number:
                return rollout
        raise click.ClickException(f"rollout {number} is no longer stored: was a backup restored?")


class _Scaler:
    """Runs the user's script whenever a version needs another number of instances."""

    def __init__(self, script: str, *, to_stderr: bool) -> None:
        self._script = script
        self._output = sys.stderr if to_stderr else None
        self._asked: dict[str, int] = {}

    async def scale(self, rollout: Rollout) -> str:
        """Bring the processes in line with the rollout; return why that failed, if it did."""
        wanted: dict[str, int] = {}
        is_stopped = rollout.state == "rolled-back" or rollout.must_be_stopped
        # After the end, the winner's size may be an autoscaler's business again.
        if (rollout.wanted_new and not rollout.is_over) or is_stopped:
            wanted[rollout.plan.to] = rollout.wanted_new
        if rollout.state == "done":
            wanted |= dict.fromkeys(rollout.fleet.old_versions, 0)
        for version, instances in wanted.items() if self._script and rollout.plan.to else ():
            if self._asked.get(version) == instances:
                continue
            self._asked[version] = instances
            goal = f"{version or 'the old version'} to {counted(instances, 'instance')}"
            note(f"{'':17}running the script to scale {goal}", "dim")
            # The values travel in the environment, so the shell never reads them as commands.
            given = {
                "ROLLOUT_SERVICE": rollout.service,
                "ROLLOUT_VERSION": version,
                "ROLLOUT_INSTANCES": str(instances),
            }
            if code := await self._run(given):
                return f"the script ended with exit code {code} when asked to scale {goal}"
        return ""

    async def _run(self, given: Mapping[str, str]) -> int:
        for pause_s in (*_SCRIPT_PAUSES_S, 0):
            child = await asyncio.create_subprocess_shell(
                self._script, env={**os.environ, **given}, stdout=self._output
            )
            if not (code := await child.wait()) or not pause_s:
                break
            note(f"the script ended with exit code {code}: trying again in {pause_s:g} s", "warn")
            await asyncio.sleep(pause_s)
        return code
