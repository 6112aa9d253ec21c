"""Configures a node's log output.

Three styles: `console` (coloured on a terminal), `files` (`ss-govern.log`, with errors also in
`ss-govern.error`, both rotated by size) and `json` (one object per line). A record's `extra=` is
shown as `key=value` or as fields. Control characters are escaped, so only tracebacks span lines.

Importing has no side effects; `LogSetup.close` undoes the setup.
"""

from __future__ import annotations

import json
import logging
import os
import queue
import sys
from datetime import UTC, datetime
from logging.handlers import RotatingFileHandler
from pathlib import Path
from typing import TYPE_CHECKING, TextIO

from ssgovern.errors import ConfigError
from ssgovern.runtime.threads import NativeThread

if TYPE_CHECKING:
    from ssgovern.server.node.config.keys import LogConfig

LOG_FILE = "ss-govern.log"
ERROR_FILE = "ss-govern.error"

_STANDARD = frozenset(vars(logging.makeLogRecord({}))) | {"message", "asctime", "taskName"}
_COLOURS = {"DEBUG": "2", "INFO": "32", "WARNING": "33", "ERROR": "31", "CRITICAL": "1;31"}
_LOUD_LIBRARIES = ("asyncio", "httpcore", "httpx")
"""Libraries that are limited to warnings and above."""
_QUEUED_LINES_MAX = 10_000
_CLOSE_S = 5.0


class LogSetup:
    """Owns the installed log handlers. `close` restores the root logger's previous state."""

    def __init__(self, handlers: tuple[logging.Handler, ...], level: int) -> None:
        root = logging.getLogger()
        self._handlers = handlers
        self._level_before = root.level
        for handler in handlers:
            root.addHandler(handler)
        root.setLevel(level)
        for name in _LOUD_LIBRARIES:
            logging.getLogger(name).setLevel(max(level, logging.WARNING))

    def close(self) -> None:
        """Flush and remove the handlers."""
        root = logging.getLogger()
        for handler in self._handlers:
            root.removeHandler(handler)
            handler.close()
        root.setLevel(self._level_before)
        for name in _LOUD_LIBRARIES:
            logging.getLogger(name).setLevel(logging.NOTSET)


def set_up_logs(config: LogConfig, stream: TextIO | None = None, *, node: int = 0) -> LogSetup:
    """Start logging as configured; write to `stream`, if given, instead of standard error.

    Pass `node` if several nodes write to the same stream: each line then includes that node id.

    Raises ConfigError if the directory of the log files cannot be used.
    """
    level = logging.getLevelNamesMapping()[config.level.upper()]
    if config.style == "files":
        return LogSetup((_BackgroundFiles(_file_handlers(config)),), level)
    out = sys.stderr if stream is None else stream
    handler = logging.StreamHandler(out)
    handler.setFormatter(
        JsonFormatter() if config.style == "json" else LineFormatter(colours=has_colours(out))
    )
    if node:
        handler.addFilter(_NodeLabel(node))
    return LogSetup((handler,), level)


class _NodeLabel(logging.Filter):
    def __init__(self, node: int) -> None:
        super().__init__()
        self._node = node

    def filter(self, record: logging.LogRecord) -> bool:
        record.logged_by = self._node
        return True


class _BackgroundFiles(logging.Handler):
    """Writes the files in a thread. While their folder hangs, excess lines are only counted."""

    def __init__(self, files: tuple[logging.Handler, ...]) -> None:
        super().__init__()
        self.setFormatter(LineFormatter(colours=False, date=True))
        self._files = files
        self._lines: queue.SimpleQueue[tuple[int, str] | None] = queue.SimpleQueue()
        self._dropped = 0
        self._thread = NativeThread(self._write, "log files")

    def emit(self, record: logging.LogRecord) -> None:
        if self._lines.qsize() >= _QUEUED_LINES_MAX:
            self._dropped += 1
            return
        if self._dropped:
            self._lines.put((logging.ERROR, f"{self._dropped} lines are lost: log.dir was slow"))
            self._dropped = 0
        try:
            self._lines.put((record.levelno, self.format(record)))
        except Exception:  # noqa: BLE001 - as in every handler, a bad record must not raise
            self.handleError(record)

    def close(self) -> None:
        self._lines.put(None)
        self._thread.join(_CLOSE_S)
        super().close()

    def _write(self) -> None:
        for level, line in iter(self._lines.get, None):
            for file in self._files:
                if level >= file.level:
                    file.emit(logging.makeLogRecord({"msg": line}))
        for file in self._files:
            file.close()


