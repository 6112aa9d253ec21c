"""What Sentinel obeys. The translations in `java/` test the conditions, and name the reason."""

from __future__ import annotations

from ssgovern.bilingual import Text
from ssgovern.sdk.rules.enforcers.support import Enforcer, Gap

_ONE = Text("One name, without a pattern", "仅限一个名称，不能用模式")
_OF_CALLERS = Text("Only of callers", "仅限调用方条件")
_AT_GATEWAY = Text("In Spring Cloud Gateway", "用于 Spring Cloud Gateway")
_SLOW = Text("Only empty, with `slower-than`", "只能为空，且须有 `slower-than`")
SENTINEL = Enforcer(
    "Sentinel",
    {
        "": "name note on until order",
        "match": "caller method path rpc headers query cookies keys any not",
        "limit": "at by rate burst concurrency wait",
        "breaker": "level open-for longest",
        "breaker.failure": "status errors slower-than",
        "breaker.open-when": "ratio of-at-least within",
        "switch": "auto",
    },
    (
        Gap("fallback", "switch.fallback breaker.fallback", "the call raises an exception"),
        Gap("marked", "breaker.failure.marked", "it counts only the exceptions of the call"),
    ),
    {
        **dict.fromkeys(("match.path", "match.rpc"), _ONE),
        **dict.fromkeys(("match.any", "match.not"), _OF_CALLERS),
        **dict.fromkeys(("match.headers", "match.query", "match.cookies"), _AT_GATEWAY),
        **dict.fromkeys(("breaker.failure.status", "breaker.failure.errors"), _SLOW),
        "match.keys": Text("Only one `origin`", "仅限一个 `origin`"),
        "match.method": Text("For Feign", "用于 Feign"),
        "limit.by": Text("One key", "仅限一个键"),
        "limit.rate": Text(
            "Per second, or with `by` or `burst: 1`", "按秒，或带 `by` 或 `burst: 1`"
        ),
        "limit.burst": Text("1, or with `by`", "为 1，或带 `by`"),
        "limit.wait": Text("With `burst: 1`", "须有 `burst: 1`"),
        "breaker.level": Text(
            "Must be `service`, or `method` for Feign", "须为 `service`，Feign 可用 `method`"
        ),
        "breaker.open-for": Text("Whole seconds", "须为整秒"),
        "breaker.longest": Text("Must equal `open-for`", "须等于 `open-for`"),
    },
)
