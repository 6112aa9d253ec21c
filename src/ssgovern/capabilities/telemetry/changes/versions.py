"""Finds when the calls of a service moved between its versions. Pure.

Calls are counted in steps, so a move has no exact time. It is dated at the end of its step, which
never puts it before an event that it followed.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Collection, Iterator, Sequence
from itertools import pairwise
from typing import Literal, NamedTuple

from ssgovern.capabilities.telemetry.answers import OutcomeList

_PAUSE_MS_MIN = 30_000
_MISSED_CALLS_MIN = 15
"""A version has stopped if its share would have given it this many calls. Fewer may be chance."""


class VersionStep(NamedTuple):
    """The calls that one version received in one step."""

    start_ms: int
    end_ms: int
    version: str
    calls: int


class VersionMove(NamedTuple):
    """The version of `step` got its first calls, got calls again, or got those of `left`."""

    kind: Literal["first-call", "again", "back"]
    step: VersionStep
    left: str = ""


def steps_of(answer: OutcomeList) -> dict[str, list[VersionStep]]:
    """Return the steps of each service's versions, oldest first."""
    steps: dict[str, list[VersionStep]] = {}
    for time_ms, service, version, calls, _ in sorted(answer.outcomes):
        step = VersionStep(time_ms, time_ms + answer.step_ms, version, calls)
        steps.setdefault(service, []).append(step)
    return steps


def turning_points(steps: Sequence[VersionStep]) -> list[int]:
    """Return the times at which a version's calls begin or end, oldest first."""
    starts, ends = (
        {(step.start_ms, step.version) for step in steps},
        {(step.end_ms, step.version) for step in steps},
    )
    return sorted(time_ms for time_ms, _ in starts ^ ends)


def moves(steps: Sequence[VersionStep], new: Collection[str]) -> Iterator[VersionMove]:
    """Yield the first calls of the `new` versions, each rollback, and each return after one."""
    first_ms = {step.version: step.start_ms for step in reversed(steps)}
    for version, began_ms in first_ms.items():
        own = [step for step in steps if step.version == version]
        older = [
            step for step in steps if step.version != version and first_ms[step.version] <= began_ms
        ]
        calls = sum(step.calls for step in own)
        all_calls = sum(step.calls for step in steps if began_ms <= step.start_ms < own[-1].end_ms)
        if version in new:
            yield VersionMove("first-call", own[0])
        for last, following in pairwise([*[None] * (version not in new), *own, None]):
            since_ms = last.end_ms if last else 0
            until_ms = following.start_ms if following else steps[-1].end_ms
            if since_ms == until_ms:
                continue
            pause = older[bisect_left(older, (since_ms,)) : bisect_left(older, (until_ms,))]
            missed = min(calls, sum(step.calls for step in pause) * calls / max(1, all_calls))
            if missed < _MISSED_CALLS_MIN or pause[-1].end_ms - since_ms < _PAUSE_MS_MIN:
                continue
            if last:
                heir = max(pause, key=lambda step: step.calls).version
                taken = next(
                    step for step in older if step.version == heir and step.end_ms >= since_ms
                )
                yield VersionMove("back", taken, version)
            if following:
                yield VersionMove("again", following)
