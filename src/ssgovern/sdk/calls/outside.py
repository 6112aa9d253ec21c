"""Adapts rules to a callee that has no instances: an outside host, or a guarded block.

Pure. No process of ours runs at the other end, so the caller enforces every rule. Rules for all
services (`*`) do not apply: a time-out that suits the company's services would cut a model API.
"""

from __future__ import annotations

from dataclasses import replace

from ssgovern.sdk.rules.language.model import (
    EVERY_SERVICE,
    BreakerRule,
    RetryPolicy,
    Rule,
    RuleSet,
)

NO_RETRY = RetryPolicy(attempts=1)
"""An outside host gets a request twice only if a rule says so."""


def has_own(rules: RuleSet) -> bool:
    """Whether any rule was written for this name, and not for all services."""
    return bool(
        _own((*rules.switches, *rules.limits, *rules.breakers, *rules.routes, *rules.calls))
    )


def for_outside(rules: RuleSet) -> RuleSet:
    """Return the rules as the caller of an outside host applies them."""
    return RuleSet(
        switches=_own(rules.switches),
        limits=tuple(
            replace(rule, at="caller") for rule in _own(rules.limits) if rule.at != "gateway"
        ),
        breakers=tuple(map(_for_the_host, _own(rules.breakers))),
        routes=_own(rules.routes),
        calls=tuple(replace(rule, retry=rule.retry or NO_RETRY) for rule in _own(rules.calls)),
    )


def _own[R: Rule](rules: tuple[R, ...]) -> tuple[R, ...]:
    return tuple(rule for rule in rules if not rule.document.startswith(f"{EVERY_SERVICE}."))


def _for_the_host(rule: BreakerRule) -> BreakerRule:
    # The host is its own only instance, and has no address for an HTTP probe.
    level = "service" if rule.level == "instance" else rule.level
    return replace(rule, level=level, probe=replace(rule.probe, http=""))
