"""What the Spring starter obeys, and any other program that follows by `pollServices`."""

from __future__ import annotations

from collections.abc import Collection

from ssgovern.bilingual import Text
from ssgovern.sdk.rules.enforcers.sdk import IN_LIMITS
from ssgovern.sdk.rules.enforcers.support import Enforcer, Gap
from ssgovern.sdk.rules.language.model import LimitRule

CLOSABLE_GAPS = ("timeouts", "retries")
"""A program that has turned one of these on reports its name."""
DUBBO_LANES = "dubbo-lanes"
"""A program reports this if it puts its Dubbo calls into their request's lane."""
FULL = "full"
"""A program reports this to receive limits and breakers, which it must then obey."""
SERVES_HTTP = "serves-http"
"""A program reports this if its HTTP requests pass its own service's limits."""
BLOCKS = "blocks"
"""A program reports this if it has guarded methods, which apply every limit of their name."""
SPRING_GATEWAY = "spring-gateway"
"""A program reports this if its routes apply the limits that have `at: gateway`."""
_OF_CLIENT = "those of its HTTP client hold"
_OBEYS = {
    "": "name note on until order",
    "match": "caller caller-labels method path rpc headers query cookies ip lane any not",
    "route": "to split sticky otherwise",
    "call": "timeout attempt-timeout",
    "call.retry": "on attempts budget methods backoff",
    "call.balance": "by key near",
    "switch": "auto answer",
    "lane": "members otherwise",
    "lane.enter": "at match share sticky",
}
_OBEYS_IN_FULL = {
    "match": f"{_OBEYS['match']} keys",
    "route.fault": "share delay answer",
    "call.balance": "by key near spill-at warmup",
    "limit": "at by rate burst concurrency wait shared alone answer",
    "limit.adaptive": "median least most",
    "breaker": "level open-for longest never-more-than fallback answer",
    "breaker.failure": "status errors slower-than marked",
    "breaker.open-when": "ratio of-at-least within in-a-row",
    "breaker.probe": "calls http every",
    "switch": "auto fallback answer",
}
_GAPS = (
    Gap("mirror", "route.mirror", "no copy is sent"),
    Gap(
        "timeouts",
        "call.timeout call.attempt-timeout",
        _OF_CLIENT,
        lambda r: r.timeout_s or r.attempt_timeout_s,
    ),
    Gap("retries", "call.retry", _OF_CLIENT, lambda r: r.retry),
    Gap("pool", "call.connections", "that of its HTTP client holds"),
)
BASIC_STARTER = Enforcer(
    "Starter",
    _OBEYS,
    (
        Gap("limits", "limit", "that takes the current starter, or Sentinel"),
        Gap("breakers", "breaker", "that takes the current starter, or Sentinel"),
        Gap("switch-fallback", "switch.fallback", "it gives the answer or 503"),
        Gap("fault", "route.fault", "no fault is injected"),
        *_GAPS,
        Gap(
            "balance-by",
            "call.balance.by",
            "it chooses at random by weight",
            lambda r: r.balance and r.balance.by in ("least-loaded", "round-robin"),
        ),
        Gap("warmup", "call.balance.warmup", "new instances get a full share"),
        Gap(
            "spill", "call.balance.spill-at", "calls stay in a zone that has two healthy instances"
        ),
    ),
)
"""A program that does not report `FULL`, such as a starter of 0.9.0 with its default settings."""
STARTER = Enforcer(
    "Starter",
    _OBEYS | _OBEYS_IN_FULL,
    (*_GAPS, Gap("loop-lag", "limit.adaptive.loop-lag", "only the latency counts")),
    {"match.ip": Text("For incoming requests", "用于收到的请求"), "match.keys": IN_LIMITS},
)


def applies_incoming(rule: LimitRule, reported: Collection[str]) -> bool:
    """Whether a program applies a limit of its own service. If not, its Sentinel keeps the rule."""
    has_server = DUBBO_LANES in reported or (SERVES_HTTP in reported and not rule.match.rpc)
    return FULL in reported and rule.at == "callee" and has_server
