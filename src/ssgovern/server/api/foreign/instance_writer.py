"""Registers and renews instances by name, for clients that hold no lease token.

The lease's secret is derived from the protocol and the instance's name, so any node can renew it
and no node keeps state. Anybody could compute such a secret, so it does not prove ownership; the
caller's right to the service is checked instead. Expiry, protection and failover work as for any
other lease.

Invariant: an instance that a protocol registered can be renewed through that protocol only.
"""

from __future__ import annotations

import hashlib
from collections.abc import Sequence
from contextlib import nullcontext
from functools import partial
from typing import NamedTuple

from ssgovern import limits
from ssgovern.core.registry.entries import undecided
from ssgovern.core.registry.expiry_hold import ExpiryHold
from ssgovern.errors import NotOwnerError, RevisionConflictError, SsGovernError
from ssgovern.model import ServiceKey, check_instance_id, valid_key
from ssgovern.model.session import SESSION_SECRET_BYTES
from ssgovern.sdk.client.registrations.registrar import InstanceRef, LeaseGrant, LeaseRegistrar
from ssgovern.server.api.foreign.callers import Caller
from ssgovern.server.api.foreign.port_topics import ServiceCache
from ssgovern.server.service.access import INTERNAL, Access
from ssgovern.server.service.audit import Audit
from ssgovern.server.service.events import changes_between
from ssgovern.server.service.guards import Guard, Permit
from ssgovern.server.service.node_guards import DEREGISTER, REGISTER, UPDATE, admit_to_instance
from ssgovern.wire.pb import model_pb2, native_pb2


class Lifetime(NamedTuple):
    """What happens to an instance whose client is silent. Times count from the last renewal.

    If both times are 0, the instance has no lease and stays until it is deregistered.
    """

    unhealthy_after_ms: int = 0
    """How long after its last renewal the instance is marked unhealthy; 0 means never."""
    remove_after_ms: int = 0
    """How long after its last renewal the instance is removed; 0 means never."""


class LeaseName(NamedTuple):
    """The name of the lease on one instance."""

    key: ServiceKey
    id: str
    holder: str = ""
    """Tells the leases apart if one instance has several owners, such as several connections."""


