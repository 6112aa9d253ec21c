"""The URLs of the rule pages.

The pages' handlers are imported only at the first request. So a node starts without loading the
YAML library and the code that validates rules.
"""

from __future__ import annotations

from collections.abc import Callable
from importlib import import_module
from typing import Any

from ssgovern.model import ServiceKey
from ssgovern.server.api.http.console.rendering import Renderer, part
from ssgovern.server.api.http.console.site import Page, SearchSource, Site

_SERVICE = "/rules/{namespace}/{group}/{service}"


def add(site: Site) -> None:
    """Add the pages to a console."""

    def lazily(module: str, name: str) -> Callable[..., Any]:
        return lambda *args: getattr(import_module(f"{__package__}.{module}"), name)(site, *args)

    listing = lazily("pages", "listing"), lazily("pages", "of_listing")
    site.page("/rules", Page("rules", *listing, namespaces="one"))
    service = Page(
        "rules_service",
        lazily("pages", "service"),
        lazily("pages", "of_service"),
        menu="rules",
        tab="rules",
        service=lazily("pages", "service_of_tab"),
    )
    site.page(_SERVICE, service)
    site.search_sources.append(SearchSource("rules", lazily("search", "search_hits")))
    site.on("POST", f"/review{_SERVICE}/explanation", lazily("pages", "explanation"))
    site.on("GET", "/rules/new", lazily("pages", "new_rule"))
    site.inner_pages.append(("rules_new", "/rules/new", "config-publish"))
    site.on("GET", "/rules/open", lazily("pages", "go_to_service"))
    site.on("GET", f"{_SERVICE}/edit", lazily("editing", "editor"))
    site.proposal_editor = lazily("editing", "editor_of_proposal")
    site.on("POST", f"/review{_SERVICE}", lazily("editing", "review"))
    site.on("POST", f"/do{_SERVICE}/publish", lazily("editing", "publish"))
    site.on("POST", f"/do{_SERVICE}/switch", lazily("editing", "switch"))


def template_globals(_renderer: Renderer) -> dict[str, object]:
    """Return the functions that the templates call."""
    return {"rules_url": rules_url}


def rules_url(key: ServiceKey) -> str:
    """Return the URL of the rules of a service, or of `*`."""
    return f"/rules/{part(key.namespace)}/{part(key.group)}/{part(key.service)}"
