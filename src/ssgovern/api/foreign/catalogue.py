"""A node's copy of the services that its foreign clients read, wherever their shards are.

The copy is an ordinary subscription of the node's gateway. It starts with the first read of a
service or group and ends when no client has used it for a while. Callers check access rights.

Invariants: a list never reverts to an older state; an outage never empties a list, so reads
continue in a partition; a read that follows a write through this node includes that write.
"""

from __future__ import annotations

import asyncio
from collections import OrderedDict
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from typing import Any, cast

from ssgovern import limits
from ssgovern.api.gateway import Gateway
from ssgovern.client.following.documents import ReceivedDocument
from ssgovern.client.following.view import ServiceView
from ssgovern.client.following.watch import Target, Watch
from ssgovern.client.following.watches import Watches
from ssgovern.client.values import Change
from ssgovern.errors import OverloadedError, UnavailableError
from ssgovern.model import Instance, LogPosition, Pattern, ServiceKey, check_name, valid_key
from ssgovern.wire.codec import decode
from ssgovern.wire.pb import model_pb2

OnChange = Callable[[ServiceKey, list[model_pb2.Instance], list[model_pb2.Instance]], None]
"""Receives a service, its added or changed instances, and its removed ones. Must not raise."""


class ServiceCopy(ServiceView):
    """This node's up-to-date list of one service's instances.

    The instances are kept encoded, including the fields that only a foreign protocol knows.
    """

    __slots__ = ("_pushed_revision", "rendered", "revision")

    def __init__(self, key: ServiceKey) -> None:
        super().__init__(key)
        self.revision = 0
        """The shard revision of the last change, which is the same on every node.

        If the service has been empty for a long time, this revision may be later than its last
        change.
        """
        self.rendered: dict[object, Any] = {}
        """A cache of encoded responses, cleared on every change. Callers must limit its size."""
        self._pushed_revision = 0

    def messages(self) -> list[model_pb2.Instance]:
        """Decode the instances, in the order of their ids."""
        return _decoded(self.instances)

    def find(self, instance_id: str) -> model_pb2.Instance | None:
        """Decode one instance, if it exists."""
        found = self._by_id.get(instance_id)
        return None if found is None else _decoded([found])[0]

    def read(self, encoded: Iterable[bytes], service_revision: int) -> Iterable[Instance]:
        """Note the service's revision from a push, and pair each encoded instance with its id."""
        self._pushed_revision = service_revision
        # Only the id is needed, so decode each instance as a `Document`, which is faster. That
        # works because `Instance` and `Document` keep their id in the same protobuf field.
        found = [ReceivedDocument(decode(model_pb2.Document, each).id, each) for each in encoded]
        return cast("Iterable[Instance]", found)

    def _moved(
        self,
        position: LogPosition,
        added: list[Instance],
        changed: list[Instance],
        removed: list[Instance],
    ) -> Change | None:
        self.revision = max(self.revision, self._pushed_revision or position.revision)
        self.rendered.clear()
        return super()._moved(position, added, changed, removed)


def _decoded(documents: Iterable[Instance]) -> list[model_pb2.Instance]:
    found = cast("Iterable[ReceivedDocument]", documents)
    return [model_pb2.Instance.FromString(each.encoded) for each in found]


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


class Followed:
    """One subscribed service or group. It stays subscribed while it has listeners or waiters."""

    def __init__(self, target: Target, watches: Watches, clock: ChangeClock) -> None:
        self.target = target
        self.changed_at = clock.tick()
        """The `ChangeClock` number of the last change, or of the subscription's start."""
        self.listeners: dict[OnChange, None] = {}
        """Called after every change. Callers add and remove their listeners directly."""
        self.used_s = 0.0
        self._clock = clock
        self._waiters: dict[asyncio.Future[None], None] = {}
        self.watch: Watch = watches.open(target, self)

    def __repr__(self) -> str:
        return f"<Followed {self.target} waiters={len(self._waiters)}>"

    @property
    def is_in_use(self) -> bool:
        """Whether a listener or a waiting request depends on the subscription."""
        return bool(self.listeners or self._waiters)

    def copy_of(self, key: ServiceKey) -> ServiceCopy:
        """Return the copy of one of the subscribed services; it is empty if there is none."""
        found = self.watch.views.get(key)
        return ServiceCopy(key) if found is None else cast("ServiceCopy", found)

    def services(self) -> Iterator[ServiceCopy]:
        """Yield the services that have instances. Do not await while iterating."""
        copies = cast("Iterable[ServiceCopy]", self.watch.views.values())
        return (each for each in copies if not each.is_empty)

    async def changed(self) -> None:
        """Wait for the next change, or the end of the subscription. The caller sets the timeout."""
        waiter = asyncio.get_running_loop().create_future()
        self._waiters[waiter] = None
        try:
            await waiter
        finally:
            self._waiters.pop(waiter, None)

    def on_change(self, change: Change) -> None:
        """Notify listeners and waiters."""
        self.changed_at = self._clock.tick()
        if self.listeners:
            upserted = _decoded(change.added + change.changed)
            removed = _decoded(change.removed) if change.removed else []
            for listener in list(self.listeners):
                listener(change.key, upserted, removed)
        self.on_ended()

    def on_ended(self) -> None:
        """Wake the waiters."""
        for waiter in self._waiters:
            if not waiter.done():
                waiter.set_result(None)