def _file_handlers(config: LogConfig) -> tuple[logging.Handler, ...]:
    directory = Path(config.dir)
    try:
        directory.mkdir(parents=True, exist_ok=True)
        everything, errors = (
            RotatingFileHandler(
                directory / name,
                maxBytes=config.file_bytes,
                backupCount=config.files_kept,
                encoding="utf-8",
                # Do not lose a line because a name cannot be encoded as UTF-8.
                errors="backslashreplace",
            )
            for name in (LOG_FILE, ERROR_FILE)
        )
    except OSError as error:
        raise ConfigError(
            f"log.dir = {config.dir!r} cannot be written: {error.strerror};"
            " name another directory or make this one writable",
            key="log.dir",
        ) from error
    errors.setLevel(logging.ERROR)
    return everything, errors


def has_colours(stream: TextIO) -> bool:
    """Return whether `stream` is a colour terminal and NO_COLOR is unset."""
    return stream.isatty() and not os.environ.get("NO_COLOR") and os.environ.get("TERM") != "dumb"


class LineFormatter(logging.Formatter):
    """Formats a record as one line of text, in local time.

    For example, `12:31:02.117 INFO  storage.wal  recovered  shards=256`.
    """

    def __init__(self, *, colours: bool, date: bool = False) -> None:
        super().__init__()
        self._colours = colours
        self._time_format = "%Y-%m-%d %H:%M:%S" if date else "%H:%M:%S"

    def format(self, record: logging.LogRecord) -> str:
        when = datetime.fromtimestamp(record.created).astimezone()
        level = f"{record.levelname:<7}"
        if self._colours:
            level = f"\x1b[{_COLOURS.get(record.levelname, '0')}m{level}\x1b[0m"
        name = record.name.removeprefix("ssgovern.")
        pairs = "".join(f" {key}={value}" for key, value in _extra(record).items())
        head = f"{when.strftime(self._time_format)}.{when.microsecond // 1000:03d} {level} {name}: "
        line = head + _one_line(record.getMessage() + pairs)
        trace = self._trace(record)
        return f"{line}\n{trace}" if trace else line

    def _trace(self, record: logging.LogRecord) -> str:
        return self.formatException(record.exc_info) if record.exc_info else ""


class JsonFormatter(logging.Formatter):
    """One JSON object per record: time (UTC), level, logger, message, then the extra fields."""

    def format(self, record: logging.LogRecord) -> str:
        when = datetime.fromtimestamp(record.created, UTC)
        entry: dict[str, object] = {
            "time": when.isoformat(timespec="milliseconds").replace("+00:00", "Z"),
            "level": record.levelname.lower(),
            "logger": record.name,
            "message": record.getMessage(),
        }
        for key, value in _extra(record).items():
            entry.setdefault(key, value)
        if record.exc_info:
            entry["exception"] = self.formatException(record.exc_info)
        return json.dumps(entry, ensure_ascii=False, default=str)


def _extra(record: logging.LogRecord) -> dict[str, object]:
    return {key: value for key, value in vars(record).items() if key not in _STANDARD}


def _one_line(text: str) -> str:
    """Escape line breaks and terminal control characters."""
    if text.isprintable():
        return text
    return "".join(
        c if c.isprintable() or c == "\t" else c.encode("unicode_escape").decode() for c in text
    )
