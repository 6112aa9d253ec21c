"""The finding that a restore may have revived credentials, until an admin confirms.

A restore leaves a role without grants as its mark. So the mark reaches every node of a new cluster,
older releases can read it, and only an admin can remove it, with an audit entry.
"""

from __future__ import annotations

from collections.abc import Iterator

from ssgovern.server.health.findings import Finding, found
from ssgovern.wire.pb.access_pb2 import AccessChanged

RESTORE_MARK = "unconfirmed-restore-"
"""The name of such a role, which the date of the backup follows."""


def restore_marks(state: AccessChanged) -> list[str]:
    """Return the marks of unconfirmed restores, that of the oldest backup first."""
    return sorted(
        role.name for role in state.roles if role.name.startswith(RESTORE_MARK) and not role.grants
    )


def check_restores(state: AccessChanged) -> Iterator[Finding]:
    """Report an unconfirmed restore."""
    if marks := restore_marks(state):
        yield found("restored-access", "warning", day=marks[0].removeprefix(RESTORE_MARK))
