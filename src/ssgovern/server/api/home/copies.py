"""The subscriptions that a node's relay keeps for native clients, and the reads that refresh them.

A copy learns only of its own changes, not that its shard has advanced. So when a client or a wait
names a later position, the node reads the topic from a holder, once for all that need it.

Invariants: a subscription begins only on a copy that is being fed, and that includes every position
which this node has confirmed to a wait. Subscribers learn within a second that it is no longer fed.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Coroutine, Iterator, Mapping
from functools import partial
from typing import Any, NamedTuple

from ssgovern.core.registry.topics import TopicChange
from ssgovern.errors import ShardMovedError, ShardUnavailableError, SsGovernError
from ssgovern.model import ORIGIN, LogPosition, NodeId, ServiceKey, ShardId, shard_of
from ssgovern.model.topics import is_service
from ssgovern.sdk.client.following.watch import ShardPattern, Watch
from ssgovern.sdk.client.operating.delivery import CONFIRM_S
from ssgovern.sdk.client.values import Change
from ssgovern.server.api.cluster_client import ClusterClient, RelayClient
from ssgovern.server.api.home.views import RelayedView, relayed_view_of
from ssgovern.server.service.push import PushService
from ssgovern.server.service.relayed_topic import RelayedTopic
from ssgovern.wire.codec import key_to_wire
from ssgovern.wire.frames import MessageType
from ssgovern.wire.pb import native_pb2, raw_pb2

_logger = logging.getLogger("ssgovern.native")

RelayTarget = ServiceKey | ShardPattern

READY_S = 3.0
"""How long a subscription waits for its copy. The client then goes to the holders itself."""
_TICK_S = 0.5
_UNUSED_S = 30.0
_TICKS_FOR_UNUSED = 20
_READ_S, _READ_PAUSE_S = 1.0, 0.05


class Floor(NamedTuple):
    """A position that a copy must include before a further subscriber may have it."""

    position: LogPosition
    doubted_s: float
    """The position may not exist. A read that begins from this time on shows all that does."""


class Followed:
    """One subscription of the relay."""

    __slots__ = ("awaited", "floors", "reported_ms", "stale_since_ms", "used_s", "watch")

    def __init__(self) -> None:
        self.watch: Watch[Any]
        self.floors: dict[ServiceKey, Floor] = {}
        self.awaited = 0
        """How many subscriptions wait for it."""
        self.stale_since_ms: int | None = None
        """That of the watch at the last tick."""
        self.reported_ms: int | None = None
        """The `stale_since_ms` of which subscribers have last been told."""
        self.used_s = asyncio.get_running_loop().time()

    def on_change(self, change: Change[Any]) -> None:
        """Do nothing, because the view itself passes its changes on."""

    def on_ended(self) -> None:
        """Do nothing: the next tick finds that the watch is not fed."""

    @property
    def is_fed(self) -> bool:
        """Whether a holder is sending its changes."""
        return self.watch.is_current and self.watch.error is None

    def topic(self, key: ServiceKey) -> RelayedTopic | None:
        """Return one of its topics, if a holder has sent it."""
        view = self.watch.views.get(key)
        return view.topic if isinstance(view, RelayedView) and view.loaded else None

    def topics(self) -> Iterator[RelayedTopic]:
        """Yield the topics that a holder has sent."""
        return filter(None, map(self.topic, self.watch.views))

    def includes(self, key: ServiceKey, floor: Floor) -> bool:
        """Whether a topic's copy has every change up to a floor."""
        topic = self.topic(key)
        if topic is None:
            return False
        return topic.position >= floor.position or topic.read_s >= floor.doubted_s


