"""Scheduled backups, and the time of the cluster's last online backup (ADR 71).

The commands `backup` and `restore` are in `cli/files/`, and the checks in
`server/health/backups.py`.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from ssgovern.capability import Capability, LazyModule

if TYPE_CHECKING:
    import ssgovern.capabilities.backup.service
    import ssgovern.capabilities.backup.settings

    here = ssgovern.capabilities.backup
else:
    here = LazyModule(__name__)


def _describe() -> Capability[here.service.BackupService, here.settings.BackupSettings]:
    return Capability(
        "backup",
        settings=lambda: here.settings.BackupSettings,
        service=lambda: here.service.BackupService,
        run=lambda: here.service.run,
        operations=lambda: here.service.OPERATIONS,
        facts=lambda: here.service.BackupService.add_facts,
    )


CAPABILITY = _describe()
