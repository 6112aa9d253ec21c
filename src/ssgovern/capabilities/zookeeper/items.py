"""Shows configuration items as nodes: one item for each node, named by its path.

Invariants: a read and the watch that it sets see the same state; a write is decided at the item's
primary. Only in Spring's configuration does a node exist because items lie below it: elsewhere
that would make every node follow all of Dubbo's metadata.
"""

from __future__ import annotations

import zlib
from collections.abc import Callable
from typing import NamedTuple

from ssgovern.api.foreign.callers import Caller
from ssgovern.api.foreign.context import ProtocolContext
from ssgovern.api.foreign.topic_cache import CachedTopic
from ssgovern.capabilities.configuration.cached_items import CachedItem, CachedItems
from ssgovern.capabilities.configuration.items_for import PUBLISH, READ, ItemsFor
from ssgovern.capabilities.configuration.sdk.audience import AudienceIdentity
from ssgovern.capabilities.configuration.sdk.values import ConfigVersion
from ssgovern.capabilities.zookeeper.folders import Children, with_children
from ssgovern.capabilities.zookeeper.paths import CONFIG_GROUP, is_name
from ssgovern.capabilities.zookeeper.watches import Watcher, WatchKind
from ssgovern.capabilities.zookeeper.wire import (
    ANY_VERSION,
    Code,
    RequestRefusedError,
    WatchEvent,
    Znode,
)
from ssgovern.errors import NotFoundError, RevisionConflictError, UnauthenticatedError
from ssgovern.model import ServiceKey
from ssgovern.wire.pb import configuration_pb2 as pb

_Topic = CachedTopic[pb.ConfigVersion]
_Tree = dict[str, dict[str, list[str]]]
"""For each folder and each of its children, the items at or below that child."""


class _Sources(NamedTuple):
    """The subscriptions from which one caller's view of a node follows."""

    caller: Caller
    key: ServiceKey
    item: CachedItem | None
    group: _Topic | None

    @property
    def identity(self) -> AudienceIdentity:
        return AudienceIdentity(self.caller.address, (self.caller.address,), "", {})

    @property
    def stored(self) -> int:
        """The number of the stored version; 0 if there is none."""
        version = None if self.item is None else self.item.version_for(self.identity)
        return 0 if version is None else version.version

    def observe(self, observer: Callable[[], None]) -> Callable[[], None]:
        """Call `observer` on each change, until the returned function is called."""
        topics = [each for each in (self.item and self.item.topic, self.group) if each]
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
        self._trees: dict[_Topic, tuple[int, _Tree]] = {}

    # --- reading ---------------------------------------------------------------------------

    async def read(
        self, caller: Caller, key: ServiceKey, *, lists: bool
    ) -> tuple[Children | None, Callable[[Watcher, WatchKind, str], None]]:
        """Return a node, and a function that watches it if called before the next `await`."""
        sources = await self._open(caller, key, lists=lists)
        changes: list[None] = [None]
        version = None
        while changes and sources.item is not None:
            changes.clear()
            release = sources.observe(lambda: changes.append(None))
            try:
                version = await self._cached.read(caller, key, sources.identity)
            finally:
                release()
        names = self._children(sources)
        found = None
        if version is not None or names or not key.service:
            found = with_children(names, None if version is None else _node_of(version))

        def watch(watcher: Watcher, kind: WatchKind, path: str) -> None:
            if watcher.add(kind, path):
                observer = self._observer(sources, watcher, kind, path, exists=found is not None)
                watcher.on_removal(kind, path, sources.observe(observer))

        return found, watch

    async def _open(self, caller: Caller, key: ServiceKey, *, lists: bool) -> _Sources:
        context, item, group = self._context, None, None
        if lists or key.group == CONFIG_GROUP:
            context.access.reach(caller.principal, READ, namespace=key.namespace)
            group = await context.item_cache.group(key.namespace, key.group)
        # The right to the items in a folder is enough to see the folder.
        below = key._replace(service=f"{key.service}/")
        allows = context.access.allows
        is_only_folder = group is not None and (
            not allows(caller.principal, READ, key)
            and (
                allows(caller.principal, READ, below)
                or self._children(_Sources(caller, key, None, group))
            )
        )
        if key.service and not is_only_folder:
            item = await self._cached.open(caller, key)
            await context.item_cache.ready(item.topic)
        return _Sources(caller, key, item, group)

    def _children(self, sources: _Sources) -> list[str]:
        if sources.group is None:
            return []
        access, key, principal = self._context.access, sources.key, sources.caller.principal
        return [
            name
            for name, items in self._tree(sources.group).get(key.service, {}).items()
            if any(access.allows(principal, READ, key._replace(service=each)) for each in items)
        ]

    def _tree(self, group: _Topic) -> _Tree:
        if group not in self._trees:
            group.on_dropped.append(lambda: self._forget(group))
        elif self._trees[group][0] == group.changed_at:
            return self._trees[group][1]
        tree: _Tree = {}
        for copy in group.copies():
            parts, present = copy.key.service.split("/"), copy.find("")
            if present is not None and not present.deleted and all(map(is_name, parts)):
                for depth, name in enumerate(parts):
                    folder = tree.setdefault("/".join(parts[:depth]), {})
                    folder.setdefault(name, []).append(copy.key.service)
        self._trees[group] = group.changed_at, tree
        return tree

    def _forget(self, group: _Topic) -> None:
        del self._trees[group]

    def _observer(
        self, sources: _Sources, watcher: Watcher, kind: WatchKind, path: str, *, exists: bool
    ) -> Callable[[], None]:
        item, group = sources.item, sources.group
        stored, names = sources.stored, set(self._children(sources))
        # The content of a derived item is not known without waiting, so any change counts.
        is_derived = item is not None and item.derived is not None
        topics = [each for each in (item and item.topic, group) if each]
        lists = kind is WatchKind.CHILDREN
        changed = WatchEvent.CHANGED if exists else WatchEvent.CREATED

        def observe() -> None:
            if not watcher.has(kind, path):
                return
            try:
                now = set(self._children(sources))
            except UnauthenticatedError:
                now = names
            if any(each.watch.error for each in topics):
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
        before = await self._present(caller, key, expected)
        version = pb.ConfigVersion(
            type=before.type, content=data, description=before.description, labels=before.labels
        )
        condition = None if expected == ANY_VERSION else before.version
        return await self._publish(caller, key, version, condition, Code.BAD_VERSION)

    async def delete(self, caller: Caller, key: ServiceKey, expected: int) -> None:
        """Delete an item that has no children."""
        self._context.access.check(caller.principal, PUBLISH, *key)
        group = await self._context.item_cache.group(key.namespace, key.group)
        if key.service in self._tree(group):
            raise RequestRefusedError(Code.NOT_EMPTY)
        before = await self._present(caller, key, expected)
        condition = None if expected == ANY_VERSION else before.version
        await self._publish(
            caller, key, pb.ConfigVersion(deleted=True), condition, Code.BAD_VERSION
        )

    async def _present(self, caller: Caller, key: ServiceKey, expected: int) -> pb.ConfigVersion:
        latest = await ItemsFor.client(self._context, caller).reading_with(PUBLISH).latest(key)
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


def _node_of(version: ConfigVersion) -> Znode:
    content = version.content or b""
    if version.version:
        return Znode(content, version.version - 1, version.revision, version.published_at_ms)
    # A derived item has no numbers, and clients detect changes by them.
    digest = zlib.crc32(content) >> 1
    return Znode(content, digest, digest, version.published_at_ms)
