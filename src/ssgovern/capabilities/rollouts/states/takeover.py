"""A rollout in the place of a team's own route to a version, and the hold that follows it. No I/O.

The team's document is never changed. The rollout's rules go just before the team's rule, and leave
out the calls that the team's earlier rules match.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterable, Sequence
from typing import NamedTuple

from ssgovern.capabilities.rollouts import limits
from ssgovern.capabilities.rollouts.model import Rollout, Takeover
from ssgovern.capabilities.rules.store import StoredDocument
from ssgovern.model import Instance
from ssgovern.sdk.rules.language.items import ROLLOUT_ORDER
from ssgovern.sdk.rules.language.matching import compile_labels
from ssgovern.sdk.rules.language.model import ALWAYS, Labels, RouteRule, RuleSet
from ssgovern.sdk.rules.language.parsing import as_written

_LEFT_MIN = 2 / 3
"""The hold yields when no more than this share of the winner's instances is left."""


class TeamRoute(NamedTuple):
    """A team's rule that sends all remaining calls to certain versions."""

    rule: RouteRule
    earlier: list[object]
    """The matches of the team's rules that the rollout's would overtake, as they were written."""

    @property
    def digest(self) -> str:
        """Changes when the team routes otherwise, and not when it applies its file again."""
        sides = [(side.to, side.weight) for side in self.rule.split]
        return hashlib.sha256(ascii((self.rule.to, sides)).encode()).hexdigest()[:16]

    def selects(self, version: str) -> bool:
        """Whether the rule gives calls to a version."""
        labels = {"version": version} if version else {}
        return any(compile_labels(selector)(labels) for selector in _selectors(self.rule))


def team_route(stored: Iterable[StoredDocument], now_ms: int) -> TeamRoute | None:
    """Find the rule to take over. One that does more than choose versions is left alone."""
    own = {document.name.title: document for document in stored if not document.is_of_rollout}
    rules = RuleSet.of(
        filter(None, (document.document for document in own.values())), now_ms / 1000
    ).routes
    rule = next(
        (
            route_rule
            for route_rule in rules
            if route_rule.match == ALWAYS and route_rule.until_s is None
        ),
        None,
    )
    if rule is None or abs(rule.order) > ROLLOUT_ORDER or rule.mirror or rule.fault:
        return None
    if any([name for name, _ in selector] != ["version"] for selector in _selectors(rule)):
        return None
    earlier = [
        as_written(own[route_rule.document].version.compiled)["rules"][route_rule.position - 1].get(
            "match"
        )
        for route_rule in rules[: rules.index(rule)]
        if route_rule.order >= rule.order - 1
    ]
    return TeamRoute(rule, earlier) if all(earlier) else None


def _selectors(rule: RouteRule) -> list[Labels]:
    return [side.to for side in rule.split if side.weight] or [rule.to]


def follow(rollout: Rollout, route: TeamRoute | None) -> None:
    """Keep the rollout before the team's rule. A hold ends when the team changes that rule."""
    taken = rollout.marks.takeover if route else None
    if route and (taken is None or taken.digest != route.digest):
        is_steering = rollout.plan.to and not rollout.is_decided
        taken = Takeover(digest=route.digest) if is_steering else None
    if route and taken:
        rule = {"rule": route.rule.id, "sticky": route.rule.sticky, "order": route.rule.order - 1}
        taken = taken.model_copy(update={**rule, "earlier": route.earlier})
    rollout.marks = rollout.marks._replace(takeover=taken)


def watch_hold(rollout: Rollout, serving: Sequence[Instance], now_ms: int) -> None:
    """Let the hold yield while another version replaces the winner's instances."""
    if rollout.hold is None:
        return
    marks, hold = rollout.marks, rollout.hold.model_copy()
    winners = sum(instance.version in hold.holds for instance in serving)
    others = {instance.version for instance in serving if instance.enabled} - {
        *hold.holds,
        *marks.kept_out,
    }
    if winners or not marks.is_tidy:
        others -= {*rollout.fleet.old_versions}
    _count_winners(hold, winners, now_ms)
    is_settled = not hold.instances or 0 < hold.fewer_since_ms <= now_ms - limits.ROLLOUT_HOLD_MS
    if is_settled and others and not winners:
        hold = hold.holding(sorted(others))
    elif others and winners <= _LEFT_MIN * hold.instances:
        hold.yielded_ms = hold.yielded_ms or now_ms
    else:
        hold.yielded_ms, hold.is_told = 0, False
        if is_settled and winners:
            hold.instances, hold.fewer_since_ms = winners, 0
    rollout.marks = marks._replace(takeover=hold)


def _count_winners(hold: Takeover, winners: int, now_ms: int) -> None:
    """Follow the winner's size. A restart without a gap adds an instance only for a short time."""
    hold.fewer_since_ms = (hold.fewer_since_ms or now_ms) if winners < hold.instances else 0
    hold.more_since_ms = (hold.more_since_ms or now_ms) if winners > hold.instances else 0
    if not hold.instances or 0 < hold.more_since_ms <= now_ms - limits.ROLLOUT_SURPLUS_MS:
        hold.instances, hold.more_since_ms = winners, 0
