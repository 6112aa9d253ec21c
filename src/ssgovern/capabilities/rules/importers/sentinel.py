"""Converts Sentinel's flow, degrade, parameter, system, authority and gateway rules.

The input is a JSON list whose entries do not name their type. Sentinel's data sources, its
dashboard's API and its `getRules` command all use this format. Spring's `/actuator/sentinel` has
several such lists.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Any, NamedTuple

from ssgovern.capabilities.rules.importers import sentinel_gateway
from ssgovern.capabilities.rules.importers.conversion import (
    Conversion,
    ForeignFields,
    NotCarriedError,
    Plain,
    as_list,
    calls_per,
    exactly,
    percent,
    seconds,
)
from ssgovern.capabilities.rules.java.sentinel import DUBBO_RESOURCE, ORIGIN_KEY
from ssgovern.sdk.rules.language.matching import parse_address

_SYSTEM = ("highestSystemLoad", "highestCpuUsage", "avgRt", "maxThread", "qps")
_HTTP = re.compile(r"(?:okhttp:)?(?:([A-Z]+):)?(?:https?://([^/:]+)(:\d+)?|(?=/))(/.*)?")
_GRPC = re.compile(r"\w+(?:\.\w+)+/\w+")
_JAVA_TYPE = re.compile(r"(?:[a-z]\w*\.){2,}[A-Z][\w$]*")
_SPRING_WILDCARD = re.compile(r"(\{(?:[^{}]|\{[^{}]*\})*\}|\*\*|\*|\?)")
_CLOSED = {"concurrency": 0}
_ORIGIN = "limitApp became 'caller', which only governed callers send, in the header ssg-caller"
_PARSED_ORIGIN = (
    "a name in limitApp became the key 'origin'. Move the code of your RequestOriginParser into a"
    ' LimitKey bean called origin, or in Python @ssgovern.limit_key("origin"). Until then these'
    " rules are not enforced. If it returns the calling service's name, match by 'caller' instead"
)
_ADDRESSES = (
    "an address in limitApp became 'ip', the address that the service's web server reports. Behind"
    " a gateway, that is the client's only with server.forward-headers-strategy=native in Spring,"
    " or with `proxies` in the SDK's `govern`"
)
_ARGUMENTS = (
    "a parameter rule counts by the argument of a guarded method, if that is a text, a number, a"
    " UUID or an enum. Unlike in Sentinel, a collection or another object is not limited"
)
_EXCEPTIONS = (
    "a breaker on exceptions now counts 5xx, lost calls, and the failures that a service marks,"
    " such as an exception that its handler answers with 200. Unlike in Sentinel, a 4xx or a"
    " business exception does not count, unless failure.status or ssgovern.failures.record lists it"
)
_IN_JAVA = (
    "the starter obeys these rules. An application that keeps Sentinel"
    " instead obeys them once its data sources read the group"
    " SENTINEL_GROUP: APPLICATION-flow-rules and the like, or in a Spring Cloud Gateway"
    " APPLICATION-gw-flow and APPLICATION-gw-api-group; see rules check --java"
)


class _Resource(NamedTuple):
    """The calls that a Sentinel resource stands for."""

    name: str
    service: str
    match: Plain
    at: str = ""
    """Where its rules apply: `caller` for an outgoing call or a block of code, otherwise empty."""
    app: str = ""
    """The application that makes the outgoing call."""

    is_block: bool = False
    """Whether it is a method or a block of code, whose arguments a limit can count by."""

    @property
    def part(self) -> Plain:
        return sentinel_gateway.part_for(self.app or self.service, self.service)


def carry_over(values: list[Any], conversion: Conversion) -> None:
    """Convert the rules of all files."""
    found = [(value, dict(sentinel_gateway.routes_in(value))) for value in values]
    routes = {name: uri for _, some in found for name, uri in some.items()}
    listed = (entry for value, some in found if not some for entry in _entries_in(value))
    entries = [raw_rule for raw_rule in listed if isinstance(raw_rule, dict)]
    # The dashboard nests parameter and authority rules in a field named `rule`.
    rules = [
        entry | entry["rule"] if isinstance(entry.get("rule"), dict) else entry for entry in entries
    ]
    if not any(ForeignFields(raw_rule).has("resource", *_SYSTEM) for raw_rule in rules):
        return
    conversion.remark(_IN_JAVA)
    # `--service` may rename one app, but must not merge several.
    renames = (
        conversion.service and len({str(rule["app"]) for rule in rules if rule.get("app")}) == 1
    )
    apps = [
        conversion.service if renames else rule.get("app") or conversion.service for rule in rules
    ]
    rules = [raw_rule | {"app": app} for raw_rule, app in zip(rules, apps, strict=True)]
    for number, rule in enumerate(rules, 1):
        if "apiName" in rule:
            continue
        fields = ForeignFields(rule)
        name = rule.get("resource") or ("system" if fields.has(*_SYSTEM) else "no resource")
        with conversion.converting(f"rule {number} ({name})", fields):
            _convert(fields, rules, routes, conversion)


def _entries_in(value: object) -> list[Any]:
    if not isinstance(value, dict):
        return as_list(value)
    if not isinstance(value.get("rules"), dict):
        return as_list(value.get("data", value))
    listed = (entry for rules_of_app in value["rules"].values() for entry in as_list(rules_of_app))
    return [
        {"app": value.get("appName"), **raw_rule}
        for raw_rule in listed
        if isinstance(raw_rule, dict)
    ]


def _convert(
    fields: ForeignFields, rules: list[Plain], routes: Mapping[str, str], conversion: Conversion
) -> None:
    fields.ignore("id ip port gmtCreate gmtModified rule")
    if not (app := fields.text("app")):
        raise NotCarriedError("it names no app: pass --service")
    if fields.has(*_SYSTEM):
        _system(fields, app, conversion)
    elif not fields.text("resource").strip() or fields.number("count") < 0:
        raise NotCarriedError("Sentinel ignores a rule without a resource or with a negative count")
    elif fields.has("resourceMode", "intervalSec", "paramItem", "burst", "maxQueueingTimeoutMs"):
        sentinel_gateway.convert_flow(fields, app, rules, routes, conversion)
    elif fields.has("timeWindow"):
        _degrade(fields, _resource(fields, app, routes, conversion), conversion)
    elif fields.has("count"):
        _flow(fields, _resource(fields, app, routes, conversion), rules, conversion)
    else:
        _authority(fields, _resource(fields, app, routes, conversion), conversion)


# --- resources -----------------------------------------------------------------------------


def _resource(
    fields: ForeignFields, app: str, routes: Mapping[str, str], conversion: Conversion
) -> _Resource:
    name = fields.text("resource")
    if fields.flag("regex"):
        if not name.removeprefix("^").startswith("/"):
            raise NotCarriedError("its regular expression is not one of paths")
        conversion.note(
            "all paths that fit now count together; Sentinel counts each resource apart"
        )
        return _Resource(name, app, {"path": f"~{name}"})
    if http := _HTTP.fullmatch(name):
        return _http_resource(http, app, conversion)
    dubbo = DUBBO_RESOURCE.fullmatch(name)
    if _GRPC.fullmatch(name) or (dubbo and (dubbo[2] or _JAVA_TYPE.fullmatch(dubbo[1]))):
        # Both sides of a call use this name, and so does an annotated method that has no other.
        conversion.note(f"taken for an RPC that {app} serves: correct it if {app} makes the call")
        return _Resource(name, app, {"rpc": f"{dubbo[1]}/{dubbo[2] or '*'}" if dubbo else name})
    if re.search(r"[\s*?:/()]", name):
        raise NotCarriedError("its resource is no path, RPC method or plain name: write it by hand")
    if not (service := sentinel_gateway.service_of(name, routes, conversion)):
        conversion.note(
            f'it applies to the resource "{name}" of {app}: @Guarded or @SentinelResource in Java,'
            f' ssgovern.guard("{name}") in Python. If it is a route\'s id, the starter does not'
            " know it: pass the file with the gateway's routes too"
        )
    return _Resource(name, service or name, {"caller": exactly(app)}, "caller", app, not service)


def _http_resource(http: re.Match[str], app: str, conversion: Conversion) -> _Resource:
    method, host, port, path = http.groups()
    match: Plain = {"method": method} if method else {}
    # Spring's adapter guards `GET:http://host` on every call of the host, whatever its path.
    if path or not method:
        match["path"] = _paths(path or "/**", conversion)
    if not host:
        return _Resource(http[0], app, match)
    if host == "localhost" or parse_address(host):
        raise NotCarriedError(f"{host} is an address and not a name, so no rule governs it")
    if port:
        conversion.note(f"it now applies to every port of {host}")
    return _Resource(http[0], host.lower(), {"caller": exactly(app), **match}, "caller", app)


def _paths(route: str, conversion: Conversion) -> str | list[str]:
    """Convert a route of Spring to path patterns."""
    pieces = _SPRING_WILDCARD.split(route)
    if len(pieces) == 1:
        return route
    conversion.remark(
        "a resource with {name} or * now covers every path that fits; in Spring it covers only the "
        "route of that name, and no path that a more specific route serves"
    )
    if rest := re.fullmatch(r"([^*?]*)/(?:\*\*|\{\*\w+\})", route):
        # Spring's `/**` also fits the path that it follows.
        paths = [path for path in (rest[1], f"{rest[1]}/*") if path]
        if all(map(_is_plain_template, paths[:-1])):
            return paths if len(paths) > 1 else paths[0]
    if _is_plain_template(route):
        return route

    def expression(wildcard: str) -> str:
        if wildcard.startswith(("**", "{*")):
            return ".*"
        _, colon, own = wildcard[1:-1].partition(":")
        return f"(?:{own})" if colon else {"*": "[^/]*", "?": "[^/]"}.get(wildcard, "[^/]+")

    return "~" + "".join(
        expression(piece) if n % 2 else re.escape(piece) for n, piece in enumerate(pieces)
    )


def _is_plain_template(route: str) -> bool:
    """Whether each of a route's wildcards is a `{name}` that is alone in its segment."""
    return all(re.fullmatch(r"[^{}*?]*(\{\w+\}[^{}*?]*)?", part) for part in route.split("/"))


