"""The header, tabs and panels that make one page of all the pages about a service.

Each tab is a page of its own, which a capability supplies. Invariant: the links of the tabs keep
the time range of the present address.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from typing import NamedTuple
from urllib.parse import urlencode

from ssgovern.model import ServiceKey
from ssgovern.server.api.http.console.calls import ConsoleCall, is_granted
from ssgovern.server.api.http.console.extensions import ServiceTab, extensions
from ssgovern.server.api.http.console.rendering import View, service_url, wrapped
from ssgovern.server.api.http.console.site import Page, Site

_TIME = ("range", "until")
_TIME_CHARS_MAX = 16
_LAST_PLACE = 1_000


class ServiceFrame(NamedTuple):
    """The values with which `base.html` draws the frame."""

    key: ServiceKey
    tab: str
    tabs: list[tuple[str, str, str]]
    """Each tab as its name, the key of its label, and its URL."""
    above: list[str]
    """The ids of the panels above the tabs."""
    below: list[str]
    """The ids of the panels at the end of this tab."""


def frame_of(site: Site, page: Page, call: ConsoleCall) -> ServiceFrame | None:
    """Return the frame around a page, or None if the page is no tab of a service."""
    if not page.tab or (key := page.service(call)) is None:
        return None
    time = urlencode(
        {name: call.query[name][:_TIME_CHARS_MAX] for name in _TIME if call.query.get(name)}
    )
    only = next(filter(None, (extension.only_tabs(key) for extension in extensions())), ())
    tabs = []
    for tab, label in sorted(_tabs(), key=lambda entry: entry[0].place):
        is_useful = not only or tab.name in only
        if tab.name == page.tab or (is_useful and is_granted(call, tab.action)):
            url = tab.url(key)
            tabs.append((tab.name, label, f"{url}{'&' if '?' in url else '?'}{time}".rstrip("?&")))
    may_read = site.access is None or site.access.allows(call.who, "read", key)
    panels = site.service_panels if may_read else {}
    above, below = (
        [id_ for id_, panel in panels.items() if panel.tab == tab] for tab in ("", page.tab)
    )
    return ServiceFrame(key, page.tab, tabs, above, below)


async def view_of(site: Site, page: Page, call: ConsoleCall) -> View:
    """Build a page's view, with the panels of its service."""
    view = await page.make(call)
    if (frame := frame_of(site, page, call)) is None:
        return view
    # Copy the pieces, because users may share a cached view.
    pieces = dict(view.pieces)
    for id_ in (*frame.above, *frame.below):
        panel = site.service_panels[id_]
        pieces[id_] = wrapped(id_, shown := await panel.render(call, frame.key))
        if shown:
            pieces |= {
                piece_id: wrapped(piece_id, "") for piece_id in panel.replaces if piece_id in pieces
            }
    return replace(view, pieces=pieces)


def _tabs() -> Iterator[tuple[ServiceTab, str]]:
    yield ServiceTab("instances", service_url, 0), "instances"
    for extension in extensions():
        yield from ((tab, f"tab_{tab.name}") for tab in extension.service_tabs)
        if extension.service_link:
            yield (
                ServiceTab(extension.menu, extension.service_link, _LAST_PLACE),
                f"{extension.menu}_of_service",
            )
