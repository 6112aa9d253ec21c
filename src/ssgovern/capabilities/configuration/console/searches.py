"""Cached queries across namespaces and groups: counts, and pages of a search.

Invariant: users share a result only if their rights restrict its request in the same way.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Mapping, Sequence
from difflib import get_close_matches
from functools import partial
from typing import NamedTuple

from ssgovern import limits
from ssgovern.capabilities.configuration.console.template_globals import config_url
from ssgovern.capabilities.configuration.content.layouts import NACOS_GROUP, PUBLIC
from ssgovern.capabilities.configuration.items_for import READ, ItemsFor
from ssgovern.capabilities.configuration.validating.formats import claim_on
from ssgovern.errors import SsGovernError
from ssgovern.model import ServiceKey
from ssgovern.sdk.client.admin.pages import merge_pages
from ssgovern.server.api.http.console.calls import ConsoleCall, is_granted
from ssgovern.server.api.http.console.site import SearchHit, Site, place_of
from ssgovern.server.service.placement import ALL_SHARDS, mask_to_wire
from ssgovern.wire.codec import key_from_wire, key_to_wire
from ssgovern.wire.pb import configuration_pb2 as pb

_SCAN_FRESH_S = 2.0
"""How long a result that reads all items is reused."""


class Survey(NamedTuple):
    """All that a caller may read: items by namespace and group, and pending proposals."""

    counts: Mapping[tuple[str, str], int]
    waiting: Sequence[pb.ConfigProposal]


class Found(NamedTuple):
    """A page of items."""

    items: Sequence[pb.ConfigItem]
    left_out: Sequence[pb.ConfigItem]
    """The items whose content could not be searched."""
    end: ServiceKey | None
    """The item after which the next page begins, if there is one."""


async def survey_of(site: Site, call: ConsoleCall) -> Survey | SsGovernError:
    """Count the caller's items in the whole cluster."""
    if not is_granted(call, READ):
        return Survey({}, [])
    stored, request = ItemsFor.request(site, call.scope), pb.CountConfigRequest()
    stored.restrict(request)
    ask = partial(_survey, stored.unrestricted(), request)
    return await call.queries.fetch(_of_survey(stored), ask, fresh_s=_SCAN_FRESH_S)


def forget_survey(call: ConsoleCall, stored: ItemsFor) -> None:
    """Invalidate the caller's counts, so that the next page shows the caller's own change."""
    if is_granted(call, READ):
        call.queries.forget(_of_survey(stored))


def _of_survey(stored: ItemsFor) -> tuple[object, ...]:
    return "config-survey", stored.reach("")


async def _survey(stored: ItemsFor, request: pb.CountConfigRequest) -> Survey:
    counts = Counter[tuple[str, str]]()
    waiting: list[pb.ConfigProposal] = []
    counted = 0
    while counted != ALL_SHARDS:
        request.counted = mask_to_wire(counted)
        for page in await stored.pages("count", request, pb.CountConfigResponse):
            counted |= int.from_bytes(page.counted, "little")
            counts.update({(group.namespace, group.group): group.items for group in page.groups})
            waiting += page.proposals
    waiting.sort(key=lambda proposal: (key_from_wire(proposal.item), proposal.version.proposal))
    return Survey(dict(sorted(counts.items())), waiting)


async def items_by_namespace(site: Site, call: ConsoleCall) -> dict[str, int]:
    """Return the counts for the console's picker; none while the nodes do not answer."""
    survey = await survey_of(site, call)
    counts = Counter[str]()
    if isinstance(survey, Survey):
        for (namespace, _), count in survey.counts.items():
            counts[namespace] += count
    return counts


async def notices_on(site: Site, call: ConsoleCall, keys: Collection[ServiceKey]) -> list[str]:
    """Return warnings about the destinations of items: a new namespace, or Nacos's names."""
    known, say = await site.namespaces.listed(call), call.renderer.say
    notices = [
        say("config_new_namespace", ns=namespace)
        + "".join(say("config_meant", ns=match) for match in get_close_matches(namespace, known, 1))
        for namespace in sorted({key.namespace for key in keys}.difference(known))
    ]
    if any(key.namespace == PUBLIC for key in keys):
        notices.append(say("config_nacos_public"))
    if any(key.group == NACOS_GROUP for key in keys):
        notices.append(say("config_nacos_group"))
    return notices


async def find(
    call: ConsoleCall, stored: ItemsFor, request: pb.FindConfigRequest
) -> Found | SsGovernError:
    """Return a page of a search. It is short only at the end, or after a very long scan."""
    stored.restrict(request)
    return await find_restricted(call, stored, request)


async def find_restricted(
    call: ConsoleCall, stored: ItemsFor, request: pb.FindConfigRequest
) -> Found | SsGovernError:
    """Like `find`, for a request whose `reach` already holds the caller's rights."""
    fetch = partial(call.queries.fetch, ("config-find", request.SerializeToString()))
    ask = partial(_find, stored.unrestricted(), request)
    return await (fetch(ask, fresh_s=_SCAN_FRESH_S) if request.search else fetch(ask))


async def search_hits(site: Site, call: ConsoleCall, text: str) -> list[SearchHit]:
    """Find items by name for the search box. Those of other capabilities have their own pages."""
    request = pb.FindConfigRequest(name=text, page_size=limits.CONSOLE_PAGE)
    found = await find(call, ItemsFor.request(site, call.scope), request)
    if isinstance(found, SsGovernError):
        raise found
    keys = (key_from_wire(item.item) for item in found.items if not claim_on(item.item.service))
    return [SearchHit(key.service, config_url(key), place_of(key)) for key in keys]


async def _find(stored: ItemsFor, request: pb.FindConfigRequest) -> Found:
    items: list[pb.ConfigItem] = []
    left_out: list[pb.ConfigItem] = []
    size, end = request.page_size, None
    for _ in range(limits.HTTP_SCAN_PAGES_MAX):
        # One more than fits shows whether a next page exists.
        request.page_size = size + 1 - len(items)
        pages = await stored.pages("find", request, pb.FindConfigResponse)
        ends = [
            key_from_wire(response.looked_at)
            for response in pages
            if response.HasField("looked_at")
        ]
        end = min(ends, default=None)
        items += _up_to(end, [item for page in pages for item in page.items])
        left_out += [item for page in pages for item in _up_to(end, page.left_out)]
        if len(items) > size:
            end = key_from_wire(items[size - 1].item)
        if end is None or len(items) > size:
            break
        request.after.CopyFrom(key_to_wire(end))
    return Found(items[:size], _up_to(end, left_out), end)


def _up_to(end: ServiceKey | None, lines: Sequence[pb.ConfigItem]) -> list[pb.ConfigItem]:
    kept = (item for item in lines if end is None or key_from_wire(item.item) <= end)
    return sorted(kept, key=lambda item: key_from_wire(item.item))


async def list_by_prefix(
    call: ConsoleCall, stored: ItemsFor, request: pb.ListConfigRequest
) -> Found | SsGovernError:
    """Return a page of the items of one group."""

    async def ask() -> Found:
        pages = await stored.unrestricted().pages("list", request, pb.ListConfigResponse)
        items, end = merge_pages(
            (item for page in pages for item in page.items),
            (page.next_page_token for page in pages if page.next_page_token),
            lambda item: item.item.service,
            request.page_size,
        )
        return Found(items, [], ServiceKey(request.namespace, request.group, end) if end else None)

    stored.restrict(request)
    return await call.queries.fetch(("config", request.SerializeToString()), ask)