def _from(
    resource: _Resource, origins: list[str], conversion: Conversion, *, is_excluding: bool = False
) -> Plain:
    """Return the match for the calls of a resource that come from some origins, or from others.

    An origin is what the application's `RequestOriginParser` returns: a name or an address. That of
    an RPC is the calling application.
    """
    if resource.at:
        raise NotCarriedError("it depends on the caller's own caller (limitApp)")
    addresses = [origin for origin in origins if parse_address(origin)]
    names = [exactly(origin) for origin in origins if origin not in addresses]
    is_rpc = "rpc" in resource.match
    if names or not addresses:
        conversion.remark(_ORIGIN if is_rpc else _PARSED_ORIGIN)

    def named(patterns: object) -> Plain:
        return {"caller": patterns} if is_rpc else {"keys": {ORIGIN_KEY: patterns}}

    if not addresses:
        # As in Sentinel, a request that names no caller is none of the others.
        others = ["*", *(f"!{name}" for name in names)]
        listed_names = names if len(names) != 1 else names[0]
        return resource.match | named(others if is_excluding else listed_names)
    conversion.remark(_ADDRESSES)
    listed: Plain = {"ip": addresses}
    listed = {"any": [listed, named(names)]} if names else listed
    return resource.match | ({"not": listed} if is_excluding else listed)


