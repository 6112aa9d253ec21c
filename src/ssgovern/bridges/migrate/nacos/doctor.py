"""`doctor`'s check of the bridge to a whole Nacos."""

from __future__ import annotations

from collections.abc import AsyncIterator

from ssgovern.cli.doctor.bridges import bridge_reports
from ssgovern.cli.doctor.visit import DoctorVisit
from ssgovern.cli.output import counted
from ssgovern.server.health.findings import Finding


async def check(visit: DoctorVisit) -> AsyncIterator[Finding]:
    """Note each bridge's state, and name its problems."""
    for report in await bridge_reports(visit.namespaces[0]):
        visit.note(
            "bridge",
            f"{report.state(visit.now_ms)}: {counted(report.copies_here, 'instance')} copied from"
            f" Nacos, {report.copies_there} to Nacos, {counted(report.items, 'item')}",
        )
        for finding in report.findings(visit.now_ms):
            yield finding
