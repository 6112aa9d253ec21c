"""How other products' ports read the node's cache of topics, wherever their shards are.

A subscription starts with the first read of a topic or group, and ends when no client has used it
for a while. Callers check access rights.

Invariants: reads continue in a partition; a read that follows a write through this node includes
that write.
"""

from __future__ import annotations

import asyncio
import copy
from collections import OrderedDict
from collections.abc import Callable, Iterator
from contextlib import suppress
from itertools import chain
from typing import cast

from google.protobuf.message import Message

from ssgovern import limits
from ssgovern.errors import UnavailableError
from ssgovern.model import Pattern, ServiceKey, check_name, valid_key
from ssgovern.model.restores import awaits_owners
from ssgovern.sdk.client.subscriptions.documents import ReceivedDocument, read_instances
from ssgovern.sdk.client.subscriptions.watch import Target
from ssgovern.sdk.client.subscriptions.watches import Watches
from ssgovern.sdk.client.values import Change
from ssgovern.server.api.foreign.own_shards import own_topics
from ssgovern.server.api.http.backend import Backend
from ssgovern.server.api.topics.cache import CacheEntry, CacheTable, TopicCache
from ssgovern.server.api.topics.copies import TopicCopy
from ssgovern.wire.pb import configuration_pb2, model_pb2

_UNHEALTHY = model_pb2.Instance(unhealthy=True).SerializeToString()
"""An encoded instance without these bytes is healthy, and needs no decoding."""
_LOADING_S = (limits.FOREIGN_OWN_SHARDS_AFTER_MS + limits.FOREIGN_LOAD_MS) / 1000.0


type OnChange[M: Message] = Callable[[ServiceKey, list[M], list[M]], None]
"""Receives a key, its added or changed documents, and its removed ones. Must not raise."""


class ChangeClock:
    """Issues change numbers that are comparable across shards, unlike revisions.

    This is a hybrid logical clock that counts milliseconds. It never falls below a number that this
    node has issued or observed. The clocks of two nodes differ by about as much as their wall
    clocks do.
    """

    def __init__(self, wall_ms: Callable[[], int]) -> None:
        self._wall_ms = wall_ms
        self._last = 0

    def now(self) -> int:
        """Return the clock's current number, for a response. No change so far has a higher one."""
        self._last = max(self._last, self._wall_ms())
        return self._last

    def tick(self) -> int:
        """Return the number for a new change, which is higher than every earlier number."""
        self._last = max(self._last + 1, self._wall_ms())
        return self._last

    def observe(self, number: int) -> bool:
        """Advance the clock to a number that a client got from another node.

        If the number is too far ahead, leave the clock unchanged and return False.
        """
        if number > max(self._last, self._wall_ms() + limits.FOREIGN_CLOCK_AHEAD_MS):
            return False
        self._last = max(self._last, number)
        return True


