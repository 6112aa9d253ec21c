"""Converts rule documents from plain data into the values of `model.py`, by `grammar.py`.

Nodes and commands call `parse_document`, which rejects a document with an unknown field or value.
Clients call `read_canonical`, which skips only the affected rules, because a newer node may have
accepted those rules as valid. Checks that compare several values are in `checking/`.
"""

from __future__ import annotations

import json
import re
from collections.abc import Callable
from contextlib import suppress
from dataclasses import replace
from functools import lru_cache
from typing import Any, NamedTuple, cast

from ssgovern.input_problems import InputProblem
from ssgovern.sdk.rules.language import entry_parsing, model
from ssgovern.sdk.rules.language.grammar import RULE, RULES, part_name, service_name
from ssgovern.sdk.rules.language.matching import (
    is_template,
)
from ssgovern.sdk.rules.language.model import EVERY_SERVICE, KINDS, Kind, RuleDocument
from ssgovern.sdk.rules.language.values import (
    Field,
    Fields,
    RuleSyntaxError,
    choice,
    expected,
    inside,
    read_fields,
    several,
    text,
)

_MARKED_PATH = "path-template"
"""The name of the field `path` in the canonical form, if it holds a template."""


class ReadDocument(NamedTuple):
    """A document as a client has parsed it, without the rules that the client cannot read."""

    document: RuleDocument | None
    skipped: tuple[str, ...]
    """Why rules, or the whole document, were left out."""


def parse_document(data: object) -> RuleDocument:
    """Convert one document. Raises RuleSyntaxError for the first fault."""
    document, faults = _document(data)
    if faults:
        raise faults[0]
    return document


def canonical_form(data: object) -> bytes:
    """Encode a valid document as compact JSON, because clients cannot read YAML."""
    marked = _with_matches(data, _mark_templates)
    return json.dumps(marked, separators=(",", ":"), sort_keys=True).encode()


def as_written(encoded: bytes) -> Any:
    """Return the data from which `canonical_form` made `encoded`."""
    return _with_matches(json.loads(encoded), _remove_mark)


@lru_cache(maxsize=128)
def read_canonical(encoded: bytes) -> ReadDocument:
    """Decode a document that `canonical_form` has encoded. Never raises.

    A rule with an unknown field is skipped entirely: without the field, it could match more
    requests than its author meant, or behave differently. An entry is closed instead.
    """
    data = None
    try:
        data = json.loads(encoded)
        document, faults = _document(_with_matches(data, _unmark_templates))
    except (ValueError, RecursionError) as error:
        return ReadDocument(_closed_document(data, str(error)), (str(error),))
    return ReadDocument(document, tuple(map(str, faults)))


def _closed_document(data: Any, reason: str) -> RuleDocument | None:
    """If an unreadable document holds entries, return one that closes all of its hosts."""
    if not (isinstance(data, dict) and str(data.get("kind")).strip().lower() == "entry"):
        return None
    service, part = str(data.get("service")), str(data.get("part", ""))
    title = model.document_title(service, "entry", part)
    rule = model.EntryRule(fault=reason, order=entry_parsing.FIRST, document=title, position=1)
    with suppress(RuleSyntaxError):
        rule = replace(rule, hosts=entry_parsing.hosts(data.get("hosts")))
    return RuleDocument(kind="entry", service=service, part=part, rules=(rule,))


def _with_matches(data: Any, change: Callable[[dict[str, Any]], None], name: str = "") -> Any:
    """Return a copy of a document's data in which `change` has edited every match."""
    if isinstance(data, list):
        return [_with_matches(element, change, name) for element in data]
    if not isinstance(data, dict):
        return data
    is_match = name in ("match", "any", "not")
    inner = ("any", "not") if is_match else ("rules", "enter", "match")
    copy = {
        k: _with_matches(element, change, k) if k in inner else element
        for k, element in data.items()
    }
    if is_match:
        change(copy)
    return copy


