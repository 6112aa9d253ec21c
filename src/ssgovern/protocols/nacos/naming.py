"""Reads and changes services for Nacos clients, on both the HTTP and the gRPC port.

Instances that live only as long as a gRPC connection are handled in `grpc.owned_instances`.

Invariant: a request finds an instance by its address, as in Nacos. It therefore also finds
instances that were registered through other protocols, whatever their ids.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Mapping
from copy import deepcopy
from typing import NamedTuple

from ssgovern import limits
from ssgovern.capabilities.configuration.items_for import ItemsFor
from ssgovern.core.registry.entries import undecided
from ssgovern.errors import InvalidArgumentError, NotFoundError, NotOwnerError
from ssgovern.model import ServiceKey, check_name
from ssgovern.model.instance import instance_id
from ssgovern.protocols.nacos import document, service_settings
from ssgovern.protocols.nacos import limits as nacos_limits
from ssgovern.protocols.nacos.dubbo_groups import DubboGroups
from ssgovern.protocols.nacos.fields import Fields
from ssgovern.protocols.nacos.names import SpelledKey, our_group
from ssgovern.runtime.hourly_warnings import HourlyWarnings
from ssgovern.server.api.foreign.callers import Caller
from ssgovern.server.api.foreign.context import ProtocolContext
from ssgovern.server.api.foreign.dubbo_interfaces import PROVIDERS_PREFIX
from ssgovern.server.api.foreign.http import json_bytes
from ssgovern.server.api.foreign.instance_writer import LeaseName, Lifetime
from ssgovern.server.api.foreign.own_shards import service_names
from ssgovern.server.api.topics.copies import TopicCopy
from ssgovern.server.service.node_guards import UPDATE
from ssgovern.wire.pb import model_pb2, native_pb2

_logger = logging.getLogger("ssgovern.nacos")

_POLL_MS = 1_000
"""How often HTTP clients are told to reread a list. They must poll, because we send no UDP pushes.
"""
_RESYNC_MS = 10_000
_MARK_KEPT_MS = 60_000
"""How long an update outlives its instance: Nacos's `expired-metadata.expired-time`."""

ChangeOf = Callable[[model_pb2.Instance], native_pb2.InstanceChange]


class ServiceSelection(NamedTuple):
    """The part of a service's list that a client asks for."""

    service: SpelledKey
    clusters: str = ""
    """Cluster names separated by commas; empty for all clusters."""
    healthy_only: bool = False

    def hosts(
        self, copy: TopicCopy[model_pb2.Instance], dubbo: DubboGroups, threshold: float | None
    ) -> tuple[bytes, bool]:
        """Return the selected instances as a JSON array, and whether the threshold is reached.

        The array is encoded once per change.
        """
        variant = document.PROTOCOL, self.service.group, self.clusters, self.healthy_only, threshold
        found: tuple[bytes, bool] | None = copy.rendered.get(variant)
        if found is None:
            clusters = self.clusters.split(",")
            rows = [
                document.write_instance(self.service, instance)
                for instance in dubbo.shown(copy)
                if document.is_enabled(instance)
                and (not self.clusters or document.cluster_of(instance) in clusters)
            ]
            healthy = [row for row in rows if row["healthy"]]
            if threshold is not None and rows and len(healthy) / len(rows) <= threshold:
                found = json_bytes([row | {"healthy": True} for row in rows]), True
            else:
                found = json_bytes(healthy if self.healthy_only else rows), False
            if len(copy.rendered) < nacos_limits.NACOS_RENDERINGS_MAX:
                copy.rendered[variant] = found
        return found

    def service_info(
        self,
        copy: TopicCopy[model_pb2.Instance],
        dubbo: DubboGroups,
        changed_at: int,
        threshold: float | None,
        *,
        is_http: bool = False,
    ) -> bytes:
        """Return Nacos's ServiceInfo. `changed_at` is a timestamp from the `ChangeClock`."""
        hosts, is_reached = self.hosts(copy, dubbo, threshold)
        service = self.service
        head = {
            "name": service.grouped if is_http else service.key.service,
            "groupName": service.group,
            "clusters": self.clusters,
            "cacheMillis": _POLL_MS if is_http else _RESYNC_MS,
            "lastRefTime": changed_at,
            "checksum": "",
            "allIPs": False,
            "reachProtectionThreshold": is_reached,
            "valid": True,
        }
        return b'%b,"hosts":%b}' % (json_bytes(head)[:-1], hosts)


def has_unhealthy(copy: TopicCopy[model_pb2.Instance]) -> bool:
    """Whether a threshold could change a service's list. Only then is it worth following."""
    if has_unhealthy not in copy.rendered:
        listed = filter(document.is_enabled, copy.messages())
        copy.rendered[has_unhealthy] = not all(map(document.is_healthy, listed))
    return bool(copy.rendered[has_unhealthy])


def selection_of(
    service: SpelledKey, clusters: str, *, healthy_only: bool = False
) -> ServiceSelection:
    """Return a selection. Raises InvalidArgumentError for an overlong list of clusters."""
    if clusters:
        check_name("clusters", clusters)
    return ServiceSelection(service, clusters, healthy_only)


