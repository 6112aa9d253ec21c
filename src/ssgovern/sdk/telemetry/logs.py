"""Copies the records of `logging` as the application's handlers write them, with trace and lane.

Adding a handler to the root logger would change the application: `basicConfig` would do nothing,
warnings would no longer reach stderr, and Flask would omit its own handler. It would also bypass
the other handlers' masking. So this module wraps the two methods that pass a record to handlers,
and `Handler.handle`, whose result tells whether a handler's filters have accepted the record.
"""

from __future__ import annotations

import contextlib
import functools
import json
import logging
import os
import threading
import traceback
from collections import OrderedDict
from collections.abc import Callable
from logging.handlers import QueueHandler, QueueListener
from random import Random
from typing import Any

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
from ssgovern.sdk.telemetry.written import WrittenLine

LogFilter = Callable[[logging.LogRecord], object]
_Origin = tuple[str, str, str, str, bool]
"""The service, trace, span and lane of a record, and whether the trace is sampled."""

_OWN_LOGGER = "ssgovern.reporter"
_TRACE_DIGITS = 8
_EXTRAS_MAX = 32
_NOT_EXTRA = {*vars(logging.makeLogRecord({})), "message", "asctime", "color_message"}
_NOTICE_CHARS = 40
"""Even when escaped, a notice fits the 512 bytes that a pipe is sure to keep in one piece."""

SENT_PIPE = "SS_GOVERN_RUN_PIPE"
"""The variable in which `ss-govern run` names a pipe for notices of the lines that are sent."""


class _ThreadState(threading.local):
    written: WrittenLine | None = None
    """Set while the thread passes a wanted record to its handlers."""
    is_copying = False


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
        self._thread = _ThreadState()
        self._queued = OrderedDict[tuple[float, int | None, int], _Origin | None]()
        """The origins of the records in a `QueueHandler`'s queue; None if one is already sent."""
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
        self._queued.clear()
        self._rng.seed()
        self.configure(LOGS_OFF, 1.0)

    def _wrap(self) -> None:
        # The wrappers are never removed, because another library may wrap the methods after us.
        self._is_wrapping = True
        logging.Logger.callHandlers = self._tapped(logging.Logger.callHandlers)  # type: ignore[method-assign]
        QueueListener.handle = self._tapped(QueueListener.handle)  # type: ignore[method-assign]
        wrapped, thread = logging.Handler.handle, self._thread

        @functools.wraps(wrapped)
        def handle(handler: logging.Handler, record: logging.LogRecord) -> Any:
            if (written := thread.written) is None:
                return wrapped(handler, record)
            if isinstance(handler, QueueHandler):
                self._note_queued(record)
            # A handler may pass other records to further handlers, as `MemoryHandler` does.
            thread.written = None
            try:
                accepted: object = wrapped(handler, record)
                if accepted:
                    # A filter may return a masked copy.
                    shown = accepted if isinstance(accepted, logging.LogRecord) else record
                    self._guarded(written.add, handler, shown)
            finally:
                thread.written = written
            return accepted

        logging.Handler.handle = handle  # type: ignore[method-assign,assignment]

    def _tapped(self, wrapped: Callable[[Any, logging.LogRecord], None]) -> Any:
        thread = self._thread

        @functools.wraps(wrapped)
        def dispatch(owner: logging.Logger | QueueListener, record: logging.LogRecord) -> None:
            outer = thread.written
            is_wanted = record.levelno >= self._level and record.name != _OWN_LOGGER
            written = thread.written = (
                WrittenLine() if is_wanted and not thread.is_copying else None
            )
            try:
                wrapped(owner, record)
            finally:
                thread.written = outer
            if written is not None and written.is_accepted:
                self._guarded(self._offer, isinstance(owner, QueueListener), record, written)

        return dispatch

    def _guarded(self, work: Callable[..., None], *arguments: object) -> None:
        # A formatter, a filter or an argument's `__str__` may itself log.
        self._thread.is_copying = True
        try:
            work(*arguments)
        except Exception:  # noqa: BLE001 - the application's code may raise anything
            self.inbox.count_dropped()
        finally:
            self._thread.is_copying = False

    def _note_queued(self, record: logging.LogRecord) -> None:
        self._queued.setdefault(_key(record), _origin(record))
        if len(self._queued) > limits.REPORT_INBOX_MAX:
            self._queued.popitem(last=False)

    def _offer(self, is_listener: bool, record: logging.LogRecord, written: WrittenLine) -> None:
        if written.is_queued and not written.is_exported:
            return  # The listener's handlers may mask more, so the record is copied there.
        origin: _Origin | None = _origin(record)
        if (is_listener or written.is_queued) and (key := _key(record)) in self._queued:
            origin, self._queued[key] = self._queued.get(key), None
        if written.is_exported:
            _notify_run(record, record.getMessage())
        # Under `ss-govern run`, a line that we cannot read arrives with the program's output.
        elif origin is not None and (written.texts or SENT_PIPE not in os.environ):
            self._copy(record, written, origin)

    def _copy(self, record: logging.LogRecord, written: WrittenLine, origin: _Origin) -> None:
        service, trace_id, span_id, lane, is_sampled = origin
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
        stack = ""
        if record.exc_info and (error := record.exc_info[1]) is not None:
            attributes["exception.type"] = type(error).__qualname__
            stack = record.exc_text or "".join(traceback.format_exception(error)).rstrip()
            if written.shows(stack):
                attributes["exception.stacktrace"] = cut(stack)
                if (message := _message_of(error)) in stack:
                    attributes["exception.message"] = cut(message)
        # Send only the plain values of `extra`: the text of an object may be slow or reveal much.
        extras = [
            (encodable(str(name)), cut(str(value)))
            for name, value in vars(record).items()
            if name not in _NOT_EXTRA
            and isinstance(value, str | int | float)
            and written.shows_field(str(name), str(value))
        ]
        attributes = dict(extras[:_EXTRAS_MAX]) | attributes
        body = cut(written.body(record.getMessage(), stack))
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


def _key(record: logging.LogRecord) -> tuple[float, int | None, int]:
    """Return what a record shares with the copy that a `QueueHandler` makes of it."""
    return record.created, record.thread, record.lineno


def _origin(record: logging.LogRecord) -> _Origin:
    error = record.exc_info[1] if record.exc_info else None
    context = CURRENT.get()
    service = "" if context.identity is None else context.identity.name
    span = opentelemetry_parent() or (context.span() if service else None)
    if span is not None:
        return service, span.trace_id, span.span_id, context.lane, span.is_sampled
    if error is not None and (request := request_that_raised(error)) is not None:
        return (*request, True)
    return "", "", "", context.lane, False
