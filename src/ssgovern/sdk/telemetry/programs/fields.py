"""Reads an entry's time, level, trace and fields, from JSON or from plain text."""

from __future__ import annotations

import json
import re
from collections.abc import Iterator
from datetime import datetime

from ssgovern.sdk.telemetry import log_text
from ssgovern.sdk.telemetry.messages import LoggedLine
from ssgovern.sdk.telemetry.programs.entries import LogEntry
from ssgovern.sdk.telemetry.trace_ids import searched_id

_MESSAGES = ("message", "msg", "event", "log", "Message", "@m", "@mt")
_TIMES = ("@timestamp", "timestamp", "time", "ts", "asctime", "Timestamp", "@t")
_STACKS = (
    *("stack_trace", "stacktrace", "stack", "exc_info", "exception", "Exception", "@x"),
    *("err.stack", "error.stack", "error.stack_trace", "exception.stacktrace"),
)
_TIME = re.compile(r"\d{4}[-/]\d\d[-/]\d\d[T ]\d\d:\d\d:\d\d(?:[.,]\d+)?(?:Z|[+-]\d\d:?\d\d)?")
_TRACE = re.compile(
    r"""(?:trace[_.-]?id|\btid)"?[=:] ?"?([0-9a-f]{32}(?:\.[0-9]+\.[0-9]+)?)\b""", re.IGNORECASE
)
"""Finds a trace id. SkyWalking's agents print it after `TID:`, and Java's has two more parts."""
_SPAN = re.compile(r"""\bspan[_.-]?id"?[=:] ?"?([0-9a-f]{16})\b""", re.IGNORECASE)
_FIELDS_MAX = 128
_EARLY_S = 1_500
"""How much earlier than expected an entry's own time may be. Time zones differ by more."""


def line_of(entry: LogEntry, since_s: float, source: dict[str, str]) -> LoggedLine:
    """Return an entry as a line to report. Its `level` is in the numbers of `logging`.

    `since_s` is when the entry's stream last had nothing to read. The line keeps its own time if
    that is plausible, and otherwise gets the time at which it was read.
    """
    fields = _fields_of(entry.text)
    if fields:
        body = _take(fields, _MESSAGES).rstrip() or entry.text
        severity = log_text.severity_of(_take(fields, log_text.LEVEL_FIELDS))
        # Docker and log shippers wrap a line of text, which has the level.
        severity = severity or log_text.severity_in(body)
        own_s = _seconds(_take(fields, _TIMES))
        if stack := _take(fields, _STACKS):
            fields["exception.stacktrace"] = stack
    else:
        body = stack = entry.text
        severity, own_s = log_text.severity_in(body), _seconds(body[:48])
    if not severity:
        has_failed = "\n" in stack and log_text.exception_in(log_text.cut(stack))
        severity = log_text.ERROR if has_failed else log_text.INFO
    trace, span = _TRACE.search(entry.text), _SPAN.search(entry.text)
    if not since_s - _EARLY_S <= own_s <= entry.read_s:
        own_s = entry.read_s
    elif own_s.is_integer():
        own_s = min(own_s + 0.999, entry.read_s)
    return LoggedLine(
        "",
        own_s,
        severity // 4 * 10,
        log_text.cut(body),
        searched_id(trace[1]) if trace else "",
        span[1] if trace and span else "",
        "",
        {name: log_text.cut(fields[name]) for name in list(fields)[-_FIELDS_MAX:]} | source,
    )


def _fields_of(text: str) -> dict[str, str]:
    """Return the fields of a JSON object; none if the text is anything else."""
    if not (text.endswith("}") and text.lstrip().startswith("{")):
        return {}
    try:
        # Numbers stay as they were written, so that a search for them matches.
        return dict(_flat(json.loads(text, strict=False, parse_float=str), ""))
    except ValueError, RecursionError:
        return {}


def _flat(given: dict[str, object], prefix: str) -> Iterator[tuple[str, str]]:
    for name, value in given.items():
        if isinstance(value, dict):
            yield from _flat(value, f"{prefix}{name}.")
        elif value is not None:
            text = value if isinstance(value, str) else json.dumps(value, ensure_ascii=False)
            yield prefix + name, text


def _take(fields: dict[str, str], names: tuple[str, ...]) -> str:
    return next((fields.pop(name) for name in names if name in fields), "")


def _seconds(text: str) -> float:
    """Return the time in a text, which is local unless it has a zone; 0 if there is none."""
    try:
        if found := _TIME.search(text):
            return datetime.fromisoformat(found[0].replace("/", "-")).timestamp()
        number = float(text)
    except ValueError, OverflowError:
        return 0.0
    return next((number / per_s for per_s in (1, 1e3, 1e6, 1e9) if number / per_s < 1e10), 0.0)
