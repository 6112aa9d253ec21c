"""Reads the file of receivers, and sends messages over HTTP and SMTP.

Invariant: the results `retry` and `failed` mean that the message certainly has not arrived. If it
may have arrived, the result of a failure is `unknown`.
"""

from __future__ import annotations

import asyncio
import smtplib
import socket
import ssl
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from functools import partial
from pathlib import Path
from urllib.parse import urlsplit

import httpx

from ssgovern.capabilities.telemetry import limits
from ssgovern.capabilities.telemetry.alarms.delivery import messages
from ssgovern.capabilities.telemetry.alarms.delivery.messages import MessageDraft
from ssgovern.capabilities.telemetry.alarms.delivery.outbox import SendResult
from ssgovern.capabilities.telemetry.alarms.delivery.receiver_file import parse_receivers
from ssgovern.capabilities.telemetry.alarms.delivery.receiver_types import (
    TYPES,
    request_for,
    result_of,
)
from ssgovern.capabilities.telemetry.alarms.delivery.receivers import (
    AlarmReceiver,
    ReceiverList,
)
from ssgovern.capabilities.telemetry.alarms.ledger import AlarmEvent, Sendable
from ssgovern.capabilities.telemetry.alarms.wording import AlarmSentence
from ssgovern.model.namespaces import NamespaceNames
from ssgovern.runtime.file_reader import FileReader
from ssgovern.sdk.calls.retry_after import retry_after_s
from ssgovern.sdk.telemetry.collectors import COLLECTORS
from ssgovern.transport.outgoing_http import send_request
from ssgovern.transport.tls_context import trusting_context

_ANSWER_BYTES_MAX = 4 << 10
_NOT_SENT = httpx.ConnectError, httpx.ConnectTimeout, httpx.ProxyError, httpx.WriteTimeout
"""The errors that come before the whole request has been written."""
_WAIT_HEADERS = ("retry-after", "x-ogw-ratelimit-reset")
"""The second is Feishu's."""
_MAIL_PORTS = {"smtp": 25, "smtp+starttls": 587, "smtps": 465}

_NO_RECEIVERS = (
    "none: add one on the console's page Alarms, or set telemetry.receivers_file and restart"
)


def _content(path: Path) -> bytes:
    with path.open("rb") as file:
        return file.read(limits.ALARMS_RECEIVERS_BYTES_MAX + 1)


class AlarmSender:
    """Sends alarm messages to their receivers.

    Call it only from one event loop. Each attempt to send runs in a thread.
    """

    def __init__(
        self,
        file: str,
        wall_ms: Callable[[], int],
        timeout_s: float = limits.ALARMS_SEND_S,
        *,
        added: Path | None = None,
    ) -> None:
        """`file` is the operator's, and `added` has the receivers from the console."""
        self._file, self._added = file, added
        self._reader = FileReader(partial(_content, Path(file)))
        self._last_read: dict[Path, ReceiverList] = {}
        self._wall_ms = wall_ms
        self._timeout_s = timeout_s
        self._known = ReceiverList({}, [])
        self.console_url = ""
        """Where links lead; empty if no node has a console."""
        self.names = NamespaceNames()
        self._threads = ThreadPoolExecutor(limits.ALARMS_RECEIVERS_MAX, "alarms")

    def close(self) -> None:
        """Start no further attempts."""
        self._threads.shutdown(wait=False, cancel_futures=True)

    def receivers(self) -> ReceiverList:
        """Read the files again. If one is unusable, keep the receivers of its last good read."""
        own = self._read(Path(self._file)) if self._file else ReceiverList({}, [])
        if self._added is not None and self._added.exists():
            added = self._read(self._added)
            own = own._replace(
                receivers=added.receivers | own.receivers, problems=own.problems + added.problems
            )
        self._known = own
        return own

    def is_of_operator(self, name: str) -> bool:
        """Whether the operator's file defines a receiver."""
        own = self._read(Path(self._file)) if self._file else ReceiverList({}, [])
        return name in own.receivers or name in own.heartbeats

    def _read(self, path: Path) -> ReceiverList:
        try:
            found = parse_receivers(_content(path) if path == self._added else self._reader.read())
        except (OSError, ValueError) as error:
            why = getattr(error, "strerror", None) or error
            last = self._last_read.get(path, ReceiverList({}, []))
            return last._replace(problems=[AlarmSentence.CANNOT_READ(path, why)])
        self._last_read[path] = found
        return found

    async def send(self, name: str, events: Sequence[Sendable]) -> SendResult:
        """Make one attempt to deliver events and notices."""
        receiver = self._known.receivers.get(name) or self._known.heartbeats.get(name)
        if receiver is None:
            return SendResult("retry", AlarmSentence.NO_RECEIVER())
        draft = MessageDraft(receiver, events, self._wall_ms(), self.console_url, self.names)
        attempt = _post if TYPES[receiver.type].request else _send_mail
        try:
            # Let the socket time out first. A failure to connect is then reported as `retry`,
            # whereas the time-out here could only report `unknown`.
            async with asyncio.timeout(2.5 * self._timeout_s):
                return await asyncio.get_running_loop().run_in_executor(
                    self._threads, attempt, draft, self._timeout_s
                )
        except TimeoutError:
            return SendResult("unknown", "the receiver did not finish its answer in time")

    async def send_test(self, name: str) -> SendResult:
        """Send a test message to the named receiver."""
        known = self.receivers()
        if name not in known.receivers and name not in known.heartbeats:
            none = f"none in {self._file}" if self._file else _NO_RECEIVERS
            names = ", ".join([*known.receivers, *known.heartbeats]) or none
            why = [f"there is no receiver {name!r}; it has {names}", *known.problems]
            return SendResult("failed", "; ".join(why))
        now_ms = self._wall_ms()
        event = AlarmEvent(
            id=0,
            time_ms=now_ms,
            fired_ms=now_ms,
            change="firing",
            is_test=True,
            level="info",
            namespace=COLLECTORS.namespace,
            service=COLLECTORS.service,
            name="test",
            detail=AlarmSentence.TEST(),
        )
        return await self.send(name, [event])


