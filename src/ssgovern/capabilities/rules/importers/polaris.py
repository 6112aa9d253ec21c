"""Converts Polaris' routing, rate limit, circuit breaker and lane rules.

They are read in the JSON form of Polaris' API, as lists or inside its responses.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Any

from ssgovern.capabilities.rules.importers.conversion import (
    Conversion,
    ForeignFields,
    NotCarriedError,
    Plain,
    any_of,
    as_list,
    calls_per,
    exactly,
    percent,
    put_condition,
    seconds,
)
from ssgovern.sdk.rules.language.reference import fits

_BOOKKEEPING = (
    "@type id namespace revision ctime mtime etime editable deleteable metadata service_token "
    "extendInfo report cluster"
)
_ENVELOPES = ("data", "responses", "rateLimits", "rateLimit", "routings", "routing", "rules")
_COMPARISONS = ("EXACT", "REGEX", "NOT_EQUALS", "IN", "NOT_IN", "RANGE")
_OF_ROUTES = ("CUSTOM", "METHOD", "HEADER", "QUERY", "CALLER_IP", "PATH", "COOKIE")
_OF_LIMITS = ("CUSTOM", "METHOD", "HEADER", "QUERY", "CALLER_SERVICE", "CALLER_IP")
_NAMED = {
    "HEADER": "headers",
    "QUERY": "query",
    "COOKIE": "cookies",
    "CUSTOM": "caller-labels",
    "CALLER_METADATA": "caller-labels",
}
_UNNAMED = {"METHOD": "method", "PATH": "path", "CALLER_IP": "ip", "CALLER_SERVICE": "caller"}
_KEYS = {"headers": "header:", "query": "query:", "caller": "caller", "ip": "ip", "path": "path"}


def carry_over(values: list[Any], conversion: Conversion) -> None:
    """Convert the rules of all files, in the order of their priorities."""
    found = sorted(
        _rules_in(values, 0), key=lambda raw_rule: str(raw_rule.get("priority") or 0).zfill(10)
    )
    if chosen := conversion.namespace:
        found = [
            raw_rule for raw_rule in found if chosen in ({*_namespaces_in(raw_rule)} or {chosen})
        ]
    if len(namespaces := sorted({*_namespaces_in(found)})) > 1:
        conversion.remark(
            f"services and callers of the namespaces {', '.join(namespaces)} are merged"
            + ("" if chosen else ": to keep them apart, import each with --namespace")
        )
    for number, rule in enumerate(found, 1):
        fields = ForeignFields(rule)
        with conversion.converting(f"rule {rule.get('name') or number}", fields):
            fields.ignore(f"{_BOOKKEEPING} priority")
            next(convert for marks, convert in _KINDS if fields.has(*marks))(fields, conversion)
    if conversion.documents:
        conversion.remark("values are now compared with their case, which Polaris for Java ignores")


def _namespaces_in(value: object) -> Iterator[str]:
    """Yield the namespaces of the services and callers that rules name, at any depth."""
    left = [value]
    while left:
        current = left.pop()
        if isinstance(current, dict):
            if isinstance(name := current.get("namespace"), str) and name not in ("", "*"):
                yield name
            # `cluster` is the rate limit server, which is in Polaris' own namespace.
            left += [inner for key, inner in current.items() if key != "cluster"]
        elif isinstance(current, list):
            left += current


def _rules_in(value: object, depth: int) -> Iterator[Plain]:
    for element in as_list(value) if depth < 10 else ():
        if isinstance(element, dict) and any(
            ForeignFields(element).has(*marks) for marks, _ in _KINDS
        ):
            yield element
        elif isinstance(element, dict):
            envelope = ForeignFields(element)
            for name in (*_ENVELOPES, "circuitBreaker", "lanes"):
                yield from _rules_in(envelope.take(name), depth + 1)
        elif isinstance(element, list):
            yield from _rules_in(element, depth + 1)


# --- conditions ----------------------------------------------------------------------------


def _patterns(condition: ForeignFields) -> str | list[str]:
    """Convert a Polaris `MatchString` to our patterns; return none if it accepts every value."""
    comparison, value = condition.word("type", _COMPARISONS), condition.text("value")
    if condition.word("value_type", ("TEXT", "PARAMETER", "VARIABLE")) != "TEXT":
        raise NotCarriedError("it compares with a parameter or an environment variable")
    if value in ("", "*"):
        return ""
    if comparison == "REGEX":
        if value == ".+":
            return "~.+"
        # In Polaris an expression may match anywhere in the value, whereas ours must match the
        # whole value. So add `.*` at both ends. Before that, drop a final `+`: with `.*` after it,
        # it would not change which values match, but would make matching too slow.
        value = value if "|" in value else re.sub(r"(?<=[\w\].])\+$", "", value)
        start = "" if value[0] == "^" and "|" not in value else ".*"
        end = "" if re.search(r"(?<!\\)(\$|\.\*)$", value) and "|" not in value else ".*"
        body = f"(?:{value})" if "|" in value else value
        return f"~{'' if body.startswith('.*') else start}{body}{end}"
    if comparison == "RANGE" and re.fullmatch(r"\d+~\d+", value):
        return value.replace("~", "..")
    if comparison not in ("EXACT", "NOT_EQUALS", "IN", "NOT_IN"):
        raise NotCarriedError(f"the comparison {comparison} {value} has no counterpart")
    values = [part.strip() for part in value.split(",")] if comparison.endswith("IN") else [value]
    found = [("!" if comparison.startswith("NOT") else "") + exactly(text) for text in values]
    return found if len(found) > 1 else found[0]


def _labels(fields: ForeignFields, name: str) -> Plain:
    found = {key: _patterns(foreign) for key, foreign in fields.named(name).items()}
    return {key: patterns for key, patterns in found.items() if patterns and key != "*"}


def _argument(fields: ForeignFields, types: tuple[str, ...]) -> tuple[tuple[str, ...], Any]:
    """Convert a Polaris argument, which is a condition on one property of a request.

    Returns the path of our corresponding match field, and the patterns for its value.
    """
    type_, key = fields.word("type", types), fields.text("key")
    patterns = _patterns(fields.child("value"))
    if type_ in _NAMED:
        return (_NAMED[type_], key), patterns
    if type_ not in _UNNAMED:
        raise NotCarriedError(f"an argument of type {type_} has no counterpart")
    return (_UNNAMED[type_],), patterns


def _match(arguments: list[ForeignFields], conversion: Conversion, **match: Any) -> Plain:
    match = {name: value for name, value in match.items() if value}
    for fields in arguments:
        if fields.word("type", _OF_ROUTES) == "CUSTOM":
            conversion.note(
                f"the custom argument {fields.text('key')} became a label of the caller"
            )
        place, patterns = _argument(fields, _OF_ROUTES)
        if patterns:
            put_condition(match, place, patterns)
    return match


def _caller(fields: ForeignFields) -> str:
    fields.ignore("namespace")
    service = fields.text("service", "*")
    return "" if service == "*" else exactly(service)


def _interface(condition: ForeignFields) -> Plain:
    patterns = _patterns(condition)
    if isinstance(patterns, str) and re.fullmatch(r"\w+", patterns):
        # A single word without slashes could never match a path, so treat it as the name of an RPC
        # method.
        return {"rpc": f"*/{patterns}"}
    first = as_list(patterns)[0].lstrip("!~^.*(?:")
    is_rpc = bool(re.match(r"\w+(\\?\.\w+)+/", first))
    return {"rpc" if is_rpc else "path": patterns} if patterns else {}


def _head(fields: ForeignFields, *, is_on: bool) -> Plain:
    head = {"name": fields.text("name"), "note": fields.text("description")}
    return head if is_on else head | {"on": False}


# --- kinds ---------------------------------------------------------------------------------


def _routing(fields: ForeignFields, conversion: Conversion) -> None:
    if fields.word("routing_policy", ("RULEPOLICY",)) != "RULEPOLICY":
        raise NotCarriedError("only RulePolicy is converted; callers prefer their zone by default")
    head, config = _head(fields, is_on=fields.flag("enable")), fields.child("routing_config")
    config.ignore("@type")
    caller = _caller(config.child("caller"))
    callee = config.child("callee")
    callee.ignore("namespace")
    service = callee.text("service", "*")
    for number, rule in enumerate(config.children("rules") or [config], 1):
        name = " ".join(filter(None, (head["name"], rule.text("name"))))
        with conversion.converting_part(number, rule):
            match = _sources(rule, caller, conversion)
            _route(head | {"name": name, "match": match}, rule, "labels", service, conversion)


def _sources(rule: ForeignFields, caller: str, conversion: Conversion) -> Plain:
    """Convert a route's sources to a match.

    Newer Polaris consoles store the conditions in `arguments`, next to `sources`.
    """
    traffic = rule.child("arguments")
    if 0 < traffic.number("randomPercent") < 100:
        raise NotCarriedError("it applies to a random share of the calls: write a split")
    groups = _alternatives(traffic)
    return any_of(
        [
            _match(
                [*source.children("arguments"), *group],
                conversion,
                caller=_caller(source) or caller,
            )
            for source in rule.children("sources") or [ForeignFields(None)]
            for group in groups
        ]
    )


def _alternatives(traffic: ForeignFields) -> list[list[ForeignFields]]:
    """Return groups of arguments. A request matches if it fits every argument of one group."""
    arguments = traffic.children("arguments")
    is_any = traffic.word("matchMode", ("AND", "OR")) == "OR"
    return [[fields] for fields in arguments] if is_any and arguments else [arguments]


def _old_routing(fields: ForeignFields, conversion: Conversion) -> None:
    service = fields.text("service", "*")
    rules = [
        (way, foreign) for way in ("inbounds", "outbounds") for foreign in fields.children(way)
    ]
    for number, (direction, rule) in enumerate(rules, 1):
        with conversion.converting_part(number, rule):
            rule.ignore("extendInfo")
            sources = []
            for source in rule.children("sources"):
                caller = _caller(source) or (exactly(service) if direction == "outbounds" else "")
                match: Plain = {"caller": caller} if caller else {}
                for key, patterns in _labels(source, "metadata").items():
                    put_condition(match, _place_of_label(key), patterns)
                sources.append(match)
            callee = service if direction == "inbounds" else "*"
            _route({"match": any_of(sources)}, rule, "metadata", callee, conversion)


def _place_of_label(key: str) -> tuple[str, ...]:
    type_, _, name = key.removeprefix("$").partition(".")
    if not key.startswith("$"):
        return "caller-labels", key
    if type_.upper() in _NAMED:
        return _NAMED[type_.upper()], name
    if type_.upper() not in _UNNAMED:
        raise NotCarriedError(f"the label {key} has no counterpart")
    return (_UNNAMED[type_.upper()],)


def _route(
    rule: Plain, fields: ForeignFields, labels: str, callee: str, conversion: Conversion
) -> None:
    if any("ip" in alternative for alternative in rule["match"].get("any", [rule["match"]])):
        raise NotCarriedError("callers do not know their own address: match by a label instead")
    by_priority: dict[float, list[Plain]] = {}
    services = set()
    for foreign in fields.children("destinations"):
        foreign.ignore("name namespace")
        services.add(callee if foreign.text("service", "*") == "*" else foreign.text("service"))
        portion = {"to": _labels(foreign, labels), "weight": int(foreign.number("weight"))}
        priority = foreign.number("priority")
        if foreign.flag("isolate"):
            # An isolated destination must get no calls. By default, a route whose destinations are
            # all gone falls back to any instance, including isolated ones. So make it fail instead.
            rule = rule | {"otherwise": "fail"}
        else:
            by_priority.setdefault(priority, []).append(portion)
    if len(services) != 1 or not by_priority:
        raise NotCarriedError("its destinations are isolated, or are not in one service")
    if len(by_priority) > 1:
        conversion.note("only the first priority is kept: without it, calls go to any instance")
    split = by_priority[min(by_priority)]
    target = {"to": split[0]["to"]} if len(split) == 1 else {"split": split}
    conversion.add(services.pop(), "route", rule | target)


def _rate_limit(fields: ForeignFields, conversion: Conversion) -> None:
    head = _head(fields, is_on=not fields.flag("disable"))
    method = fields.child("method")
    match, by, combines = _interface(method), [], fields.flag("regex_combine")
    if match and method.word("type", _COMPARISONS) != "EXACT" and not combines:
        by.append("path")
    conditions = [_argument(foreign, _OF_LIMITS) for foreign in fields.children("arguments")]
    # Polaris repeats the arguments as labels, for its older clients.
    labels = _labels(fields, "labels")
    for place, patterns in conditions or [(_place_of_label(k), v) for k, v in labels.items()]:
        put_condition(match, place, patterns or "*")
        is_single = isinstance(patterns, str) and patterns and exactly(patterns) == patterns
        # `regex_combine` does not join the values of an argument that accepts any value.
        if not is_single and place[0] in _KEYS:
            by += [] if combines and patterns else [_KEYS[place[0]] + "".join(place[1:])]
        elif place[0] == "caller-labels":
            counted = "" if is_single else ", and all its values share one counter"
            conversion.note(f"the custom argument {place[1]} became a label of the caller{counted}")
    if match.get("ip") == "*":
        del match["ip"]
    rule = head | {"match": match, "by": by}
    wait_s = fields.number("max_queue_delay", 1)
    if (action := fields.text("action", "REJECT").upper()) not in ("REJECT", "UNIRATE"):
        conversion.note(f"not carried over: the action {action}; excess calls are rejected")
    is_open = fields.word("failover", ("FAILOVER_LOCAL", "FAILOVER_PASS")) == "FAILOVER_PASS"
    is_total = fields.word("amount_mode", ("GLOBAL_TOTAL", "SHARE_EQUALLY")) == "GLOBAL_TOTAL"
    is_shared = fields.word("type", ("GLOBAL", "LOCAL")) == "GLOBAL" and is_total
    if body := fields.child("customResponse").text("body"):
        rule["answer"] = {"body": body}
    service, concurrency = fields.text("service"), fields.child("concurrency_amount")
    if fields.word("resource", ("QPS", "CONCURRENCY")) == "CONCURRENCY":
        conversion.add(
            service, "limit", rule | {"concurrency": int(concurrency.quota("maxAmount"))}
        )
        return
    of_rates: Plain = {"burst": 1, "wait": seconds(wait_s)} if action == "UNIRATE" else {}
    if is_shared:
        of_rates |= {"shared": True, "alone": "open" if is_open else ""}
    for amount in fields.children("amounts"):
        amount.ignore("precision")
        most, period_s = amount.quota("maxAmount"), _duration_s(amount)
        allowed = of_rates | {"rate": calls_per(most, period_s)} if most else {"concurrency": 0}
        conversion.add(service, "limit", rule | allowed)


def _duration_s(amount: ForeignFields) -> float:
    if isinstance(amount.take("validDuration"), dict):
        return amount.child("validDuration").number("seconds")
    found = re.fullmatch(
        r"([0-9]{1,9}(?:\.[0-9]{1,9})?)([smh])", amount.text("validDuration", "1s")
    )
    if found is None:
        raise NotCarriedError("validDuration is not a duration")
    return float(found[1]) * {"s": 1, "m": 60, "h": 3600}[found[2]]


def _breaker(fields: ForeignFields, conversion: Conversion) -> None:
    level = fields.word("level", ("UNKNOWN", "SERVICE", "METHOD", "GROUP", "INSTANCE"))
    if level not in ("SERVICE", "METHOD", "INSTANCE"):
        raise NotCarriedError(f"the level {level} has no counterpart")
    head, matcher = _head(fields, is_on=fields.flag("enable")), fields.child("rule_matcher")
    callee = matcher.child("destination")
    callee.ignore("namespace")
    match = _match([], conversion, caller=_caller(matcher.child("source")))
    match |= _interface(callee.child("method"))
    recover, fallback = fields.child("recoverCondition"), fields.child("fallbackConfig")
    pause = seconds(recover.number("sleep_window") or 60.0)
    tail: Plain = {"open-for": pause, "longest": pause}
    if calls := int(recover.number("consecutiveSuccess")):
        tail["probe"] = {"calls": calls}
    if most := fields.number("max_ejection_percent"):
        tail["never-more-than"] = percent(most)
    if fallback.flag("enable"):
        response = fallback.child("response")
        headers = {
            foreign.text("key"): foreign.text("value") for foreign in response.children("headers")
        }
        status = int(response.number("code")) or 503
        tail["answer"] = {"status": status, "headers": headers, "body": response.text("body")}
    fallback.ignore("response")
    blocks = fields.children("block_configs")
    if blocks:
        # Polaris repeats the first block in these fields, for its older clients.
        fields.ignore("error_conditions trigger_condition")
    for block in blocks or [fields]:
        block.ignore("name")
        api = block.child("api")
        api.ignore("protocol")
        method = api.text("method", "*")
        own = _interface(api.child("path")) | ({} if method == "*" else {"method": method})
        rule = head | {
            "match": match | own,
            "level": level.lower(),
            "failure": _failure(block, conversion),
        }
        rule["open-when"] = _open_when(block)
        conversion.add(callee.text("service", "*"), "breaker", rule | tail)


def _failure(fields: ForeignFields, conversion: Conversion) -> Plain:
    failure: Plain = {}
    for foreign in fields.children("error_conditions"):
        condition = foreign.child("condition")
        if foreign.word("input_type", ("UNKNOWN", "RET_CODE", "DELAY")) == "DELAY":
            condition.ignore("type value_type")
            failure["slower-than"] = seconds(condition.number("value") / 1000)
            failure.setdefault("status", [])
            continue
        statuses = _statuses(condition)
        if not statuses or {"2xx", "200"} & set(statuses):
            # The rule must refer to the application's own return codes. Read as HTTP statuses, they
            # would match either nothing or a successful response. "Not 0", for example, would make
            # every answer a failure.
            conversion.note("its return codes are no HTTP statuses: 5xx counts as a failure")
            statuses = ["5xx"]
        failure.setdefault("status", []).extend(statuses)
    return failure


def _statuses(condition: ForeignFields) -> list[str]:
    """List the HTTP statuses that a condition matches; a complete class is written like `5xx`."""
    if condition.word("type", _COMPARISONS) == "REGEX":
        raise NotCarriedError("it selects failures with a regular expression")
    patterns = as_list(_patterns(condition) or "500..599")
    found: list[str] = []
    for first in range(2, 6):
        codes = [str(code) for code in range(first * 100, first * 100 + 100)]
        fitting = [code for code in codes if fits(tuple(patterns), code)]
        found += [f"{first}xx"] if fitting == codes else fitting
    return found


def _open_when(fields: ForeignFields) -> Plain:
    when: Plain = {}
    for foreign in fields.children("trigger_condition"):
        if (
            foreign.word("trigger_type", ("UNKNOWN", "ERROR_RATE", "CONSECUTIVE_ERROR"))
            == "ERROR_RATE"
        ):
            when["ratio"] = percent(foreign.number("error_percent"))
            when["of-at-least"] = int(foreign.number("minimum_request")) or 1
            when["within"] = seconds(foreign.number("interval") or 60.0)
        else:
            when["in-a-row"] = int(foreign.number("error_count"))
        foreign.ignore("error_count error_percent interval minimum_request")
    return when


def _lane_group(fields: ForeignFields, conversion: Conversion) -> None:
    fields.ignore("name description destinations")
    entrances = []
    for entry in fields.children("entries"):
        selector = entry.child("selector")
        entry.ignore("type")
        selector.ignore("@type")
        entrances.append(_caller(selector) or "*")
    for number, rule in enumerate(fields.children("rules"), 1):
        with conversion.converting_part(number, rule):
            _lane(rule, entrances, conversion)


def _lane(rule: ForeignFields, entrances: list[str], conversion: Conversion) -> None:
    rule.ignore(f"{_BOOKKEEPING} group_name")
    head, traffic = _head(rule, is_on=rule.flag("enable")), rule.child("traffic_match_rule")
    match = any_of([_match(alternative, conversion) for alternative in _alternatives(traffic)])
    value = rule.text("default_label_value") or head["name"]
    values = [
        exactly(str(label_value)) for label_value in as_list(rule.take("label_values")) or [value]
    ]
    is_strict = rule.word("match_mode", ("STRICT", "PERMISSIVE")) == "STRICT"
    lane = {
        "name": re.sub("[^a-z0-9]+", "-", value.lower()).strip("-")[:32],
        "order": int(rule.number("priority")) or None,
        "otherwise": "fail" if is_strict else "baseline",
        "enter": [{"at": entrances, "match": match}] if entrances else [],
        "members": {rule.text("label_key", "lane"): values},
    }
    conversion.add_lane(head | lane)
    if is_strict:
        conversion.note(f"{value} is strict for all services, not only for those of its group")


def _detection(_fields: ForeignFields, _conversion: Conversion) -> None:
    raise NotCarriedError("it probes instances: add probe.http to the service's breaker rule")


_KINDS = (
    (("routing_config",), _routing),
    (("amounts", "concurrency_amount"), _rate_limit),
    (("rule_matcher",), _breaker),
    (("entries",), _lane_group),
    (("inbounds", "outbounds"), _old_routing),
    (("target_service",), _detection),
)
