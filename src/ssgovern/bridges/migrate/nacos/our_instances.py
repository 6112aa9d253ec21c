"""All namespaces and groups of ss-govern as one side of the bridge.

The copy of a persistent instance is persistent too. It stays without the bridge, but unhealthy.
"""

from __future__ import annotations

from dataclasses import replace

from ssgovern.bridges.migrate.copies import MARKS, SideInstance
from ssgovern.bridges.migrate.nacos.left_behind import is_reserved
from ssgovern.bridges.migrate.nacos.planner import OUR_TRAITS
from ssgovern.bridges.migrate.nacos.values import Lifespan, PlacedInstance, as_placed, shown
from ssgovern.bridges.migrate.sides.ours import OurSide
from ssgovern.bridges.migrate.sides.side import NameFilter, for_each
from ssgovern.capabilities.clients.listing import lost_connections
from ssgovern.cli.doctor.visit import namespaces_of, stored_instances
from ssgovern.errors import InvalidArgumentError, RevisionConflictError
from ssgovern.model import ServiceKey, Status, instance_id
from ssgovern.model.copies import origin_of
from ssgovern.model.restores import is_unclaimed
from ssgovern.protocols.nacos import document
from ssgovern.protocols.nacos.names import PUBLIC
from ssgovern.sdk.client.registrations.registrar import InstanceRef
from ssgovern.sdk.client.values import ServiceSummary
from ssgovern.server.api.cluster_client import ClusterClient
from ssgovern.wire.codec import instance_from_wire, instance_to_wire
from ssgovern.wire.pb import model_pb2, native_pb2

_MARK_KEPT_MS = 60_000
"""As for an update through our Nacos port."""


class OurInstances(OurSide):
    """Lists our instances as Nacos's clients see them, and holds the copies of Nacos's."""

    traits = OUR_TRAITS

    def __init__(self, client: ClusterClient, public: str, *, ttl_s: float, timeout_s: float):
        super().__init__(client, public, "", ttl_s=ttl_s, timeout_s=timeout_s)
        self.namespaces: dict[str, None] = {}
        """All that have had services. A node that does not answer leaves its own out of a list."""
        self.lost: set[str] = set()
        """The connections that have ended, and whose instances the nodes are about to remove."""

    async def find_namespaces(self) -> list[str]:
        """Update `namespaces`, and return them."""
        self.namespaces |= dict.fromkeys(await namespaces_of(await self._cluster_client.registry()))
        if self._namespace != PUBLIC:
            # No client of Nacos can name this one.
            self.namespaces.pop(PUBLIC, None)
        return list(self.namespaces)

    async def read(self, wanted: NameFilter) -> list[SideInstance]:
        """Return the instances of the wanted services. Only changed services are read again."""
        known, self._unchanged = self._unchanged, {}
        registry = await self._cluster_client.registry()
        # Before the lists, so that no lost connection is forgotten while its instance is listed.
        self.lost = await lost_connections(self._cluster_client)

        async def list_one(namespace: str) -> list[ServiceSummary]:
            return await (await self._cluster_client.registry(namespace)).services()

        async def read_one(summary: ServiceSummary) -> list[SideInstance]:
            if summary in known:
                return known[summary]
            stored = await stored_instances(registry, summary.key)
            return [_placed(summary.key, instance) for instance in stored]

        services = [
            service
            for listed in await for_each(await self.find_namespaces(), list_one)
            for service in listed
            if service in known
            or (wanted(shown(service.key)) and not is_reserved(service.key, is_item=False))
        ]
        self._unchanged = dict(zip(services, await for_each(services, read_one), strict=True))
        return self._memory.merge(
            [instance for found in self._unchanged.values() for instance in found]
        )

    async def put(self, copy: SideInstance, previous: SideInstance | None) -> bool:
        """Register a copy."""
        if as_placed(copy).lifespan is Lifespan.PERSISTENT:
            copy = replace(copy, instance=replace(copy.instance, ephemeral=False))
        return await super().put(copy, previous)

    async def remove(self, copy: SideInstance) -> None:
        """Deregister a copy. A persistent one may have outlived its lease."""
        if as_placed(copy).lifespan is Lifespan.PERSISTENT:
            await self._registrar.deregister(InstanceRef(self._key(copy), copy.instance.id))
        else:
            await super().remove(copy)

    async def carry(self, arrived: PlacedInstance, wanted: PlacedInstance) -> None:
        """Update an instance as an operator."""
        old, new = arrived.instance, wanted.instance
        change = native_pb2.InstanceChange(
            mark_kept_ms=_MARK_KEPT_MS,
            metadata_set=dict(new.metadata.items() - old.metadata.items()),
        )
        if new.weight != old.weight:
            change.weight = new.weight
        if new.enabled != old.enabled:
            change.out_of_service = not new.enabled
            if new.enabled:
                # An instance that registers as disabled has the status STOPPING.
                change.status = model_pb2.STATUS_UP
        await self._update(InstanceRef(arrived.place, old.id), change)

    async def adopt(self, copy: PlacedInstance, *, is_probed: bool) -> bool:
        """Register a persistent copy's instance as our Nacos port would; the copy stays.

        Return False if it is to be probed, but the nodes may not probe its address.
        """
        old = copy.instance
        metadata = {key: value for key, value in old.metadata.items() if key not in MARKS}
        own = replace(old, id=instance_id(old.host, old.port), metadata=metadata, enabled=True)
        message = instance_to_wire(replace(own, revision=0, registered_at_ms=0, lease_ms=0))
        message.foreign.protocol = document.PROTOCOL
        message.foreign.document = b'{"brackets":true}' if copy.ip != old.host else b""
        if not old.enabled:
            message.status = model_pb2.STATUS_STOPPING
        if is_probed:
            try:
                await self._register_if_absent(copy.place, document.with_probe(message))
            except InvalidArgumentError as error:
                if error.fields.get("field") != "checks":
                    raise
            else:
                return True
        await self._register_if_absent(copy.place, message)
        return not is_probed

    async def _register_if_absent(self, place: ServiceKey, message: model_pb2.Instance) -> None:
        try:
            await self._registrar.register(place, message, None, native_pb2.Condition(none=True))
        except RevisionConflictError:
            # Its own client, or an earlier run, has registered it.
            return

    def _key(self, copy: SideInstance) -> ServiceKey:
        return as_placed(copy).place


def _placed(place: ServiceKey, stored: model_pb2.Instance) -> PlacedInstance:
    instance = instance_from_wire(stored)
    is_copy, lifespan, holder = bool(origin_of(instance)), Lifespan.OTHER, ""
    if not is_copy:
        healthy, enabled = document.is_healthy(stored), document.is_enabled(stored)
        if not (healthy or is_unclaimed(instance)):
            # With a lease and without its checks, it would look as if it came from a backup.
            instance = replace(instance, lease_ms=0)
        instance = replace(instance, status=Status.UP, healthy=healthy, enabled=enabled, checks=())
    if is_copy or stored.foreign.protocol == document.PROTOCOL:
        if not document.is_ephemeral(stored):
            lifespan = Lifespan.PERSISTENT
        else:
            holder = document.extras_of(stored).holder
            lifespan = Lifespan.CONNECTION if holder else Lifespan.HEARTBEATS
    ip, silence_s = document.ip_of(stored), stored.lease_ms / 1000 or 15.0
    return PlacedInstance(
        shown(place),
        instance,
        place=place,
        lifespan=lifespan,
        ip=ip,
        silence_s=silence_s,
        connection=holder,
    )