# --- kinds ---------------------------------------------------------------------------------


def _flow(
    fields: ForeignFields, resource: _Resource, rules: list[Plain], conversion: Conversion
) -> None:
    if fields.number("strategy"):
        raise NotCarriedError("it depends on another resource (strategy relate or chain)")
    origin = fields.text("limitApp", "default")
    rule: Plain = {"name": resource.name, "match": resource.match}
    if fields.has("paramIdx"):
        # Sentinel does not read the `limitApp` of a parameter rule.
        _by_argument(fields, resource, conversion)
        return
    if origin == "other":
        named = {
            foreign.text("limitApp", "default")
            for foreign in map(ForeignFields, rules)
            if (foreign.take("app"), foreign.take("resource")) == (resource.service, resource.name)
            and foreign.has("count")
            and not foreign.has("timeWindow", "paramIdx")
        }
        match = _from(resource, sorted(named - {"default", "other"}), conversion, is_excluding=True)
        by = "caller" if "caller" in match else f"key:{ORIGIN_KEY}" if "keys" in match else "ip"
        rule |= {"match": match, "by": [by]}
    elif origin != "default":
        rule["match"] = _from(resource, [origin], conversion)
    rule |= {"at": resource.at} | _amount(fields, fields.quota("count"), conversion)
    conversion.add(resource.service, "limit", rule, resource.part)


