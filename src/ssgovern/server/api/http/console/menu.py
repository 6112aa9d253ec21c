"""The pages that a user may open, and the menu that leads to them."""

from __future__ import annotations

from typing import NamedTuple

from ssgovern.model import Reach, ServiceKey
from ssgovern.server.api.http.console.extensions import (
    MENU_GROUPS,
    MENU_SECTIONS,
    MenuEntry,
    extensions,
)
from ssgovern.server.service.access import Principal

_FOR_ALL_SERVICES = {"cluster": "read", "sessions": "read", "access": "admin", "audit": "admin"}
"""The pages that need a right for all services."""


class Menu(NamedTuple):
    """The menu on one page."""

    entries: list[MenuEntry]
    current: str
    tabs: list[MenuEntry]
    """The pages of the current section; empty outside of sections."""


def pages_of(who: Principal | None) -> list[MenuEntry]:
    """Return the pages that a user may open. Each page checks the user's rights again."""
    pages = []
    if _has(who, "read", "", ""):
        pages += [MenuEntry("overview", "/"), MenuEntry("events", "/events")]
        pages.append(MenuEntry("services", "/services", group="applications"))
    for name, action in _FOR_ALL_SERVICES.items():
        if who is None or action in who.everywhere:
            pages.append(MenuEntry(name, f"/{name}"))
    for extension in extensions():
        entries = [entry for entry in extension.menu_entries if _has(who, entry.right, "", "")]
        if extension.menu and (
            not extension.menu_rights or any(_has(who, *right) for right in extension.menu_rights)
        ):
            entries.insert(0, MenuEntry(extension.menu, f"/{extension.menu}"))
        for entry in entries:
            group = entry.group or extension.menu_group
            pages.append(entry._replace(group=group if group in MENU_GROUPS else "more"))
    return pages


def menu_of(who: Principal | None, page: str = "") -> Menu:
    """Return a user's menu, sorted by group, as a page shows it."""
    pages = {entry.name: entry for entry in pages_of(who)}
    current, current_tabs = page, []
    for section, (group, names) in MENU_SECTIONS.items():
        if tabs := [pages.pop(name) for name in names if name in pages]:
            pages[section] = MenuEntry(section, tabs[0].url, group=group)
        if page in names:
            current, current_tabs = section, tabs
    entries = sorted(pages.values(), key=lambda entry: ("", *MENU_GROUPS).index(entry.group))
    return Menu(entries, current, current_tabs)


def _has(who: Principal | None, action: str, group: str, service: str) -> bool:
    if who is None or action in who.everywhere:
        return True
    if (reach := who.somewhere.get(action)) is None or not service:
        return reach is not None
    anywhere = Reach(key._replace(namespace="") for key in reach.patterns)
    return anywhere.matches(ServiceKey("", group, service))
