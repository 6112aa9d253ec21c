"""Derives from a rollout's state the route rule, the marks on instances, and the trial. No I/O.

The driver compares these with what is stored in every round, so an interrupted change is completed
by whichever driver comes next.

Invariants: a mark is recorded in the rollout before it is set, so none is forgotten. A version's
instances are disabled only while another version has a healthy one.
"""

from __future__ import annotations

import json
import math
import re
from collections.abc import Sequence
from datetime import UTC, datetime
from typing import NamedTuple

from ssgovern import limits as core_limits
from ssgovern.capabilities.rollouts import limits
from ssgovern.capabilities.rollouts.model import PROMOTED, ROLLED_BACK, Rollout
from ssgovern.capabilities.rollouts.steps import ALL
from ssgovern.capabilities.rules.checking.overlap import KEEPING_OUT
from ssgovern.capabilities.rules.store import ROLLOUT_AUTHOR
from ssgovern.model import Instance, Status
from ssgovern.model.copies import site_of
from ssgovern.model.instance import is_of_dubbo
from ssgovern.sdk.configuration.values import Audience, ConfigVersion
from ssgovern.sdk.rules.language.items import BROWSER_STEP, ROLLOUT_ORDER
from ssgovern.sdk.rules.language.matching import is_literal

_ACCEPTED = "accepted version"
_WEIGHED_PERCENT_MAX = 99.0
"""Old instances keep their weights, so that callers can fall back to them without a driver."""


def author_of(rollout: Rollout) -> str:
    """Return the author of the versions that a rollout publishes."""
    return f"{ROLLOUT_AUTHOR}{rollout.number} of {rollout.service}"


# --- instances -----------------------------------------------------------------------------


class Sides(NamedTuple):
    """The instances that could serve, were it not for the rollout's own marks."""

    new: list[Instance]
    old: list[Instance]


def takes_part(instance: Instance) -> bool:
    """Whether an instance is neither in a lane nor a copy from another site.

    It must have passed `LaneLabels`.
    """
    return not instance.metadata.get("lane") and not site_of(instance)


def serving(rollout: Rollout, instances: Sequence[Instance]) -> list[Instance]:
    """Return the healthy instances that take part, disregarding the rollout's own marks."""
    return [
        instance
        for instance in instances
        if instance.status is Status.UP
        and instance.healthy
        and (instance.enabled or instance.id in rollout.marks.disabled)
        and (instance.weight > 0 or instance.id in rollout.marks.weights)
        and takes_part(instance)
    ]


def item_readers(instances: Sequence[Instance]) -> list[Instance]:
    """Return one instance of each process: its Dubbo port only if there are no other ports."""
    return [instance for instance in instances if not is_of_dubbo(instance.metadata)] or [
        *instances
    ]


def sides_of(rollout: Rollout, instances: Sequence[Instance]) -> Sides:
    """Divide the serving instances between the new and the old version."""
    found = serving(rollout, instances)
    if rollout.plan.config:
        found = item_readers(found)
        new = [
            instance
            for instance in found
            if rollout.percent == ALL or instance.id in rollout.marks.cohort
        ]
        return Sides(new, [instance for instance in found if instance not in new])
    return Sides(
        [instance for instance in found if instance.version == rollout.plan.to],
        [instance for instance in found if instance.version in rollout.fleet.old_versions],
    )


def note_old_versions(rollout: Rollout, instances: Sequence[Instance]) -> None:
    """Record the versions that are listed, in a rollout that began without a healthy old one."""
    listed = {instance.version for instance in instances if takes_part(instance)}
    old = {*rollout.fleet.old_versions} | (listed - {rollout.plan.to, *rollout.marks.kept_out})
    rollout.fleet = rollout.fleet._replace(old_versions=sorted(old))


def losers(rollout: Rollout, sides: Sides) -> list[Instance]:
    """Return the instances that still need the rule of a decided rollout to keep calls away."""
    if rollout.plan.config or rollout.marks.is_tidy:
        return []
    return sides.old if rollout.state in PROMOTED else sides.new


