"""Shows configuration items as nodes: one item for each node, named by its path.

Invariants: a read and the watch that it sets see the same state; a write is decided at the item's
primary. A node exists because items lie below it only in Spring's configuration, and in groups that
the connection follows as a tree: otherwise every node would follow all of Dubbo's metadata.
"""

from __future__ import annotations

import asyncio
import zlib
from collections.abc import Callable
from contextlib import suppress
from typing import NamedTuple

from ssgovern import limits
from ssgovern.capabilities.configuration import guards
from ssgovern.capabilities.configuration.cached_items import CachedItem, CachedItems
from ssgovern.capabilities.configuration.items_for import READ, ItemsFor
from ssgovern.errors import (
    NotFoundError,
    RevisionConflictError,
    UnauthenticatedError,
    UnavailableError,
)
from ssgovern.model import DEFAULT_GROUP, ServiceKey
from ssgovern.protocols.zookeeper.folders import Children, with_children
from ssgovern.protocols.zookeeper.groups import ItemGroup, events_between, identity_of
from ssgovern.protocols.zookeeper.paths import CONFIG_GROUP
from ssgovern.protocols.zookeeper.watches import Watcher, WatchKind
from ssgovern.protocols.zookeeper.wire import (
    ANY_VERSION,
    Code,
    RequestRefusedError,
    WatchEvent,
    Znode,
)
from ssgovern.sdk.configuration.audience import AudienceIdentity
from ssgovern.sdk.configuration.values import ConfigVersion
from ssgovern.server.api.foreign.callers import Caller
from ssgovern.server.api.foreign.context import ProtocolContext
from ssgovern.server.api.foreign.port_topics import CachedTopic
from ssgovern.server.service.guards import Guard
from ssgovern.wire.pb import configuration_pb2 as pb

_Topic = CachedTopic[pb.ConfigVersion]


class _Sources(NamedTuple):
    """The subscriptions from which one caller's view of a node follows."""

    caller: Caller
    key: ServiceKey
    item: CachedItem | None
    group: ItemGroup | None

    @property
    def identity(self) -> AudienceIdentity:
        return identity_of(self.caller)

    @property
    def topics(self) -> list[_Topic]:
        return [cached.topic for cached in (self.item, self.group) if cached is not None]

    @property
    def children(self) -> set[str]:
        return set() if self.group is None else self.group.children(self.caller, self.key)

    @property
    def stored(self) -> int:
        """The number of the stored version; 0 if there is none."""
        version = None if self.item is None else self.item.version_for(self.identity)
        return 0 if version is None else version.version

    def observe(self, observer: Callable[[], None]) -> Callable[[], None]:
        """Call `observer` on each change, until the returned function is called."""
        topics = self.topics
        for topic in topics:
            topic.observers[observer] = None

        def release() -> None:
            for topic in topics:
                del topic.observers[observer]

        return release


