"""Reads and writes one group of a Nacos server for a migration, through its v1 HTTP interface.

Names and fields are translated in the same way as on our own Nacos port. Nacos identifies an
instance by its address and has no conditional write. So before writing a copy of an instance, this
module checks that no program has registered that address directly with Nacos.
"""

from __future__ import annotations

import asyncio
import json
import re
from collections.abc import Mapping, Sequence
from typing import Any, NamedTuple
from urllib.parse import urlencode

from ssgovern import limits
from ssgovern.capabilities.migrate.copies import SideInstance, metadata_for_export
from ssgovern.capabilities.migrate.items import OldItem
from ssgovern.capabilities.migrate.mirror import TargetTraits
from ssgovern.capabilities.migrate.sides.http import OldAnswer, OldRegistryHttp
from ssgovern.capabilities.migrate.sides.shapes import (
    OUR_WEIGHT_OF_ONE,
    number_in,
    object_in,
    objects_in,
    pairs_in,
    text_in,
    unexpected,
    weight_in,
)
from ssgovern.capabilities.migrate.sides.side import (
    NameFilter,
    OldRegistryError,
    for_each,
    lost_among,
)
from ssgovern.capabilities.nacos.names import PUBLIC, our_group
from ssgovern.model import Instance, Status, instance_id

_CLUSTER = "DEFAULT"
_INSTANCE = "/v1/ns/instance"
_FORM = {"Content-Type": "application/x-www-form-urlencoded; charset=utf-8"}
_UNKNOWN_INSTANCE = 20404
_LIFETIMES = ("preserved.heart.beat.timeout", "preserved.ip.delete.timeout")
_BEAT_INTERVAL = "preserved.heart.beat.interval"
_NOT_IN_CLUSTER = re.compile(r"[^A-Za-z0-9-]")
_TYPES = ("json", "yaml", "toml", "properties", "xml")
_LABELS = ("appName", "encryptedDataKey")
_PAGE_SIZE, _PAGES_MAX = 200, 5_000


class NacosScope(NamedTuple):
    """The part of Nacos to bridge."""

    namespace: str
    group: str
    item_group: str | None
    """The ss-govern group that receives the configuration items of the Nacos `group`.

    If None, the items of all Nacos groups are copied, each to the group of the same name.
    """


class _NacosPlace(NamedTuple):
    """The parameters that identify an instance."""

    service: str
    ip: str
    port: int
    cluster: str


