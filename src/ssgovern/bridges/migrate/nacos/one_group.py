"""One group of a Nacos as a side of `migrate from-nacos`. It needs no administrator's login.

Nacos identifies an instance by its address and has no conditional write. So before writing a copy,
this module checks that no program has registered that address directly with Nacos.

Nacos 3 serves only the clients' part of v1 by default, and answers 410 to the rest. Disabled
instances and the list of configuration items then come from its v3 admin interface.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Sequence
from dataclasses import replace
from typing import Any, NamedTuple

from ssgovern.bridges.migrate.copies import SideInstance
from ssgovern.bridges.migrate.item_steps import OldItem
from ssgovern.bridges.migrate.mirror import TargetTraits
from ssgovern.bridges.migrate.nacos import translation
from ssgovern.bridges.migrate.nacos.api_versions import API_V3, NacosRoute
from ssgovern.bridges.migrate.nacos.client import MissingRouteError, OldNacosClient
from ssgovern.bridges.migrate.nacos.values import LITERAL_PUBLIC, NacosKey
from ssgovern.bridges.migrate.sides.http import OldAnswer, OldRegistryHttp
from ssgovern.bridges.migrate.sides.shapes import object_in, objects_in, text_in
from ssgovern.bridges.migrate.sides.side import NameFilter, OldRegistryError, for_each, lost_among
from ssgovern.model import Status
from ssgovern.protocols.nacos.items import APP_LABEL, KEY_LABEL
from ssgovern.protocols.nacos.names import PUBLIC, our_group

_BEAT_INTERVAL = "preserved.heart.beat.interval"
_TYPES = ("json", "yaml", "toml", "properties", "xml")
_PAGE_SIZE = 200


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
    """Its instances are read and written, but its configuration is only read."""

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
        self._note, self._scope, self._ttl_ms = note, scope, round(ttl_s * 1000)
        self._client = self._admin = OldNacosClient(http, credentials)
        """`_admin` changes to v3 when Nacos turns out to lack the rest of v1."""
        self._known: dict[_NacosPlace, None] = {}
        """The instances seen so far. Nacos leaves disabled instances out of its lists, so a known
        instance that is missing from a list is looked up individually.
        """
        self._may_look_up = True
        """False once Nacos 3 has refused to show a single instance."""
        self._disabled_copies: dict[_NacosPlace, SideInstance] = {}
        """The disabled copies that this bridge wrote. They stand in for a refused look-up."""
        self._details: dict[tuple[str, ...], dict[str, Any]] = {}
        """Nacos 3's items with their content, keyed by their rows in the list."""
        self._named: set[NacosKey] = set()

    async def read(self, wanted: NameFilter) -> list[SideInstance]:
        """List every wanted service, and look up the known instances that the lists omit."""
        services = [name for name in await self._services() if wanted(name)]
        found = [instance for listed in await for_each(services, self._list) for instance in listed]
        listed_places = dict.fromkeys(map(_place, found))
        for instance in found:
            if not instance.origin:
                self._disabled_copies.pop(_place(instance), None)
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
        instance = copy.instance
        metadata = translation.copy_metadata(copy, self._ttl_ms)
        metadata[_BEAT_INTERVAL] = str(self._ttl_ms // 4)
        is_used = instance.healthy and instance.enabled and instance.status is Status.UP
        form = self._names(place) | translation.state_fields(instance, enabled=is_used)
        form |= {"enable": form["enabled"], "metadata": json.dumps(metadata)}
        await self._client.change(NacosRoute.REGISTER, {}, form)
        self._disabled_copies.pop(place, None)
        if not is_used:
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
            answer = await self._client.get(NacosRoute.HEARTBEAT, self._names(_place(copy)))
            return object_in(answer, "beat").get("code") not in translation.UNKNOWN_INSTANCE

        lost = await lost_among(copies, beat)
        for copy in lost:
            self._disabled_copies.pop(_place(copy), None)
        return lost

    async def read_items(self, wanted: NameFilter) -> list[OldItem]:
        """Read the configuration of the namespace."""
        namespace, details = self._scope.namespace, {}
        try:
            rows = await self._list_items(self._admin, namespace, wanted)
        except MissingRouteError:
            admin = replace(self._client, api=API_V3)
            rows, self._admin = await self._list_items(admin, namespace, wanted), admin
        if namespace == PUBLIC and self._admin is self._client:
            for key, row in (await self._list_items(self._admin, LITERAL_PUBLIC, wanted)).items():
                usual = rows.get(key._replace(namespace=PUBLIC), {})
                if key not in self._named and usual.get("content") != row.get("content"):
                    self._named.add(key)
                    self._note(f"not carried: {key}; publish it in Nacos without a namespace")

        async def completed(key: NacosKey) -> dict[str, Any] | None:
            row = rows[key]
            if "content" not in row:
                stamp = (*key, *(text_in(row.get(field)) for field in ("md5", "type", "appName")))
                known = self._details.get(stamp) if row.get("md5") else None
                details[stamp] = known or await self._admin.find(NacosRoute.ITEM, key.of_item())
                return None if details[stamp] is None else row | object_in(details[stamp], "item")
            if row.get("md5") or not row.get(KEY_LABEL):
                return row
            # A search may omit the MD5, which shows whether Nacos has decrypted the content.
            answer = await self._client.send(NacosRoute.SERVED_ITEM, key.of_item())
            if answer.status != 404:
                self._client.http.checked(answer)
            return row | {"md5": answer.headers.get("Content-MD5")}

        complete, self._details = list(filter(None, await for_each(rows, completed))), details
        return read_nacos_items(complete, self._scope.item_group)

    async def _list_items(
        self, client: OldNacosClient, id_: str, wanted: NameFilter
    ) -> dict[NacosKey, dict[str, Any]]:
        query = NacosKey(id_, self._scope.group if self._scope.item_group else "", "").of_item()
        rows = objects_in(await client.pages(NacosRoute.ITEMS, query, _PAGE_SIZE), "items")
        return {key: row for row in rows if wanted((key := NacosKey.of_row(id_, row)).name)}

    async def _services(self) -> list[str]:
        await self._client.find_context_path()
        query = {"namespaceId": self._scope.namespace, "groupName": self._scope.group}
        try:
            names = await self._client.pages(NacosRoute.SERVICE_NAMES, query, _PAGE_SIZE)
        except MissingRouteError as error:
            raise OldRegistryError(
                f"{error}. This command needs Nacos's v1 API. With Nacos 3.0 or 3.1, set"
                " nacos.core.api.compatibility.client.enabled=true; from 3.2 on, use"
                " `ss-govern migrate bridge` instead"
            ) from None
        return list(dict.fromkeys(text_in(name).rpartition("@@")[2] for name in names))

    async def _list(self, service: str) -> list[SideInstance]:
        query = NacosKey(*self._scope[:2], service).of_service() | {"healthyOnly": "false"}
        return read_nacos(service, await self._client.get(NacosRoute.SERVED_INSTANCES, query))

    async def _find_unlisted(self, place: _NacosPlace) -> SideInstance | None:
        while self._may_look_up:
            admin = self._admin
            answer = await admin.send(NacosRoute.INSTANCE, self._names(place))
            if admin.api.is_missing(NacosRoute.INSTANCE, answer):
                return None
            if admin is self._client and answer.status == 410:
                self._admin = replace(admin, api=API_V3)
            elif admin is not self._client and answer.status in (401, 403, 404):
                self._stop_looking_up(answer)
            else:
                host = {"enabled": False, **object_in(admin.data_of(answer), "instance")}
                return SideInstance(place.service, translation.nacos_instance(host))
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
        there = [
            instance for instance in await self._list(copy.service) if instance.key == copy.key
        ]
        if not there and (disabled := await self._find_unlisted(_place(copy))):
            self._known[_place(disabled)] = None
            there = [disabled]
        return any(instance.origin != copy.origin for instance in there)

    async def _deregister(self, copy: SideInstance) -> None:
        await self._client.change(NacosRoute.DEREGISTER, self._names(_place(copy)))
        self._disabled_copies.pop(_place(copy), None)

    def _names(self, place: _NacosPlace) -> dict[str, str]:
        return NacosKey(*self._scope[:2], place.service).of_service() | {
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
    return [
        SideInstance(service, instance)
        for instance in map(translation.nacos_instance, hosts)
        if instance.port
    ]


def read_nacos_items(rows: object, item_group: str | None) -> list[OldItem]:
    """Return the items in the rows of a configuration search. Raises OldRegistryError."""
    items = []
    for row in objects_in(rows, "configuration"):
        _, group, name = NacosKey.of_row("", row)
        item, group = translation.nacos_item(name, row), item_group or our_group(group)
        labels = {
            key: text for key, text in ((APP_LABEL, item.app), (KEY_LABEL, item.data_key)) if text
        }
        # With the data key, a client would try to decrypt the content again.
        dropped = (KEY_LABEL,) if item.is_secret else ()
        kind = item.type if item.type in _TYPES else None
        items.append(OldItem(group, name, item.content, kind, labels, item.is_secret, dropped))
    return items


def _place(listing: SideInstance) -> _NacosPlace:
    return _NacosPlace(*listing.key, translation.nacos_cluster(listing))
