"""Writes Consul's services and nodes as instances.

A node that is external, has checks or is in maintenance has a record: an instance in a group of its
own. Each service on the node carries a copy of the node's checks, addresses and maintenance, so the
clients of every protocol see their effect without reading the record.

Invariant: the copies are written one by one, so after a failed request some may be missing until it
is repeated or the service registers again.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from functools import partial
from weakref import WeakValueDictionary

from ssgovern.core.registry.entries import undecided
from ssgovern.errors import (
    InvalidArgumentError,
    NotFoundError,
    OverloadedError,
    RevisionConflictError,
)
from ssgovern.protocols.consul import limits, names
from ssgovern.protocols.consul.definitions import (
    AgentNode,
    ConsulExtras,
    Definition,
    new_record,
)
from ssgovern.protocols.consul.directory import NodeDirectory
from ssgovern.protocols.consul.entries import (
    NO_REASON,
    NODE_MAINTENANCE,
    NODE_REASON,
    REASON,
    ConsulEntry,
    node_maintenance,
)
from ssgovern.protocols.consul.reads import ServiceReads
from ssgovern.server.api.foreign.callers import Caller
from ssgovern.server.api.foreign.context import ProtocolContext
from ssgovern.server.api.foreign.instance_writer import LeaseName, Lifetime
from ssgovern.server.service.access import INTERNAL, Principal
from ssgovern.server.service.node_guards import UPDATE
from ssgovern.wire.pb import model_pb2, native_pb2

Edit = Callable[[Definition], None]
_DURABLE = Lifetime()


class Registrations:
    """Changes services and nodes with a caller's rights. Methods raise `SsGovernError`s."""

    def __init__(
        self, context: ProtocolContext, directory: NodeDirectory, reads: ServiceReads
    ) -> None:
        self._access = context.access
        self._writer = context.instance_writer
        self._directory = directory
        self._reads = reads
        self._own = Principal("consul", INTERNAL)
        self._own.everywhere = ("register", "write")
        self._editing: WeakValueDictionary[str, asyncio.Lock] = WeakValueDictionary()
        """One lock for each node, so that two requests do not both create its record."""

    # --- services --------------------------------------------------------------------------

    async def put(self, caller: Caller, wanted: Definition, *, keeps_checks: bool) -> None:
        """Register a service, with its node's checks and maintenance."""
        key, node = self._reads.key(wanted.service), wanted.extras.node
        self._access.check(caller.principal, "register", *key)
        old = await self._directory.before_registering(node, wanted.extras.id)
        name = wanted.service, wanted.instance.id
        renamed = old if old is not None and (old.service, old.instance.id) != name else None
        if renamed is not None:
            self._check(caller, "register", renamed)
        if old is not None and keeps_checks:
            wanted.keep_checks(old.instance, old.extras)
        record = self._directory.records.get(node.lower())
        if record is not None:
            for check_id in sorted(record.check_ids):
                wanted.copy_node_check(record.instance, record.extras, check_id)
        await self._writer.register(caller, key, wanted.finished(), _DURABLE)
        if record is not None and (notes := record.extras.checks.get(NODE_MAINTENANCE)):
            change = native_pb2.InstanceChange(out_of_service=True)
            change.metadata_set[NODE_REASON] = notes.notes
            if old is not None and REASON in old.instance.metadata:
                change.metadata_set[REASON] = old.instance.metadata[REASON]
            await self._writer.update(self._as_node(caller), key, wanted.instance.id, change)
        if renamed is not None:
            await self.remove(caller, renamed)

    async def remove(self, caller: Caller, entry: ConsulEntry) -> bool:
        """Remove a service or a record; return whether it existed."""
        name = LeaseName(self._reads.key_of(entry), entry.instance.id)
        return await self._writer.deregister(caller, name)

    async def edit(self, caller: Caller, entry: ConsulEntry, edit: Edit) -> None:
        """Apply `edit` to a service or a record, and register it again if that changes it.

        If the entry changes concurrently, the edit is repeated on the new registration.
        """
        self._check(caller, "register", entry)
        for _ in range(limits.CONSUL_ATTEMPTS_MAX):
            wanted = _definition_of(entry)
            edit(wanted)
            if wanted == _definition_of(entry):
                return
            _check_complete(wanted)
            key = self._reads.key_of(entry)
            condition = native_pb2.Condition(revision=entry.instance.revision)
            try:
                await self._writer.register(
                    caller, key, wanted.finished(), _DURABLE, condition=condition
                )
            except RevisionConflictError:
                await self._directory.awaited(partial(self._is_replaced, entry))
                if (newest := self._newest(entry)) is None:
                    raise NotFoundError(f"{entry.extras.id!r} was just deregistered") from None
                entry = newest
            else:
                return
        raise OverloadedError("the service keeps changing: try again")

    def _newest(self, entry: ConsulEntry) -> ConsulEntry | None:
        if entry.is_node:
            return self._directory.records.get(entry.extras.node.lower())
        return self._directory.registered(entry.extras.node, entry.extras.id)

    def _is_replaced(self, entry: ConsulEntry) -> bool | None:
        return self._newest(entry) is not entry or None

    async def set_maintenance(
        self, caller: Caller, entry: ConsulEntry, reason: str | None, *, of_node: bool = False
    ) -> None:
        """Start a service's own maintenance or that of its node; with `reason` None, end it.

        The service stays out of service until both have ended.
        """
        own, other = (NODE_REASON, REASON) if of_node else (REASON, NODE_REASON)
        metadata = entry.instance.metadata
        change = native_pb2.InstanceChange(out_of_service=reason is not None or other in metadata)
        if reason is not None:
            change.metadata_set[own] = reason
            if of_node and entry.instance.out_of_service and own not in metadata:
                # The service was out already, and must not return with its node.
                change.metadata_set[REASON] = metadata.get(REASON, NO_REASON)
        elif own in metadata:
            change.metadata_remove.append(own)
        elif of_node:
            return
        await self._writer.update(caller, self._reads.key_of(entry), entry.instance.id, change)

    # --- nodes -----------------------------------------------------------------------------

    async def put_node(self, caller: Caller, node: ConsulExtras) -> None:
        """Store a node's addresses and metadata."""
        edit = partial(Definition.copy_node, node=node)
        await self._edit_record(caller, AgentNode(node.node, node.node_address), edit)
        for entry in self._services_of(node.node):
            if _node_fields(entry.extras) != _node_fields(node):
                await self.edit(caller, entry, edit)

    async def add_node_check(
        self, caller: Caller, node: AgentNode, check_id: str, add: Edit
    ) -> None:
        """Add or replace a node's check. `add` adds it to the record."""
        await self._directory.current()
        for entry in self._services_of(node.name):
            self._check(caller, "register", entry)
            _check_complete(_definition_of(entry))
        source = new_record(node)
        add(source)
        is_probed = any(check.kind != model_pb2.CHECK_KIND_TTL for check in source.instance.checks)
        if source.extras.private_checks or (is_probed and node.name == names.SHARED_NODE):
            raise InvalidArgumentError(
                "a node's check cannot have a Header or Body, and needs a TTL with "
                "consul.shared_agent: add a ServiceID",
                field="ServiceID",
            )

        def copy(wanted: Definition) -> None:
            wanted.copy_node_check(source.instance, source.extras, check_id)

        await self._edit_record(caller, node, copy)
        for entry in self._services_of(node.name):
            await self.edit(caller, entry, copy)

    async def remove_check(self, caller: Caller, entry: ConsulEntry, check_id: str) -> None:
        """Remove a check from a service, or from a record and the node's services."""
        for holder in self.holders_of(caller, entry, check_id):
            await self.edit(caller, holder, partial(Definition.remove_check, check_id=check_id))
        if entry.is_node:
            await self._maybe_remove_record(caller, entry.extras.node)

    def holders_of(self, caller: Caller, entry: ConsulEntry, check_id: str) -> list[ConsulEntry]:
        """Return the services with a copy of an entry's check, and then the entry.

        Raises unless the caller may register them all.
        """
        services = self._services_of(entry.extras.node) if entry.is_node else []
        found = [
            *(
                consul_entry
                for consul_entry in services
                if check_id in consul_entry.extras.node_checks
            ),
            entry,
        ]
        for consul_entry in found:
            self._check(caller, "register", consul_entry)
        return found

    async def set_node_maintenance(
        self, caller: Caller, node: AgentNode, reason: str | None
    ) -> None:
        """Start a node's maintenance; with `reason` None, end it.

        Without the right to the node's record, only the services that it has now are affected.
        """
        await self._directory.current()
        for entry in self._services_of(node.name):
            self._check(caller, UPDATE.right, entry)
        record, as_node = self._directory.records.get(node.name.lower()), self._as_node(caller)
        if reason is not None:
            if self._access.allows(caller.principal, UPDATE.right, self._reads.records_key):
                notes = {NODE_MAINTENANCE: node_maintenance(reason)}
                await self._edit_record(as_node, node, lambda at: at.extras.checks.update(notes))
        elif record is not None and NODE_MAINTENANCE in record.extras.checks:
            self._check(caller, UPDATE.right, record)
            await self.remove_check(as_node, record, NODE_MAINTENANCE)
        for entry in self._services_of(node.name):
            await self.set_maintenance(caller, entry, reason, of_node=True)

    async def _edit_record(self, caller: Caller, node: AgentNode, edit: Edit) -> None:
        async with self._editing.setdefault(node.name.lower(), asyncio.Lock()):
            await self._directory.current_records()
            if (record := self._directory.records.get(node.name.lower())) is not None:
                await self.edit(caller, record, edit)
            else:
                edit(wanted := new_record(node))
                key = self._reads.records_key
                await self._writer.register(caller, key, wanted.finished(), _DURABLE)
        await self._directory.current()

    async def _maybe_remove_record(self, caller: Caller, node: str) -> None:
        """Remove an agent's record once it has no checks, so that old addresses do not pile up."""
        async with self._editing.setdefault(node.lower(), asyncio.Lock()):
            await self._directory.current()
            record = self._directory.records.get(node.lower())
            if record is not None and names.is_agent(node) and not record.extras.checks:
                await self.remove(caller, record)

    def _services_of(self, node: str) -> list[ConsulEntry]:
        return [entry for entry in self._directory.on_node(node) if entry.is_of_consul]

    def _check(self, caller: Caller, action: str, entry: ConsulEntry) -> None:
        self._access.check(caller.principal, action, *self._reads.key_of(entry))

    def _as_node(self, caller: Caller) -> Caller:
        return Caller(self._own, caller.address)


def _node_fields(extras: ConsulExtras) -> tuple[object, ...]:
    return extras.node_address, extras.node_meta, extras.node_tagged_addresses


def _definition_of(entry: ConsulEntry) -> Definition:
    extras = ConsulExtras.decode(entry.instance.foreign.document)
    assert extras is not None, "the entry was made from this document"
    instance = model_pb2.Instance()
    instance.CopyFrom(entry.instance)
    instance.unhealthy = instance.failing = False
    return Definition(entry.service, undecided(instance), extras)


def _check_complete(wanted: Definition) -> None:
    """Raise if registering the service again would lose a check's HTTP headers or body.

    This node's copy of an instance omits the headers and bodies of its checks, so an edit that is
    based on that copy cannot keep them.
    """
    for check in wanted.instance.checks:
        if check.id in wanted.extras.private_checks and not (check.headers or check.body):
            raise InvalidArgumentError(
                f"the check {check.id!r} has a Header or Body, which cannot be kept: register the "
                "service again with all its checks",
                field="Check",
            )
