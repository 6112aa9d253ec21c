"""What the Python SDK obeys, and the features by which clients report how new they are."""

from __future__ import annotations

from ssgovern.bilingual import Text
from ssgovern.sdk.rules.enforcers.support import Enforcer
from ssgovern.sdk.rules.language.fields import TRAFFIC_KINDS, used_fields
from ssgovern.sdk.rules.language.matching import is_template
from ssgovern.sdk.rules.language.model import CallRule, RuleDocument, key_names, paths_of

IN_LIMITS = Text("In limits", "用于限流")
SDK = Enforcer(
    "SDK",
    {
        "": "name note on until order",
        "match": "caller caller-labels method path rpc headers query cookies keys ip lane any not",
        "route": "to split sticky otherwise",
        "route.mirror": "to share",
        "route.fault": "share delay answer",
        "call": "timeout attempt-timeout",
        "call.retry": "on attempts budget methods backoff",
        "call.balance": "by key near spill-at warmup",
        "call.connections": "max idle",
        "limit": "at by rate burst concurrency wait shared alone answer",
        "limit.adaptive": "median loop-lag least most",
        "breaker": "level open-for longest never-more-than fallback answer",
        "breaker.failure": "status errors slower-than marked",
        "breaker.open-when": "ratio of-at-least within in-a-row",
        "breaker.probe": "calls http every",
        "switch": "auto fallback answer",
        "lane": "members otherwise",
        "lane.enter": "at match share sticky",
    },
    conditions={
        "match.ip": Text("For incoming requests", "用于收到的请求"),
        "match.keys": IN_LIMITS,
    },
)
_NEWER_FIELDS = {
    "mirror": "route.mirror",
    "fault": "route.fault",
    "shared": "limit.shared",
    "adaptive": "limit.adaptive",
    "probe": "breaker.probe.http",
}
"""A name here lets a publish warn of older clients. Without one, they report a rejection later."""
MARKS = "marked"
"""The feature of a client whose breakers and retries can count marked failures."""
DEFAULT_MARKS = "marked-2"
"""The feature of a client whose breakers count marked failures unless their rule forbids it."""
KEYS = "keys"
"""The feature of a client that can read a limit which names an application's key."""
KNOWN_FEATURES = (
    *TRAFFIC_KINDS,
    *_NEWER_FIELDS,
    "concurrency-0",
    "path-template",
    MARKS,
    DEFAULT_MARKS,
    KEYS,
)
"""The features that this release can read."""


def features_of(document: RuleDocument) -> set[str]:
    """Return the features that a client must support to obey a document's enabled rules."""
    features: set[str] = set()
    for rule in (
        candidate for candidate in document.rules if candidate.on and document.kind in TRAFFIC_KINDS
    ):
        used = used_fields(rule)
        features |= {
            k for k, path in _NEWER_FIELDS.items() if any(field.startswith(path) for field in used)
        }
        features.add(document.kind)
        if used.get("limit.concurrency") == 0:
            features.add("concurrency-0")
        retried = rule.retry.on if isinstance(rule, CallRule) and rule.retry else ()
        if "breaker.failure.marked" in used or "marked" in retried:
            features.add(MARKS)
        if key_names([rule]):
            features.add(KEYS)
        if any(map(is_template, paths_of(rule))):
            features.add("path-template")
    return features
