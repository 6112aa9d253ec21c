"""Pushes changes to subscribers.

A change is encoded once, and the same bytes go to every up-to-date subscriber. For a new,
reconnected or slow subscriber, `behind` records the missed topics and its position in each. When
its connection has room, such a subscriber receives each topic's missed changes merged into one
message. No subscriber blocks another.

Owned by one driver, which alternates between `next_change` and `catch_up`.

A shard may leave the node and return. Its subscriptions are suspended while it is away, and its
subscribers are caught up when it returns. Invariant: only the shard's real state is pushed, and in
particular an absent shard's services are never reported as empty.

A client's home also pushes the topics of other shards, from the copies in `relayed`.
"""

from __future__ import annotations

from collections import Counter, OrderedDict
from collections.abc import Iterable, Iterator
from itertools import islice
from typing import Any

from ssgovern import limits
from ssgovern.compiled import twin
from ssgovern.core.registry.state import ShardState
from ssgovern.core.registry.subscriptions import MaskedPattern, SubscriptionTable, Target
from ssgovern.core.registry.topics import CatchUp, Topic, TopicChange
from ssgovern.errors import LimitExceededError, OverloadedError
from ssgovern.model import (
    ORIGIN,
    LogPosition,
    Pattern,
    Reach,
    ServiceKey,
    ShardId,
    shard_of,
)
from ssgovern.server.service.applied import AppliedPositions, position_at
from ssgovern.server.service.companions import companions_of
from ssgovern.server.service.placement import ALL_SHARDS, check_holds
from ssgovern.server.service.push_frames import change_frames, current_frames, snapshot_frames
from ssgovern.server.service.receiver import PushReceiver
from ssgovern.server.service.registry import RegistryService
from ssgovern.server.service.relayed_topic import NoRelayedTopics, RelayedTopic, RelayedTopics
from ssgovern.wire.codec import key_to_wire
from ssgovern.wire.frames import Kind, MessageType, encode_message
from ssgovern.wire.pb import raw_pb2


class SuspendedPositions:
    """Subscribers' positions in a shard that has left this node."""

    __slots__ = ("known", "position")

    def __init__(self, position: LogPosition) -> None:
        self.position = position
        """The shard's position when it was suspended.

        For a topic that is not in `known`, all subscribers are at this position.
        """
        self.known: dict[ServiceKey, LogPosition] = {}
        """For each subscribed topic, the oldest position that any of its subscribers has."""


