"""What the Spring starter obeys, and any other program that follows by `pollServices`."""

from __future__ import annotations

from ssgovern.bilingual import Text
from ssgovern.sdk.rules.enforcers.support import Enforcer, Gap

CLOSABLE_GAPS = ("timeouts", "retries")
"""A program that has turned one of these on reports its name."""
DUBBO_LANES = "dubbo-lanes"
"""A program reports this if it puts its Dubbo calls into their request's lane."""
_OPT_IN = Text("If turned on", "须开启")
_OF_CLIENT = "those of its HTTP client hold"
STARTER = Enforcer(
    "Starter",
    {
        "": "name note on until order",
        "match": "caller caller-labels method path rpc headers query cookies ip lane any not",
        "route": "to split sticky otherwise",
        "call": "timeout attempt-timeout",
        "call.retry": "on attempts budget methods backoff",
        "call.balance": "by key near",
        "switch": "auto answer",
        "lane": "members otherwise",
        "lane.enter": "at match share sticky",
    },
    (
        Gap("limits", "limit", "that takes Sentinel"),
        Gap("breakers", "breaker", "that takes Sentinel"),
        Gap("switch-fallback", "switch.fallback", "it gives the answer or 503"),
        Gap("mirror", "route.mirror", "no copy is sent"),
        Gap("fault", "route.fault", "no fault is injected"),
        Gap(
            "timeouts",
            "call.timeout call.attempt-timeout",
            _OF_CLIENT,
            lambda r: r.timeout_s or r.attempt_timeout_s,
        ),
        Gap("retries", "call.retry", _OF_CLIENT, lambda r: r.retry),
        Gap("pool", "call.connections", "that of its HTTP client holds"),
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
    {
        **dict.fromkeys(("call.timeout", "call.attempt-timeout", "call.retry"), _OPT_IN),
        "match.ip": Text("For incoming requests", "用于收到的请求"),
        "call.balance.by": Text("`weighted-random` or `hash`", "`weighted-random` 或 `hash`"),
    },
)
