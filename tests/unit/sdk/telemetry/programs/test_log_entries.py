"""From the bytes that a program writes to the lines that `ss-govern run` reports."""

from __future__ import annotations

import json
import logging
import os
import shutil
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from ssgovern.sdk.telemetry import log_text
from ssgovern.sdk.telemetry.programs.entries import EntrySplitter, LogEntry
from ssgovern.sdk.telemetry.programs.fields import line_of
from ssgovern.sdk.telemetry.programs.files import LogFiles
from ssgovern.sdk.telemetry.programs.repeats import exports_logs

NOW_S = 1_800_000_000.0
TRACES = {
    "java.lang.IllegalStateException": """\
12:00:01.123 [main] ERROR com.shop.Pay -- cannot pay
java.lang.IllegalStateException: two
lines
\tat com.shop.Pay.main(Pay.java:9)
Caused by: java.sql.SQLException: pool exhausted
\t... 1 common frames omitted""",
    "java.lang.NullPointerException": """\
Exception in thread "main" java.lang.NullPointerException
\tat Pay.main(Pay.java:3)""",
    "shop.OutOfStock": """\
2027-01-15 08:00:00,001 ERROR stock: cannot reserve
Traceback (most recent call last):
  File "a.py", line 2, in f
    1 / 0
    ~~^~~
ZeroDivisionError: division by zero

During handling of the above exception, another exception occurred:

Traceback (most recent call last):
  File "a.py", line 4, in f
shop.OutOfStock: none left""",
    "KeyboardInterrupt": 'Traceback (most recent call last):\n  File "a.py"\nKeyboardInterrupt',
    "panic": """\
panic: runtime error: index out of range [3] with length 0
[signal SIGSEGV: segmentation violation code=0x1 addr=0x0 pc=0x47b1a6]

goroutine 1 [running]:
main.(*Cart).get(0x0, {0x4a, 0x2})
\t/src/cart.go:8 +0x1d
panic({0x4, 0x5})
created by main.main in goroutine 1
\t/src/cart.go:12 +0x25
exit status 2""",
    "Error": """\
/srv/app.js:3
throw error;
^

Error: no cart
    at get (/srv/app.js:3:9) {
  code: 'ERR_X'
}

Node.js v20.1.0""",
}


def split(raw: bytes, size_bytes: int = 1 << 16) -> list[str]:
    splitter = EntrySplitter()
    chunks = [raw[at : at + size_bytes] for at in range(0, len(raw), size_bytes)]
    entries = [entry for chunk in chunks for entry in splitter.receive(chunk, NOW_S)]
    return [entry.text for entry in entries + splitter.on_end(NOW_S)]


@pytest.mark.parametrize("kind", TRACES)
@pytest.mark.parametrize(("end", "size_bytes"), [("\n", 1 << 16), ("\r\n", 1)])
def test_a_stack_trace_is_one_entry(kind: str, end: str, size_bytes: int) -> None:
    """A trace stays whole and apart from its neighbours, and names its exception."""
    entries = ["INFO started", TRACES[kind], "plain words", TRACES[kind], TRACES[kind], "last"]
    assert split("\n".join(entries).replace("\n", end).encode(), size_bytes) == entries
    assert log_text.exception_in(TRACES[kind])["exception.type"] == kind
    assert line_of(LogEntry(TRACES[kind], NOW_S), NOW_S, {}).level >= logging.ERROR


@pytest.mark.parametrize("before", ['{"level":30,"msg":"a"}', '{"level":"error"}', "INFO priced"])
def test_an_ordinary_line_does_not_hide_the_crash_after_it(before: str) -> None:
    """Joined, the crash would have the other line's level, and a JSON line would be no JSON."""
    entries = [before, "TypeError: no price\n    at get (/srv/app.js:3:9)"]
    assert split("\n".join(entries).encode()) == entries


def test_java_attaches_an_exception_at_any_level() -> None:
    """An exception that is logged as information stays with its line."""
    entry = "INFO retrying\njava.io.IOException: reset\n\tat a.B.c(B.java:1)"
    assert split(entry.encode()) == [entry]


def test_an_error_without_frames_takes_no_other_lines() -> None:
    """Plain lines after something that only looks like an exception stay entries of their own."""
    entries = ["Error: no such order", *map(str, range(100))]
    assert split("\n".join(entries).encode()) == entries


def test_a_huge_trace_keeps_both_ends_and_its_cause() -> None:
    """However long a trace is, its first line, its root cause and its last frame survive."""
    frames = "\tat org.shop.Filter.doFilter(Filter.java:1)\n" * 9_000
    text = f"a.FirstError: x\n{frames}Caused by: a.Root: pool\n{frames}\tat last"
    [entry] = split(text.encode())
    body = line_of(LogEntry(entry, NOW_S), NOW_S, {}).body
    assert len(body) == 8192
    assert body.startswith("a.FirstError: x\n")
    assert "\nCaused by: a.Root: pool\n" in body
    assert body.endswith("\tat last")


def test_each_line_is_decoded_by_itself() -> None:
    """GBK is recognised, a bad byte costs one character, and colours are removed."""
    raw = "订单失败\n".encode("gbk") + "订单".encode() + b"\xff!\nM\xfcller\n\x1b[31mred\x1b[0m\n"
    assert split(b"\xef\xbb\xbf" + raw) == ["订单失败", "订单\ufffd!", "M\ufffdller", "red"]


