"""One record for each type of receiver: its keys, its request, and its answers. Pure."""

from __future__ import annotations

import base64
import hmac
import html
import json
import re
from collections.abc import Callable, Mapping
from typing import NamedTuple
from urllib.parse import urlencode, urlsplit

from ssgovern.capabilities.telemetry.alarms.delivery.messages import (
    MessageDraft,
    alert_of,
    chat_text,
    document_of,
    shown_text,
)
from ssgovern.capabilities.telemetry.alarms.delivery.outbox import SendResult
from ssgovern.capabilities.telemetry.alarms.delivery.receivers import AlarmReceiver
from ssgovern.capabilities.telemetry.alarms.ledger import AlarmEvent, QueuedNotice
from ssgovern.capabilities.telemetry.alarms.wording import AlarmSentence

_FOR_PEOPLE = ("repeat_if_unsure", "notices", "namespaces")
_ALERTS_PATH = "/api/v2/alerts"
_BUSY_WORDS = re.compile(
    r"too (fast|many (req|mess|call))|freq|rate.?limit|over limit|busy|try again"
    "|限流|频繁|频率|太快|繁忙",
    re.IGNORECASE,
)
"""The services add codes without notice, and Feishu's 9499 also stands for a bad request."""
_BUSY_STATUSES = (408, 429, 500, 502, 503)


class ReceiverRequest(NamedTuple):
    """A POST request, or without a body a GET. Its URL and headers are secret."""

    url: str
    headers: dict[str, str]
    body: bytes | None


class ReceiverType(NamedTuple):
    """All that differs between the types of receivers."""

    keys: tuple[str, ...]
    """Those of its table, besides the keys that every type has."""
    request: Callable[[MessageDraft], ReceiverRequest] | None
    """Builds its request, without the common headers. None for e-mail."""
    busy_codes: tuple[int, ...] = ()
    """The codes with which a chat service asks for a later attempt."""
    is_refreshed: bool = False
    """Whether it is sent the open alarms again and again, and no notices."""


def _json(document: object) -> bytes:
    return json.dumps(document, ensure_ascii=False).encode(errors="replace")


def _signed(key: str, text: str) -> str:
    return base64.b64encode(hmac.digest(key.encode(), text.encode(), "sha256")).decode()


