"""The copy of a log line has nothing that the application's own handlers hide."""

from __future__ import annotations

import io
import json
import logging
import queue
import re
from collections.abc import Iterator
from logging.handlers import MemoryHandler, QueueHandler, QueueListener

import loguru
import pytest
import structlog
from rich.console import Console
from rich.logging import RichHandler
from support.call_cores import Ruled

from ssgovern.sdk.calls.context import CURRENT
from ssgovern.sdk.telemetry.logs import SENT_PIPE, LogTap
from ssgovern.sdk.telemetry.settings import LOGS_OFF
from ssgovern.sdk.telemetry.written import WITHHELD

CARD = "4111111111111111"


@pytest.fixture
def tap(monkeypatch: pytest.MonkeyPatch) -> Iterator[LogTap]:
    # Set to themselves, so that the wrappers are removed afterwards.
    monkeypatch.setattr(logging.Logger, "callHandlers", logging.Logger.callHandlers)
    monkeypatch.setattr(logging.Handler, "handle", logging.Handler.handle)
    monkeypatch.setattr(QueueListener, "handle", QueueListener.handle)
    root, tap = logging.getLogger(), LogTap()
    level = root.level
    root.setLevel(logging.WARNING)
    tap.configure(logging.WARNING, 1.0)
    yield tap
    tap.configure(LOGS_OFF, 1.0)
    root.setLevel(level)


def bodies_in(tap: LogTap) -> list[str]:
    return [line.body for line in tap.inbox.take()[0]]


