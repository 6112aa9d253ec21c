"""Shows a token by its note wherever the console names an author."""

from __future__ import annotations

from contextvars import ContextVar

from ssgovern.model.authors import token_id_of, with_note
from ssgovern.server.service.access import Access

CURRENT_ACCESS: ContextVar[Access | None] = ContextVar("console access", default=None)
"""Set for each request, because the nodes of one process share their templates."""


def shown_author(name: str) -> str:
    """Return `NOTE (token ID)` for a token that has a note and no owner; else the name."""
    access = CURRENT_ACCESS.get()
    token = access.state.tokens.get(token_id_of(name)) if access else None
    return with_note(name, token.note) if token else name
