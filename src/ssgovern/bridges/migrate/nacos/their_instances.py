"""A whole Nacos as one side of the bridge: lists its instances, and writes copies into it.

Copies are registrations over HTTP, which outlive the bridge. Nacos keeps one of these for each
service and address, so a copy can replace a client's own. It is removed only if the latest list
shows that it has not been replaced in turn.
"""

from __future__ import annotations

import asyncio
import json
import math
from collections.abc import Iterable, Sequence
from dataclasses import replace

from ssgovern.bridges.migrate.copies import ServiceAddress, SideInstance
from ssgovern.bridges.migrate.nacos import translation
from ssgovern.bridges.migrate.nacos.api_versions import NacosRoute
from ssgovern.bridges.migrate.nacos.client import Parameters
from ssgovern.bridges.migrate.nacos.left_behind import left_of_services, our_keys
from ssgovern.bridges.migrate.nacos.members import NacosMembers
from ssgovern.bridges.migrate.nacos.namespaces import created_namespaces, namespaces_with_services
from ssgovern.bridges.migrate.nacos.planner import LAG_S_MAX, THEIR_TRAITS
from ssgovern.bridges.migrate.nacos.reader import IN_TURN, NacosReader
from ssgovern.bridges.migrate.nacos.translation import LIFETIMES, state_fields
from ssgovern.bridges.migrate.nacos.values import (
    LeftBehind,
    Lifespan,
    NacosHost,
    NacosKey,
    NacosNamespace,
    NacosService,
    PlacedInstance,
    as_placed,
    shown,
)
from ssgovern.bridges.migrate.sides.http import OldAnswer
from ssgovern.bridges.migrate.sides.shapes import object_in
from ssgovern.bridges.migrate.sides.side import NameFilter, for_each, lost_among
from ssgovern.model import ServiceKey
from ssgovern.model.copies import MARKS, origin_of
from ssgovern.protocols.nacos.document import PROTOCOL
from ssgovern.protocols.nacos.names import PUBLIC, NacosNames, their_group

_NAMESPACES_S = 2.0
"""Nacos counts each namespace's items when it lists them, so the list is reused for this long."""
_LEAVING = "ssg-leaving"
_OTHER_KIND = b"service, can't register"
"""A service of Nacos 2 has either ephemeral or persistent instances."""