class CachedTopic[M: Message](CacheEntry):
    """The subscription to one topic or group. It lasts while it has listeners or observers.

    A failed subscription (`watch.error`) stays failed: open its target again to get a new one.
    """

    def __init__(
        self,
        target: Target,
        kind: type[TopicCopy[M]],
        watches: Watches,
        clock: ChangeClock,
        node: Backend | None,
    ) -> None:
        super().__init__()
        self._node = node
        self._opened_s = self.used_s
        self.target = target
        self.changed_at = clock.tick()
        """The `ChangeClock` number of the last change, or of the subscription's start."""
        self.listeners: dict[OnChange[M], None] = {}
        """Called with every change. Callers add and remove their listeners directly."""
        self.observers: dict[Callable[[], None], None] = {}
        """Called after every change, and when the subscription fails. They must not raise."""
        self.on_dropped: list[Callable[[], None]] = []
        """Called when the cache ends or replaces the subscription."""
        self.readers: dict[str, dict[str, None]] = {}
        """The ports whose clients have read each name; under "", those that were given all."""
        self.writes_shown = 0
        """How many writes the cache had noted when the copy was last found to lack none."""
        self._kind = kind
        self._clock = clock
        followed: Target
        if isinstance(target, Pattern):
            followed = Pattern(
                *kind.topic(ServiceKey(target.namespace, target.group, target.prefix))
            )
        else:
            followed = kind.topic(target)
        self.watches, self.watch = watches, watches.open(followed, self)
        # The relay's view of such a topic has the class `kind`.
        self._copies = cast("dict[ServiceKey, TopicCopy[M]]", self.watch.views)

    def __repr__(self) -> str:
        return f"<CachedTopic {self.watch.target} observers={len(self.observers)}>"

    @property
    def is_in_use(self) -> bool:
        """Whether a listener, an observer or a waiting request depends on the subscription."""
        is_loading = not self.watch.is_loaded and (
            asyncio.get_running_loop().time() - self._opened_s < _LOADING_S
        )
        return is_loading or bool(self.listeners or self.observers)

    def close(self) -> None:
        self.watches.release(self.watch, self)
        for callback in self.on_dropped:
            callback()

    async def load(self) -> None:
        """Wait for the first complete copy. Raises UnavailableError or the subscription's error."""
        watch, node = self.watch, self._node
        if not watch.is_loaded and node is not None:
            if not node.serving_status.is_alone:
                await self._settle(self._opened_s + limits.FOREIGN_OWN_SHARDS_AFTER_MS / 1000.0)
            self._maybe_preload(node)
        if not watch.is_loaded:
            await self._settle(asyncio.get_running_loop().time() + limits.FOREIGN_LOAD_MS / 1000.0)
        if watch.error is not None or not watch.is_loaded:
            raise watch.error or UnavailableError(f"no copy of {self.target} is reachable")

    def _maybe_preload(self, node: Backend) -> None:
        if self.watch.is_loaded or self.watch.error is not None:
            return
        if (own := own_topics(node.registry, self.watch.target)) is None:
            node.serving_status.check_not_alone()
        else:
            self.watches.preload(self.watch, own)

    async def _settle(self, until_s: float) -> None:
        with suppress(TimeoutError):
            async with asyncio.timeout_at(until_s):
                await self.watch.settled.wait()

    def copy_of(self, key: ServiceKey) -> TopicCopy[M]:
        """Return the copy of one of the subscribed topics; it is empty if there is none."""
        topic = self._kind.topic(key)
        return self._copies.get(topic) or self._kind(topic)

    def copies(self) -> Iterator[TopicCopy[M]]:
        """Yield the topics that have documents. Do not await while iterating."""
        return (topic_copy for topic_copy in self._copies.values() if not topic_copy.is_empty)

    async def changed(self) -> None:
        """Wait for the next change, or the end of the subscription. The caller sets the timeout."""
        waiter = asyncio.get_running_loop().create_future()

        def wake() -> None:
            if not waiter.done():
                waiter.set_result(None)

        self.observers[wake] = None
        try:
            await waiter
        finally:
            del self.observers[wake]

    def notify(self) -> None:
        """Call the observers."""
        for observer in list(self.observers):
            observer()

    def on_change(self, change: Change[ReceivedDocument]) -> None:
        """Notify listeners and observers."""
        self.changed_at = self._clock.tick()
        key = ServiceKey(self.target.namespace, self.target.group, change.service)
        if change.removed and self.copy_of(key).is_empty:
            self.readers.pop(key.service, None)
        if self.listeners:
            upserted = self._kind.decoded(change.added + change.changed)
            removed = self._kind.decoded(change.removed)
            for listener in list(self.listeners):
                listener(key, upserted, removed)
        self.notify()

    def on_ended(self) -> None:
        """Notify the observers of the failure."""
        self.notify()


class ListWithheldError(UnavailableError):
    """A list is withheld after a restore. A subscription to it is still in force."""


