"""Translates limits and switches for Sentinel's adapter of Spring Cloud Gateway.

The adapter counts by route, or by *API group*: a named list of paths. The gateway's own limits
become API groups. A rule for a service's callers applies to the route whose id is that name.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import replace
from typing import NamedTuple
from urllib.parse import quote

from ssgovern.capabilities.rules.java.sentinel import MARK
from ssgovern.capabilities.rules.java.translatability import (
    Expression,
    depends_only_on_caller,
    express,
    milliseconds,
    require,
    require_only,
)
from ssgovern.sdk.rules.language.matching import (
    compile_match,
    is_literal,
    is_template,
    template_expression,
)
from ssgovern.sdk.rules.language.model import (
    EVERY_SERVICE,
    TOO_MANY_REQUESTS,
    LimitRule,
    Match,
    RuleSet,
    SwitchRule,
)
from ssgovern.sdk.rules.language.request import PlainRequest

FLOWS, API_GROUPS = SUFFIXES = "-gw-flow", "-gw-api-group"
"""Without `-rules`, because `api-gw-flow-rules` is an item of the application `api-gw`."""

PARSE_STRATEGIES = {"ip": 0, "header": 2, "query": 3, "cookie": 4}
_ROUTE, _API_GROUP = 0, 1
_THREADS, _PER_SECOND, _PACING = 0, 1, 2
_EXACT, _REGEX = 0, 2
_VALUES = ("headers", "query", "cookies")

Fields = dict[str, object]


class GatewayRule(NamedTuple):
    """A flow rule, and the API group that it names, if any."""

    flow: Fields
    api_group: Fields | None = None


def render(
    suffix: str, application: str, own: RuleSet, services: Mapping[str, RuleSet]
) -> bytes | None:
    """Return a gateway's flow rules or API groups, encoded, or None if it has none."""
    caller = PlainRequest(caller=application)
    found = list(of_gateway(own))
    for service, rules in sorted(services.items()):
        found += [
            expression
            for expression in of_route(service, rules)
            if expression.translation
            and compile_match(_without_values(expression.rule.match))(caller)
        ]
    listed = [
        gateway_rule.flow | {MARK: rule.id} if suffix == FLOWS else gateway_rule.api_group
        for rule, gateway_rule, _ in found
        if gateway_rule
    ]
    return json.dumps([*filter(None, listed)], ensure_ascii=False).encode() if any(listed) else None


def of_gateway(rules: RuleSet) -> Iterator[Expression[LimitRule | SwitchRule, GatewayRule]]:
    """Translate the limits of a service that is itself a gateway."""
    return _expressed((limit for limit in rules.limits if limit.at == "callee"), "")


def of_route(
    service: str, rules: RuleSet
) -> Iterator[Expression[LimitRule | SwitchRule, GatewayRule]]:
    """Translate the switches and limits that a gateway applies to its calls of a service."""
    limits = (limit for limit in rules.limits if limit.at != "callee")
    return _expressed([*rules.switches, *limits], service)


def _expressed(
    rules: Iterable[LimitRule | SwitchRule], route: str
) -> Iterator[Expression[LimitRule | SwitchRule, GatewayRule]]:
    return (express(candidate, lambda rule: _translate(rule, route)) for candidate in rules)


def _translate(rule: LimitRule | SwitchRule, route: str) -> GatewayRule:
    if not route:
        require_only(rule.match, "path", *_VALUES)
        paths = [_path(pattern) for pattern in rule.match.path or ("*",)]
        flow = {"resource": rule.id, "resourceMode": _API_GROUP, **_counting(rule)}
        return GatewayRule(flow, {"apiName": rule.id, "predicateItems": paths})
    require(
        not rule.document.startswith(f"{EVERY_SERVICE}."),
        "a route's rule needs the name of the service, not '*'",
    )
    require(
        depends_only_on_caller(_without_values(rule.match)),
        "a route's rule can match only by 'caller' and one value; limit paths in the gateway's"
        " own rules",
    )
    return GatewayRule({"resource": route, "resourceMode": _ROUTE, **_counting(rule)})


