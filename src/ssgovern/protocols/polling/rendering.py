"""Writes a service as `pollServices` sends it. Pure.

The rules are parsed, ordered and complete with their defaults, so a follower needs no grammar.
`sdk/rules/enforcers/starter.py` lists what a follower obeys.
"""

from __future__ import annotations

from base64 import b64encode
from collections.abc import Iterable
from hashlib import blake2b
from typing import Any

from ssgovern.model import Instance
from ssgovern.protocols.polling import bodies
from ssgovern.sdk.calls.plans import labels_read_by_callee
from ssgovern.sdk.client.following.balancer import lacks_only_health
from ssgovern.sdk.rules.language import model
from ssgovern.sdk.rules.language.matching import labels_of


def service_body(
    name: str,
    rules: model.RuleSet = model.NO_RULES,
    instances: Iterable[Instance] = (),
    *,
    own: bool = False,
    problem: str | None = None,
) -> bodies.FollowedService:
    """Return a service with its tag, which is a digest of the rest."""
    body = bodies.FollowedService(
        service=name,
        own=own,
        tag="",
        problem=problem,
        instances=[_instance(each) for each in instances if lacks_only_health(each)],
        rules=_rules(model.RuleSet(lanes=rules.lanes) if own else rules),
    )
    tag = blake2b(body.model_dump_json().encode(), digest_size=12).hexdigest()
    return body.model_copy(update={"tag": tag})


def _instance(instance: Instance) -> bodies.FollowedInstance:
    return bodies.FollowedInstance(
        id=instance.id,
        host=instance.host,
        port=instance.port,
        weight=instance.weight,
        healthy=instance.healthy,
        zone=instance.zone,
        labels=dict(sorted(labels_of(instance).items())),
    )


def _rules(rules: model.RuleSet) -> bodies.FollowedRules:
    return bodies.FollowedRules(
        lanes=[*map(_lane, rules.lanes)],
        switches=[*map(_switch, rules.switches)],
        routes=[*map(_route, rules.routes)],
        calls=[*map(_call, rules.calls)],
        sent_labels=[*labels_read_by_callee(rules.limits)],
    )


def _common(rule: model.Rule) -> dict[str, Any]:
    return {"id": rule.id, "until_ms": None if rule.until_s is None else int(rule.until_s * 1000)}


def _lane(rule: model.LaneRule) -> bodies.FollowedLane:
    entrances = [
        bodies.FollowedEntrance(
            at=[*each.at], match=_match(each.match), share=each.share, sticky=each.sticky
        )
        for each in rule.enter
    ]
    return bodies.FollowedLane(
        **_common(rule),
        name=rule.name,
        members=_conditions(rule.members),
        enter=entrances,
        otherwise=rule.otherwise,
    )


def _switch(rule: model.SwitchRule) -> bodies.FollowedSwitch:
    answer = rule.answer or model.CannedAnswer()
    return bodies.FollowedSwitch(
        **_common(rule),
        match=_match(rule.match),
        status=answer.status,
        headers=dict(answer.headers),
        body=b64encode(answer.body).decode(),
    )


def _route(rule: model.RouteRule) -> bodies.FollowedRoute:
    sides = rule.split or [model.SplitSide(to=rule.to, weight=1)]
    return bodies.FollowedRoute(
        **_common(rule),
        match=_match(rule.match),
        split=[bodies.FollowedSide(to=_conditions(each.to), weight=each.weight) for each in sides],
        sticky=rule.sticky,
        otherwise=rule.otherwise,
    )


def _call(rule: model.CallRule) -> bodies.FollowedCall:
    balance = rule.balance or model.BalancePolicy()
    key = balance.key if balance.by == "hash" else ""
    return bodies.FollowedCall(
        **_common(rule),
        match=_match(rule.match),
        near=balance.near,
        hash=key,
        timeout_ms=_timeout_ms(rule.timeout_s),
        attempt_timeout_ms=_timeout_ms(rule.attempt_timeout_s),
        retry=None if rule.retry is None else _retry(rule.retry),
    )


def _timeout_ms(seconds: float | None) -> int | None:
    return max(1, round(seconds * 1000)) if seconds else None


def _retry(retry: model.RetryPolicy) -> bodies.FollowedRetry:
    return bodies.FollowedRetry(
        on=[*retry.on],
        attempts=retry.attempts,
        budget=retry.budget,
        methods=[*retry.methods],
        backoff_ms=round(retry.backoff_s * 1000),
    )


def _conditions(labels: model.Labels, prefix: str = "") -> bodies.Conditions:
    return {prefix + name: [*patterns] for name, patterns in labels}


def _match(match: model.Match) -> bodies.FollowedMatch:
    plain = {name: [*getattr(match, name)] for name in ("method", "caller", "lane", "rpc", "path")}
    return bodies.FollowedMatch(
        values={name: patterns for name, patterns in plain.items() if patterns}
        | _conditions(match.headers, "header:")
        | _conditions(match.query, "query:")
        | _conditions(match.cookies, "cookie:")
        | _conditions(match.caller_labels, "label:"),
        ip=[*match.ip],
        any=[*map(_match, match.any)],
        none=[] if match.not_ is None else [_match(match.not_)],
    )
