"""Reads the rows that a MySQL script inserts into some tables. Pure: nothing is run.

Invariants: a statement that would change such a row, and a value that only a server can compute,
are errors. No message quotes a value, because items hold passwords.

sqlglot 30 reads the same values, but takes 2.4 s of CPU time for a dump of 2,000 items and 4.9 MB,
where this takes 0.16 s. Its errors also quote the text around them.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence
from itertools import pairwise
from typing import NamedTuple

from ssgovern.errors import InvalidArgumentError

_TOKEN = re.compile(
    r"""(?P<blank>[\s\ufeff]+|(?:--(?=[\s-]|\Z)|\#)[^\n]*|/\*.*?\*/)
    |(?P<hex>0x[0-9a-fA-F]+|[xX]'[0-9a-fA-F]*')
    |(?P<text>'(?:[^'\\]++|\\.|'')*+'|"(?:[^"\\]++|\\.|"")*+")
    |(?P<word>`[^`]*`|[\w$@]+)
    |(?P<open>['"`]|/\*)
    |(?P<sign>.)""",
    re.VERBOSE | re.DOTALL,
)
_ESCAPES = {"0": "\0", "b": "\b", "n": "\n", "r": "\r", "t": "\t", "Z": "\x1a"}
_ESCAPES |= {"%": "\\%", "_": "\\_"}
_INTRODUCERS = ("n", "_binary", "_utf8", "_utf8mb3", "_utf8mb4")
_BEFORE_TABLE = re.compile(
    "low_priority|delayed|high_priority|ignore|into|from|table|if|not|exists"
)
_NO_COLUMN = re.compile("primary|unique|key|index|constraint|fulltext|foreign|check")


class _Token(NamedTuple):
    kind: str
    text: str
    line: int

    @property
    def name(self) -> str:
        return self.text.strip("`").lower()


class SqlRow(NamedTuple):
    """One inserted row."""

    table: str
    line: int
    values: Mapping[str, Sequence[_Token]]

    def text(self, column: str) -> str:
        """Return a column's text; "" for NULL and for a column that the row lacks."""
        tokens = self.values.get(column, ())
        if len(tokens) == 1 and tokens[0].kind == "word" and tokens[0].text.isdecimal():
            return tokens[0].text
        if [token.name for token in tokens] in (["null"], ["default"]):
            return ""
        literals = tokens[1:] if len(tokens) > 1 and tokens[0].name in _INTRODUCERS else tokens
        if any(literal.kind not in ("text", "hex") for literal in literals):
            raise _fault(self.line, f"its {column} is an expression, and a dump is never run")
        return "".join(map(_decoded, literals))


def rows_in(script: str, usual: Mapping[str, Sequence[str]]) -> Iterator[SqlRow]:
    """Yield the rows of the tables in `usual`. Raises InvalidArgumentError.

    `usual` has each table's columns, for a script that neither creates the table nor names them.
    """
    created: dict[str, list[str]] = {}
    filled: set[str] = set()
    for statement in _statements(script):
        verb, line = statement[0].name, statement[0].line
        if verb == "set" and any(
            "NO_BACKSLASH_ESCAPES" in token.text.upper() for token in statement
        ):
            raise _fault(line, "dump the table again without the mode NO_BACKSLASH_ESCAPES")
        table, rest = _table_of(statement, usual)
        if not table:
            continue
        if verb == "create" and rest and rest[0].text == "(":
            columns = (
                tokens_of_value[0]
                for tokens_of_value in _listed(iter(rest[1:]), line)
                if tokens_of_value
            )
            created[table] = [
                token.name for token in columns if not _NO_COLUMN.fullmatch(token.text.lower())
            ]
        elif verb in ("insert", "replace"):
            filled.add(table)
            yield from _inserted(table, rest, line, created.get(table), usual[table])
        elif verb in ("update", "delete", "truncate", "drop") and table in filled:
            raise _fault(
                line,
                f"{verb.upper()} changes rows of {table}, and a dump is never run: load it into"
                " MySQL, and dump that one database",
            )


