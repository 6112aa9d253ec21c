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

from ssgovern.model import DEFAULT_GROUP, ServiceKey
from ssgovern.protocols.consul import limits, names
from ssgovern.protocols.consul.entries import ConsulEntry
from ssgovern.server.api.foreign.port_topics import CachedServices, ServiceCache
from ssgovern.wire.pb import model_pb2

T = TypeVar("T")


class NodeDirectory:
    """An index of the default group's instances, by Consul node and service ID.

    Await `current` before using the lookup methods. They ignore the case of node names.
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
        self._followed_records: CachedServices | None = None
        self.records: dict[str, ConsulEntry] = {}
        """The record of each node that has one, by the node's name in lower case."""
        self._spellings: dict[str, dict[str, int]] = {}
        """For each service name in lower case, the number of instances under each spelling."""
        self._emptied: OrderedDict[str, None] = OrderedDict()
        """The spellings without instances, which stay so that a query sees their last change."""
        self._removed: OrderedDict[tuple[str, str], None] = OrderedDict()
        """The (node, service ID or check ID) of recently removed services."""
        self.spelling_observers: dict[str, dict[Callable[[], None], None]] = {}
        """For each service name in lower case, what to call when it appears in a new spelling."""
        self.changes = 0
        """Grows with every change of an entry or a record."""
        self.registered_at = 0
        """The value of the `ChangeClock` when the set of instances or their tags last changed."""
        self.rendered: dict[object, bytes] = {}
        """A cache of encoded responses. It is cleared whenever an entry changes."""

    async def current(self) -> CachedServices:
        """Return this node's copy of the services, once it includes the node's own writes.

        Raises the same errors as `PortTopics.group`.
        """
        await self.current_records()
        followed = await self._cache.group(self._namespace, DEFAULT_GROUP)
        if followed is not self._followed:
            self._followed, self._entries, self._nodes = followed, {}, {}
            self._spellings, self._emptied = {}, OrderedDict()
            for copy in followed.copies():
                self._on_change(copy.key, copy.messages(), [])
            self.rendered.clear()
            self.registered_at = followed.changed_at
            followed.listeners[self._on_change] = None
        return followed

    async def current_records(self) -> CachedServices:
        """Like `current`, but only for `records`."""
        followed = await self._cache.group(self._namespace, names.NODES_GROUP)
        if followed is not self._followed_records:
            self._followed_records, self.records = followed, {}
            for copy in followed.copies():
                self._on_record_change(copy.key, copy.messages(), [])
            followed.listeners[self._on_record_change] = None
        return followed

    async def before_registering(self, node: str, service_id: str) -> ConsulEntry | None:
        """Return the entry that a registration replaces, or None if the ID is new.

        The answer comes from this node's copy of the services, and the first call waits for that
        copy to load. Later calls answer at once if the ID is unknown. If the ID is in the copy, or
        was recently registered through this node (`_expected`), they first wait until the copy
        includes this node's recent writes.
        """
        name = node.lower(), service_id
        if self._followed is None or name in self._expected or self.registered(*name):
            await self.current()
        else:
            await self.current_records()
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
        return [entry for name, entry in self._entries.items() if name[1] == instance_id]

    def spellings(self, service: str) -> list[str]:
        """Return this service name and the known names that differ from it only in case."""
        return sorted({service, *self._spellings.get(service.lower(), ())})

    def agents(self) -> list[str]:
        """Return the nodes that are agents and have a service or a record."""
        return sorted(filter(names.is_agent, self._nodes.keys() | self.records.keys()))

    def has_node(self, node: str) -> bool:
        """Whether a node has a service or a record."""
        return node.lower() in self._nodes or node.lower() in self.records

    def has_had(self, node: str, some_id: str) -> bool:
        """Whether a node recently had a service with this ID, or one with a check of this ID."""
        return (node.lower(), some_id) in self._removed

    def on_node(self, node: str) -> Iterator[ConsulEntry]:
        """Yield a node's entries, in the order of their IDs."""
        by_id = self._nodes.get(node.lower(), {})
        return (entry for name in sorted(by_id) for _, entry in sorted(by_id[name].items()))

    def named(self, node: str, service_id: str) -> list[ConsulEntry]:
        """Return a node's entries with this service ID, whichever protocol registered them."""
        return list(self._nodes.get(node.lower(), {}).get(service_id, {}).values())

    def registered(self, node: str, service_id: str) -> ConsulEntry | None:
        """Return the entry that a Consul client registered under this ID."""
        return next((entry for entry in self.named(node, service_id) if entry.is_of_consul), None)

    def with_check(self, node: str, check_id: str) -> ConsulEntry | None:
        """Return the node's record if it has the check, else its service that has, or None."""
        # Most check IDs are `service:SERVICE_ID`. Try that service early, to avoid scanning the
        # many services of a shared agent.
        likely = self.registered(node, check_id.removeprefix("service:"))
        for entry in (self.records.get(node.lower()), likely):
            if entry is not None and check_id in entry.check_ids:
                return entry
        return next(
            (
                consul_entry
                for consul_entry in self.on_node(node)
                if check_id in consul_entry.check_ids
            ),
            None,
        )

    def _on_change(
        self, key: ServiceKey, upserted: list[model_pb2.Instance], removed: list[model_pb2.Instance]
    ) -> None:
        is_listing_changed = bool(removed)
        for instance in removed:
            if (old := self._remove(key.service, instance.id)) and old.is_of_consul:
                for some_id in (old.extras.id, *sorted(old.check_ids)):
                    self._removed[old.extras.node.lower(), some_id] = None
        while len(self._removed) > limits.CONSUL_REMOVED_KEPT:
            self._removed.popitem(last=False)
        for instance in upserted:
            old = self._remove(key.service, instance.id)
            entry = ConsulEntry(key.service, instance, self._datacenter)
            self._entries[key.service, instance.id] = entry
            self._count(key.service, 1)
            self._expected.pop((entry.extras.node.lower(), entry.extras.id), None)
            by_id = self._nodes.setdefault(entry.extras.node.lower(), {})
            by_id.setdefault(entry.extras.id, {})[key.service, instance.id] = entry
            is_listing_changed = is_listing_changed or old is None or old.tags != entry.tags
        self.rendered.clear()
        self.changes += 1
        if is_listing_changed and self._followed is not None:
            self.registered_at = self._followed.changed_at

    def _on_record_change(
        self, key: ServiceKey, upserted: list[model_pb2.Instance], removed: list[model_pb2.Instance]
    ) -> None:
        for instances, is_present in ((removed, False), (upserted, True)):
            for instance in instances if key.service == names.NODES else ():
                record = ConsulEntry(key.service, instance, self._datacenter, is_node=True)
                self.records.pop(record.extras.node.lower(), None)
                if is_present and record.is_of_consul:
                    self.records[record.extras.node.lower()] = record
        self.rendered.clear()
        self.changes += 1
        if self._followed is not None:
            # Queries wait on the services' subscription only.
            self._followed.notify()

    def _count(self, service: str, step: int) -> None:
        counts = self._spellings.setdefault(service.lower(), {})
        is_new = service not in counts
        counts[service] = counts.get(service, 0) + step
        self._emptied.pop(service, None)
        if not counts[service]:
            self._emptied[service] = None
        if len(self._emptied) > limits.CONSUL_REMOVED_KEPT:
            oldest, _ = self._emptied.popitem(last=False)
            del self._spellings[oldest.lower()][oldest]
            if not self._spellings[oldest.lower()]:
                del self._spellings[oldest.lower()]
        for observer in list(self.spelling_observers.get(service.lower(), ())) if is_new else ():
            observer()

    def _remove(self, service: str, instance_id: str) -> ConsulEntry | None:
        old = self._entries.pop((service, instance_id), None)
        if old is not None:
            self._count(service, -1)
            by_id = self._nodes.get(old.extras.node.lower(), {})
            named = by_id.get(old.extras.id, {})
            named.pop((service, instance_id), None)
            if not named:
                by_id.pop(old.extras.id, None)
            if not by_id:
                self._nodes.pop(old.extras.node.lower(), None)
        return old
