"""The list of clients, and the search for their uses.

They do not update themselves, because every node goes through all its clients.
"""

from __future__ import annotations

from starlette.responses import Response

from ssgovern import limits
from ssgovern.capabilities.clients.client_search import UseSearch
from ssgovern.capabilities.clients.listing import list_clients
from ssgovern.server.api.http.console.calls import ConsoleCall, table_query_of
from ssgovern.server.api.http.console.rendering import part, span
from ssgovern.server.api.http.console.site import SearchHit, Site

_SEARCHED_CHARS_MIN = 3
"""A shorter text matches most applications, and the box asks at every key."""


async def listing(site: Site, call: ConsoleCall) -> Response:
    """Show the clients of the other protocols' ports."""
    if site.access is not None:
        site.access.check_somewhere(call.who, "admin")
    found = await list_clients(site.backend.cluster_client, limits.HTTP_FORWARD_MS / 1000.0)
    text = table_query_of(call).q.strip()
    groups = [group for group in found.groups if group.matches(text)]
    shown = [(group, span(group.idle_ms)) for group in groups[: limits.CONSOLE_ROWS_MAX]]
    values = {"listing": found, "shown": shown, "total": len(groups), "text": text}
    return site.whole(call, "clients", "clients", values)


async def search_for(site: Site, call: ConsoleCall) -> UseSearch:
    """Return a search with the user's rights."""
    session = await site.backend.cluster_client.session()
    credential = "" if call.who is None else call.who.credential
    return UseSearch(session, limits.CONSOLE_TIMEOUT_MS / 1000.0, credential)


async def uses(site: Site, call: ConsoleCall) -> Response:
    """Show what an address or an application uses."""
    text = table_query_of(call).q.strip()
    found = await (await search_for(site, call)).by_text(text) if text else None
    most = limits.CONSOLE_ROWS_MAX
    return site.whole(call, "uses", "uses", {"found": found, "text": text, "most": most})


async def hits(site: Site, call: ConsoleCall, text: str) -> list[SearchHit]:
    """Find addresses and applications for the search box."""
    if len(text) < _SEARCHED_CHARS_MIN:
        return []
    names = sorted(await (await search_for(site, call)).applications(text))
    if matching := [name for name in names if text.casefold() in name.casefold()]:
        return [SearchHit(name, f"/uses?q={part(name)}") for name in matching]
    return [SearchHit(text, f"/uses?q={part(text)}", " ".join(names[:3]))] if names else []
