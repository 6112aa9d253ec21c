"""An example capability: notes on services, for the engineer on call.

This module only names the capability's components. mypy sees the imports below and checks the
components; at run time, each is imported when it is needed.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from ssgovern.capability import Capability, LazyModule

if TYPE_CHECKING:
    import ssgovern_notes.commands
    import ssgovern_notes.http
    import ssgovern_notes.log
    import ssgovern_notes.native
    import ssgovern_notes.service

    here = ssgovern_notes
else:
    here = LazyModule(__name__)


def _describe() -> Capability[here.service.NotesService, None]:
    return Capability(
        "notes",
        actions=("notes-read", "notes-write"),
        reads="notes-read",
        roles={"notes-writer": ("notes-read", "notes-write")},
        part=lambda: here.log.Notes,
        service=lambda: here.service.NotesService,
        operations=lambda: here.native.OPERATIONS,
        http=lambda: here.http.OPERATIONS,
        commands={"note": (lambda: here.commands.note, "Read and write notes on services.")},
    )


CAPABILITY = _describe()
