"""The routing table for pages and actions, shared by the console and capabilities."""

from __future__ import annotations

import json
from collections.abc import Awaitable, Callable, Mapping, Sequence
from typing import Literal, NamedTuple

from markupsafe import Markup
from starlette.responses import Response

from ssgovern import limits
from ssgovern.model import DEFAULT_GROUP, ServiceKey
from ssgovern.server.api.http.backend import Backend
from ssgovern.server.api.http.console.calls import ConsoleCall, key_of
from ssgovern.server.api.http.console.namespace_labels import namespace_label
from ssgovern.server.api.http.console.namespaces import Namespaces
from ssgovern.server.api.http.console.rendering import View
from ssgovern.server.api.http.console.summary import ClusterSummary
from ssgovern.server.api.http.console.views import UNSTEERED, ServiceFlag, Steered
from ssgovern.server.api.http.port.routing import Routes
from ssgovern.server.api.http.request import actor_of
from ssgovern.server.service.access import Access
from ssgovern.server.service.guards import Actor
from ssgovern.transport.worker_queue import WorkerQueue

Handler = Callable[[ConsoleCall], Awaitable[Response]]
"""Handles any request other than a live page: a form, a fragment or an action."""


_REASONS_MAX = 3


async def _unsteered(_call: ConsoleCall, _key: ServiceKey) -> Steered:
    return UNSTEERED


async def _no_warnings(_call: ConsoleCall) -> Mapping[str, str]:
    return {}


def _nothing(_call: ConsoleCall) -> dict[str, object]:
    return {}


class Page(NamedTuple):
    """A console page that updates itself.

    `make` builds its view, and `also` returns extra values for its template.
    """

    template: str
    make: Callable[[ConsoleCall], Awaitable[View]]
    also: Callable[[ConsoleCall], dict[str, object]] = _nothing
    menu: str = ""
    """The menu entry to highlight; defaults to the template's name."""
    wait_ms: int = limits.CONSOLE_RENDER_WAIT_MS
    """How long loading the page waits for a query. Slower results come as live updates."""
    tab: str = ""
    """The name of the `ServiceTab` that this page is, if any."""
    service: Callable[[ConsoleCall], ServiceKey | None] = key_of
    """Returns the service whose tab is asked for; None shows the page without header and tabs."""
    namespaces: Literal["", "one", "any"] = ""
    """Whether the page follows the chosen namespace, and if so, whether it can show all of them.

    It then finds the choice in the parameter `ns`, which is absent for all namespaces.
    """


class ServicePanel(NamedTuple):
    """A live part of a service's page. It is shown to users who may read the service.

    `render` returns the panel's HTML, which is empty if there is nothing to show. It must show its
    own errors: one that it raises fails the whole page.
    """

    render: Callable[[ConsoleCall, ServiceKey], Awaitable[Markup]]
    tab: str = ""
    """The tab at whose end the panel stands. Without one, it stands above all tabs."""
    replaces: tuple[str, ...] = ()
    """The ids of the page's own pieces that are left empty while the panel shows something."""


class OverviewPart(NamedTuple):
    """A capability's part of the first page, and its reasons why not all is well."""

    html: Markup = Markup()
    bad: Sequence[str] = ()
    notes: Sequence[str] = ()


class ItemRollout(NamedTuple):
    """Lets the editor of configuration start a rollout."""

    label: str
    """The label of an audience that no program is in. The version waits there as a trial."""
    start: Callable[[ConsoleCall, ServiceKey, str], Awaitable[Response]]
    """Starts a service's rollout of an item's trial."""


class SearchHit(NamedTuple):
    """One result of the search box."""

    name: str
    url: str
    place: str = ""
    """Tells results of the same name apart, as a namespace does."""


class SearchSource(NamedTuple):
    """Finds one kind of thing for the search box, among what the caller may see.

    `heading` is the key of a text. If `find` raises anything but a denial, the box shows why.
    """

    heading: str
    find: Callable[[ConsoleCall, str], Awaitable[Sequence[SearchHit]]]


