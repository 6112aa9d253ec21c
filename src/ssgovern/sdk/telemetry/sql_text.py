"""Removes the values from an SQL statement, and names what is left. Pure.

The starter's `SqlScanner` does the same, and `tests/vectors/statements.json` tests both. Invariant:
where a server's settings decide how a text is read, or its quotes do not pair, the rest is dropped.
"""

from __future__ import annotations

import re
import zlib
from functools import cache
from typing import NamedTuple

from ssgovern.sdk.telemetry import limits

CUT = "..."
_WITH_TEXT = frozenset(
    ("SELECT", "INSERT", "UPDATE", "DELETE", "WITH", "MERGE", "REPLACE", "UPSERT", "CALL")
)
_WITHOUT_TEXT = frozenset((
    "ALTER", "ANALYZE", "BEGIN", "COMMIT", "COPY", "CREATE", "DECLARE", "DO", "DROP", "EXEC",
    "EXECUTE", "EXPLAIN", "GRANT", "LOAD", "LOCK", "PRAGMA", "REFRESH", "RELEASE", "REVOKE",
    "ROLLBACK", "SAVEPOINT", "SET", "SHOW", "START", "TRUNCATE", "USE", "VACUUM", "XA",
))  # fmt: skip
"""These may hold values without quotes, as `CREATE USER` does, or names that never repeat."""
_STANDARD = frozenset(("postgresql", "oracle", "mssql", "db2", "h2", "hsqldb", "derby"))
"""In these systems, double quotes enclose a name, and `#` begins no comment."""

_SINGLE = re.compile(r"'(?:[^'\\]++|''|\\[^'])*+(['\\])?", re.DOTALL)
_DOUBLE = re.compile(r'"(?:[^"\\]++|""|\\[^"])*+(["\\])?', re.DOTALL)
_MAY_BE_OPERATOR = re.compile(r"""(?:--\S|//|#)[^'"]*+['"]|--['"]""").match
"""Finds a comment that some servers read as an operator, followed by a literal."""
_SPACES = re.compile(r"\s+")
_BEFORE_CHARS = 20
_BEFORE_NAME = re.compile(r"(?i)(?:\.|\b(?:(?<!distinct )from|join|into|update) )\Z").search
_BEFORE_ORACLE_QUOTE = re.compile(r"(?i)\bn?q\Z").search
_BEFORE_ESCAPE = re.compile(r"(?i)\bescape ?\Z").search
_LIST = re.compile(r"(?i)\?(?:::\w+)?(?: ?, ?(?:-?\?(?:::\w+)?|null\b|default\b))++")
_ROWS = re.compile(r"(\((?:[^()]++|\([^()]*+\))*+\))(?: ?, ?\1)++")
_OPERATION = re.compile(r"[ ({?=]*+([A-Za-z]*+)").match
_TABLE = re.compile(r'(?i)\b(?:from|into|update|call) ([\w$.`"\[\]]++)').search
_TABLE_CHARS_MAX = 64


class Statement(NamedTuple):
    """A statement without its values."""

    text: str
    route: str
    """The name under which its calls are counted, such as `SELECT orders #1a2b3c4d`."""


def statement_of(sql: str, system: str) -> Statement:
    """Return what is recorded of a statement for a system such as `mysql`."""
    text = without_values(sql, system)
    operation = found[1].upper() if (found := _OPERATION(text)) else ""
    if operation not in _WITH_TEXT:
        operation = operation if operation in _WITHOUT_TEXT else "OTHER"
        return Statement(operation, operation)
    table = re.sub(r'[`"\[\]]', "", found[1])[:_TABLE_CHARS_MAX] if (found := _TABLE(text)) else ""
    checksum = zlib.crc32(text.encode(errors="replace"))
    return Statement(shortened(text), " ".join(f"{operation} {table} #{checksum:08x}".split()))


