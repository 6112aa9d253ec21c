"""Writes a service as the polls send it, once for all programs that get the same. Pure.

The rules are parsed, ordered and complete with their defaults, so a follower needs no grammar.
`sdk/rules/enforcers/starter.py` lists what a follower obeys.
"""

from __future__ import annotations

from base64 import b64encode
from collections.abc import Collection, Iterable, Sequence
from dataclasses import replace
from hashlib import blake2b
from typing import Any, NamedTuple

from pydantic_core import to_json

from ssgovern.capabilities.polling.services import bodies
from ssgovern.model import Instance
from ssgovern.sdk.calls.plans import labels_read_by_callee
from ssgovern.sdk.client.subscriptions.balancer import lacks_only_health
from ssgovern.sdk.rules.enforcers.sdk import KEYS
from ssgovern.sdk.rules.enforcers.starter import DUBBO_LANES, FULL, SERVES_HTTP, applies_incoming
from ssgovern.sdk.rules.language import model
from ssgovern.sdk.rules.language.matching import labels_of
from ssgovern.sdk.rules.language.paused import with_paused

_CHANGES_KEPT = 16
"""A program that is further behind than this gets the whole list."""
_NO_INSTANCES: tuple[Instance, ...] = ()


class Variant(NamedTuple):
    """What decides how a service is written for a program."""

    own: bool
    features: frozenset[str]

    @classmethod
    def of(cls, features: Collection[str], *, own: bool) -> Variant:
        """Return the variant for a program with these features."""
        decisive = (FULL, KEYS, DUBBO_LANES, SERVES_HTTP) if own else (FULL, KEYS)
        return cls(own, frozenset(feature for feature in decisive if feature in features))


class ServiceRendering:
    """One variant of a service as JSON. A change encodes only the instances that it concerns."""

    __slots__ = (
        "_changes",
        "_deltas",
        "_encoded",
        "_head",
        "_lanes",
        "_listed",
        "_problem",
        "_rules",
        "_rules_json",
        "_variant",
        "tag",
        "whole",
    )

    def __init__(
        self, name: str, variant: Variant, problem: str | None = None, cluster_key: str = ""
    ) -> None:
        self.tag = ""
        """A digest of the rest of `whole`, so it is the same on every node."""
        self.whole = b""
        """The service as a `FollowedService`."""
        self._variant = variant
        head = to_json(name), to_json(variant.own), to_json(cluster_key)
        self._head = b'{"service":%b,"own":%b,"cluster_key":%b' % head
        self._problem = to_json(problem)
        self._rules: model.RuleSet | None = None
        self._lanes: Sequence[model.LaneRule] = ()
        self._rules_json = b""
        self._listed = _NO_INSTANCES
        self._encoded: dict[str, tuple[Instance, bytes]] = {}
        self._changes: list[tuple[str, list[str]]] = []
        """For each recent change, the tag before it and the ids of the instances concerned."""
        self._deltas: dict[str, bytes] = {}

    def update(self, rules: model.RuleSet, listed: tuple[Instance, ...]) -> None:
        """Bring `tag` and `whole` up to date. This costs nothing if both arguments are the same."""
        listed = _NO_INSTANCES if self._variant.own else listed
        if rules is self._rules and listed is self._listed:
            return
        # So a starter of any release rejects the calls for a paused member.
        lanes = with_paused(rules.lanes, listed)
        if rules is not self._rules or lanes != self._lanes:
            self._rules, self._lanes = rules, lanes
            self._rules_json = _rules_for(replace(rules, lanes=tuple(lanes)), self._variant)
        changed = [] if listed is self._listed else self._encode(listed)
        instances = b",".join([encoded for _, encoded in self._encoded.values()])
        tag = blake2b(self._document("", instances), digest_size=12).hexdigest()
        if tag != self.tag:
            self._changes = [*self._changes[1 - _CHANGES_KEPT :], (self.tag, changed)]
            self.tag, self.whole, self._deltas = tag, self._document(tag, instances), {}

    def since(self, tag: str) -> bytes:
        """Return the changes since a tag as a `ChangedService`, or `whole` if that is as good."""
        if (delta := self._deltas.get(tag)) is not None:
            return delta
        changed: dict[str, None] = {}
        for before, ids in reversed(self._changes) if tag else ():
            changed |= dict.fromkeys(ids)
            if 2 * len(changed) >= len(self._encoded):
                break
            if before == tag:
                encoded = self._encoded
                instances = b",".join(
                    [encoded[instance_id][1] for instance_id in changed if instance_id in encoded]
                )
                removed = [instance_id for instance_id in changed if instance_id not in encoded]
                more = b',"since":%b,"removed":%b' % (to_json(tag), to_json(removed))
                return self._deltas.setdefault(tag, self._document(self.tag, instances, more))
        return self.whole

    def _encode(self, listed: tuple[Instance, ...]) -> list[str]:
        """Replace the list, and return the ids of the instances that came, changed or left."""
        before, self._encoded, self._listed = self._encoded, {}, listed
        changed = []
        for instance in listed:
            known = before.get(instance.id)
            if known is not None and known[0] is instance:
                self._encoded[instance.id] = known
            elif lacks_only_health(instance):
                encoded = (
                    _instance(instance, FULL in self._variant.features).model_dump_json().encode()
                )
                self._encoded[instance.id] = instance, encoded
                if known is None or known[1] != encoded:
                    changed.append(instance.id)
        return changed + sorted(before.keys() - self._encoded.keys())

    def _document(self, tag: str, instances: bytes, more: bytes = b"") -> bytes:
        parts = self._head, tag.encode(), self._problem, instances, self._rules_json, more
        return b'%b,"tag":"%b","problem":%b,"instances":[%b],"rules":%b%b}' % parts


def service_body(
    name: str,
    rules: model.RuleSet = model.NO_RULES,
    instances: Iterable[Instance] = (),
    *,
    own: bool = False,
    features: Collection[str] = (),
) -> bodies.FollowedService:
    """Return a service as a program with these features reads it."""
    rendering = ServiceRendering(name, Variant.of(features, own=own))
    rendering.update(rules, tuple(instances))
    return bodies.FollowedService.model_validate_json(rendering.whole)


def _rules_for(rules: model.RuleSet, variant: Variant) -> bytes:
    if KEYS not in variant.features:
        # An older starter would reject the whole service for a key that it does not know.
        known = (limit for limit in rules.limits if not model.key_names([limit]))
        rules = replace(rules, limits=tuple(known))
    if variant.own:
        incoming = (limit for limit in rules.limits if applies_incoming(limit, variant.features))
        rules = model.RuleSet(lanes=rules.lanes, limits=tuple(incoming))
    return _rules(rules, FULL in variant.features).model_dump_json().encode()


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
        switches=[_switch(switch, is_full) for switch in rules.switches],
        routes=[_route(route, is_full) for route in rules.routes],
        calls=[_call(call, is_full) for call in rules.calls],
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
            at=[*entrance.at],
            match=_match(entrance.match),
            share=entrance.share,
            sticky=entrance.sticky,
        )
        for entrance in rule.enter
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
        marked=bool(rule.failure.marked),
        marked_by_default=rule.failure.is_marked_by_default,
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
        split=[bodies.FollowedSide(to=_conditions(side.to), weight=side.weight) for side in sides],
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
        | _conditions(match.keys, "key:")
        | _conditions(match.caller_labels, "label:"),
        ip=[*match.ip],
        any=[*map(_match, match.any)],
        none=[] if match.not_ is None else [_match(match.not_)],
    )