def note_applied(rollout: Rollout, instances: Sequence[Instance]) -> None:
    """Record that the route, the marks and the trial are as the state calls for."""
    is_tidy = rollout.is_over and not losers(rollout, sides_of(rollout, instances))
    rollout.marks = rollout.marks._replace(admitted=[], is_tidy=rollout.marks.is_tidy or is_tidy)


class Mark(NamedTuple):
    """A change of one instance."""

    instance: Instance
    enabled: bool | None = None
    weight: float | None = None


def plan_marks(rollout: Rollout, instances: Sequence[Instance]) -> list[Mark]:
    """Record the marks that the state calls for; return the changes, those that add traffic first.

    Marks reach the callers that obey no rules.
    """
    sides = sides_of(rollout, instances)
    marks = _plan_switches(rollout, instances, sides)
    if rollout.state != "proposed":
        marks += _plan_weights(rollout, instances, sides)
    return sorted(marks, key=lambda mark: mark.enabled is False)


def _plan_switches(rollout: Rollout, instances: Sequence[Instance], sides: Sides) -> list[Mark]:
    is_enabled = _switches_of_sides(rollout, sides) | _switches_of_others(rollout, instances)
    before, disabled, marks = rollout.marks.disabled, {}, []
    for instance in instances:
        if instance.enabled and is_enabled.get(instance.id) is False:
            disabled[instance.id] = instance.version
            marks.append(Mark(instance, enabled=False))
        elif not instance.enabled and instance.id in before:
            disabled[instance.id] = before[instance.id]
            is_replaced = instance.version != before[instance.id]
            if is_enabled.get(instance.id, is_replaced or not takes_part(instance)):
                marks.append(Mark(instance, enabled=True))
            else:
                disabled[instance.id] = instance.version
    rollout.marks = rollout.marks._replace(disabled=disabled)
    return marks


def _switches_of_sides(rollout: Rollout, sides: Sides) -> dict[str, bool]:
    """Return the instances of both versions that must be enabled or disabled now."""
    state = rollout.state
    # In a rollout of configuration, a mark is that of an earlier rollout's loser.
    if rollout.plan.config or rollout.marks.is_tidy or state == "proposed":
        return {}
    off, on = (sides.old, sides.new) if state in PROMOTED else (sides.new, sides.old)
    if not on or (state not in PROMOTED and (rollout.percent or state == "held")):
        off, on = [], [*on, *off]
    off = off if state in ("withdrawn", "reverting", "retiring") else []
    return {instance.id: True for instance in on} | {instance.id: False for instance in off}


def _switches_of_others(rollout: Rollout, instances: Sequence[Instance]) -> dict[str, bool]:
    """Return the same for the versions that are kept out or have just been admitted."""
    admitted, kept_out = rollout.marks.admitted, rollout.marks.kept_out
    healthy = {instance.version for instance in serving(rollout, instances)}
    # As a last resort, the version that served before is better than one that was rolled back.
    resort = healthy.intersection(rollout.fleet.old_versions) or {*kept_out}
    needed = resort if healthy.issubset(kept_out) else set()
    switches = dict.fromkeys(admitted, True) | {version: version in needed for version in kept_out}
    # An instance is disabled before it is healthy, so that no caller finds it in between.
    known = (
        instance for instance in instances if takes_part(instance) and instance.version in switches
    )
    return {instance.id: switches[instance.version] for instance in known}


