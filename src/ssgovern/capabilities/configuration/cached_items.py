"""Serves single items from a node's cache to the clients of other registries.

Reads continue while an item's primary is down. Long and secret contents are not in the cache: they
are read from the node's own shard, or from the primary if the node lacks them.

Invariants: the caller's right is checked for every item that it opens. A client in a trial's
audience gets the trial version. If a stored item and a derived (computed) item have the same name,
the stored one is served.
"""

from __future__ import annotations

import asyncio
import hashlib
from collections.abc import Callable

from ssgovern.capabilities.configuration.items_for import READ, ItemsFor
from ssgovern.capability import Capability
from ssgovern.components import with_component
from ssgovern.model import ServiceKey
from ssgovern.sdk.configuration.audience import AudienceIdentity, is_in
from ssgovern.sdk.configuration.documents import version_from_wire, versions_in
from ssgovern.sdk.configuration.values import ConfigVersion
from ssgovern.server.api.foreign.callers import Caller
from ssgovern.server.api.foreign.context import ProtocolContext
from ssgovern.server.api.foreign.derived import (
    DerivedItem,
    DerivedItems,
    DerivedListing,
    ItemsWithReaders,
    ListedItems,
)
from ssgovern.server.api.foreign.port_topics import CachedTopic
from ssgovern.wire.pb import configuration_pb2 as pb


class CachedItem:
    """One subscribed item. It stays subscribed while its topic has observers."""

    def __init__(
        self, key: ServiceKey, topic: CachedTopic[pb.ConfigVersion], derived: DerivedItem | None
    ) -> None:
        self.key = key
        self.topic = topic
        """Its observers are also called when the derived item changes."""
        self.derived = derived
        """The item that another capability computes under this name."""
        self.rendered = topic.copy_of(key).rendered
        """A cache that is cleared whenever the stored item changes."""
        self.fetching = asyncio.Lock()
        """For a protocol that fetches a long content once, to put its digest into `rendered`."""

    @property
    def has_trial(self) -> bool:
        """Whether only some clients use one of its versions."""
        return any(version.audience is not None for version in self._versions())

    def _versions(self) -> list[ConfigVersion]:
        versions: list[ConfigVersion] | None = self.rendered.get(ConfigVersion)
        if versions is None:
            found = versions_in(self.topic.copy_of(self.key).documents)
            versions = self.rendered[ConfigVersion] = [version for _, version in found]
        return versions

    def version_for(self, identity: AudienceIdentity) -> ConfigVersion | None:
        """Return the stored version that a client uses, or None if there is none."""
        present = None
        for version in self._versions():
            if version.audience is None:
                present = version
            elif is_in(version.audience, identity, self.key.service):
                return version
        return present


class CachedItems:
    """The items that one protocol's clients read. Methods raise `SsGovernError`s."""

    def __init__(self, context: ProtocolContext) -> None:
        self._context = context
        self._items: dict[ServiceKey, CachedItem] = {}
        self._derived: list[DerivedItems] = [
            derived_items(context)
            for _, derived_items in with_component(
                Capability, lambda capability: capability.derived_items
            )
        ]

    async def open(self, caller: Caller, key: ServiceKey) -> CachedItem:
        """Subscribe to an item without waiting for it, so that many can load at once."""
        self._context.access.check(caller.principal, READ, *key)
        topic = await self._context.item_cache.open(key)
        item = self._items.get(key)
        if item is None:

            def on_derived_change() -> None:
                topic.changed_at = self._context.item_cache.clock.tick()
                topic.notify()

            offers = (derived.open(key, on_derived_change) for derived in self._derived)
            item = self._items[key] = CachedItem(key, topic, next(filter(None, offers), None))
            topic.on_dropped.append(lambda: self._drop(key))
        return item

    def reader_of(self, key: ServiceKey) -> str | None:
        """Return the application that reads a derived item, as `ItemsWithReaders` does."""
        names = (
            derived.reader_of(key)
            for derived in self._derived
            if isinstance(derived, ItemsWithReaders)
        )
        return next((name for name in names if name is not None), None)

    def open_listing(
        self, namespace: str, group: str, on_change: Callable[[], None]
    ) -> DerivedListing | None:
        """Follow a group's derived items, as `ListedItems` does. This checks no rights."""
        listed = (derived for derived in self._derived if isinstance(derived, ListedItems))
        offers = (source.open_listing(namespace, group, on_change) for source in listed)
        return next(filter(None, offers), None)

    async def stored(self, item: CachedItem, identity: AudienceIdentity) -> ConfigVersion | None:
        """Like `CachedItem.version_for`, once the item has loaded and has this node's writes."""
        await self._context.item_cache.ready(item.topic)
        return item.version_for(identity)

    async def read(
        self, caller: Caller, key: ServiceKey, identity: AudienceIdentity
    ) -> ConfigVersion | None:
        """Return the version that a client uses, with its content; None if there is none."""
        item = await self.open(caller, key)
        version = await self.stored(item, identity) or await _derived_version(item)
        if version is not None and _is_elsewhere(version):
            items = ItemsFor.client(self._context, caller)
            return version_from_wire(await items.whole(key, version.version, version.revision))
        return version

    def peek(
        self, caller: Caller, key: ServiceKey, identity: AudienceIdentity
    ) -> tuple[CachedItem, ConfigVersion] | None:
        """Return an item and the result of `read`; None unless the cache has that content."""
        self._context.access.check(caller.principal, READ, *key)
        item = self._items.get(key)
        if item is None or self._context.item_cache.followed(key) is None:
            return None
        version = item.version_for(identity)
        return None if version is None or _is_elsewhere(version) else (item, version)

    def _drop(self, key: ServiceKey) -> None:
        if (derived := self._items.pop(key).derived) is not None:
            derived.close()


def _is_elsewhere(version: ConfigVersion) -> bool:
    return version.content is None or version.secret


async def _derived_version(item: CachedItem) -> ConfigVersion | None:
    """Return a derived item's content as a version. It has no history, and so no number."""
    derived = None if item.derived is None else await item.derived.read()
    if derived is None:
        return None
    return ConfigVersion(
        version=0,
        type=derived.type,
        content=derived.content,
        size_bytes=len(derived.content),
        checksum=hashlib.sha256(derived.content).hexdigest(),
        published_at_ms=derived.changed_at_ms,
        author="",
        comment="",
        description="",
        labels={},
        deleted=False,
        restores=0,
        revision=0,
    )
