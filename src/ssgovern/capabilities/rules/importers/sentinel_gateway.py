"""Converts the flow rules and API groups of Sentinel's adapter for Spring Cloud Gateway."""

from __future__ import annotations

import re

from ssgovern.capabilities.rules.importers.conversion import (
    Conversion,
    ForeignFields,
    NotCarriedError,
    Plain,
    as_list,
    calls_per,
    exactly,
    seconds,
)
from ssgovern.capabilities.rules.java.gateway import PARSE_STRATEGIES

_SOURCES = {number: source for source, number in PARSE_STRATEGIES.items()}
_FIELDS = {"header": "headers", "query": "query", "cookie": "cookies"}
_HOST, _ANT, _REGEX, _CONTAINS = 1, 1, 2, 3
_UNITS_S = {0: 1, 1: 60, 2: 3600, 3: 86400}
_ANT_WILDCARD = re.compile(r"(/\*\*|\*|\?|\{\w+\})")
_ANT_EXPRESSIONS = {"/**": "(?:/.*)?", "*": "[^/]*", "?": "[^/]"}


def convert_flow(
    fields: ForeignFields, app: str, rules: list[Plain], conversion: Conversion
) -> None:
    """Convert one flow rule of the gateway `app`. `rules` includes its API groups."""
    # Gateway rules have no such fields, though files often do.
    fields.ignore("limitApp strategy")
    name = fields.text("resource")
    match: Plain = {"caller": exactly(app)}
    service, at = name, "caller"
    if fields.number("resourceMode"):
        service, at, match = app, "", {"path": _paths(name, app, rules)}
    rule: Plain = {"name": name, "match": match, "at": at, **_amount(fields)}
    if item := fields.child("paramItem"):
        rule["by"] = [_parameter(item, match)]
    if at:
        conversion.note(
            f"it applies to the route {name}, and to the service of that name if ss-govern's own"
            " gateway takes over"
        )
    conversion.add(service, "limit", rule)


def _amount(fields: ForeignFields) -> Plain:
    count, burst = int(fields.quota("count")), int(fields.number("burst"))
    # The dashboard states the period as a number of units.
    unit_s = _UNITS_S.get(int(fields.number("intervalUnit")), 1)
    period_s = fields.number("intervalSec", fields.number("interval", 1) * unit_s)
    is_paced = fields.number("controlBehavior") == 2
    wait_ms = fields.number("maxQueueingTimeoutMs", 500)
    if fields.number("grade", 1) == 0 or not count:
        return {"concurrency": count}
    if period_s <= 0:
        raise NotCarriedError("Sentinel ignores a rule without a positive interval")
    rate = {"rate": calls_per(count, period_s)}
    if is_paced:
        return rate | {"burst": 1, "wait": seconds(wait_ms / 1000)}
    return rate | ({"burst": count + burst} if burst else {})


def _parameter(item: ForeignFields, match: Plain) -> str:
    """Return the key that a rule counts by, and add its test to the match."""
    item.ignore("index")
    strategy, name = int(item.number("parseStrategy")), item.text("fieldName")
    source, name = ("header", "host") if strategy == _HOST else (_SOURCES.get(strategy, ""), name)
    pattern, how = item.text("pattern"), item.number("matchStrategy")
    if not source or (pattern and (source == "ip" or how not in (0, _REGEX, _CONTAINS))):
        raise NotCarriedError("its paramItem has no counterpart: write it by hand")
    if pattern:
        tests = {_REGEX: f"~{pattern}", _CONTAINS: f"~.*{re.escape(pattern)}.*"}
        match[_FIELDS[source]] = {name: tests.get(int(how)) or exactly(pattern)}
    return source if source == "ip" else f"{source}:{name}"


def _paths(name: str, app: str, rules: list[Plain]) -> list[str]:
    groups = [each for each in rules if (each.get("apiName"), each["app"]) == (name, app)]
    items = [ForeignFields(e) for group in groups for e in as_list(group.get("predicateItems"))]
    if not items:
        raise NotCarriedError(f"the API group {name} is not in these files: pass its file too")
    return [path for each in items for path in _patterns(each)]


def _patterns(item: ForeignFields) -> list[str]:
    pattern, how = item.text("pattern"), item.number("matchStrategy")
    if how == _REGEX:
        return [f"~{pattern}"]
    if how != _ANT:
        return [f"~{re.escape(pattern)}" if "{" in pattern else exactly(pattern)]
    if prefix := re.fullmatch(r"([^*?{]*)/\*\*", pattern):
        return [each for each in (prefix[1], f"{prefix[1]}/*") if each]
    pieces = _ANT_WILDCARD.split(pattern)
    if len(pieces) == 1 or any("{" in each for each in pieces[::2]):
        raise NotCarriedError(f"the prefix {pattern} is no plain Ant pattern: write it by hand")
    expressions = (
        _ANT_EXPRESSIONS.get(each, "[^/]+") if index % 2 else re.escape(each)
        for index, each in enumerate(pieces)
    )
    return ["~" + "".join(expressions)]
