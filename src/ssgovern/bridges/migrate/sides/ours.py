"""ss-govern as one side of a bridge.

The copied instances are owned by leases rather than by the client's session, because the session
ends when the bridge stops. A lease's secret is derived from the names of the source registry and
the service. A restarted bridge, or a second one, therefore owns the same copies. Such a secret can
be guessed, but that is safe, because nodes also check the caller's right to the service.
"""

from __future__ import annotations

import hashlib
import re
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace

from ssgovern.bridges.migrate.copies import DIGEST, SideInstance
from ssgovern.bridges.migrate.mirror import TargetTraits
from ssgovern.bridges.migrate.restores import RestoreMemory
from ssgovern.bridges.migrate.sides.side import NameFilter, for_each
from ssgovern.errors import (
    InvalidArgumentError,
    NotFoundError,
    NotOwnerError,
    PermissionDeniedError,
    SsGovernError,
)
from ssgovern.model import Instance, ServiceKey, Status, valid_key
from ssgovern.model.session import SESSION_SECRET_BYTES
from ssgovern.sdk.client.registrations.registrar import InstanceRef, LeaseGrant, LeaseRegistrar
from ssgovern.sdk.client.registrations.registration import checked
from ssgovern.sdk.client.values import ServiceSummary
from ssgovern.server.api.cluster_client import ClusterClient
from ssgovern.wire.codec import instance_to_wire
from ssgovern.wire.pb import native_pb2

_WILDCARD = re.compile(r"[*?]|\[.*?\]")


