"""Copies chosen keys from one environment's item into another's. Pure.

Invariant: the result is read back. It is returned only if the chosen keys have the source's values,
and all other keys have kept theirs, and no key has come to stand on the wrong side of a pattern.
"""

from __future__ import annotations

import re
from collections.abc import Sequence

from ssgovern.capabilities.configuration.environments.differences import ItemContent
from ssgovern.capabilities.configuration.environments.keys import (
    KeyId,
    Keys,
    KeyValue,
    keys_of,
    path_of,
    syntax_of,
)
from ssgovern.capabilities.configuration.environments.ordering import misplaced
from ssgovern.capabilities.configuration.environments.problems import KeyProblem
from ssgovern.capabilities.configuration.environments.yaml_editing import with_key
from ssgovern.errors import InvalidArgumentError
from ssgovern.sdk.configuration.properties import properties_documents
from ssgovern.sdk.configuration.syntax import check_syntax

KEYS_MAX = 200
_COMMENT_CHARS_MAX = 200
_BOM = "\ufeff"
_PROPERTY = re.compile(
    r"^(?![ \t\f]*(?:[#!\r\n]|\Z))(?P<key>[ \t\f]*(?:[^\\=:\s]|\\.)*[ \t\f]*[=:]?[ \t\f]*)"
    r"(?P<value>(?:\\\r?\n|\\.|[^\\\r\n])*)(?P<end>\r?\n)?",
    re.MULTILINE,
)
"""One entry, with the lines that continue it."""


def promoted(
    source: ItemContent,
    target: ItemContent,
    labels: Sequence[str],
    with_missing: bool = False,
) -> tuple[bytes, list[str]]:
    """Return the target's new content, and the keys that change. Raises InvalidArgumentError."""
    if source.is_secret and not target.is_secret:
        raise InvalidArgumentError(KeyProblem.NOT_SECRET(), field="key")
    syntax = syntax_of(source.name, source.type)
    if not syntax or syntax != syntax_of(target.name, target.type):
        raise InvalidArgumentError(KeyProblem.OTHER_SYNTAX(), field="key")
    ours = _keys(syntax, source.content, KeyProblem.INVALID_SOURCE)
    theirs = _keys(syntax, target.content, KeyProblem.INVALID_TARGET)
    chosen = {
        *(_id_of(label, ours) for label in labels),
        *(ours.keys() - theirs if with_missing else ()),
    }
    if len(chosen) > KEYS_MAX or not (chosen or with_missing):
        raise InvalidArgumentError(KeyProblem.TOO_MANY(most=KEYS_MAX), field="key")
    expected, changed = _meanings(theirs), []
    origin, whole = source.content.decode().removeprefix(_BOM), target.content.decode()
    bom, text = whole[: whole.startswith(_BOM)], whole.removeprefix(_BOM)
    line_end = "\r\n" if "\r\n" in text else "\n"
    for id_, key in ours.items():
        if id_ not in chosen or expected.get(id_) == key.meaning:
            continue
        expected[id_] = key.meaning
        if syntax == "properties":
            text = _with_property(text, origin, key, theirs.get(id_), line_end)
        else:
            text = with_key(text, origin, syntax, id_, key.label, line_end)
        if not _reads_as(syntax, text.encode(), expected):
            raise InvalidArgumentError(KeyProblem.UNSAFE(key.label), field="key")
        changed.append(key.label)
    _check_order(ours, theirs, keys_of(syntax, text.encode()) or {})
    return (bom + text).encode(), changed


def promotion_comment(origin: str, keys: Sequence[str], *, is_secret: bool) -> str:
    """Return the comment for the history, which those who may not read a secret also see."""
    comment = origin if is_secret else f"{origin}: {', '.join(keys)}"
    return comment[:_COMMENT_CHARS_MAX] + ("…" if comment[_COMMENT_CHARS_MAX:] else "")


def _keys(syntax: str, content: bytes, invalid: KeyProblem) -> Keys:
    try:
        keys = keys_of(syntax, content)
    except InvalidArgumentError as error:
        # The parser's own message may quote a secret.
        problem = invalid(syntax=syntax, line=error.fields.get("line", 1))
        raise InvalidArgumentError(problem, field="key") from None
    if keys is None:
        raise InvalidArgumentError(KeyProblem.OTHER_SYNTAX(), field="key")
    return keys


def _id_of(label: str, keys: Keys) -> KeyId:
    """Find a key by its label, in any of Spring's spellings."""
    key, _, profile = label.rpartition("@")
    exact = (id_ for id_, key_value in keys.items() if key_value.label == label)
    for id_ in (*exact, KeyId("", path_of(label)), KeyId(profile, path_of(key))):
        if id_ in keys:
            return id_
    raise InvalidArgumentError(KeyProblem.NO_KEY(label), field="key")


def _check_order(source: Keys, before: Keys, after: Keys) -> None:
    known = misplaced(source, before)
    for key, label in misplaced(source, after).items():
        if key not in known:
            raise InvalidArgumentError(KeyProblem.ORDER(label), field="key")


def _meanings(keys: Keys) -> dict[KeyId, object]:
    return {id_: key.meaning for id_, key in keys.items()}


def _reads_as(syntax: str, content: bytes, expected: dict[KeyId, object]) -> bool:
    try:
        check_syntax(content, syntax)
        return _meanings(keys_of(syntax, content) or {}) == expected
    except InvalidArgumentError:
        return False


def _with_property(
    text: str, origin: str, key: KeyValue, present: KeyValue | None, line_end: str
) -> str:
    wanted, old = _entries(origin, key), _entries(text, present) if present else []
    if not wanted:
        return text
    if len(key.entries) == 1:
        wanted = wanted[-1:]
    lines = [match["key"] + match["value"] for match in wanted]
    if old and present and (key.entries[0][0], present.entries[0][0]) == (key.key, present.key):
        # The destination keeps its own spelling, and the earlier entries that this one overrides.
        old, own = old[-1:], old[-1]["key"]
        lines = [own + ("" if own[-1] in "=: \t\f" else "=") + wanted[0]["value"]]
    new = re.sub(r"\r?\n", line_end, "\n".join(lines))
    if not old:
        return text + (line_end if text and not text.endswith("\n") else "") + new + line_end
    for match in reversed(old[1:]):
        text = text[: match.start()] + text[match.end() :]
    return text[: old[0].start()] + new + text[old[0].end("value") :]


def _entries(text: str, key: KeyValue) -> list[re.Match[str]]:
    flat = {path for path, _ in key.entries}
    return [
        match
        for match in _PROPERTY.finditer(text)
        if flat & properties_documents(match[0])[0].keys()
    ]