def _plan_weights(rollout: Rollout, instances: Sequence[Instance], sides: Sides) -> list[Mark]:
    is_weighing = rollout.plan.by == "weights" and sides.old and rollout.state != "held"
    # A loser keeps its weight of 0 until it is disabled.
    is_weighing = is_weighing and rollout.state not in (*PROMOTED, "rolled-back")
    weighed = {instance.id for instance in sides.new} if is_weighing else set()
    percent = min(rollout.percent, _WEIGHED_PERCENT_MAX)
    total = sum(instance.weight for instance in sides.old) * percent / (ALL - percent)
    weight = min(round(total / (len(weighed) or 1), 2), core_limits.WEIGHT_MAX)
    before, weights, marks = rollout.marks.weights, {}, []
    for instance in instances:
        own = before.get(instance.id, instance.weight)
        wanted = weight if instance.id in weighed else own
        if instance.id in weighed or instance.weight != own:
            weights[instance.id] = own
        if instance.weight != wanted:
            marks.append(Mark(instance, weight=wanted))
    rollout.marks = rollout.marks._replace(weights=weights)
    return marks


# --- the route -----------------------------------------------------------------------------


def route_text(rollout: Rollout, *, has_losers: bool = True) -> str:
    """Return the route document that a rollout needs now; empty if it needs none.

    The new version's share ends by itself at `until`, and the next rule selects the old version.
    """
    rules = _rules(rollout, has_losers=has_losers)
    place: dict[str, object] = {"order": ROLLOUT_ORDER}
    if taken := rollout.marks.takeover:
        rules, place = rules or [{"name": "every version"}], {"order": taken.order}
        if taken.earlier:
            place["match"] = {"not": {"any": taken.earlier}}
    if not rules:
        return ""
    lines = [
        f"# Rollout {rollout.number} writes this document. Steer it with `ss-govern rollout`.",
        *("kind: route", f"service: {_quoted(rollout.service)}", "part: rollout", "rules:"),
    ]
    for rule in rules:
        fields = (rule | place).items()
        lines += [
            f"{' ' if n else '-'} {name}: {_quoted(value)}"
            for n, (name, value) in enumerate(fields)
        ]
    return "\n".join(lines) + "\n"


def has_hold(route: ConfigVersion) -> bool:
    """Whether a version of the rollout's document holds back new versions."""
    return _quoted(_ACCEPTED).encode() in (route.content or b"")


def _rules(rollout: Rollout, *, has_losers: bool) -> list[dict[str, object]]:
    def but(*versions: str) -> list[str]:
        return [
            f"!{_pattern(version)}"
            for version in dict.fromkeys((*versions, *rollout.marks.kept_out))
            if version
        ]

    to, olds = "" if rollout.state == "proposed" else rollout.plan.to, rollout.fleet.old_versions
    if (hold := rollout.hold) and not hold.yielded_ms and all(hold.holds):
        return [{"name": _ACCEPTED, "to": {"version": [*map(_pattern, hold.holds)]}}]
    if rollout.state in ROLLED_BACK and to and not rollout.marks.is_tidy:
        return [{"name": "not the new version", "to": {"version": but(to)}}]
    if not (to and olds) or (rollout.is_over and not has_losers):
        return [{"name": KEEPING_OUT, "to": {"version": but()}}] if but() else []
    if rollout.state in PROMOTED:
        # Exclude the loser, so that a third version gets traffic while the rule lasts.
        return [{"name": "not the old version", "to": {"version": ["*", *but(*olds)]}}]
    # Instances without a version can be selected only as those that are not new.
    old = but(to) if "" in olds else [_pattern(old_version) for old_version in olds]
    rules: list[dict[str, object]] = [{"name": "old version", "to": {"version": old}}]
    # A version that serves alone has passed nothing, so the old one gets the calls if it returns.
    if rollout.percent and not rollout.is_alone:
        rules.insert(0, {"name": "new version", **_share(rollout, [_pattern(to)], old)})
    return rules


