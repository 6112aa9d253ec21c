"""Converts Sentinel's flow, degrade, parameter, system and authority rules.

The input is a JSON list whose entries do not name their type. Sentinel's data sources, its
dashboard's API and its `getRules` command all use this format. Spring's `/actuator/sentinel` has
several such lists.
"""

from __future__ import annotations

import re
from typing import Any, NamedTuple

from ssgovern.capabilities.rules.importers.conversion import (
    Conversion,
    ForeignFields,
    NotCarriedError,
    Plain,
    as_list,
    calls_per,
    exactly,
    path_pattern,
    percent,
    seconds,
)

_SYSTEM = ("highestSystemLoad", "highestCpuUsage", "avgRt", "maxThread", "qps")
_HTTP = re.compile(r"(?:([A-Z]+):)?(?:https?://([^/:]+)(?::\d+)?|(?=/))(/.*)?")
_RPC = re.compile(r"(\w+(?:\.\w+)+)(?:[:/](\w+)(?:\(.*\))?)?")


class _Resource(NamedTuple):
    """The calls that a Sentinel resource stands for."""

    name: str
    service: str
    match: Plain
    at: str = ""
    """Where its rules apply: `caller` if the resource is an outgoing call, otherwise empty."""


def carry_over(values: list[Any], conversion: Conversion) -> None:
    """Convert the rules of all files."""
    entries = [entry for value in values for entry in _entries_in(value) if isinstance(entry, dict)]
    # The dashboard nests parameter and authority rules in a field named `rule`.
    rules = [
        each | each["rule"] if isinstance(each.get("rule"), dict) else each for each in entries
    ]
    for number, rule in enumerate(rules, 1):
        fields = ForeignFields(rule)
        if fields.has("resource", *_SYSTEM):
            with conversion.converting(f"rule {number} ({rule.get('resource', 'system')})", fields):
                _convert(fields, rules, conversion)


def _entries_in(value: object) -> list[Any]:
    if not isinstance(value, dict):
        return as_list(value)
    if not isinstance(value.get("rules"), dict):
        return as_list(value.get("data", value))
    listed = (entry for each in value["rules"].values() for entry in as_list(each))
    return [{"app": value.get("appName"), **each} for each in listed if isinstance(each, dict)]


def _convert(fields: ForeignFields, rules: list[Plain], conversion: Conversion) -> None:
    fields.ignore("id ip port gmtCreate gmtModified rule")
    app = conversion.service or fields.text("app")
    fields.ignore("app")
    if not app:
        raise NotCarriedError("it names no app: pass --service")
    if fields.has(*_SYSTEM):
        _system(fields, app, conversion)
    elif fields.has("resourceMode", "intervalSec"):
        raise NotCarriedError(
            "it limits a route of Spring Cloud Gateway, whose paths are not in it"
        )
    elif fields.has("timeWindow"):
        _degrade(fields, _resource(fields, app), conversion)
    elif fields.has("count"):
        _flow(fields, _resource(fields, app), rules, conversion)
    else:
        _authority(fields, _resource(fields, app), conversion)


def _resource(fields: ForeignFields, app: str) -> _Resource:
    name = fields.text("resource")
    if fields.flag("regex") and name.startswith("/"):
        return _Resource(name, app, {"path": f"~{name}"})
    if http := _HTTP.fullmatch(name):
        match = ({"method": http[1]} if http[1] else {}) | {"path": path_pattern(http[3] or "/")}
        if http[2] and ("." in http[2] or http[2] == "localhost"):
            raise NotCarriedError(f"{http[2]} is a host and not a service, so no rule governs it")
        if http[2]:
            return _Resource(name, http[2], {"caller": exactly(app), **match}, "caller")
        return _Resource(name, app, match)
    if rpc := _RPC.fullmatch(name):
        return _Resource(name, app, {"rpc": f"{rpc[1]}/{rpc[2] or '*'}"})
    raise NotCarriedError(
        "its resource is a name in the code, not a path or an RPC method: replace it by the path"
    )


