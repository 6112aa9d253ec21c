"""The entries of the node's cache that serve native clients, for shards that the node lacks.

Invariants: a subscription begins only on a copy that is being fed, and that includes every position
which this node has confirmed to a wait. Subscribers learn within a second that it is no longer fed.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterator, Mapping
from functools import partial
from typing import Any

from ssgovern.core.registry.topics import TopicChange
from ssgovern.errors import ShardMovedError, ShardUnavailableError, SsGovernError
from ssgovern.model import ORIGIN, ServiceKey, ShardId, shard_of
from ssgovern.model.topics import is_service
from ssgovern.sdk.client.subscriptions.watch import ShardPattern, Watch
from ssgovern.sdk.client.subscriptions.watches import Watches
from ssgovern.sdk.client.values import Change
from ssgovern.server.api.topics.cache import CacheEntry, CacheTable, TopicCache
from ssgovern.server.api.topics.copies import TopicCopy
from ssgovern.server.service.min_positions import READ_PAUSE_S, MinPosition
from ssgovern.server.service.push import PushService
from ssgovern.server.service.relayed_topic import RelayedTopic

RelayTarget = ServiceKey | ShardPattern

READY_S = 3.0
"""How long a subscription waits for its copy. The client then goes to the holders itself."""
_TICK_S = 0.5
_UNUSED_S = 30.0


class RelaySubscription(CacheEntry):
    """One subscription of the relay."""

    __slots__ = ("_is_followed", "_on_closed", "awaited", "reported_ms", "stale_since_ms", "watch")

    def __init__(
        self,
        target: RelayTarget,
        watches: Watches,
        is_followed: Callable[[RelayTarget], bool],
        on_closed: Callable[[RelaySubscription], None],
    ) -> None:
        super().__init__()
        self._is_followed, self._on_closed = partial(is_followed, target), on_closed
        self.awaited = 0
        """How many subscriptions wait for it."""
        self.stale_since_ms: int | None = None
        """That of the watch at the last tick."""
        self.reported_ms: int | None = None
        """The `stale_since_ms` of which subscribers have last been told."""
        self.watch: Watch[Any] = watches.open(target, self)

    @property
    def is_in_use(self) -> bool:
        return bool(self.awaited) or self._is_followed()

    @property
    def must_end(self) -> bool:
        return self.watch.error is not None and not self.is_in_use

    def close(self) -> None:
        self._on_closed(self)

    def on_change(self, change: Change[Any]) -> None:
        """Do nothing, because the view itself passes its changes on."""

    def on_ended(self) -> None:
        """Do nothing: the next tick finds that the watch is not fed."""

    @property
    def is_connected(self) -> bool:
        """Whether a holder is sending its changes."""
        return self.watch.is_current and self.watch.error is None

    def topic(self, key: ServiceKey) -> RelayedTopic | None:
        """Return one of its topics, if a holder has sent it."""
        view = self.watch.views.get(key)
        return view.relayed if isinstance(view, TopicCopy) and view.loaded else None

    def topics(self) -> Iterator[RelayedTopic]:
        """Yield the topics that a holder has sent."""
        return filter(None, map(self.topic, self.watch.views))


class RelayedSubscriptions:
    """The `RelayedTopics` of a node in a cluster."""

    def __init__(
        self,
        cache: TopicCache,
        push: PushService,
        keeps: Callable[[ShardId], bool],
        offer: Callable[[list[TopicChange]], None],
    ) -> None:
        self.keeps = keeps
        """Whether this node holds a shard, and is meant to keep it."""
        self.cache = cache
        self.min_positions = cache.min_positions
        self._push = push
        self._offer = offer
        self._table: CacheTable[RelayTarget, RelaySubscription] = cache.add_table(
            "topics", _UNUSED_S
        )
        self._subscription = self._table.entries
        self._targets: dict[ShardId, dict[RelayTarget, RelaySubscription]] = {}
        """The same, by shard."""
        cache.on_relayed = self._on_change

    def __len__(self) -> int:
        return len(self._subscription)

    # --- subscriptions ---------------------------------------------------------------------

    def get(self, target: RelayTarget) -> RelaySubscription | None:
        """Return the subscription of a target that is relayed."""
        subscription = self._subscription.get(target)
        return (
            None
            if subscription is None or self.keeps(subscription.watch.shards[0])
            else subscription
        )

    def make_room(self, target: RelayTarget) -> None:
        """Raise CacheFullError if the node cannot follow another target."""
        self._table.make_room(target)

    def ready(
        self, target: RelayTarget, known: Mapping[ServiceKey, MinPosition]
    ) -> RelaySubscription | None:
        """Return a target's copy if a subscriber with these positions may have it now."""
        subscription = self._table.use(target)
        if (
            subscription is None
            or not subscription.is_connected
            or not self._includes(target, known)
        ):
            return None
        return subscription

    async def until_ready(
        self, target: RelayTarget, known: Mapping[ServiceKey, MinPosition]
    ) -> RelaySubscription:
        """Follow a target, and return it once `ready` would. Raises SsGovernError."""
        try:
            subscription = self._follow(target, (await self.cache.connect()).watches)
        except SsGovernError as error:
            # The client would take the relay's own error for the end of its subscription.
            raise ShardMovedError(f"this node cannot relay: {error.message}") from error
        subscription.awaited += 1
        try:
            async with asyncio.timeout(READY_S):
                while not (subscription.is_connected and self._includes(target, known)):
                    if subscription.is_connected:
                        await asyncio.sleep(READ_PAUSE_S)
                    await subscription.watch.settled.wait()
                    if subscription.watch.error is not None:
                        raise ShardUnavailableError(subscription.watch.error.message)
        except TimeoutError:
            raise ShardUnavailableError(f"no holder has sent {target} to this node") from None
        finally:
            subscription.awaited -= 1
            self._table.use(target)
        return subscription

    def _includes(self, target: RelayTarget, known: Mapping[ServiceKey, MinPosition]) -> bool:
        """Whether a copy has all that a new subscriber must get. If not, refresh it."""
        ensure_at_least = self.min_positions.ensure_at_least
        lacking = [key for key, minimum in known.items() if not ensure_at_least(key, minimum)]
        return self.min_positions.is_complete(partial(_covers, target)) and not lacking

    def _follow(self, target: RelayTarget, watches: Watches) -> RelaySubscription:
        if (subscription := self._subscription.get(target)) is None:
            on_closed = partial(self._release, target, watches)
            subscription = RelaySubscription(target, watches, self._push.is_followed, on_closed)
            self._subscription[target] = subscription
            self._targets.setdefault(subscription.watch.shards[0], {})[target] = subscription
        return subscription

    def _covering(self, key: ServiceKey) -> list[RelaySubscription]:
        targets = self._targets.get(shard := shard_of(*key))
        if targets is None or self.keeps(shard):
            return []
        return [subscription for target, subscription in targets.items() if _covers(target, key)]

    def _on_change(self, change: TopicChange) -> None:
        topic = change.topic
        assert isinstance(topic, RelayedTopic), "a view reports the changes of its own topic"
        if not self.covers(topic.key):
            return
        self._offer([change])
        if topic.companions is not None and not (topic.documents or is_service(topic.key.group)):
            self._on_deleted(topic)

    def _on_deleted(self, topic: RelayedTopic) -> None:
        """A list that still names a deleted rule would send each new subscriber to its primary."""
        now_s = asyncio.get_running_loop().time()
        for target in self._targets[shard_of(*topic.key)]:
            if isinstance(target, ServiceKey) and is_service(target.group):
                self.min_positions.require(target, MinPosition(topic.position, now_s), now_s)

    # --- RelayedTopics ---------------------------------------------------------------------

    def covers(self, key: ServiceKey) -> bool:
        """Whether the topic's subscribers are served from a copy."""
        return bool(self._covering(key))

    def topic(self, key: ServiceKey) -> RelayedTopic | None:
        """Return the copy of a topic that is passed on."""
        covering = self._covering(key)
        return covering[0].topic(key) if covering else None

    # --- upkeep ----------------------------------------------------------------------------

    async def run(self, interrupt: Callable[[list[RelayTarget]], None]) -> None:
        """Report the copies that are no longer fed, and hand shards over, until cancelled."""
        while True:
            await asyncio.sleep(_TICK_S)
            if unfed := self._newly_unfed():
                interrupt(unfed)
            for shard in [shard for shard in self._targets if self.keeps(shard)]:
                self._hand_over(shard)

    def _newly_unfed(self) -> list[RelayTarget]:
        """A change to another holder usually takes less than a tick, and interrupts nobody."""
        found = []
        for target, subscription in self._subscription.items():
            before_ms, since_ms = subscription.stale_since_ms, subscription.watch.stale_since_ms
            subscription.stale_since_ms = since_ms
            if since_ms is not None and before_ms == since_ms != subscription.reported_ms:
                subscription.reported_ms = since_ms
                found += [target] if self._push.is_followed(target) else []
        return found

    def _hand_over(self, shard: ShardId) -> None:
        """Serve the subscribers of a shard that has come to this node from the shard itself."""
        for target, subscription in list(self._targets[shard].items()):
            for key in subscription.watch.views:
                for subscriber in self._push.subscriptions.audience(key):
                    self._push.resend(subscriber, key, ORIGIN)
            self._table.drop(target)

    def _release(
        self, target: RelayTarget, watches: Watches, subscription: RelaySubscription
    ) -> None:
        shard = subscription.watch.shards[0]
        del self._targets[shard][target]
        if not self._targets[shard]:
            del self._targets[shard]
        watches.release(subscription.watch, subscription)


def _covers(target: RelayTarget, key: ServiceKey) -> bool:
    return target.matches(key) if isinstance(target, ShardPattern) else target == key
