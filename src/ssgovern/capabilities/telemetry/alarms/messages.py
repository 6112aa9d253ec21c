"""Builds the request for each type of receiver, and judges its answer. Pure.

Chat messages are plain text, so that names and hints cannot become markup or mentions.
"""

from __future__ import annotations

import base64
import hmac
import json
from collections.abc import Sequence
from datetime import UTC, datetime
from email.message import EmailMessage
from email.policy import SMTP
from typing import Any, NamedTuple
from urllib.parse import urlencode, urlsplit

from ssgovern.capabilities.telemetry.alarms.ledger import AlarmEvent
from ssgovern.capabilities.telemetry.alarms.outbox import SendResult
from ssgovern.capabilities.telemetry.alarms.receivers import AlarmReceiver
from ssgovern.capabilities.telemetry.alarms.wording import summary_text, title_text

REFRESH_MS = 60_000
"""How often Alertmanager is sent the open alarms again."""
_VALID_MS = 5 * REFRESH_MS
_ALERTS_PATH = "/api/v2/alerts"
_MARK = "[ss-govern]"
_TEXT_BYTES_MAX = {"wecom": 2_048, "dingtalk": 8_000, "feishu": 8_000}
_BUSY_CODES = {
    "dingtalk": (-1, 130101, 410100),
    "wecom": (-1, 45009),
    "feishu": (2200, 11232),
}
"""The codes with which each chat service asks for a later attempt."""
_BUSY_STATUSES = (408, 429, 500, 502, 503)
_SHOWN_CHARS_MAX = 200


class ReceiverRequest(NamedTuple):
    """A POST request. Its URL and headers are secret."""

    url: str
    headers: dict[str, str]
    body: bytes


