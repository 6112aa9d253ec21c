"""Cached queries for the configuration pages (see `QueryCache`)."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import TypeVar

from ssgovern import limits
from ssgovern.api.http.console.calls import ConsoleCall
from ssgovern.capabilities.configuration.http import followers, items
from ssgovern.capabilities.configuration.http.bodies import ConfigFollowers, ConfigItems
from ssgovern.errors import SsGovernError
from ssgovern.model import Reach, ServiceKey
from ssgovern.wire.pb import configuration_pb2 as pb

T = TypeVar("T")


def of_versions(key: ServiceKey) -> tuple[object, ...]:
    """Return the cache key of an item's version list. Invalidate it after changing the item."""
    return "config-versions", key


async def items_of(
    call: ConsoleCall, request: pb.ListConfigRequest, reach: Reach | None
) -> ConfigItems | SsGovernError:
    """Return a page of the items of a group."""

    async def ask() -> ConfigItems:
        return await items.page_of_items(call.queries.gateway, request, reach)

    return await call.queries.fetch(("config", request.SerializeToString(), reach), ask)


async def versions_of(call: ConsoleCall, key: ServiceKey) -> items.History | SsGovernError:
    """Return the metadata of an item's newest versions."""

    async def ask() -> items.History:
        return await items.versions_of(call.queries.gateway, key)

    return await call.queries.fetch(of_versions(key), ask)


async def followers_of(call: ConsoleCall, key: ServiceKey) -> ConfigFollowers | SsGovernError:
    """Return the programs that follow an item."""

    async def ask() -> ConfigFollowers:
        return await followers.followers_of(call.queries.gateway, key, limits.CONSOLE_PAGE)

    return await call.queries.fetch(("config-followers", key), ask)


async def version_of(
    call: ConsoleCall,
    key: ServiceKey,
    number: int,
    shown: Callable[[pb.ConfigVersion], T],
) -> T | SsGovernError:
    """Fetch a version, format it with `shown`, and cache the result.

    Versions are immutable, so the cached result never goes stale.
    """

    async def ask() -> T:
        return shown(await items.version_of(call.queries.gateway, key, number))

    return await call.queries.fetch(("config-version", key, number), ask, lasts=True)


async def difference_of(
    call: ConsoleCall,
    key: ServiceKey,
    old: int,
    new: int,
    shown: Callable[[str, str], Awaitable[T]],
) -> T | SsGovernError:
    """Return the difference between two versions of an item, and cache it.

    `shown` receives the old and the new text, and computes the result.
    """

    async def ask() -> T:
        texts = [
            items.text_of(await items.version_of(call.queries.gateway, key, each))
            for each in (old, new)
        ]
        return await shown(texts[0] or "", texts[1] or "")

    return await call.queries.fetch(("config-difference", key, old, new), ask, lasts=True)
