"""The list of changes in the console: its page, and the shared items that a service reads."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING

from markupsafe import Markup

from ssgovern import limits
from ssgovern.capabilities.telemetry.changes.bodies import ChangesQuery, SystemChanges
from ssgovern.capabilities.telemetry.console.addresses import CHANGES, TimeWindow
from ssgovern.capabilities.telemetry.console.charts import ChartMark
from ssgovern.capabilities.telemetry.console.frame import PageVisit, TelemetryPage, reach_of
from ssgovern.errors import SsGovernError
from ssgovern.model import ServiceKey
from ssgovern.server.api.http.console.calls import ConsoleCall, is_granted
from ssgovern.server.api.http.console.site import ServicePanel, Site

if TYPE_CHECKING:
    from ssgovern.capabilities.telemetry.changes.listing import ChangeRights

_DAY_FIRST = ("24h", "15m", "1h", "6h", "7d", "30d")
_FRESH_S = 3.0


def add(site: Site) -> None:
    """Add the page and the panel to a console."""
    page = TelemetryPage(
        "changes", "changes", ["found"], _fill, _DAY_FIRST, service_tab="changes", fresh_s=_FRESH_S
    )
    site.page(CHANGES, page.at(site))
    site.service_panels["shared-items"] = ServicePanel(partial(_shared_items, site), "config")


async def changes_in(
    visit: PageVisit, window: TimeWindow, service: str, limit: int, *, callees: bool = False
) -> SystemChanges:
    """Return the changes in a page's namespace that its visitor may see."""
    # Imported here, so that a node does not have to load the rule language at startup.
    from ssgovern.capabilities.telemetry.changes.listing import list_changes

    backend, rights = visit.site.backend, _rights(visit.site, visit.call)
    query = ChangesQuery(**visit.scope(window), service=service, callees=callees, limit=limit)
    return await list_changes(
        backend.services["telemetry"], backend.cluster_client, query, rights, is_interactive=True
    )


def marks_of(visit: PageVisit, found: SystemChanges) -> list[ChartMark]:
    """Return the marks for a chart, oldest first."""
    language = visit.call.renderer.language
    return [
        ChartMark(change.time_ms, change.kind, change.sentence(language))
        for change in reversed(found.changes)
    ]


def _rights(site: Site, call: ConsoleCall) -> ChangeRights:
    from ssgovern.capabilities.telemetry.changes.listing import ChangeRights

    return ChangeRights.of(partial(reach_of, site, call))


async def _fill(visit: PageVisit) -> None:
    at, most = visit.address, limits.CONSOLE_ROWS_MAX
    callees = bool(at.text("callees"))
    found = await changes_in(visit, visit.window(), at.text("service"), most, callees=callees)
    rows = await visit.rendered(
        "change_rows", found.changes, is_granted(visit.call, "config-publish")
    )
    visit.show("found", "changes", found, rows)


async def _shared_items(site: Site, call: ConsoleCall, key: ServiceKey) -> Markup:
    from ssgovern.capabilities.telemetry.changes.listing import shared_items

    ask = partial(shared_items, call.queries.cluster_client, key.namespace, [key.service])
    found = await call.queries.fetch(("shared-items", key), ask, fresh_s=_FRESH_S)
    if isinstance(found, SsGovernError):
        return call.renderer.piece("telemetry_shared_items", [], [call.renderer.fault(found)])
    reach = _rights(site, call).items
    items = sorted(
        item
        for item, readers in found.readers.items()
        if key.service in readers and (reach is None or reach.matches(item))
    )
    shown = items[: limits.CONSOLE_ROWS_MAX]
    return call.renderer.piece("telemetry_shared_items", shown, found.missing)
