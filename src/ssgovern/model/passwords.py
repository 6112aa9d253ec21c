"""Hides the passwords in texts that end up in logs, such as comparisons and audit entries. Pure.

This recognizes the usual forms, and prefers hiding too much. Only a secret item is safe in any
form. Invariant: the cost is linear in the text's length.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence

HIDDEN = "******"

_LAST_WORD = r"(?:(?<![A-Za-z])(?i:key|pass)|(?<=[a-z0-9])(?:Key|Pass))"
_NAME = (
    # The look-ahead rules out most positions at once.
    r"(?=(?i:[acpkst][acepruwo]))(?:(?i:pass(?:wor)?d|passphrase|pwd|secret|token|credentials?|authorization"
    rf"|(?:access|api|private|secret|account|app).?key)|{_LAST_WORD})"
)
_CREDENTIAL = re.compile(rf"{_NAME}\]?$")
_VALUE = r"""(?:"[^"]*"?|'[^']*'?|[^\s&;]+)"""
_NAME_PARTS = ("pass", "pwd", "secret", "token", "credent", "author", "key")
"""Every match of `_NAME` contains one of these, in some letter case."""


def _form(clues: Sequence[str], pattern: str) -> tuple[Sequence[str], re.Pattern[str]]:
    """Pair a pattern with texts of which a match contains one. Those are far cheaper to seek."""
    return clues, re.compile(pattern)


_FORMS = [
    # A whole line, such as `db.password: two words`.
    _form(
        _NAME_PARTS,
        rf"""^(?P<kept>[\s#-]*+(?:export )?["']?[\w.-]{{0,200}}{_NAME}["']?\s*+(?:=|:\s)\s*+).+""",
    ),
    # A part of a connection string, of a query, of JAAS or of JSON.
    _form(_NAME_PARTS, rf"""(?P<kept>{_NAME}["']?\s{{0,9}}[=:]\s{{0,9}})(?!\*{{6}}|//){_VALUE}"""),
    # XML, and the files of Redis.
    _form(
        [">", 'value="', "requirepass "],
        rf"""(?P<kept>{_NAME}(?:"\s{{1,9}}value="|>)|^requirepass )[^"<\s][^"<]*""",
    ),
    # A URL's password, or a token that stands in place of its user.
    _form(["@"], r"(?P<kept>://[^\s:/@]*:)(?!\d+[/?])(?:(?!://)\S)+(?=@)"),
    _form(["@"], r"(?P<kept>://)[^\s:/@]+(?=@)"),
    # The same without a scheme, as in the addresses of RabbitMQ, Go's drivers and Oracle.
    _form(["@"], r"""(?P<kept>(?<![^\s,="'])[\w.-]{1,64}:)(?!/)(?:(?!://)[^\s@]){1,128}(?=@)"""),
    # A line of a PEM file.
    _form([""], r"^(?P<kept>\s*)[A-Za-z0-9+/]{40,}={0,2}$"),
]
_OPENING = re.compile(
    rf"""(?P<indent>[\s-]*+)["']?[\w.-]{{0,200}}{_NAME}["']?\s*+[=:]\s*+"""
    r"""(?:(?P<block>[|>][\d+-]*)?\s*(?:\#.*)?$|(?P<quotes>"{3}|'{3})|.*(?P<joined>\\)$)"""
)
"""A line after which a password goes on, in YAML, TOML or properties."""
_NESTED_KEY = re.compile(r"""[\s-]*+["']?[\w.-]+["']?:(?:\s|$)""")


def is_credential(key: str) -> bool:
    """Whether a key's name says that its whole value is a password."""
    return _CREDENTIAL.search(key) is not None


def without_passwords(text: str) -> str:
    """Return a text with each password replaced by `HIDDEN`. The lines stay as they are."""
    return "\n".join(hidden_lines(text.split("\n")))


def hidden_lines(lines: Sequence[str]) -> list[str]:
    """Like `without_passwords`, for the lines of one text."""
    shown = without_continuations(lines)
    folded = "\n".join(lines).casefold()
    for clues, form in _FORMS:
        if _has_any(folded, clues):
            shown = [form.sub(rf"\g<kept>{HIDDEN}", line) for line in shown]
    return shown


def without_continuations(lines: Sequence[str]) -> list[str]:
    """Hide only the lines that go on with a password, which no single line reveals to be one."""
    shown = [*lines]
    if len(lines) > 1 and _has_any("\n".join(lines).casefold(), _NAME_PARTS):
        for number in _continuations(lines):
            shown[number] = lines[number][: _indent(lines[number])] + HIDDEN
    return shown


def _has_any(text: str, parts: Sequence[str]) -> bool:
    return any(map(text.__contains__, parts))


def passwords_in(text: str) -> list[str]:
    """Return the parts of a one-line text that `without_passwords` hides."""
    return [
        found[0].removeprefix(found["kept"]) for _, form in _FORMS for found in form.finditer(text)
    ]


def _continuations(lines: Sequence[str]) -> Iterator[int]:
    """Yield the indexes of the lines that go on with a password from an earlier line."""
    opening: re.Match[str] | None = None
    for number, line in enumerate(lines):
        if opening is not None and line.strip():
            is_inside = _indent(line) > len(opening["indent"])
            if opening["quotes"] or opening["joined"]:
                yield number
                is_last = (
                    opening["quotes"] in line if opening["quotes"] else line.rstrip()[-1] != "\\"
                )
                opening = None if is_last else opening
                continue
            is_listed = _indent(line) == len(opening["indent"]) and line.lstrip().startswith("- ")
            if (
                is_inside
                if opening["block"]
                else (is_inside or is_listed) and not _NESTED_KEY.match(line)
            ):
                yield number
                continue
        if line.strip():
            may_open = _has_any(line.casefold(), _NAME_PARTS)
            opening = _OPENING.match(line.rstrip()) if may_open else None
            if opening and opening["quotes"] and line.count(opening["quotes"]) > 1:
                opening = None


def _indent(line: str) -> int:
    return len(line) - len(line.lstrip())
