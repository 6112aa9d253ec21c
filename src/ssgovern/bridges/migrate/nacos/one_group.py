"""Reads and writes one group of a Nacos server for a migration, through its v1 HTTP interface.

Names and fields are translated in the same way as on our own Nacos port. Nacos identifies an
instance by its address and has no conditional write. So before writing a copy of an instance, this
module checks that no program has registered that address directly with Nacos.

Nacos 3 serves only the clients' part of v1 by default, and answers 410 to the rest. Disabled
instances and the list of configuration items then come from its v3 admin interface.
"""

from __future__ import annotations

import hashlib
import json
import re
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from typing import Any, NamedTuple

from ssgovern.bridges.migrate.copies import SideInstance, metadata_for_export
from ssgovern.bridges.migrate.item_steps import OldItem
from ssgovern.bridges.migrate.mirror import TargetTraits
from ssgovern.bridges.migrate.nacos.client import OldNacosClient
from ssgovern.bridges.migrate.sides.http import OldAnswer, OldRegistryHttp
from ssgovern.bridges.migrate.sides.shapes import (
    OUR_WEIGHT_OF_ONE,
    number_in,
    object_in,
    objects_in,
    pairs_in,
    text_in,
    unexpected,
    weight_in,
)
from ssgovern.bridges.migrate.sides.side import (
    NameFilter,
    OldRegistryError,
    for_each,
    lost_among,
)
from ssgovern.model import Instance, Status, instance_id
from ssgovern.model.instance import version_in
from ssgovern.protocols.nacos.names import PUBLIC, our_group

SILENCE_S_MAX = 180
"""Nacos drops an HTTP client that is silent for this long, whatever lifetime its instances have."""

_CLUSTER = "DEFAULT"
_CONFIGS, _ADMIN_CONFIG = "/v1/cs/configs", "/v3/admin/cs/config"
_GONE = 410
_NOT_FOUND_V3 = re.compile(rb'"code"\s*:\s*20004\b')
_NOT_FOUND_V1 = re.compile(rb"no matched ip|no ips found|no service|service not found|\Aerror\Z")
"""Some versions answer 400 or 500 for a missing instance. The bare `error` is from r-nacos."""
CIPHER, _KEY_LABEL = "cipher-", "encryptedDataKey"
_INSTANCE = "/v1/ns/instance"
_UNKNOWN_INSTANCE = 20404
_LIFETIMES = ("preserved.heart.beat.timeout", "preserved.ip.delete.timeout")
_BEAT_INTERVAL = "preserved.heart.beat.interval"
_NOT_IN_CLUSTER = re.compile(r"[^A-Za-z0-9-]")
_TYPES = ("json", "yaml", "toml", "properties", "xml")
_LABELS = ("appName", _KEY_LABEL)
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


class _RouteGoneError(OldRegistryError):
    """Nacos 3 has turned off this route of v1."""


