"""Converts the flow rules and API groups of Sentinel's adapter for Spring Cloud Gateway.

Its rules name a route's id, while ours name the service that the route forwards to.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping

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
from ssgovern.sdk.rules.language.roles import checksum

_SOURCES = {number: source for source, number in PARSE_STRATEGIES.items()}
_FIELDS = {"header": "headers", "query": "query", "cookie": "cookies"}
_HOST, _ANT, _REGEX, _CONTAINS = 1, 1, 2, 3
_UNITS_S = {0: 1, 1: 60, 2: 3600, 3: 86400}
_ANT_WILDCARD = re.compile(r"(/\*\*|\*|\?|\{\w+\})")
_ANT_EXPRESSIONS = {"/**": "(?:/.*)?", "*": "[^/]*", "?": "[^/]"}
_OF_LOCATOR = re.compile(r"(?:Reactive)?CompositeDiscoveryClient_(.+)")
_BALANCED = re.compile(r"(?:lb|\w+Lb):(?:\w+:)?//([^/:${}]+)(?::\d+)?/?")


def routes_in(value: object) -> Iterator[tuple[str, str]]:
    """Yield the id and the URI of each route in a gateway's settings, or in a list of routes."""
    if isinstance(value, dict) and "uri" in value and {"id", "route_id"} & value.keys():
        yield str(value.get("id", value.get("route_id"))), str(value["uri"])
    elif isinstance(value, dict | list):
        for element in value.values() if isinstance(value, dict) else value:
            yield from routes_in(element)


def service_of(route: str, routes: Mapping[str, str], conversion: Conversion) -> str | None:
    """Return the service behind a route; None if no route is known to have that id."""
    services = {k: found[1] for k, uri in routes.items() if (found := _BALANCED.fullmatch(uri))}
    if located := _OF_LOCATOR.fullmatch(route):
        services.setdefault(route, located[1])
    if route not in services:
        if route in routes:
            raise NotCarriedError("its route names no service: limit the gateway's own paths")
        return None
    service = services[route]
    if service != route:
        conversion.note(
            f"it now applies to the gateway's calls of {service}. While the gateway keeps Sentinel"
            f" and lacks the starter, write {route} as its service instead"
        )
    if others := [
        route_id for route_id in services if services[route_id] == service and route_id != route
    ]:
        conversion.note(f"it also counts the routes {', '.join(others)}: add a match on the path")
    return service


def convert_flow(
    fields: ForeignFields,
    app: str,
    rules: list[Plain],
    routes: Mapping[str, str],
    conversion: Conversion,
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
    if at and (known := service_of(name, routes, conversion)):
        service = known
    elif at:
        conversion.note(
            f"only Sentinel knows a route by its id. With the starter or ss-govern's own gateway,"
            f" this limits nothing unless the route forwards to a service called {name}: pass the"
            " file with the gateway's routes too"
        )
    conversion.add(service, "limit", rule, part_for(app, service))


def part_for(app: str, service: str) -> Plain:
    """Keep an application's rules for another service apart, so that no import replaces them."""
    if app == service:
        return {}
    words = "-".join(re.findall("[a-z0-9]+", app.lower()))
    return {"part": app if app == words[:32] else f"{words[:23]}-{checksum(app)}".lstrip("-")}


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
    groups = [rule for rule in rules if (rule.get("apiName"), rule["app"]) == (name, app)]
    items = [
        ForeignFields(predicate)
        for group in groups
        for predicate in as_list(group.get("predicateItems"))
    ]
    if not items:
        raise NotCarriedError(f"the API group {name} is not in these files: pass its file too")
    return [path for fields in items for path in _patterns(fields)]


def _patterns(item: ForeignFields) -> list[str]:
    pattern, how = item.text("pattern"), item.number("matchStrategy")
    if how == _REGEX:
        return [f"~{pattern}"]
    if how != _ANT:
        return [f"~{re.escape(pattern)}" if "{" in pattern else exactly(pattern)]
    if prefix := re.fullmatch(r"([^*?{]*)/\*\*", pattern):
        return [path for path in (prefix[1], f"{prefix[1]}/*") if path]
    pieces = _ANT_WILDCARD.split(pattern)
    if len(pieces) == 1 or any("{" in piece for piece in pieces[::2]):
        raise NotCarriedError(f"the prefix {pattern} is no plain Ant pattern: write it by hand")
    expressions = (
        _ANT_EXPRESSIONS.get(piece, "[^/]+") if index % 2 else re.escape(piece)
        for index, piece in enumerate(pieces)
    )
    return ["~" + "".join(expressions)]
