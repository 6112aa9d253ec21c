"""Finds the destinations at which a proxy cannot keep calls from a failing instance. Pure.

A proxy has one cluster for each lane and destination, and no call leaves its cluster. Envoy takes
`never-more-than` as a share of that cluster, and calls ejected instances again once all are
ejected. Other versions are not added to a cluster as a last resort, because its statistics stand
for one version: a rollout would count the old version's answers as successes of the new one.
"""

from __future__ import annotations

from collections.abc import Sequence

from ssgovern.capabilities.rules.checking.warnings import labels_text
from ssgovern.model import Instance
from ssgovern.sdk.calls.plans import Destination
from ssgovern.sdk.calls.refusal import CallRefusal
from ssgovern.sdk.calls.selection.balancing import Upstream
from ssgovern.sdk.calls.selection.routing import LaneMap
from ssgovern.sdk.rules.language.model import ALWAYS, BreakerRule, Labels, RuleSet


def unprotected(
    breaker: BreakerRule, service: str, rules: RuleSet, instances: Sequence[Instance]
) -> list[str]:
    """Name the destinations of a service that have too few instances for a proxy to eject one."""
    if breaker.level != "instance" or not breaker.never_more_than:
        return []
    wanted: list[Labels] = []
    for route in rules.routes:
        wanted += [side.to for side in route.split if side.weight] or [route.to]
    if all(rule.match != ALWAYS for rule in rules.routes):
        wanted.append(())
    lanes = LaneMap(service, [Upstream(instance, 0.0) for instance in instances], rules.lanes)
    ejects_any = breaker.never_more_than * sum(instance.available for instance in instances) >= 1
    found: dict[frozenset[str], str] = {}
    for lane in ("", *sorted(lanes.members)):
        for labels in wanted:
            members = lanes.candidates(lane, Destination(labels), ())
            if isinstance(members, CallRefusal):
                continue
            if len(members) == 1 or (ejects_any and len(members) * breaker.never_more_than < 1):
                name = labels_text(labels) if labels else service
                ids = frozenset(member.id for member in members)
                found.setdefault(ids, f"{name} (lane {lane})" if lane else name)
    return list(found.values())