class InstanceWriter:
    """Writes instances for the clients of one protocol. Methods raise `SsGovernError`s."""

    def __init__(
        self,
        protocol: str,
        registrar: LeaseRegistrar,
        cache: ServiceCache,
        access: Access,
        audit: Audit,
        hold: ExpiryHold | None = None,
    ) -> None:
        self.hold = hold or ExpiryHold()
        """A protocol consults this before it removes an instance whose client seems to be gone."""
        self._protocol = protocol
        self._registrar = registrar
        self._cache = cache
        self._access = access
        self._audit = audit

    def document_of(self, instance: model_pb2.Instance) -> bytes | None:
        """Return an instance's foreign document; None unless this protocol registered it."""
        foreign = instance.foreign
        return foreign.document if foreign.protocol == self._protocol else None

    # --- as the owner, with the right `register` -------------------------------------------

    async def register(
        self,
        caller: Caller,
        key: ServiceKey,
        instance: model_pb2.Instance,
        lifetime: Lifetime,
        *,
        holder: str = "",
        condition: native_pb2.Condition | None = None,
    ) -> model_pb2.Instance | None:
        """Register an instance, which must have an id; return the instance that it replaces.

        Repeating the same registration only renews the lease. This method modifies `instance`.
        """
        name = LeaseName(key, instance.id, holder)
        self._check_owner(caller, name)
        unhealthy_ms, remove_ms = lifetime
        lingers = unhealthy_ms > 0 and not 0 < remove_ms <= unhealthy_ms
        ttl_ms = unhealthy_ms if lingers else remove_ms
        instance.foreign.protocol = self._protocol
        self._access.check_instance(caller.principal, key, instance)
        instance.persistent = lingers or not ttl_ms
        if lingers and remove_ms:
            instance.remove_after_ms = min(remove_ms - unhealthy_ms, 2**32 - 1)
        lease = self._lease(name, ttl_ms) if ttl_ms else None
        result = await self._registrar.register(
            key, instance, lease, condition, origin=caller.address
        )
        if result.revision and not result.instance_revision:
            self._cache.note_write(key, result.revision)
        return result.before if result.before.ByteSize() else None

    async def renew(self, caller: Caller, name: LeaseName, *, revive_ms: int = 0) -> bool:
        """Renew a lease; return False if the client must register again.

        With `revive_ms`, an instance that became unhealthy but was not yet removed gets a new
        lease with that time to live.
        """
        self._check_owner(caller, name)
        if await self._registrar.renew(name.key, self._lease(name)):
            return True
        found = await self._registrar.find(name.key, name.id) if revive_ms else None
        # Reviving means registering `found` again. That is impossible if it has health checks,
        # because reads omit parts of their definitions. Its client must then register it again.
        if found is None or found.checks or not found.unhealthy or self.document_of(found) is None:
            return False
        try:
            result = await self._registrar.register(
                name.key,
                undecided(found),
                self._lease(name, revive_ms),
                native_pb2.Condition(revision=found.revision),
            )
        except RevisionConflictError:
            return False
        self._cache.note_write(name.key, result.revision)
        return True

    async def renew_held(self, names: Sequence[LeaseName]) -> list[int | SsGovernError]:
        """Renew the leases of clients that are still connected; see `LeaseRegistrar.renew_all`.

        Every error is an outcome, because an error in a protocol's task would stop the node.
        """
        leases = [(name.key, self._lease(name)) for name in names]
        try:
            return await self._registrar.renew_all(leases, of_connections=True)
        except SsGovernError as error:
            return [error] * len(names)

    async def report_check(
        self,
        caller: Caller,
        key: ServiceKey,
        instance_id: str,
        check_id: str,
        state: int,
        output: str = "",
    ) -> model_pb2.Instance:
        """Set the result of a TTL check and restart its timer, as `LeaseRegistrar` does."""
        self._check_owner(caller, LeaseName(key, instance_id))
        instance = await self._registrar.report_check(key, instance_id, check_id, state, output)
        self._cache.note_write(key, instance.revision)
        return instance

    async def deregister(
        self, caller: Caller, name: LeaseName, *, as_owner: bool = False, is_lost: bool = False
    ) -> bool:
        """Remove an instance; return whether it existed.

        If `name` has no holder and the caller has the right `write`, the caller acts as an
        operator: the instance and its operator overrides are removed, regardless of who owns the
        instance. Other registries behave the same way. With `as_owner` the overrides stay, and
        another owner's instance raises NotOwnerError. `is_lost` means that the client has vanished.
        """
        may_write = self._access.allows(caller.principal, DEREGISTER.right, name.key)
        permit = self._admit(DEREGISTER, caller, name, as_owner=not may_write)
        as_operator = may_write and not (as_owner or name.holder)
        target = InstanceRef(name.key, name.id, None if as_operator else self._lease(name))
        # Without access control, every client that removes its own instance has the right `write`.
        is_named = caller.principal is not None and caller.principal.credential != INTERNAL
        try:
            with permit if as_operator else nullcontext():
                response = await self._registrar.deregister(target, is_lost=is_lost)
                is_foreign = self.document_of(response.before) is None
                permit.has_effect = response.removed and (is_named or is_foreign)
                permit.changes = partial(changes_between, response.before, None)
        except NotOwnerError as error:
            if name.holder:
                return False
            raise NotOwnerError(
                f"instance {name.id!r} was registered through another protocol: stop its program,"
                " or remove it with the right 'write', as the role operator has it",
                **error.fields,
            ) from error
        # Make later reads wait until they see the removal. Skip that if only one owner of the
        # instance (`name.holder`) was removed: with other owners left, the list does not change,
        # and reads would wait in vain.
        if response.removed and not name.holder:
            self._cache.note_write(name.key, response.revision)
        if response.removed and is_foreign and not as_operator:
            permit.end()
        return response.removed

    # --- as an operator, with the right `write` --------------------------------------------

    async def update(
        self,
        caller: Caller,
        key: ServiceKey,
        instance_id: str,
        change: native_pb2.InstanceChange,
        *,
        kept_ms: int = 0,
        as_owner: bool = False,
    ) -> model_pb2.Instance:
        """Change an instance, however it was registered. Raises NotFoundError.

        The change is a mark: it survives re-registration, and ends `kept_ms` after the instance is
        removed. With `as_owner`, weight and metadata last only until the next registration; that
        raises NotOwnerError unless this protocol's lease owns the instance.
        """
        name = LeaseName(key, instance_id)
        mark = native_pb2.InstanceChange(mark_kept_ms=kept_ms)
        mark.MergeFrom(change)
        target = InstanceRef(key, instance_id, self._lease(name) if as_owner else None)
        with self._admit(UPDATE, caller, name) as permit:
            response = await self._registrar.update(target, mark)
            permit.changes = changes_between(response.before, response.instance)
        self._cache.note_write(key, response.instance.revision)
        return response.instance

    def _admit(
        self, guard: Guard, caller: Caller, name: LeaseName, *, as_owner: bool = False
    ) -> Permit:
        valid_key(*name.key)
        check_instance_id(name.id)
        actor = caller.as_actor(self._protocol, self._access, self._audit)
        return admit_to_instance(guard, actor, name.key, name.id, as_owner=as_owner)

    def _check_owner(self, caller: Caller, name: LeaseName) -> None:
        valid_key(*name.key)
        check_instance_id(name.id)
        self._access.check(caller.principal, REGISTER.right, *name.key)

    def _lease(self, name: LeaseName, ttl_ms: int = limits.LEASE_TTL_MS_DEFAULT) -> LeaseGrant:
        return LeaseGrant(self._secret(name), _permitted(ttl_ms))

    def _secret(self, name: LeaseName) -> bytes:
        text = "\0".join((self._protocol, *name.key, name.id, name.holder))
        return hashlib.sha256(text.encode()).digest()[:SESSION_SECRET_BYTES]


def _permitted(ttl_ms: int) -> int:
    """Clamp a time to live to the range allowed for leases."""
    return min(max(ttl_ms, limits.LEASE_TTL_MS_MIN), limits.LEASE_TTL_MS_MAX)
