"""Parses properties as `java.util.Properties.load(Reader)` does. Pure.

Spring's separator `#---`, which is a comment to Java, starts another document.
"""

from __future__ import annotations

import re
from collections.abc import Iterator

from ssgovern.sdk.configuration.tree import ParseError

_BLANKS = " \t\f"
_LINE_END = re.compile(r"\r\n?|\n")
_SEPARATOR = re.compile(r"[#!]---[ \t\f]*")
_ENTRY = re.compile(r"((?:[^\\=: \t\f]|\\.)*+)[ \t\f]*[=:]?[ \t\f]*(.*)", re.DOTALL)
_ESCAPE = re.compile(r"\\(u[0-9a-fA-F]{4}|.)", re.DOTALL)
_ESCAPED = {"t": "\t", "n": "\n", "r": "\r", "f": "\f"}


def properties_documents(text: str) -> list[dict[str, str]]:
    """Return the entries of each document; a repeated key has its last value. Raises ParseError."""
    lines = _LINE_END.split(text)
    documents: list[dict[str, str]] = [{}]
    for number, line in _logical_lines(lines):
        if _SEPARATOR.fullmatch(line):
            documents.append({})
            continue
        entry = _ENTRY.fullmatch(line)
        assert entry is not None, "the pattern matches any text"
        try:
            documents[-1][_unescaped(entry[1])] = _unescaped(entry[2])
        except ValueError:
            problem = "four hexadecimal digits are needed after \\u (write a backslash as \\\\)"
            raise ParseError(problem, number, max(0, lines[number - 1].find("\\u")) + 1) from None
    return documents


def _logical_lines(lines: list[str]) -> Iterator[tuple[int, str]]:
    """Yield separators, and entries with their continuations joined, with their line numbers."""
    parts: list[str] = []
    first = 0
    for number, whole in enumerate(lines, 1):
        line = whole.lstrip(_BLANKS)
        if not parts:
            first = number
            if not line or line[0] in "#!":
                if _SEPARATOR.fullmatch(whole):
                    yield number, whole
                continue
        is_continued = (len(line) - len(line.rstrip("\\"))) % 2
        if line := line[:-1] if is_continued else line:
            parts.append(line)
        if parts and (not is_continued or number == len(lines)):
            yield first, "".join(parts)
            parts = []


def _unescaped(text: str) -> str:
    if "\\" not in text:
        return text
    # Java writes a character beyond U+FFFF as two escapes.
    units = _ESCAPE.sub(_character, text).encode("utf-16-le", "surrogatepass")
    return units.decode("utf-16-le", "surrogatepass")


def _character(escape: re.Match[str]) -> str:
    code = escape[1]
    return chr(int(code[1:], 16)) if code[0] == "u" else _ESCAPED.get(code, code)
