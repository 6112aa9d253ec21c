"""The list of clients. It does not update itself, because every node sorts its whole table."""

from __future__ import annotations

from functools import partial

from starlette.responses import Response

from ssgovern import limits
from ssgovern.capabilities.clients.listing import list_clients
from ssgovern.server.api.http.console.calls import ConsoleCall, table_query_of
from ssgovern.server.api.http.console.rendering import span
from ssgovern.server.api.http.console.site import Site


def add(site: Site) -> None:
    """Add the page to a console."""
    site.on("GET", "/clients", partial(_page, site))


async def _page(site: Site, call: ConsoleCall) -> Response:
    if site.access is not None:
        site.access.check_somewhere(call.who, "admin")
    listing = await list_clients(site.backend.cluster_client, limits.HTTP_FORWARD_MS / 1000.0)
    text = table_query_of(call).q.strip()
    groups = [each for each in listing.groups if each.matches(text)]
    shown = [(each, span(each.idle_ms)) for each in groups[: limits.CONSOLE_ROWS_MAX]]
    values = {"listing": listing, "shown": shown, "total": len(groups), "text": text}
    return site.whole(call, "clients", "clients", values)
