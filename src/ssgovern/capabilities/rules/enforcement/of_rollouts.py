"""Finds the routes that a rollout overrides. Pure."""

from __future__ import annotations

from collections.abc import Sequence

from ssgovern.sdk.rules.language.model import ALWAYS, RouteRule, RuleDocument, in_order


def overridden_routes(routes: Sequence[RuleDocument], steering: RuleDocument) -> set[str]:
    """Return the ids of the routes that get no call, because the rollout's document comes first.

    A rollout that takes over from a route leaves out the calls of the rules before that route.
    """
    steering_rules = {rule.id for rule in steering.rules}
    leaves_calls_out = any(rule.match != ALWAYS for rule in steering.rules)
    overridden: set[str] = set()
    is_after = False
    for rule in in_order([*routes, steering]):
        if rule.id in steering_rules:
            is_after = True
        elif is_after and isinstance(rule, RouteRule):
            leaves_calls_out &= rule.match != ALWAYS or rule.until_s is not None
            if not leaves_calls_out:
                overridden.add(rule.id)
    return overridden