def _webhook(draft: MessageDraft) -> ReceiverRequest:
    entries, now_s, headers = draft.entries, str(draft.now_ms // 1000), {}
    body = _json(
        {
            "text": "\n".join(draft.paragraphs()),
            "events": [
                document_of(draft, entry) for entry in entries if isinstance(entry, AlarmEvent)
            ],
            "notices": [
                document_of(draft, entry) for entry in entries if isinstance(entry, QueuedNotice)
            ],
        }
    )
    if secret := draft.receiver.secret:
        digest = hmac.digest(secret.encode(), now_s.encode() + b"." + body, "sha256")
        headers = {"ssg-timestamp": now_s, "ssg-signature": f"sha256={digest.hex()}"}
    return ReceiverRequest(draft.receiver.url, headers, body)


def _alertmanager(draft: MessageDraft) -> ReceiverRequest:
    url = urlsplit(draft.receiver.url)
    url = url._replace(path=url.path.rstrip("/").removesuffix(_ALERTS_PATH) + _ALERTS_PATH)
    alerts = [alert_of(draft, entry) for entry in draft.entries if isinstance(entry, AlarmEvent)]
    return ReceiverRequest(url.geturl(), {}, _json(alerts))


def _dingtalk(draft: MessageDraft) -> ReceiverRequest:
    url, now_ms = urlsplit(draft.receiver.url), draft.now_ms
    if secret := draft.receiver.secret:
        signed = urlencode({"timestamp": now_ms, "sign": _signed(secret, f"{now_ms}\n{secret}")})
        url = url._replace(query="&".join(filter(None, (url.query, signed))))
    document = {"msgtype": "text", "text": {"content": chat_text(draft, 8_000)}}
    return ReceiverRequest(url.geturl(), {}, _json(document))


def _wecom(draft: MessageDraft) -> ReceiverRequest:
    document = {"msgtype": "text", "text": {"content": chat_text(draft, 2_048)}}
    return ReceiverRequest(draft.receiver.url, {}, _json(document))


def _feishu(draft: MessageDraft) -> ReceiverRequest:
    document = {"msg_type": "text", "content": {"text": chat_text(draft, 8_000)}}
    if secret := draft.receiver.secret:
        # Feishu's signature is the HMAC of an empty message, keyed by the time and the secret.
        now_s = str(draft.now_ms // 1000)
        document |= {"timestamp": now_s, "sign": _signed(f"{now_s}\n{secret}", "")}
    return ReceiverRequest(draft.receiver.url, {}, _json(document))


def _slack(draft: MessageDraft) -> ReceiverRequest:
    # Slack reads these three characters as markup even in plain text, and splits a long text.
    text = html.escape(chat_text(draft, 3_800), quote=False)
    document = {"text": text, "mrkdwn": False, "unfurl_links": False}
    return ReceiverRequest(draft.receiver.url, {}, _json(document))


def _heartbeat(draft: MessageDraft) -> ReceiverRequest:
    return ReceiverRequest(draft.receiver.url, {}, None)


TYPES: Mapping[str, ReceiverType] = {
    "webhook": ReceiverType(("secret", "token", "user", "password", *_FOR_PEOPLE), _webhook),
    "email": ReceiverType(("from", "to", "user", "password", *_FOR_PEOPLE), None),
    "dingtalk": ReceiverType(
        ("secret", *_FOR_PEOPLE), _dingtalk, busy_codes=(-1, 1111, 90030, 130101, 410100, 660026)
    ),
    "wecom": ReceiverType(_FOR_PEOPLE, _wecom, busy_codes=(-1, 45009, 45033)),
    "feishu": ReceiverType(
        ("secret", *_FOR_PEOPLE), _feishu, busy_codes=(2200, 11232, 11233, 230020, 99991400)
    ),
    "slack": ReceiverType(_FOR_PEOPLE, _slack),
    "heartbeat": ReceiverType(("interval_s", "token", "user", "password"), _heartbeat),
    "alertmanager": ReceiverType(("token", "user", "password"), _alertmanager, is_refreshed=True),
}


def request_for(draft: MessageDraft) -> ReceiverRequest:
    """Return the request that delivers a message to any receiver but e-mail."""
    receiver, build = draft.receiver, TYPES[draft.receiver.type].request
    assert build is not None, "e-mail is no request"
    request = build(draft)
    headers = {"content-type": "application/json", "user-agent": "ss-govern"} | request.headers
    if receiver.token:
        headers["authorization"] = f"Bearer {receiver.token}"
    elif receiver.user:
        pair = base64.b64encode(f"{receiver.user}:{receiver.password}".encode()).decode()
        headers["authorization"] = f"Basic {pair}"
    return request._replace(headers=headers)


def result_of(receiver: AlarmReceiver, status: int, body: bytes) -> SendResult:
    """Decide from an HTTP response whether a message was delivered.

    The status alone is not enough, because chat services report their errors with status 200.
    """
    shown = shown_text(receiver, body.decode(errors="replace"))
    error = AlarmSentence.STATUS(f"{status}: {shown}" if shown else status)
    if busy_codes := TYPES[receiver.type].busy_codes:
        code, words = _error_in(body)
        if code in busy_codes or (code and _BUSY_WORDS.search(words)):
            return SendResult("retry", error)
        if status // 100 == 2 and code != 0:
            return SendResult("failed", error)
    if status // 100 == 2:
        return SendResult("sent")
    if status == 504:
        return SendResult("unknown", error)
    if status // 100 == 3:
        error = AlarmSentence.STATUS(f"{status}: redirects are not followed; correct the url")
        return SendResult("failed", error)
    return SendResult("retry" if status in _BUSY_STATUSES else "failed", error)


def _error_in(body: bytes) -> tuple[object, str]:
    """Return the code and the message in the answer of a chat service."""
    try:
        answer = json.loads(body)
        code = next(answer[k] for k in ("errcode", "code", "StatusCode", "status") if k in answer)
        return code, str(answer.get("errmsg") or answer.get("msg"))
    except ValueError, TypeError, StopIteration, RecursionError:
        return None, ""
