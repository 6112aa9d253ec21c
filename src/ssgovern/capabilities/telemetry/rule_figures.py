"""Joins a service's rules with their counts, and Sentinel's resources with possible rules. Pure.

Sentinel does not name the rule that blocked a call. A rule therefore gets the counts of the
resource under which Sentinel receives it, which it shares with that resource's other rules.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import NamedTuple

from ssgovern.capabilities.rules.java import gateway, sentinel
from ssgovern.capabilities.telemetry.rule_counts import (
    INBOUND,
    OTHER_RESOURCES,
    RuleCounts,
    RulePoint,
    by_step,
    summed,
)
from ssgovern.sdk.rules.language import model
from ssgovern.sdk.rules.language.items import DocumentName
from ssgovern.sdk.rules.language.matching import compile_patterns, is_literal

_COUNTED = model.SwitchRule, model.LimitRule, model.BreakerRule
_FEIGN = re.compile(r"([A-Z]+):https?://([\w.-]+)(/[^*]*)")
_GRPC = re.compile(r"[\w.]+/\w+")
_NAME = re.compile(r"[\w.-]+")


class RuleFigures(NamedTuple):
    """A limit, breaker or switch, and the counts that belong to it."""

    id: str
    counts: list[RuleCounts]
    is_gone: bool = False
    """Whether the rule has been deleted or renamed since it was counted."""

    @property
    def points(self) -> list[RulePoint]:
        """The counts of all sources, in the order of time."""
        return by_step(point for counts in self.counts for point in counts.points)

    @property
    def total(self) -> RulePoint:
        """The sum of all counts."""
        return summed(counts.total for counts in self.counts)

    @property
    def resources(self) -> list[str]:
        """The resources whose counts stand in for the rule's."""
        return sorted({counts.resource for counts in self.counts} - {""})


class RuleOffer(NamedTuple):
    """A new rule that Sentinel would apply to a resource."""

    kind: str
    service: str
    suffix: str
    """The end of the name of the item that the application must read."""
    fields: Mapping[str, str]
    """The first texts of the console's form."""


def resources_of(
    service: str, documents: Iterable[model.RuleDocument], now_s: float
) -> dict[str, set[str]]:
    """Return the resources under which Sentinel receives each rule that is in force, by its id."""
    rules, found = model.RuleSet.of(documents, now_s), dict[str, set[str]]()
    for rule, translated, _ in sentinel.expressions(rules):
        if translated is not None:
            resource = str(translated.fields.get("resource", INBOUND))
            found[rule.id] = {resource if resource != "-" or _is_at_callee(rule) else service}
    for rule, routed, _ in (*gateway.of_gateway(rules), *gateway.of_route(service, rules)):
        if routed is not None:
            found.setdefault(rule.id, set()).add(str(routed.flow["resource"]))
    return found


def figures_of(
    service: str,
    documents: Sequence[model.RuleDocument],
    counts: Sequence[RuleCounts],
    now_s: float,
) -> list[RuleFigures]:
    """Return the figures of a service's rules, and then those of rules that no longer exist."""
    resources = resources_of(service, documents, now_s)
    by_rule: dict[str, list[RuleCounts]] = {}
    by_resource: dict[str, list[RuleCounts]] = {}
    for rule_counts in counts:
        if rule_counts.resource:
            by_resource.setdefault(rule_counts.resource, []).append(rule_counts)
        elif rule_counts.service == service:
            by_rule.setdefault(rule_counts.rule, []).append(rule_counts)
    found = []
    for rule in (counted for counted in model.in_order(documents) if isinstance(counted, _COUNTED)):
        shared = (
            rule_counts
            for name in sorted(resources.get(rule.id, ()))
            for rule_counts in by_resource.get(name, ())
            if _is_applied_by(rule, service, rule_counts)
        )
        found.append(RuleFigures(rule.id, [*by_rule.pop(rule.id, ()), *shared]))
    return found + [RuleFigures(id_, some, is_gone=True) for id_, some in by_rule.items()]


def _is_at_callee(rule: model.Rule) -> bool:
    return isinstance(rule, model.LimitRule) and rule.at == "callee"


def _is_applied_by(rule: model.Rule, service: str, counts: RuleCounts) -> bool:
    if _is_at_callee(rule):
        return counts.counted_by == service
    if isinstance(rule, model.LimitRule) and rule.at == "gateway":
        return counts.resource_type == "gateway"
    return not rule.match.caller or compile_patterns(rule.match.caller)(counts.counted_by)


def offers_for(counts: RuleCounts) -> Iterator[RuleOffer]:
    """Yield the limit and the breaker that Sentinel would apply to a resource, where it can."""
    name, kind, own = counts.resource, counts.resource_type, counts.counted_by
    rate, dubbo = {"rate": "100/s"}, sentinel.DUBBO_RESOURCE.fullmatch(name)
    # The form would split a path at its commas, but keeps a name whole.
    is_plain = is_literal(name) and "," not in name and name != OTHER_RESOURCES
    feign = _FEIGN.fullmatch(name) if is_plain else None
    if name == INBOUND:
        yield RuleOffer("limit", own, "-system-rules", {"name": "all requests", **rate})
    elif kind == "web" and name.startswith("/") and is_plain:
        yield RuleOffer("limit", own, "-flow-rules", {"name": name, "path": name, **rate})
    elif (kind == "rpc" and dubbo) or _GRPC.fullmatch(name):
        rpc = f"{dubbo[1]}/{dubbo[2] or '*'}" if dubbo else name
        yield RuleOffer("limit", own, "-flow-rules", {"name": name, "rpc": rpc, **rate})
    elif kind == "gateway" and counts.at == "caller":
        at = {"name": f"at {own}", "at": "caller", "caller": own}
        yield RuleOffer("limit", counts.service, gateway.FLOWS, at | rate)
    elif feign or (not kind and _NAME.fullmatch(name)):
        service, call = counts.service if feign else name, {"name": f"from {own}", "caller": own}
        if feign:
            call |= {"name": name, "method": feign[1], "path": feign[3]}
        if DocumentName.from_item(DocumentName(service, "limit").item):
            yield RuleOffer("limit", service, "-flow-rules", call | {"at": "caller"} | rate)
            opens = {"opens": "method" if feign else "service", "pause": "10s", "longest": "10s"}
            yield RuleOffer("breaker", service, "-degrade-rules", call | opens)
