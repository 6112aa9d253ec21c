"""Translates limits, breakers and switches into the JSON that Sentinel's data sources read.

A Sentinel application reads only one list of each rule type. The lists must therefore hold both the
limits of the application's own service and the rules for its calls to every other service.

At the callee, a Sentinel resource is named after the route or RPC method. At a caller, it is named
after the called service, unless the rule has the name that Feign's adapter gives a method.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import replace
from typing import Any, Literal, NamedTuple

from ssgovern.capabilities.rules.java.translatability import (
    Expression,
    depends_only_on_caller,
    express,
    express_in_order,
    milliseconds,
    require,
    require_only,
)
from ssgovern.sdk.rules.language.matching import (
    WILDCARD,
    compile_match,
    is_literal,
    spans_segments,
)
from ssgovern.sdk.rules.language.model import (
    EVERY_SERVICE,
    TOO_MANY_REQUESTS,
    BreakerRule,
    FailureTest,
    LimitRule,
    Match,
    Rule,
    RuleDocument,
    RuleSet,
    SwitchRule,
)
from ssgovern.sdk.rules.language.request import PlainRequest

GROUP = "SENTINEL_GROUP"
MARK = "ssgRule"
"""The member that names our rule in a translation. Sentinel ignores it, and a starter that applies
the rule itself removes the translation in its own process.
"""
SentinelType = Literal["flow", "degrade", "param-flow", "system"]
SUFFIXES: Mapping[str, SentinelType] = {
    # Longer suffixes come first, so that they are matched first. `-param-rules` is the spelling
    # that the samples of Sentinel's dashboard use.
    "-param-flow-rules": "param-flow",
    "-param-rules": "param-flow",
    "-flow-rules": "flow",
    "-degrade-rules": "degrade",
    "-system-rules": "system",
}

_THREADS, _PER_SECOND = 0, 1
_PACING = 2
_SLOW_RATIO, _ERROR_RATIO = 0, 1
_RESERVED_CALLERS = ("default", "other")
_FEIGN_RESOURCE = re.compile(r"([A-Z]+):https?://([^/]+)(/[^*]*)")
_EVERY_FAILURE = FailureTest()
ORIGIN_KEY = "origin"
"""The application's key that stands for Sentinel's origin."""
DUBBO_RESOURCE = re.compile(r"(?:dubbo:provider:)?((?:\w+\.)+[\w$]+)(?::([\w$]+)\([^()]*\))?")
"""How Sentinel's adapter for Dubbo names an interface, and a method with its argument types."""


class SentinelRule(NamedTuple):
    """One element of a list."""

    type: SentinelType
    fields: Mapping[str, object]


def _marked(rule: Rule, found: SentinelRule | None) -> SentinelRule | None:
    return found and found._replace(fields={**found.fields, MARK: rule.id})


class Callee:
    """The Sentinel rules for calls to one service. They are translated once, and then used for
    every application that calls the service.
    """

    def __init__(self, service: str, rules: RuleSet) -> None:
        self._all = [
            (compile_match(_of_callers(rule)), _marked(rule, found))
            for rule, found, _ in _for_callers(service, rules)
            if found is not None
        ]
        self._breakers = [
            (feign_resource(rule), compile_match(_of_callers(rule)), _marked(rule, found))
            for rule, found, _ in _breakers(service, rules)
            if _has_level(rule) and depends_only_on_caller(_of_callers(rule))
        ]

    def rules_for(self, caller: PlainRequest) -> list[SentinelRule | None]:
        """Return the switches and limits that match a caller, and each resource's first breaker."""
        breakers: dict[str, SentinelRule | None] = {}
        for resource, fits, found in self._breakers:
            if fits(caller):
                breakers.setdefault(resource, found)
        return [*(found for fits, found in self._all if fits(caller)), *breakers.values()]


def render(
    application: str, type_: SentinelType, own: RuleSet, callees: Iterable[Callee]
) -> bytes | None:
    """Return an application's Sentinel rules of one type, encoded, or None if it has none."""
    found = [
        _marked(rule, express(rule, _at_callee).translation)
        for rule in own.limits
        if rule.at == "callee"
    ]
    caller = PlainRequest(caller=application)
    for callee in callees:
        found += callee.rules_for(caller)
    listed = [rule.fields for rule in found if rule is not None and rule.type == type_]
    return json.dumps(listed, ensure_ascii=False).encode() if listed else None


def expressions(rules: RuleSet) -> list[Expression[Any, SentinelRule]]:
    """Return the limits, switches and breakers of one service, each translated or with a reason."""
    return [
        *(express(rule, _at_callee) for rule in rules.limits if rule.at == "callee"),
        *_for_callers("-", rules),
        *_breakers("-", rules),
    ]