def _mark_templates(match: dict[str, Any]) -> None:
    # An SDK without templates would read `{name:path}` as plain text. It skips an unknown field.
    if any(map(is_template, several(text)(match.get("path", "")))):
        match[_MARKED_PATH] = match.pop("path")


def _remove_mark(match: dict[str, Any]) -> None:
    if _MARKED_PATH in match:
        match["path"] = match.pop(_MARKED_PATH)


def _unmark_templates(match: dict[str, Any]) -> None:
    def as_plain_text(pattern: object) -> object:
        if not (isinstance(pattern, str) and is_template(pattern)):
            return pattern
        body = pattern.removeprefix("!")
        return f"{'!' * (body != pattern)}~{'.*'.join(map(re.escape, body.split('*')))}"

    if _MARKED_PATH in match:
        _remove_mark(match)
    elif paths := match.get("path"):
        # A node without templates compiled this match, so its braces are plain text.
        match["path"] = [*map(as_plain_text, paths if isinstance(paths, list) else [paths])]


# --- documents -----------------------------------------------------------------------------


def _list(value: object) -> list[object]:
    if value is not None and not isinstance(value, list):
        raise expected("a list of rules, each starting with '- '", value)
    return value or []


_DOCUMENT: Fields = {
    "kind": Field("kind", choice(*KINDS)),
    "service": Field("service", service_name),
    "part": Field("part", part_name),
    "rules": Field("rules", _list),
    "hosts": Field("hosts", entry_parsing.hosts),
}


def _document(data: object) -> tuple[RuleDocument, list[RuleSyntaxError]]:
    """Parse a document, leaving out its invalid rules; also return the errors of those rules.

    Raises RuleSyntaxError for a fault outside the list of rules.
    """
    if isinstance(data, dict) and str(data.get("kind")).strip().lower() == "lane":
        return _lane(data), []
    if isinstance(data, dict) and "kind" in data:
        # Check `kind` first. If the kind is unknown, its fields are unknown too, and an error about
        # them would mislead.
        read_fields({"kind": data["kind"]}, _DOCUMENT)
    given = read_fields(data, _DOCUMENT, ("kind", "service", "rules"))
    empty = RuleDocument(
        kind=cast("Kind", given["kind"]), service=given["service"], part=given.get("part", "")
    )
    if "hosts" in given and empty.kind != "entry":
        raise RuleSyntaxError("only a document of kind entry has hosts", "hosts", is_name=True)
    if empty.kind in model.GATEWAY_KINDS and empty.service == EVERY_SERVICE:
        raise RuleSyntaxError("write the gateway's name, by default gateway", "service")
    hosts = {"hosts": tuple(sorted({*given["hosts"]}))} if "hosts" in given else {}
    rules: dict[str, model.Rule] = {}
    faults: list[RuleSyntaxError] = []
    for index, raw_rule in enumerate(given["rules"]):
        place: dict[str, Any] = {"document": empty.title, "position": index + 1, **hosts}
        try:
            with inside("rules", index):
                rule = replace(_rule(empty.kind, raw_rule), **place)
                if rules.setdefault(rule.id, rule) is not rule:
                    raise RuleSyntaxError(InputProblem.SAME_NAME(rule.id), "name")
        except RuleSyntaxError as fault:
            faults.append(fault)
            if empty.kind == "entry":
                closed = entry_parsing.closed_entry(raw_rule, str(fault), RULE)
                rules[f"closed {index}"] = replace(closed, **place)
    return replace(empty, rules=tuple(rules.values())), faults


def _rule(kind: str, data: object) -> model.Rule:
    rule = RULES[kind](data)
    if kind != "limit" and model.key_names([rule]):
        raise RuleSyntaxError("only a limit can match by 'keys'")
    return rule


def _lane(data: object) -> RuleDocument:
    rule = _rule("lane", data)
    return RuleDocument(kind="lane", service=EVERY_SERVICE, part=rule.name, rules=(rule,))
