"""Finds valid rules that probably do not do what their author meant. Pure.

Every result is a warning and never an error: a rule may well be published before its instances
start.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Sequence
from difflib import get_close_matches
from itertools import pairwise

from ssgovern.capabilities.rules.checking import hazards
from ssgovern.model import ServiceKey
from ssgovern.model.instance import Instance
from ssgovern.sdk.configuration.values import ChangeWarning
from ssgovern.sdk.rules.language import model
from ssgovern.sdk.rules.language.items import DocumentName
from ssgovern.sdk.rules.language.matching import (
    compile_labels,
    is_template,
    labels_of,
    parse_address,
)

Warnings = Iterator[tuple[str, str]]
"""Each has its stable code, and its message."""
_NAMED_MAX = 8
_NEAR_RATIO, _COMPARED_MAX = 0.8, 20
_FOREIGN_PARAMETER = re.compile(r"\{[^/]*\}|<[\w:]+>|/:\w+")
"""A parameter of a route as Starlette, Spring, Flask, Django or Express spell it."""


def of_document(document: model.RuleDocument, now_s: float) -> Warnings:
    """Yield the warnings that need nothing but the document."""
    service = document.service
    host = re.sub(r":[0-9]+$", "", service)
    if host == "localhost" or parse_address(host) or parse_address(service):
        yield (
            "address-as-service",
            (
                f"{document.title}: rules do not apply to calls to localhost or to an IP address."
                " Call a service or host name instead"
            ),
        )
    elif host != service and "." in host:
        yield (
            "host-with-port",
            (
                f"{document.title}: the rules for an outside host apply to all of its ports, so"
                f" leave the port out: write {host}"
            ),
        )
    for rule in (rule_on for rule_on in document.rules if rule_on.on):
        if not rule.in_force(now_s):
            yield "rule-ended", f"{rule.id} has ended: its 'until' has passed"
        for path in model.paths_of(rule):
            is_text = not (is_template(path) or path.removeprefix("!").startswith("~"))
            if is_text and _FOREIGN_PARAMETER.search(path):
                yield (
                    "literal-path",
                    f"{rule.id}: {path} is matched literally. For a parameter, write {{name}}",
                )
        yield from worded(hazards.of_rule(rule))
        if _reads_ip_at_caller(rule):
            yield (
                "ip-at-caller",
                (
                    f"{rule.id} reads 'ip', but the rule runs in the caller, which does not know"
                    " that address. Use a header instead"
                ),
            )


def worded(dangers: Iterable[hazards.Hazard]) -> Warnings:
    """Yield a warning for each hazard that is not intended."""
    return ((hazard.code, hazard.message) for hazard in hazards.unintended(dangers))


def of_documents(
    documents: Sequence[model.RuleDocument], others: Sequence[model.RuleDocument]
) -> Iterator[ChangeWarning]:
    """Yield the warnings that arise between documents. `others` do not change."""
    by_service: dict[str, list[model.Rule]] = {}
    for document in (*documents, *others):
        by_service.setdefault(document.service, []).extend(document.rules)
    rules = (rule for of_service in by_service.values() for rule in of_service)
    entries = [rule for rule in rules if isinstance(rule, model.EntryRule)]
    for document in documents:
        for code, message in worded(hazards.beside(document, by_service, entries)):
            yield ChangeWarning(code, message, DocumentName.of(document).item)


def of_receivers(
    alarms: Iterable[model.AlarmRule], known: Sequence[str], usable: Sequence[str]
) -> Warnings:
    """Yield a warning for each receiver that does not exist. It suggests only usable ones."""
    advice = f"the receivers are {', '.join(usable)}" if usable else "this namespace has none"
    for rule, name in (
        (alarm, told) for alarm in alarms for told in alarm.tell if told not in known
    ):
        yield (
            "unknown-receiver",
            (
                f"{rule.id} tells {name!r}, which is no receiver, so nobody gets those messages:"
                f" {advice}. An admin adds them on the console's page Alarms, or in"
                " telemetry.receivers_file"
            ),
        )


def unknown_service(service: str, near: Sequence[str]) -> str:
    """Word the warning about a name without instances."""
    meant = f": did you mean {' or '.join(near)}?" if near else ""
    return f"the registry knows no instance of {service}{meant}"


def near_services(service: str, group: str, services: Sequence[ServiceKey]) -> list[str]:
    """Return the services that a name without instances may have meant."""
    # A typing error hardly changes the length. A block named `orders-db` is no misspelt `orders`.
    names = (key.service for key in services if key.group == group and key.service != service)
    own = {name.lower(): name for name in names if abs(len(name) - len(service)) <= 2}
    # The exact comparison is too slow for thousands of names on a node's event loop.
    pairs = {*pairwise(service.lower())}
    likely = sorted(own, key=lambda name: -len(pairs.intersection(pairwise(name))))[:_COMPARED_MAX]
    close = get_close_matches(service.lower(), likely, cutoff=_NEAR_RATIO)
    groups = (key.group for key in services if key.service == service and key.group != group)
    return [
        *(own[name] for name in close),
        *(f"{service} in the group {group}" for group in groups),
    ][:3]


def _reads_ip_at_caller(rule: model.Rule) -> bool:
    if rule.match.caller == ("gateway",):
        return False
    keys: Sequence[str] = ()
    match rule:
        case model.LaneRule() | model.LimitRule(at="callee" | "gateway"):
            return False
        case model.LimitRule():
            keys = rule.by
        case model.RouteRule():
            keys = [rule.sticky]
        case model.CallRule(balance=model.BalancePolicy(key=key)):
            keys = [key]
        case _:
            pass
    return "ip" in keys or any(match.ip for match in model.matches_of(rule))


def forwarded_to(document: model.RuleDocument) -> list[str]:
    """Return the services to which a document's entries forward requests."""
    entries = (rule for rule in document.rules if isinstance(rule, model.EntryRule))
    return [
        *dict.fromkeys(rule.forward for entry in entries for rule in entry.branches if rule.forward)
    ]


