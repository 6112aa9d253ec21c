"""Lists the rules that Sentinel and Dubbo do not receive, and what Java needs for the others."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace
from typing import NamedTuple

from ssgovern.capabilities.rules.java import dubbo, gateway, sentinel
from ssgovern.sdk.rules.enforcers.dubbo import DUBBO
from ssgovern.sdk.rules.enforcers.sentinel import SENTINEL
from ssgovern.sdk.rules.enforcers.starter import STARTER
from ssgovern.sdk.rules.language.model import (
    EVERY_SERVICE,
    BreakerRule,
    LimitRule,
    Rule,
    RuleDocument,
    RuleSet,
)

_IN_JAVA = {"the Spring starter": STARTER, "Sentinel": SENTINEL, "Dubbo": DUBBO}


class LeftOut(NamedTuple):
    """A rule that a library cannot express."""

    rule: Rule
    library: str
    reason: str

    def __str__(self) -> str:
        return f"{self.rule.id} is not shown to {self.library}: {self.reason}"


def left_out(documents: Iterable[RuleDocument], now_s: float) -> list[LeftOut]:
    """Return the rules that cannot be translated for Sentinel or Dubbo, in document order.

    Limits, breakers and switches are checked for Sentinel. Lanes, switches, routes and calls are
    checked for Dubbo. A rule that is off is checked on its own, as if it were on.
    """
    listed = list(documents)
    found: dict[tuple[str, int, str], LeftOut] = {}
    for rules in _rule_sets(listed, now_s):
        for library, obstacles in (("Sentinel", _sentinel_obstacles), ("Dubbo", dubbo.obstacles)):
            for rule, reason in obstacles(rules):
                found.setdefault(
                    (rule.document, rule.position, library), LeftOut(rule, library, reason)
                )
    return [found[place] for place in sorted(found)]


def java_notes(documents: Iterable[RuleDocument], now_s: float) -> list[str]:
    """Return where a Java application finds each rule, and which fields it ignores."""
    listed = list(documents)
    notes = dict.fromkeys(sentinel.special_resources(listed))
    unshown = {(omission.rule.id, omission.library) for omission in left_out(listed, now_s)}
    for document in listed:
        if document.kind == "entry":
            notes[f"{document.title} is for ss-govern's gateway, not Spring Cloud Gateway"] = None
        for rule in document.rules:
            alone = RuleSet.of([replace(document, rules=(replace(rule, on=True),))], now_s)
            if places := "; or ".join(_places(document.service, alone)):
                notes[f"{rule.id}: Sentinel applies it only {places}"] = None
                if isinstance(rule, LimitRule) and any(":" in key for key in rule.by):
                    notes[f"{rule.id}: Sentinel passes a request that lacks the key"] = None
            for name, enforcer in _IN_JAVA.items():
                if document.kind in enforcer.obeys and (rule.id, name) not in unshown:
                    for gap in enforcer.gaps_in(rule):
                        notes[f"{rule.id}: {name} cannot obey {gap}"] = None
    return list(notes)


def java_summary(documents: Sequence[RuleDocument]) -> Iterator[str]:
    """Say what each library makes of documents of which `left_out` names no rule."""
    for library in (SENTINEL, DUBBO):
        rules = (
            rule
            for document in documents
            if document.kind in library.obeys
            for rule in document.rules
        )
        if ignored := {document.kind for document in documents} - {*library.obeys}:
            yield f"{library.title} ignores rules of the kind {', '.join(sorted(ignored))}."
        elif not any(map(library.gaps_in, rules)):
            yield f"{library.title} can express every rule."


def _places(service: str, alone: RuleSet) -> Iterator[str]:
    """Say which application must read which item for the only limit or breaker of a set."""
    own = "APPLICATION" if service == EVERY_SERVICE else service
    for rule, found, _ in sentinel.expressions(alone):
        if found and isinstance(rule, LimitRule) and rule.at == "callee":
            yield f"if {own} reads the item {own}-{found.type}-rules"
        elif found and isinstance(rule, LimitRule | BreakerRule):
            how = f"guards the resource {service!r} in its code, which Feign does not"
            if sentinel.feign_resource(rule):
                how = "has feign.sentinel.enabled"
            yield f"in a caller that reads CALLER-{found.type}-rules and {how}"
    if any(expression.translation for expression in gateway.of_gateway(alone)):
        items = f"{own}{gateway.FLOWS} and {own}{gateway.API_GROUPS}"
        yield f"if {own} is a Spring Cloud Gateway that reads {items}"
    if alone.limits and any(
        expression.translation for expression in gateway.of_route(service, alone)
    ):
        yield f"in a Spring Cloud Gateway that reads GATEWAY{gateway.FLOWS}, to the route id {own}"


def _sentinel_obstacles(rules: RuleSet) -> Iterator[tuple[Rule, str]]:
    """Yield the obstacles of an ordinary application, with what a gateway does instead."""
    plain = {expression.rule.id: expression.obstacle for expression in sentinel.expressions(rules)}
    for rule, found, obstacle in (*gateway.of_gateway(rules), *gateway.of_route("-", rules)):
        if rule.id not in plain and obstacle:
            yield rule, obstacle
        elif plain.get(rule.id) and found:
            yield rule, f"{plain.pop(rule.id)} (a Spring Cloud Gateway does receive it)"
    yield from (
        (expression.rule, expression.obstacle)
        for expression in sentinel.expressions(rules)
        if plain.get(expression.rule.id)
    )


def _rule_sets(documents: list[RuleDocument], now_s: float) -> Iterator[RuleSet]:
    by_service: dict[str, list[RuleDocument]] = {}
    for document in documents:
        by_service.setdefault(document.service, []).append(document)
    for service, own in sorted(by_service.items()):
        shared = [] if service == EVERY_SERVICE else by_service.get(EVERY_SERVICE, [])
        yield RuleSet.of([*own, *shared], now_s)
    for document in documents:
        for rule in document.rules:
            if not rule.on:
                yield RuleSet.of([replace(document, rules=(replace(rule, on=True),))], now_s)
