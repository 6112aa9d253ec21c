"""The routing table for pages and actions, shared by the console and capabilities."""

from __future__ import annotations

import json
from collections.abc import Awaitable, Callable
from typing import NamedTuple

from starlette.responses import Response

from ssgovern.api.http.backend import Backend
from ssgovern.api.http.console.calls import Call
from ssgovern.api.http.console.look import View
from ssgovern.api.http.port.routing import Routes
from ssgovern.service.access import Access

Handler = Callable[[Call], Awaitable[Response]]
"""Handles any request other than a live page: a form, a fragment or an action."""


def _nothing(_call: Call) -> dict[str, object]:
    return {}


class Page(NamedTuple):
    """A live page: its template, its view builder, and extra template values."""

    template: str
    make: Callable[[Call], Awaitable[View]]
    also: Callable[[Call], dict[str, object]] = _nothing
    menu: str = ""
    """The menu entry to highlight; defaults to the template's name."""


class Site:
    """All routes of a console. If `access` is None (tests only), everything is allowed."""

    def __init__(
        self,
        backend: Backend,
        access: Access | None,
        whole: Callable[[Call, str, str, dict[str, object]], Response],
    ) -> None:
        self.backend = backend
        self.access = access
        self.whole = whole
        """Renders a static page from a template, a menu entry and template values."""
        self.pages: Routes[Page] = Routes()
        self.handlers: Routes[Handler] = Routes()

    def page(self, path: str, page: Page) -> None:
        """Add a live page."""
        self.pages.add("GET", path, page)

    def on(self, method: str, path: str, handler: Handler) -> None:
        """Add a form, fragment or action. Actions post to `/do/…`, previews to `/review/…`."""
        self.handlers.add(method, path, handler)


def html(text: str, status: int = 200) -> Response:
    """Return an HTML response."""
    return Response(text, status, media_type="text/html")


def told(sentence: str, secret: str = "", *, failed: bool = False) -> Response:
    """Return an action's result as JSON. The page shows `secret` once."""
    said: dict[str, object] = {"told": sentence}
    if secret:
        said["secret"] = secret
    if failed:
        said["failed"] = True
    return Response(json.dumps(said), media_type="application/json")
