"""Translates switches, routes, lanes and calls into Dubbo's condition, tag and override rules.

One of our services corresponds to a Dubbo application. Condition and override rules are
nevertheless written for each interface. If they were written for the application, Dubbo would also
apply them to that application's outgoing calls. The rules are written as JSON, which Dubbo's YAML
parser accepts.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterator, Mapping, Sequence
from typing import Any, NamedTuple

from ssgovern.capabilities.rules.java.providers import VERSION, Provider, Selected, select
from ssgovern.capabilities.rules.java.translatability import (
    Expression,
    are_disjoint,
    express,
    express_in_order,
    milliseconds,
    require,
    require_only,
)
from ssgovern.sdk.rules.language.matching import RANGE, is_literal, split_negated
from ssgovern.sdk.rules.language.model import (
    CallRule,
    Labels,
    LaneRule,
    Match,
    Patterns,
    RouteRule,
    Rule,
    RuleSet,
    SwitchRule,
)

GROUP = "dubbo"
MAPPING_GROUP = "mapping"
"""The configuration group in which Dubbo looks up which applications offer an interface.

The group has one item for each interface.
"""
WITHOUT_MATCHERS = "2.", "3.0.", "3.1."
"""The prefixes of the releases that can neither match an attachment nor select a tag by labels."""
WITHOUT_SPLITS = *WITHOUT_MATCHERS, "3.2."
"""The prefixes of the releases that read only condition rules without weights."""
PROVIDERS = "providers:"
"""The start of the name of a service whose instances offer one interface."""
CONDITIONS, TAGS, OVERRIDES = SUFFIXES = ".condition-router", ".tag-router", ".configurators"

_WORD = r"[A-Za-z0-9_.:/@+-]"
_VALUE = re.compile(rf"\*{_WORD}*|{_WORD}+\*?")
_ADDRESS = re.compile(r"[\w.:%\[\]-]+", re.ASCII)
_NAME = re.compile(r"[A-Za-z][A-Za-z0-9_.-]*")
_RPC = re.compile(r"([\w.]+)/(\*|\w+\*?)", re.ASCII)
_MISREAD = re.compile(r"consumer\.|provider\.|attachments|arguments")
"""Words that Dubbo misreads inside a name.

It drops `consumer.` and `provider.`, and treats `attachments` and `arguments` as syntax.
"""
_OWN_PARAMETERS = re.compile(
    "address|application|group|host|interface|methods?|path|port|protocol|side|timeout|weight"
)
_WEIGHT_SUM = 1_000_000
"""Dubbo 3.3 moves one unit of weight from the last side to the first, so 9 to 1 acts as 10 to 0."""
_BALANCERS = {
    "least-loaded": "leastactive",
    "weighted-random": "random",
    "round-robin": "roundrobin",
}


class _Selection(NamedTuple):
    """A match as Dubbo sees it."""

    terms: tuple[str, ...]
    methods: Mapping[str, list[str]]
    """The patterns of method names that match, by interface. If empty, every interface matches."""

    def when(self, interface: str) -> str | None:
        """Return Dubbo's condition for calls to an interface, or None if no such call can match."""
        if self.methods and interface not in self.methods:
            return None
        methods = [f"method = {','.join(self.methods[interface])}"] if self.methods else []
        return " & ".join((*self.terms, *methods)) or "true"


class _Condition(NamedTuple):
    selection: _Selection
    portions: tuple[tuple[Labels, int], ...]
    """The destinations of a call, as pairs of the labels that select providers and a weight.

    If the tuple is empty, the call is rejected.
    """


class _Override(NamedTuple):
    selection: _Selection
    parameters: Mapping[str, str]


def obstacles(rules: RuleSet) -> Iterator[tuple[Rule, str]]:
    """Yield each rule of a service that cannot be translated for Dubbo, with the reason.

    Only lane, switch, route and call rules are considered.
    """
    found: list[Expression[Any, Any]] = [
        *(express(rule, _tag) for rule in rules.lanes),
        *(express(rule, _switch) for rule in rules.switches),
        *_routes(rules),
        *_calls(rules),
    ]
    return ((expression.rule, expression.obstacle) for expression in found if expression.obstacle)


