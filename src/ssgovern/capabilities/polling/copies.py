"""The node's one copy of each service and item that its polling programs follow (ADR 99).

It creates the copies, ends the unused ones, and answers waits and listings for their subscribers.
Callers check access rights.
"""

from __future__ import annotations

import asyncio
import logging
import math
from collections.abc import Callable, Collection, Coroutine, Iterator
from itertools import chain

from ssgovern import limits
from ssgovern.capabilities.configuration.item import CONFIG
from ssgovern.capabilities.polling.freshness import Freshness
from ssgovern.capabilities.polling.items.shared_item import SharedItem
from ssgovern.capabilities.polling.services.shared_service import SharedService, Trials, service_of
from ssgovern.capabilities.polling.shared_copy import CopyContext, SharedCopy
from ssgovern.capabilities.polling.subscriber import PollingSubscriber
from ssgovern.errors import OverloadedError, ShuttingDownError, SsGovernError, UnavailableError
from ssgovern.model import LogPosition, NodeId, ServiceKey, shard_of
from ssgovern.model.topics import split_group
from ssgovern.sdk.client.capability import in_namespace
from ssgovern.sdk.client.operating.delivery import CONFIRM_S
from ssgovern.sdk.client.registry import Registry
from ssgovern.sdk.configuration.values import ConfigVersion
from ssgovern.sdk.rules.language.model import EVERY_SERVICE
from ssgovern.server.api.cluster_client import ClusterClient
from ssgovern.server.service.applied import AppliedPositions
from ssgovern.server.service.registry import RegistryService
from ssgovern.wire.codec import key_to_wire
from ssgovern.wire.frames import MessageType
from ssgovern.wire.pb import native_pb2, raw_pb2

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
        self._registry = registry
        self._applied = applied
        self._cluster = cluster
        self._start = start
        self._followed_max = followed_max
        self._loop = asyncio.get_running_loop()
        self._services: dict[ServiceKey, dict[Trials, SharedService]] = {}
        self._items: dict[ServiceKey, SharedItem] = {}
        self._relay: Registry | None = None
        self._is_closed = False
        self._awaited: dict[ServiceKey, tuple[LogPosition, float]] = {}
        """The position of each topic's last wait, and until when that concerns a new copy."""
        self._last_changes: dict[tuple[ServiceKey, LogPosition], int | None] = {}
        """For the waits that a copy has not reached: the primary's answer, once it is here."""

    def __len__(self) -> int:
        return len(self._services) + len(self._items)

    # --- the copies ------------------------------------------------------------------------

    async def open(self) -> None:
        """Open the node's relay, unless it is open. Raises SsGovernError."""
        if self._relay is None:
            self._relay = (await self._cluster.relay(self._node)).registry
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
        self._awaited = {key: each for key, each in self._awaited.items() if each[1] > now_s}
        asked = self._last_changes.items()
        self._last_changes = {wait: each for wait, each in asked if wait[0] in self._awaited}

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
        return CopyContext(in_namespace(self._relay, key.namespace), self._start, self._pause_s)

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
        self._awaited[topic] = position, self._loop.time() + CONFIRM_S
        standings = [copy.standing(topic) for copy in self._of(topic) if copy.is_loaded]
        reached = min((at for at, _ in standings), default=position)
        if reached >= position:
            return position
        # A copy does not learn that its shard has advanced by the changes of other topics.
        last = self._last_change(topic, position)
        if last is None:
            return None
        if not last:
            return None if any(exists for _, exists in standings) else reached
        return LogPosition(reached.epoch, last) if reached.revision >= last else None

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

    def _last_change(self, topic: ServiceKey, position: LogPosition) -> int | None:
        """Return the revision of a topic's last change, or 0 if the topic is empty.

        The answer is at least as recent as `position`. It is None until the primary has sent it.
        """
        if self._registry.placement.holds(shard_of(*topic)):
            # The wait has made sure that this node's shard has reached the position.
            held = self._registry.state_of(topic).topic(topic)
            return held.revision if held is not None and held.documents else 0
        if (topic, position) not in self._last_changes:
            self._last_changes[topic, position] = None
            self._start(self._ask_primary(topic, position))
        return self._last_changes[topic, position]

    async def _ask_primary(self, topic: ServiceKey, position: LogPosition) -> None:
        try:
            answer = await self._cluster.call(
                MessageType.GET,
                native_pb2.GetRequest(service=key_to_wire(topic)),
                raw_pb2.RawGetResponse,
                repeatable=True,
                key=topic,
            )
        except SsGovernError as error:
            _logger.debug("the last change of %s is unknown: %s", topic, error)
            self._last_changes.pop((topic, position), None)
            return
        self._last_changes[topic, position] = answer.service_revision if answer.instances else 0
        self._applied.wake_waits()

    def _pause_s(self, copy: SharedCopy) -> float:
        """Return how long a new copy must wait, because it may be older than a wait's position.

        This node may have confirmed that wait already, and a lagging replica may have sent the
        copy. The wait counts only if the replica confirms it too, within `CONFIRM_S`.
        """
        ends_s = (
            until_s
            for topic, (position, until_s) in self._awaited.items()
            if copy.covers(topic) and copy.standing(topic)[0] < position
        )
        return max(0.0, max(ends_s, default=-math.inf) - self._loop.time())
