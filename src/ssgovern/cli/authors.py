"""Shows a token by its note in the tables that name authors."""

from __future__ import annotations

from collections.abc import Iterable

from ssgovern.model.authors import token_id_of, with_note
from ssgovern.sdk.client.admin.access import AccessAdministration
from ssgovern.sdk.client.registry import Registry


async def shown_authors(registry: Registry, authors: Iterable[str]) -> dict[str, str]:
    """Return the name to print for each author."""
    ids = {author: token_id_of(author) for author in authors}
    wanted = sorted(filter(None, ids.values()))
    notes = await AccessAdministration(registry).notes_of(wanted) if wanted else {}
    return {author: with_note(author, notes.get(token_id, "")) for author, token_id in ids.items()}