def has_split(rules: RuleSet) -> bool:
    """Whether a condition rule has weights, which the releases `WITHOUT_SPLITS` cannot parse."""
    return any(
        len(expression.translation.portions) > 1
        for expression in _routes(rules)
        if expression.translation is not None
    )


def selections(rule: Rule) -> list[Labels]:
    """Return the labels by which a rule selects providers."""
    if isinstance(rule, RouteRule):
        return [target for target in _targets(rule) if target]
    return [rule.members] if isinstance(rule, LaneRule) else []


def mapped_applications(mapping: bytes) -> set[str]:
    """Return the applications in an interface's mapping item."""
    return {part.strip() for part in mapping.decode(errors="replace").split(",")} - {""}


def subject_of(service: str) -> str:
    """Return the `INTERFACE:VERSION:GROUP` of a providers' service; see `sources_of`."""
    return service.removeprefix(PROVIDERS).replace("___", "$")


def sources_of(subject: str) -> tuple[str, str]:
    """Return the mapping item and the providers' service of `INTERFACE:VERSION:GROUP`."""
    escaped = subject.replace("$", "___")
    return escaped.partition(":")[0], f"{PROVIDERS}{escaped}"


def _encoded(version: str, **members: object) -> bytes:
    return json.dumps({"configVersion": version, "enabled": True, **members}, indent=2).encode()


# --- matches -------------------------------------------------------------------------------


def is_only_http(match: Match) -> bool:
    """Whether a match requires an HTTP method, path, query or cookie, which Dubbo calls lack."""
    needs = (
        match.method,
        match.path,
        *(patterns for _, patterns in (*match.query, *match.cookies)),
    )
    return any(pattern[:1] != "!" for patterns in needs for pattern in patterns)


def _selection(match: Match) -> _Selection:
    require_only(match, "caller", "caller-labels", "rpc", "headers")
    terms = [*_terms("application", match.caller, may_negate=True), *_labels(match.caller_labels)]
    for name, patterns in match.headers:
        require(
            _NAME.fullmatch(name) and "." not in name, f"it cannot read the attachment {name!r}"
        )
        terms += _terms(f"attachments[{name}]", patterns)
    methods: dict[str, list[str]] = {}
    for pattern in match.rpc:
        found = _RPC.fullmatch(pattern)
        require(found, f"write 'rpc' as INTERFACE/METHOD or INTERFACE/*, not {pattern!r}")
        assert found is not None, "just required"
        methods.setdefault(found[1], []).append(found[2])
    return _Selection(tuple(terms), methods)


def _terms(key: str, patterns: Patterns, *, may_negate: bool = False) -> Iterator[str]:
    wanted, unwanted = split_negated(patterns)
    require(may_negate or not unwanted, f"its '!' does not match calls or providers without {key}")
    for operator, values in (("=", wanted), ("!=", unwanted)):
        for value in values:
            _require_plain(value)
        if values:
            yield f"{key} {operator} {','.join(values)}"


def _require_plain(pattern: str) -> None:
    require(
        _VALUE.fullmatch(pattern) and not RANGE.fullmatch(pattern) and not _MISREAD.search(pattern),
        f"it cannot match {pattern!r}: only plain words, with '*' at one end at most",
    )


def _parameter(label: str) -> str:
    """Return the URL parameter that holds a label."""
    require(
        _NAME.fullmatch(label) and not (_OWN_PARAMETERS.fullmatch(label) or _MISREAD.search(label)),
        f"the label {label!r} would mean something else there",
    )
    return VERSION if label == "version" else label


def _labels(labels: Labels) -> list[str]:
    return [term for name, patterns in labels for term in _terms(_parameter(name), patterns)]


def _addresses(found: Selected) -> list[str]:
    """Return the addresses of some providers; none if Dubbo finds them by their labels."""
    addresses = {address for member in found.members for address in member.addresses}
    return sorted(filter(_ADDRESS.fullmatch, addresses)) if found.needs_addresses else []


def _destination(labels: Labels, providers: Sequence[Provider] = ()) -> str:
    """Return the condition that selects the providers with some labels."""
    if addresses := _addresses(select(labels, providers)):
        return f"address = {','.join(addresses)}"
    # A negation misses the providers without a version, but those are selected by address.
    return " & ".join(
        term
        for name, patterns in labels
        for term in _terms(_parameter(name), patterns, may_negate=name == "version")
    )