def _by_argument(fields: ForeignFields, resource: _Resource, conversion: Conversion) -> None:
    """Convert a parameter rule: one limit for each value with a count of its own, and the rest."""
    position = int(fields.number("paramIdx"))
    key = str(position)
    rule: Plain = {"at": resource.at}
    if resource.is_block and position >= 0:
        conversion.remark(_ARGUMENTS)
    else:
        key, rule["on"] = f"argument{position:+}".replace("+", "-"), False
        conversion.note(
            f"turned off: only a guarded method has arguments, counted from the first. In place of"
            f" key:{key}, name a header, a query parameter, or a key that the application supplies"
        )
    excluded = []
    for item in fields.children("paramFlowItemList"):
        item.ignore("classType")
        value = exactly(item.text("object"))
        excluded.append(f"!{value}")
        own = {"name": f"{resource.name} for {item.text('object')}"} | rule
        own["match"] = resource.match | {"keys": {key: value}}
        amount = _amount(fields, item.quota("count"), conversion)
        conversion.add(resource.service, "limit", own | amount, resource.part)
    # Sentinel passes a call whose argument is null.
    match = resource.match | {"keys": {key: ["*", *excluded] if excluded else "*"}}
    rule = {"name": resource.name, "match": match, "by": [f"key:{key}"]} | rule
    amount = _amount(fields, fields.quota("count"), conversion)
    conversion.add(resource.service, "limit", rule | amount, resource.part)


def _amount(fields: ForeignFields, count: float, conversion: Conversion) -> Plain:
    behaviour = fields.number("controlBehavior")
    is_by_argument, cluster = fields.has("paramIdx"), fields.child("clusterConfig")
    wait_ms = fields.number("maxQueueingTimeMs", 0 if is_by_argument else 500)
    is_shared = fields.flag("clusterMode") and cluster.number("thresholdType") == 1
    is_open = not cluster.flag("fallbackToLocalWhenFail", default=True)
    fields.ignore("warmUpPeriodSec refResource")
    cluster.ignore(" ".join(cluster.raw))
    if (grade := fields.number("grade", 1)) not in (0, 1):
        raise NotCarriedError("Sentinel ignores a rule of this grade")
    if fields.flag("clusterMode") and not (is_shared and grade):
        conversion.note("each process now counts for itself: only a total rate can be 'shared'")
    if grade == 0:
        return {"concurrency": int(count)}
    # Only a paced rule uses the fraction of its count. Elsewhere a count of 0.5 admits no call.
    is_paced = behaviour in (2, 3)
    if not (count := count if is_paced and not is_by_argument else int(count)):
        return _CLOSED
    period_s = fields.number("durationInSec", 1) if is_by_argument else 1
    amount: Plain = {"rate": calls_per(count, period_s)}
    if behaviour in (1, 3):
        conversion.note("the limit has no warm-up: see balance.warmup in a call rule")
    if is_paced:
        amount |= {"burst": 1, "wait": seconds(wait_ms / 1000)}
    elif is_by_argument and (extra := fields.number("burstCount")):
        amount["burst"] = int(count + extra)
    if is_shared and not is_open:
        conversion.note("without a node, a process keeps its last share, not the whole count")
    return amount | ({"shared": True, "alone": "open" if is_open else ""} if is_shared else {})


