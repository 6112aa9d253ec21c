"""Names for the features of the rule language.

A document needs certain features, and each client reports which ones it supports. Every addition to
the language needs a name here. Publishing a rule that uses the addition can then warn about clients
that are too old for it. Entries are exempt, since a gateway closes one that it cannot read.
`proxies.py` names the parts that Envoy and gRPC cannot obey.
"""

from __future__ import annotations

from ssgovern.capabilities.rules.language.matching import is_template
from ssgovern.capabilities.rules.language.model import (
    GATEWAY_KINDS,
    BreakerRule,
    LimitRule,
    RouteRule,
    RuleDocument,
    paths_of,
)

_EXTRAS = {
    "mirror": lambda rule: isinstance(rule, RouteRule) and rule.mirror is not None,
    "fault": lambda rule: isinstance(rule, RouteRule) and rule.fault is not None,
    "shared": lambda rule: isinstance(rule, LimitRule) and rule.shared,
    "adaptive": lambda rule: isinstance(rule, LimitRule) and rule.adaptive is not None,
    "concurrency-0": lambda rule: isinstance(rule, LimitRule) and rule.concurrency == 0,
    "probe": lambda rule: isinstance(rule, BreakerRule) and bool(rule.probe.http),
    "path-template": lambda rule: any(map(is_template, paths_of(rule))),
}

KNOWN_FEATURES = ("lane", "switch", "limit", "breaker", "route", "call", *_EXTRAS)
"""The rule features that this SDK supports. It does not evaluate alarms or a gateway's kinds."""


def features_of(document: RuleDocument) -> set[str]:
    """Return the features that a client must support to obey a document's enabled rules."""
    is_for_clients = document.kind not in ("alarm", *GATEWAY_KINDS)
    rules = [rule for rule in document.rules if rule.on and is_for_clients]
    extras = {name for name, is_used in _EXTRAS.items() if any(map(is_used, rules))}
    return {document.kind, *extras} if rules else set()
