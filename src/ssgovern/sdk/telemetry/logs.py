"""Copies the records of `logging`, with their trace and lane.

Adding a handler to the root logger would change the application: `basicConfig` would do nothing,
warnings would no longer reach stderr, and Flask would omit its own handler. So this module wraps
`Logger.callHandlers` instead, and sees each record after the application's filters and handlers.
"""

from __future__ import annotations

import contextlib
import functools
import json
import logging
import os
import threading
import traceback
from collections.abc import Callable
from random import Random

from ssgovern.sdk.calls.context import (
    CURRENT,
    opentelemetry_parent,
    request_that_raised,
)
from ssgovern.sdk.telemetry import limits
from ssgovern.sdk.telemetry.inbox import BoundedInbox
from ssgovern.sdk.telemetry.log_text import cut
from ssgovern.sdk.telemetry.messages import LoggedLine, encodable
from ssgovern.sdk.telemetry.settings import LOGS_OFF

LogFilter = Callable[[logging.LogRecord], object]

_OWN_LOGGER = "ssgovern.reporter"
_TRACE_DIGITS = 8
_EXTRAS_MAX = 32
_NOT_EXTRA = {*vars(logging.makeLogRecord({})), "message", "asctime", "color_message"}
_NOTICE_CHARS = 40
"""Even when escaped, a notice fits the 512 bytes that a pipe is sure to keep in one piece."""

SENT_PIPE = "SS_GOVERN_RUN_PIPE"
"""The variable in which `ss-govern run` names a pipe for notices of the lines that are sent."""


class LogTap:
    """Copies this process's log records, so that they can be sent to a collector.

    It has no effect on logging until `configure` sets a level.
    """

    def __init__(self) -> None:
        self.inbox = BoundedInbox[LoggedLine](limits.REPORT_INBOX_MAX)
        self.accepts: LogFilter | None = None
        self._level = LOGS_OFF
        self._share = 1.0
        self._rng = Random()
        self._inside = threading.local()
        self._is_wrapping = False
        self._root_levels: tuple[int, int] | None = None
        """The root logger's level before and after `configure` lowered it; None if it was not
        lowered.
        """

    def configure(self, level: int, share: float) -> None:
        """Start copying the log records of `level` and above.

        If `level` is below WARNING, the root logger's level is lowered to it too.
        """
        self._share = share
        if level == self._level:
            return
        self._level = level
        if level < LOGS_OFF and not self._is_wrapping:
            self._wrap()
        root = logging.getLogger()
        if self._root_levels is not None and root.level == self._root_levels[1]:
            root.setLevel(self._root_levels[0])
        self._root_levels = None
        if level < min(root.level, logging.WARNING):
            self._root_levels = root.level, level
            root.setLevel(level)

    def restart_in_child(self) -> None:
        """Forget the parent's lines after a fork."""
        self.inbox = BoundedInbox(limits.REPORT_INBOX_MAX)
        self._rng.seed()
        self.configure(LOGS_OFF, 1.0)

    def _wrap(self) -> None:
        # The wrapper is never removed, because another library may wrap the method after us.
        wrapped, self._is_wrapping = logging.Logger.callHandlers, True

        @functools.wraps(wrapped)
        def call_handlers(logger: logging.Logger, record: logging.LogRecord) -> None:
            wrapped(logger, record)
            if record.levelno >= self._level:
                self.copy(logger, record)

        logging.Logger.callHandlers = call_handlers  # type: ignore[method-assign,assignment]

    def copy(self, logger: logging.Logger, record: logging.LogRecord) -> None:
        """Queue a copy of a log record for the collector, unless the record is filtered out."""
        # Skip our own records, and guard against recursion: a filter or an argument's `__str__` may
        # itself log.
        if record.name == _OWN_LOGGER or getattr(self._inside, "is_set", False):
            return
        self._inside.is_set = True
        try:
            if _reaches_opentelemetry(logger, record):
                _notify_run(record, record.getMessage())
            else:
                self._copy(record)
        except Exception:  # noqa: BLE001 - the application's filter and arguments may raise anything
            self.inbox.count_dropped()
        finally:
            self._inside.is_set = False

    def _copy(self, record: logging.LogRecord) -> None:
        error = record.exc_info[1] if record.exc_info else None
        service, trace_id, span_id, lane, is_sampled = _origin(error)
        if self._share < 1.0 and record.levelno < logging.ERROR and not is_sampled:
            # Sample by trace id, so that every service keeps the lines of the same requests.
            digits = trace_id[-_TRACE_DIGITS:]
            point = int(digits, 16) / 16**_TRACE_DIGITS if digits else self._rng.random()
            if point >= self._share:
                return
        if self.accepts is not None and not self.accepts(record):
            return
        attributes = {
            "logger": str(record.name),
            "code.file.path": str(record.pathname),
            "code.line.number": str(record.lineno),
        }
        if error is not None:
            attributes["exception.type"] = type(error).__qualname__
            attributes["exception.message"] = cut(_message_of(error))
            text = record.exc_text or "".join(traceback.format_exception(error))
            attributes["exception.stacktrace"] = cut(text)
        # Send only the plain values of `extra`: the text of an object may be slow or reveal much.
        extras = [
            (encodable(str(name)), cut(str(value)))
            for name, value in vars(record).items()
            if name not in _NOT_EXTRA and isinstance(value, str | int | float)
        ]
        attributes = dict(extras[:_EXTRAS_MAX]) | attributes
        body = cut(record.getMessage())
        _notify_run(record, body)
        self.inbox.put(
            LoggedLine(
                service, record.created, record.levelno, body, trace_id, span_id, lane, attributes
            )
        )


def _message_of(error: BaseException) -> str:
    try:
        return str(error)
    except Exception:  # noqa: BLE001 - the line matters more than a broken `__str__`
        return ""


def _notify_run(record: logging.LogRecord, message: str) -> None:
    """Let `ss-govern run` know that a line is sent, so that it skips the copy in the output."""
    start = message.lstrip().partition("\n")[0][:_NOTICE_CHARS].rstrip()
    if start and (path := os.environ.get(SENT_PIPE)):
        # If the pipe is full or gone, the line merely appears twice.
        with contextlib.suppress(OSError):
            pipe = os.open(path, os.O_WRONLY | os.O_NONBLOCK)
            try:
                notice = json.dumps([record.levelno, start, bool(record.exc_info)])
                os.write(pipe, f"{notice}\n".encode())
            finally:
                os.close(pipe)


def _origin(error: BaseException | None) -> tuple[str, str, str, str, bool]:
    """Return the service, trace, span and lane of a record, and whether the trace is sampled."""
    context = CURRENT.get()
    service = "" if context.identity is None else context.identity.name
    span = opentelemetry_parent() or (context.span() if service else None)
    if span is not None:
        return service, span.trace_id, span.span_id, context.lane, span.is_sampled
    if error is not None and (request := request_that_raised(error)) is not None:
        return (*request, True)
    return "", "", "", context.lane, False


def _reaches_opentelemetry(logger: logging.Logger | None, record: logging.LogRecord) -> bool:
    while logger is not None:
        for handler in logger.handlers:
            if type(handler).__module__.startswith("opentelemetry."):
                return record.levelno >= handler.level
        logger = logger.parent if logger.propagate else None
    return False