class Naming:
    """The registry as Nacos clients use it. Methods check rights and raise `SsGovernError`s."""

    def __init__(self, context: ProtocolContext, *, probes_persistent: bool) -> None:
        self.probes_persistent = probes_persistent
        self._context = context
        self._writer = context.instance_writer
        self.dubbo = DubboGroups(context.service_cache)
        self._warnings = HourlyWarnings(_logger)

    def maybe_warn_of_weight(self, key: ServiceKey, fields: Fields) -> None:
        """Warn if the weight of an accepted registration or update was capped."""
        if document.is_weight_capped(fields):
            self._warnings.warn(
                "%s was given a Nacos weight above 100. It counts as 100 in updates, and for the"
                " clients of other protocols. Scale this service's weights down to at most 100",
                str(key),
            )

    # --- reading ---------------------------------------------------------------------------

    async def copy_of(self, caller: Caller, key: ServiceKey) -> TopicCopy[model_pb2.Instance]:
        """Return the node's copy of a service's instances. It may change at the next `await`."""
        self._context.check_read(caller, key)
        if key.service.startswith(PROVIDERS_PREFIX):
            await self.dubbo.follow(await self._context.service_cache.read(key))
        return await self._context.service_cache.read(key)

    async def threshold(self, caller: Caller, key: ServiceKey) -> float | None:
        """Return a service's protection threshold; None if it has none or needs none now."""
        if not has_unhealthy(await self.copy_of(caller, key)):
            return None
        topic = await service_settings.maybe_follow(self._context.item_cache, key)
        await service_settings.wait_briefly(self._context.item_cache, [topic])
        return service_settings.threshold_in(topic, key)

    async def service_info(
        self, caller: Caller, selection: ServiceSelection, *, is_http: bool
    ) -> bytes:
        """Return the current ServiceInfo of a selection."""
        threshold = await self.threshold(caller, selection.service.key)
        copy = await self.copy_of(caller, selection.service.key)
        self._context.service_cache.check_claimed(copy)
        return selection.service_info(
            copy, self.dubbo, self._context.service_cache.clock.now(), threshold, is_http=is_http
        )

    async def services(
        self, caller: Caller, namespace: str, fields: Fields
    ) -> tuple[int, list[str]]:
        """Return the number of a group's readable services, and the requested page of names."""
        group = our_group(fields.text("groupName"))
        size = fields.whole("pageSize", 20)
        # Pages count from 1, but Dubbo asks for page 0. Treat that as the first page.
        start = max(fields.whole("pageNo", 1) - 1, 0) * size
        check_name("group", group)
        names = [key.service for key in await self.readable(caller, namespace, group)]
        return len(names), names[start : start + size]

    async def readable(self, caller: Caller, namespace: str, group: str) -> list[ServiceKey]:
        """Return the services that the caller may read; with an empty group, of all groups."""
        reach = self._context.access.reach(caller.principal, "read")
        check_name("namespace", namespace)
        keys = await service_names(self._context.backend, namespace, group, limits.HTTP_FORWARD_MS)
        return [key for key in keys if reach is None or reach.matches(key)]

    async def instances_at(
        self, key: ServiceKey, address: tuple[str, int]
    ) -> list[model_pb2.Instance]:
        """Return a service's instances at an address. The calling code has checked rights."""
        copy = await self._context.service_cache.read(key)
        return [instance for instance in copy.messages() if document.is_at(instance, *address)]

    # --- as the owner ----------------------------------------------------------------------

    async def register(
        self, caller: Caller, key: ServiceKey, fields: Fields, *, is_ephemeral: bool
    ) -> None:
        """Register an ephemeral instance, kept alive by heartbeats, or a persistent one."""
        instance = document.read_instance(fields)
        lifetime = Lifetime()
        if is_ephemeral:
            lifetime = document.beating_of(instance.metadata).lifetime
            if instance.status == model_pb2.STATUS_DOWN:
                # The client registered with `healthy=false`, which `read_instance` turned into the
                # status DOWN. Undo that: heartbeats decide whether an ephemeral instance is
                # healthy, but they never change its status, so it would stay DOWN.
                instance.status = model_pb2.STATUS_UP
        if is_ephemeral or not await self._maybe_register_probed(caller, key, instance):
            await self._writer.register(caller, key, instance, lifetime)
        self.maybe_warn_of_weight(key, fields)

    async def _maybe_register_probed(
        self, caller: Caller, key: ServiceKey, instance: model_pb2.Instance
    ) -> bool:
        """Register a persistent instance with a check; return False if it is to have none."""
        if not self.probes_persistent or document.is_portless(instance):
            return False
        self._context.access.check(caller.principal, "register", *key)
        items = ItemsFor.client(self._context, caller)
        settings = await service_settings.newest_settings(items, key)
        if settings is not None and document.cluster_of(instance) in settings.unprobed:
            return False
        try:
            await self._writer.register(caller, key, document.with_probe(instance), Lifetime())
        except InvalidArgumentError as error:
            if error.fields.get("field") != "checks":
                raise
            raise InvalidArgumentError(
                f"the nodes may not probe the persistent instance {instance.id}, so it would stay"
                " healthy after its end: add its address to checks.allowed_networks on every node,"
                " or set its cluster's health checker to NONE",
                field="ip",
            ) from error
        return True

    async def renew_probes(self, caller: Caller, key: ServiceKey, cluster: str) -> None:
        """Register a cluster's persistent instances again, after its health checker has changed."""
        for member in (await self._context.service_cache.read(key)).messages():
            is_of_nacos = member.foreign.protocol == document.PROTOCOL and not member.lease_ms
            is_kept = is_of_nacos and not document.is_ephemeral(member)
            if is_kept and document.cluster_of(member) == cluster:
                instance = undecided(deepcopy(member))
                instance.ClearField("checks")
                if not await self._maybe_register_probed(caller, key, instance):
                    await self._writer.register(caller, key, instance, Lifetime())

    async def beat(
        self, caller: Caller, key: ServiceKey, fields: Fields, beating: document.HeartbeatTimes
    ) -> bool:
        """Renew an instance; return False if it must be registered again."""
        name = LeaseName(key, instance_id(*document.address_in(fields)))
        return await self._writer.renew(caller, name, revive_ms=min(beating.lifetime))

    async def deregister(self, caller: Caller, key: ServiceKey, fields: Fields) -> None:
        """Remove the instance at an address, if there is one.

        Updates outlive a Nacos client's instance, so that a disabled one does not return enabled.
        It is therefore removed as its owner, because an operator's removal would end them.
        """
        address = document.address_in(fields)
        name = LeaseName(key, instance_id(*address))
        holders: dict[str, str] = {}
        try:
            if await self._writer.deregister(caller, name, as_owner=True):
                return
        except NotOwnerError:
            # The node's copy may not have this instance yet.
            holders[name.id] = ""
        for instance in await self.instances_at(key, address):
            is_updated = instance.out_of_service or instance.HasField("own")
            holders[instance.id] = document.extras_of(instance).holder if is_updated else ""
        for id_and_holder in holders.items():
            await self._writer.deregister(caller, LeaseName(key, *id_and_holder))

    # --- as an operator --------------------------------------------------------------------

    async def change(
        self, caller: Caller, key: ServiceKey, address: tuple[str, int], change_of: ChangeOf
    ) -> None:
        """Change the instances at an address. Raises NotFoundError if there is none."""
        UPDATE.check(self._context.actor(caller), key)
        found = await self.instances_at(key, address)
        if not found:
            raise no_instance(key, address)
        for instance in found:
            await self.change_one(caller, key, instance, change_of)

    async def change_one(
        self, caller: Caller, key: ServiceKey, instance: model_pb2.Instance, change_of: ChangeOf
    ) -> None:
        """Change an instance, unless the change is empty."""
        change = change_of(instance)
        if change.ByteSize():
            await self._writer.update(caller, key, instance.id, change, kept_ms=_MARK_KEPT_MS)


