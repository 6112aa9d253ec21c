"""How the author of a change is shown to people.

Stored versions and the audit keep `token ID`, because approvals compare authors.
"""

from __future__ import annotations

_NOTE_CHARS_MAX = 40


def token_id_of(author: str) -> str:
    """Return the id of an author that is a token without an owner; "" for any other."""
    kind, _, token_id = author.partition(" ")
    return token_id if kind == "token" else ""


def person_of(name: str) -> str:
    """Return USER for a principal named "token ID of USER"; return other names unchanged."""
    token, of, owner = name.partition(" of ")
    return owner if of and token.startswith("token ") else name


def with_note(author: str, note: str) -> str:
    """Return `NOTE (token ID)`, or the author alone if the note is empty."""
    return f"{note[:_NOTE_CHARS_MAX]} ({author})" if note else author
