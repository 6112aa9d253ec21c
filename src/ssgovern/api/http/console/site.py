"""Where pages and actions are put, those of the console itself and those of capabilities."""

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
"""Answers a request that is none for a live page: a form, a piece, an action."""


def _nothing(_call: Call) -> dict[str, object]:
    return {}


class Page(NamedTuple):
    """A live page: its template, the maker of its view, and other values for the template."""

    template: str
    make: Callable[[Call], Awaitable[View]]
    also: Callable[[Call], dict[str, object]] = _nothing
    menu: str = ""
    """The entry of the menu that it belongs to; empty: the one called as its template."""


class Site:
    """All addresses of a console. `access` None: everybody may everything, for tests."""

    def __init__(
        self,
        backend: Backend,
        access: Access | None,
        whole: Callable[[Call, str, str, dict[str, object]], Response],
    ) -> None:
        self.backend = backend
        self.access = access
        self.whole = whole
        """Makes a page that is not live, of a template, an entry of the menu and other values."""
        self.pages: Routes[Page] = Routes()
        self.handlers: Routes[Handler] = Routes()

    def page(self, path: str, page: Page) -> None:
        """Add a live page."""
        self.pages.add("GET", path, page)

    def on(self, method: str, path: str, handler: Handler) -> None:
        """Add a form, a piece of a page, or an action: these are posted to `/do/…`, and what only
        looks at a form to `/review/…`."""
        self.handlers.add(method, path, handler)


def html(text: str, status: int = 200) -> Response:
    """Answer with a page or a piece of one."""
    return Response(text, status, media_type="text/html")


def told(sentence: str, secret: str = "", *, failed: bool = False) -> Response:
    """Answer an action with what was done. `secret` is shown once."""
    said: dict[str, object] = {"told": sentence}
    if secret:
        said["secret"] = secret
    if failed:
        said["failed"] = True
    return Response(json.dumps(said), media_type="application/json")