class ItemNodes:
    """Reads, watches and writes items. Methods check rights and raise `SsGovernError`s."""

    def __init__(self, context: ProtocolContext) -> None:
        self._context = context
        self._cached = CachedItems(context)
        self._groups: dict[_Topic, ItemGroup] = {}

    # --- reading ---------------------------------------------------------------------------

    async def read(
        self, caller: Caller, key: ServiceKey, *, as_tree: bool
    ) -> tuple[Children | None, Callable[[Watcher, WatchKind, str], None]]:
        """Return a node, and a function that watches it if called before the next `await`."""
        sources = await self._open(caller, key, as_tree=as_tree)
        if as_tree:
            await _until_agreed(sources)
        changes: list[None] = [None]
        version = None
        while changes and sources.item is not None:
            changes.clear()
            release = sources.observe(lambda: changes.append(None))
            try:
                version = await self._cached.read(caller, key, sources.identity)
            finally:
                release()
        names = sources.children
        found = None
        if version is not None or names or not key.service:
            node = None if version is None else self._node_of(version, sources.item)
            found = with_children(names, node)

        def watch(watcher: Watcher, kind: WatchKind, path: str) -> None:
            if watcher.add(kind, path):
                observed = sources
                if kind is WatchKind.DATA and sources.item and sources.item.derived:
                    # Any notification fires the watch of a derived item, so leave the group's out.
                    observed = sources._replace(group=None)
                observer = self._observer(observed, watcher, kind, path, exists=found is not None)
                watcher.on_removal(kind, path, observed.observe(observer))

        return found, watch

    async def lasting_observer(
        self,
        caller: Caller,
        key: ServiceKey,
        fire: Callable[[WatchEvent, str], None],
        on_failed: Callable[[], None],
        *,
        recursive: bool,
    ) -> Callable[[], Callable[[], None]]:
        """Return a function that starts a lasting watch, if called before the next `await`.

        That function returns another, which ends the watch. `fire` gets the name of an item.
        """
        group = (await self._open(caller, key, as_tree=True)).group
        assert group is not None, "a tree has its group"
        sources = _Sources(caller, key, None, group)
        states = group.states(caller, key, recursive=recursive)

        def observe() -> None:
            nonlocal states
            try:
                before, states = states, group.states(caller, key, recursive=recursive)
            except UnauthenticatedError:
                on_failed()
                return
            events = events_between(before, states)
            if not recursive:
                own = [entry for entry in events if entry[1] == key.service]
                has_other_children = (before.keys() ^ states.keys()) - {key.service}
                events = [(WatchEvent.CHILDREN, key.service), *own] if has_other_children else own
            for event in events:
                fire(*event)
            if group.topic.watch.error is not None:
                on_failed()

        return lambda: sources.observe(observe)

    async def _open(self, caller: Caller, key: ServiceKey, *, as_tree: bool) -> _Sources:
        context, item, group = self._context, None, None
        if as_tree or key.group == CONFIG_GROUP:
            context.access.check_somewhere(caller.principal, READ, key)
            context.access.reach(caller.principal, READ, namespace=key.namespace)
            group = await self._group(key)
            if group.listing is not None:
                await group.listing.read()
        # The right to the items in a folder is enough to see the folder.
        below = key._replace(service=f"{key.service}/")
        allows = context.access.allows
        is_only_folder = group is not None and (
            not allows(caller.principal, READ, key)
            and (allows(caller.principal, READ, below) or group.children(caller, key))
        )
        if key.service and not is_only_folder:
            item = await self._cached.open(caller, key)
            await context.item_cache.ready(item.topic)
        return _Sources(caller, key, item, group)

    def _node_of(self, version: ConfigVersion, item: CachedItem | None) -> Znode:
        content, revision = version.content or b"", version.revision
        # A derived item has no version, and CuratorCache reports only a changed one.
        number = version.version - 1 if version.version else zlib.crc32(content) >> 1
        if item is not None and item.derived is not None:
            # It has no revision either, and Curator's TreeCache ignores a change unless that rises.
            # The time of the first read stands in, also for a stored item that hides it.
            seen, revision = item.rendered.get(Znode, (None, 0))
            if seen != number:
                revision = self._context.item_cache.clock.tick()
                item.rendered[Znode] = number, revision
        return Znode(content, number, revision, version.published_at_ms)

    async def _group(self, key: ServiceKey) -> ItemGroup:
        topic = await self._context.item_cache.group(key.namespace, key.group)
        if topic not in self._groups:
            listing = self._cached.open_listing(key.namespace, key.group, topic.notify)
            self._groups[topic] = ItemGroup(self._context.access, topic, listing)
            topic.on_dropped.append(lambda: self._forget(topic))
        return self._groups[topic]

    def _forget(self, topic: _Topic) -> None:
        if (listing := self._groups.pop(topic).listing) is not None:
            listing.close()

    def _observer(
        self, sources: _Sources, watcher: Watcher, kind: WatchKind, path: str, *, exists: bool
    ) -> Callable[[], None]:
        item, topics = sources.item, sources.topics
        stored, names = sources.stored, sources.children
        # The content of a derived item is not known without waiting, so any change counts.
        is_derived = item is not None and item.derived is not None
        lists = kind is WatchKind.CHILDREN
        changed = WatchEvent.CHANGED if exists else WatchEvent.CREATED

        def observe() -> None:
            if not watcher.has(kind, path):
                return
            try:
                now = sources.children
            except UnauthenticatedError:
                now = names
            if any(topic.watch.error for topic in topics):
                # The client reads again, which renews the subscription or reports the error.
                watcher.fire(WatchEvent.CHILDREN if lists else changed, path)
            elif not (sources.stored or now or is_derived or not sources.key.service):
                if exists:
                    watcher.fire(WatchEvent.DELETED, path)
            elif lists:
                if now != names:
                    watcher.fire(WatchEvent.CHILDREN, path)
            elif sources.stored != stored or not exists or (is_derived and not stored):
                watcher.fire(changed, path)

        return observe

    # --- writing ---------------------------------------------------------------------------

    async def create(self, caller: Caller, key: ServiceKey, data: bytes) -> Znode:
        """Publish an item that does not exist."""
        version = pb.ConfigVersion(type="text", content=data)
        return await self._publish(caller, key, version, 0, Code.NODE_EXISTS)

    async def set(self, caller: Caller, key: ServiceKey, data: bytes, expected: int) -> Znode:
        """Publish the next version of an item, keeping its type, description and labels."""
        before = await self._present(caller, guards.PUBLISH, key, expected)
        version = pb.ConfigVersion(
            type=before.type, content=data, description=before.description, labels=before.labels
        )
        condition = None if expected == ANY_VERSION else before.version
        return await self._publish(caller, key, version, condition, Code.BAD_VERSION)

    async def delete(self, caller: Caller, key: ServiceKey, expected: int) -> None:
        """Delete an item that has no children."""
        guards.DELETE.check(self._context.actor(caller), key)
        # A recursive delete arrives as single deletes, so none of these may succeed.
        if key.group == DEFAULT_GROUP or key.service.startswith("@"):
            raise RequestRefusedError(
                Code.NO_AUTH,
                "this port deletes no rules, and no items of the default group, which other"
                " programs share: use `ss-govern config delete`",
            )
        if key.service in (await self._group(key)).folders():
            raise RequestRefusedError(Code.NOT_EMPTY)
        before = await self._present(caller, guards.DELETE, key, expected)
        condition = None if expected == ANY_VERSION else before.version
        await self._publish(
            caller, key, pb.ConfigVersion(deleted=True), condition, Code.BAD_VERSION
        )

    async def _present(
        self, caller: Caller, guard: Guard, key: ServiceKey, expected: int
    ) -> pb.ConfigVersion:
        latest = await ItemsFor.client(self._context, caller).reading_with(guard).latest(key)
        if not latest.present:
            raise RequestRefusedError(Code.NO_NODE)
        if expected not in (ANY_VERSION, latest.versions[0].version - 1):
            raise RequestRefusedError(Code.BAD_VERSION)
        return latest.versions[0]

    async def _publish(
        self,
        caller: Caller,
        key: ServiceKey,
        version: pb.ConfigVersion,
        if_version: int | None,
        conflict: Code,
    ) -> Znode:
        items = ItemsFor.client(self._context, caller)
        try:
            response = await items.publish_or_text(
                key, version, if_version=if_version, repeatable=False
            )
        except RevisionConflictError:
            raise RequestRefusedError(conflict) from None
        except NotFoundError:
            raise RequestRefusedError(Code.NO_NODE) from None
        made = response.version
        if not made.version:
            raise RequestRefusedError(
                Code.NO_AUTH,
                f"the change waits as proposal {made.proposal}, until another person runs "
                "`ss-govern config approve`",
            )
        if response.unchanged and if_version is not None and made.version != if_version:
            # Another client has published the same content first.
            raise RequestRefusedError(conflict)
        return Znode(version.content, made.version - 1, made.revision, made.published_at_ms)


async def _until_agreed(sources: _Sources) -> None:
    """Wait a little until the copies of an item and of its group have the same version.

    A lasting watch fires from the group's copy, and the client then reads the item only once.
    """
    group, caller, key = sources.group, sources.caller, sources.key
    if group is None or sources.item is None or sources.stored == group.stored(caller, key):
        return
    changed = asyncio.Event()
    release = sources.observe(changed.set)
    try:
        with suppress(TimeoutError):
            async with asyncio.timeout(limits.FOREIGN_OWN_WRITE_MS / 1000.0):
                while sources.stored != group.stored(caller, key):
                    await changed.wait()
                    changed.clear()
    finally:
        release()
    if sources.stored < group.stored(caller, key):
        raise UnavailableError(f"this node's copy of {key} is behind")
