"""The table of the telemetry pages."""

from __future__ import annotations

from ssgovern.api.http.console.site import Site
from ssgovern.capabilities.telemetry.console import topology
from ssgovern.capabilities.telemetry.console.addresses import HOME, RANGES_S
from ssgovern.capabilities.telemetry.console.frame import TelemetryPage


def add(site: Site) -> None:
    """Add the pages to a console."""
    pages = {
        "": TelemetryPage(
            "topology",
            "topology",
            topology.SECTIONS,
            topology.TopologyPage(site.backend.runtime).fill,
            tuple(RANGES_S),
        ),
    }
    for path, page in pages.items():
        site.page(f"{HOME}{path}", page.at(site))