# --- condition rules -----------------------------------------------------------------------


def render_conditions(key: str, rules: RuleSet, providers: Sequence[Provider]) -> bytes | None:
    """Return the condition rule for `INTERFACE:VERSION:GROUP`, or None if there is none."""
    interface = key.partition(":")[0]
    routes = [expression for expression in _routes(rules) if expression.translation is not None]
    found = [express(rule, _switch).translation for rule in rules.switches]
    found += [expression.translation for expression in routes if _targets(expression.rule) != [()]]
    listed = [
        (when, [(_destination(to, providers), weight) for to, weight in condition.portions])
        for condition in found
        if condition is not None and (when := condition.selection.when(interface)) is not None
    ]
    if not listed:
        return None
    force = any(expression.rule.otherwise == "fail" for expression in routes)
    head = {"scope": "service", "key": key, "force": force, "runtime": True}
    if all(len(portions) <= 1 for _, portions in listed):
        # Versions before Dubbo 3.3 read only this form, which has no weights.
        lines = [f"{when} => {to[0][0] if to else 'false'}" for when, to in listed]
        return _encoded("v3.0", **head, conditions=lines)
    weighted = [
        {"from": {"match": when}, "to": [{"match": m, "weight": str(w)} for m, w in portions]}
        for when, portions in listed
    ]
    return _encoded("v3.1", **head, conditions=weighted)


def _switch(rule: SwitchRule) -> _Condition:
    require(rule.answer is None, "it raises an exception and cannot give an 'answer'")
    return _Condition(_selection(rule.match), ())


def _targets(rule: RouteRule) -> list[Labels]:
    return [side.to for side in rule.split if side.weight] or [rule.to]


