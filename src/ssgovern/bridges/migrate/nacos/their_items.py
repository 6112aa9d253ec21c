"""Reads and writes Nacos's items, namespaces and services' settings, under our names."""

from __future__ import annotations

import asyncio
import json
import math
from collections.abc import Iterable

from ssgovern.bridges.migrate.nacos import records
from ssgovern.bridges.migrate.nacos.agreement import regular
from ssgovern.bridges.migrate.nacos.api_versions import NacosRoute
from ssgovern.bridges.migrate.nacos.left_behind import left_of_items, our_keys
from ssgovern.bridges.migrate.nacos.namespaces import created_namespaces, namespaces_with_items
from ssgovern.bridges.migrate.nacos.their_instances import TheirInstances
from ssgovern.bridges.migrate.nacos.values import ItemState, LeftBehind, NacosKey
from ssgovern.bridges.migrate.sides.side import OldRegistryError
from ssgovern.errors import LimitExceededError
from ssgovern.model import ServiceKey
from ssgovern.protocols.nacos.names import NAMESPACES_GROUP
from ssgovern.protocols.nacos.service_settings import NO_CHECKER, service_of, settings_item

_TENANTS_S = 20.0
"""The time between searches for new tenants, each of which lists all items once more."""
_ABSENT_MD5 = "0" * 32
"""With this condition, Nacos creates an item, but changes none that exists."""


class TheirItems:
    """The items of a Nacos. Its services and namespaces are those that `nacos` has last read."""

    def __init__(self, nacos: TheirInstances) -> None:
        self._nacos, self._reader, self._client = nacos, nacos.reader, nacos.reader.client
        self._tenants: tuple[list[str], list[LeftBehind]] = [], []
        self._tenants_at_s = -math.inf
        self._keys: dict[ServiceKey, NacosKey] = {}
        self.left_behind: list[LeftBehind] = []

    async def listing(self, namespaces: Iterable[str]) -> dict[ServiceKey, ItemState]:
        """Return the items of Nacos's namespaces, and of those that stand for some of ours."""
        nacos = self._nacos
        if (now_s := asyncio.get_running_loop().time()) - self._tenants_at_s > _TENANTS_S:
            self._tenants, self._tenants_at_s = await namespaces_with_items(self._client), now_s
        ids = [*nacos.ids, *self._tenants[0], *(key.namespace for key in self._keys.values())]
        ids += [
            nacos.usual_key(ServiceKey(namespace_id, "", "")).namespace
            for namespace_id in namespaces
        ]
        items = await self._reader.items(dict.fromkeys(ids))
        keys, left = our_keys(items, nacos.names, are_items=True)
        # A listing can miss an item, and a read under another name would then confirm its deletion.
        self._keys |= keys
        left += [*left_of_items(items), *self._tenants[1]]
        found = {ours: items[key] for ours, key in keys.items()}
        for namespace in nacos.namespaces:
            key = ServiceKey(nacos.names.public, NAMESPACES_GROUP, namespace.id)
            found[key] = records.namespace_record(namespace)
        for place, service in nacos.services.items():
            try:
                if (record := records.settings_record(service.detail)) is not None:
                    found[settings_item(place)] = record
            except LimitExceededError as error:
                remedy = "shorten it in Nacos"
                left.append(LeftBehind("size", str(service.key), error.message, remedy))
        self.left_behind = left
        return found

    def lacks_service(self, key: ServiceKey) -> bool:
        """Whether an item holds the settings of a service that Nacos does not list."""
        place = service_of(key)
        return place is not None and place not in self._nacos.services

    def is_confirmed(self, key: ServiceKey) -> bool:
        """Whether Nacos acknowledges a write of this item only once it can be read."""
        return service_of(key) is None

    async def read(self, key: ServiceKey) -> ItemState | None:
        """Read one item afresh."""
        if (place := service_of(key)) is not None:
            detail = await self._reader.detail(self._nacos.their_key(place))
            return None if detail is None else records.settings_record(detail)
        if records.is_namespace_record(key, self._nacos.names):
            created = [
                namespace
                for namespace in await created_namespaces(self._client)
                if namespace.id == key.service
            ]
            return next(map(records.namespace_record, created), None)
        return await self._reader.item(self._their_key(key))

    async def write(self, key: ServiceKey, new: ItemState | None, old: ItemState | None) -> None:
        """Replace `old`, which has just been read. Nacos checks that only for an item's content."""
        if (place := service_of(key)) is not None:
            await self._write_settings(self._nacos.their_key(place), new)
        elif records.is_namespace_record(key, self._nacos.names):
            await self._write_namespace(key.service, new, is_new=old is None)
        else:
            await self._write_item(self._their_key(key), new, old)

    def _their_key(self, key: ServiceKey) -> NacosKey:
        return self._keys.get(key) or self._nacos.usual_key(key)

    async def _write_item(
        self, key: NacosKey, new: ItemState | None, old: ItemState | None
    ) -> None:
        change, names = self._client.change, key.of_item()
        if new is not None and regular(new) != regular(old):
            form = {
                **({} if old is None else old.extras),
                "content": new.content.decode(),
                "type": new.type if new.type != "text" or old is None else old.type,
                "desc": new.description,
                "appName": new.app,
                "configTags": new.tags,
                "encryptedDataKey": new.data_key,
            }
            condition = {"casMd5": _ABSENT_MD5 if old is None else old.md5}
            await change(NacosRoute.PUBLISH, names, form, condition)
        grey, old_grey = (None if state is None else state.grey for state in (new, old))
        if new is not None and grey is not None and grey != old_grey:
            form = {"content": grey.content.decode(), "type": new.type}
            form["encryptedDataKey"] = grey.data_key
            await change(NacosRoute.PUBLISH, names, form, {"betaIps": ",".join(grey.addresses)})
        elif grey is None and old_grey is not None:
            await change(NacosRoute.DELETE_BETA, names)
        if new is None:
            await change(NacosRoute.DELETE_ITEM, names)

    async def _write_settings(self, key: NacosKey, record: ItemState | None) -> None:
        new, old = records.settings_in(record), await self._reader.detail(key)
        if old is None or old.selector:
            raise OldRegistryError("the service is gone, or has a selector that a write would drop")
        change, names = self._client.change, key.of_service()
        form = {"protectThreshold": str(new.threshold), "metadata": json.dumps(dict(new.metadata))}
        form["ephemeral"] = str(not old.is_persistent).lower()
        await change(NacosRoute.SET_SERVICE, names, form)
        for cluster in sorted({*new.unprobed} ^ {*old.unprobed}):
            checker = json.dumps({"type": NO_CHECKER if cluster in new.unprobed else "TCP"})
            form = {"clusterName": cluster, "checkPort": "80", "useInstancePort4Check": "true"}
            await change(NacosRoute.SET_CLUSTER, names, form | {"healthChecker": checker})

    async def _write_namespace(self, id_: str, record: ItemState | None, *, is_new: bool) -> None:
        if record is None:
            await self._client.change(NacosRoute.DELETE_NAMESPACE, {"namespaceId": id_})
            return
        _, name, description = records.namespace_in(id_, record)
        form = {"namespaceId": id_, "namespaceName": name, "namespaceDesc": description}
        route = NacosRoute.ADD_NAMESPACE if is_new else NacosRoute.SET_NAMESPACE
        await self._client.change(route, {}, form)
