"""Cached queries for the configuration pages (see `QueryCache`).

Invariant: all users share the cache, so each query checks the user's right before it looks there.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from typing import TypeVar

from ssgovern import limits
from ssgovern.capabilities.configuration.http import followers, items
from ssgovern.capabilities.configuration.http.bodies import ConfigFollowers
from ssgovern.capabilities.configuration.item import without_content
from ssgovern.capabilities.configuration.items_for import ItemsFor
from ssgovern.capabilities.configuration.review.warnings import may_warn
from ssgovern.errors import SsGovernError
from ssgovern.model import Reach, ServiceKey
from ssgovern.sdk.configuration.review import incomplete
from ssgovern.sdk.configuration.values import ChangeWarning
from ssgovern.server.api.http.console.calls import ConsoleCall
from ssgovern.server.api.http.console.site import Site
from ssgovern.wire.pb import configuration_pb2 as pb

T = TypeVar("T")


def _of_versions(key: ServiceKey) -> tuple[object, ...]:
    """Return the cache key of an item's version list."""
    return "config-versions", key


def _of_proposals(namespace: str, group: str, reach: Reach | None = None) -> tuple[object, ...]:
    """Return the cache key of a group's proposals."""
    return "config-proposals", namespace, group, reach


def forget_item(call: ConsoleCall, key: ServiceKey) -> None:
    """Invalidate what a change of an item, or a decision on it, makes stale."""
    for cache_key in _of_versions(key), _of_proposals(*key[:2]), ("config-item-proposals", key):
        call.queries.forget(cache_key)


async def waiting_in(
    call: ConsoleCall, stored: ItemsFor, namespace: str, group: str
) -> list[pb.ConfigProposal]:
    """Return a group's pending proposals, or none on error (the page shows errors elsewhere)."""
    cache_key = _of_proposals(namespace, group, stored.reach(namespace))
    wanted = pb.ConfigProposalsRequest(namespace=namespace, group=group)
    found = await call.queries.fetch(cache_key, partial(stored.proposals, wanted))
    return [] if isinstance(found, SsGovernError) else found


class ItemQueries:
    """The queries about one item. The constructor raises unless the user may read it."""

    def __init__(self, site: Site, call: ConsoleCall, key: ServiceKey) -> None:
        stored = ItemsFor.request(site, call.scope)
        stored.check_read(key)
        self.key = key
        self._call = call
        self._fetch = call.queries.fetch
        self._own, self._shared = stored, stored.unrestricted()

    async def warnings(self, newest: pb.ConfigVersion) -> Sequence[ChangeWarning]:
        """Return the review of the newest version. Each user has their own."""
        if not may_warn(self.key, newest):
            return ()
        ask = partial(self._own.warnings, self.key, pb.ConfigVersion(version=newest.version))
        user = self._call.who and self._call.who.credential
        warnings = await self._call.queries.briefly(("review", self.key, newest.version, user), ask)
        return [incomplete(warnings.message)] if isinstance(warnings, SsGovernError) else warnings

    async def versions(self) -> items.History | SsGovernError:
        """Return the metadata of the newest versions."""
        ask = partial(items.versions_of, self._shared, self.key)
        return await self._fetch(_of_versions(self.key), ask)

    async def followers(self) -> ConfigFollowers | SsGovernError:
        """Return the programs that follow the item."""
        ask = partial(followers.followers_of, self._shared, self.key, limits.HTTP_PAGE_MAX)
        return await self._fetch(("config-followers", self.key), ask)

    async def proposals(self) -> list[pb.ConfigProposal]:
        """Return the item's pending and closed proposals, or none on error."""
        namespace, group, name = self.key
        wanted = pb.ConfigProposalsRequest(namespace=namespace, group=group, name=name)
        wanted.closed = wanted.ALL
        ask = partial(self._shared.proposals, wanted)
        found = await self._fetch(("config-item-proposals", self.key), ask)
        return [] if isinstance(found, SsGovernError) else found

    async def version(
        self, number: int, shown: Callable[[pb.ConfigVersion], T]
    ) -> T | SsGovernError:
        """Fetch a version, format it with `shown`, and cache the result.

        A content never changes. Ask `versions` first whether it has become secret or was purged.
        """

        async def ask() -> T:
            return shown(await self._shared.version(self.key, number))

        return await self._fetch(("config-version", self.key, number), ask, lasts=True)

    async def details(self, number: int) -> pb.ConfigVersion | SsGovernError:
        """Return a version without its content."""

        async def ask() -> pb.ConfigVersion:
            return without_content(await self._shared.version(self.key, number))

        return await self._fetch(("config-details", self.key, number), ask)

    async def difference(
        self, old: int, new: int, shown: Callable[[bytes, bytes], Awaitable[T]]
    ) -> T | SsGovernError:
        """Return the difference of two versions, which `shown` computes from their contents."""

        async def ask() -> T:
            versions = [await self._shared.version(self.key, number) for number in (old, new)]
            return await shown(*(version.content for version in versions))

        return await self._fetch(("config-difference", self.key, old, new), ask, lasts=True)

    async def proposed_difference(
        self,
        proposal: pb.ConfigProposal,
        shown: Callable[[pb.ConfigVersion, pb.ConfigVersion], Awaitable[T]],
    ) -> T | SsGovernError | None:
        """Like `difference`, for a proposal's base and itself; None if either is secret."""
        number = proposal.version.proposal
        if proposal.version.secret:
            # The cache may hold a difference from before the item became secret.
            return None

        async def ask() -> T | None:
            wanted = (await self._shared.proposal(self.key, number, closed=True)).version
            before = pb.ConfigVersion()
            if proposal.base:
                before = await self._shared.version(self.key, proposal.base)
            return None if before.secret or wanted.secret else await shown(before, wanted)

        cache_key = "config-proposal", self.key, number, self._call.renderer.language
        return await self._fetch(cache_key, ask, lasts=True)
