"""Shows the node's copy of one group of services as folders of instances, and fires their watches.

Invariants: a folder changes and its events are sent in one step, so no response shows a change
before its event. A folder is rendered when it is first read, and then only where it changes.
"""

from __future__ import annotations

import zlib
from collections.abc import Callable, Collection, Iterable
from functools import partial
from typing import NamedTuple

from ssgovern.model import ServiceKey
from ssgovern.protocols.zookeeper import wire
from ssgovern.protocols.zookeeper.documents import write_node
from ssgovern.protocols.zookeeper.paths import CONSUMERS, InstancePath, Layout
from ssgovern.protocols.zookeeper.watches import WatchTable
from ssgovern.protocols.zookeeper.wire import WatchEvent, Znode
from ssgovern.server.api.foreign.callers import Caller
from ssgovern.server.api.foreign.context import ProtocolContext
from ssgovern.server.api.foreign.dubbo_interfaces import DubboInterfaces
from ssgovern.server.api.foreign.port_topics import CachedServices
from ssgovern.wire.pb import model_pb2


class Children(NamedTuple):
    """A node, and the encoded names of its children."""

    node: Znode
    encoded: bytes


def with_children(names: Collection[str], node: Znode | None = None) -> Children:
    """Return a node, by default an empty one, with these children."""
    encoded = wire.texts(sorted(names))
    digest = zlib.crc32(encoded) >> 1
    return Children(
        (node or Znode())._replace(children=len(names), children_digest=digest), encoded
    )


class ListedInstance(NamedTuple):
    """An instance in a folder."""

    key: ServiceKey
    id: str
    node: Znode


class _Listing:
    """The rendered instances of one folder."""

    def __init__(self) -> None:
        self.by_name: dict[str, ListedInstance] = {}
        self.encoded: Children | None = None
        self._names: dict[tuple[ServiceKey, str], str] = {}

    def apply(
        self,
        key: ServiceKey,
        upserted: Iterable[model_pb2.Instance],
        removed: Iterable[model_pb2.Instance] = (),
    ) -> list[tuple[WatchEvent, str]]:
        """Apply a change of one service; return the events, each with the name of its child."""
        events: list[tuple[WatchEvent, str]] = []
        changes = [(instance.id, write_node(key.service, instance)) for instance in upserted]
        for instance_id, written in (*((instance.id, None) for instance in removed), *changes):
            before = self._names.pop((key, instance_id), None)
            if before is not None:
                del self.by_name[before]
            name = None
            # Two instances that render to one name are the same provider to a client.
            if written is not None and written[0] not in self.by_name:
                name = self._names[key, instance_id] = written[0]
                self.by_name[name] = ListedInstance(key, instance_id, written[1])
                events.append((WatchEvent.CHANGED if name == before else WatchEvent.CREATED, name))
            if before is not None and before != name:
                events.append((WatchEvent.DELETED, before))
            if before != name:
                self.encoded = None
        return events


