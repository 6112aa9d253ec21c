"""The two ends of a link: another site, which is only read, and this site, which gets copies."""

from __future__ import annotations

import asyncio
from dataclasses import replace

from ssgovern.bridges.migrate.copies import DIGEST, ServiceAddress, SideInstance
from ssgovern.bridges.migrate.mirror import TargetTraits
from ssgovern.bridges.migrate.restores import RestoreMemory
from ssgovern.bridges.migrate.sides.ours import OurSide
from ssgovern.bridges.migrate.sides.side import NameFilter, for_each
from ssgovern.bridges.sites import copies, status
from ssgovern.cli.options import Target
from ssgovern.errors import UnauthenticatedError
from ssgovern.model import ServiceKey, Status, valid_key
from ssgovern.model.health import HealthCheck
from ssgovern.sdk.client.registrations.registrar import InstanceRef
from ssgovern.sdk.client.registrations.registration import checked
from ssgovern.sdk.client.registry import Registry
from ssgovern.sdk.client.values import ServiceSummary
from ssgovern.server.api.cluster_client import ClusterClient
from ssgovern.wire.codec import instance_from_wire, key_to_wire
from ssgovern.wire.frames import MessageType
from ssgovern.wire.pb import native_pb2

THIS_SITE = "this site"
_FULL_READ_S = 60.0
"""A restored cluster reuses revisions, so unchanged services are also read this often."""
_PROBE_TIMEOUT_S = 2.0


def selects(wanted: NameFilter, group: str, name: str) -> bool:
    """Whether a filter selects a service or item. Its patterns match NAME or GROUP/NAME."""
    names = (name, f"{group}/{name}")
    taken, skipped = NameFilter(wanted.patterns), NameFilter(wanted.skipped)
    return any(map(taken, names)) and not any(map(skipped, names))


class SiteReader:
    """Lists the instances of one site in `target`'s namespace, and in its group if it has one."""

    def __init__(self, client: ClusterClient, target: Target) -> None:
        self._client = client
        self._target = target
        self._unchanged: dict[ServiceSummary, list[SideInstance]] = {}
        self._full_read_s = 0.0
        self._memory = RestoreMemory()

    async def registry(self) -> Registry:
        """Return the client of the site's namespace."""
        return await self._client.registry(self._target.namespace)

    async def read(self, wanted: NameFilter) -> list[SideInstance]:
        """Return the instances of the wanted services that the token may read, or raise."""
        known, self._unchanged = self._unchanged, {}
        if (now_s := asyncio.get_running_loop().time()) >= self._full_read_s:
            known, self._full_read_s = {}, now_s + _FULL_READ_S

        async def read_one(summary: ServiceSummary) -> list[SideInstance]:
            return known[summary] if summary in known else await self._get(summary.key)

        registry = await self.registry()
        services = [
            service
            for service in await registry.services(group=self._target.group)
            if service.group != status.GROUP and selects(wanted, service.group, service.service)
        ]
        self._unchanged = dict(zip(services, await for_each(services, read_one), strict=True))
        return self._memory.merge(
            [instance for found in self._unchanged.values() for instance in found]
        )

    async def _get(self, key: ServiceKey) -> list[SideInstance]:
        # The SDK's `get` drops the documents of other protocols.
        response = await self._client.call(
            MessageType.GET,
            native_pb2.GetRequest(service=key_to_wire(key)),
            native_pb2.GetResponse,
            repeatable=True,
            key=key,
            timeout_ms=round(self._target.timeout_s * 1000),
        )
        return [
            SideInstance(
                copies.qualified(key.group, key.service),
                instance_from_wire(instance),
                (instance.foreign.protocol, instance.foreign.document)
                if instance.foreign.protocol
                else None,
            )
            for instance in response.instances
        ]


class OtherSite:
    """The source of a bridge."""

    def __init__(self, site: str, reader: SiteReader) -> None:
        self.title = site
        self._reader = reader
        self._listed: list[SideInstance] = []
        self._exported: list[SideInstance] = []
        self.addresses: set[ServiceAddress] = set()
        """The site's available instances at the last successful read."""

    async def read(self, wanted: NameFilter) -> list[SideInstance]:
        """Return the instances that the site exports."""
        try:
            listed = await self._reader.read(wanted)
        except UnauthenticatedError as error:
            # The node's message recommends --token, which is this site's token.
            raise UnauthenticatedError(
                f"the token for {self.title} is missing, wrong, expired or revoked; restart the"
                f" link with a valid one in --site-token-file {self.title}=PATH"
            ) from error
        if listed != self._listed:
            self._listed, self._exported = listed, copies.exported(listed, self.title)
            self.addresses = {
                instance.key for instance in self._exported if instance.instance.available
            }
        return self._exported


class ThisSite(OurSide):
    """The target of a bridge: holds the copies of one other site, in all groups."""

    title = THIS_SITE
    # Sites that are deployed alike use the same ids, such as `orders-0`, for different instances.
    traits = TargetTraits(needs_port=True, ids_move=False)

    def __init__(
        self, client: ClusterClient, target: Target, site: str, *, ttl_s: float, probe_s: float
    ) -> None:
        super().__init__(client, target.namespace, "", ttl_s=ttl_s, timeout_s=target.timeout_s)
        self._reader = SiteReader(client, target)
        self._site = site
        probe = HealthCheck.tcp(
            interval=probe_s, timeout=_PROBE_TIMEOUT_S, failures_before_critical=2
        )
        self._checks = (probe,) if probe_s else ()
        self._for_mirror: list[SideInstance] = []
        self.listed: list[SideInstance] = []
        """This site's instances and all copies at the last successful read."""

    async def read(self, wanted: NameFilter) -> list[SideInstance]:
        """Return this site's instances and the copies of the other site."""
        if (listed := await self._reader.read(wanted)) != self.listed:
            probe_ms = sum(check.interval_ms for check in self._checks)
            self.listed, self._for_mirror = listed, copies.for_mirror(listed, self._site, probe_ms)
        return self._for_mirror

    async def put(self, copy: SideInstance, previous: SideInstance | None) -> bool:
        """Register a copy. A new one is disabled, and an existing one stays as failover set it."""
        old = copy.instance
        state = old.status if old.healthy else Status.DOWN
        instance = checked(replace(old, status=state, healthy=True, checks=self._checks))
        if previous is None or not previous.digest:
            # Only a registered instance can be disabled, so it is stopping until then. The digest
            # comes last, so that the next step repeats an interrupted write.
            metadata = {**instance.metadata, DIGEST: ""}
            stopping = replace(instance, status=Status.STOPPING, metadata=metadata)
            await self._register(copy, stopping, self._lease(copy))
            await self.switch(copy, enabled=False)
        if (await self._register(copy, instance, self._lease(copy))).before.HasField("own"):
            # An operator's override would hide the registered values.
            await self._change(copy, native_pb2.InstanceChange(reset=True))
        return True

    async def switch(self, copy: SideInstance, *, enabled: bool) -> None:
        """Enable or disable a copy."""
        await self._change(copy, native_pb2.InstanceChange(out_of_service=not enabled))

    async def _change(self, copy: SideInstance, change: native_pb2.InstanceChange) -> None:
        target = InstanceRef(self._key(copy), copy.instance.id, self._lease(copy))
        await self._registrar.update(target, change)

    def _key(self, copy: SideInstance) -> ServiceKey:
        return valid_key(self._namespace, *copies.unqualified(copy.service))