class NacosSide:
    """A Nacos server that takes part in a migration. Its instances are read and written, but its
    configuration is only read.
    """

    title = "Nacos"
    traits = TargetTraits(lag_s=5.0, one_per_address=True, needs_port=True)

    def __init__(
        self,
        http: OldRegistryHttp,
        credentials: str,
        ttl_s: float,
        scope: NacosScope,
        note: Callable[[str], None] = lambda _: None,
    ) -> None:
        self._http = http
        self._note = note
        self._ttl_ms = round(ttl_s * 1000)
        self._scope = scope
        self._server = OldNacosClient(http, credentials)
        self._known: dict[_NacosPlace, None] = {}
        """The instances seen so far. Nacos leaves disabled instances out of its lists, so a known
        instance that is missing from a list is looked up individually.
        """
        self._is_v3 = False
        self._may_look_up = True
        """False once Nacos 3 has refused to show a single instance."""
        self._disabled_copies: dict[_NacosPlace, SideInstance] = {}
        """The disabled copies that this bridge wrote. They stand in for a refused look-up."""
        self._details: dict[tuple[str, ...], dict[str, Any]] = {}
        """Nacos 3's items with their content, keyed by their rows in the list."""

    async def read(self, wanted: NameFilter) -> list[SideInstance]:
        """List every wanted service, and look up the known instances that the lists omit."""
        services = [name for name in await self._services() if wanted(name)]
        found = [each for listed in await for_each(services, self._list) for each in listed]
        listed_places = dict.fromkeys(map(_place, found))
        for each in found:
            if not each.origin:
                self._disabled_copies.pop(_place(each), None)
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
        self._http.checked(await self._server.send("POST", _INSTANCE, form=form))
        self._disabled_copies.pop(place, None)
        if form["enabled"] == "false":
            self._disabled_copies[place] = copy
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
            answer = await self._server.send("PUT", f"{_INSTANCE}/beat", self._names(_place(copy)))
            return object_in(self._http.json_of(answer), "beat").get("code") != _UNKNOWN_INSTANCE

        lost = await lost_among(copies, beat)
        for copy in lost:
            self._disabled_copies.pop(_place(copy), None)
        return lost

    async def read_items(self, wanted: NameFilter) -> list[OldItem]:
        """Read the configuration of the namespace."""
        namespace, group, item_group = self._scope
        group, tenant = (
            "" if item_group is None else group,
            "" if namespace == PUBLIC else namespace,
        )
        query = {"search": "accurate", "dataId": "", "group": group, "tenant": tenant}
        try:
            listed = await self._pages(_CONFIGS, query, "pageItems", "totalCount")
            rows = _wanted_rows(listed, wanted)
        except _RouteGoneError:
            rows = await self._rows_v3(group, wanted)

        async def with_md5(row: dict[str, Any]) -> dict[str, Any]:
            # A search may omit the MD5, which shows whether Nacos has decrypted the content.
            if row.get("md5") or not row.get(_KEY_LABEL):
                return row
            names = {name: text_in(row.get(name)) for name in ("dataId", "group")}
            answer = await self._server.send("GET", _CONFIGS, names | {"tenant": tenant})
            if answer.status != 404:
                self._http.checked(answer)
            return row | {"md5": answer.headers.get("Content-MD5")}

        return read_nacos_items(await for_each(rows, with_md5), item_group)

    async def _rows_v3(self, group: str, wanted: NameFilter) -> list[dict[str, Any]]:
        """Return rows like those of a v1 search. Nacos 3 lists items without their content."""
        scope = {"namespaceId": self._scope.namespace}
        query = scope | {"search": "accurate", "dataId": "", "groupName": group}
        listed = await self._pages(f"{_ADMIN_CONFIG}/list", query, "pageItems", "totalCount")
        details: dict[tuple[str, ...], dict[str, Any]] = {}

        async def read_one(row: dict[str, Any]) -> dict[str, Any] | None:
            names = {name: text_in(row.get(name)) for name in ("dataId", "groupName")}
            key = (*names.values(), *(text_in(row.get(it)) for it in ("md5", "type", "appName")))
            if row.get("md5") and key in self._details:
                details[key] = self._details[key]
                return details[key]
            answer = await self._server.send("GET", _ADMIN_CONFIG, scope | names)
            if _is_missing_v3(answer):
                return None
            details[key] = self._document(answer, "item") | {"group": names["groupName"]}
            return details[key]

        rows = await for_each(_wanted_rows(listed, wanted), read_one)
        self._details = details
        return list(filter(None, rows))

    def _document(self, answer: OldAnswer, what: str) -> dict[str, Any]:
        """Return the object in an answer, without the envelope that v3 puts around it."""
        document = object_in(self._http.json_of(answer), what)
        return object_in(document["data"], what) if "data" in document else document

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
            answer = await self._server.send("GET", path, paged)
            if answer.status == _GONE:
                raise _RouteGoneError(
                    f"Nacos answered 410 to {answer.request}; set"
                    " nacos.core.api.compatibility.client.enabled=true in Nacos"
                )
            page = self._document(answer, rows_key)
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
        answer = await self._server.send("GET", f"{_INSTANCE}/list", query)
        return read_nacos(service, self._http.json_of(answer))

    async def _find_unlisted(self, place: _NacosPlace) -> SideInstance | None:
        if not self._is_v3:
            answer = await self._server.send("GET", _INSTANCE, self._names(place))
            is_missing = answer.status in (400, 500) and _NOT_FOUND_V1.search(answer.body)
            if answer.status == 404 or is_missing:
                return None
            if answer.status != _GONE:
                host = self._document(answer, "instance")
                return _listing(place.service, {"enabled": False, **host})
            self._is_v3 = True
        if self._may_look_up:
            query = self._names(place) | {"serviceName": place.service}
            answer = await self._server.send("GET", "/v3/admin/ns/instance", query)
            if _is_missing_v3(answer):
                return None
            if answer.status not in (401, 403, 404):
                return _listing(place.service, self._document(answer, "instance"))
            self._stop_looking_up(answer)
        return self._disabled_copies.get(place)

    def _stop_looking_up(self, refusal: OldAnswer) -> None:
        if self._may_look_up:
            self._may_look_up = False
            self._note(
                f"Nacos answered {refusal.status} to {refusal.request}, so the bridge cannot see"
                " disabled instances: their copies are removed, and a copy may replace one at the"
                " same address; to avoid that, restart with an administrator's --credentials-file"
            )

    async def _is_taken(self, copy: SideInstance) -> bool:
        there = [each for each in await self._list(copy.service) if each.key == copy.key]
        if not there and (disabled := await self._find_unlisted(_place(copy))):
            self._known[_place(disabled)] = None
            there = [disabled]
        return any(each.origin != copy.origin for each in there)

    async def _deregister(self, copy: SideInstance) -> None:
        self._http.checked(await self._server.send("DELETE", _INSTANCE, self._names(_place(copy))))
        self._disabled_copies.pop(_place(copy), None)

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
        item = OldItem(
            item_group or our_group(group),
            text_in(row.get("dataId")),
            text_in(row["content"]).encode(),
            kind if kind in _TYPES else None,
            {name: text_in(row[name]) for name in _LABELS if row.get(name)},
        )
        # Nacos's MD5 is that of the stored bytes, so it differs if Nacos has decrypted them.
        is_as_stored = hashlib.md5(item.content, usedforsecurity=False).hexdigest() == row.get(
            "md5"
        )
        if item.name.startswith(CIPHER) and not (is_as_stored and row.get(_KEY_LABEL)):
            # With the data key, a client would try to decrypt the content again.
            item = replace(item, is_secret=True, dropped_labels=(_KEY_LABEL,))
        items.append(item)
    return items


