"""Splits the bytes of a stream or a log file into entries. Pure.

An entry is a line, together with the stack trace or the indented lines that follow it. Invariants:
entries keep their order; any bytes are accepted; memory is bounded however long an entry is.
"""

from __future__ import annotations

import re
from typing import Literal, NamedTuple

from ssgovern.sdk.telemetry.log_text import (
    TRACEBACK,
    WARNING,
    cut,
    decoded,
    severity_in,
    without_colours,
)
from ssgovern.sdk.telemetry.programs import limits

QUIET_S = 0.5
"""An entry is complete when its stream has been silent for this long."""

_MESSAGE_LINES = 30
_UNINDENTED = re.compile(r"\n+(?=\S)")
_CHAINED = ("During handling of the above exception", "The above exception was the direct cause")
_CAUSES = ("Caused by: ", "Suppressed: ", "Wrapped by: ", "--- End of ")
_AFTERWORDS = ("}", "Node.js v", "[SQL: ", "[parameters: ", "(Background on ", "DETAIL:  ")
_DATED = re.compile(r'[\[(]?(?:\d{4}[-/]\d\d[-/]\d\d|\d\d:\d\d:\d\d)|\{\s*"')
_THROWN = re.compile(
    r"(?:(?:[\w$]++\.)++[A-Z][\w$]*+|\w*(?:Error|Exception))(?: \[\w+\])?(?::|$)|goroutine \d+ \["
)
_CRASH = re.compile(r'Exception in thread "|(?:/|file:|node:|\[eval\])\S*:\d+$')
_PANIC = re.compile(r"panic: |fatal error: |goroutine \d+ ")
_GO_FRAME = re.compile(
    r"goroutine \d+ |created by |\[signal |exit status |runtime stack:|\.\.\."
    r"|[\w./-]+[.(]\S+(?:, \S+)*$"
)

_Expected = Literal["", "message", "frames", "python", "chain", "go"]
"""The part of a stack trace that an entry has reached."""


class LogEntry(NamedTuple):
    """The text of one or more lines, and the time at which the first was read."""

    text: str
    read_s: float


class EntrySplitter:
    """The unfinished line and the unfinished entry of one stream."""

    def __init__(self, encoding: str = "") -> None:
        """Without an `encoding`, each line is read as UTF-8 or GBK."""
        self._encoding = encoding
        self._partial = b""
        self._lines: list[str] = []
        self._chars = self._message_at = 0
        self._expected: _Expected = ""
        self._first_s = self._last_s = 0.0

    def receive(self, chunk: bytes, now_s: float) -> list[LogEntry]:
        """Return the entries that a chunk completes."""
        lines = (self._partial + chunk).splitlines(keepends=True)
        self._partial = lines.pop() if lines and not lines[-1].endswith(b"\n") else b""
        if len(self._partial) > (most := limits.RUN_ENTRY_BYTES_MAX):
            self._partial = self._partial[: most // 2] + self._partial[-most // 2 :]
        self._last_s = now_s
        return [entry for line in lines for entry in self._on_line(line, now_s)]

    def on_silence(self, now_s: float) -> list[LogEntry]:
        """Return the unfinished entry, if nothing has followed it for a while."""
        # A writer with a buffer stops in the middle of a line, and so perhaps of a stack trace.
        is_cut_off = self._partial and self._expected
        return self._finish() if abs(now_s - self._last_s) >= QUIET_S and not is_cut_off else []

    def on_end(self, now_s: float) -> list[LogEntry]:
        """Return everything that is unfinished."""
        return self.receive(b"\n", now_s) + self._finish()

    def _on_line(self, raw: bytes, now_s: float) -> list[LogEntry]:
        # A file has leading zeros if it was truncated while its writer kept the position.
        raw = raw.lstrip(b"\0").removeprefix(b"\xef\xbb\xbf")
        text = raw.decode(self._encoding, "replace") if self._encoding else decoded(raw)
        line = without_colours(text).rstrip()
        if not line and not self._lines:
            return []
        finished = []
        if not self._lines or not self._continues(line):
            finished, self._first_s = self._finish(), now_s
        self._advance(line)
        self._lines.append(line)
        self._chars += len(line) + 1
        if self._chars > limits.RUN_ENTRY_BYTES_MAX and len(self._lines) > 1:
            if not self._expected:
                return finished + self._finish()
            self._lines = [cut("\n".join(self._lines))]
            self._chars, self._message_at = len(self._lines[0]), 0
        return finished

    def _continues(self, line: str) -> bool:
        expected = self._expected
        if _DATED.match(line.lstrip(" ") if not expected else line):
            return False
        if line and self._lines[0].startswith('{"') and self._lines[0].endswith("}"):
            # With anything joined to it, a JSON line would lose its fields.
            return False
        if not line or line[0] in " \t" or line.startswith(_CAUSES + _CHAINED):
            return True
        if expected in ("python", "chain"):
            return True
        if expected == "message":
            has_room = len(self._lines) < self._message_at + _MESSAGE_LINES
            return has_room and bool(_THROWN.match(line) or not severity_in(line))
        if expected == "go":
            return bool(_GO_FRAME.match(line))
        if expected == "frames":
            return line.startswith(_AFTERWORDS)
        if line.startswith("goroutine "):
            return "panic" in self._lines[0] or severity_in(self._lines[0]) >= WARNING
        if line == TRACEBACK:
            # A crash does not belong to the ordinary line that happens to precede it.
            is_announced = self._lines[0].startswith("Exception ")
            return is_announced or severity_in(self._lines[0]) >= WARNING
        if thrown := _THROWN.match(line):
            # Java's loggers attach exceptions at any level. Node prints its errors unannounced.
            return severity_in(self._lines[0]) >= (1 if "." in thrown[0] else WARNING)
        return line in ("}", "]")

    def _advance(self, line: str) -> None:
        expected = self._expected
        if line == TRACEBACK:
            self._expected = "python"
        elif line.startswith(_CHAINED):
            self._expected = "chain"
        elif expected == "python":
            self._expected = "frames" if line[:1].strip() else "python"
        elif _PANIC.match(line):
            self._expected = "go"
        elif line[:1] in " \t" and line.lstrip().startswith(("at ", "... ")):
            self._expected = "frames"
        elif expected not in ("go", "message") and (
            line.startswith(_CAUSES[0]) or _THROWN.match(line) or _CRASH.match(line)
        ):
            # The message of an exception may have several lines before the first frame.
            self._expected, self._message_at = "message", len(self._lines)

    def _finish(self) -> list[LogEntry]:
        lines, texts = self._lines, []
        if self._expected == "message":
            # No frames came, so the lines after the exception were not its message.
            lines[self._message_at :] = ["\n".join(lines[self._message_at :])]
            lines[-1], *texts = _UNINDENTED.split(lines[-1])
        texts.insert(0, "\n".join(lines))
        self._lines, self._chars, self._expected = [], 0, ""
        return [LogEntry(text.rstrip(), self._first_s) for text in texts if text]