def shortened(text: str) -> str:
    """Cut the middle of a long statement, because its end has the conditions."""
    half = limits.STATEMENT_CHARS_MAX // 2
    return text if len(text) <= 2 * half else f"{text[:half]} {CUT} {text[-half:]}"


def without_values(sql: str, system: str) -> str:
    """Replace literals and placeholders by `?`, drop comments, and shorten lists to one member."""
    text = " ".join("".join(_pieces(sql, system)).split())
    return _ROWS.sub(r"\1", _LIST.sub("?", text))


@cache
def _tokens(*, is_standard: bool, has_brackets: bool) -> re.Pattern[str]:
    names = ["`[^`]*+`", *(['"[^"]*+"'] if is_standard else [])]
    names += [r"\[(?:[^\]]++|\]\])*+\]"] if has_brackets else []
    return re.compile(
        rf"(?P<name>{'|'.join(names)})"
        rf"|(?P<comment>(?:--|//{'' if is_standard else '|#'})[^\n]*+|/\*(?:(?!/\*).)*?\*/)"
        r"|(?P<value>%(?:\([^()'\"]*+\))?s\b|(?<![\w$:]):\w++"
        r"|(?<![\w$])(?:\$?\d[\w.]*+|(?i:true|false)(?![\w$])))"
        r"|(?<![\w$])(?P<dollars>\$\w*+\$)|(?P<quote>['\"])|(?P<end>;)|/\*|`",
        re.DOTALL,
    )


def _pieces(whole: str, system: str) -> list[str]:
    sql = whole[: limits.STATEMENT_READ_CHARS_MAX]
    tokens = _tokens(is_standard=system in _STANDARD, has_brackets=system in ("mssql", "sqlite"))
    pieces: list[str] = []
    at, before_quotes = 0, -1
    while token := tokens.search(sql, at):
        start, kind = token.start(), token.lastgroup
        pieces.append(sql[at:start])
        at = token.end()
        if kind == "comment" and _MAY_BE_OPERATOR(token[0]):
            return [*pieces, CUT]
        if kind in ("name", "comment", "value"):
            pieces.append(token[0] if kind == "name" else " " if kind == "comment" else "?")
            continue
        if kind == "end":
            return [*pieces, f" {CUT}" if sql[at:].strip() else ""]
        if kind is None:
            return [*pieces, CUT]
        if before_quotes < 0:
            before_quotes = len(pieces)
        before = _SPACES.sub(" ", pieces[-1])[-_BEFORE_CHARS:]
        end = _end_of_literal(sql, token, before)
        if end is None:
            # With an unpaired quote, any earlier text may be the inside of a literal.
            return [*(pieces if len(whole) > len(sql) else pieces[:before_quotes]), CUT]
        if end < 0 or sql[end : end + 1].isalnum():
            return [*pieces, CUT]
        # SQLite reads a quoted word as a value if no column has that name.
        is_name = system == "sqlite" and token[0] == '"'
        is_name = is_name and bool(sql.startswith(".", end) or _BEFORE_NAME(before))
        pieces.append(sql[start:end] if is_name else "?")
        at = end
    return [*pieces, sql[at:], f" {CUT}" if len(whole) > len(sql) else ""]


def _end_of_literal(sql: str, opening: re.Match[str], before: str) -> int | None:
    """Return None if the literal has no end, and -1 if its end is uncertain."""
    if opening.lastgroup == "dollars":
        closing = sql.find(opening[0], opening.end())
        return None if closing < 0 else closing + len(opening[0])
    start = opening.start()
    if _BEFORE_ORACLE_QUOTE(before):
        return -1
    if (
        sql.startswith("'\\'", start)
        and sql[start + 3 : start + 4] != "'"
        and _BEFORE_ESCAPE(before)
    ):
        return start + 3
    literal = (_SINGLE if opening[0] == "'" else _DOUBLE).match(sql, start)
    assert literal is not None, "the pattern matches an opening quote alone"
    # Whether a backslash escapes a quote depends on the server's settings.
    return None if literal[1] is None else -1 if literal[1] == "\\" else literal.end()