def _wanted_rows(rows: object, wanted: NameFilter) -> list[dict[str, Any]]:
    return [row for row in objects_in(rows, "configuration") if wanted(text_in(row.get("dataId")))]


def _is_missing_v3(answer: OldAnswer) -> bool:
    return answer.status == 404 and _NOT_FOUND_V3.search(answer.body) is not None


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
    return SideInstance(service, nacos_instance(host))


def nacos_instance(host: Mapping[str, Any]) -> Instance:
    """Return the instance that an entry of one of Nacos's lists describes."""
    ip, port = text_in(host.get("ip")), int(number_in(host.get("port"), 0))
    cluster = text_in(host.get("clusterName")) or _CLUSTER
    metadata = pairs_in(host.get("metadata"))
    return Instance(
        id=instance_id(ip, port),
        host=ip,
        port=port,
        weight=weight_in(host.get("weight")),
        healthy=host.get("healthy") is not False,
        enabled=host.get("enabled") is not False,
        zone="" if cluster == _CLUSTER else cluster,
        version=version_in(metadata),
        metadata=metadata,
    )


def _place(listing: SideInstance) -> _NacosPlace:
    return _NacosPlace(*listing.key, nacos_cluster(listing))


def nacos_cluster(listing: SideInstance) -> str:
    """Return an instance's cluster in Nacos. A copy's zone may need another spelling there."""
    zone = listing.instance.zone
    return (_NOT_IN_CLUSTER.sub("-", zone)[:64] if listing.origin else zone) or _CLUSTER
