"""Finds rule documents for the console's search box, by their titles and by their texts."""

from __future__ import annotations

from ssgovern import limits
from ssgovern.capabilities.configuration.console.searches import find_restricted
from ssgovern.capabilities.configuration.item import CONFIG
from ssgovern.capabilities.configuration.items_for import READ, ItemsFor
from ssgovern.capabilities.rules.console.routes import rules_url
from ssgovern.errors import SsGovernError
from ssgovern.model import Reach
from ssgovern.model.topics import topic_of
from ssgovern.sdk.rules.language.items import MARK, DocumentName
from ssgovern.server.api.http.console.calls import ConsoleCall
from ssgovern.server.api.http.console.site import SearchHit, Site, place_of
from ssgovern.wire.codec import key_from_wire, reach_to_wire
from ssgovern.wire.pb import configuration_pb2 as pb

_LINE_CHARS_MAX = 60


async def search_hits(site: Site, call: ConsoleCall, text: str) -> list[SearchHit]:
    """Return the documents whose title, such as `orders.limit`, or whose text matches."""
    stored, who, reach = ItemsFor.request(site, call.scope), call.who, None
    if who is not None and READ not in who.everywhere:
        # The right to read a service implies the right to read its rules.
        reaches = [rights[READ] for rights in (who.somewhere, who.implied) if READ in rights]
        if not reaches:
            return []
        reach = Reach(
            topic_of(CONFIG, pattern) for granted in reaches for pattern in granted.patterns
        )
    service, _, kind = text.partition(".")
    hits: dict[tuple[str, str, str], SearchHit] = {}
    for name, search in ((f"{service}*{MARK}{kind}", ""), (MARK, text)):
        request = pb.FindConfigRequest(
            name=name, search=search, reach=reach_to_wire(reach), page_size=limits.CONSOLE_PAGE
        )
        found = await find_restricted(call, stored, request)
        if isinstance(found, SsGovernError):
            raise found
        for item in found.items:
            key = key_from_wire(item.item)
            if (document := DocumentName.from_item(key.service)) and stored.allows(READ, key):
                line = item.found_text.strip()[:_LINE_CHARS_MAX]
                url = rules_url(key._replace(service=document.service))
                place = f"{line} · {place_of(key)}" if line else place_of(key)
                hits.setdefault(key, SearchHit(document.title, url, place))
    return list(hits.values())
