"""The entries of the node's cache that serve its polling programs (ADR 99).

It creates them, and answers waits and listings for their subscribers. Callers check access rights.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Collection, Coroutine

from ssgovern import limits
from ssgovern.capabilities.configuration.item import CONFIG
from ssgovern.capabilities.polling.freshness import Freshness
from ssgovern.capabilities.polling.items.shared_item import SharedItem
from ssgovern.capabilities.polling.services.shared_service import (
    NO_TRIALS,
    SharedService,
    Trials,
    service_of,
)
from ssgovern.capabilities.polling.shared_copy import CopyContext, SharedCopy
from ssgovern.capabilities.polling.subscriber import PollingSubscriber
from ssgovern.errors import ShuttingDownError, UnavailableError
from ssgovern.model import LogPosition, ServiceKey
from ssgovern.model.topics import split_group
from ssgovern.sdk.client.capability import in_namespace
from ssgovern.sdk.configuration.values import ConfigVersion
from ssgovern.sdk.rules.language.model import EVERY_SERVICE
from ssgovern.server.api.cluster_client import ClusterClient
from ssgovern.server.api.topics.cache import CacheTable, TopicCache
from ssgovern.server.service.registry import RegistryService

_UNUSED_S = 60.0
"""Longer than a program's restart, and than the pause between its reads of report settings."""

type _ServiceId = tuple[ServiceKey, Trials]


class PolledTopics:
    """The services and items that one node's programs follow. Call `open` before adding some."""

    def __init__(
        self,
        cache: TopicCache,
        registry: RegistryService,
        cluster: ClusterClient,
        start: Callable[[Coroutine[None, None, None]], asyncio.Task[None]],
    ) -> None:
        self.has_unclaimed = registry.has_unclaimed
        self.everyone: dict[PollingSubscriber, None] = {}
        self.freshness = Freshness(cluster)
        self._cache = cache
        self._start = start
        self._services: CacheTable[_ServiceId, SharedService]
        self._services = cache.add_table("services", _UNUSED_S)
        self._items: CacheTable[ServiceKey, SharedItem] = cache.add_table("items", _UNUSED_S)
        self._trials: dict[ServiceKey, list[Trials]] = {}
        """The audiences of trials for which a service has had a copy."""
        self._is_closed = False

    def __len__(self) -> int:
        return len(self._services) + len(self._items)

    # --- the copies ------------------------------------------------------------------------

    async def open(self) -> None:
        """Open the node's relay, unless it is open. Raises SsGovernError."""
        await self._cache.connect()
        if self._is_closed:
            raise ShuttingDownError("this node is stopping")

    def check_service(self, key: ServiceKey) -> None:
        """Raise OverloadedError if a service would be one too many."""
        self._services.make_room((key, NO_TRIALS))

    def check_item(self, key: ServiceKey) -> None:
        """Raise OverloadedError if an item would be one too many."""
        self._items.make_room(key)

    def service(self, key: ServiceKey, trials: Trials) -> SharedService:
        """Return the copy of a service for the audience of some trials."""
        if (found := self._services.use((key, trials))) is None:
            found = SharedService(key, trials, self._context(key))
            self._services.entries[key, trials] = found
            if trials:
                others = (copy.trials for copy in self._copies_of(key) if copy.trials)
                self._trials[key] = list(dict.fromkeys([*others, trials]))
        return found

    def item(self, key: ServiceKey) -> SharedItem:
        """Return the copy of an item."""
        if (found := self._items.use(key)) is None:
            found = self._items.entries[key] = SharedItem(key, self._context(key))
        return found

    async def read_item(self, key: ServiceKey) -> ConfigVersion | None:
        """Return an item's present version, without a secret's content. Raises SsGovernError."""
        await self.open()
        self.check_item(key)
        item = self.item(key)
        if item.state_for(None) is None:
            await item.until_loaded(limits.HTTP_FORWARD_MS / 1000.0)
        if (state := item.state_for(None)) is None:
            raise UnavailableError(f"{key.service} has not arrived at this node yet: try again")
        return state.version

    def close(self) -> None:
        """End all copies."""
        self._is_closed = True
        for service in list(self._services.entries):
            self._services.drop(service)
        for item in list(self._items.entries):
            self._items.drop(item)

    def _copies_of(self, service: ServiceKey) -> list[SharedService]:
        audiences = NO_TRIALS, *self._trials.get(service, ())
        return list(
            filter(
                None, (self._services.entries.get((service, audience)) for audience in audiences)
            )
        )

    def _context(self, key: ServiceKey) -> CopyContext:
        assert self._cache.relay is not None, "callers have awaited `open`"
        relay = in_namespace(self._cache.relay.registry, key.namespace)
        return CopyContext(relay, self._start, self._cache.min_positions)

    # --- waits and listings (`Relay`) ------------------------------------------------------

    def subscribers(self) -> Collection[PollingSubscriber]:
        """Return all subscribers."""
        return self.everyone

    def subscribers_of(self, topic: ServiceKey) -> Collection[PollingSubscriber]:
        """Return the subscribers of a service, of a document of rules, or of an item."""
        return {
            subscriber: None
            for copy in self._of(topic)
            for subscriber in copy.subscribers_of(topic)
        }

    def target(self, topic: ServiceKey, position: LogPosition) -> LogPosition | None:
        """Return what a subscriber must confirm for a wait; None while a copy may lack a change."""
        loaded = (copy for copy in self._of(topic) if copy.is_loaded)
        return position if all(copy.standing(topic)[0] >= position for copy in loaded) else None

    def _of(self, topic: ServiceKey) -> list[SharedCopy]:
        found: list[SharedCopy] = []
        capability, group = split_group(topic.group)
        if capability == CONFIG and (item := self._items.entries.get(topic._replace(group=group))):
            found.append(item)
        if (service := service_of(topic)) is None:
            return found
        if service.service != EVERY_SERVICE or service == topic:
            return [*found, *self._copies_of(service)]
        services = self._services.entries.values()
        return [*found, *(copy for copy in services if copy.key.namespace == service.namespace)]
