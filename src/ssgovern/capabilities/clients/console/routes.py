"""Adds the pages about clients to a console."""

from __future__ import annotations

from functools import partial

from ssgovern.capabilities.clients.console import interfaces, page
from ssgovern.server.api.http.console.site import SearchSource, ServicePanel, Site


def add(site: Site) -> None:
    """Add the pages, the panel of Dubbo's interfaces, and their sources for the search box."""
    site.on("GET", "/clients", partial(page.listing, site))
    site.on("GET", "/uses", partial(page.uses, site))
    panel = ServicePanel(partial(interfaces.panel, site), "instances")
    site.service_panels["dubbo-interfaces"] = panel
    site.search_sources += [
        SearchSource("interfaces", partial(interfaces.hits, site)),
        SearchSource("uses", partial(page.hits, site)),
    ]