class PushService:
    """Queues changes for pushing, and catches up lagging subscribers."""

    def __init__(self, registry: RegistryService) -> None:
        self._registry = registry
        self._pending: OrderedDict[Topic[Any], TopicChange] = OrderedDict()
        self._unsent_frames: dict[PushReceiver, list[bytes]] = {}
        self._snapshots = SnapshotCache()
        self._in_flight: TopicChange | None = None
        """The change being fanned out, which some subscribers may not have received yet."""
        self._suspended: dict[ShardId, SuspendedPositions] = {}
        registry.followers = self
        self.subscriptions: SubscriptionTable[PushReceiver] = SubscriptionTable()
        self._patterns: Counter[tuple[str, str, str]] = Counter()
        """The number of subscriptions to each pattern that is limited to one shard."""
        self.relayed: RelayedTopics = NoRelayedTopics()
        self.applied = AppliedPositions(registry, self)
        self.pushes = 0

    # --- changes ---------------------------------------------------------------------------

    def offer(self, changes: Iterable[TopicChange], now_s: float = 0.0) -> bool:
        """Queue committed changes; return whether anything is waiting to be pushed.

        `now_s` is stored for the push latency metric. Queued changes of one topic are merged, so
        the queue is bounded by the number of topics, however fast they change.
        """
        for change in changes:
            key = change.topic.key
            if not self.subscriptions.has_audience(key):
                continue
            if isinstance(change.topic, RelayedTopic):
                if change.whole:
                    self._pending.pop(change.topic, None)
            elif self._suspended and (suspended := self._suspended.get(shard_of(*key))) is not None:
                # Do not push while the shard is suspended. Record the topic, so that `resume` sends
                # its changes since the suspension.
                suspended.known.setdefault(key, suspended.position)
                continue
            waiting = self._pending.get(change.topic)
            if waiting is None:
                change.offered_s = now_s
                self._pending[change.topic] = change
            else:
                waiting.merge(change)
        return bool(self._pending)

    def next_change(self) -> tuple[TopicChange, list[bytes], list[PushReceiver]] | None:
        """Dequeue the oldest change; return it with its frames and its subscribers."""
        while self._pending:
            service, change = self._pending.popitem(last=False)
            audience = self.subscriptions.audience(service.key)
            if audience:
                self._in_flight = change
                position, frames = self._encode_change(change)
                self.applied.on_push(service.key, position, change.offered_s)
                return change, frames, audience
        self._in_flight = None
        return None

    def _encode_change(self, change: TopicChange) -> tuple[LogPosition, list[bytes]]:
        topic = change.topic
        if isinstance(topic, RelayedTopic):
            return topic.position, topic.frames_of(change)
        state = self._registry.state_of(topic.key)
        position = position_at(state, change.revision)
        # The change's epoch is unknown if it is older than all epochs in `epoch_starts`. Use the
        # epoch just before the oldest known one. If the epoch were left at 0, subscribers would
        # discard the change as older than their own state.
        epoch = position.epoch or state.epoch_starts[0].epoch - 1
        return position, change_frames(change, epoch, companions_of(state, topic.key))

    @twin()
    def deliver_all(
        self, subscribers: list[PushReceiver], change: TopicChange, frames: list[bytes]
    ) -> None:
        """Call `deliver` for each subscriber."""
        deliver = self.deliver
        for subscriber in subscribers:
            deliver(subscriber, change, frames)

    def deliver(self, subscriber: PushReceiver, change: TopicChange, frames: list[bytes]) -> None:
        """Send a change to an up-to-date subscriber, or else mark the subscriber as behind."""
        if subscriber.behind or subscriber in self._unsent_frames or not subscriber.can_push:
            key = change.topic.key
            if isinstance(change.topic, RelayedTopic):
                subscriber.behind.setdefault(key, ORIGIN)
            elif key not in subscriber.behind:
                state = self._registry.state_of(key)
                subscriber.behind[key] = position_at(state, change.since)
            return
        self.pushes += 1
        for frame in frames:
            subscriber.send_push(frame)

    def is_unsent(self, key: ServiceKey) -> bool:
        """Whether a change of a topic is queued or being fanned out."""
        in_flight = self._in_flight
        return (in_flight is not None and in_flight.topic.key == key) or any(
            service.key == key for service in self._pending
        )

    def is_behind(self, subscriber: PushReceiver, key: ServiceKey) -> bool:
        """Whether a subscriber is behind on a topic, or has a partly sent message."""
        return key in subscriber.behind or subscriber in self._unsent_frames

    def resend(self, subscriber: PushReceiver, key: ServiceKey, known: LogPosition) -> None:
        """Resend a topic's changes since `known`, or a full snapshot if `known` is ORIGIN."""
        subscriber.behind.setdefault(key, known)
        subscriber.schedule_catch_up()

    def notify(self, subscriber: PushReceiver, type_: int, body: bytes) -> None:
        """Push a message that is no change, as soon as the subscriber has room."""
        self._send_later(subscriber, encode_message(Kind.PUSH, type_, 0, body))
        subscriber.schedule_catch_up()

    def _send_later(self, subscriber: PushReceiver, frames: list[bytes]) -> None:
        # The list is in reverse order: its last frame is sent first. Put the new frames at the
        # front, so that a partly sent message is finished before them.
        self._unsent_frames[subscriber] = frames[::-1] + self._unsent_frames.get(subscriber, [])

    def is_followed(self, target: ServiceKey | Pattern) -> bool:
        """Whether a topic, or a pattern in one shard, has a subscriber."""
        if isinstance(target, ServiceKey):
            return self.subscriptions.has_audience(target)
        return (target.namespace, target.group, target.prefix) in self._patterns

    @property
    def waiting(self) -> int:
        """Number of topics with a queued change."""
        return len(self._pending)

    # --- subscribers -----------------------------------------------------------------------

    def subscribe(
        self,
        subscriber: PushReceiver,
        target: Target,
        known: dict[ServiceKey, LogPosition],
        relayed: Iterable[ServiceKey] | None = None,
    ) -> None:
        """Add a subscription. Call `catch_up` for the subscriber afterwards.

        Topics in `known` that the subscriber may not read are pushed as empty. `relayed` has the
        target's topics, if this node serves it from copies.

        Raises ShardMovedError if this node lacks a shard that the target covers, LimitExceededError
        if the pattern covers too many services, OverloadedError if the subscriber is too far behind
        on its earlier subscriptions.
        """
        most = limits.SERVICES_PER_PATTERN_MAX
        if len(subscriber.behind) >= most:
            raise OverloadedError("too many pushes are pending: read them before subscribing again")
        wanted: list[ServiceKey] = []
        if isinstance(target, ServiceKey):
            if relayed is None:
                check_holds(self._registry.placement, 1 << shard_of(*target))
            wanted.append(target)
        else:
            covered = self._covered(target) if relayed is None else filter(target.matches, relayed)
            wanted += islice(covered, most + 1)
            if len(wanted) > most:
                raise LimitExceededError(
                    f"{target} covers more than {most} services", field="pattern", limit=most
                )
            if isinstance(target, MaskedPattern) and target.reach is not None:
                known = self._known_within(target.reach, subscriber, known)
            # Include the topics that the subscriber has cached: if one no longer exists, its
            # removal must be pushed.
            wanted += known
        self.subscriptions.add(subscriber, target)
        self._count(target, 1)
        for key in wanted:
            subscriber.behind[key] = known.get(key, ORIGIN)

    def _count(self, target: Target, added: int) -> None:
        if isinstance(target, MaskedPattern) and target.shards.bit_count() == 1:
            name = target.pattern.namespace, target.pattern.group, target.pattern.prefix
            self._patterns[name] += added
            if not self._patterns[name]:
                del self._patterns[name]

    def _covered(self, target: Pattern | MaskedPattern) -> Iterator[ServiceKey]:
        pattern = target if isinstance(target, Pattern) else target.pattern
        directory = self._registry.directories.like(pattern.group)
        if isinstance(target, Pattern):
            check_holds(self._registry.placement, ALL_SHARDS)
            return directory.matching(target)
        check_holds(self._registry.placement, target.shards)
        return filter(target.matches, directory.part(target.reach).matching(target.pattern))

    def _known_within(
        self, reach: Reach, subscriber: PushReceiver, known: dict[ServiceKey, LogPosition]
    ) -> dict[ServiceKey, LogPosition]:
        """Return the entries of `known` that the subscriber may read.

        For each topic that it may not read, an empty snapshot is queued. That snapshot carries the
        position that the subscriber itself sent, so it does not reveal whether the topic has
        changed.
        """
        readable: dict[ServiceKey, LogPosition] = {}
        frames: list[bytes] = []
        for key, position in known.items():
            if reach.matches(key):
                readable[key] = position
            else:
                frames += snapshot_frames(key, *position, ())
        if frames:
            self._send_later(subscriber, frames)
        return readable

    def unsubscribe(self, subscriber: PushReceiver, target: Target) -> None:
        """Drop a subscription."""
        self.subscriptions.remove(subscriber, target)
        self._count(target, -1)
        self.applied.unsubscribed(subscriber, target)

    def forget(self, subscriber: PushReceiver, targets: Iterable[Target]) -> None:
        """Drop all state of a disconnected subscriber."""
        for target in targets:
            self.subscriptions.remove(subscriber, target)
            self._count(target, -1)
        self._unsent_frames.pop(subscriber, None)
        subscriber.behind.clear()

    def catch_up(self, subscriber: PushReceiver) -> bool:
        """Send a subscriber one batch of missed updates; return whether to call again at once."""
        # Fetch all keys of the batch in one pass. Finding a dict's first key again and again gets
        # slow once many keys have been deleted from its front.
        lacking = list(islice(subscriber.behind, limits.CATCH_UP_SLICE))
        lacking.reverse()
        for _ in range(limits.CATCH_UP_SLICE):
            if not subscriber.can_push:
                return False
            frames = self._unsent_frames.get(subscriber)
            if frames:
                # Finish a partly sent message first, because no other push may come between its
                # frames.
                subscriber.send_push(frames.pop())
                if not frames:
                    del self._unsent_frames[subscriber]
            elif lacking:
                key = lacking.pop()
                known = subscriber.behind.pop(key)
                if not subscriber.behind:
                    # Free the memory: a dict keeps its hash table after its last key is removed.
                    subscriber.behind.clear()
                if not (frames := self._catch_up_frames(subscriber, key, known)):
                    continue
                self.pushes += 1
                if len(frames) == 1:
                    subscriber.send_push(frames[0])
                else:
                    self._unsent_frames[subscriber] = frames[::-1]
            else:
                return False
        return True

    def _catch_up_frames(
        self, subscriber: PushReceiver, key: ServiceKey, known: LogPosition
    ) -> list[bytes]:
        """Return what a subscriber lacks of a topic; nothing if this node cannot know that."""
        if (copy := self.relayed.topic(key)) is not None:
            return copy.catch_up(known)
        shard = shard_of(*key)
        if (suspended := self._suspended.get(shard)) is not None:
            # This subscriber may have no copy of the topic. Record the topic's position as ORIGIN,
            # which means "has nothing". `resume` then sends a full snapshot to all its subscribers.
            suspended.known[key] = ORIGIN
            return []
        if self._registry.placement.holds(shard) or (
            self.subscriptions.follows(subscriber, key) and not self.relayed.covers(key)
        ):
            return self._encode_catch_up(key, known)
        return []

    # --- shards come and go ----------------------------------------------------------------

    def suspend(self, state: ShardState, unsent: list[TopicChange]) -> None:
        """Stop pushing a shard, and record its subscribers' positions."""
        shard = state.shard
        has_audience = self.subscriptions.has_audience
        followed = [topic.key for topic in state.all_topics() if has_audience(topic.key)]
        suspended = self._suspended.get(shard)
        if suspended is not None:
            # The shard is already suspended. Nothing has been pushed since, so the recorded
            # positions still hold.
            for key in followed:
                suspended.known.setdefault(key, suspended.position)
            return
        suspended = self._suspended[shard] = SuspendedPositions(state.position)
        suspended.known.update(dict.fromkeys(followed, state.position))
        in_flight = [] if self._in_flight is None else [self._in_flight]
        own = (topic for topic in self._pending if not isinstance(topic, RelayedTopic))
        waiting = [topic for topic in own if shard_of(*topic.key) == shard]
        oldest: dict[ServiceKey, LogPosition] = {}
        for change in (*in_flight, *map(self._pending.pop, waiting), *unsent):
            key = change.topic.key
            if shard_of(*key) == shard and key not in oldest and has_audience(key):
                # A change in flight may have reached only some subscribers. Their positions are
                # then unknown, so all of them need a snapshot.
                is_in_flight = change is self._in_flight
                oldest[key] = ORIGIN if is_in_flight else position_at(state, change.since)
        suspended.known.update(oldest)
        self._snapshots.drop(state)

    def resume(self, state: ShardState) -> None:
        """Schedule a catch-up for every subscriber of a shard that has returned."""
        suspended = self._suspended.pop(state.shard, None)
        if suspended is None:
            return
        keys = dict.fromkeys(self.subscriptions.exact_in(state.shard))
        keys.update(dict.fromkeys(suspended.known))
        keys.update({topic.key: None for topic in state.all_topics() if topic.documents})
        lacking: dict[PushReceiver, None] = {}
        for key in keys:
            known = suspended.known.get(key, suspended.position)
            for subscriber in self.subscriptions.audience(key):
                subscriber.behind.setdefault(key, known)
                lacking[subscriber] = None
        for subscriber in lacking:
            subscriber.schedule_catch_up()

    def _encode_catch_up(self, key: ServiceKey, known: LogPosition) -> list[bytes]:
        state = self._registry.state_of(key)
        epoch = state.position.epoch
        service = state.topic(key)
        missing: CatchUp = state.catch_up(key, known)
        if missing.kind == "current":
            return current_frames(key, epoch, missing.revision)
        changed_at = 0 if service is None else service.revision
        companions = companions_of(state, key)
        if missing.kind == "delta":
            body = raw_pb2.RawDelta(
                service=key_to_wire(key),
                epoch=epoch,
                since=missing.since,
                revision=missing.revision,
                upserted=missing.upserted,
                removed=missing.removed,
                service_revision=changed_at,
                companions=companions,
            ).SerializeToString()
            return encode_message(Kind.PUSH, MessageType.DELTA, 0, body)
        cached = None if service is None else self._snapshots.get(service, epoch, companions)
        if cached is None:
            cached = snapshot_frames(
                key, epoch, missing.revision, missing.upserted, changed_at, companions
            )
            if service is not None:
                self._snapshots.put(service, epoch, cached, companions)
        return cached