class HomeCopies:
    """The `RelayedTopics` of a node in a cluster."""

    def __init__(
        self,
        node: NodeId,
        push: PushService,
        cluster: ClusterClient,
        keeps: Callable[[ShardId], bool],
        offer: Callable[[list[TopicChange]], None],
        start: Callable[[Coroutine[Any, Any, None]], None],
    ) -> None:
        self.keeps = keeps
        """Whether this node holds a shard, and is meant to keep it."""
        self._node = node
        self._push = push
        self._cluster = cluster
        self._offer = offer
        self._start = start
        self._loop = asyncio.get_running_loop()
        self._relay: RelayClient | None = None
        self._followed: dict[RelayTarget, Followed] = {}
        self._targets: dict[ShardId, dict[RelayTarget, Followed]] = {}
        """The same, by shard."""
        self._waited: dict[ServiceKey, Floor] = {}
        """The recent waits, which concern a copy that begins before their round is over."""
        self._reads: dict[ServiceKey, asyncio.Future[bytes | SsGovernError]] = {}
        cluster.relay_view_of = partial(relayed_view_of, self._on_change)

    def __len__(self) -> int:
        return len(self._followed)

    # --- subscriptions ---------------------------------------------------------------------

    def get(self, target: RelayTarget) -> Followed | None:
        """Return the subscription of a target that is relayed."""
        followed = self._followed.get(target)
        return None if followed is None or self.keeps(followed.watch.shards[0]) else followed

    def ready(self, target: RelayTarget, known: Mapping[ServiceKey, Floor]) -> Followed | None:
        """Return a target's copy if a subscriber with these positions may have it now."""
        followed = self._followed.get(target)
        if followed is None or not followed.is_fed or any(self._lacking(followed, known)):
            return None
        followed.used_s = self._loop.time()
        return followed

    async def until_ready(self, target: RelayTarget, known: Mapping[ServiceKey, Floor]) -> Followed:
        """Follow a target, and return it once `ready` would. Raises SsGovernError."""
        try:
            followed = self._follow(target, self._relay or await self.relay())
        except SsGovernError as error:
            # The client would take the relay's own error for the end of its subscription.
            raise ShardMovedError(f"this node cannot relay: {error.message}") from error
        followed.awaited += 1
        try:
            async with asyncio.timeout(READY_S):
                while not followed.is_fed or any(self._lacking(followed, known)):
                    await followed.watch.settled.wait()
                    if followed.watch.error is not None:
                        raise ShardUnavailableError(followed.watch.error.message)
                    for key in list(self._lacking(followed, known)):
                        await self.read(key)
                    if any(self._lacking(followed, known)):
                        await asyncio.sleep(_READ_PAUSE_S)
        except TimeoutError:
            raise ShardUnavailableError(f"no holder has sent {target} to this node") from None
        finally:
            followed.awaited -= 1
            followed.used_s = self._loop.time()
        return followed

    async def relay(self) -> RelayClient:
        """Return the node's relay. Raises SsGovernError."""
        self._relay = await self._cluster.relay(self._node)
        return self._relay

    def _lacking(
        self, followed: Followed, known: Mapping[ServiceKey, Floor]
    ) -> Iterator[ServiceKey]:
        for key, floor in list(followed.floors.items()):
            if followed.includes(key, floor):
                followed.floors.pop(key, None)
            else:
                yield key
        yield from (key for key, floor in known.items() if not followed.includes(key, floor))

    def _follow(self, target: RelayTarget, relay: RelayClient) -> Followed:
        if (followed := self._followed.get(target)) is None:
            followed = Followed()
            followed.watch = relay.watches.open(target, followed)
            self._followed[target] = followed
            self._targets.setdefault(followed.watch.shards[0], {})[target] = followed
            waited = self._waited.items()
            followed.floors = {key: each for key, each in waited if _covers(target, key)}
        return followed

    def _covering(self, key: ServiceKey) -> list[Followed]:
        targets = self._targets.get(shard := shard_of(*key))
        if targets is None or self.keeps(shard):
            return []
        return [followed for target, followed in targets.items() if _covers(target, key)]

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
        floor = Floor(topic.position, self._loop.time())
        for target, followed in self._targets[shard_of(*topic.key)].items():
            if isinstance(target, ServiceKey) and is_service(target.group):
                followed.floors.setdefault(target, floor)

    # --- reads -----------------------------------------------------------------------------

    async def read(self, key: ServiceKey) -> bytes | SsGovernError:
        """Return an encoded `GetResponse` from the holder that feeds a topic."""
        return await asyncio.shield(self._reading(key))

    def _reading(self, key: ServiceKey) -> asyncio.Future[bytes | SsGovernError]:
        if (reading := self._reads.get(key)) is None:
            reading = self._loop.create_future()
            try:
                self._start(self._read(key))
                self._reads[key] = reading
            except SsGovernError as stopping:
                reading.set_result(stopping)
        return reading

    async def _read(self, key: ServiceKey) -> None:
        outcome: bytes | SsGovernError
        try:
            outcome = await self._ask_holder(key)
        except SsGovernError as error:
            _logger.debug("%s cannot be read from a holder: %s", key, error)
            outcome = error
        self._reads.pop(key).set_result(outcome)

    async def _ask_holder(self, key: ServiceKey) -> bytes:
        shard, began_s = shard_of(*key), self._loop.time()
        feeds = (each.watch.serving.get(shard) for each in self._covering(key) if each.is_fed)
        if (feed := next(feeds, None)) is None or self._relay is None:
            raise ShardUnavailableError(f"no holder sends {key} to this node")
        request = native_pb2.GetRequest(service=key_to_wire(key), replica_too=True)
        answer = await self._relay.session.ask(
            feed.feeder.node_id, MessageType.GET, request, raw_pb2.RawGetResponse, began_s + _READ_S
        )
        self._relay.watches.on_read(feed.feeder, key, answer)
        if (topic := self.topic(key)) is not None:
            topic.read_s = began_s
        self._push.applied.wake_waits()
        return answer.SerializeToString()

    # --- RelayedTopics ---------------------------------------------------------------------

    def covers(self, key: ServiceKey) -> bool:
        """Whether the topic's subscribers are served from a copy."""
        return bool(self._covering(key))

    def topic(self, key: ServiceKey) -> RelayedTopic | None:
        """Return the copy of a topic that is passed on."""
        covering = self._covering(key)
        return covering[0].topic(key) if covering else None

    def is_awaited(self, key: ServiceKey) -> bool:
        """Whether a client waits for its subscription, and may meanwhile use an older state."""
        return any(each.awaited for each in self._covering(key))

    def target(self, key: ServiceKey, position: LogPosition, waited_s: float) -> LogPosition | None:
        """Return what a subscriber must report for a wait; None while the copy may lack it."""
        if self.is_awaited(key):
            return None
        if not self._push.subscriptions.has_audience(key):
            return position
        topic = self.topic(key)
        if topic is not None and topic.position >= position:
            return min(position, topic.last_change)
        # Usually the position is that of a change, whose push is about to arrive.
        read_s = 0.0 if topic is None else topic.read_s
        if min(waited_s, self._loop.time() - read_s) >= _READ_PAUSE_S:
            self._reading(key)
        return None

    def on_waited(self, key: ServiceKey, position: LogPosition) -> None:
        """Note that the node has answered a wait, so later subscribers must get that position."""
        # A wait counts only if all holders confirm it too, within `CONFIRM_S`.
        floor = Floor(position, self._loop.time() + CONFIRM_S)
        for floors in (self._waited, *(each.floors for each in self._covering(key))):
            floors[key] = floor._replace(position=max(position, floors.get(key, floor).position))

    # --- upkeep ----------------------------------------------------------------------------

    async def run(self, interrupt: Callable[[list[RelayTarget]], None]) -> None:
        """Report the copies that are no longer fed, and end the needless ones, until cancelled."""
        while True:
            for _ in range(_TICKS_FOR_UNUSED):
                await asyncio.sleep(_TICK_S)
                now_s = self._loop.time()
                self._waited = {key: e for key, e in self._waited.items() if e.doubted_s > now_s}
                if unfed := self._newly_unfed():
                    interrupt(unfed)
                for shard in [each for each in self._targets if self.keeps(each)]:
                    self._hand_over(shard)
            self._sweep(now_s)

    def _newly_unfed(self) -> list[RelayTarget]:
        """A change to another holder usually takes less than a tick, and interrupts nobody."""
        found = []
        for target, followed in self._followed.items():
            before_ms, since_ms = followed.stale_since_ms, followed.watch.stale_since_ms
            followed.stale_since_ms = since_ms
            if since_ms is not None and before_ms == since_ms != followed.reported_ms:
                followed.reported_ms = since_ms
                found += [target] if self._push.is_followed(target) else []
        return found

    def _sweep(self, now_s: float) -> None:
        for target, followed in list(self._followed.items()):
            if followed.awaited or self._push.is_followed(target):
                followed.used_s = now_s
                for key in self._lacking(followed, {}):
                    self._reading(key)
            elif now_s - followed.used_s > _UNUSED_S or followed.watch.error is not None:
                self._drop(target)

    def _hand_over(self, shard: ShardId) -> None:
        """Serve the subscribers of a shard that has come to this node from the shard itself."""
        for target, followed in list(self._targets[shard].items()):
            for key in followed.watch.views:
                for subscriber in self._push.subscriptions.audience(key):
                    self._push.resend(subscriber, key, ORIGIN)
            self._drop(target)

    def _drop(self, target: RelayTarget) -> None:
        followed = self._followed.pop(target)
        shard = followed.watch.shards[0]
        del self._targets[shard][target]
        if not self._targets[shard]:
            del self._targets[shard]
        assert self._relay is not None, "it has opened the watch"
        self._relay.watches.release(followed.watch, followed)


def _covers(target: RelayTarget, key: ServiceKey) -> bool:
    return target.matches(key) if isinstance(target, ShardPattern) else target == key
