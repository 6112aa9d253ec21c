"""Reads the text of a log line: its encoding, its level and its exception. Pure.

The SDK, `ss-govern run` and the collector share this module, so a line means the same however it
arrives. Nothing here rejects a line.
"""

from __future__ import annotations

import re

from ssgovern.sdk.telemetry import limits

DEBUG, INFO, WARNING, ERROR, FATAL = 5, 9, 13, 17, 21
"""OpenTelemetry's severities. 0 means that the level is not known."""
TRACEBACK = "Traceback (most recent call last):"
LEVEL_FIELDS = (
    *("level", "severity", "levelname", "log.level", "level_name", "lvl", "loglevel"),
    *("LogLevel", "Level", "severity_text", "@l"),
)

_SPELLINGS = {
    1: "trace trc trce finest finer verbose vrb silly v t",
    DEBUG: "debug dbg dbug debu fine config d 调试 详细",
    INFO: "info inf information informational notice note success i 信息",
    WARNING: "warn warning wrn w 警告",
    ERROR: "error err eror erro severe fail exception dpanic e 错误 严重",
    FATAL: "fatal ftl fata critical crit crt alert emerg emergency panic f c 致命",
}
_SEVERITIES = {word: number for number, words in _SPELLINGS.items() for word in words.split()}
_SEVERITIES |= zip(
    "01234567", (FATAL, FATAL, FATAL, ERROR, WARNING, INFO, INFO, DEBUG), strict=True
)
_SEVERITIES |= {f"{n + 1}0": 4 * n + 1 for n in range(6)}
"""Single digits are the levels of syslog, and 10 to 60 those of pino and Bunyan."""

_WORDS = "|".join(word for word in _SEVERITIES if len(word) > 2 or not word.isascii())
_LEVEL = re.compile(
    r"""\b(?i:level|lvl|levelname|severity)"?[=:] ?"?(\w+)"""
    rf"|\[(?:\w+:)?((?i:{_WORDS})) *\]"  # nginx, Apache
    rf"|(?<![\w/.=-])((?=[A-Z])(?:{_WORDS.upper()}))(?![\w/.=-])"
    rf"|\] [\w-]+\.({_WORDS.upper()}): "  # Monolog
    rf"|(?:^|\t|\d )((?i:{_WORDS}))(?:: |\t)"  # .NET, zap, java.util.logging
    r"|^([IWEF])\d{4} \d\d:"  # glog
)
_LEVEL_CHARS = 160
_CLUES = {word.encode() for word in (*_SEVERITIES, *LEVEL_FIELDS) if len(word) > 1}
_LETTERS = bytes(n if n > 127 or chr(n).isalpha() else 32 for n in range(256)).lower()
_ESCAPES = re.compile(r"\x1b(?:\[[0-?]*[ -/]*[@-~]|\][^\x07\x1b\n]*(?:\x07|\x1b\\)|\([0-B])")
_CAUSE = re.compile(r"^(?:Caused by: |[\w.]+(?:Error|Exception): ).{0,300}", re.MULTILINE)
_CAUSES_MAX = 4
_GAP = "\n…\n"

_NAMED = r"(?: \[\w+\])?(?:: ?(.*)|$)"
_PYTHON = re.compile(rf"^ .*\n([A-Za-z_][\w.<>]*+){_NAMED}", re.MULTILINE)
_PYTHON_GROUP = re.compile(r"^ +\| ([\w.]*ExceptionGroup): (.*)", re.MULTILINE)
_GO = re.compile(r"\b(panic|fatal error)(?: serving \S+)?: (.*)")
_FRAME = re.compile(r"\n[ \t]+at ")
_THROWN = (
    re.compile(rf"^((?:[\w$]++\.)++[A-Z][\w$]*+|\w*(?:Error|Exception)){_NAMED}", re.MULTILINE),
    re.compile(rf"(?<![\w$.])([\w$.]*(?:Exception|Error|Throwable)){_NAMED}", re.MULTILINE),
)


def decoded(raw: bytes) -> str:
    """Decode UTF-8, or GBK if that explains more of the bytes. Other bytes become U+FFFD.

    With one fixed encoding, a JVM on Chinese Windows would lose all its Chinese text by default.
    """
    try:
        return raw.decode()
    except UnicodeDecodeError:
        chinese = raw.decode("gb18030", "replace")
    # Count only GB2312's common characters, because nearly any two bytes are valid GBK.
    if len(chinese.encode("gb2312", "ignore")) > len(raw.decode(errors="ignore").encode()):
        return chinese
    return raw.decode(errors="replace")


def without_colours(text: str) -> str:
    """Remove a terminal's escape sequences."""
    return _ESCAPES.sub("", text) if "\x1b" in text else text


def cut(text: str, most: int = limits.TELEMETRY_VALUE_CHARS_MAX) -> str:
    """Cut the middle out of a long text, and mark the cut.

    Python names the root cause at one end of a stack trace, and Java near the other. The lines in
    the middle that name the last causes are kept too.
    """
    if len(text) <= most:
        return text
    causes = [match[0] for match in _CAUSE.finditer(text, most // 4, len(text) - most // 4)]
    middle = _GAP.join(["", *causes[-_CAUSES_MAX:], ""])
    if len(middle) > most // 2:
        middle = _GAP
    head, tail = (most - len(middle)) // 2, (most - len(middle) + 1) // 2
    return text[:head] + middle + text[-tail:]


def severity_of(level: str) -> int:
    """Return the severity of a level's name or number; 0 if it is unknown."""
    name = level.strip("[]<>: ").lower()
    # OpenTelemetry writes `ERROR2`, and Go's slog writes `ERROR+2`.
    return _SEVERITIES.get(name) or _SEVERITIES.get(name.rstrip("+-0123456789"), 0)


def severity_in(line: str) -> int:
    """Return the severity of the first level that the start of a line names; 0 if there is none."""
    start = line[:_LEVEL_CHARS].partition("\n")[0]
    if not start.isascii():
        start = start.replace("【", "[").replace("】", "]").replace("：", ": ")
    # Splitting into words rules out most lines, ten times as fast as the expression does.
    words = start.encode(errors="replace").translate(_LETTERS).split()
    found = _LEVEL.search(start) if start[1:5].isdecimal() or _CLUES.intersection(words) else None
    return severity_of(found[found.lastindex or 0]) if found else 0


def exception_in(text: str) -> dict[str, str]:
    """Return the type and message of a stack trace, as attributes; none if `text` has no trace."""
    found = None
    if TRACEBACK in text:
        # Python prints the causes first.
        found = [None, *(_PYTHON_GROUP.finditer(text)), *_PYTHON.finditer(text)][-1]
    elif "\ngoroutine " in text:
        found = _GO.search(text)
    elif frame := _FRAME.search(text):
        found = next(
            filter(None, (pattern.search(text, 0, frame.start()) for pattern in _THROWN)), None
        )
    if found is None:
        return {}
    return {"exception.type": found[1], "exception.message": found[2] or ""}
