"""The list of linked sites, with the state and age of each link."""

from __future__ import annotations

from functools import partial

from ssgovern.api.http.console.calls import ConsoleCall
from ssgovern.api.http.console.rendering import View
from ssgovern.api.http.console.site import Page, Site
from ssgovern.capabilities.sites import status
from ssgovern.errors import SsGovernError


def add(site: Site) -> None:
    """Add the page to a console."""
    site.page("/sites", Page("sites", partial(_listing, site), namespaces="one"))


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
