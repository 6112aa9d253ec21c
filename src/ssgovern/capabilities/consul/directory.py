"""This node's copy of all services, indexed by Consul node and service ID.

Clients use a node as their Consul agent, and their requests name only a service ID. So every node
must be able to find any service by that ID. The copy is created by the first request that needs it,
and is kept until the port closes.
"""

from __future__ import annotations

import asyncio
from collections import OrderedDict
from collections.abc import Callable, Iterator
from contextlib import suppress
from typing import TypeVar

from ssgovern.api.foreign.topic_cache import CachedServices, ServiceCache
from ssgovern.capabilities.consul import limits
from ssgovern.capabilities.consul.entries import ConsulEntry
from ssgovern.model import DEFAULT_GROUP, ServiceKey
from ssgovern.wire.pb import model_pb2

T = TypeVar("T")


class NodeDirectory:
    """An index of the default group's instances, by Consul node and service ID.

    Await `current` before using the lookup methods.
    """

    def __init__(self, cache: ServiceCache, namespace: str, datacenter: str) -> None:
        self._cache = cache
        self._namespace = namespace
        self._datacenter = datacenter
        self._followed: CachedServices | None = None
        self._entries: dict[tuple[str, str], ConsulEntry] = {}
        """All entries, by (service, instance id)."""
        self._nodes: dict[str, dict[str, dict[tuple[str, str], ConsulEntry]]] = {}
        """The same entries, indexed by node, then by Consul service ID, then by `_entries` key.

        The third level is needed because instances registered through other protocols may use the
        same ID in several services.
        """
        self._expected: OrderedDict[tuple[str, str], None] = OrderedDict()
        """The (node, service ID) of each new registration that this index does not show yet."""
        self.registered_at = 0
        """The value of the `ChangeClock` when the set of instances or their tags last changed."""
        self.rendered: dict[object, bytes] = {}
        """A cache of encoded responses. It is cleared whenever an entry changes."""

    async def current(self) -> CachedServices:
        """Return this node's copy of the services, once it includes the node's own writes.

        Raises the same errors as `TopicCache.group`.
        """
        followed = await self._cache.group(self._namespace, DEFAULT_GROUP)
        if followed is not self._followed:
            self._followed, self._entries, self._nodes = followed, {}, {}
            for copy in followed.copies():
                self._on_change(copy.key, copy.messages(), [])
            self.rendered.clear()
            self.registered_at = followed.changed_at
            followed.listeners[self._on_change] = None
        return followed

    async def before_registering(self, node: str, service_id: str) -> ConsulEntry | None:
        """Return the entry that a registration replaces, or None if the ID is new.

        The answer comes from this node's copy of the services, and the first call waits for that
        copy to load. Later calls answer at once if the ID is unknown. If the ID is in the copy, or
        was recently registered through this node (`_expected`), they first wait until the copy
        includes this node's recent writes.
        """
        name = node, service_id
        if self._followed is None or name in self._expected or self.registered(*name):
            await self.current()
        found = self.registered(*name)
        if found is None:
            self._expected[name] = None
            if len(self._expected) > limits.CONSUL_EXPECTED_MAX:
                self._expected.popitem(last=False)
        return found

    async def awaited(self, find: Callable[[], T | None]) -> T | None:
        """Return the result of `find`. If it is None, keep trying briefly.

        This node's copy of the services may not show the wanted entry yet.
        """
        followed = await self.current()
        found = find()
        if found is None:
            with suppress(TimeoutError):
                async with asyncio.timeout(limits.CONSUL_LAG_MS / 1000.0):
                    while (found := find()) is None:
                        await followed.changed()
        return found

    def all(self) -> list[ConsulEntry]:
        """Return all entries, in the same order on every node."""
        return [self._entries[name] for name in sorted(self._entries)]

    def with_instance_id(self, instance_id: str) -> list[ConsulEntry]:
        """Return the entries with this ss-govern instance id, whichever Consul node they are on."""
        return [each for name, each in self._entries.items() if name[1] == instance_id]

    def on_node(self, node: str) -> Iterator[ConsulEntry]:
        """Yield a node's entries, in the order of their IDs."""
        by_id = self._nodes.get(node, {})
        return (each for name in sorted(by_id) for _, each in sorted(by_id[name].items()))

    def named(self, node: str, service_id: str) -> list[ConsulEntry]:
        """Return a node's entries with this service ID, whichever protocol registered them."""
        return list(self._nodes.get(node, {}).get(service_id, {}).values())

    def registered(self, node: str, service_id: str) -> ConsulEntry | None:
        """Return the entry that a Consul client registered under this ID."""
        return next((each for each in self.named(node, service_id) if each.is_of_consul), None)

    def with_check(self, node: str, check_id: str) -> ConsulEntry | None:
        """Return the entry on the Consul node `node` that has the check `check_id`, or None."""

        def has_it(entry: ConsulEntry) -> bool:
            is_run = any(each.id == check_id for each in entry.instance.checks)
            return entry.is_of_consul and (is_run or check_id in entry.extras.checks)

        # Most check IDs are `service:SERVICE_ID`. Try that service first, to avoid scanning the
        # many services of a shared agent.
        likely = self.registered(node, check_id.removeprefix("service:"))
        if likely is not None and has_it(likely):
            return likely
        entries = (each for named in self._nodes.get(node, {}).values() for each in named.values())
        return next(filter(has_it, entries), None)

    def _on_change(
        self, key: ServiceKey, upserted: list[model_pb2.Instance], removed: list[model_pb2.Instance]
    ) -> None:
        is_listing_changed = bool(removed)
        for instance in removed:
            self._remove(key.service, instance.id)
        for instance in upserted:
            old = self._remove(key.service, instance.id)
            entry = ConsulEntry(key.service, instance, self._datacenter)
            self._entries[key.service, instance.id] = entry
            self._expected.pop((entry.extras.node, entry.extras.id), None)
            by_id = self._nodes.setdefault(entry.extras.node, {})
            by_id.setdefault(entry.extras.id, {})[key.service, instance.id] = entry
            is_listing_changed = is_listing_changed or old is None or old.tags != entry.tags
        self.rendered.clear()
        if is_listing_changed and self._followed is not None:
            self.registered_at = self._followed.changed_at

    def _remove(self, service: str, instance_id: str) -> ConsulEntry | None:
        old = self._entries.pop((service, instance_id), None)
        if old is not None:
            by_id = self._nodes.get(old.extras.node, {})
            named = by_id.get(old.extras.id, {})
            named.pop((service, instance_id), None)
            if not named:
                by_id.pop(old.extras.id, None)
            if not by_id:
                self._nodes.pop(old.extras.node, None)
        return old
