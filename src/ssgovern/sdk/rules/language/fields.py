"""Looks up the declared fields, and finds those that a rule uses. Pure.

A field's path is its kind and its names, as in `call.retry.attempts`. The fields of a match begin
with `match` instead, and those that all rules have are a single word.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Iterator
from typing import Any

from ssgovern.sdk.rules.language import grammar, model
from ssgovern.sdk.rules.language.values import DataPath, Field, Fields

TRAFFIC_KINDS = ("route", "call", "limit", "breaker", "switch", "lane")


def field_at(kind: str, path: DataPath) -> Field:
    """Return the declaration of a value in a rule. Positions in lists are passed over."""
    field = Field("", grammar.RULES[kind])
    for name in path:
        field = field.fields[name] if isinstance(name, str) else field
    return field


def kind_of(rule: model.Rule) -> str:
    """Return the kind of a rule's document."""
    return type(rule).__name__.removesuffix("Rule").lower()


def declared_fields() -> dict[str, Field]:
    """Return every field of the traffic rules, by its path."""
    declared = {**grammar.COMMON, **dict(_declared("match", grammar.MATCH))}
    for kind in TRAFFIC_KINDS:
        declared |= _declared(kind, _own(kind))
    return declared


def used_fields(rule: model.Rule) -> dict[str, object]:
    """Return the values of a traffic rule that differ from the defaults, by their paths."""
    if (kind := kind_of(rule)) not in TRAFFIC_KINDS:
        return {}
    used = {path[1:]: value for path, value in _used("", grammar.COMMON, rule)}
    for match in model.matches_of(rule):
        used |= _used("match", grammar.MATCH, match)
    return used | dict(_used(kind, _own(kind), rule))


def _own(kind: str) -> Fields:
    shared = ("kind", "match", *grammar.COMMON)
    return {name: field for name, field in field_at(kind, ()).fields.items() if name not in shared}


def _is_section(field: Field) -> bool:
    """Whether a field only groups others. One with a label of its own is obeyed as a whole."""
    return bool(field.fields) and not field.label.en


def _declared(parent: str, fields: Fields) -> Iterator[tuple[str, Field]]:
    for name, field in fields.items():
        path = f"{parent}.{name}"
        yield from _declared(path, field.fields) if _is_section(field) else [(path, field)]


def _used(parent: str, fields: Fields, record: Any) -> Iterator[tuple[str, object]]:
    defaults = {
        record_field.name: record_field.default for record_field in dataclasses.fields(record)
    }
    for name, field in fields.items():
        path, value = f"{parent}.{name}", getattr(record, field.attribute)
        if value == defaults[field.attribute]:
            continue
        if not _is_section(field):
            yield path, value
            continue
        first, its = next(iter(field.fields.items()))
        for element in value if isinstance(value, tuple) else [value]:
            # A section with only default values still asks for those.
            stand_in = f"{path}.{first}", getattr(element, its.attribute)
            yield from [*_used(path, field.fields, element)] or [stand_in]