def _route(rule: RouteRule) -> _Condition:
    selection = _selection(rule.match)
    require(rule.mirror is None, "it cannot 'mirror' calls")
    require(rule.fault is None, "it cannot inject a 'fault'")
    targets = _targets(rule)
    if len(targets) > 1:
        require(not rule.sticky, "its weights are not 'sticky'")
        require(rule.otherwise == "any", "it moves the weight of an empty side to the others")
    weights = [side.weight for side in rule.split if side.weight] or [1]
    factor = max(1, _WEIGHT_SUM // sum(weights))
    weights = [weight * factor for weight in weights]
    for target in targets:
        # This raises if Dubbo cannot express the labels.
        _destination(target)
    return _Condition(selection, tuple(zip(targets, weights, strict=True)))


def _routes(rules: RuleSet) -> Iterator[Expression[RouteRule, _Condition]]:
    otherwise = ""

    def translate(rule: RouteRule) -> _Condition:
        found = _route(rule)
        require(
            otherwise in ("", rule.otherwise), f"all routes need 'otherwise: {otherwise}' there"
        )
        return found

    for expression in express_in_order(rules.routes, translate, _route_conflict):
        if expression.translation is not None:
            otherwise = expression.rule.otherwise
        yield expression


def _route_conflict(earlier: Expression[RouteRule, _Condition], rule: RouteRule, _: object) -> str:
    if is_only_http(earlier.rule.match) or _targets(rule) == [()]:
        return ""
    if earlier.translation is None:
        return "which is left out"
    # Dubbo applies both rules: the later rule filters the providers that the earlier rule chose.
    # The filter is harmless if it keeps all these providers. It is also harmless if it keeps none
    # and the later rule tells Dubbo to ignore an empty result.
    harmless = all(
        {*later} <= {*chosen} or (rule.otherwise == "any" and are_disjoint(chosen, later))
        for chosen in _targets(earlier.rule)
        for later in _targets(rule)
    )
    return "" if harmless else "and narrow its choice of instances"


# --- tag rules -----------------------------------------------------------------------------


def render_tags(application: str, rules: RuleSet, providers: Sequence[Provider]) -> bytes | None:
    """Return an application's tag rule, or None if there is none."""
    tags: list[Mapping[str, object]] = []
    for rule in rules.lanes:
        if (tag := express(rule, _tag).translation) is not None:
            addresses = _addresses(select(rule.members, providers, is_lane=True))
            tags.append({"name": rule.name, "addresses": addresses} if addresses else tag)
    head = {"key": application, "force": False, "runtime": True}
    return _encoded("v3.0", **head, tags=tags) if tags else None


def _tag(rule: LaneRule) -> Mapping[str, object]:
    require(rule.otherwise == "baseline", "a tag that no provider has always uses the baseline")
    conditions = [{"key": _parameter(name), "value": _string_match(p)} for name, p in rule.members]
    return {"name": rule.name, "match": conditions}


def _string_match(patterns: Patterns) -> Mapping[str, str]:
    for pattern in patterns:
        _require_plain(pattern)
    if len(patterns) == 1 and is_literal(patterns[0]):
        return {"exact": patterns[0]}
    return {
        "regex": "|".join(
            ".*".join(map(re.escape, alternative.split("*"))) for alternative in patterns
        )
    }


# --- override rules ------------------------------------------------------------------------


def render_overrides(key: str, rules: RuleSet) -> bytes | None:
    """Return the override rule for `INTERFACE:VERSION:GROUP`, or None if there is none."""
    interface, version, group = key.split(":")
    configs = []
    for rule, found, _ in _calls(rules):
        if found is None or not found.parameters or found.selection.when(interface) is None:
            continue
        prefixes = [f"{method}." for method in _methods(found, interface)] or [""]
        parameters = {p + name: value for p in prefixes for name, value in found.parameters.items()}
        callers = {"applications": rule.match.caller} if rule.match.caller else {}
        configs.append({"side": "consumer", **callers, "parameters": parameters})
    service_key = f"{group and group + '/'}{interface}{version and ':' + version}"
    # Our first matching rule wins, but in Dubbo the last override does. So reverse the order.
    configs.reverse()
    return _encoded("v3.0", scope="service", key=service_key, configs=configs) if configs else None


def _methods(override: _Override, interface: str) -> list[str]:
    """Return the methods that an override applies to; an empty list means the whole interface."""
    methods = override.selection.methods.get(interface, [])
    return [] if "*" in methods else methods


def _calls(rules: RuleSet) -> Iterator[Expression[CallRule, _Override]]:
    return express_in_order(rules.calls, _call, _call_conflict)


def _call(rule: CallRule) -> _Override:
    require_only(rule.match, "caller", "rpc")
    selection = _selection(rule.match)
    methods = [
        method for listed in selection.methods.values() for method in listed if method != "*"
    ]
    require(all(map(is_literal, (*rule.match.caller, *methods))), "it needs names, not patterns")
    require(rule.connections is None, "it has no pool of 'connections'")
    parameters = {}
    if rule.retry is not None:
        require(rule.retry.attempts == 1, "its retries have no budget and repeat unsafe calls")
        parameters["retries"] = "0"
    require(
        rule.timeout_s is None or rule.retry is not None,
        "it times each attempt: use 'attempt-timeout', or add 'retry: {attempts: 1}'",
    )
    if timeouts := [
        timeout_s for timeout_s in (rule.timeout_s, rule.attempt_timeout_s) if timeout_s
    ]:
        parameters["timeout"] = str(milliseconds(min(timeouts)))
    if (balance := rule.balance) is not None:
        require(balance.by in _BALANCERS, "it hashes arguments, not a 'key' of the request")
        require(balance.near == "none", "it does not prefer a zone: set 'near: none'")
        require(not balance.warmup_s, "its providers choose their 'warmup'")
        parameters["loadbalance"] = _BALANCERS[balance.by]
    return _Override(selection, parameters)


def _call_conflict(earlier: Expression[CallRule, _Override], _: CallRule, later: _Override) -> str:
    before = earlier.translation
    if is_only_http(earlier.rule.match):
        return ""
    if before is None:
        return "which is left out"
    if extra := sorted(later.parameters.keys() - before.parameters.keys()):
        return f"which does not set Dubbo's {extra[0]}"
    for interface in later.selection.methods:
        covers_interface = before.selection.when(interface) and not _methods(before, interface)
        if covers_interface and _methods(later, interface):
            return "because the settings of a method always win there"
    return ""