class Catalogue:
    """All subscriptions of a node's foreign protocols."""

    def __init__(self, gateway: Gateway, wall_ms: Callable[[], int]) -> None:
        self.clock = ChangeClock(wall_ms)
        self._gateway = gateway
        self._loop = asyncio.get_running_loop()
        self._watches: Watches | None = None
        self._followed: OrderedDict[Target, Followed] = OrderedDict()
        """The subscriptions, with the least recently used first."""
        self._written: OrderedDict[ServiceKey, tuple[int, float]] = OrderedDict()
        """For each service recently written through this node: (revision, deadline).

        Until the deadline, reads wait for the copy to reach that revision.
        """

    def __len__(self) -> int:
        return len(self._followed)

    # --- reading ---------------------------------------------------------------------------

    async def service(self, key: ServiceKey) -> ServiceCopy:
        """Return a service's list, valid until the caller's next await.

        Raises the same errors as `follow`.
        """
        return self.peek(key) or (await self.follow(key)).copy_of(key)

    def peek(self, key: ServiceKey) -> ServiceCopy | None:
        """Return the local copy of a service, without waiting.

        Returns None if the copy is not loaded, or does not yet show a recent write through this
        node.
        """
        found = self._followed.get(key) or self._followed.get(Pattern(key.namespace, key.group, ""))
        if found is None or not found.watch.is_loaded or found.watch.error is not None:
            return None
        self._use(found)
        return None if self._lacks_write(found, key) else found.copy_of(key)

    async def group(self, namespace: str, group: str) -> Followed:
        """Follow all services of a group. Raises the same errors as `follow`."""
        return await self.follow(Pattern(namespace, group, ""))

    async def follow(self, target: Target) -> Followed:
        """Subscribe to a target if necessary, and return the subscription once it has loaded.

        Raises InvalidArgumentError for an invalid name, UnavailableError and OverloadedError.
        """
        found = self._followed.get(target)
        if found is None or found.watch.error is not None:
            found = await self._subscribe(target)
        self._use(found)
        if not found.watch.is_loaded:
            with suppress(TimeoutError):
                async with asyncio.timeout(limits.FOREIGN_LOAD_MS / 1000.0):
                    await found.watch.settled.wait()
        if not found.watch.is_loaded:
            raise found.watch.error or UnavailableError(f"no copy of {target} is reachable")
        if self._written:
            await self._await_writes(found)
        return found

    # --- reading one's own writes ----------------------------------------------------------

    def note_write(self, key: ServiceKey, revision: int) -> None:
        """Record a write to a service, so that the next reads wait until they see `revision`."""
        written, now_s = self._written, self._loop.time()
        before, _ = written.pop(key, (0, 0.0))
        written[key] = max(before, revision), now_s + limits.FOREIGN_OWN_WRITE_MS / 1000.0
        while next(iter(written.values()))[1] < now_s:
            written.popitem(last=False)

    def _lacks_write(self, followed: Followed, key: ServiceKey) -> bool:
        revision, until_s = self._written.get(key, (0, 0.0))
        return until_s > self._loop.time() and followed.copy_of(key).position.revision < revision

    async def _await_writes(self, followed: Followed) -> None:
        target = followed.target
        keys = (
            list(filter(target.matches, self._written)) if isinstance(target, Pattern) else [target]
        )
        # Wait only for the writes made so far, so that a steady stream of new writes cannot delay
        # the read.
        awaited = {key: self._written[key][0] for key in keys if self._lacks_write(followed, key)}
        if not awaited:
            return
        with suppress(TimeoutError):
            async with asyncio.timeout(limits.FOREIGN_OWN_WRITE_MS / 1000.0):
                for key, revision in awaited.items():
                    while followed.copy_of(key).position.revision < revision:
                        await followed.changed()

    # --- subscriptions ---------------------------------------------------------------------

    async def _subscribe(self, target: Target) -> Followed:
        if isinstance(target, Pattern):
            check_name("namespace", target.namespace)
            check_name("group", target.group)
        else:
            valid_key(*target)
        if self._watches is None:
            self._watches = await self._gateway.watches(ServiceCopy)
        found = self._followed.get(target)
        if found is None or found.watch.error is not None:
            self._make_room(target)
            found = self._followed[target] = Followed(target, self._watches, self.clock)
        return found

    def _use(self, followed: Followed) -> None:
        followed.used_s = self._loop.time()
        self._followed.move_to_end(followed.target)

    def _make_room(self, target: Target) -> None:
        peers: Iterable[Followed] = self._followed.values()
        count, most = len(self._followed), limits.FOREIGN_FOLLOWED_MAX
        if isinstance(target, Pattern):
            groups = [each for each in peers if isinstance(each.target, Pattern)]
            if len(groups) >= limits.FOREIGN_GROUPS_MAX:
                peers, count, most = groups, len(groups), limits.FOREIGN_GROUPS_MAX
        if count < most:
            return
        unused = next((each for each in peers if not each.is_in_use and each.watch.is_loaded), None)
        if unused is None:
            raise OverloadedError(
                f"this node follows {most} services or groups already: ask another node", limit=most
            )
        self._drop(unused)

    def _drop(self, followed: Followed) -> None:
        assert self._watches is not None, "it opened this watch"
        del self._followed[followed.target]
        self._watches.release(followed.watch, followed)

    async def run(self) -> None:
        """End unused subscriptions, until cancelled."""
        unused_s = limits.FOREIGN_UNUSED_MS / 1000.0
        while True:
            await asyncio.sleep(unused_s / 4)
            before_s = self._loop.time() - unused_s
            for each in list(self._followed.values()):
                if each.used_s < before_s and not each.is_in_use:
                    self._drop(each)
