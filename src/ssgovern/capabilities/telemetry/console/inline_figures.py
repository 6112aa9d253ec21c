"""The figures that stand beside each instance's buttons, and beside each slider of a canary.

Those pages leave an empty `data-slot` element for each name, and the page's script fills it from
this panel. So new figures neither redraw a row nor reset a slider.
"""

from __future__ import annotations

from functools import partial
from typing import Literal

from markupsafe import Markup

from ssgovern.capabilities.telemetry.console.addresses import PageAddress
from ssgovern.capabilities.telemetry.console.frame import PageVisit
from ssgovern.capabilities.telemetry.queries import BreakdownQuery
from ssgovern.capabilities.telemetry.service import lacks_collector
from ssgovern.errors import SsGovernError
from ssgovern.model import DEFAULT_GROUP, ServiceKey
from ssgovern.server.api.http.console.calls import ConsoleCall
from ssgovern.server.api.http.console.site import ServicePanel, Site

_RANGES = ("1m", "30d")
_NAMES_MAX = 300


def add(site: Site) -> None:
    """Add the panels to a console."""
    site.service_panels["tm-of-instances"] = ServicePanel(
        partial(_figures, site, "instance"), "instances"
    )
    site.service_panels["tm-of-versions"] = ServicePanel(
        partial(_figures, site, "version"), "rules"
    )


async def _figures(
    site: Site, by: Literal["instance", "version"], call: ConsoleCall, key: ServiceKey
) -> Markup:
    kept = {name: call.query.get(name, "") for name in ("range", "until")}
    kept["group"] = "" if key.group == DEFAULT_GROUP else key.group
    address = PageAddress.of("", {"namespace": key.namespace}, kept, _RANGES)

    async def render() -> Markup:
        visit = PageVisit(site, call, address)
        scope = visit.scope(visit.window(settled=True))
        found = await visit.ask(BreakdownQuery(**scope, service=key.service, by=by, top=_NAMES_MAX))
        await visit.load_bounds()
        fault = "; ".join(f"{id_}: {reason}" for id_, reason in visit.missing.items())
        return call.renderer.piece(
            "telemetry_slots", visit.address, key.service, by, found.groups, fault
        )

    rights = call.who and call.who.credential
    found = await call.queries.briefly((by, key, address, call.renderer.language, rights), render)
    if not isinstance(found, SsGovernError):
        return found
    fault = "" if lacks_collector(found) else call.renderer.fault(found)
    return call.renderer.piece("telemetry_slots", address, key.service, by, (), fault)