def _flow(
    fields: ForeignFields, resource: _Resource, rules: list[Plain], conversion: Conversion
) -> None:
    if fields.number("strategy"):
        raise NotCarriedError("it depends on another resource (strategy relate or chain)")
    origin, count = fields.text("limitApp", "default"), fields.number("count")
    rule: Plain = {"name": resource.name, "match": dict(resource.match)}
    if origin == "other":
        named = {str(r.get("limitApp")) for r in rules if r.get("resource") == resource.name}
        others = [f"!{exactly(each)}" for each in sorted(named - {"default", "other", "None"})]
        rule["match"]["caller"] = ["*", *others]
    elif origin != "default":
        rule["match"]["caller"] = exactly(origin)
    if fields.has("paramIdx"):
        rule |= {"on": False, "by": [f"query:argument-{fields.number('paramIdx'):.0f}"]}
        conversion.note("turned off: in 'by', name the header or query parameter of its argument")
    elif count <= 0:
        conversion.add(resource.service, "switch", rule | {"on": True, "answer": {"status": 429}})
        return
    elif origin == "other":
        rule["by"] = ["caller"]
    conversion.add(
        resource.service, "limit", rule | {"at": resource.at} | _amount(fields, conversion)
    )


def _amount(fields: ForeignFields, conversion: Conversion) -> Plain:
    count, behaviour = fields.number("count"), fields.number("controlBehavior")
    wait_ms, cluster = fields.number("maxQueueingTimeMs", 500), fields.child("clusterConfig")
    is_shared = fields.flag("clusterMode") and cluster.number("thresholdType") == 1
    is_open = not cluster.flag("fallbackToLocalWhenFail", default=True)
    fields.ignore("warmUpPeriodSec refResource")
    cluster.ignore(" ".join(cluster.raw))
    if fields.number("grade", 1) == 0:
        return {"concurrency": int(count)}
    amount: Plain = {"rate": calls_per(count, fields.number("durationInSec", 1))}
    if behaviour in (1, 3):
        conversion.note("the limit has no warm-up: see balance.warmup in a call rule")
    if behaviour in (2, 3):
        amount |= {"burst": 1, "wait": seconds(wait_ms / 1000)}
    elif extra := fields.number("burstCount"):
        amount["burst"] = int(count + extra)
    return amount | ({"shared": True, "alone": "open" if is_open else ""} if is_shared else {})


def _degrade(fields: ForeignFields, resource: _Resource, conversion: Conversion) -> None:
    grade, count = fields.number("grade"), fields.number("count")
    slow_ratio, pause = fields.number("slowRatioThreshold", 1), fields.number("timeWindow")
    when: Plain = {
        "ratio": percent(100 * (count if grade == 1 else slow_ratio)),
        "of-at-least": int(fields.number("minRequestAmount", 5)),
        "within": seconds(fields.number("statIntervalMs", 1000) / 1000),
    }
    rule: Plain = {"name": resource.name, "match": resource.match, "level": "method"}
    if grade == 0:
        rule["failure"] = {
            "status": [],
            "errors": ["timeout"],
            "slower-than": seconds(count / 1000),
        }
    elif grade == 2:
        when = {"in-a-row": int(count) + 1}
        conversion.note("its count of errors in a period became errors in a row")
    if fields.text("limitApp", "default") != "default":
        conversion.note("not carried over: limitApp")
    times = {"open-when": when, "open-for": seconds(pause), "longest": seconds(pause)}
    conversion.add(resource.service, "breaker", rule | times)


def _authority(fields: ForeignFields, resource: _Resource, conversion: Conversion) -> None:
    callers = [exactly(e.strip()) for e in fields.text("limitApp").split(",") if e.strip()]
    if not callers:
        raise NotCarriedError("it has neither a count nor callers")
    is_allow_list = fields.number("strategy") == 0
    # For an allow list, reject every named caller that is not listed. As in Sentinel, a request
    # that names no caller is let through.
    match = {"caller": ["*", *(f"!{each}" for each in callers)] if is_allow_list else callers}
    rule = {"name": resource.name, "on": True, "match": resource.match | match}
    conversion.add(resource.service, "switch", rule | {"answer": {"status": 403}})


def _system(fields: ForeignFields, app: str, conversion: Conversion) -> None:
    fields.ignore("limitApp resource")
    found = {name: value for name in _SYSTEM if (value := fields.number(name, -1)) >= 0}
    for name, value in found.items():
        amounts: dict[str, Plain] = {
            "qps": {"rate": calls_per(value)},
            "maxThread": {"concurrency": int(value)},
            "avgRt": {"adaptive": {"median": seconds(value / 1000)}},
        }
        if (amount := amounts.get(name)) is None:
            conversion.note(f"not carried over: {name}; an adaptive limit protects a process")
        else:
            conversion.add(app, "limit", {"name": f"system {name}", **amount})
