"""Lists the programs that follow an item, with the version that each one uses."""

from __future__ import annotations

from collections import Counter

from ssgovern import limits
from ssgovern.capabilities.configuration.http import bodies
from ssgovern.capabilities.configuration.http.items import item_of
from ssgovern.capabilities.configuration.items_for import ItemsFor
from ssgovern.model import ServiceKey
from ssgovern.server.api.http.answers import Answer
from ssgovern.server.api.http.context import ApiContext
from ssgovern.server.api.http.request import ApiRequest


async def followers(context: ApiContext, request: ApiRequest) -> Answer:
    """Return the followers of an item on all live nodes."""
    stored = ItemsFor.request(context, request.scope)
    return Answer(await followers_of(stored, item_of(request), limits.HTTP_PAGE_MAX))


async def followers_of(
    stored: ItemsFor, key: ServiceKey, listed_max: int
) -> bodies.ConfigFollowers:
    """Count an item's followers by version, and list up to `listed_max` of them.

    Followers that rejected a version are listed first, then those on the least common versions.
    """
    found = await stored.listeners(key, limits.HTTP_FORWARD_MS / 1000.0)
    counts = Counter(subscriber.version for subscriber in found.subscribers)
    ordered = sorted(
        found.subscribers,
        key=lambda subscriber: (
            not subscriber.rejection,
            counts[subscriber.version],
            subscriber.client_name,
            subscriber.address,
        ),
    )
    return bodies.ConfigFollowers(
        total=len(ordered),
        rejected_total=sum(1 for subscriber in ordered if subscriber.rejection),
        versions=[
            bodies.ConfigVersionUse(version=version or None, followers=count)
            for version, count in sorted(counts.items(), reverse=True)
        ],
        followers=[
            bodies.ConfigFollower(
                session_id=subscriber.session_id,
                client_name=subscriber.client_name,
                is_name_guessed=subscriber.is_name_guessed,
                address=subscriber.address,
                instance_id=subscriber.instance_id or None,
                version=subscriber.version or None,
                rejection=subscriber.rejection or None,
                warning=subscriber.warning or None,
                behind_ms=round(subscriber.behind_s * 1000.0),
            )
            for subscriber in ordered[:listed_max]
        ],
        unreachable_nodes=list(found.unanswered),
    )