def special_resources(documents: Iterable[RuleDocument]) -> Iterator[str]:
    """Name the limits that Sentinel receives under a resource that a program may not have."""
    for rule in (candidate for document in documents for candidate in document.rules):
        if not (isinstance(rule, LimitRule) and rule.at == "callee"):
            continue
        if (found := express(rule, _at_callee).translation) is None:
            continue
        resource = found.fields.get("resource")
        served = f"{rule.id} has the resource {resource!r} in Sentinel"
        if rule.by:
            yield f"{served}, which the program's code must guard"
        elif resource in rule.match.rpc:
            yield f"{served}, as for gRPC; for Dubbo, name the rule INTERFACE:METHOD(TYPE,TYPE)"


def feign_resource(rule: Rule) -> str:
    """Return a caller's rule's name if it is `METHOD:http://SERVICE/PATH` of its match, or ""."""
    found = _FEIGN_RESOURCE.fullmatch(rule.name)
    if not (found and rule.document.lower().startswith(f"{found[2].lower()}.")):
        return ""
    return rule.name if (rule.match.method, rule.match.path) == ((found[1],), (found[3],)) else ""


def _of_callers(rule: Rule) -> Match:
    """Return the part of a rule's match that its resource does not stand for."""
    if (position := _argument_of(rule)) and rule.match.keys == ((position, ("*",)),):
        # Sentinel passes a call that lacks the argument anyway.
        return replace(rule.match, keys=())
    return replace(rule.match, method=(), path=()) if feign_resource(rule) else rule.match


def _argument_of(rule: Rule) -> str:
    """Return the position of the one argument that a caller's limit counts by, or ""."""
    by = rule.by if isinstance(rule, LimitRule) and rule.at == "caller" else ()
    found = re.fullmatch(r"key:([0-9]+)", " ".join(by))
    return found[1] if found else ""


def _for_callers(service: str, rules: RuleSet) -> Iterator[Expression[Rule, SentinelRule]]:
    def translate(rule: Rule) -> SentinelRule:
        _require_known_callee(rule)
        resource = feign_resource(rule) or service
        if isinstance(rule, LimitRule):
            return _limit(rule, resource)
        assert isinstance(rule, SwitchRule), "only limits and switches are passed"
        require(rule.answer is None, "it raises an exception and cannot give an 'answer'")
        return SentinelRule("flow", {"resource": resource, "grade": _PER_SECOND, "count": 0})

    listed: list[Rule] = [
        *rules.switches,
        *(limit for limit in rules.limits if limit.at == "caller"),
    ]
    return (express(rule, translate) for rule in listed)


def _require_known_callee(rule: Rule) -> None:
    require(
        not rule.document.startswith(f"{EVERY_SERVICE}."),
        "a caller's rule needs the name of the service, not '*'",
    )
    require(
        depends_only_on_caller(_of_callers(rule)),
        "a caller's rule can match only by 'caller', unless it is named as a Feign method",
    )


# --- limits --------------------------------------------------------------------------------


def _at_callee(rule: LimitRule) -> SentinelRule:
    match = rule.match
    if not match.caller and [name for name, _ in match.keys] == [ORIGIN_KEY]:
        # Sentinel compares both with the result of the application's `RequestOriginParser`.
        match = replace(match, caller=match.keys[0][1], keys=())
    require_only(match, "path", "rpc", "caller")
    found = _limit(rule, _resource(rule))
    if not match.caller:
        return found
    require(found.type == "flow", "it matches by 'caller' only with a path or rpc and without 'by'")
    caller, *others = match.caller
    require(not others and is_literal(caller), "it counts each caller separately: name exactly one")
    require(caller not in _RESERVED_CALLERS, f"it reserves the caller name {caller!r}")
    return SentinelRule("flow", {**found.fields, "limitApp": caller})


def _resource(rule: LimitRule) -> str:
    """Return the resource that a rule selects, or "" for all incoming calls."""
    match = rule.match
    names = (*match.path, *match.rpc)
    # `rpc` has no argument types, so the rule's name supplies the resource of a Dubbo method.
    dubbo = DUBBO_RESOURCE.fullmatch(rule.name.partition(" ")[0])
    if dubbo and names == (f"{dubbo[1]}/{dubbo[2] or '*'}",):
        return dubbo[0]
    require(
        not (match.rpc and re.match(r"[\w.:$]+:[\w$]+\(", rule.name)),
        "its name is not the whole Dubbo resource of its 'rpc': INTERFACE:METHOD(TYPE,TYPE)",
    )
    require(
        len(names) <= 1 and all(map(is_literal, names)),
        "it counts each resource apart: name exactly one path or rpc, without a pattern",
    )
    require(
        not any(map(spans_segments, WILDCARD.findall("".join(match.path)))),
        "it names a resource after Spring's route, which has no {name:path}",
    )
    return "".join(names)