def place_of(key: ServiceKey) -> str:
    """Return the `place` of a search hit, without the default group."""
    label = namespace_label(key.namespace)
    return label if key.group == DEFAULT_GROUP else f"{label} / {key.group}"


def reasons(found: Sequence[tuple[str, str]]) -> list[str]:
    """Return the first few (sentence, URL) pairs as links for an `OverviewPart`."""
    links: list[str] = [
        Markup('<a href="{1}">{0}</a>').format(*link) for link in found[:_REASONS_MAX]
    ]
    if more := found[_REASONS_MAX:]:
        links[-1] += f" +{len(more)}"
    return links


class Site:
    """All routes of a console. If `access` is None (tests only), everything is allowed."""

    def __init__(
        self,
        backend: Backend,
        access: Access | None,
        summary: ClusterSummary,
        whole: Callable[[ConsoleCall, str, str, dict[str, object]], Response],
    ) -> None:
        self.backend = backend
        self.access = access
        self.summary = summary
        self.namespaces = Namespaces(summary)
        self.whole = whole
        """Renders a static page from a template, a menu entry and template values."""
        self.pages: Routes[Page] = Routes()
        self.handlers: Routes[Handler] = Routes()
        self.service_panels: dict[str, ServicePanel] = {}
        """The panels that capabilities add to a service's page, by their element ids."""
        self.overview_parts: dict[str, Callable[[ConsoleCall], Awaitable[OverviewPart]]] = {}
        """The functions that build the live parts of the first page, by their element ids."""
        self.overview_assets: list[str] = []
        """The stylesheets and scripts that those parts need."""
        self.search_sources: list[SearchSource] = []
        self.inner_pages: list[tuple[str, str, str]] = []
        """Pages that the search box finds besides the menu's, as (text key, URL, right)."""
        self.service_flags: list[Callable[[ConsoleCall], Awaitable[Sequence[ServiceFlag]]]] = []
        """The functions that find services that need attention. They must not raise."""
        self.steered: Callable[[ConsoleCall, ServiceKey], Awaitable[Steered]] = _unsteered
        """Finds the instances on which a rollout would undo a change. It must not raise."""
        self.inbox_sources: list[Callable[[ConsoleCall], Awaitable[Sequence[SearchHit]]]] = []
        """Find what awaits the caller's approval, besides proposals. They must not raise."""
        self.user_warnings: Callable[[ConsoleCall], Awaitable[Mapping[str, str]]] = _no_warnings
        """Finds what each user would leave behind if removed, as a sentence. It must not raise."""
        self.proposal_editor: Callable[[ServiceKey, int], str] = lambda _item, _number: ""
        """Returns the URL of a better editor than that of items for a closed proposal, or ""."""
        self.item_rollout: ItemRollout | None = None
        self.worker_queue = WorkerQueue(backend.runtime)
        """Keeps long computations, such as diffs, off the event loop."""

    def page(self, path: str, page: Page) -> None:
        """Add a live page."""
        self.pages.add("GET", path, page)

    def allows(self, call: ConsoleCall, action: str, key: ServiceKey) -> bool:
        """Whether the caller has a right to a service."""
        return self.access is None or self.access.allows(call.who, action, key)

    def actor(self, call: ConsoleCall) -> Actor:
        """Return the caller, for a guard."""
        return actor_of(self.access, call.scope)

    def on(self, method: str, path: str, handler: Handler) -> None:
        """Add a form, fragment or action. Actions post to `/do/…`, previews to `/review/…`."""
        self.handlers.add(method, path, handler)


def html(text: str, status: int = 200) -> Response:
    """Return an HTML response."""
    return Response(text, status, media_type="text/html")


def action_response(
    sentence: str, secret: str = "", *, failed: bool = False, warns: bool = False
) -> Response:
    """Return an action's result as JSON. The page shows `secret` once.

    With `warns`, the action is done, but its effect is not confirmed everywhere.
    """
    body: dict[str, object] = {"told": sentence}
    if secret:
        body["secret"] = secret
    if failed or warns:
        body["failed"] = True
    if warns and not failed:
        body["warns"] = True
    return Response(json.dumps(body), media_type="application/json")