class SnapshotCache:
    """Caches encoded snapshots, so that each is encoded only once when many subscribers reconnect.

    The cache is limited in bytes, and evicts its oldest entry first. An entry is valid for one
    epoch only, because a subscriber that has seen a newer epoch discards snapshots of an older one.
    """

    def __init__(self) -> None:
        self._kept: dict[Topic[Any], tuple[object, list[bytes]]] = {}
        self._bytes = 0
        self._swept = 0
        """The number of entries after the last sweep."""

    def get(self, service: Topic[Any], epoch: int, companions: object = None) -> list[bytes] | None:
        """Return a topic's snapshot if its epoch, revision and companions are still current."""
        kept = self._kept.get(service)
        current = (epoch, service.revision, companions)
        return kept[1] if kept is not None and kept[0] == current else None

    def drop(self, state: ShardState) -> None:
        """Evict the snapshots of a shard whose state is being dropped or replaced."""
        for service in state.all_topics():
            self._drop(service)

    def put(
        self, service: Topic[Any], epoch: int, frames: list[bytes], companions: object = None
    ) -> None:
        """Cache a snapshot."""
        if len(self._kept) > 2 * self._swept:
            # An entry keeps its topic alive, and an empty topic may have left its shard for good.
            for empty in [topic for topic in self._kept if not topic.documents]:
                self._drop(empty)
            self._swept = len(self._kept)
        self._drop(service)
        self._kept[service] = ((epoch, service.revision, companions), frames)
        self._bytes += sum(map(len, frames))
        while self._bytes > limits.SNAPSHOT_CACHE_BYTES:
            self._drop(next(iter(self._kept)))

    def _drop(self, service: Topic[Any]) -> None:
        kept = self._kept.pop(service, None)
        if kept is not None:
            self._bytes -= sum(map(len, kept[1]))
