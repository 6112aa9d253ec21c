"""Hides the passwords in texts that end up in logs, such as comparisons and audit entries. Pure.

This recognizes the usual forms, and prefers hiding too much. Only a secret item is safe in any
form. Invariant: the cost is linear in the text's length.
"""

from __future__ import annotations

import re

HIDDEN = "******"

_LAST_WORD = r"(?:(?<![A-Za-z])(?i:key|pass)|(?<=[a-z0-9])(?:Key|Pass))"
_NAME = (
    r"(?:(?i:pass(?:wor)?d|passphrase|pwd|secret|token|credentials?|authorization"
    rf"|(?:access|api|private|secret|account|app).?key)|{_LAST_WORD})"
)
_CREDENTIAL = re.compile(rf"{_NAME}\]?$")
_VALUE = r"""(?:"[^"]*"?|'[^']*'?|[^\s&;]+)"""
_FORMS = [
    re.compile(each)
    for each in (
        # A whole line, such as `db.password: two words`.
        rf"""^(?P<kept>[\s#-]*+(?:export )?["']?[\w.-]{{0,200}}{_NAME}["']?\s*+(?:=|:\s)\s*+).+""",
        # A part of a connection string, of a query, of JAAS or of JSON.
        rf"""(?P<kept>{_NAME}["']?\s{{0,9}}[=:]\s{{0,9}})(?!\*{{6}}|//){_VALUE}""",
        # XML, and the files of Redis.
        rf"""(?P<kept>{_NAME}(?:"\s{{1,9}}value="|>)|^requirepass )[^"<\s][^"<]*""",
        # A URL's password, or a token that stands in place of its user.
        r"(?P<kept>://[^\s:/@]*:)(?!\d+[/?])(?:(?!://)\S)+(?=@)",
        r"(?P<kept>://)[^\s:/@]+(?=@)",
        # The same without a scheme, as in the addresses of RabbitMQ, Go's drivers and Oracle.
        r"""(?P<kept>(?<![^\s,="'])[\w.-]{1,64}:)(?!/)(?:(?!://)[^\s@]){1,128}(?=@)""",
        # A line of a PEM file.
        r"^(?P<kept>\s*)[A-Za-z0-9+/]{40,}={0,2}$",
    )
]


def is_credential(key: str) -> bool:
    """Whether a key's name says that its whole value is a password."""
    return _CREDENTIAL.search(key) is not None


def without_passwords(text: str) -> str:
    """Return a text with each password replaced by `HIDDEN`. The lines stay as they are."""
    lines = text.split("\n")
    for form in _FORMS:
        lines = [form.sub(rf"\g<kept>{HIDDEN}", line) for line in lines]
    return "\n".join(lines)
