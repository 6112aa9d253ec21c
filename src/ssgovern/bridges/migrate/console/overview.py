"""The panel that admins see on the first page while a move from Nacos is under way."""

from __future__ import annotations

from functools import partial

from ssgovern.cli.doctor.bridges import REPORTS, BridgeReport, bridge_reports
from ssgovern.errors import SsGovernError
from ssgovern.server.api.http.console.calls import ConsoleCall
from ssgovern.server.api.http.console.site import OverviewPart, Site, reasons

_ID = "migrate-bridges"


def add(site: Site) -> None:
    """Add the panel to a console."""
    site.overview_parts[_ID] = partial(_panel, site)


async def _panel(site: Site, call: ConsoleCall) -> OverviewPart:
    is_used = REPORTS.namespace in site.summary.linked_namespaces()
    if not is_used or (site.access is not None and not site.access.is_admin(call.who)):
        return OverviewPart()

    async def ask() -> list[BridgeReport]:
        return await bridge_reports(await site.backend.cluster_client.registry())

    renderer, reports = call.renderer, await call.queries.briefly((_ID,), ask)
    if isinstance(reports, SsGovernError):
        what, why = renderer.say("migrate_title"), renderer.fault(reports)
        return OverviewPart(notes=[renderer.say("why_unchecked", what=what, why=why)])
    now_ms = site.backend.runtime.wall_ms()
    rows = [(report, report.state(now_ms), list(report.findings(now_ms))) for report in reports]
    warnings = [
        (finding.said(renderer.language)[0], f"#{_ID}")
        for _, _, findings in rows
        for finding in findings
        if finding.level == "warning"
    ]
    html = renderer.piece("migrate_bridges", rows, renderer.language)
    return OverviewPart(html, notes=reasons(warnings))
