"""Decides where a form's new rule goes: into which document, and at which position. Pure."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from itertools import count

from ssgovern.capabilities.rules.checking.overlap import covers
from ssgovern.capabilities.rules.console.forms import Plain
from ssgovern.errors import InvalidArgumentError
from ssgovern.sdk.rules.language import entry_parsing
from ssgovern.sdk.rules.language.items import DocumentName
from ssgovern.sdk.rules.language.parsing import parse_document
from ssgovern.sdk.rules.language.values import RuleSyntaxError

_FIRST_DECIDES = ("route", "call", "breaker", "entry")


def index_for(document: Plain, rule: Plain) -> int:
    """Return the place of a new rule: the end, or before a wider rule that would hide it."""
    rules = document.get("rules") or []
    if document["kind"] not in _FIRST_DECIDES:
        return len(rules)
    try:
        *present, new = parse_document({**document, "rules": [*rules, rule]}).rules
    except RuleSyntaxError:
        return len(rules)  # The check of the whole document reports the error.
    is_wider = (
        covers(rule.match, new.match) and not covers(new.match, rule.match) for rule in present
    )
    return next((index for index, wider in enumerate(is_wider) if wider), len(rules))


def document_for(
    opened: DocumentName, hosts: object, present: Mapping[DocumentName, Sequence[str]]
) -> DocumentName:
    """Return the document for a new entry with these hosts. Raises InvalidArgumentError.

    All entries of a document share its hosts. `present` has those of the gateway's documents.
    """
    try:
        wanted = sorted({*entry_parsing.hosts(hosts)}) if hosts else []
    except RuleSyntaxError as error:
        raise InvalidArgumentError(error.problem, field="hosts") from None
    alike = [name for name, values in present.items() if sorted(values) == wanted]
    if opened in alike or (opened not in present and (opened.part or not wanted)):
        return opened
    stem = re.sub("[^a-z0-9]+", "-", wanted[0]).strip("-")[:28] if wanted else ""
    stem = stem or "any-host"
    names = (opened._replace(part=stem if n == 1 else f"{stem}-{n}") for n in count(1))
    return alike[0] if alike else next(name for name in names if name not in present)
