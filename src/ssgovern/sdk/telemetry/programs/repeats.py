"""Finds the lines that a program sends to a collector itself, so that they are not sent twice."""

from __future__ import annotations

import json
import os
import secrets
import shutil
import tempfile
from collections import deque
from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import NamedTuple

from ssgovern.sdk.telemetry.log_text import TRACEBACK
from ssgovern.sdk.telemetry.messages import LoggedLine

_KEPT_S = 10.0
_MESSAGES_MAX = 2_048


def exports_logs(command: Sequence[str], environ: Mapping[str, str]) -> bool:
    """Whether a command or its environment turns on OpenTelemetry's export of logs."""
    if environ.get("OTEL_SDK_DISABLED", "").lower() == "true":
        return False
    if exporters := environ.get("OTEL_LOGS_EXPORTER"):
        return "otlp" in exporters
    words = " ".join((*command, environ.get("JAVA_TOOL_OPTIONS", ""))).lower().split()
    if any(
        word.startswith("-javaagent:") and ("otel" in word or "opent" in word) for word in words
    ):
        return "-dotel.logs.exporter=none" not in words
    return (
        bool(environ.get("OTEL_EXPORTER_OTLP_LOGS_ENDPOINT"))
        or environ.get("OTEL_PYTHON_LOGGING_AUTO_INSTRUMENTATION_ENABLED", "").lower() == "true"
    )


class _Message(NamedTuple):
    read_s: float
    level: int
    start: str
    has_trace: bool
    streams: set[str]
    """The streams in which it was found."""


class SentMessages:
    """The named pipe into which the program's SDK writes the start of each message that it sends.

    The constructor raises OSError.
    """

    def __init__(self) -> None:
        self._folder = tempfile.mkdtemp(prefix="ss-govern-run-")
        self.path = os.path.join(self._folder, secrets.token_hex(16))
        os.mkfifo(self.path)
        # Workers may run as another user. Only processes that were given the name can find it.
        os.chmod(self._folder, 0o711)
        os.chmod(self.path, 0o622)
        self._pipe = os.open(self.path, os.O_RDWR | os.O_NONBLOCK)
        self._messages: deque[_Message] = deque(maxlen=_MESSAGES_MAX)

    def close(self) -> None:
        """Remove the pipe."""
        os.close(self._pipe)
        shutil.rmtree(self._folder, ignore_errors=True)

    def read(self, now_s: float) -> None:
        """Read the new messages, and forget the old ones."""
        messages = self._messages
        with suppress(BlockingIOError):
            for notice in os.read(self._pipe, 1 << 20).splitlines():
                # Another release of the SDK may write another form; its lines then appear twice.
                with suppress(ValueError, TypeError):
                    level, start, has_trace = json.loads(notice)
                    messages.append(_Message(now_s, level // 10 * 10, str(start), has_trace, set()))
        while messages and messages[0].read_s < now_s - _KEPT_S:
            messages.popleft()

    def unsent(self, line: LoggedLine, stream: str) -> LoggedLine | None:
        """Return what the SDK has not sent of a line. A message matches one line of each stream."""
        for _, level, start, has_trace, streams in self._messages:
            # Without a handler, `logging` prints only the message.
            is_same = start in line.body and (level == line.level or line.body.startswith(start))
            if is_same and stream not in streams:
                streams.add(stream)
                # A traceback that the message did not have is the crash that followed it.
                crash_at = -1 if has_trace else line.body.find(f"\n{TRACEBACK}")
                return line._replace(body=line.body[crash_at + 1 :]) if crash_at >= 0 else None
        return line