@pytest.mark.parametrize(
    ("level", "lines"),
    [
        (logging.DEBUG, ["DEBUG:root:an ERROR", "[12:00:00 DBG] x", '{"level":20}']),
        (logging.INFO, ["GET /ERROR 200", "no error here", '{"level":30}', "a [notice] ERROR"]),
        (logging.WARNING, ["time=1 level=WARN+1", "warn: Shop[0]", "W0102 12:00:00 x", "警告: x"]),
        (logging.ERROR, ["2027/01/15 08:00:00 [error] 7#7", "[core:error] x", "SEVERE: x"]),
        (logging.ERROR, ["1.8e9\terror\tx", '{"log":{"level":"Err"}}', "a | ERROR | b"]),
        (logging.ERROR, ["[08:00] production.ERROR: x", "1 【错误】 x", "[错误] x", "错误：x"]),
        (logging.ERROR, ['{"log":"ERROR x\\n","stream":"stderr"}']),
        (logging.INFO, ["没有 错误 发生", "see Level.ERROR: x", '{"level":"info","msg":"ERROR"}']),
        (logging.CRITICAL, ["x [emerg] y", '{"severity":"CRITICAL"}', '{"level":2}']),
    ],
)
def test_levels_are_read_in_their_usual_spellings(level: int, lines: list[str]) -> None:
    """The first level that a line names counts, and ordinary words are no level."""
    assert [line_of(LogEntry(line, NOW_S), NOW_S, {}).level for line in lines] == [level] * len(
        lines
    )


def test_json_lines_give_their_fields() -> None:
    """Message, time, trace and stack are recognised, and nested fields get dotted names."""
    given = {"msg": "no", "time": NOW_S * 1000 - 500, "traceId": "ab" * 16, "order": {"id": 7}}
    line = line_of(LogEntry(json.dumps({**given, "err": {"stack": "E"}}), NOW_S), NOW_S, {})
    assert (line.body, line.time_s, line.trace_id) == ("no", NOW_S - 0.5, "ab" * 16)
    assert (line.attributes["order.id"], line.attributes["exception.stacktrace"]) == ("7", "E")
    other_zone = LogEntry("2027-01-15T08:00:00+08:00 {broken", NOW_S)
    assert line_of(other_zone, NOW_S, {}).time_s == NOW_S


def test_opentelemetry_is_noticed_only_if_it_exports_logs() -> None:
    """Output is still collected from a program that exports only traces."""
    java = ["java", "-javaagent:/opt/opentelemetry-javaagent.jar"]
    assert exports_logs(java, {})
    assert exports_logs(["node"], {"OTEL_LOGS_EXPORTER": "otlp"})
    assert not exports_logs(java, {"OTEL_LOGS_EXPORTER": "none"})
    assert not exports_logs(["./cart"], {"OTEL_EXPORTER_OTLP_ENDPOINT": "http://collector"})


class Folder:
    def __init__(self, path: Path, pattern: str) -> None:
        self.log, self.rotated = path / "app.log", path / "app.log.1"
        self.log.write_text("before the start\n")
        self.files = LogFiles([str(path / pattern)], pytest.fail)
        self.files.scan(0, is_first=True)

    def add(self, text: str, path: Path | None = None) -> None:
        with (path or self.log).open("a") as file:
            file.write(text)

    def read(self) -> str:
        self.files.scan(0)
        return "".join(
            b"".join(iter(file.read, b"")).decode() for file in self.files.followed.values()
        )


@pytest.fixture(params=["app.log", "*"])
def folder(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Folder]:
    folder = Folder(tmp_path, request.param)
    with closing(folder.files):
        yield folder


def test_renaming_loses_and_repeats_nothing(folder: Folder) -> None:
    """The renamed file is read on, and its successor from the start."""
    folder.add("1\n")
    folder.log.rename(folder.rotated)
    folder.add("before the start\n")
    folder.add("2\n", folder.rotated)
    assert folder.read() == "1\n2\nbefore the start\n"
    folder.rotated.unlink()
    assert len(folder.files.scan(60)) == 1


def test_copying_and_truncating_loses_and_repeats_nothing(folder: Folder) -> None:
    """Unread lines come from the copy, even if the file has outgrown its former size."""
    folder.add("1\n")
    assert folder.read() == "1\n"
    folder.add("2\n")
    shutil.copy(folder.log, folder.rotated)
    os.truncate(folder.log, 0)
    folder.add("3\n" * 50)
    assert folder.read() == "2\n" + "3\n" * 50
    assert folder.read() == ""


def test_a_file_that_cannot_be_followed_is_named_once(tmp_path: Path) -> None:
    """A mistyped pattern, a folder and a broken link are announced, and stop nothing."""
    (tmp_path / "loop.log").symlink_to("loop.log")
    said: list[str] = []
    files = LogFiles([str(tmp_path / name) for name in ("typo", "", "*.log")], said.append)
    for now_s in (0, 60, 120):
        files.scan(now_s, is_first=not now_s)
    assert [line.split()[0] for line in said] == [str(tmp_path), "cannot", "no"]
