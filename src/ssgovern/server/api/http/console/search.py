"""The search box of every page: asks all sources, and lists the best hits of each kind.

Invariants: each source finds only what the caller may see; a source that fails is named, and does
not hide the others.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from functools import partial
from heapq import nsmallest
from unicodedata import normalize

from starlette.responses import Response

from ssgovern import limits
from ssgovern.errors import PermissionDeniedError, SsGovernError
from ssgovern.server.api.http.console.calls import ConsoleCall, is_granted
from ssgovern.server.api.http.console.menu import pages_of
from ssgovern.server.api.http.console.rendering import service_url
from ssgovern.server.api.http.console.site import SearchHit, SearchSource, Site, html, place_of
from ssgovern.server.api.http.console.texts import TEXTS

_SHOWN = 6
_CHARS_MAX = 200


def add(site: Site) -> None:
    """Add the search, with its sources for services and pages, to a console."""
    site.on("GET", "/search", partial(_search, site))
    site.inner_pages.append(("connect", "/connect", "read"))
    site.search_sources += [
        SearchSource("services", partial(_services, site)),
        SearchSource("menu", partial(_pages, site)),
    ]


async def _search(site: Site, call: ConsoleCall) -> Response:
    # A Chinese input method may type full-width letters.
    text = normalize("NFKC", call.query.get("q", "")[:_CHARS_MAX]).strip()[:_CHARS_MAX]
    if not text:
        return html("")
    call = call._replace(queries=call.queries.within(limits.CONSOLE_TIMEOUT_MS / 1000.0))
    await site.summary.collect(site.backend.runtime.wall_ms(), limits.CONSOLE_TIMEOUT_MS / 1000.0)
    async with asyncio.TaskGroup() as tasks:
        asked = [
            (source.heading, tasks.create_task(_ask(source, call, text)))
            for source in site.search_sources
        ]
    found: dict[str, list[SearchHit]] = {}
    faults: dict[str, str] = {}
    for heading, task in asked:
        if isinstance(hits := task.result(), SsGovernError):
            faults[heading] = call.renderer.fault(hits)
        elif hits:
            found.setdefault(heading, []).extend(hits)
    rank = partial(_rank, text.casefold())
    groups = [
        (heading, nsmallest(_SHOWN, hits, key=rank), len(hits) > _SHOWN)
        for heading, hits in found.items()
    ]
    groups.sort(key=lambda group: rank(group[1][0]))
    return html(call.renderer.piece("search_hits", groups, faults))


async def _ask(
    source: SearchSource, call: ConsoleCall, text: str
) -> Sequence[SearchHit] | SsGovernError:
    try:
        return await source.find(call, text)
    except PermissionDeniedError:
        return []
    except SsGovernError as error:
        return error


def _rank(wanted: str, hit: SearchHit) -> tuple[bool, bool, bool]:
    """Put the exact name first, then names that begin with the text, then those that contain it."""
    name = hit.name.casefold()
    return name != wanted, not name.startswith(wanted), wanted not in name


async def _services(site: Site, call: ConsoleCall, text: str) -> list[SearchHit]:
    reach = None if site.access is None else site.access.reach(call.who, "read")
    wanted = text.casefold()
    keys = (counts.key for counts in site.summary.within(reach).lines)
    found = (key for key in keys if wanted in key.service.casefold())
    shortest = nsmallest(limits.CONSOLE_PAGE, found, key=lambda key: len(key.service))
    return [SearchHit(key.service, service_url(key), place_of(key)) for key in shortest]


async def _pages(site: Site, call: ConsoleCall, text: str) -> list[SearchHit]:
    """Find pages by their names in any language, and by the words in the text `keywords_NAME`."""
    pages = [(entry.name, entry.url) for entry in pages_of(call.who)]
    pages += [(name, url) for name, url, action in site.inner_pages if is_granted(call, action)]
    wanted = text.casefold()
    return [
        SearchHit(call.renderer.say(name), url)
        for name, url in pages
        if wanted in " ".join(TEXTS[name]).casefold()
        or f" {wanted}" in " ".join(("", *TEXTS.get(f"keywords_{name}", ()))).casefold()
    ]
