"""What the judge receives in one round, and the verdict that it returns. Pure."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Literal, NamedTuple

from ssgovern.capabilities.rollouts.judging.callers import CallerInterval, CallerWatch
from ssgovern.capabilities.rollouts.judging.intervals import Interval
from ssgovern.capabilities.rollouts.judging.resources import VersionProcesses
from ssgovern.capabilities.rollouts.judging.tally import Baseline, CallSummary, RouteSum
from ssgovern.capabilities.rollouts.model import Cause, CriticalAlarm, HarmedCaller
from ssgovern.capabilities.rollouts.waits import Wait, WaitKind


class RoundObservation(NamedTuple):
    """What the driver observed in one round."""

    now_ms: int
    new: int
    """The healthy instances of the new version."""
    old: int
    behind: Wait | None = Wait(WaitKind.CALLERS)
    """Who has not applied the present state yet; None once everybody has."""
    counts: Sequence[Interval] | None = None
    """The intervals from `tally.through_ms` on, incomplete ones too; None if none were read."""
    blind: str = ""
    """Why counts cannot be read."""
    veto: tuple[Cause, str] | None = None
    """A reason to roll back at once."""
    sighted_ms: int = 0
    """Since when counts could be read. Earlier ones may have been lost with their collector."""
    doubtful: Wait | None = None
    """The wait for an alarm of `fail_on` that is pending or unread."""
    before: Sequence[Interval] | None = None
    """The calls before the change, once they have been read; see `needs_history`."""
    readers: Mapping[str, Baseline] = {}
    """How the item's other readers have fared since all have it, as far as that has been read."""
    is_followed: bool = True
    """Whether any program follows the item."""
    callers: Sequence[CallerInterval] = ()
    """The complete intervals of the direct callers, from `caller_blame.counted_through_ms` on."""
    processes: VersionProcesses = VersionProcesses()
    caller_baselines: CallerWatch | None = None
    caller_caution: str = ""
    critical: list[CriticalAlarm] | None = None
    """The open critical alarms; None if they were not read."""


class Verdict(NamedTuple):
    """A finding against the new version, with its reasons."""

    kind: Literal["suspicion", "strike", "proof"]
    """A suspicion is tested by a withdrawal. Two strikes, or one proof, roll the version back."""
    signal: str = ""
    counts: tuple[CallSummary, CallSummary] | None = None
    """The new calls, and those that they were compared with."""
    route: RouteSum | None = None
    is_shared: bool = False
    """Whether both versions are worse than before."""
    caller: HarmedCaller | None = None
    reader: str = ""
    has_lost_instances: bool = False
    detail: str = ""

    @property
    def cause(self) -> Cause:
        """The cause to store. Older nodes know no others, so `failing` stands for most signals."""
        if self.has_lost_instances:
            return "instances-lost"
        return "slow" if self.signal == "slow" else "failing"