class NacosSide:
    """A Nacos server that takes part in a migration. Its instances are read and written, but its
    configuration is only read.
    """

    title = "Nacos"
    traits = TargetTraits(lag_s=5.0, one_per_address=True)

    def __init__(
        self, http: OldRegistryHttp, credentials: str, ttl_s: float, scope: NacosScope
    ) -> None:
        self._http = http
        self._ttl_ms = round(ttl_s * 1000)
        self._scope = scope
        self._user, _, self._password = credentials.partition(":")
        http.secrets["password"] = self._password
        self._token = ""
        self._logging_in = asyncio.Lock()
        self._known: dict[_NacosPlace, None] = {}
        """The instances seen so far. Nacos leaves disabled instances out of its lists, so a known
        instance that is missing from a list is looked up individually.
        """

    async def read(self, wanted: NameFilter) -> list[SideInstance]:
        """List every wanted service, and look up the known instances that the lists omit."""
        services = [name for name in await self._services() if wanted(name)]
        found = [each for listed in await for_each(services, self._list) for each in listed]
        listed_places = dict.fromkeys(map(_place, found))
        missing = [place for place in self._known if place not in listed_places]
        found += filter(None, await for_each(missing, self._find_unlisted))
        self._known = dict.fromkeys(map(_place, found))
        return found

    async def put(self, copy: SideInstance, previous: SideInstance | None) -> bool:
        """Register a copy of an instance in Nacos. Return False instead if a program has registered
        directly at the same address.
        """
        if await self._is_taken(copy):
            return False
        place = _place(copy)
        if previous is not None and _place(previous) != place:
            await self._deregister(previous)
        self._known[place] = None
        form = self._names(place) | nacos_fields(copy, self._ttl_ms)
        self._http.checked(await self._send("POST", _INSTANCE, form=form))
        if previous is not None and previous.digest == copy.digest and previous.instance.healthy:
            # The source instance is unchanged, so the copy differs because an operator changed it
            # in Nacos. We do not undo that. It would take Nacos's update operation, and Nacos
            # remembers an update even after the copy is gone. It would then apply the update to a
            # program that later registers at this address.
            raise OldRegistryError("an operator has changed this copy in Nacos; undo that there")
        return True

    async def remove(self, copy: SideInstance) -> None:
        """Deregister a copied instance. If a program has since registered the same address directly
        with Nacos, do nothing, and let the copy expire.
        """
        if not await self._is_taken(copy):
            await self._deregister(copy)

    async def renew(self, copies: Sequence[SideInstance]) -> list[SideInstance]:
        """Send a heartbeat for each copy, and return the copies that Nacos no longer has.

        The heartbeats have no body, so they cannot register or change an instance.
        """

        async def beat(copy: SideInstance) -> bool:
            answer = await self._send("PUT", f"{_INSTANCE}/beat", self._names(_place(copy)))
            return object_in(self._http.json_of(answer), "beat").get("code") != _UNKNOWN_INSTANCE

        return await lost_among(copies, beat)

    async def read_items(self, wanted: NameFilter) -> list[OldItem]:
        """Read the configuration of the namespace."""
        namespace, group, item_group = self._scope
        query = {
            "search": "accurate",
            "dataId": "",
            "group": "" if item_group is None else group,
            "tenant": "" if namespace == PUBLIC else namespace,
        }
        rows = await self._pages("/v1/cs/configs", query, "pageItems", "totalCount")
        return [each for each in read_nacos_items(rows, item_group) if wanted(each.name)]

    async def _services(self) -> list[str]:
        query = {"namespaceId": self._scope.namespace, "groupName": self._scope.group}
        names = await self._pages("/v1/ns/service/list", query, "doms", "count")
        return list(dict.fromkeys(text_in(name).rpartition("@@")[2] for name in names))

    async def _pages(
        self, path: str, query: dict[str, str], rows_key: str, total_key: str
    ) -> list[object]:
        rows: list[object] = []
        for number in range(1, _PAGES_MAX):
            paged = query | {"pageNo": str(number), "pageSize": str(_PAGE_SIZE)}
            page = object_in(self._http.json_of(await self._send("GET", path, paged)), rows_key)
            more = page.get(rows_key)
            if not isinstance(more, list):
                break
            rows += more
            # Some Nacos versions report the page size in place of the total, so trust the total
            # only if it exceeds the page size.
            total = number_in(page.get(total_key), 0)
            if len(more) < _PAGE_SIZE or _PAGE_SIZE < total <= len(rows):
                return rows
            if rows[: len(more)] == more and number > 1:
                # Some Nacos versions return the first page again when asked for a page beyond the
                # end.
                return rows[: -len(more)]
        raise unexpected(rows_key)

    async def _list(self, service: str) -> list[SideInstance]:
        query = self._service_names(service) | {"healthyOnly": "false"}
        answer = await self._send("GET", f"{_INSTANCE}/list", query)
        return read_nacos(service, self._http.json_of(answer))

    async def _find_unlisted(self, place: _NacosPlace) -> SideInstance | None:
        answer = await self._send("GET", _INSTANCE, self._names(place))
        # Depending on the Nacos server, any of these statuses can mean that the instance or the
        # service does not exist.
        if answer.status in (400, 404, 500):
            return None
        host = object_in(self._http.json_of(answer), "instance")
        return _listing(place.service, {"enabled": False, **host})

    async def _is_taken(self, copy: SideInstance) -> bool:
        there = [each for each in await self._list(copy.service) if each.key == copy.key]
        if not there and (disabled := await self._find_unlisted(_place(copy))):
            self._known[_place(disabled)] = None
            there = [disabled]
        return any(each.origin != copy.origin for each in there)

    async def _deregister(self, copy: SideInstance) -> None:
        self._http.checked(await self._send("DELETE", _INSTANCE, self._names(_place(copy))))

    def _service_names(self, service: str) -> dict[str, str]:
        namespace, group, _ = self._scope
        return {"namespaceId": namespace, "groupName": group, "serviceName": f"{group}@@{service}"}

    def _names(self, place: _NacosPlace) -> dict[str, str]:
        return self._service_names(place.service) | {
            "ip": place.ip,
            "port": str(place.port),
            "clusterName": place.cluster,
            "cluster": place.cluster,
            "ephemeral": "true",
        }

    async def _send(
        self,
        method: str,
        path: str,
        query: Mapping[str, str] | None = None,
        form: Mapping[str, str] | None = None,
    ) -> OldAnswer:
        """Send a request; log in first, and again if the token has expired."""
        body = urlencode(form or {}).encode()
        rejected = ""
        for _ in range(2):
            token = await self._log_in(rejected) if self._user else ""
            signed = {**(query or {}), **({"accessToken": token} if token else {})}
            answer = await self._http.send(method, path, signed, body, _FORM if form else None)
            if answer.status not in (401, 403) or not token:
                break
            rejected = token
        return answer

    async def _log_in(self, rejected: str) -> str:
        async with self._logging_in:
            if self._token in ("", rejected):
                body = urlencode({"username": self._user, "password": self._password}).encode()
                answer = await self._http.send("POST", "/v1/auth/login", None, body, _FORM)
                ticket = object_in(self._http.json_of(answer), "token")
                self._http.secrets["token"] = self._token = text_in(ticket.get("accessToken"))
            return self._token