def test_the_tap_leaves_logging_as_it_was(
    tap: LogTap, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    """Warnings without a handler still reach stderr, and the root's level comes back."""
    alone = logging.Logger("alone")
    alone.warning("careful")
    assert (capsys.readouterr().err, bodies_in(tap)) == ("careful\n", ["careful"])
    for level, expected in ((logging.DEBUG, ["detail"]), (logging.WARNING, [])):
        tap.configure(level, 1.0)
        monkeypatch.setattr(logging.getLogger("shop"), "handlers", [plain()])
        logging.getLogger("shop").debug("detail")
        assert (bodies_in(tap), logging.getLogger().level) == (expected, level)


def test_filters_apply_and_bad_records_do_no_harm(tap: LogTap) -> None:
    """A handler's redaction shows in the copy; a record that cannot be formatted is counted."""
    logger, handler = logging.Logger("shop"), plain()
    handler.handleError = lambda record: None
    handler.addFilter(
        lambda record: setattr(record, "msg", record.msg.replace("hunter2", "***")) or True
    )
    logger.addHandler(handler)
    tap.accepts = lambda record: logger.error("from the filter") or "private" not in record.msg
    logger.error("password hunter2")
    logger.error("private")
    logger.error("%d items", "many")
    lines, dropped = tap.inbox.take()
    assert ([line.body for line in lines], dropped) == (["password ***"], 1)


def test_the_share_keeps_whole_requests_and_all_errors(tap: LogTap) -> None:
    """The trace id decides, so that every service keeps the same requests."""
    logger, ruled = logging.Logger("shop"), Ruled()
    logger.addHandler(plain())
    tap.configure(logging.WARNING, 0.5)
    for digit, flags in (("1", "00"), ("e", "00"), ("f", "01")):
        token = CURRENT.set(ruled.admit(traceparent=f"00-{digit * 32}-{'1' * 16}-{flags}").context)
        logger.warning("warning %s", digit)
        logger.error("error %s", digit)
        CURRENT.reset(token)
    assert bodies_in(tap) == ["warning 1", "error 1", "error e", "warning f", "error f"]


def test_lines_that_opentelemetry_exports_are_left_to_it(tap: LogTap) -> None:
    """Otherwise the collector would store them twice."""
    from opentelemetry.instrumentation.logging.handler import LoggingHandler

    logger = logging.Logger("shop")
    exporter = type("Quiet", (MaskingEmit,), {"__module__": LoggingHandler.__module__})
    logger.handlers = [plain(), exporter(logging.ERROR)]
    logger.warning("ours")
    logger.error("theirs")
    assert bodies_in(tap) == ["ours"]


def masked(text):
    return re.sub("[0-9]{16}", "****", text)


class Masking(logging.Formatter):
    def format(self, record):
        return masked(super().format(record))


class Json(logging.Formatter):
    def format(self, record):
        stack = self.formatException(record.exc_info) if record.exc_info else ""
        card = getattr(record, "card", "")
        return json.dumps({"message": record.getMessage(), "stack": stack, "card": card})


class MaskingJson(Json):
    def format(self, record):
        return masked(super().format(record))


class MaskingFormat(logging.StreamHandler):
    def format(self, record):
        return masked(super().format(record))


class MaskingCopy(logging.StreamHandler):
    def handle(self, record):
        return super().handle(logging.makeLogRecord({"msg": masked(plain().format(record))}))


class MaskingEmit(logging.Handler):
    def emit(self, record):
        masked(self.format(record))


def plain(formatter=None, kind=logging.StreamHandler):
    handler = kind(io.StringIO())
    handler.setFormatter(formatter or logging.Formatter(FORMAT, defaults={"card": ""}))
    return handler


def masking():
    return plain(Masking(FORMAT, defaults={"card": ""}))


def filtering():
    def mask(record):
        record.msg, record.args = masked(record.getMessage()), ()
        record.card = masked(getattr(record, "card", ""))
        if record.exc_info:
            record.exc_text = masked(logging.Formatter().formatException(record.exc_info))
        return True

    (handler := plain()).addFilter(mask)
    return handler


def rich():
    (handler := RichHandler(console=Console(file=io.StringIO()))).setFormatter(Masking())
    return handler


def logger_with(*handlers):
    logger = logging.Logger("shop")
    logger.handlers = list(handlers)
    return logger


def failure(text, cause=None):
    error = ValueError(text)
    error.__cause__ = cause
    try:
        raise error
    except ValueError:
        return error


FORMAT = "%(asctime)s %(message)s card=%(card)s"
FIELDS = {
    "message": lambda logger: logger.error("declined " + CARD),
    "argument": lambda logger: logger.error("declined %s", CARD),
    "extra": lambda logger: logger.error("declined", extra={"card": CARD}),
    "exception": lambda logger: logger.error("declined", exc_info=failure(CARD)),
    "cause": lambda logger: logger.error("declined", exc_info=failure("no", failure(CARD))),
}
MASKINGS = {
    "formatter": lambda: [masking()],
    "filter": lambda: [filtering()],
    "json": lambda: [plain(MaskingJson())],
    "handler's format": lambda: [plain(kind=MaskingFormat)],
    "handler's handle": lambda: [plain(kind=MaskingCopy)],
    "rich": lambda: [rich()],
    "first of two": lambda: [masking(), plain()],
    "second of two": lambda: [plain(), masking()],
    "beside an unreadable one": lambda: [MaskingEmit(), masking()],
}
each_field = pytest.mark.parametrize("log", FIELDS.values(), ids=FIELDS)


def only_line(tap):
    [line], dropped = tap.inbox.take()
    assert not dropped
    return line


@each_field
@pytest.mark.parametrize("handlers", MASKINGS.values(), ids=MASKINGS)
def test_what_a_handler_masks_stays_masked(tap, log, handlers):
    """The line still arrives."""
    log(logger_with(*handlers()))
    line = only_line(tap)
    assert "declined" in line.body
    assert CARD not in repr(line)


@each_field
@pytest.mark.parametrize("formatter", [None, Json()], ids=["text", "json"])
def test_what_every_handler_shows_is_sent_as_fields(tap, log, formatter):
    """The body is the bare message, without the handler's time and layout."""
    log(logger_with(plain(formatter)))
    line = only_line(tap)
    assert (line.body.removesuffix(f" {CARD}"), CARD in repr(line)) == ("declined", True)


@each_field
@pytest.mark.parametrize("has_console", [False, True])
def test_masking_behind_a_queue_applies_and_the_line_keeps_its_trace(tap, log, has_console):
    """The line is sent once, from the listener's thread."""
    listener = QueueListener(records := queue.Queue(), masking())
    logger = logger_with(QueueHandler(records), *([plain()] if has_console else []))
    token = CURRENT.set(Ruled().admit(traceparent=f"00-{'a' * 32}-{'1' * 16}-01").context)
    log(logger)
    CURRENT.reset(token)
    listener.start()
    listener.stop()
    line = only_line(tap)
    assert ("declined" in line.body, CARD in repr(line), line.trace_id) == (True, False, "a" * 32)


@each_field
@pytest.mark.parametrize("handler", [MaskingEmit, lambda: MemoryHandler(1, target=masking())])
def test_an_unreadable_handler_gives_a_line_without_text(tap, log, handler, monkeypatch):
    """Errors are still counted. Under `run`, the program's output has the line instead."""
    log(logger_with(handler()))
    line = only_line(tap)
    assert (line.body, line.level, CARD in repr(line)) == (WITHHELD, logging.ERROR, False)
    monkeypatch.setenv(SENT_PIPE, "")
    log(logger_with(handler()))
    assert bodies_in(tap) == []


def test_a_line_that_no_handler_writes_is_not_sent(tap):
    """A filter runs once for each record, and one handler that accepts a record is enough."""
    asked, rejecting, quiet = [], plain(), plain()
    rejecting.addFilter(asked.append)
    quiet.setLevel(logging.CRITICAL)
    logger_with(rejecting, quiet, logging.NullHandler()).error("hidden")
    logger_with(rejecting, plain()).error("shown")
    assert (bodies_in(tap), len(asked)) == (["shown"], 2)


def test_a_field_that_the_format_omits_is_not_sent(tap):
    """Its value may be elsewhere in the line by chance."""
    extra = {"card": "7", "pin": 123, "token": "long-and-secret"}
    logger_with(plain()).error("order 123", extra=extra)
    assert only_line(tap).attributes.keys() & extra.keys() == {"card"}


def test_a_formatter_that_changes_the_record_does_so_once(tap):
    """The next handler writes what it would without ss-govern."""

    class Prefixing(logging.Formatter):
        def format(self, record):
            record.msg = f"> {record.msg}"
            return super().format(record)

    logger_with(plain(Prefixing()), last := plain(logging.Formatter())).error("once")
    assert (last.stream.getvalue(), bodies_in(tap)) == ("> once\n", ["> once"])


@pytest.mark.parametrize("masks_in", ["logger", "formatter"])
def test_structlogs_processors_apply(tap, masks_in):
    """They may run before `logging`, or in its `ProcessorFormatter`."""

    def mask(_logger, _method, event):
        return {name: masked(str(value)) for name, value in event.items()}

    steps = [structlog.processors.format_exc_info, mask, structlog.processors.JSONRenderer()]
    formatter = structlog.stdlib.ProcessorFormatter(processors=steps)
    if masks_in == "formatter":
        steps = [formatter.wrap_for_formatter]
    logger = logger_with(plain(formatter if masks_in == "formatter" else None))
    structlog.wrap_logger(logger, steps).error(
        f"declined {CARD}", card=CARD, exc_info=failure(CARD)
    )
    line = only_line(tap)
    assert ("declined ****" in line.body, CARD in repr(line)) == (True, False)


def test_logurus_masking_is_not_bypassed(tap):
    """Records that `logging` hands to loguru lose their text, and loguru's own are not seen."""
    patched = loguru.logger.patch(lambda record: record.update(message=masked(record["message"])))

    class Intercepting(logging.Handler):
        def emit(self, record):
            patched.log(record.levelname, record.getMessage())

    sink = loguru.logger.add(handler := plain())
    logger_with(Intercepting()).error("declined %s", CARD)
    patched.error("own {}", CARD)
    loguru.logger.remove(sink)
    assert (bodies_in(tap), handler.stream.getvalue().count("****")) == ([WITHHELD], 2)
