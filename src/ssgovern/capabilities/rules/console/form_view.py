"""A rule's form as its template shows it: labels, help, what exists to pick from, and errors."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import NamedTuple

from ssgovern.capabilities.rules.console import forms
from ssgovern.capabilities.rules.console.field_texts import TEXTS
from ssgovern.capabilities.rules.console.fields import FORMS, HOSTS, RuleField
from ssgovern.capabilities.rules.console.queries import RuleQueries
from ssgovern.capabilities.rules.sentences import METRIC_WORDS
from ssgovern.errors import InvalidArgumentError, SsGovernError
from ssgovern.input_problems import InputProblem
from ssgovern.sdk.rules.language.alarm_conditions import NO_BOUND
from ssgovern.sdk.rules.language.entry_parsing import NO_TARGET
from ssgovern.sdk.rules.language.items import DocumentName
from ssgovern.server.api.http.console.rendering import Renderer, part

_OF_TELEMETRY = ("routes", "receivers")
"""The page fetches these by itself, so that a slow collector does not delay the form."""
_NEEDS = {InputProblem.NO_THRESHOLD(): "limit", NO_BOUND: "alarm", NO_TARGET: "entry"}
"""The errors that list alternatives in YAML's terms, for which a form has its own words."""


class ShownField(NamedTuple):
    """One field of a form."""

    field: RuleField
    label: str
    help: str
    value: str
    is_locked: bool
    is_set: bool
    """Whether its value differs from a new rule's, so that its group starts open."""
    choices: Sequence[object]
    """For a choice, (value, label) pairs. For other types, the values to suggest."""
    source: str


async def shown_groups(
    renderer: Renderer,
    queries: RuleQueries,
    name: DocumentName,
    rule: forms.Plain,
    given: Mapping[str, str],
    *,
    shares_hosts: bool,
) -> dict[str, list[ShownField]]:
    """Return a form's fields by group. `given` are the first texts of a new rule."""
    wanted = {rule_field.existing for rule_field in FORMS[name.kind]}
    existing: dict[str, Sequence[str]] = {
        "services": await queries.services() if "services" in wanted else (),
        "versions": sorted({*await running_versions(queries, name)} - {""}),
        "hosts": await _hosts(queries) if "hosts" in wanted else (),
    }
    groups: dict[str, list[ShownField]] = {}
    for field in FORMS[name.kind]:
        value = given.get(field.name) or forms.shown(field, rule)
        help_, is_locked = _text(renderer, "help", name.kind, field), forms.is_locked(field, rule)
        if is_locked or (field == HOSTS and shares_hosts):
            help_ = renderer.say("rules_locked" if is_locked else "rules_hosts_shared")
            is_locked = True
        choices: Sequence[object] = existing.get(field.existing, field.choices)
        if field.type == "choice":
            choices = [(choice, _choice(renderer, choice)) for choice in field.choices]
        source = f"/telemetry/choices/{part(queries.key.namespace)}/{part(name.service)}"
        groups.setdefault(field.group, []).append(
            ShownField(
                field,
                _text(renderer, "field", name.kind, field),
                help_,
                value,
                is_locked or (name.kind == "lane" and field.name == "name" and bool(rule)),
                value != forms.shown(field, {}) and field.name != "name",
                choices,
                f"{source}/{field.existing}" if field.existing in _OF_TELEMETRY else "",
            )
        )
    return groups


async def running_versions(queries: RuleQueries, name: DocumentName) -> Sequence[str]:
    """Return the versions that a route can name; none if they are unknown to this user."""
    if name.kind != "route" or name.service != queries.key.service or not queries.may_see_service():
        return ()
    found = await queries.versions()
    return () if isinstance(found, SsGovernError) else [*found]


async def _hosts(queries: RuleQueries) -> list[str]:
    found = await queries.documents()
    documents = (
        () if isinstance(found, SsGovernError) else (document.document for document in found)
    )
    rules = (rule for document in documents if document for rule in document.rules)
    return sorted({host for rule in rules for host in getattr(rule, "hosts", ())})


def _text(renderer: Renderer, what: str, kind: str, field: RuleField) -> str:
    key = f"rules_{what}_{kind}_{field.name}"
    return renderer.say(key) if key in TEXTS else ""


def _choice(renderer: Renderer, value: str) -> str:
    if value not in METRIC_WORDS:
        return renderer.say(f"rules_choice_{value}")
    words = METRIC_WORDS[value].en.removeprefix("the ")
    return METRIC_WORDS[value]._replace(en=words[0].upper() + words[1:]).of(renderer.language)


def in_form(renderer: Renderer, kind: str, error: InvalidArgumentError) -> InvalidArgumentError:
    """Reword an error for a form, whose user has written no YAML: it names labels, and no line."""
    fields, problem = FORMS.get(kind, ()), error.message
    if "line" in error.fields:
        problem = problem.split(": ", 2 if error.fields.get("path") else 1)[-1]
    if needs := _NEEDS.get(problem):
        problem = renderer.say(f"rules_needs_{needs}")
    problem = renderer.fault(InvalidArgumentError(problem))
    for quoted, rule_field in forms.fields_named(fields, error).items():
        problem = problem.replace(quoted, f"“{_text(renderer, 'field', kind, rule_field)}”")
    if (field := forms.field_at(fields, error)) is None:
        return InvalidArgumentError(problem)
    label = _text(renderer, "field", kind, field)
    sentence = renderer.say("rules_field_fault", label=label, problem=problem)
    return InvalidArgumentError(sentence, input=field.name, problem=problem)