def _without_values(match: Match) -> Match:
    return replace(match, headers=(), query=(), cookies=())


def _path(pattern: str) -> Fields:
    """Sentinel compares the path as it was sent, so text is percent-encoded."""
    require(not pattern.startswith("!"), "an API group cannot exclude a path")
    if pattern.startswith("~"):
        return {"pattern": _in_java(pattern[1:]), "matchStrategy": _REGEX}
    encoded = quote(pattern, safe="/{}*:@!$&'()+,;=")
    if is_literal(pattern) and not is_template(pattern):
        return {"pattern": encoded, "matchStrategy": _EXACT}
    return {"pattern": template_expression(encoded), "matchStrategy": _REGEX}


def _in_java(expression: str) -> str:
    require(
        expression.isascii() and not re.search(r"\(\?P|\\v|(?<!\\)\{(?!\d+,?\d*\})", expression),
        r"Java reads its regular expression differently: avoid (?P, \v, a bare { and non-ASCII",
    )
    return expression


def _counting(rule: LimitRule | SwitchRule) -> Fields:
    if isinstance(rule, SwitchRule):
        require(rule.answer is None, "the gateway's block handler chooses the 'answer'")
        return {"grade": _PER_SECOND, "count": 0, **_parameter(rule.match, ())}
    require(not rule.shared, "each gateway counts for itself: it cannot be 'shared'")
    require(rule.adaptive is None, "it has no 'adaptive' limits")
    require(rule.answer == TOO_MANY_REQUESTS, "the gateway's block handler chooses the 'answer'")
    return _amount(rule) | _parameter(rule.match, rule.by)


def _amount(rule: LimitRule) -> Fields:
    if rule.rate is None:
        require(not rule.wait_s, "it cannot 'wait' for a free place")
        return {"grade": _THREADS if rule.concurrency else _PER_SECOND, "count": rule.concurrency}
    calls, per_s = rule.rate
    require(per_s == int(per_s), "it counts in whole seconds")
    counted: Fields = {"grade": _PER_SECOND, "count": calls, "intervalSec": int(per_s)}
    if (rule.burst or calls) == 1:
        waiting_ms = milliseconds(rule.wait_s)
        return counted | {"controlBehavior": _PACING, "maxQueueingTimeoutMs": waiting_ms}
    require(not rule.wait_s, "it can 'wait' only with 'burst: 1'")
    require((rule.burst or calls) >= calls, "its 'burst' is 1, or at least the calls in 'rate'")
    return counted | {"burst": (rule.burst or calls) - calls}


def _parameter(match: Match, by: tuple[str, ...]) -> Fields:
    """Sentinel reads one value of a request, may test it, and counts each value apart."""
    sources = (("header", match.headers), ("query", match.query), ("cookie", match.cookies))
    tests = {f"{source}:{name}": patterns for source, named in sources for name, patterns in named}
    if not (keys := {*tests, *by}):
        return {}
    require(len(keys) == 1, "it reads only one value of a request, for 'match' and 'by' together")
    source, _, name = (key := keys.pop()).partition(":")
    require(source in PARSE_STRATEGIES, "it counts only by ip, a header, a query or a cookie")
    item: Fields = {"parseStrategy": PARSE_STRATEGIES[source], "fieldName": name or None}
    if key in tests:
        pattern, *others = tests[key]
        is_regex = bool(by) and pattern.startswith("~")
        require(
            not others and pattern and (is_literal(pattern) or is_regex),
            "it counts each value apart: match one plain value, or a regular expression with 'by'",
        )
        item["pattern"] = _in_java(pattern[1:]) if is_regex else pattern
        item["matchStrategy"] = _REGEX if is_regex else _EXACT
    return {"paramItem": item}
