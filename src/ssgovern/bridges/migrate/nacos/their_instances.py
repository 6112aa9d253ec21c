"""A whole Nacos as one side of the bridge: lists its instances, and writes copies into it.

Copies are registrations over HTTP, which outlive the bridge. Nacos keeps one of these for each
service and address, so a copy can replace a client's own. It is removed only if the latest list
shows that it has not been replaced in turn.
"""

from __future__ import annotations

import asyncio
import json
import math
from collections.abc import Mapping, Sequence
from dataclasses import replace

from ssgovern.bridges.migrate.copies import ServiceAddress, SideInstance, metadata_for_export
from ssgovern.bridges.migrate.mirror import TargetTraits
from ssgovern.bridges.migrate.nacos.left_behind import left_of_services, our_keys
from ssgovern.bridges.migrate.nacos.one_group import nacos_cluster
from ssgovern.bridges.migrate.nacos.reader import NacosReader, service_names
from ssgovern.bridges.migrate.nacos.switches import Lifespan, PlacedInstance
from ssgovern.bridges.migrate.nacos.values import (
    LeftBehind,
    NacosHost,
    NacosKey,
    NacosNamespace,
    NacosService,
)
from ssgovern.bridges.migrate.sides.http import OldAnswer
from ssgovern.bridges.migrate.sides.shapes import OUR_WEIGHT_OF_ONE, object_in
from ssgovern.bridges.migrate.sides.side import NameFilter, lost_among
from ssgovern.model import ServiceKey
from ssgovern.model.copies import MARKS, origin_of
from ssgovern.protocols.nacos.document import PROTOCOL
from ssgovern.protocols.nacos.names import PUBLIC, NacosNames, their_group

_NAMESPACES_S = 2.0
"""Nacos counts each namespace's items when it lists them, so the list is reused for this long."""
_LAG_S_MAX = 120.0
"""Nacos lists a change only when its push is due, which can take long while clients arrive."""
_LIFETIMES = ("preserved.heart.beat.timeout", "preserved.ip.delete.timeout")
_UNKNOWN_INSTANCE = (20404, 21003)
_LEAVING = "ssg-leaving"
_OTHER_KIND = b"service, can't register"
"""A service of Nacos 2 has either ephemeral or persistent instances."""


def shown(place: ServiceKey) -> str:
    """Return the name by which the bridge prints a service or an item, and `--skip` selects it."""
    return "/".join(place)


