"""A rollout as it is stored, and the conversions from and to the machine's state. Pure.

Older nodes read and rewrite the record during an upgrade. So a field keeps its name, its type and
its default, and a new field needs a default that is right after an older node has dropped it.
"""

from __future__ import annotations

from dataclasses import fields
from typing import Any

from pydantic import Field

from ssgovern.capabilities.rollouts import model
from ssgovern.capabilities.rollouts.judging.callers import CallerWatch
from ssgovern.capabilities.rollouts.judging.signals import NO_EVIDENCE
from ssgovern.capabilities.rollouts.judging.tally import Baseline, Record, Tally
from ssgovern.capabilities.rollouts.model import Rollout
from ssgovern.capabilities.rollouts.waits import Wait, WaitCategory

_PARTS = "setup", "phase", "fleet", "marks", "evidence", "report"
_UNNESTED = {each.name for each in fields(Rollout)} - {*_PARTS, "mode", "wait", "tally"}
_OWN_SCORES = {"failing": "failing", "slow": "slowing"}


class FlatTally(Tally):
    """The evidence against a new version. Two signals have fields of their own, beside `scores`."""

    failing: list[float] = NO_EVIDENCE
    slowing: list[float] = NO_EVIDENCE


class RolloutRecord(Record):
    """The content of a rollout's item."""

    namespace: str
    group: str
    service: str
    number: int
    plan: model.RolloutPlan
    author: str = ""
    comment: str = ""
    started_ms: int
    old_config: int = 0
    new_config: int = 0
    warnings: list[model.RolloutWarning] = Field(default=[])
    has_callers: bool = False
    has_mixed_rule: bool = False
    is_grpc: bool = False
    readers: list[str] = Field(default=[])
    state: model.State
    since_ms: int
    step: int = 0
    percent: float = 0
    shifted_ms: int = 0
    until_ms: int = 0
    strikes: int = 0
    events: list[model.RolloutEvent] = Field(default=[])
    is_on_hold: bool = False
    waits_for: WaitCategory = ""
    waits_detail: str = ""
    accepted_episode: int = 0
    unjudged: str = ""
    old_versions: list[str] = Field(default=[])
    old_instances: int = 0
    wanted_new: int = 0
    wanted_old: int = 0
    running_new: int = 0
    running_old: int = 0
    needed: int = 0
    needs_winner: bool = True
    acknowledged_ms: int = 0
    is_alone: bool = False
    alone_since_ms: int = 0
    kept_out: list[str] = Field(default=[])
    admitted: list[str] = Field(default=[])
    takeover: model.Takeover | None = None
    cohort: list[str] = Field(default=[])
    last_cohort: list[str] = Field(default=[])
    disabled: dict[str, str] = Field(default={})
    weights: dict[str, float] = Field(default={})
    is_tidy: bool = False
    tally: FlatTally = Field(default_factory=FlatTally)
    baseline: Baseline | None = None
    baseline_from_ms: int = 0
    caller_watch: CallerWatch | None = None
    critical: list[model.CriticalAlarm] = Field(default=[])
    unwatched: list[str] = Field(default=[])
    has_calls: bool = False
    is_worker: bool = False
    is_proxied: bool = False
    step_from_calls: int = 0
    gaps_ms: int = 0
    is_in_gap: bool = False
    stuck: int = 0
    problem: str = ""
    cautions: dict[str, str] = Field(default={})
    alarms: list[str] = Field(default=[])
    is_told: bool = False
    told_steps: list[int] = Field(default=[])
    told_strikes: int = 0


def flat_fields(rollout: Rollout) -> dict[str, Any]:
    """Return the fields of all parts. Those of other phases are left out, and so get defaults."""
    flat = {name: getattr(rollout, name) for name in (*_UNNESTED, "percent", "is_alone")}
    for part in _PARTS:
        flat |= getattr(rollout, part)._asdict()
    scores = {**rollout.tally.scores}
    own = {name: scores.pop(signal, NO_EVIDENCE) for signal, name in _OWN_SCORES.items()}
    flat["tally"] = FlatTally.model_validate(dict(rollout.tally) | own | {"scores": scores})
    flat["alone_since_ms"] = rollout.mode.replaced_ms
    return flat | {"waits_for": rollout.wait.kind.category, "waits_detail": rollout.wait.detail}


def record_of(rollout: Rollout) -> RolloutRecord:
    """Return what is stored of a rollout. It shares the judge's sums."""
    return RolloutRecord(**flat_fields(rollout))


def state_of(record: RolloutRecord) -> Rollout:
    """Return the machine's state for a record of this or any earlier version."""
    required = (name for name, each in RolloutRecord.model_fields.items() if each.is_required())
    rollout = Rollout(**{name: getattr(record, name) for name in required})
    for name in _UNNESTED:
        setattr(rollout, name, getattr(record, name))
    for name in _PARTS:
        part = getattr(rollout, name)
        setattr(rollout, name, part._make(getattr(record, each) for each in part._fields))
    rollout.tally = Tally(**dict(record.tally))
    rollout.tally.scores |= {signal: getattr(record.tally, e) for signal, e in _OWN_SCORES.items()}
    rollout.mode = (model.Alone if record.is_alone else model.SideBySide)(record.alone_since_ms)
    rollout.wait = Wait.parse(record.waits_for, record.waits_detail)
    return rollout
