"""Turns a switch on or off in a document's text, and changes nothing else. Pure."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from dataclasses import replace

from ssgovern.capabilities.rules.checking.documents import CheckedDocument, check_text
from ssgovern.errors import InvalidArgumentError
from ssgovern.sdk.rules.language.model import Rule


def with_switch(text: str, position: int, on: bool) -> CheckedDocument:
    """Return the document with one switch turned on or off. Raises InvalidArgumentError.

    `position` is the switch's place among the document's rules, counted from 1.
    """
    checked = check_text(text)
    document = checked.document
    rule = document.rules[position - 1]
    rules = tuple(replace(other, on=on) if other == rule else other for other in document.rules)
    if rules == document.rules:
        return checked
    for edit in _edits(checked, rule, str(on).lower()):
        # If the value is shared through a YAML anchor, the edit gives an invalid document or
        # changes other rules too. Reject such an edit.
        with suppress(InvalidArgumentError):
            if (edited := check_text(edit)).document.rules == rules:
                return edited
    raise InvalidArgumentError(
        f"{rule.id} shares 'on' with other rules through a YAML anchor: edit {document.title}",
        field="name",
    )


def _edits(checked: CheckedDocument, rule: Rule, word: str) -> Iterator[str]:
    text, node = checked.text, checked.source.find(("rules", rule.position - 1))
    assert node.fields is not None, "a valid rule is a mapping"
    if "on" in node.fields:
        _, value = node.fields["on"]
        yield f"{text[: value.start.offset]}{word}{text[value.end.offset :]}"
    key, name = node.fields["name"]
    if not node.is_plain:
        yield f"{text[: name.end.offset]}, on: {word}{text[name.end.offset :]}"
        return
    newline = "\r\n" if "\r\n" in text else "\n"
    line_end = f"{text}{newline}".index(newline, name.end.offset - 1)
    indent = " " * (key.start.column - 1)
    yield f"{text[:line_end]}{newline}{indent}on: {word}{text[line_end:]}"
