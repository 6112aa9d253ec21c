"""Words the messages about alarms: as chat text, as JSON and as e-mail. Pure.

Chat messages are plain text, so that names and hints cannot become markup or mentions.
"""

from __future__ import annotations

import hashlib
from collections.abc import Sequence
from datetime import UTC, datetime
from email.message import EmailMessage
from email.policy import SMTP
from typing import Any, NamedTuple

from ssgovern.bilingual import Text
from ssgovern.capabilities.telemetry.alarms.delivery.receivers import AlarmReceiver
from ssgovern.capabilities.telemetry.alarms.ledger import AlarmEvent, QueuedNotice, Sendable
from ssgovern.capabilities.telemetry.alarms.wording import (
    ALARMS_PATH,
    alarm_path,
    service_text,
    span_text,
    summary_text,
    title_text,
)
from ssgovern.model import DEFAULT_NAMESPACE
from ssgovern.model.namespaces import NamespaceNames

REFRESH_MS = 60_000
"""How often Alertmanager is sent the open alarms again."""
_VALID_MS = 5 * REFRESH_MS
_MARK = "[ss-govern]"
_SHOWN_CHARS_MAX = 200
_ORIGINS = {
    "callee": Text("its calls to {} are failing too", "它对 {} 的调用也在失败"),
    "instance": Text("nearly all errors come from the instance {}", "几乎所有错误都来自实例 {}"),
    "version": Text("nearly all errors come from the version {}", "几乎所有错误都来自版本 {}"),
}
_LACKS_CHANGES = Text(
    "some recent changes could not be looked up: run", "部分最近的变更未能查到：请运行"
)


class MessageDraft(NamedTuple):
    """What one message tells a receiver. Without `console_url` it has no links."""

    receiver: AlarmReceiver
    entries: Sequence[Sendable]
    now_ms: int
    console_url: str = ""
    names: NamespaceNames = NamespaceNames()

    def link(self, path: str) -> str:
        """Return the URL of a page of the console, or "" if there is none."""
        return path and self.console_url and self.console_url + path

    def link_of(self, entry: Sendable) -> str:
        """Return the URL of the page about an event or a notice."""
        if isinstance(entry, QueuedNotice):
            return self.link(entry.path)
        return self.link(ALARMS_PATH if entry.is_test else alarm_path(entry, entry.fired_ms))

    def title(self, entry: Sendable) -> str:
        """Return the title of an event or a notice."""
        language, id_ = self.receiver.language, entry.namespace
        label = self.names.label(id_)
        if not isinstance(entry, QueuedNotice):
            return title_text(entry.model_copy(update={"namespace": label}), language)
        title, colon = Text(*entry.title).of(language), Text(": ", "：").of(language)
        return title if label == id_ else label + colon + title.removeprefix(id_ + colon)

    def details(self, entry: Sendable) -> list[str]:
        """Return the lines of a notice, or an alarm's origin, exceptions and changes."""
        language = self.receiver.language
        if isinstance(entry, QueuedNotice):
            return [Text(*line).of(language) for line in entry.lines]
        thrown = Text("commonest exception in {}: {}", "{} 中最常见的异常：{}").of(language)
        origins = entry.origin.items()
        lines = [_ORIGINS[by].of(language).format(name) for by, name in origins if by in _ORIGINS]
        lines += [thrown.format(*pair) for pair in entry.exceptions.items()]
        for change in entry.recent_changes:
            span = span_text(entry.fired_ms - change.time_ms, language)
            when = Text(f"{span} earlier", f"告警前 {span}")
            if change.time_ms >= entry.fired_ms:
                when = Text("at about the same time", "几乎同时")
            service = service_text(change.service, language)
            what = ": ".join(filter(None, (service, Text(*change.text).of(language))))
            undo = self.link(change.path) or change.undo_command
            verb = Text("undo", "撤销") if change.undo_command else Text("see", "查看")
            way_back = undo and f" | {verb.of(language)}: {undo}"
            lines.append(f"{when.of(language)}, {what}{way_back}")
        if entry.lacks_changes:
            where = "" if entry.namespace == DEFAULT_NAMESPACE else f" -n {entry.namespace}"
            command = f"ss-govern changes {entry.service} --callees{where}"
            lines.append(f"{_LACKS_CHANGES.of(language)} `{command}`")
        return lines

    def paragraphs(self, *, is_brief: bool = False) -> list[str]:
        """Return a text for each entry: a headline, the details unless it is brief, and a link."""
        found = []
        for entry in self.entries:
            headline = f"{_MARK} {self.title(entry)}"
            if isinstance(entry, AlarmEvent):
                headline += f": {summary_text(entry, self.receiver.language)}"
            details = () if is_brief else (f"- {line}" for line in self.details(entry))
            lines = filter(None, (headline, *details, self.link_of(entry)))
            found.append("\n".join(map(_line, lines)))
        return found