def selects_instances(document: model.RuleDocument, now_s: float) -> bool:
    """Whether `of_instances` could find anything in a document."""
    return any(_selections(document, now_s))


def of_instances(
    document: model.RuleDocument, instances: Iterable[Instance], now_s: float
) -> Warnings:
    """Yield a warning for each route, mirror or lane that selects no available instance."""
    labelled = [(_labels_for_callers(instance), instance.available) for instance in instances]
    for subject, wanted, effect in _selections(document, now_s):
        accepts = compile_labels(wanted)
        states = [is_available for labels, is_available in labelled if accepts(labels)]
        if any(states):
            continue
        if states:
            found = "The matching instances are unhealthy, drained, disabled or of weight 0"
        elif labelled:
            found = _present_labels(wanted, [labels for labels, _ in labelled])
        else:
            found = "No instance is registered"
        yield (
            "no-instance",
            f"{subject} selects no running instance by {labels_text(wanted)}: {effect}. {found}",
        )


def _labels_for_callers(instance: Instance) -> dict[str, str]:
    labels = labels_of(instance)
    # The rules for Dubbo compare `version` with this label.
    if version := labels.get("application.version"):
        labels["version"] = version
    return labels


def labels_text(labels: model.Labels) -> str:
    """Put conditions on labels into words."""
    return " ".join(f"{name}={'|'.join(patterns)}" for name, patterns in labels) or "any instance"


def _selections(
    document: model.RuleDocument, now_s: float
) -> Iterator[tuple[str, model.Labels, str]]:
    """Yield each rule that selects instances, its labels, and what happens if none has them."""
    for rule in (candidate for candidate in document.rules if candidate.in_force(now_s)):
        if isinstance(rule, model.LaneRule):
            effect = "its calls fail" if rule.otherwise == "fail" else "its calls leave the lane"
            yield rule.document, rule.members, effect
        elif isinstance(rule, model.RouteRule):
            effect = (
                "these calls fail" if rule.otherwise == "fail" else "these calls go to any instance"
            )
            wanted = [rule.to, *(side.to for side in rule.split if side.weight)]
            yield from ((rule.id, labels, effect) for labels in dict.fromkeys(wanted) if labels)
            if rule.mirror is not None and rule.mirror.to:
                yield f"the mirror of {rule.id}", rule.mirror.to, "nothing is copied"


def _present_labels(wanted: model.Labels, labelled: Sequence[dict[str, str]]) -> str:
    values: dict[str, set[str]] = {}
    for labels in labelled:
        for name, value in labels.items():
            values.setdefault(name, set()).add(value[:40])
    asked = dict(wanted)
    names = sorted(values.keys() - ({"host"} - asked.keys()), key=lambda n: (n not in asked, n))
    shown = [f"{name}={_some(sorted(values[name]), '|')}" for name in names]
    return f"Instances have {_some(shown, ' ')}" if shown else "Instances have no labels"


def _some(words: Sequence[str], separator: str) -> str:
    return separator.join([*words[:_NAMED_MAX], *["..."] * (len(words) > _NAMED_MAX)])
