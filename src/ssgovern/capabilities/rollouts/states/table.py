"""Every transition of a rollout. `transitions.enter` makes no other. Pure."""

from __future__ import annotations

from enum import Enum, unique
from typing import get_args

from ssgovern.capabilities.rollouts.model import Alone, Rollout, RunningState, SideBySide, State

_EITHER, _SIDE_BY_SIDE, _ALONE = (SideBySide, Alone), (SideBySide,), (Alone,)
_RUNNING = frozenset(get_args(RunningState))


@unique
class Transition(Enum):
    """The modes and the states in which a transition can happen, and the state after it."""

    PROPOSE = _EITHER, {"proposed"}, "proposed"
    DISCARD = _EITHER, {"proposed"}, "rolled-back"
    BEGIN = _EITHER, {"proposed"}, "starting"
    PREPARE = _EITHER, {"starting"}, "preparing"

    ASK_PERSON = _SIDE_BY_SIDE, {"preparing"}, "held"
    SHIFT = _SIDE_BY_SIDE, {"preparing"}, "shifting"
    JUDGE = _SIDE_BY_SIDE, {"shifting"}, "judging"
    WATCH = _SIDE_BY_SIDE, {"shifting"}, "watching"
    PASS_STEP = _SIDE_BY_SIDE, {"judging"}, "preparing"
    WITHDRAW = _SIDE_BY_SIDE, _RUNNING - {"withdrawn"}, "withdrawn"
    RETRY = _SIDE_BY_SIDE, {"withdrawn"}, "preparing"
    # This changes the mode, and `REJOIN` changes it back.
    GO_ALONE = _SIDE_BY_SIDE, _RUNNING - {"watching"}, "preparing"

    WATCH_ALONE = _ALONE, {"preparing"}, "watching"
    LOOK_AGAIN = _ALONE, {"watching"}, "preparing"
    REJOIN = _ALONE, {"preparing", "watching"}, "preparing"

    # A person's `promote` causes these two. The second leaves the state as it is.
    SKIP = _EITHER, _RUNNING - {"watching"}, "preparing"
    ACCEPT_ALARM = _SIDE_BY_SIDE, {"preparing", "judging", "watching"}, None

    PROMOTE = _EITHER, {"preparing", "shifting", "watching"}, "retiring"
    ROLL_BACK = _EITHER, _RUNNING, "reverting"
    END_PROMOTED = _EITHER, {"retiring"}, "done"
    END_ROLLED_BACK = _EITHER, {"reverting"}, "rolled-back"

    def __init__(self, modes: tuple[type, ...], sources: set[State], target: State | None) -> None:
        self.modes, self.sources, self.target = modes, sources, target

    def fits(self, rollout: Rollout) -> bool:
        """Whether a rollout is in one of the modes and one of the states."""
        return isinstance(rollout.mode, self.modes) and rollout.state in self.sources
