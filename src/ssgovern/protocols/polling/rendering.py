"""Writes a service as `pollServices` sends it. Pure.

The rules are parsed, ordered and complete with their defaults, so a follower needs no grammar.
`sdk/rules/enforcers/starter.py` lists what a follower obeys.
"""

from __future__ import annotations

from base64 import b64encode
from collections.abc import Collection, Iterable
from hashlib import blake2b
from typing import Any

from ssgovern.model import Instance
from ssgovern.protocols.polling import bodies
from ssgovern.sdk.calls.plans import labels_read_by_callee
from ssgovern.sdk.client.following.balancer import lacks_only_health
from ssgovern.sdk.rules.enforcers.starter import FULL, applies_incoming
from ssgovern.sdk.rules.language import model
from ssgovern.sdk.rules.language.matching import labels_of


def service_body(
    name: str,
    rules: model.RuleSet = model.NO_RULES,
    instances: Iterable[Instance] = (),
    *,
    own: bool = False,
    problem: str | None = None,
    features: Collection[str] = (),
) -> bodies.FollowedService:
    """Return a service for a program with these features. Its tag is a digest of the rest."""
    is_full = FULL in features
    if own:
        incoming = (each for each in rules.limits if applies_incoming(each, features))
        rules = model.RuleSet(lanes=rules.lanes, limits=tuple(incoming))
    body = bodies.FollowedService(
        service=name,
        own=own,
        tag="",
        problem=problem,
        instances=[_instance(each, is_full) for each in instances if lacks_only_health(each)],
        rules=_rules(rules, is_full),
    )
    tag = blake2b(body.model_dump_json().encode(), digest_size=12).hexdigest()
    return body.model_copy(update={"tag": tag})


def _instance(instance: Instance, is_full: bool) -> bodies.FollowedInstance:
    return bodies.FollowedInstance(
        id=instance.id,
        host=instance.host,
        port=instance.port,
        weight=instance.weight,
        healthy=instance.healthy,
        zone=instance.zone,
        labels=dict(sorted(labels_of(instance).items())),
        registered_at_ms=instance.registered_at_ms if is_full else None,
    )


def _rules(rules: model.RuleSet, is_full: bool) -> bodies.FollowedRules:
    return bodies.FollowedRules(
        lanes=[*map(_lane, rules.lanes)],
        switches=[_switch(each, is_full) for each in rules.switches],
        routes=[_route(each, is_full) for each in rules.routes],
        calls=[_call(each, is_full) for each in rules.calls],
        limits=[*map(_limit, rules.limits)] if is_full else [],
        breakers=[*map(_breaker, rules.breakers)] if is_full else [],
        full=is_full,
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


def _answer(answer: model.CannedAnswer) -> bodies.FollowedAnswer:
    return bodies.FollowedAnswer(
        status=answer.status, headers=dict(answer.headers), body=b64encode(answer.body).decode()
    )


def _switch(rule: model.SwitchRule, is_full: bool) -> bodies.FollowedSwitch:
    return bodies.FollowedSwitch(
        **_common(rule),
        **_answer(rule.answer or model.CannedAnswer()).model_dump(),
        match=_match(rule.match),
        fallback=rule.fallback if is_full else "",
    )


def _limit(rule: model.LimitRule) -> bodies.FollowedLimit:
    rate = adaptive = None
    if rule.rate is not None:
        calls, per_s = rule.rate
        rate = bodies.FollowedRate(calls=calls, per_s=per_s, burst=rule.burst or max(1, calls))
    if (policy := rule.adaptive) is not None:
        adaptive = bodies.FollowedAdaptive(
            median_s=policy.median_s, least=policy.least, most=policy.most
        )
    return bodies.FollowedLimit(
        **_common(rule),
        match=_match(rule.match),
        at=rule.at,
        by=[*rule.by],
        rate=rate,
        concurrency=rule.concurrency,
        adaptive=adaptive,
        wait_s=rule.wait_s,
        shared=rule.shared,
        alone=rule.alone,
        answer=_answer(rule.answer),
    )


def _breaker(rule: model.BreakerRule) -> bodies.FollowedBreaker:
    return bodies.FollowedBreaker(
        **_common(rule),
        match=_match(rule.match),
        level=rule.level,
        status=[*rule.failure.status],
        errors=[*rule.failure.errors],
        slower_than_s=rule.failure.slower_than_s,
        ratio=rule.open_when.ratio,
        of_at_least=rule.open_when.of_at_least,
        within_s=rule.open_when.within_s,
        in_a_row=rule.open_when.in_a_row,
        open_for_s=rule.open_for_s,
        longest_s=rule.longest_s,
        probe_calls=rule.probe.calls,
        probe_http=rule.probe.http,
        probe_every_s=rule.probe.every_s,
        never_more_than=rule.never_more_than,
        fallback=rule.fallback,
        answer=_answer(rule.answer) if rule.answer else None,
    )


def _fault(fault: model.InjectedFault) -> bodies.FollowedFault:
    answer = _answer(fault.answer) if fault.answer else None
    return bodies.FollowedFault(share=fault.share, delay_s=fault.delay_s, answer=answer)


def _route(rule: model.RouteRule, is_full: bool) -> bodies.FollowedRoute:
    sides = rule.split or [model.SplitSide(to=rule.to, weight=1)]
    return bodies.FollowedRoute(
        **_common(rule),
        match=_match(rule.match),
        split=[bodies.FollowedSide(to=_conditions(each.to), weight=each.weight) for each in sides],
        sticky=rule.sticky,
        otherwise=rule.otherwise,
        fault=_fault(rule.fault) if is_full and rule.fault else None,
    )


def _call(rule: model.CallRule, is_full: bool) -> bodies.FollowedCall:
    balance = rule.balance or model.BalancePolicy()
    key = balance.key if balance.by == "hash" else ""
    connections = rule.connections or model.ConnectionPolicy()
    return bodies.FollowedCall(
        **_common(rule),
        match=_match(rule.match),
        near=balance.near,
        hash=key,
        by=balance.by if is_full else "weighted-random",
        spill_calls=balance.spill_at * connections.max if is_full else None,
        warmup_s=balance.warmup_s if is_full else 0.0,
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