class OurSide:
    """One group of one namespace."""

    title = "ss-govern"
    traits = TargetTraits()

    def __init__(
        self,
        cluster_client: ClusterClient,
        namespace: str,
        group: str,
        *,
        ttl_s: float,
        timeout_s: float,
    ) -> None:
        self._cluster_client = cluster_client
        self._registrar = LeaseRegistrar(cluster_client, timeout_ms=round(timeout_s * 1000))
        self._namespace = namespace
        self._group = group
        self._ttl_ms = round(ttl_s * 1000)
        self._unchanged: dict[ServiceSummary, list[SideInstance]] = {}
        """A cache of each service's instances, keyed by the service's summary.

        The summary includes the service's revision, so any change to the service causes a cache
        miss.
        """
        self._services: set[str] | None = None
        """The wanted services of the last successful read; None before the first."""
        self._memory = RestoreMemory()

    async def read(self, wanted: NameFilter) -> list[SideInstance]:
        """Return the instances of the wanted services. Only changed services are read again."""
        registry = await self._cluster_client.registry(self._namespace)
        # Clear the cache first, so that it stays empty if this read fails. A failure may mean an
        # outage, after which the node may have been restored from a backup and may reuse revisions.
        known, self._unchanged = self._unchanged, {}

        async def read_one(summary: ServiceSummary) -> list[SideInstance]:
            if summary in known:
                return known[summary]
            found = await registry.get(summary.service, group=self._group)
            return [SideInstance(summary.service, instance) for instance in found]

        services = [
            service
            for service in await registry.services(group=self._group)
            if wanted(service.service)
        ]
        # A list omits the services that the token may not read, but a read by name is denied.
        names = {service.service for service in services}
        if self._services is None and not names:
            await for_each(wanted.patterns, self._require_readable)
        vanished = sorted((self._services or set()) - names)
        await for_each(vanished, lambda name: registry.get(name, group=self._group))
        self._services = names
        self._unchanged = dict(zip(services, await for_each(services, read_one), strict=True))
        return self._memory.merge(
            [instance for found in self._unchanged.values() for instance in found]
        )

    async def _require_readable(self, pattern: str) -> None:
        registry = await self._cluster_client.registry(self._namespace)
        try:
            # A pattern that gives no valid name matches no service.
            with suppress(InvalidArgumentError):
                await registry.get(_WILDCARD.sub("x", pattern), group=self._group)
        except PermissionDeniedError:
            raise PermissionDeniedError(
                f"the bridge's token may not read all services {self._group}/{pattern} in the"
                f" namespace {self._namespace}; grant that, or select fewer with --service"
            ) from None

    async def put(self, copy: SideInstance, previous: SideInstance | None) -> bool:
        """Register a copy of an instance.

        The hash of the original is written last, because it marks the copy as up to date. If this
        method is interrupted, the copy still looks outdated, and the bridge writes it again.
        """
        wanted = copy.instance
        status = wanted.status if wanted.healthy else Status.DOWN
        instance = checked(replace(wanted, status=status, healthy=True, enabled=True))
        key, lease = self._key(copy), self._lease_after(copy, previous)
        target = InstanceRef(key, instance.id, lease)
        if not wanted.enabled and (previous is None or previous.instance.enabled):
            # An instance must be registered before it can be taken out of service. Register it as
            # STOPPING, so that it receives no traffic in between.
            metadata = {**instance.metadata, DIGEST: ""}
            stopping = replace(instance, status=Status.STOPPING, metadata=metadata)
            await self._register(copy, stopping, lease)
            if not await self._update(target, native_pb2.InstanceChange(out_of_service=True)):
                return True
        before = (await self._register(copy, instance, lease)).before
        # Reset any operator overrides on the copy. They would hide the values that were just
        # registered, possibly including the digest in the metadata.
        if before.HasField("own") or (before.out_of_service and wanted.enabled):
            change = native_pb2.InstanceChange(out_of_service=not wanted.enabled, reset=True)
            await self._update(target, change)
        return True

    async def _update(self, target: InstanceRef, change: native_pb2.InstanceChange) -> bool:
        """Return False if a second bridge has removed the copy; the next step writes it again."""
        try:
            await self._registrar.update(target, change)
        except NotFoundError:
            return False
        return True

    async def remove(self, copy: SideInstance) -> None:
        """Deregister a copy using its own lease, so other owners' registrations are untouched."""
        target = InstanceRef(self._key(copy), copy.instance.id, self._lease(copy))
        # NotOwnerError means that the instance is marked as a copy but belongs to another client.
        # Leave it alone.
        with suppress(NotOwnerError):
            await self._registrar.deregister(target)

    async def renew(self, copies: Sequence[SideInstance]) -> list[SideInstance]:
        """Renew the copies' leases; return the copies that were lost."""
        one_each = {self._owner(copy): copy for copy in copies}
        leases = [(self._key(copy), self._lease(copy)) for copy in one_each.values()]
        outcomes = dict(zip(one_each, await self._registrar.renew_all(leases), strict=True))
        for outcome in outcomes.values():
            if isinstance(outcome, SsGovernError):
                raise outcome
        return [copy for copy in copies if not outcomes[self._owner(copy)]]

    async def _register(
        self, copy: SideInstance, instance: Instance, lease: LeaseGrant | None
    ) -> native_pb2.RegisterResult:
        message = instance_to_wire(instance)
        if copy.foreign:
            message.foreign.protocol, message.foreign.document = copy.foreign
        return await self._registrar.register(self._key(copy), message, lease)

    def _key(self, copy: SideInstance) -> ServiceKey:
        return valid_key(self._namespace, self._group, copy.service)

    def _owner(self, copy: SideInstance) -> tuple[str, ...]:
        """Return the name of a copy's lease, which the copies of one service share."""
        return (copy.origin, *self._key(copy))

    def _lease_after(self, copy: SideInstance, previous: SideInstance | None) -> LeaseGrant | None:
        """A stored copy that never had a lease gets none, because it would hide the leased one."""
        old = None if previous is None else previous.instance
        is_ownerless = old is not None and old.healthy and not (old.ephemeral or old.lease_ms)
        return None if is_ownerless else self._lease(copy)

    def _lease(self, copy: SideInstance) -> LeaseGrant:
        name = "\0".join(("migrate", *self._owner(copy)))
        secret = hashlib.sha256(name.encode()).digest()[:SESSION_SECRET_BYTES]
        return LeaseGrant(secret, self._ttl_ms)
