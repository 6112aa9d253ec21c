"""An example capability: notes on services, for the engineer on call.

This module only names the capability's parts; each is imported when it is needed.
"""

from __future__ import annotations

from ssgovern.capability import Capability

CAPABILITY = Capability(
    "notes",
    actions=("notes-read", "notes-write"),
    reads="notes-read",
    roles={"notes-writer": ("notes-read", "notes-write")},
    part="ssgovern_notes.log:Notes",
    service="ssgovern_notes.service:NotesService",
    operations="ssgovern_notes.native:OPERATIONS",
    http="ssgovern_notes.http:OPERATIONS",
    commands={"note": ("ssgovern_notes.commands:note", "Read and write notes on services.")},
)