def no_instance(key: ServiceKey, address: tuple[str, int]) -> NotFoundError:
    """Return the error for an address without an instance."""
    name = instance_id(*address)
    return NotFoundError(f"{key.service} has no instance at {name}", instance_id=name)


def requested_change(fields: Fields, instance: model_pb2.Instance) -> native_pb2.InstanceChange:
    """Return the change that an update asks for.

    Nacos clients send the whole instance even to change one field. The result leaves out the fields
    that did not change. Every field in it becomes an operator override, which would take precedence
    over the value that the instance registers later.
    """
    change = native_pb2.InstanceChange()
    if fields.has("enabled") or fields.has("enable"):
        change.out_of_service = not document.is_enabled_in(fields)
        is_of_nacos = instance.foreign.protocol == document.PROTOCOL
        was_disabled = is_of_nacos and instance.status == model_pb2.STATUS_STOPPING
        if was_disabled and not change.out_of_service:
            change.status = model_pb2.STATUS_UP
    if fields.has("weight") and (weight := document.our_weight(fields)) != instance.weight:
        change.weight = weight
    if fields.has("metadata"):
        _lay_over(change, instance, fields.pairs("metadata"))
    return change


def _lay_over(
    change: native_pb2.InstanceChange, instance: model_pb2.Instance, wanted: Mapping[str, str]
) -> None:
    """Lay `wanted` over the registered metadata, in place of the pairs of earlier updates."""
    own, shown = instance.own, dict(instance.metadata)
    registered = dict(own.metadata.pairs) if own.HasField("metadata") else shown
    # The keys that an operator has removed stay removed.
    removed = sorted(registered.keys() - shown.keys() - wanted.keys())
    result = {key: value for key, value in {**registered, **wanted}.items() if key not in removed}
    if result == shown:
        return
    if own.HasField("metadata"):
        # Only a reset uncovers a registered value, and it also ends the override of the weight.
        change.reset = True
        change.metadata_remove.extend(removed)
        if own.HasField("weight") and not change.HasField("weight"):
            change.weight = instance.weight
    change.metadata_set.update(
        {key: value for key, value in wanted.items() if registered.get(key) != value}
    )
