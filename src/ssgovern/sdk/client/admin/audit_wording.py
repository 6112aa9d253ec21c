"""Puts the changed fields of an audit entry into words, for the command and the console. Pure."""

from __future__ import annotations

import json
import re
from collections.abc import Callable

from ssgovern.bilingual import SEMICOLON, Language, Text
from ssgovern.wire.audit_meaning import NAMED, meaning_of
from ssgovern.wire.pb import native_pb2

LINE = re.compile(r"line (\d+)")
"""The name of a field that is a changed line of an item."""
_IN_THE_SENTENCE = ("approval", "decision")
_PASSWORDS = {
    "a new one": Text("password set to a new one", "已设置新密码"),
    "none": Text("password removed", "已移除密码"),
    "imported from Nacos": Text("password imported from Nacos", "已从 Nacos 导入密码"),
}


def shown_changes(entry: native_pb2.AuditEntry) -> list[native_pb2.AuditField]:
    """Return the fields that add something to the sentence about an entry."""
    meaning = meaning_of(entry)
    if meaning.operation == entry.operation:
        return [*entry.changes]
    if meaning.operation == NAMED:
        return _of_record(entry)
    return (
        []
        if meaning.is_mark
        else [field for field in entry.changes if field.name not in _IN_THE_SENTENCE]
    )


def _of_record(entry: native_pb2.AuditEntry) -> list[native_pb2.AuditField]:
    """Return a namespace's changed name and description, which are stored as a line of JSON."""
    lines = [field for field in entry.changes if LINE.fullmatch(field.name)]
    try:
        old = dict(json.loads("".join(field.before for field in lines) or "{}"))
        new = dict(json.loads("".join(field.after for field in lines) or "{}"))
    except ValueError, TypeError:
        return [*entry.changes]  # The log has cut a long line.
    changes = ((name, str(old.get(name, "")), str(new.get(name, ""))) for name in {**old, **new})
    return [native_pb2.AuditField(name=n, before=a, after=b) for n, a, b in changes if a != b]


def changes_in_words(
    entry: native_pb2.AuditEntry,
    language: Language,
    label: Callable[[str], str] = str,
    value: Callable[[str, str], str] = lambda _name, text: text,
) -> str:
    """Describe all fields but lines. `label` and `value` may translate their names and values."""
    phrases = []
    for field in shown_changes(entry):
        if LINE.fullmatch(field.name) or not (field.before or field.after):
            continue
        text = _of_item(field) if entry.operation.startswith("config.") else None
        if field.name == "password":
            text = _PASSWORDS.get(field.after)
        name, before, after = (
            label(field.name),
            *(value(field.name, text) for text in (field.before, field.after)),
        )
        if text is None and field.before and field.after:
            text = Text(
                f"{name} changed from {before} to {after}", f"{name}：由 {before} 改为 {after}"
            )
        elif text is None and field.after:
            text = Text(f"{name} set to {after}", f"{name}：设为 {after}")
        elif text is None:
            text = Text(f"{name} removed (it was {before})", f"{name}：已移除（原为 {before}）")
        phrases.append(text.of(language))
    return SEMICOLON.of(language).join(phrases)


def _of_item(change: native_pb2.AuditField) -> Text | None:
    before, after = change.before, change.after
    match change.name:
        case "version" if after != "0":
            return Text(f"it is now at version {after}", f"现为版本 {after}")
        case "version" if before:
            return Text(f"based on version {before}", f"基于版本 {before}")
        case "version":
            return Text("a new item", "新配置项")
        case "proposal":
            return Text(f"proposal {before}", f"变更申请 {before}")
        case "comment":
            return Text(f"reason: {after}", f"原因：{after}")
        case "content":
            return Text("its secret content changed", "密文内容已更改")
        case "more lines":
            return Text("further lines changed", "还有更多行被更改")
        case title if after.startswith(("version ", "proposal ")):
            # The pages of rules and consumers add their document, with what became of it.
            return Text(f"{title}: {after}", f"{title}：{after}")
        case _:
            return None
