"""The reference implementation of rules, written for clarity rather than speed.

It decides what the rules do with a request. The `explain` command prints these decisions, and
property tests check the SDK's fast implementation against them. The decisions depend only on the
rules, the request and the instances. They ignore counters, breaker states and load, which differ in
each running process.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from ipaddress import ip_network

from ssgovern.model.instance import Instance, for_http
from ssgovern.sdk.rules.language import matching
from ssgovern.sdk.rules.language.model import (
    BreakerRule,
    CallRule,
    Key,
    Labels,
    LaneEntrance,
    LaneRule,
    LimitRule,
    Match,
    Patterns,
    RouteRule,
    Rule,
    RuleSet,
    SplitSide,
    SwitchRule,
)
from ssgovern.sdk.rules.language.paused import with_paused
from ssgovern.sdk.rules.language.request import PlainRequest, RequestFacts


def fits_pattern(pattern: str, value: str | None) -> bool:
    """Whether a value fits one pattern that is not negated."""
    if value is None:
        return False
    if pattern.startswith("~"):
        is_short = len(value) <= matching.REGEX_INPUT_CHARS_MAX
        return is_short and re.fullmatch(pattern[1:], value, re.ASCII) is not None
    if bounds := matching.RANGE.fullmatch(pattern):
        is_number = re.fullmatch("[0-9]{1,18}", value) is not None
        return is_number and int(bounds[1]) <= int(value) <= int(bounds[2])
    if pattern.endswith("*"):
        return value.startswith(pattern[:-1])
    if pattern.startswith("*"):
        return value.endswith(pattern[1:])
    return value == pattern


def fits_path(pattern: str, path: str | None) -> bool:
    """Whether a path fits one pattern that is not negated, which may be a template."""
    if path is None or not matching.is_template(pattern):
        return fits_pattern(pattern, path)
    return re.fullmatch(matching.template_expression(pattern), path) is not None


def fits(
    patterns: Patterns,
    value: str | None,
    fits_one: Callable[[str, str | None], bool] = fits_pattern,
) -> bool:
    """Whether a value fits no negated pattern, and fits a plain pattern if there are any."""
    wanted = [pattern for pattern in patterns if not pattern.startswith("!")]
    if any(fits_one(pattern[1:], value) for pattern in patterns if pattern.startswith("!")):
        return False
    return not wanted or any(fits_one(pattern, value) for pattern in wanted)


def has_labels(wanted: Labels, labels: Mapping[str, str]) -> bool:
    """Whether labels meet all conditions."""
    return all(fits(patterns, labels.get(name)) for name, patterns in wanted)


def holds(match: Match, request: RequestFacts) -> bool:
    """Whether a request meets all conditions of a match."""
    address = matching.parse_address(request.ip)
    return (
        fits(match.caller, request.caller or None)
        and has_labels(match.caller_labels, request.caller_labels)
        and fits(match.method, request.method or None)
        and fits(match.path, request.path or None, fits_path)
        and fits(match.rpc, request.rpc or None)
        and fits(match.lane, request.lane or None)
        and all(fits(patterns, request.header(name)) for name, patterns in match.headers)
        and all(fits(patterns, request.query(name)) for name, patterns in match.query)
        and all(fits(patterns, request.cookie(name)) for name, patterns in match.cookies)
        and has_labels(match.keys, request.keys)
        and (
            not match.ip or any(address and address in ip_network(network) for network in match.ip)
        )
        and (not match.any or any(holds(alternative, request) for alternative in match.any))
        and (match.not_ is None or not holds(match.not_, request))
    )


@dataclass(frozen=True, slots=True, kw_only=True)
class RouteBranch:
    """One destination of a route: its share of the calls, and the instances that receive them."""

    share: float
    to: Labels
    instances: tuple[Instance, ...]
    """Empty if these calls fail."""
    is_widened: bool = False
    """Whether no instance matches `to`, so that the route uses all instances that it may reach."""


@dataclass(frozen=True, slots=True, kw_only=True)
class RuleDecision:
    """The rules that apply to one request, and the instances that it may reach."""

    lane: str
    entered: LaneRule | None
    """The lane into which this caller puts the request, or None if it assigns none."""
    may_enter: tuple[tuple[LaneRule, float], ...]
    """The other lanes into which the request may be put at random, each with its share."""
    switch: SwitchRule | None
    caller_limits: tuple[LimitRule, ...]
    breakers: Mapping[str, BreakerRule]
    """The matching breaker rule for each level: `instance`, `method` or `service`."""
    scope: str
    """The set of instances among which the route chooses: `lane`, `baseline` or `all`."""
    in_scope: tuple[Instance, ...]
    """The available instances in `scope`.

    If the service has no available instance, this holds the unhealthy ones instead.
    """
    route: RouteRule | None
    ways: tuple[RouteBranch, ...]
    """The possible destinations; several if a split is decided at random."""
    call: CallRule | None
    callee_limits: tuple[LimitRule, ...]


def decide(
    rules: RuleSet, service: str, request: PlainRequest, instances: Sequence[Instance]
) -> RuleDecision:
    """Work out which rules apply to a call of `service`, and which instances it may reach.

    The rules are considered in the order in which the caller and the callee apply them.
    """
    rules = replace(rules, lanes=tuple(with_paused(rules.lanes, instances)))
    entered, may_enter = _enter(rules, request, request.caller)
    if entered is not None:
        request = replace(request, lane=entered.name)
    at_callee, _ = _enter(rules, request, service)
    received = request if at_callee is None else replace(request, lane=at_callee.name)
    speaking = instances if request.rpc else for_http(instances)
    scope, in_scope = _scope(rules, request.lane, speaking)
    route = _first(rules.routes, request)
    breakers = {
        level: _first([breaker for breaker in rules.breakers if breaker.level == level], request)
        for level in ("service", "method", "instance")
    }
    return RuleDecision(
        lane=request.lane,
        entered=entered,
        may_enter=may_enter,
        switch=_first(rules.switches, request),
        caller_limits=_limits(rules, "caller", request),
        breakers={level: rule for level, rule in breakers.items() if rule is not None},
        scope=scope,
        in_scope=in_scope,
        route=route,
        ways=_ways(route or RouteRule(), request, in_scope),
        call=_first(rules.calls, request),
        callee_limits=_limits(rules, "callee", received),
    )


def _first[R: Rule](rules: Sequence[R], request: RequestFacts) -> R | None:
    return next((rule for rule in rules if holds(rule.match, request)), None)


def _limits(rules: RuleSet, at: str, request: RequestFacts) -> tuple[LimitRule, ...]:
    return tuple(rule for rule in rules.limits if rule.at == at and holds(rule.match, request))


def _value_of(key: Key, request: RequestFacts) -> str | None:
    return matching.compile_key(key)(request) if key else None


def _enter(
    rules: RuleSet, request: RequestFacts, at: str
) -> tuple[LaneRule | None, tuple[tuple[LaneRule, float], ...]]:
    by_chance: list[tuple[LaneRule, float]] = []
    for lane in () if request.lane else rules.lanes:
        for entrance in lane.enter:
            chance = _chance(lane, entrance, request, at)
            if chance == 1:
                return lane, tuple(by_chance)
            if chance:
                by_chance.append((lane, chance))
    return None, tuple(by_chance)


def _chance(lane: LaneRule, entrance: LaneEntrance, request: RequestFacts, at: str) -> float:
    if not (fits(entrance.at, at or None) and holds(entrance.match, request)):
        return 0.0
    if value := _value_of(entrance.sticky, request):
        return float(matching.sticky_point(value, lane.name) < entrance.share)
    return entrance.share


def _scope(
    rules: RuleSet, name: str, instances: Sequence[Instance]
) -> tuple[str, tuple[Instance, ...]]:
    lane = next((rule for rule in rules.lanes if rule.name == name), None)

    def is_member(labels: Mapping[str, str]) -> bool:
        return labels.get("lane") == name if lane is None else has_labels(lane.members, labels)

    def is_baseline(labels: Mapping[str, str]) -> bool:
        in_lanes = (has_labels(rule.members, labels) for rule in rules.lanes)
        return not labels.get("lane") and not any(in_lanes)

    tests: dict[str, Callable[[Mapping[str, str]], bool]]
    tests = {"lane": is_member, "baseline": is_baseline, "all": matching.always}
    available = [instance for instance in instances if instance.available]
    if lane is not None and lane.otherwise == "fail":
        return "lane", tuple(
            instance for instance in available if is_member(matching.labels_of(instance))
        )
    usable = available or [
        instance for instance in instances if replace(instance, healthy=True).available
    ]
    for scope in ("lane", "baseline", "all") if name else ("baseline", "all"):
        if found := tuple(
            instance for instance in usable if tests[scope](matching.labels_of(instance))
        ):
            return scope, found
    return "all", ()


def _ways(
    route: RouteRule, request: RequestFacts, scope: tuple[Instance, ...]
) -> tuple[RouteBranch, ...]:
    portions = route.split or (SplitSide(to=route.to, weight=1),)
    if value := _value_of(route.sticky, request):
        portions = (portions[matching.portion_at(portions, matching.sticky_point(value))],)
    total = sum(side.weight for side in portions)
    return tuple(_way(route, side, side.weight / total, scope) for side in portions if side.weight)


def _way(
    route: RouteRule, portion: SplitSide, share: float, scope: tuple[Instance, ...]
) -> RouteBranch:
    chosen = tuple(
        instance for instance in scope if has_labels(portion.to, matching.labels_of(instance))
    )
    if route.otherwise == "fail":
        return RouteBranch(
            share=share,
            to=portion.to,
            instances=tuple(instance for instance in chosen if instance.available),
        )
    return RouteBranch(share=share, to=portion.to, instances=chosen or scope, is_widened=not chosen)