def _line(text: str) -> str:
    return "".join(character if character.isprintable() else " " for character in text)


def chat_text(draft: MessageDraft, bytes_max: int) -> str:
    """Return the entries that fit into a chat message, followed by a count of the others."""
    everything = draft.link(ALARMS_PATH) or "`ss-govern alarms history`"
    room = bytes_max - len(everything.encode()) - 50
    is_brief = len("\n".join(draft.paragraphs()).encode()) >= room
    shown: list[str] = []
    for line in draft.paragraphs(is_brief=is_brief):
        # Replace `<`, because chat services treat `<at ...>` and `<@...>` as mentions of people,
        # even in plain text.
        encoded = line.replace("<", "\N{FULLWIDTH LESS-THAN SIGN}").encode()
        if shown and len(encoded) >= room:
            shown.append(f"{_more(draft, len(shown))}: {everything}")
            break
        shown.append(encoded[:room].decode(errors="ignore"))
        room -= len(encoded) + 1
    return "\n".join(shown)


def _more(draft: MessageDraft, shown: int) -> str:
    rest = len(draft.entries) - shown
    return Text(f"and {rest} more", f"另有 {rest} 条").of(draft.receiver.language)


def document_of(draft: MessageDraft, entry: Sendable) -> dict[str, Any]:
    """Return an event or a notice as a webhook receives it."""
    fields = entry.model_dump(exclude={"messages", "path"}) | {"url": draft.link_of(entry)}
    if name := draft.names.of(entry.namespace).name:
        fields["namespace_name"] = name
    if isinstance(entry, QueuedNotice):
        return fields | {"title": draft.title(entry), "lines": draft.details(entry)}
    changes = [
        {
            **change.model_dump(include={"time_ms", "service", "undo_command"}),
            "text": Text(*change.text).of(draft.receiver.language),
            "url": draft.link(change.path),
        }
        for change in entry.recent_changes
    ]
    summary = summary_text(entry, draft.receiver.language)
    return fields | {"summary": summary, "recent_changes": changes}


def alert_of(draft: MessageDraft, event: AlarmEvent) -> dict[str, Any]:
    """Return an event as Alertmanager receives it."""
    description = [summary_text(event, draft.receiver.language), *draft.details(event)]
    is_over = event.change in ("resolved", "ended")
    labels = {
        "alertname": event.name,
        "namespace": event.namespace,
        "service": event.service,
        event.on if event.on in ("route", "version") else "instance": event.subject,
        "severity": event.level,
        "source": "ss-govern",
    }
    return {
        "labels": {name: value for name, value in labels.items() if value},
        "annotations": {"summary": draft.title(event), "description": "\n".join(description)},
        **({"generatorURL": draft.link_of(event)} if draft.console_url else {}),
        "startsAt": _time(event.fired_ms).isoformat(),
        "endsAt": _time(event.time_ms if is_over else draft.now_ms + _VALID_MS).isoformat(),
    }


def _time(time_ms: int) -> datetime:
    return datetime.fromtimestamp(time_ms // 1000, UTC)


def mail_for(draft: MessageDraft) -> bytes:
    """Return the e-mail that delivers a message."""
    receiver, entries, now_ms, *_ = draft
    mail, first = EmailMessage(SMTP), entries[0]
    more = f", {_more(draft, 1)}" if len(entries) > 1 else ""
    # Insert a space into `=?`. The `email` package would decode `=?...?=` in a name as encoded
    # text, and so the name could put any character into the header.
    mail["Subject"] = _line(f"{_MARK} {draft.title(first)}{more}").replace("=?", "= ?")
    mail["From"], mail["To"], mail["Date"] = receiver.sender, ", ".join(receiver.to), _time(now_ms)
    text = "\n\n".join(draft.paragraphs())
    # Mailboxes drop mails with a known id, so only a repeat of the same mail may share one.
    content = receiver.to, [(entry.id, entry.time_ms) for entry in entries], text
    id_ = hashlib.sha256(repr(content).encode()).hexdigest()[:16]
    mail["Message-ID"] = f"<{id_}.{first.time_ms}@{receiver.sender.rpartition('@')[2]}>"
    mail["Auto-Submitted"] = "auto-generated"
    mail.set_content(text, cte="quoted-printable")
    return mail.as_bytes()


def shown_text(receiver: AlarmReceiver, text: str) -> str:
    """Sanitize a peer's text for the history: one short line without secrets."""
    return " ".join(_line(receiver.redacted(text)).split())[:_SHOWN_CHARS_MAX]