def _statements(script: str) -> Iterator[list[_Token]]:
    statement: list[_Token] = []
    line = 1
    for found in _TOKEN.finditer(script):
        kind, text = str(found.lastgroup), found[0]
        if kind == "open":
            raise _fault(line, f"{text} is never closed: the file is cut off, or is not MySQL's")
        if text == ";":
            yield from [statement] * bool(statement)
            statement = []
        elif kind != "blank":
            statement.append(_Token(kind, text, line))
        line += text.count("\n")
    yield from [statement] * bool(statement)


def _table_of(statement: list[_Token], tables: Mapping[str, object]) -> tuple[str, list[_Token]]:
    """Return the table that a statement names after its verb, or "", and the tokens after it."""
    at = 1
    while at < len(statement) and _BEFORE_TABLE.fullmatch(statement[at].text.lower()):
        at += 1
    if at + 2 < len(statement) and statement[at + 1].text == ".":
        at += 2
    name = statement[at].name if at < len(statement) else ""
    if name.strip('"') in tables and name not in tables:
        raise _fault(statement[0].line, "names in double quotes: this is no dump of MySQL")
    if name in tables and statement[0].name in ("insert", "replace"):
        return name, statement[at + 1 :]
    for before, token in pairwise(statement):
        if before.name == "into" and token.kind == "word" and token.name in tables:
            raise _fault(token.line, "the text before this INSERT does not end with a semicolon")
    return (name, statement[at + 1 :]) if name in tables else ("", [])


def _inserted(
    table: str, rest: list[_Token], line: int, created: list[str] | None, usual: Sequence[str]
) -> Iterator[SqlRow]:
    tokens, end = iter(rest), _Token("", "", line)
    columns, token = created, next(tokens, end)
    if token.text == "(":
        columns = [
            tokens_of_value[0].name for tokens_of_value in _listed(tokens, line) if tokens_of_value
        ]
        token = next(tokens, end)
    if token.name not in ("values", "value"):
        raise _fault(line, f"only INSERT INTO {table} … VALUES is read")
    while True:
        if (token := next(tokens, end)).text != "(":
            raise _fault(token.line, "a row is missing: the file is cut off")
        values = _listed(tokens, token.line)
        # Later versions of a table have added a column at its end.
        names = columns or usual[: max(len(values), len(usual) - 1)]
        if len(values) != len(names):
            raise _fault(
                token.line,
                f"the row has {len(values)} values for {len(names)} columns: dump {table} again"
                " with --complete-insert",
            )
        yield SqlRow(table, token.line, dict(zip(names, values, strict=True)))
        if (token := next(tokens, end)).text != ",":
            break
    if token is not end and token.name not in ("on", "as"):
        raise _fault(token.line, "a comma or a semicolon is missing before this line")


def _listed(tokens: Iterator[_Token], line: int) -> list[list[_Token]]:
    """Consume a list whose opening bracket has been read, and split it at its commas."""
    parts: list[list[_Token]] = [[]]
    depth = 0
    for token in tokens:
        if depth == 0 and token.text == ")":
            return parts
        depth += (token.text == "(") - (token.text == ")")
        if depth == 0 and token.text == ",":
            parts.append([])
        else:
            parts[-1].append(token)
    raise _fault(line, "( is never closed: the file is cut off")


def _decoded(token: _Token) -> str:
    if token.kind == "hex":
        try:
            return bytes.fromhex(token.text[2:].rstrip("'")).decode()
        except ValueError:
            raise _fault(token.line, "a hexadecimal value is not UTF-8") from None
    quote = token.text[0]
    return re.sub(
        rf"(?s)\\(.)|{quote}{quote}",
        lambda found: quote if found[1] is None else _ESCAPES.get(found[1], found[1]),
        token.text[1:-1],
    )


def _fault(line: int, message: str) -> InvalidArgumentError:
    return InvalidArgumentError(f"line {line}: {message}", field="FILE")
