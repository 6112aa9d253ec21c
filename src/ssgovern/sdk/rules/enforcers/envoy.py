"""What Envoy obeys, as the gateway and beside a program."""

from __future__ import annotations

from ssgovern.bilingual import Text
from ssgovern.sdk.rules.enforcers.support import Enforcer, Gap
from ssgovern.sdk.rules.language import model

ENVOY_STATUSES = frozenset(
    {*range(400, 418), *range(421, 425), 426, 428, 429, 431, *range(500, 509), 510, 511}
)
"""The statuses with which Envoy's filters can reject a call by themselves."""


def is_more_than_refusal(answer: model.CannedAnswer | None) -> bool:
    """Whether an answer is more than one of those statuses."""
    return answer is not None and bool(answer.headers or answer.status not in ENVOY_STATUSES)


def _splits_resets(rule: model.CallRule) -> bool:
    on = (rule.retry or model.RetryPolicy()).on
    return bool(rule.attempt_timeout_s) and ("reset" in on) != ("timeout" in on)


XDS_GAPS = (
    Gap("breaker-level", "breaker.level"),
    Gap("failure", "breaker.failure", "every 5xx or lost attempt is a failure, and no slow one"),
    Gap("probe", "breaker.probe", "an ejected instance returns after its pause"),
    Gap(
        "fallback",
        "switch.fallback breaker.fallback breaker.answer",
        "a switch gives its answer or 503, and a breaker only ejects",
    ),
    Gap("spill-at", "call.balance.spill-at", "calls leave the zone when its instances are ejected"),
)
"""The gaps that gRPC has too."""
ENVOY = Enforcer(
    "Envoy",
    {
        "": "name note on until order",
        "match": "caller caller-labels method path rpc headers query cookies ip lane any not",
        "route": "to split sticky otherwise",
        "route.mirror": "to share",
        "route.fault": "share delay answer",
        "call": "timeout attempt-timeout",
        "call.retry": "on attempts budget methods backoff",
        "call.balance": "by key near warmup",
        "call.connections": "max idle",
        "limit": "at by rate burst concurrency shared alone answer",
        "breaker": "open-for longest never-more-than",
        "breaker.failure": "marked",
        "breaker.open-when": "ratio of-at-least within in-a-row",
        "switch": "auto answer",
        "lane": "members otherwise",
        "lane.enter": "at match share sticky",
    },
    (
        *XDS_GAPS,
        Gap("wait", "limit.wait", "a call over the limit is rejected at once"),
        Gap("adaptive", "limit.adaptive"),
        Gap("application-key", "limit.by", when=lambda r: any(k.startswith("key:") for k in r.by)),
        Gap("concurrency-by", "limit.by", when=lambda r: r.concurrency and r.by),
        Gap(
            "concurrency-answer",
            "limit.answer",
            "the answer has only a standard error status",
            lambda r: r.concurrency and is_more_than_refusal(r.answer),
        ),
        Gap(
            "hash-warmup",
            "call.balance.warmup",
            "a new instance gets its keys at once",
            lambda r: r.balance and r.balance.key and r.balance.warmup_s,
        ),
        Gap(
            "retry-timeout",
            "call.retry.on",
            "an attempt that times out is retried if a reset is",
            _splits_resets,
        ),
        Gap(
            "rpc-retry",
            "call.retry",
            "a gRPC call is retried only if `methods` has POST",
            lambda r: (
                r.match.rpc and r.retry and r.retry.attempts > 1 and "POST" not in r.retry.methods
            ),
        ),
    ),
    {
        "call.retry.methods": Text("gRPC needs POST", "gRPC 须包含 POST"),
        "match.ip": Text("At the gateway, and for incoming requests", "用于网关和收到的请求"),
        "call.retry.on": Text("`timeout` goes with `reset`", "`timeout` 随 `reset` 生效"),
        "call.balance.by": Text("`weighted-random` is round robin", "`weighted-random` 为加权轮询"),
        "call.balance.warmup": Text("Not with `hash`", "不能与 `hash` 同用"),
        "limit.by": Text("Not with `concurrency` or `key:`", "不能与 `concurrency` 或 `key:` 同用"),
        "limit.answer": Text(
            "With `concurrency`, only a status", "与 `concurrency` 同用时只有状态码"
        ),
    },
)
