"""The entries of the menu that a user may open."""

from __future__ import annotations

from ssgovern.api.http.console.extensions import MenuEntry, extensions
from ssgovern.model import Reach, ServiceKey
from ssgovern.service.access import Principal

_EVERYWHERE = {"cluster": "read", "sessions": "read", "audit": "admin", "access": "admin"}
"""The pages that need a right for all services of all namespaces."""


def menu_of(who: Principal | None) -> list[MenuEntry]:
    """Return a user's menu. Each page checks the user's rights again."""
    menu: list[MenuEntry] = []
    if may_read := _has(who, "read", "", ""):
        menu += [MenuEntry("overview", "/"), *(e for x in extensions() for e in x.menu_entries)]
    names = ["services"] * may_read
    for each in extensions():
        if each.menu and (not each.menu_rights or any(_has(who, *e) for e in each.menu_rights)):
            names.append(each.menu)
    for name in ("cluster", "sessions", "events", "audit", "access"):
        action = _EVERYWHERE.get(name)
        if who is None or (action in who.everywhere if action else may_read):
            names.append(name)
    return [*menu, *(MenuEntry(name, f"/{name}") for name in names)]


def _has(who: Principal | None, action: str, group: str, service: str) -> bool:
    if who is None or action in who.everywhere:
        return True
    if (reach := who.somewhere.get(action)) is None or not service:
        return reach is not None
    anywhere = Reach(each._replace(namespace="") for each in reach.patterns)
    return anywhere.matches(ServiceKey("", group, service))
