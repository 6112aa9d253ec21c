"""The entries of the menu that a user may open."""

from __future__ import annotations

from ssgovern.model import Reach, ServiceKey
from ssgovern.server.api.http.console.extensions import MENU_GROUPS, MenuEntry, extensions
from ssgovern.server.service.access import Principal

_OWN = (
    ("services", "applications", ""),
    ("cluster", "platform", "read"),
    ("sessions", "platform", "read"),
    ("access", "security", "admin"),
    ("audit", "security", "admin"),
)
"""Each page with its group, and the right that it needs for all services, if any."""


def menu_of(who: Principal | None) -> list[MenuEntry]:
    """Return a user's menu, sorted by group. Each page checks the user's rights again."""
    may_read = _has(who, "read", "", "")
    menu = [
        MenuEntry(name, f"/{name}", group=group)
        for name, group, action in _OWN
        if who is None or (action in who.everywhere if action else may_read)
    ]
    for each in extensions():
        entries = list(each.menu_entries) if may_read else []
        if each.menu and (not each.menu_rights or any(_has(who, *e) for e in each.menu_rights)):
            entries.append(MenuEntry(each.menu, f"/{each.menu}"))
        for entry in entries:
            group = entry.group or each.menu_group
            menu.append(entry._replace(group=group if group in MENU_GROUPS else "more"))
    if may_read:
        menu += [MenuEntry("overview", "/"), MenuEntry("events", "/events", group="monitoring")]
    return sorted(menu, key=lambda each: ("", *MENU_GROUPS).index(each.group))


def _has(who: Principal | None, action: str, group: str, service: str) -> bool:
    if who is None or action in who.everywhere:
        return True
    if (reach := who.somewhere.get(action)) is None or not service:
        return reach is not None
    anywhere = Reach(each._replace(namespace="") for each in reach.patterns)
    return anywhere.matches(ServiceKey("", group, service))