def request_for(
    receiver: AlarmReceiver, events: Sequence[AlarmEvent], now_ms: int
) -> ReceiverRequest:
    """Return the request that delivers events to any receiver but e-mail."""
    url, secret, now_s = urlsplit(receiver.url), receiver.secret, str(now_ms // 1000)
    document: Any
    if receiver.type == "webhook":
        document = {"text": text_of(events), "events": list(map(_document_of, events))}
    elif receiver.type == "alertmanager":
        url = url._replace(path=url.path.rstrip("/").removesuffix(_ALERTS_PATH) + _ALERTS_PATH)
        document = [_alert_of(each, now_ms) for each in events]
    elif receiver.type == "feishu":
        document = {"msg_type": "text", "content": {"text": _chat_text(receiver, events)}}
        if secret:
            # Feishu's signature is the HMAC of an empty message, keyed by the time and the secret.
            document |= {"timestamp": now_s, "sign": _signed(f"{now_s}\n{secret}", "")}
    else:
        document = {"msgtype": "text", "text": {"content": _chat_text(receiver, events)}}
        if secret:
            signed = urlencode(
                {"timestamp": now_ms, "sign": _signed(secret, f"{now_ms}\n{secret}")}
            )
            url = url._replace(query="&".join(filter(None, (url.query, signed))))
    body = json.dumps(document, ensure_ascii=False).encode(errors="replace")
    headers = {"content-type": "application/json", "user-agent": "ss-govern"}
    if secret and receiver.type == "webhook":
        digest = hmac.digest(secret.encode(), now_s.encode() + b"." + body, "sha256")
        headers |= {"ssg-timestamp": now_s, "ssg-signature": f"sha256={digest.hex()}"}
    if receiver.token:
        headers["authorization"] = f"Bearer {receiver.token}"
    elif receiver.user:
        pair = base64.b64encode(f"{receiver.user}:{receiver.password}".encode()).decode()
        headers["authorization"] = f"Basic {pair}"
    return ReceiverRequest(url.geturl(), headers, body)


def _signed(key: str, text: str) -> str:
    return base64.b64encode(hmac.digest(key.encode(), text.encode(), "sha256")).decode()


def _line(text: str) -> str:
    return "".join(each if each.isprintable() else " " for each in text)


def _lines(events: Sequence[AlarmEvent]) -> list[str]:
    return [_line(f"{_MARK} {title_text(each)}: {summary_text(each)}") for each in events]


def text_of(events: Sequence[AlarmEvent]) -> str:
    """Return one line for each event."""
    return "\n".join(_lines(events))


def _chat_text(receiver: AlarmReceiver, events: Sequence[AlarmEvent]) -> str:
    """Return the lines that fit into a chat message, followed by a count of the other events."""
    room = _TEXT_BYTES_MAX[receiver.type] - 100
    shown: list[str] = []
    for line in _lines(events):
        # Replace `<`, because chat services treat `<at ...>` and `<@...>` as mentions of people,
        # even in plain text.
        encoded = line.replace("<", "\N{FULLWIDTH LESS-THAN SIGN}").encode()
        if shown and len(encoded) >= room:
            shown.append(f"and {len(events) - len(shown)} more: see `ss-govern alarms history`")
            break
        shown.append(encoded[:room].decode(errors="ignore"))
        room -= len(encoded) + 1
    return "\n".join(shown)


def _document_of(event: AlarmEvent) -> dict[str, Any]:
    return {**event.model_dump(exclude={"messages"}), "summary": summary_text(event)}


def _alert_of(event: AlarmEvent, now_ms: int) -> dict[str, Any]:
    is_over = event.change in ("resolved", "ended")
    labels = {
        "alertname": event.name,
        "namespace": event.namespace,
        "service": event.service,
        "instance": event.subject,
        "severity": event.level,
        "source": "ss-govern",
    }
    return {
        "labels": {name: value for name, value in labels.items() if value},
        "annotations": {"summary": title_text(event), "description": summary_text(event)},
        "startsAt": _time(event.fired_ms).isoformat(),
        "endsAt": _time(event.time_ms if is_over else now_ms + _VALID_MS).isoformat(),
    }


def _time(time_ms: int) -> datetime:
    return datetime.fromtimestamp(time_ms // 1000, UTC)


def mail_for(receiver: AlarmReceiver, events: Sequence[AlarmEvent], now_ms: int) -> bytes:
    """Return the e-mail that delivers events."""
    mail, first = EmailMessage(SMTP), events[0]
    more = f", and {len(events) - 1} more" if len(events) > 1 else ""
    # Insert a space into `=?`. The `email` package would decode `=?...?=` in a name as encoded
    # text, and so the name could put any character into the header.
    mail["Subject"] = _line(f"{_MARK} {title_text(first)}{more}").replace("=?", "= ?")
    mail["From"], mail["To"], mail["Date"] = receiver.sender, ", ".join(receiver.to), _time(now_ms)
    mail["Message-ID"] = f"<{first.id}.{first.time_ms}@{receiver.sender.rpartition('@')[2]}>"
    mail["Auto-Submitted"] = "auto-generated"
    mail.set_content(text_of(events), cte="quoted-printable")
    return mail.as_bytes()


def result_of(receiver: AlarmReceiver, status: int, body: bytes) -> SendResult:
    """Decide from an HTTP response whether a message was delivered.

    The status alone is not enough, because chat services report their errors with status 200.
    """
    shown = shown_text(receiver, body.decode(errors="replace"))
    error = f"status {status}: {shown}" if shown else f"status {status}"
    if receiver.type in _BUSY_CODES:
        code = _code_in(body)
        if code in _BUSY_CODES[receiver.type]:
            return SendResult("retry", error)
        if status // 100 == 2 and code != 0:
            return SendResult("failed", error)
    if status // 100 == 2:
        return SendResult("sent")
    if status == 504:
        return SendResult("unknown", error)
    if status // 100 == 3:
        return SendResult("failed", f"status {status}: redirects are not followed; correct the url")
    return SendResult("retry" if status in _BUSY_STATUSES else "failed", error)


def _code_in(body: bytes) -> object:
    try:
        answer = json.loads(body)
        return next(answer[key] for key in ("errcode", "code", "StatusCode") if key in answer)
    except (ValueError, TypeError, StopIteration, RecursionError):
        return None


def shown_text(receiver: AlarmReceiver, text: str) -> str:
    """Sanitize a peer's text for the history: one short line without secrets."""
    return " ".join(_line(receiver.redacted(text)).split())[:_SHOWN_CHARS_MAX]
