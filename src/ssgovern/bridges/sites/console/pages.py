"""The list of linked sites, with the state and age of each link."""

from __future__ import annotations

from functools import partial
from urllib.parse import urlencode

from ssgovern.bridges.sites import status
from ssgovern.errors import SsGovernError
from ssgovern.model import ServiceKey
from ssgovern.server.api.http.console.calls import ConsoleCall
from ssgovern.server.api.http.console.rendering import View, age
from ssgovern.server.api.http.console.site import OverviewPart, Page, Site, reasons


def add(site: Site) -> None:
    """Add the page to a console."""
    site.page("/sites", Page("sites", partial(_listing, site), namespaces="one"))
    site.overview_parts["sites-dead"] = partial(_dead_links, site)


async def _dead_links(site: Site, call: ConsoleCall) -> OverviewPart:
    say, linked = call.renderer.say, site.summary.linked_namespaces()
    names = tuple(
        namespace
        for namespace in linked
        if site.allows(call, "read", ServiceKey(namespace, status.GROUP, "*"))
    )

    async def ask() -> dict[str, list[status.LinkedSite]]:
        registry_of = site.backend.cluster_client.registry
        return {name: await status.linked_sites(await registry_of(name)) for name in names}

    found = await call.queries.briefly(("linked sites", names), ask)
    if isinstance(found, SsGovernError):
        why = call.renderer.fault(found)
        return OverviewPart(notes=[say("why_unchecked", what=say("sites"), why=why)])
    now_ms = site.backend.runtime.wall_ms()
    dead = [
        (
            say(
                "sites_why_stale",
                site=linked_site.name,
                namespace=name,
                time=age(linked_site.age_ms(now_ms)),
            ),
            f"/sites?{urlencode({'ns': name})}",
        )
        for name, sites in found.items()
        for linked_site in sites
        if linked_site.age_ms(now_ms) > status.STALE_MS
    ]
    return OverviewPart(notes=reasons(dead))


async def _listing(site: Site, call: ConsoleCall) -> View:
    namespace, renderer = call.query["ns"], call.renderer
    registry = await site.backend.cluster_client.registry(namespace)
    if site.access is not None:
        site.access.check(call.who, "read", namespace, status.GROUP, "*")
    found = await call.queries.fetch(("sites", namespace), lambda: status.linked_sites(registry))
    if isinstance(found, SsGovernError):
        return View({"sites": renderer.piece("sites_fault", renderer.fault(found))})
    now_ms = site.backend.runtime.wall_ms()
    return View({"sites": renderer.piece("sites_list", found, now_ms, status.STALE_MS)})