def _share(rollout: Rollout, new: list[str], old: list[str]) -> dict[str, object]:
    until = datetime.fromtimestamp(rollout.running.until_ms // 1000, UTC).isoformat()
    if rollout.percent == ALL:
        return {"until": until, "to": {"version": new}}
    parts = round(100 * rollout.percent)
    unit = math.gcd(parts, 100)
    split = [
        {"to": {"version": old}, "weight": (10_000 - parts) // unit},
        {"to": {"version": new}, "weight": parts // unit},
    ]
    # The other end of the split selects other sticky users, in case one of them caused the strike.
    found: dict[str, object] = {"until": until, "split": split[::-1] if rollout.strikes else split}
    if rollout.sticky:
        found["sticky"] = rollout.sticky
    elif rollout.plan.cookie:
        found["note"] = f"{BROWSER_STEP}{rollout.shifted_ms}"
    return found


def _pattern(version: str) -> str:
    if is_literal(version):
        return version
    return "~" + re.sub(r"[\\^$.|?*+()\[\]{}]", r"\\\g<0>", version)


def _quoted(value: object) -> str:
    return json.dumps(value, ensure_ascii=False)


# --- the trial -----------------------------------------------------------------------------


def choose_cohort(rollout: Rollout, instances: Sequence[Instance]) -> None:
    """Choose the instances that try an item's version. A wider step keeps the earlier ones."""
    if not 0 < rollout.percent < ALL:
        rollout.marks = rollout.marks._replace(cohort=[])
    if rollout.state != "shifting" or rollout.percent == ALL:
        return
    found = [instance for instance in item_readers(serving(rollout, instances)) if instance.enabled]
    # Programs that read the item through another registry's port are known only by their host.
    by_host = len({instance.host for instance in found}) > 1
    units: dict[str, list[str]] = {}
    for instance in found:
        units.setdefault(instance.host if by_host else instance.id, []).append(instance.id)
    cohort, ordered = [*rollout.marks.cohort], sorted(units, reverse=bool(rollout.strikes))
    ordered.sort(key=lambda unit: not {*units[unit]} & {*cohort})
    wanted = min(math.ceil(rollout.percent * rollout.fleet.old_instances / ALL), len(found) - 1)
    for unit in ordered[:-1]:
        added = [instance_id for instance_id in units[unit] if instance_id not in cohort]
        is_full = len(cohort) + len(added) > limits.ROLLOUT_COHORT_MAX
        if len(cohort) < wanted and not is_full:
            cohort += added
    rollout.marks = rollout.marks._replace(cohort=cohort)
    rollout.phase = rollout.running._replace(needed=len(cohort))


class Restore(NamedTuple):
    """Publish an earlier version of the item again."""

    version: int
    audience: Audience | None = None


def is_foreign(rollout: Rollout, newest: ConfigVersion) -> bool:
    """Whether somebody else has changed the item since the rollout began."""
    return newest.version != rollout.setup.new_config and newest.author != author_of(rollout)


def plan_trial(
    rollout: Rollout, present: ConfigVersion, newest: ConfigVersion, instances: Sequence[Instance]
) -> Restore | None:
    """Return the next version that the item needs, or None if it has the right ones."""
    old, new = rollout.setup.old_config, rollout.setup.new_config
    is_new = present.author == author_of(rollout) and present.restores == new
    if is_new:
        return None if rollout.percent == ALL else Restore(old)
    if is_foreign(rollout, newest):
        return None
    if rollout.percent == ALL:
        return Restore(new)
    if not rollout.marks.cohort:
        is_untouched = newest.version == new and rollout.state not in ROLLED_BACK
        return None if is_untouched or newest.audience is None else Restore(old)
    members = [instance for instance in instances if instance.id in rollout.marks.cohort]
    shared = {
        instance.host
        for instance in item_readers(instances)
        if instance.id not in rollout.marks.cohort
    }
    names = {member.address for member in members} | ({member.host for member in members} - shared)
    # A member that restarts must find the same version again.
    is_kept = newest.audience is not None and newest.author == author_of(rollout)
    if not names or (is_kept and newest.audience and names <= {*newest.audience.names}):
        return None
    return Restore(new, Audience(names=tuple(sorted(names))))