def _degrade(fields: ForeignFields, resource: _Resource, conversion: Conversion) -> None:
    # Sentinel's breakers do not read `limitApp`.
    fields.ignore("limitApp")
    grade, count = fields.number("grade"), fields.quota("count")
    slow_ratio, pause = fields.number("slowRatioThreshold", 1), fields.number("timeWindow")
    if grade not in (0, 1, 2) or (grade == 1 and count >= 1):
        raise NotCarriedError("Sentinel never opens a breaker of this grade and count")
    ratio = count if grade == 1 else slow_ratio
    when: Plain = {
        # Sentinel opens only above its threshold, unless that is 100 %; ours opens on reaching it.
        "ratio": percent(100 * ratio + (0.01 if ratio < 1 else 0)),
        "of-at-least": int(fields.number("minRequestAmount", 5)),
        "within": seconds(fields.number("statIntervalMs", 1000) / 1000),
    }
    level = "method" if {"path", "rpc"} & resource.match.keys() else "service"
    rule: Plain = {"name": resource.name, "match": resource.match, "level": level}
    if grade == 0:
        rule["failure"] = {
            "status": [],
            "errors": ["timeout"],
            "slower-than": seconds(count / 1000),
        }
    else:
        rule["failure"] = {"marked": True}
        conversion.remark(_EXCEPTIONS)
    if grade == 2:
        when = {"in-a-row": int(count) + 1}
        conversion.note("its count of errors in a period became errors in a row")
    if not resource.at:
        conversion.note(
            "the breaker is now in each governed caller that has none of its own for these calls,"
            " and stops no other caller"
        )
    elif resource.part:
        # Only the first matching breaker applies, and the callee may have one for all callers.
        rule["order"] = -1
    times = {"open-when": when, "open-for": seconds(pause), "longest": seconds(pause)}
    conversion.add(resource.service, "breaker", rule | times, resource.part)


def _authority(fields: ForeignFields, resource: _Resource, conversion: Conversion) -> None:
    origins = [part.strip() for part in fields.text("limitApp").split(",") if part.strip()]
    strategy = fields.number("strategy")
    if not origins or strategy not in (0, 1) or any(fields.unread()):
        raise NotCarriedError("it has no count, and is no authority rule")
    rejected = _from(resource, origins, conversion, is_excluding=not strategy)
    rule = {"name": resource.name, "match": rejected}
    conversion.add(resource.service, "limit", rule | _CLOSED | {"answer": {"status": 403}})


def _system(fields: ForeignFields, app: str, conversion: Conversion) -> None:
    fields.ignore("limitApp resource")
    found = {name: value for name in _SYSTEM if (value := fields.number(name, -1)) >= 0}
    for name, value in found.items():
        amounts: dict[str, Plain] = {
            "qps": {"rate": calls_per(int(value))} if value >= 1 else _CLOSED,
            # Sentinel rejects a call only if more than `maxThread` calls are running already.
            "maxThread": {"concurrency": int(value) + 1},
            "avgRt": {"adaptive": {"median": seconds(value / 1000)}},
        }
        if (amount := amounts.get(name)) is None:
            conversion.note(f"not carried over: {name}; an adaptive limit protects a process")
            continue
        if name == "avgRt":
            conversion.note(
                "avgRt became an adaptive limit, which keeps the median and not the mean"
            )
        conversion.add(app, "limit", {"name": f"system {name}", **amount})
