"""How a capability extends the console with its own texts, templates and pages.

This module imports page modules for the type checker only: they import `texts`, which calls
`extensions` at import time.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from functools import cache
from typing import TYPE_CHECKING, NamedTuple

from ssgovern import limits
from ssgovern.components import Component, with_component
from ssgovern.model import ServiceKey
from ssgovern.server.components import NodeComponents

if TYPE_CHECKING:
    from ssgovern.server.api.http.console.rendering import Renderer
    from ssgovern.server.api.http.console.site import Site


MENU_GROUPS = ("applications", "traffic", "monitoring", "platform", "security", "more")
"""The groups of the menu, in order. A group's label is the text `menu_NAME`."""
MENU_SECTIONS = {
    "what_happened": ("monitoring", ("telemetry_changes", "events", "audit")),
    "who_is_connected": ("platform", ("uses", "sessions", "clients")),
    "administration": ("platform", ("namespaces", "access", "cluster", "sites")),
}
"""The entries that stand for several pages: each with its group, and its tabs in order."""


class ServiceTab(NamedTuple):
    """A tab of a service's page. Its label is the text with the key `tab_NAME`."""

    name: str
    url: Callable[[ServiceKey], str]
    place: int
    """Orders the tabs. Instances has 0, and the built-in tabs have multiples of 10."""
    action: str = "read"
    """The tab is hidden from a user who has this right nowhere."""


class MenuEntry(NamedTuple):
    """A further entry of the menu. `name` is the key of its label, and the name of its icon."""

    name: str
    url: str
    count_url: str = ""
    """Answers `{"count": N, "url": URL}`. While N is not 0, the entry shows it and leads to URL."""
    group: str = ""
    """One of `MENU_GROUPS`. By default, it is the extension's `menu_group`."""
    right: str = "read"
    """The entry is shown to users who have this right somewhere."""


class ConsoleExtension(NamedTuple):
    """The additions of one capability to the console.

    The names of its text keys, templates and macros should start with the capability's name.
    """

    menu: str = ""
    """The key of the text for the capability's menu entry; empty if it has no pages.

    It is also the first path segment of the capability's URLs.
    """
    pages: Component[Callable[[Site], None]] = None
    """The function that adds the capability's pages and actions to the site."""
    texts: Mapping[str, tuple[str, str]] = {}
    """Texts by key, each a `Text` or a plain pair (English, Chinese).

    The text `done_WORD` is the audit phrase for entries whose action is WORD. Its placeholder
    `{name}` is the entry's target.
    """
    package: str = ""
    """The package that contains the capability's `templates` folder, and its `static` if any.

    Macros in the folder's `*_pieces.html` files can be rendered as page fragments.
    """
    template_globals: Component[Callable[[Renderer], Mapping[str, object]]] = None
    """The function that returns extra template globals."""
    form_bytes_max: int = limits.HTTP_BODY_BYTES_MAX
    """The size limit for forms that are submitted to the capability's pages."""
    service_link: Callable[[ServiceKey], str] | None = None
    """The older form of `service_tabs`: one last tab, with the text `<menu>_of_service`."""
    audit_routes: tuple[tuple[str, str, str], ...] = ()
    """The audit phrases of HTTP requests, as (method in lower case, path, WORD).

    The `{names}` in a path can be used in its word and its phrase. `{service}` includes the path's
    `{namespace}` and `{group}`, if it has them.
    """
    service_tabs: tuple[ServiceTab, ...] = ()
    """The capability's tabs on a service's page. The page behind a tab sets `Page.tab`."""
    menu_entries: tuple[MenuEntry, ...] = ()
    """Further entries."""
    only_tabs: Callable[[ServiceKey], tuple[str, ...]] = lambda _: ()
    """Returns the tabs that suit a callee that is no service, such as a database; else nothing."""
    menu_rights: tuple[tuple[str, str, str], ...] = ()
    """`menu` is shown to users who have one of these rights in some namespace; if empty, to all.

    Each is an action, a group and a service. Empty names stand for any.
    """
    menu_group: str = "more"
    """The group of `MENU_GROUPS` in which the capability's entries stand."""


@cache
def extensions() -> tuple[ConsoleExtension, ...]:
    """Return the console extensions of all capabilities."""
    return tuple(
        extension
        for _, extension in with_component(NodeComponents, lambda components: components.console)
    )


def form_bytes_max(raw_path: str) -> int:
    """Return the size limit for a form posted to this path."""
    for extension in extensions():
        if raw_path.startswith((f"/review/{extension.menu}/", f"/do/{extension.menu}/")):
            return extension.form_bytes_max
    return limits.HTTP_BODY_BYTES_MAX