def read_nacos(service: str, document: object) -> list[SideInstance]:
    """Return the instances in a ServiceInfo. Raises OldRegistryError."""
    hosts = objects_in(object_in(document, "hosts").get("hosts"), "hosts")
    # Skip entries with port 0. Dubbo registers its consumers that way, and they are never called.
    return [_listing(service, host) for host in hosts if host.get("port") != 0]


def read_nacos_items(rows: object, item_group: str | None) -> list[OldItem]:
    """Return the items in the rows of a configuration search. Raises OldRegistryError."""
    items = []
    for row in objects_in(rows, "configuration"):
        if not isinstance(row.get("content"), str):
            raise unexpected("content")
        group, kind = text_in(row.get("group")), text_in(row.get("type")).lower()
        items.append(
            OldItem(
                item_group or our_group(group),
                text_in(row.get("dataId")),
                text_in(row["content"]).encode(),
                kind if kind in _TYPES else None,
                {name: text_in(row[name]) for name in _LABELS if row.get(name)},
            )
        )
    return items


def nacos_fields(copy: SideInstance, ttl_ms: int) -> dict[str, str]:
    """Return the parameters that describe a copy."""
    instance = copy.instance
    metadata = metadata_for_export(instance) | dict.fromkeys(_LIFETIMES, str(ttl_ms))
    metadata[_BEAT_INTERVAL] = str(ttl_ms // 4)
    # Disable a copy that must get no traffic. Marking it unhealthy would not last, because every
    # heartbeat makes an instance healthy again.
    enabled = str(instance.healthy and instance.enabled and instance.status is Status.UP).lower()
    return {
        "weight": str(instance.weight / OUR_WEIGHT_OF_ONE),
        "enabled": enabled,
        "enable": enabled,
        "healthy": "true",
        "metadata": json.dumps(metadata),
    }


def _listing(service: str, host: Mapping[str, Any]) -> SideInstance:
    ip, port = text_in(host.get("ip")), int(number_in(host.get("port"), 0))
    cluster = text_in(host.get("clusterName")) or _CLUSTER
    metadata = pairs_in(host.get("metadata"))
    version = metadata.get("version", "")
    is_version = version.isprintable() and len(version.encode()) <= limits.VERSION_BYTES_MAX
    instance = Instance(
        id=instance_id(ip, port),
        host=ip,
        port=port,
        weight=weight_in(host.get("weight")),
        healthy=host.get("healthy") is not False,
        enabled=host.get("enabled") is not False,
        zone="" if cluster == _CLUSTER else cluster,
        version=version if is_version else "",
        metadata=metadata,
    )
    return SideInstance(service, instance)


def _place(listing: SideInstance) -> _NacosPlace:
    zone = listing.instance.zone
    cluster = _NOT_IN_CLUSTER.sub("-", zone)[:64] if listing.origin else zone
    return _NacosPlace(*listing.key, cluster or _CLUSTER)