def _limit(rule: LimitRule, resource: str) -> SentinelRule:
    require(not rule.shared, "it shares limits only through its own token server")
    require(rule.adaptive is None, "its system rules do not keep a stated median latency")
    require(rule.answer == TOO_MANY_REQUESTS, "the application chooses the 'answer' there")
    if rule.by:
        return _per_key(rule, resource)
    if rule.rate is None:
        assert rule.concurrency is not None, "a limit has a rate, a concurrency or is adaptive"
        require(not rule.wait_s, "it cannot 'wait' for a free place")
        if not (resource or rule.concurrency):
            return SentinelRule("system", {"qps": 0})
        if not resource:
            # Subtract one: Sentinel rejects a call only if more than `maxThread` calls are already
            # running.
            return SentinelRule("system", {"maxThread": rule.concurrency - 1})
        return SentinelRule(
            "flow", {"resource": resource, "grade": _THREADS, "count": rule.concurrency}
        )
    calls, per_s = rule.rate
    flow = {"resource": resource, "grade": _PER_SECOND}
    if resource and (rule.burst or calls) == 1:
        # Sentinel drops a paced rule whose queueing time is 0, and says so only in its own log.
        waiting_ms = max(1, milliseconds(rule.wait_s))
        pacing = {"controlBehavior": _PACING, "maxQueueingTimeMs": waiting_ms}
        return SentinelRule("flow", {**flow, "count": calls / per_s, **pacing})
    require(
        per_s == 1 and rule.burst in (None, calls) and not rule.wait_s,
        "it counts per second, without 'burst' or 'wait', unless one path or rpc has 'burst: 1'",
    )
    if not resource:
        return SentinelRule("system", {"qps": calls})
    return SentinelRule("flow", {**flow, "count": calls})


def _per_key(rule: LimitRule, resource: str) -> SentinelRule:
    require(len(rule.by) == 1, "it counts by one key only")
    require(not rule.wait_s, "it cannot 'wait' in a limit with 'by'")
    # Give the rule a resource name of its own. If it used the same resource as the other rules,
    # Sentinel would count by the call's first argument, which is not the rule's key.
    named = {"resource": f"{resource} by {rule.by[0]}".lstrip(), "paramIdx": 0}
    if position := _argument_of(rule):
        named = {"resource": resource, "paramIdx": int(position)}
    if rule.rate is None:
        return SentinelRule("param-flow", {**named, "grade": _THREADS, "count": rule.concurrency})
    calls, per_s = rule.rate
    extra = (rule.burst or calls) - calls
    require(extra >= 0, "its 'burst' cannot be below the number of calls in 'rate'")
    require(per_s == int(per_s), "it counts in whole seconds")
    counted = {"count": calls, "durationInSec": int(per_s), "burstCount": extra}
    return SentinelRule("param-flow", {**named, "grade": _PER_SECOND, **counted})


# --- breakers ------------------------------------------------------------------------------


def _breakers(service: str, rules: RuleSet) -> Iterator[Expression[BreakerRule, SentinelRule]]:
    def conflict(
        earlier: Expression[BreakerRule, SentinelRule], later: BreakerRule, _: object
    ) -> str:
        # An earlier breaker of the same level is no obstacle if its resource and the caller's name
        # decide on it, because `Callee.rules_for` gives each caller just a resource's first one.
        first = earlier.rule
        is_decided = _has_level(first) and depends_only_on_caller(_of_callers(first))
        return "" if first.level != later.level or is_decided else "which comes first"

    return express_in_order(rules.breakers, lambda rule: _breaker(rule, service), conflict)


def _has_level(rule: BreakerRule) -> bool:
    """Whether a breaker counts the calls that its resource would."""
    return rule.level == ("method" if feign_resource(rule) else "service")


def _breaker(rule: BreakerRule, service: str) -> SentinelRule:
    require(
        _has_level(rule),
        "its breakers need 'level: service', or 'level: method' and the name of a Feign method",
    )
    _require_known_callee(rule)
    when = rule.open_when
    require(when.in_a_row is None, "it cannot count failures 'in-a-row': use 'ratio'")
    assert when.ratio is not None, "a breaker has a ratio or counts in a row"
    require(
        rule.longest_s <= rule.open_for_s, "it never stays open longer: set 'longest' to 'open-for'"
    )
    require(rule.open_for_s == int(rule.open_for_s), "'open-for' must be whole seconds")
    require(rule.probe.calls == 1 and not rule.probe.http, "it probes with exactly one call")
    require(rule.answer is None, "it raises an exception and cannot give an 'answer'")
    common = {
        "resource": feign_resource(rule) or service,
        "timeWindow": int(rule.open_for_s),
        "minRequestAmount": when.of_at_least,
        "statIntervalMs": milliseconds(when.within_s),
    }
    # Lower the threshold very slightly. Sentinel's breaker opens only above its threshold, whereas
    # ours opens on reaching it.
    threshold = max(0.0, round(when.ratio - 1e-9, 9))
    failure = replace(rule.failure, marked=None)
    if failure.slower_than_s is None:
        require(failure == _EVERY_FAILURE, "it counts every exception: leave 'failure' out")
        return SentinelRule("degrade", {**common, "grade": _ERROR_RATIO, "count": threshold})
    require(
        not failure.status and not failure.errors,
        "it counts slow calls or failed ones, not both: set 'status' and 'errors' to []",
    )
    slow = {"count": milliseconds(failure.slower_than_s), "slowRatioThreshold": threshold}
    return SentinelRule("degrade", {**common, "grade": _SLOW_RATIO, **slow})
