"""Finds out which of the items that a Nacos client listens to have changed.

It compares the client's MD5s with the node's copies, for both the HTTP and the gRPC port.
Invariant: an item that the client may not read, or that does not fit, never counts as changed, so
the client can still follow its other items.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping

from ssgovern.capabilities.configuration.cached_items import CachedItem
from ssgovern.errors import LimitExceededError, PermissionDeniedError, SsGovernError
from ssgovern.protocols.nacos.followers import ListeningClient
from ssgovern.protocols.nacos.items import NacosItems
from ssgovern.protocols.nacos.names import SpelledKey
from ssgovern.server.api.foreign.callers import Caller
from ssgovern.server.api.topics.cache import CacheFullError


async def open_readable(
    items: NacosItems,
    caller: Caller,
    client: ListeningClient,
    known: Mapping[SpelledKey, str],
    listen: Callable[[SpelledKey, CachedItem], None],
) -> SsGovernError | None:
    """Open the copy of each item that the caller may read, and pass it to `listen`.

    If an item exceeds the node's or the connection's limit, return that error after the others.
    Raises PermissionDeniedError if the caller may read none of the items.
    """
    denied: list[PermissionDeniedError] = []
    excess: SsGovernError | None = None
    for item in known:
        try:
            listen(item, await items.cached.open(caller, item.key))
            items.refused.remove(client, item.key)
        except PermissionDeniedError as error:
            items.on_refused(client, item.key, error)
            denied.append(error)
        except (CacheFullError, LimitExceededError) as error:
            excess = error
    if denied and len(denied) == len(known):
        raise denied[0]
    return excess


async def changed_items(
    items: NacosItems,
    caller: Caller,
    client: ListeningClient,
    known: Mapping[SpelledKey, str],
    opened: Mapping[SpelledKey, CachedItem],
) -> list[SpelledKey]:
    """Return the opened items whose MD5 differs from the one that the client knows."""
    changed = []
    for item, copy in opened.items():
        identity = items.followers.identity_for(client, item.key)
        version = await items.cached.stored(copy, identity)
        try:
            if await items.md5(caller, copy, identity) != known[item]:
                changed.append(item)
            else:
                items.followers.on_received(client, item.key, version)
        except PermissionDeniedError, CacheFullError:
            # Skip a secret item that the client may not read. The client gets this error when it
            # tries to read the item. The same holds for a derived item whose sources do not fit.
            continue
    return changed
