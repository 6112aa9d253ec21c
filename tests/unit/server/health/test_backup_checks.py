"""The checks of backups."""

from __future__ import annotations

import asyncio
from unittest.mock import Mock

import pytest
from support.health_reports import DAY_MS, NOW_MS, sound

from ssgovern.capabilities.backup.schedule import BackupSchedule
from ssgovern.errors import DiskFullError, StorageFailedError, UnavailableError
from ssgovern.server.health.backups import advise_backups, backup_age, check_backups
from ssgovern.server.health.nodes import check_nodes, facts_of


@pytest.mark.parametrize(
    ("ages_ms", "settings", "expected"),
    [
        ((None, None, None), {}, ["advice backup-none"]),
        ((None, None, None), {"backup.dir": "b"}, []),
        ((None, None, None), {"backup.interval_s": "0"}, []),
        ((None, 9 * DAY_MS, DAY_MS + 3_600_000), {}, []),
        ((None, 9 * DAY_MS, 2 * DAY_MS), {}, ["warning backup-late"]),
        ((None, 9 * DAY_MS, 2 * DAY_MS), {"backup.interval_s": "604800"}, []),
        ((None, 9 * DAY_MS, 2 * DAY_MS), {"backup.interval_s": "0"}, []),
    ],
)
def test_only_a_backup_that_has_stopped_is_a_fault(
    ages_ms: tuple[int | None, ...], settings: dict[str, str], expected: list[str]
) -> None:
    """The node that knows the youngest backup counts, because the others may have missed it."""
    reports = sound()
    for report, age_ms in zip(reports, ages_ms, strict=True):
        report.facts.backup.taken_ms = 0 if age_ms is None else NOW_MS - age_ms
        report.facts.settings.update(settings)
    found = [*check_nodes(reports, (1, 2, 3)), *advise_backups(facts_of(reports))]
    assert [f"{finding.level} {finding.check}" for finding in found] == expected


def test_older_nodes_do_not_claim_that_there_is_no_backup() -> None:
    """They record none."""
    assert backup_age(facts_of(sound())) == "unknown"


@pytest.mark.parametrize(
    ("error", "remedy"),
    [
        (UnavailableError("no node answers"), "repair the cluster"),
        (DiskFullError("no space left"), "free space"),
        (StorageFailedError("writing failed"), "can write to backup.dir"),
        (PermissionError("denied"), "can write to backup.dir"),
    ],
)
def test_the_remedy_for_a_failed_backup_fits_its_cause(error: Exception, remedy: str) -> None:
    """Regression: during a partition, the advice was to check `backup.dir`."""
    reports, context = sound(), Mock()
    context.settings.interval_s = 0
    context.cluster.separate = Mock(side_effect=[error, asyncio.CancelledError])
    with pytest.raises(asyncio.CancelledError):
        asyncio.run(BackupSchedule(context, reports[0].facts.backup).run())
    (finding,) = check_backups(facts_of(reports))
    assert remedy in finding.remedy
