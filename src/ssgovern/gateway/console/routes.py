"""The URLs of the gateway's page. Its handlers load the checks of rules, so they come lazily."""

from __future__ import annotations

from collections.abc import Callable
from importlib import import_module
from typing import Any

from ssgovern.server.api.http.console.calls import ConsoleCall
from ssgovern.server.api.http.console.site import Page, Site

_ACTION = "/gateway/{namespace}/{group}/{service}/{action}"


def add(site: Site) -> None:
    """Add the page and its actions to a console."""

    def lazily(name: str) -> Callable[[ConsoleCall], Any]:
        return lambda call: getattr(import_module(f"{__package__}.pages"), name)(site, call)

    site.page(
        "/gateway", Page("gateway", lazily("overview"), lazily("of_overview"), namespaces="one")
    )
    site.on("GET", _ACTION, lazily("key_form"))
    site.on("POST", f"/do{_ACTION}", lazily("change_consumer"))
