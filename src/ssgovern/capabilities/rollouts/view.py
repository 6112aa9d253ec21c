"""A rollout as the API shows it, and the conversions from and to the machine's state. Pure."""

from __future__ import annotations

from collections.abc import Iterable

from ssgovern.capabilities.rollouts.judging.tally import Record
from ssgovern.capabilities.rollouts.model import Rollout
from ssgovern.capabilities.rollouts.record import PublicFields, RolloutRecord, record_of, state_of


class RolloutView(PublicFields):
    """One rollout of one service."""


class RolloutList(Record):
    """Rollouts, newest first."""

    rollouts: list[RolloutView]


def view_of(rollout: Rollout) -> RolloutView:
    """Return what the API shows of a rollout."""
    return RolloutView(**dict(record_of(rollout)))


def list_of(rollouts: Iterable[Rollout]) -> RolloutList:
    """Return what the API shows of several rollouts."""
    return RolloutList(rollouts=[*map(view_of, rollouts)])


def state_shown(view: RolloutView) -> Rollout:
    """Return the state behind an answer, so that a command can word it as the console does."""
    return state_of(RolloutRecord(**dict(view)))