def _tls(receiver: AlarmReceiver) -> ssl.SSLContext:
    return trusting_context(receiver.ca_file or None)


def _describe(receiver: AlarmReceiver, error: object) -> str:
    return messages.shown_text(receiver, str(error)) or type(error).__name__


def _post(draft: MessageDraft, timeout_s: float) -> SendResult:
    receiver, (url, headers, body) = draft.receiver, request_for(draft)
    try:
        tls = (
            _tls(receiver) if url.startswith("https:") else ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        )
    except OSError as error:
        return SendResult("retry", f"cannot load ca_file: {_describe(receiver, error)}")
    try:
        reply = send_request(
            url, headers, body, tls=tls, timeout_s=timeout_s, bytes_max=_ANSWER_BYTES_MAX
        )
    except _NOT_SENT as error:
        return SendResult("retry", AlarmSentence.CANNOT_CONNECT(_describe(receiver, error)))
    except ValueError as error:
        return SendResult("failed", f"the url is not usable: {_describe(receiver, error)}")
    except httpx.TransportError as error:
        return SendResult("unknown", AlarmSentence.NO_ANSWER(_describe(receiver, error)))
    waits = (
        retry_after_s(reply.headers.get(name, ""), draft.now_ms / 1000) for name in _WAIT_HEADERS
    )
    return result_of(receiver, reply.status, reply.body)._replace(wait_s=max(waits))


def _send_mail(draft: MessageDraft, timeout_s: float) -> SendResult:
    receiver, mail, has_begun = draft.receiver, messages.mail_for(draft), False
    try:
        with closing(_mail_server(receiver, timeout_s)) as server:
            if urlsplit(receiver.url).scheme == "smtp+starttls":
                server.starttls(context=_tls(receiver))
            server.ehlo_or_helo_if_needed()
            if receiver.user:
                server.login(receiver.user, receiver.password)
            has_begun = True
            refused = server.sendmail(receiver.sender, receiver.to, mail)
            # The mail has been accepted, even if the session then ends badly.
            with suppress(OSError):
                server.quit()
    except smtplib.SMTPRecipientsRefused as error:
        return _refusal(receiver, *min(error.recipients.values()))
    except smtplib.SMTPResponseException as error:
        return _refusal(receiver, error.smtp_code, error.smtp_error)
    except (OSError, ValueError) as error:
        return SendResult("unknown" if has_begun else "retry", _describe(receiver, error))
    return SendResult("sent", f"{len(refused)} of its addresses were refused" if refused else "")


def _mail_server(receiver: AlarmReceiver, timeout_s: float) -> smtplib.SMTP:
    url = urlsplit(receiver.url)
    # EHLO needs a full name. Given none, smtplib looks it up, or else sends the IP address.
    own = socket.gethostname()
    where = url.hostname or "", url.port or _MAIL_PORTS[url.scheme], own if "." in own else None
    if url.scheme == "smtps":
        return smtplib.SMTP_SSL(*where, timeout=timeout_s, context=_tls(receiver))
    return smtplib.SMTP(*where, timeout=timeout_s)


def _refusal(receiver: AlarmReceiver, code: int, reply: bytes | str) -> SendResult:
    text = reply.decode(errors="replace") if isinstance(reply, bytes) else reply
    return SendResult(
        "retry" if code // 100 == 4 else "failed", _describe(receiver, f"{code} {text}")
    )
