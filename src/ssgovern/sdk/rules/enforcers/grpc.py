"""What a gRPC library obeys that reads xDS itself."""

from __future__ import annotations

import re

from ssgovern.bilingual import Text
from ssgovern.sdk.rules.enforcers.envoy import XDS_GAPS, is_more_than_refusal
from ssgovern.sdk.rules.enforcers.support import Enforcer, Gap
from ssgovern.sdk.rules.language import model
from ssgovern.sdk.rules.language.matching import is_literal, is_template


def _has_patterns(rule: model.Rule) -> bool:
    """Whether a rule has a pattern for lanes, or one other than `text*` for methods."""
    for match in () if isinstance(rule, model.LaneRule) else model.matches_of(rule):
        methods = [pattern.removeprefix("!") for pattern in (*match.rpc, *match.path)]
        texts = [re.sub(r"\*$", "", method) for method in methods]
        texts += [pattern.removeprefix("!") for pattern in match.lane]
        if not all(map(is_literal, texts)) or any(map(is_template, match.path)):
            return True
    return False


def _has_answer(rule: model.SwitchRule | model.RouteRule) -> bool:
    giver = rule if isinstance(rule, model.SwitchRule) else rule.fault
    return giver is not None and is_more_than_refusal(giver.answer)


def _has_strategy(rule: model.CallRule) -> bool:
    if rule.balance is None or rule.balance.key.startswith("header:"):
        return False
    return rule.balance.by in ("least-loaded", "hash")


def _excludes_post(rule: model.CallRule) -> bool:
    methods = (rule.retry or model.RetryPolicy()).methods
    return "POST" not in methods and methods != model.RetryPolicy().methods


_PREFIXES = Text("Only `text` and `text*`", "仅限 `text` 和 `text*`")
_CODE = Text("Only an error code", "只有错误码")
GRPC = Enforcer(
    "gRPC",
    {
        "": "name note on until order",
        "match": "caller caller-labels method path rpc headers query ip lane any not",
        "route": "to split otherwise",
        "route.fault": "share delay answer",
        "call": "timeout",
        "call.retry": "on attempts budget methods backoff",
        "call.balance": "by key near",
        "breaker": "open-for longest never-more-than",
        "breaker.open-when": "ratio of-at-least within",
        "switch": "auto answer",
        "lane": "members otherwise",
    },
    (
        *XDS_GAPS,
        Gap("limit", "limit"),
        Gap("cookies", "match.cookies"),
        Gap("patterns", "match.rpc match.path match.lane", when=_has_patterns),
        Gap("enter", "lane.enter", "it puts no call into the lane"),
        Gap("sticky", "route.sticky", "the side is random"),
        Gap("mirror", "route.mirror", "no copy is sent"),
        Gap(
            "answer", "switch.answer route.fault.answer", "the call fails with a code", _has_answer
        ),
        Gap("attempt-timeout", "call.attempt-timeout", "only `timeout` holds"),
        Gap(
            "retry",
            "call.retry",
            "calls are retried only if the rule's match names an `rpc`",
            lambda r: r.retry and r.retry.attempts > 1 and not r.match.rpc,
        ),
        Gap(
            "budget",
            "call.retry.budget",
            "retries have no budget",
            lambda r: r.retry and r.retry.budget not in (0.0, model.RetryPolicy().budget),
        ),
        Gap(
            "balance",
            "call.balance.by call.balance.key",
            "it balances by round robin",
            _has_strategy,
        ),
        Gap("methods", "call.retry.methods", "the named calls are retried anyway", _excludes_post),
        Gap("warmup", "call.balance.warmup", "new instances get a full share"),
        Gap("connections", "call.connections", "it has one for each instance"),
        Gap("in-a-row", "breaker.open-when.in-a-row", "only `ratio` ejects"),
    ),
    {
        "match.rpc": _PREFIXES,
        "match.path": _PREFIXES,
        "match.lane": Text("No patterns", "不能用模式"),
        "route.fault.answer": _CODE,
        "switch.answer": _CODE,
        "call.retry": Text("If the match names an `rpc`", "须按 `rpc` 匹配"),
        "call.retry.methods": Text("Must include POST", "须包含 POST"),
        "call.retry.budget": Text("Only 0%", "仅限 0%"),
        "call.balance.by": Text("`least-loaded` is round robin", "`least-loaded` 为轮询"),
        "call.balance.key": Text("Only a header", "仅限请求头"),
    },
)
