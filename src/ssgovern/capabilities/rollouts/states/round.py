"""One round of a rollout: what the driver has read comes in, and effects go out. No I/O.

Invariant: `STORE` or `CONFIRM` comes before every change of an item or an instance.
"""

from __future__ import annotations

from collections.abc import Sequence
from copy import copy
from enum import Enum, auto
from typing import NamedTuple

from ssgovern.capabilities.rollouts.judging import evidence
from ssgovern.capabilities.rollouts.judging.verdict import RoundObservation
from ssgovern.capabilities.rollouts.model import DOUBTFUL_PORTS, Rollout
from ssgovern.capabilities.rollouts.states import machine, takeover, traffic_plan
from ssgovern.capabilities.rules.store import ROLLOUT_AUTHOR, StoredDocument
from ssgovern.model import Instance
from ssgovern.model.instance import is_of_dubbo
from ssgovern.sdk.configuration.documents import audience_to_wire
from ssgovern.sdk.configuration.values import ConfigVersion
from ssgovern.sdk.rules.language.items import DocumentName
from ssgovern.wire.pb import configuration_pb2 as pb


class ItemVersions(NamedTuple):
    """An item's versions, which are None if it does not exist."""

    present: ConfigVersion | None = None
    newest: ConfigVersion | None = None
    """The present version, or the one on trial."""


class RoundInput(NamedTuple):
    """What a rollout steers, as one round has read it."""

    instances: Sequence[Instance]
    route: ItemVersions = ItemVersions()
    config: ItemVersions = ItemVersions()
    """The item that is rolled out."""
    team_routes: Sequence[StoredDocument] = ()
    doubtful_ports: str = ""
    """Names the Dubbo ports that are not among the instances, as their version is in doubt."""


class Publish(NamedTuple):
    """Publish a version of an item, unless it has changed since it was read."""

    item: str
    version: pb.ConfigVersion
    if_version: int


class Effect(Enum):
    """What the driver does in a round, besides `Publish` and `Mark`."""

    STORE = auto()
    CONFIRM = auto()
    """End the round if another node has written the record."""
    AUDIT_VERDICT = auto()
    NOTIFY = auto()
    COMPACT = auto()
    REST = auto()


class Round:
    """Changes a rollout. Call `advance` unless `is_idle`, and then `finish`."""

    def __init__(self, rollout: Rollout, read: RoundInput, now_ms: int) -> None:
        self._rollout, self._read = rollout, read
        self._before, self._counted = copy(rollout), evidence.position(rollout)
        self.is_idle = rollout.only_keeps_out
        _note_dubbo_ports(rollout, read)
        if rollout.is_alone and rollout.state in ("starting", "preparing", "watching"):
            traffic_plan.note_old_versions(rollout, read.instances)
        if rollout.marks.takeover:
            takeover.follow(rollout, takeover.team_route(read.team_routes, now_ms))
            takeover.watch_hold(rollout, traffic_plan.serving(rollout, read.instances), now_ms)

    def is_applied(self) -> bool:
        """Whether the route, the marks and the trial are as the state calls for."""
        return not _plan_changes(copy(self._rollout), self._read)

    def advance(self, seen: RoundObservation) -> bool:
        """Make at most one transition; return whether its event has figures to add details to."""
        rollout = self._rollout
        _note_cautions(rollout, seen)
        machine.advance(rollout, seen)
        has_moved = rollout.state != self._before.state
        return has_moved and bool(rollout.events[-1].new or rollout.events[-1].caller)

    def finish(self, problem: str) -> list[Effect | Publish | traffic_plan.Mark]:
        """Return the effects in their order. `problem` is why the last round could not act."""
        rollout, before = self._rollout, self._before
        changes = _plan_changes(rollout, self._read)
        rollout.report = rollout.report._replace(problem=problem)
        if not changes:
            traffic_plan.note_applied(rollout, self._read.instances)
        must_store = rollout != before or evidence.position(rollout) != self._counted
        if self.is_idle and changes and before.marks.takeover and not rollout.marks.takeover:
            # The rollout keeps its driver until the rule of an ended takeover is gone.
            must_store = False
        effects: list[Effect | Publish | traffic_plan.Mark] = []
        if must_store or changes:
            effects.append(Effect.STORE if must_store else Effect.CONFIRM)
        if rollout.is_decided and not before.is_decided:
            effects.append(Effect.AUDIT_VERDICT)
        effects += [*changes, Effect.NOTIFY]
        if rollout.marks.is_tidy and (must_store or not self.is_idle):
            effects.append(Effect.COMPACT)
        if self.is_idle and not changes:
            effects.append(Effect.REST)
        return effects


def _note_dubbo_ports(rollout: Rollout, read: RoundInput) -> None:
    new, old = (
        any(is_of_dubbo(instance.metadata) for instance in side) if side else None
        for side in traffic_plan.sides_of(rollout, read.instances)
    )
    found = {
        DOUBTFUL_PORTS: read.doubtful_ports,
        "no-provider": rollout.plan.to if old and new is False else "",
    }
    kept = {kind: caution for kind, caution in rollout.report.cautions.items() if kind not in found}
    added = {kind: detail for kind, detail in found.items() if detail}
    rollout.report = rollout.report._replace(cautions=kept | added)


def _note_cautions(rollout: Rollout, seen: RoundObservation) -> None:
    if any(interval.whole for interval in seen.counts or ()):
        rollout.caution("apportioned")
    if seen.caller_caution:
        rollout.caution(seen.caller_caution)


def _plan_changes(rollout: Rollout, read: RoundInput) -> list[Publish | traffic_plan.Mark]:
    """Record in the rollout what it is about to mark; return the changes, in order."""
    changes: list[Publish | traffic_plan.Mark] = [*traffic_plan.plan_marks(rollout, read.instances)]
    route = DocumentName.of_rollout(rollout.service).item
    for name, (_, newest), version in (
        (route, read.route, _route(rollout, read)),
        (rollout.plan.config, read.config, _trial(rollout, read)),
    ):
        if version is not None:
            changes.insert(0, Publish(name, version, 0 if newest is None else newest.version))
    return changes


def _route(rollout: Rollout, read: RoundInput) -> pb.ConfigVersion | None:
    present, newest = read.route
    is_steering = rollout.plan.to and not rollout.is_over
    is_taken_over = present is not None and not present.author.startswith(ROLLOUT_AUTHOR)
    if is_taken_over and (not is_steering or rollout.state == "proposed"):
        return None
    if rollout.state == "proposed":
        if present is None or not (rollout.hold or traffic_plan.has_hold(present)):
            return None
        rollout = copy(rollout)
        rollout.marks = rollout.marks._replace(takeover=rollout.hold)
    has_losers = bool(traffic_plan.losers(rollout, traffic_plan.sides_of(rollout, read.instances)))
    if not (content := traffic_plan.route_text(rollout, has_losers=has_losers).encode()):
        return None if present is None else pb.ConfigVersion(deleted=True)
    if present is not None and present is newest and present.content == content:
        return None
    return pb.ConfigVersion(type="yaml", content=content)


def _trial(rollout: Rollout, read: RoundInput) -> pb.ConfigVersion | None:
    present, newest = read.config
    if present is None or newest is None or rollout.is_over:
        return None
    traffic_plan.choose_cohort(rollout, read.instances)
    wanted = traffic_plan.plan_trial(rollout, present, newest, read.instances)
    if wanted is None:
        return None
    audience = None if wanted.audience is None else audience_to_wire(wanted.audience)
    return pb.ConfigVersion(restores=wanted.version, audience=audience)