class TheirInstances:
    """All namespaces and groups of a Nacos, under our names."""

    title = "Nacos"
    traits = TargetTraits(
        lag_s=_LAG_S_MAX, one_per_address=True, needs_port=True, ids_move=False, keeps_weight=True
    )

    def __init__(self, reader: NacosReader, names: NacosNames, ttl_s: float) -> None:
        self.reader, self.names = reader, names
        self._server = reader.server
        self._ttl_ms = round(ttl_s * 1000)
        self.namespaces: list[NacosNamespace] = []
        self._namespaces_at_s = -math.inf
        self._ids: dict[str, None] = {}
        """The namespaces to read. Nacos 3 does not list one that only a copy has brought about."""
        self.services: dict[ServiceKey, NacosService] = {}
        """The wanted services at the latest read."""
        self.has_read = False
        self.left_behind: list[LeftBehind] = []
        self._placed: dict[ServiceKey, tuple[object, list[PlacedInstance]]] = {}
        self._is_persistent: dict[ServiceKey, bool] = {}
        self._written: dict[ServiceAddress, str] = {}
        """The digest of each copy that was written, but is not listed so yet."""
        self._removed_at_s: dict[ServiceAddress, float] = {}

    def include(self, namespace: str) -> None:
        """Also read the namespace of Nacos that stands for one of ours."""
        self._ids[self.usual_key(ServiceKey(namespace, "", "")).namespace] = None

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
            self.namespaces, self._namespaces_at_s = await self.reader.namespaces(), now_s
            self._ids |= dict.fromkeys(each.id for each in self.namespaces)
        since_s = now_s - 2 * _LAG_S_MAX
        self._removed_at_s = {key: at for key, at in self._removed_at_s.items() if at > since_s}
        found = {each.key: each for each in await self.reader.services(list(self._ids))}
        keys, left = our_keys(found, self.names)
        self.services = {ours: found[key] for ours, key in keys.items() if wanted(shown(ours))}
        self.left_behind = [*left, *left_of_services(self.services.values())]
        known, self._placed, self.has_read = self._placed, {}, True
        self._is_persistent = {k: it for k, it in self._is_persistent.items() if k in self.services}
        for place, (_, hosts, detail) in self.services.items():
            if hosts:
                self._is_persistent[place] = detail.is_persistent
            stamp, before = (hosts, detail.is_persistent), known.get(place)
            if before is None or before[0] != stamp:
                lifespan = Lifespan.PERSISTENT if detail.is_persistent else Lifespan.CONNECTION
                before = stamp, [_placed(place, it, lifespan) for it in hosts if it.instance.port]
                for each in before[1]:
                    if self._written.get(each.key) == each.digest:
                        del self._written[each.key]
            self._placed[place] = before
        return [each for _, listed in self._placed.values() for each in listed]

    async def put(self, copy: SideInstance, previous: SideInstance | None) -> bool:
        """Register a copy."""
        copy = as_placed(copy)
        self._removed_at_s.pop(copy.key, None)
        is_repeated = copy.digest in (self._written.get(copy.key), previous and previous.digest)
        lifetimes = dict.fromkeys(_LIFETIMES, str(self._ttl_ms))
        # A heartbeat would make an unhealthy copy healthy again, so such a copy is disabled.
        fields = _fields(copy, enabled=copy.instance.enabled and copy.instance.healthy)
        metadata = {"metadata": json.dumps(metadata_for_export(copy.instance) | lifetimes)}
        await self._register(copy, fields | metadata)
        self._written[copy.key] = copy.digest
        if is_repeated and previous is not None:
            # Nacos lays an operator's old update of this address over the copy. The new update has
            # no metadata, or a client that registers here later would get the marks of a copy.
            self._server.http.checked(await self._send("PUT", copy, fields | {"metadata": "{}"}))
        return True

    async def remove(self, copy: SideInstance) -> None:
        """Deregister a copy, unless a client's own registration has replaced it."""
        copy = as_placed(copy)
        self._written.pop(copy.key, None)
        _, listed = self._placed.get(copy.place, (None, ()))
        there = [each.origin for each in listed if each.key == copy.key]
        if there and copy.origin not in there:
            return
        if copy.key in self._removed_at_s and len(there) == 1 and not self._has_persistent(copy):
            # Java's client 1.4 adopts the metadata of its copy, and registers with it after each
            # removal. Without such a client, the instance stays unhealthy and expires.
            kept = {
                k: it for k, it in copy.instance.metadata.items() if k not in (*MARKS, *_LIFETIMES)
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
            await self._register(copy, _fields(copy, enabled=False) | marks | cluster)
        self._server.http.checked(await self._send("DELETE", copy, cluster))
        self._removed_at_s[copy.key] = asyncio.get_running_loop().time()

    async def renew(self, copies: Sequence[SideInstance]) -> list[SideInstance]:
        """Send a heartbeat for each ephemeral copy; return those that Nacos no longer has."""

        async def beat(copy: SideInstance) -> bool:
            if await self._server.is_v3():
                names = await self._names(as_placed(copy)) | {"heartBeat": "true"}
                answer = await self._server.send("POST", "/v3/client/ns/instance", names)
            else:
                names = await self._names(as_placed(copy))
                answer = await self._server.send("PUT", "/v1/ns/instance/beat", names)
            code = object_in(self._server.http.json_of(answer), "beat").get("code")
            return code not in _UNKNOWN_INSTANCE

        beating = [each for each in copies if not self._has_persistent(as_placed(each))]
        return await lost_among(beating, beat)

    async def hand_over(self, original: PlacedInstance) -> None:
        """Register one of our instances as its own client would."""
        instance = original.instance
        fields = _fields(original, enabled=instance.enabled) | {
            "healthy": str(instance.healthy).lower(),
            "metadata": json.dumps(dict(instance.metadata)),
        }
        await self._register(original, fields)
        self._written.pop(original.key, None)

    async def carry(self, arrived: PlacedInstance, wanted: PlacedInstance) -> None:
        """Update an instance as an operator."""
        changed = dict(wanted.instance.metadata.items() - arrived.instance.metadata.items())
        fields = _fields(wanted, enabled=wanted.instance.enabled)
        answer = await self._send("PUT", arrived, fields | {"metadata": json.dumps(changed)})
        self._server.http.checked(answer)

    async def _register(self, each: PlacedInstance, fields: Mapping[str, str]) -> None:
        answer = await self._send("POST", each, fields)
        if answer.status != 200 and _OTHER_KIND in answer.body:
            self._is_persistent[each.place] = not self._has_persistent(each)
            answer = await self._send("POST", each, fields)
        self._server.http.checked(answer)

    def _has_persistent(self, each: PlacedInstance) -> bool:
        return self._is_persistent.get(each.place, each.lifespan is Lifespan.PERSISTENT)

    async def _names(self, each: PlacedInstance) -> dict[str, str]:
        return service_names(self.their_key(each.place), is_v3=await self._server.is_v3()) | {
            "ip": each.ip,
            "port": str(each.instance.port),
            "clusterName": nacos_cluster(each),
            "ephemeral": str(not self._has_persistent(each)).lower(),
        }

    async def _send(
        self, method: str, each: PlacedInstance, fields: Mapping[str, str]
    ) -> OldAnswer:
        path = "/v3/admin/ns/instance" if await self._server.is_v3() else "/v1/ns/instance"
        values = await self._names(each) | dict(fields)
        # A cluster of Nacos routes a write by its query, and only metadata may be too long for it.
        form = {"metadata": values.pop("metadata")} if "metadata" in values else None
        return await self._server.send(method, path, values, form)


def as_placed(each: SideInstance) -> PlacedInstance:
    """Return an instance that a mirror has passed on."""
    assert isinstance(each, PlacedInstance), "both sides of this bridge list only such instances"
    return each


def _placed(place: ServiceKey, host: NacosHost, lifespan: Lifespan) -> PlacedInstance:
    instance, ip = host
    foreign = None
    if lifespan is Lifespan.PERSISTENT and origin_of(instance):
        # Nacos probes a persistent copy itself, and no write could change its verdict.
        instance = replace(instance, healthy=True)
    elif lifespan is Lifespan.PERSISTENT or ip != instance.host:
        foreign = PROTOCOL, b'{"brackets":true}' if ip != instance.host else b""
    return PlacedInstance(shown(place), instance, foreign, place=place, lifespan=lifespan, ip=ip)


def _fields(each: PlacedInstance, *, enabled: bool) -> dict[str, str]:
    weight = each.instance.weight / OUR_WEIGHT_OF_ONE
    return {"weight": str(weight), "enabled": str(enabled).lower(), "healthy": "true"}