class PortTopics[M: Message]:
    """The ports' subscriptions to one kind of topic.

    Its keys are plain: those of items lack the prefix of their topics.
    """

    def __init__(
        self,
        cache: TopicCache,
        kind: type[TopicCopy[M]],
        wall_ms: Callable[[], int],
        node: Backend | None = None,
    ) -> None:
        """The shards of `node` supply a first copy if the cluster does not."""
        self._node = node
        self.clock = ChangeClock(wall_ms)
        self._cache = cache
        self._kind = kind
        self._loop = asyncio.get_running_loop()
        unused_s = limits.FOREIGN_UNUSED_MS / 1000.0
        self._topics: CacheTable[Target, CachedTopic[M]] = cache.add_table(kind.plural, unused_s)
        self._groups: CacheTable[Target, CachedTopic[M]] = cache.add_table(
            f"groups of {kind.plural}", unused_s, limits.FOREIGN_GROUPS_MAX, "use fewer groups"
        )
        """Groups have room of their own, so that many single topics cannot crowd them out."""
        self._written: OrderedDict[ServiceKey, tuple[int, float]] = OrderedDict()
        """For each key recently written through this node: (revision, deadline).

        Until the deadline, reads wait for the copy to reach that revision.
        """
        self._writes_noted = [0]
        """One number, in a list so that `for_port` shares it."""
        self._port = ""

    def for_port(self, port: str) -> PortTopics[M]:
        """Return the same subscriptions, for the reads of one port's clients."""
        view = copy.copy(self)
        view._port = port
        return view

    def ports_of(self, key: ServiceKey) -> list[str]:
        """Return the ports whose clients have recently read or follow a topic."""
        found = self._topics.entries.get(key), self._groups.entries.get(_group_of(key))
        readers = [
            topic.readers.get(name, {}) for topic in found if topic for name in ("", key.service)
        ]
        return sorted({port for ports in readers for port in ports} - {""})

    def note_reader(self, topic: CachedTopic[M], name: str = "") -> None:
        """Record that a client of this port was given a subscription's topics, or the named one."""
        topic.readers.setdefault(name, {})[self._port] = None

    def render_again(self, key: ServiceKey) -> None:
        """Drop a topic's cached responses and call its listeners, though no document changed."""
        if (group := self._groups.entries.get(_group_of(key))) is not None:
            group.copy_of(key).rendered.clear()
        if (own := self._topics.entries.get(key)) is not None:
            own.copy_of(key).rendered.clear()
            for listener in list(own.listeners):
                listener(key, [], [])

    def __len__(self) -> int:
        return len(self._topics) + len(self._groups)

    def __iter__(self) -> Iterator[CachedTopic[M]]:
        return chain(self._topics.entries.values(), self._groups.entries.values())

    # --- reading ---------------------------------------------------------------------------

    async def read(self, key: ServiceKey) -> TopicCopy[M]:
        """Return a copy, valid until the caller's next await. Raises as `follow` does."""
        return self.peek(key) or (await self.follow(key)).copy_of(key)

    def peek(self, key: ServiceKey) -> TopicCopy[M] | None:
        """Return a copy without waiting.

        Returns None if the copy is not loaded, or does not yet show a recent write through this
        node.
        """
        found = self._topics.use(key) or self._groups.use(_group_of(key))
        if found is None or not found.watch.is_loaded or found.watch.error is not None:
            return None
        held = found.copy_of(key)
        if not held.is_empty:
            self.note_reader(found, key.service)
        return None if self._lacks_write(found, key) else held

    def followed(self, key: ServiceKey) -> CachedTopic[M] | None:
        """Return the result of `follow`, or None if that would have to wait."""
        found = self._topics.use(key)
        if found is None or not found.watch.is_loaded or found.watch.error is not None:
            return None
        self.note_reader(found)
        return None if key in self._written and self._lacks_write(found, key) else found

    async def group(self, namespace: str, group: str) -> CachedTopic[M]:
        """Follow all topics of a group. Raises as `follow` does."""
        return await self.follow(Pattern(namespace, group, ""))

    async def follow(self, target: Target) -> CachedTopic[M]:
        """Return the subscription to a target once it is ready. Raises as `open` and `ready` do."""
        found = await self.open(target)
        await self.ready(found)
        return found

    async def open(self, target: Target) -> CachedTopic[M]:
        """Subscribe to a target if necessary, without waiting, so that many can load at once.

        Raises InvalidArgumentError for an invalid name, and CacheFullError.
        """
        table = self._groups if isinstance(target, Pattern) else self._topics
        relay = self._cache.relay or await self._cache.connect()
        found = table.use(target)
        if found is None or found.watch.error is not None:
            _check_target(target)
            table.make_room(target)
            if found is not None:
                table.drop(target)
            found = CachedTopic(target, self._kind, relay.watches, self.clock, self._node)
            table.entries[target] = found
        if not isinstance(target, Pattern):
            self.note_reader(found)
        return found

    async def ready(self, topic: CachedTopic[M]) -> None:
        """Wait until a subscription has loaded, and a little for this node's own writes.

        Raises as `CachedTopic.load` does. `peek` shows whether a write is still missing.
        """
        await topic.load()
        if topic.writes_shown != self._writes_noted[0]:
            await self._await_writes(topic)

    # --- after a restore -------------------------------------------------------------------

    def has_unclaimed(self) -> bool:
        """Whether this node knows of instances that await their owners after a restore."""
        return self._node is not None and self._node.registry.has_unclaimed()

    def withholds(self, service: TopicCopy[model_pb2.Instance]) -> bool:
        """Whether a client must keep the list that it has, because the owners are not back yet.

        Other products' clients keep a list only while they get no other, as during the outage.
        """
        if service.is_settled:
            return False
        if service.is_empty:
            # The service may be newer than the backup.
            return self.has_unclaimed()
        if awaits_owners not in service.rendered:
            encoded = [document.encoded for document in service.documents]
            may_wait = any(_UNHEALTHY in document for document in encoded)
            service.is_settled = not (may_wait and awaits_owners(list(read_instances(encoded))))
            service.rendered[awaits_owners] = True
        return not service.is_settled

    def check_claimed(self, service: TopicCopy[model_pb2.Instance]) -> None:
        """Raise UnavailableError if a service's list is withheld."""
        if self.withholds(service):
            raise restoring_error()

    # --- reading one's own writes ----------------------------------------------------------

    def note_write(self, key: ServiceKey, revision: int) -> None:
        """Record a write, so that the next reads of `key` wait until they see `revision`."""
        written, now_s = self._written, self._loop.time()
        self._writes_noted[0] += 1
        before, _ = written.pop(key, (0, 0.0))
        written[key] = max(before, revision), now_s + limits.FOREIGN_OWN_WRITE_MS / 1000.0
        while next(iter(written.values()))[1] < now_s:
            written.popitem(last=False)

    def _lacks_write(self, topic: CachedTopic[M], key: ServiceKey) -> bool:
        revision, until_s = self._written.get(key, (0, 0.0))
        return until_s > self._loop.time() and topic.copy_of(key).position.revision < revision

    async def _await_writes(self, topic: CachedTopic[M]) -> None:
        target = topic.target
        keys = (
            list(filter(target.matches, self._written)) if isinstance(target, Pattern) else [target]
        )
        # Wait only for the writes made so far, so that a steady stream of new writes cannot delay
        # the read.
        awaited = {key: self._written[key][0] for key in keys if self._lacks_write(topic, key)}
        if not awaited:
            topic.writes_shown = self._writes_noted[0]
            return
        with suppress(TimeoutError):
            async with asyncio.timeout(limits.FOREIGN_OWN_WRITE_MS / 1000.0):
                for key, revision in awaited.items():
                    while topic.copy_of(key).position.revision < revision:
                        await topic.changed()
                        if topic.watch.error is not None:
                            raise topic.watch.error


def restoring_error() -> ListWithheldError:
    """Return the error for a list that is withheld after a restore."""
    return ListWithheldError(
        "the cluster was just restored from a backup, and instances are still registering again:"
        f" keep your list, and retry within {limits.RESTORE_GRACE_MS // 1000} s"
    )


def _group_of(key: ServiceKey) -> Pattern:
    return Pattern(key.namespace, key.group, "")


def _check_target(target: Target) -> None:
    if isinstance(target, Pattern):
        check_name("namespace", target.namespace)
        check_name("group", target.group)
    else:
        valid_key(*target)


type ServiceCache = PortTopics[model_pb2.Instance]
type ItemCache = PortTopics[configuration_pb2.ConfigVersion]
type CachedServices = CachedTopic[model_pb2.Instance]
