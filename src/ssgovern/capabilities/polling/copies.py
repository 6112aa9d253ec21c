"""The node's one copy of each service and item that its polling programs follow (ADR 99).

It creates the copies, ends the unused ones, and answers waits and listings for their subscribers.
Callers check access rights.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Collection, Coroutine, Iterator
from itertools import chain

from ssgovern import limits
from ssgovern.capabilities.configuration.item import CONFIG
from ssgovern.capabilities.polling.freshness import Freshness
from ssgovern.capabilities.polling.items.shared_item import SharedItem
from ssgovern.capabilities.polling.services.shared_service import SharedService, Trials, service_of
from ssgovern.capabilities.polling.shared_copy import CopyContext, SharedCopy
from ssgovern.capabilities.polling.subscriber import PollingSubscriber
from ssgovern.errors import OverloadedError, ShuttingDownError, UnavailableError
from ssgovern.model import LogPosition, NodeId, ServiceKey
from ssgovern.model.topics import split_group
from ssgovern.sdk.client.capability import in_namespace
from ssgovern.sdk.client.registry import Registry
from ssgovern.sdk.configuration.values import ConfigVersion
from ssgovern.sdk.rules.language.model import EVERY_SERVICE
from ssgovern.server.api.cluster_client import ClusterClient
from ssgovern.server.service.applied import AppliedPositions
from ssgovern.server.service.registry import RegistryService

_logger = logging.getLogger("ssgovern.polling")

_UNUSED_S = 60.0
"""Longer than a program's restart, and than the pause between its reads of report settings."""


class SharedCopies:
    """The copies of one node. Call `open` before adding some, and `sweep` now and then."""

    def __init__(
        self,
        node: NodeId,
        registry: RegistryService,
        applied: AppliedPositions,
        cluster: ClusterClient,
        start: Callable[[Coroutine[None, None, None]], asyncio.Task[None]],
        followed_max: int,
    ) -> None:
        self.has_unclaimed = registry.has_unclaimed
        self.everyone: dict[PollingSubscriber, None] = {}
        self.freshness = Freshness(cluster)
        self._node = node
        self._min_positions = applied.min_positions
        self._cluster = cluster
        self._start = start
        self._followed_max = followed_max
        self._loop = asyncio.get_running_loop()
        self._services: dict[ServiceKey, dict[Trials, SharedService]] = {}
        self._items: dict[ServiceKey, SharedItem] = {}
        self._relay: Registry | None = None
        self._is_closed = False

    def __len__(self) -> int:
        return len(self._services) + len(self._items)

    # --- the copies ------------------------------------------------------------------------

    async def open(self) -> None:
        """Open the node's relay, unless it is open. Raises SsGovernError."""
        if self._relay is None:
            relay = await self._cluster.relay(self._node)
            self._relay, self._min_positions.relay = relay.registry, (relay.session, relay.watches)
        if self._is_closed:
            raise ShuttingDownError("this node is stopping")

    def check_service(self, key: ServiceKey) -> None:
        """Raise OverloadedError if a service would be one too many."""
        self._check(key, self._services, "services")

    def check_item(self, key: ServiceKey) -> None:
        """Raise OverloadedError if an item would be one too many."""
        self._check(key, self._items, "items")

    def service(self, key: ServiceKey, trials: Trials) -> SharedService:
        """Return the copy of a service for the audience of some trials."""
        known = self._services.get(key, {})
        if (found := known.get(trials)) is None:
            found = SharedService(key, trials, self._context(key))
            self._services.setdefault(key, known)[trials] = found
        return found

    def item(self, key: ServiceKey) -> SharedItem:
        """Return the copy of an item."""
        if (found := self._items.get(key)) is None:
            found = self._items[key] = SharedItem(key, self._context(key))
        return found

    async def read_item(self, key: ServiceKey) -> ConfigVersion | None:
        """Return an item's present version, without a secret's content. Raises SsGovernError."""
        await self.open()
        self.check_item(key)
        item = self.item(key)
        item.used_s = self._loop.time()
        if item.state_for(None) is None:
            await item.until_loaded(limits.HTTP_FORWARD_MS / 1000.0)
        if (state := item.state_for(None)) is None:
            raise UnavailableError(f"{key.service} has not arrived at this node yet: try again")
        return state.version

    def sweep(self) -> None:
        """End the copies that have failed or have long been unused."""
        now_s = self._loop.time()
        for copy in [*self._all()]:
            if copy.is_followed:
                copy.used_s = now_s
            if copy.has_failed or now_s - copy.used_s > _UNUSED_S:
                self._drop(copy)

    def close(self) -> None:
        """End all copies."""
        self._is_closed = True
        for copy in [*self._all()]:
            self._drop(copy)

    def _all(self) -> Iterator[SharedCopy]:
        services = (copy for each in self._services.values() for copy in each.values())
        return chain(services, self._items.values())

    def _check(self, key: ServiceKey, known: Collection[ServiceKey], kind: str) -> None:
        if key not in known and len(known) >= self._followed_max:
            raise OverloadedError(
                f"this node follows {self._followed_max} {kind} already: ask another node, or"
                " raise limits.followed_max",
                limit=self._followed_max,
            )

    def _context(self, key: ServiceKey) -> CopyContext:
        assert self._relay is not None, "callers have awaited `open`"
        return CopyContext(
            in_namespace(self._relay, key.namespace), self._start, self._min_positions
        )

    def _drop(self, copy: SharedCopy) -> None:
        if copy.has_failed:
            _logger.warning("the subscription to %s has failed, and begins again", copy.key)
        copy.close()
        if isinstance(copy, SharedService):
            del self._services[copy.key][copy.trials]
            if not self._services[copy.key]:
                del self._services[copy.key]
        else:
            del self._items[copy.key]

    # --- waits and listings (`Relay`) ------------------------------------------------------

    def subscribers(self) -> Collection[PollingSubscriber]:
        """Return all subscribers."""
        return self.everyone

    def subscribers_of(self, topic: ServiceKey) -> Collection[PollingSubscriber]:
        """Return the subscribers of a service, of a document of rules, or of an item."""
        return {each: None for copy in self._of(topic) for each in copy.subscribers_of(topic)}

    def target(self, topic: ServiceKey, position: LogPosition) -> LogPosition | None:
        """Return what a subscriber must confirm for a wait; None while a copy may lack a change."""
        loaded = (copy for copy in self._of(topic) if copy.is_loaded)
        return position if all(copy.standing(topic)[0] >= position for copy in loaded) else None

    def _of(self, topic: ServiceKey) -> list[SharedCopy]:
        found: list[SharedCopy] = []
        capability, group = split_group(topic.group)
        if capability == CONFIG and (item := self._items.get(topic._replace(group=group))):
            found.append(item)
        if (service := service_of(topic)) is not None:
            is_for_all = service.service == EVERY_SERVICE and service != topic
            for key in self._services if is_for_all else [service]:
                if key.namespace == service.namespace:
                    found += self._services.get(key, {}).values()
        return found