class InstanceFolders:
    """The folders of instances. Await `ready` before each read. Reads check the caller's rights."""

    def __init__(
        self,
        context: ProtocolContext,
        layout: Layout,
        watches: WatchTable,
        on_failed: Callable[[], None],
    ) -> None:
        self._context = context
        self._layout = layout
        self._watches = watches
        self._on_failed = on_failed
        self._topic: CachedServices | None = None
        self._interfaces: DubboInterfaces | None = None
        self._services: dict[str, dict[ServiceKey, None]] = {}
        """For each folder, its services that have instances."""
        self._listings: dict[str, _Listing] = {}

    async def ready(self) -> CachedServices:
        """Wait until the copy has loaded and shows this node's writes. Raises `SsGovernError`s."""
        layout = self._layout
        topic = await self._context.service_cache.group(layout.namespace, layout.group)
        if topic is not self._topic:
            self._topic, self._services, self._listings = topic, {}, {}
            for copy in topic.copies():
                if folder := layout.folder_of(copy.key.service):
                    self._services.setdefault(folder, {})[copy.key] = None
            topic.listeners[self._on_change] = None
            self._interfaces = DubboInterfaces(topic, partial(self._on_overridden, topic))
            topic.observers[lambda: self._on_failed() if topic.watch.error else None] = None
        return topic

    def check_read(self, caller: Caller, place: InstancePath) -> None:
        """Raise unless the caller may read an application, or one of an interface's services."""
        if not place.category:
            self._context.check_read(caller, self._layout.key(place.subject))
        elif (keys := self._services.get(place.folder)) and not self._readable(caller, keys):
            self._context.check_read(caller, next(iter(keys)))

    def is_withheld(self, place: InstancePath) -> bool:
        """Whether a folder's instances are still registering again after a restore."""
        assert self._topic is not None, "callers await `ready` first"
        cache, keys = self._context.service_cache, self._services.get(place.folder)
        if keys is None:
            return place.category != CONSUMERS and cache.has_unclaimed()
        return any(cache.withholds(self._topic.copy_of(key)) for key in keys)

    def listed(self, place: InstancePath) -> ListedInstance | None:
        """Return the instance at a path, whatever the caller's rights."""
        return self._listing(place.folder).by_name.get(place.name)

    def read(self, caller: Caller, place: InstancePath) -> Children | None:
        """Return a folder or an instance."""
        self.check_read(caller, place)
        listing = self._listing(place.folder)
        if place.name:
            if (found := listing.by_name.get(place.name)) is None:
                return None
            self._context.check_read(caller, found.key)
            return Children(found.node, wire.texts(()))
        keys = self._services.get(place.folder, {})
        readable = self._readable(caller, keys)
        assert self._interfaces is not None, "`ready` has been awaited"
        for key in readable:
            for name in (key.service, *self._interfaces.applications_of(key)):
                self._context.service_cache.note_reader(self._interfaces.topic, name)
        if len(readable) < len(keys):
            return with_children(
                [n for n, instance in listing.by_name.items() if instance.key in readable]
            )
        listing.encoded = listing.encoded or with_children(listing.by_name)
        return listing.encoded

    def names_in(self, caller: Caller, root: str) -> set[str]:
        """Return the applications or interfaces under a root that the caller may read."""
        return {
            folder[len(root) + 1 :].partition("/")[0]
            for folder, keys in self._services.items()
            if folder.startswith(f"{root}/") and self._readable(caller, keys)
        }

    def _readable(self, caller: Caller, keys: Iterable[ServiceKey]) -> list[ServiceKey]:
        allows = self._context.access.allows
        return [key for key in keys if allows(caller.principal, "read", key)]

    def _listing(self, folder: str) -> _Listing:
        listing = self._listings.get(folder)
        if listing is None:
            assert self._topic is not None, "callers await `ready` first"
            listing = _Listing()
            for key in self._services.get(folder, ()):
                listing.apply(key, self._shown(key, self._topic.copy_of(key).messages()))
                self._listings[folder] = listing
        return listing

    def _shown(self, key: ServiceKey, some: list[model_pb2.Instance]) -> list[model_pb2.Instance]:
        assert self._interfaces is not None, "callers await `ready` first"
        return [self._interfaces.shown(key, instance) for instance in some]

    def _on_overridden(
        self, topic: CachedServices, key: ServiceKey, instances: list[model_pb2.Instance]
    ) -> None:
        # An override of a replaced subscription can still expire.
        if topic is self._topic:
            self._on_change(key, instances, [])

    def _on_change(
        self, key: ServiceKey, upserted: list[model_pb2.Instance], removed: list[model_pb2.Instance]
    ) -> None:
        assert self._topic is not None, "it calls this listener"
        layout = self._layout
        if (folder := layout.folder_of(key.service)) is None:
            return
        if folder not in self._services:
            # An empty folder keeps no listing, but may have watches.
            self._listings[folder] = _Listing()
        keys = self._services.setdefault(folder, {})
        count = len(keys)
        keys[key] = None
        if self._topic.copy_of(key).is_empty:
            del keys[key]
        listing = self._listings.get(folder)
        events = [] if listing is None else listing.apply(key, self._shown(key, upserted), removed)
        if not keys:
            del self._services[folder]
            self._listings.pop(folder, None)
        for event, name in events:
            self._watches.fire(event, f"{folder}/{name}")
        if any(event is not WatchEvent.CHANGED for event, _ in events):
            self._watches.fire(WatchEvent.CHILDREN, folder)
        if len(keys) != count:
            is_application = folder.startswith(f"{layout.services}/")
            root = layout.services if is_application else layout.dubbo
            self._watches.fire(WatchEvent.CHILDREN, root)