class TheirInstances:
    """All namespaces and groups of a Nacos, under our names."""

    title = "Nacos"
    traits = THEIR_TRAITS

    def __init__(self, reader: NacosReader, names: NacosNames, ttl_s: float) -> None:
        self.reader, self.names = reader, names
        self._client, self.members = reader.client, NacosMembers(reader.client)
        self._ttl_ms = round(ttl_s * 1000)
        self.namespaces: list[NacosNamespace] = []
        self._namespaces_at_s = -math.inf
        self._asked_clients: dict[str, None] = {}
        self.ids: dict[str, None] = {PUBLIC: None}
        """The namespaces to read."""
        self.services: dict[ServiceKey, NacosService] = {}
        """The wanted services at the latest read."""
        self.has_read = False
        self.left_behind: list[LeftBehind] = []
        self._placed: dict[ServiceKey, tuple[object, list[PlacedInstance]]] = {}
        self._is_persistent: dict[ServiceKey, bool] = {}
        self._written: dict[ServiceAddress, str] = {}
        """The digest of each copy that was written, but is not listed so yet."""
        self._removed_at_s: dict[ServiceAddress, float] = {}
        self._readers: dict[str, NacosReader] = {}
        self._suspects: dict[ServiceAddress, str] = {}
        self._comparisons = 0
        self.omitted: dict[ServiceAddress, str] = {}
        """The copies that a server keeps omitting although another lists them, with that server."""

    def include(self, namespaces: Iterable[str]) -> None:
        """Also read the namespaces of Nacos that stand for some of ours."""
        self.ids |= {
            self.usual_key(ServiceKey(namespace, "", "")).namespace: None
            for namespace in namespaces
        }

    def their_key(self, place: ServiceKey) -> NacosKey:
        """Return Nacos's name of one of our services."""
        return self.services[place].key if place in self.services else self.usual_key(place)

    def usual_key(self, place: ServiceKey) -> NacosKey:
        """Return the name that a service or an item gets if Nacos does not have it yet."""
        namespace = PUBLIC if place.namespace == self.names.public else place.namespace
        return NacosKey(namespace, their_group(place.group), place.service)

    async def read(self, wanted: NameFilter) -> list[SideInstance]:
        """Return all instances of the wanted services."""
        if (now_s := asyncio.get_running_loop().time()) - self._namespaces_at_s > _NAMESPACES_S:
            await self._find_namespaces()
            self._namespaces_at_s = now_s
        since_s = now_s - 2 * LAG_S_MAX
        self._removed_at_s = {key: at for key, at in self._removed_at_s.items() if at > since_s}
        found = {service.key: service for service in await self.reader.services(list(self.ids))}
        keys, left = our_keys(found, self.names)
        self.services = {ours: found[key] for ours, key in keys.items() if wanted(shown(ours))}
        self.left_behind = [*left, *left_of_services(self.services.values())]
        known, self._placed, self.has_read = self._placed, {}, True
        self._is_persistent = {
            k: is_persistent
            for k, is_persistent in self._is_persistent.items()
            if k in self.services
        }
        for place, (_, hosts, detail) in self.services.items():
            if hosts:
                self._is_persistent[place] = detail.is_persistent
            stamp, before = (hosts, detail.is_persistent), known.get(place)
            if before is None or before[0] != stamp:
                lifespan = Lifespan.PERSISTENT if detail.is_persistent else Lifespan.CONNECTION
                before = (
                    stamp,
                    [_placed(place, host, lifespan) for host in hosts if host.instance.port],
                )
                for placed in before[1]:
                    if self._written.get(placed.key) == placed.digest:
                        del self._written[placed.key]
            self._placed[place] = before
        return [placed for _, listed in self._placed.values() for placed in listed]

    async def _find_namespaces(self) -> None:
        await self._client.connect()
        if self.members.gaps is None:
            await self.members.refresh()
        self.namespaces = await created_namespaces(self._client)
        clients_max = IN_TURN if self.has_read else None
        used = await namespaces_with_services(self._client, self._asked_clients, clients_max)
        self.ids |= dict.fromkeys([*(namespace.id for namespace in self.namespaces), *used])

    async def compare_servers(self) -> None:
        """Update `omitted`. After an overload, Nacos does not always repair its own servers."""
        reached = self.members.reached.items()
        self._readers = {
            name: self._readers.get(name) or NacosReader(client) for name, client in reached
        }

        async def copies_at(server: str) -> tuple[str, set[ServiceAddress]]:
            found = await self._readers[server].hosts(list(self.ids))
            return server, {
                _placed(place, host, Lifespan.CONNECTION).key
                for place, key in our_keys(found, self.names)[0].items()
                if not self._is_persistent.get(place)
                for host in found[key]
                if host.instance.healthy and origin_of(host.instance)
            }

        lists = dict(await for_each(self._readers if len(reached) > 1 else (), copies_at))
        everything = set().union(*lists.values())
        suspects = {key: server for server, keys in lists.items() for key in everything - keys}
        self.omitted = dict(suspects.items() & self._suspects.items())
        self._suspects, self._comparisons = suspects, self._comparisons + 1

    async def put(self, copy: SideInstance, previous: SideInstance | None) -> bool:
        """Register a copy."""
        copy = as_placed(copy)
        self._removed_at_s.pop(copy.key, None)
        is_repeated = copy.digest in (self._written.get(copy.key), previous and previous.digest)
        # A heartbeat would make an unhealthy copy healthy again, so such a copy is disabled.
        fields = state_fields(
            copy.instance, enabled=copy.instance.enabled and copy.instance.healthy
        )
        ttl_ms = self._ttl_ms
        if self.omitted.pop(copy.key, None):
            # A server that has the instance but does not list it ignores an identical one.
            ttl_ms += 1 + self._comparisons % 100
        self._suspects.pop(copy.key, None)
        metadata = {"metadata": json.dumps(translation.copy_metadata(copy, ttl_ms))}
        await self._write(NacosRoute.REGISTER, copy, fields | metadata)
        self._written[copy.key] = copy.digest
        if is_repeated and previous is not None:
            # Nacos lays an operator's old update of this address over the copy. The new update has
            # no metadata, or a client that registers here later would get the marks of a copy.
            await self._write(NacosRoute.UPDATE, copy, fields | {"metadata": "{}"})
        return True

    async def remove(self, copy: SideInstance) -> None:
        """Deregister a copy, unless a client's own registration has replaced it."""
        copy = as_placed(copy)
        self._written.pop(copy.key, None)
        _, listed = self._placed.get(copy.place, (None, ()))
        there = [placed.origin for placed in listed if placed.key == copy.key]
        if there and copy.origin not in there:
            return
        if copy.key in self._removed_at_s and len(there) == 1 and not self._has_persistent(copy):
            # Java's client 1.4 adopts the metadata of its copy, and registers with it after each
            # removal. Without such a client, the instance stays unhealthy and expires.
            kept = {
                k: value
                for k, value in copy.instance.metadata.items()
                if k not in (*MARKS, *LIFETIMES)
            }
            plain = replace(copy.instance, metadata=kept, healthy=False)
            await self.hand_over(replace(copy, instance=plain))
            return
        cluster: dict[str, str] = {}
        if len(there) > 1 and not self._has_persistent(copy):
            # Nacos forgets an operator's update 60 s after an instance with that address and
            # cluster has left, even if another one is there. So the copy leaves from elsewhere.
            cluster = {"clusterName": _LEAVING}
            marks = {"metadata": json.dumps(dict(copy.instance.metadata))}
            await self._write(
                NacosRoute.REGISTER,
                copy,
                state_fields(copy.instance, enabled=False) | marks | cluster,
            )
        await self._write(NacosRoute.DEREGISTER, copy, cluster)
        self._removed_at_s[copy.key] = asyncio.get_running_loop().time()

    async def renew(self, copies: Sequence[SideInstance]) -> list[SideInstance]:
        """Send a heartbeat for each ephemeral copy; return those that Nacos no longer has."""

        async def beat(copy: SideInstance) -> bool:
            answer = await self._send(NacosRoute.HEARTBEAT, as_placed(copy), {})
            code = object_in(self._client.http.json_of(answer), "beat").get("code")
            return code not in translation.UNKNOWN_INSTANCE

        beating = [copy for copy in copies if not self._has_persistent(as_placed(copy))]
        return await lost_among(beating, beat)

    async def hand_over(self, original: PlacedInstance) -> None:
        """Register one of our instances as its own client would."""
        instance = original.instance
        fields = state_fields(original.instance, enabled=instance.enabled) | {
            "healthy": str(instance.healthy).lower(),
            "metadata": json.dumps(dict(instance.metadata)),
        }
        await self._write(NacosRoute.REGISTER, original, fields)
        self._written.pop(original.key, None)

    async def carry(self, arrived: PlacedInstance, wanted: PlacedInstance) -> None:
        """Update an instance as an operator."""
        changed = dict(wanted.instance.metadata.items() - arrived.instance.metadata.items())
        fields = state_fields(wanted.instance, enabled=wanted.instance.enabled)
        await self._write(NacosRoute.UPDATE, arrived, fields | {"metadata": json.dumps(changed)})

    async def _write(self, route: NacosRoute, placed: PlacedInstance, fields: Parameters) -> None:
        answer = await self._send(route, placed, fields)
        if answer.status != 200 and _OTHER_KIND in answer.body:
            self._is_persistent[placed.place] = not self._has_persistent(placed)
            answer = await self._send(route, placed, fields)
        self._client.confirm(answer)

    def _has_persistent(self, placed: PlacedInstance) -> bool:
        return self._is_persistent.get(placed.place, placed.lifespan is Lifespan.PERSISTENT)

    async def _send(
        self, route: NacosRoute, placed: PlacedInstance, fields: Parameters
    ) -> OldAnswer:
        query = self.their_key(placed.place).of_service() | {
            "ip": placed.ip,
            "port": str(placed.instance.port),
            "clusterName": translation.nacos_cluster(placed),
            "ephemeral": str(not self._has_persistent(placed)).lower(),
            **fields,
        }
        # A cluster of Nacos routes a write by its query, and only metadata may be too long for it.
        form = {"metadata": query.pop("metadata")} if "metadata" in query else {}
        return await self.members.send(route, query, form)


def _placed(place: ServiceKey, host: NacosHost, lifespan: Lifespan) -> PlacedInstance:
    instance, ip = host
    foreign = None
    if lifespan is Lifespan.PERSISTENT and origin_of(instance):
        # Nacos probes a persistent copy itself, and no write could change its verdict.
        instance = replace(instance, healthy=True)
    elif lifespan is Lifespan.PERSISTENT or ip != instance.host:
        foreign = PROTOCOL, b'{"brackets":true}' if ip != instance.host else b""
    return PlacedInstance(shown(place), instance, foreign, place=place, lifespan=lifespan, ip=ip)
