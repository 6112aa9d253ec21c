"""Reads a whole Nacos, through v1 or through Nacos 3's admin interface. It changes nothing.

One request lists a namespace's instances, and one lists 500 of its items. Other properties take
requests for each service or item. They are read when it is new or has changed, and otherwise for a
few in turn, so that the load on Nacos does not grow with its size.

Invariant: a method returns everything or raises OldRegistryError; a result is never partial.
"""

from __future__ import annotations

import hashlib
import json
from collections.abc import Iterable
from itertools import islice
from typing import Any

from ssgovern.bridges.migrate.nacos.client import OldNacosClient
from ssgovern.bridges.migrate.nacos.one_group import CIPHER, nacos_instance
from ssgovern.bridges.migrate.nacos.values import (
    GreyRelease,
    ItemState,
    NacosHost,
    NacosKey,
    NacosNamespace,
    NacosService,
    ServiceDetail,
)
from ssgovern.bridges.migrate.sides.shapes import (
    number_in,
    object_in,
    objects_in,
    pairs_in,
    text_in,
    unexpected,
)
from ssgovern.bridges.migrate.sides.side import for_each
from ssgovern.model.copies import MARKS, ORIGIN
from ssgovern.model.hosts import without_brackets
from ssgovern.protocols.nacos.names import PUBLIC
from ssgovern.protocols.nacos.service_settings import NO_CHECKER

IN_TURN = 20
"""How many unchanged services, or items, one call reads again in detail."""
_ONE_PAGE = {"pageNo": "1", "pageSize": "1000000"}
"""Pages of services would overlap or leave gaps, because Nacos cuts them from a changing set."""
_PAGE_SIZE, _PAGES_MAX = 500, 1_000
_ITEM_LISTINGS_AT_ONCE = 2
"""Nacos 3 answers 503 if four listings of items already wait, and its console shares that queue."""
_CHANGING = ("content", "md5", "appName")
_NOT_FOUND_V3 = b"20004"


class NacosReader:
    """Reads one Nacos. A new reader's first call of each method reads everything afresh."""

    def __init__(self, server: OldNacosClient) -> None:
        self.server = server
        self._hosts: dict[NacosKey, tuple[object, tuple[NacosHost, ...]]] = {}
        """Each service's latest listing, and the instances in it, which are costly to build."""
        self._details: dict[NacosKey, ServiceDetail] = {}
        """In the order in which they were read, as is `_items`."""
        self._items: dict[NacosKey, ItemState] = {}
        self._rows: dict[NacosKey, object] = {}

    async def namespaces(self) -> list[NacosNamespace]:
        """Return `public`, the created namespaces, and before Nacos 3 all that have services."""
        is_v3 = await self.server.is_v3()
        path = "/v3/admin/core/namespace/list" if is_v3 else "/v1/console/namespaces"
        found = {PUBLIC: NacosNamespace(PUBLIC)}
        for row in objects_in(await self.server.get(path), "namespaces"):
            id_ = text_in(row.get("namespace")) or PUBLIC
            name, text = text_in(row.get("namespaceShowName")), text_in(row.get("namespaceDesc"))
            found.setdefault(id_, NacosNamespace(id_, name or id_, text, is_created=True))
        if not is_v3:
            # The pattern matches no service, so the answer has only the namespaces.
            answer = await self.server.send("GET", "/v1/ns/service/names", {"expr": "@@@"})
            if answer.status != 404:
                names = object_in(self.server.data_of(answer), "names")
                # Some versions of Nacos 2 misspell the key.
                used = names.get("services", names.get("META-INF/services"))
                for id_ in filter(None, object_in(used, "names")):
                    found.setdefault(id_, NacosNamespace(id_))
        return list(found.values())

    async def services(self, namespaces: Iterable[str]) -> list[NacosService]:
        """Return the services of some namespaces, in all groups."""
        listed = await for_each(namespaces, self._list_services)
        before = self._hosts
        self._hosts = {key: hosts for each in listed for key, hosts in each.items()}
        self._details = {key: it for key, it in self._details.items() if key in self._hosts}
        due = dict.fromkeys(islice(self._details, IN_TURN))
        for key, (_, hosts) in self._hosts.items():
            # Only an instance shows whether a service of Nacos 2 is persistent.
            if key not in self._details or (hosts and not before.get(key, ((), ()))[1]):
                due[key] = None
        await for_each(due, self.detail)
        return [
            NacosService(key, hosts, self._details.get(key, ServiceDetail()))
            for key, (_, hosts) in self._hosts.items()
        ]

    async def _list_services(
        self, namespace: str
    ) -> dict[NacosKey, tuple[object, tuple[NacosHost, ...]]]:
        query = {"namespaceId": namespace, "withInstances": "true", **_ONE_PAGE}
        if await self.server.is_v3():
            page = await self.server.get("/v3/admin/ns/service/list", query)
            rows = object_in(page, "services").get("pageItems")
        else:
            rows = await self.server.get("/v1/ns/catalog/services", query)
        found = {}
        for row in objects_in(rows, "services"):
            name = text_in(row.get("serviceName")).rpartition("@@")[2]
            key = NacosKey(namespace, text_in(row.get("groupName")), name)
            clusters, known = row.get("clusterMap"), self._hosts.get(key)
            found[key] = known if known and known[0] == clusters else (clusters, _hosts(clusters))
        return found

    async def detail(self, key: NacosKey) -> ServiceDetail | None:
        """Read a service's properties afresh; None if Nacos does not have the service."""
        is_v3 = await self.server.is_v3()
        names = service_names(key, is_v3=is_v3)
        path = "/v3/admin/ns/service" if is_v3 else "/v1/ns/service"
        answer = await self.server.send("GET", path, names)
        is_missing = b"not found" in answer.body or b"not exist" in answer.body
        if answer.status != 200 and is_missing:
            self._details.pop(key, None)
            return None
        row = object_in(self.server.data_of(answer), "service")
        is_persistent = row.get("ephemeral") is False
        hosts = self._hosts.get(key, ((), ()))[1]
        if hosts and not is_v3:
            query = names | {"clusterName": hosts[0].instance.zone or "DEFAULT"}
            query |= {"pageNo": "1", "pageSize": "1"}
            answer = await self.server.send("GET", "/v1/ns/catalog/instances", query)
            if answer.status == 200:
                page = object_in(self.server.data_of(answer), "instances")
                first = objects_in(page.get("list"), "instances")
                is_persistent = any(each.get("ephemeral") is False for each in first)
            elif b"not found" not in answer.body:
                self.server.http.checked(answer)
        selector, checkers = pairs_in(row.get("selector")).get("type", ""), _checkers(row)
        self._details.pop(key, None)
        self._details[key] = ServiceDetail(
            number_in(row.get("protectThreshold"), 0.0),
            pairs_in(row.get("metadata")),
            "" if selector == "none" else selector,
            is_persistent,
            tuple(name for name, it in checkers if is_persistent and it not in ("TCP", NO_CHECKER)),
            tuple(name for name, it in checkers if it == NO_CHECKER),
        )
        return self._details[key]

    async def items(self, namespaces: Iterable[str]) -> dict[NacosKey, ItemState]:
        """Return the items of some namespaces, with their attributes and beta releases."""
        listed = await for_each(namespaces, self._list_items, _ITEM_LISTINGS_AT_ONCE)
        rows = {key: row for each in listed for key, row in each.items()}
        self._items = {key: it for key, it in self._items.items() if key in rows}
        due = dict.fromkeys(islice(self._items, IN_TURN))
        for key, row in rows.items():
            known = self._items.get(key)
            if known is None or known.grey or self._rows.get(key) != row:
                due[key] = None
        await for_each(due, self.item)
        self._rows = rows
        return dict(self._items)

    async def _list_items(self, namespace: str) -> dict[NacosKey, object]:
        """Return a value for each item that changes with its content."""
        is_v3 = await self.server.is_v3()
        path = "/v3/admin/cs/config/list" if is_v3 else "/v1/cs/configs"
        query = item_names(NacosKey(namespace, "", ""), is_v3=is_v3)
        query |= {"search": "accurate", "pageSize": str(_PAGE_SIZE)}
        found: dict[NacosKey, object] = {}
        for number in range(1, _PAGES_MAX):
            page = object_in(await self.server.get(path, query | {"pageNo": str(number)}), "items")
            rows, count = objects_in(page.get("pageItems"), "items"), len(found)
            for row in rows:
                group = text_in(row.get("groupName") or row.get("group"))
                key = NacosKey(namespace, group, text_in(row.get("dataId")))
                found[key] = hash(tuple(text_in(row.get(it)) for it in _CHANGING))
            if len(rows) < _PAGE_SIZE or len(found) == count:
                return found
        raise unexpected("items")

    async def item(self, key: NacosKey) -> ItemState | None:
        """Read an item afresh; None if Nacos says that it does not exist."""
        is_v3 = await self.server.is_v3()
        # The answer may be newer than the listed row, so that row no longer vouches for it.
        self._rows.pop(key, None)
        names = item_names(key, is_v3=is_v3)
        if is_v3:
            answer = await self.server.send("GET", "/v3/admin/cs/config", names)
            is_missing = answer.status == 404 and _NOT_FOUND_V3 in answer.body
        else:
            answer = await self.server.send("GET", "/v1/cs/configs", names | {"show": "all"})
            is_missing = answer.status == 200 and not answer.body
        if is_missing:
            self._items.pop(key, None)
            return None
        row = object_in(self.server.data_of(answer), "item")
        if is_v3:
            answer = await self.server.send("GET", "/v3/admin/cs/config/beta", names)
        else:
            answer = await self.server.send("GET", "/v1/cs/configs", names | {"beta": "true"})
        beta = None if answer.status == 404 else self.server.data_of(answer)
        self._items.pop(key, None)
        self._items[key] = _item(key, row, beta)
        return self._items[key]


def service_names(key: NacosKey, *, is_v3: bool) -> dict[str, str]:
    """Return the parameters that name a service."""
    name = key.name if is_v3 else f"{key.group}@@{key.name}"
    return {"namespaceId": key.namespace, "groupName": key.group, "serviceName": name}


def item_names(key: NacosKey, *, is_v3: bool) -> dict[str, str]:
    """Return the parameters that name an item."""
    if is_v3:
        return {"namespaceId": key.namespace, "groupName": key.group, "dataId": key.name}
    tenant = "" if key.namespace == PUBLIC else key.namespace
    return {"tenant": tenant, "group": key.group, "dataId": key.name}


def sorted_list(text: str) -> tuple[str, ...]:
    """Return the members of a list with commas, in an order that both sides agree on."""
    return tuple(sorted({each.strip() for each in text.split(",")} - {""}))


def _hosts(clusters: object) -> tuple[NacosHost, ...]:
    hosts = []
    for cluster, listed in object_in(clusters, "clusters").items():
        for row in objects_in(object_in(listed, "cluster").get("hosts"), "hosts"):
            ip = text_in(row.get("ip"))
            fields = {"healthy": row.get("valid"), **row}
            fields |= {"ip": without_brackets(ip), "clusterName": cluster}
            if (metadata := pairs_in(row.get("metadata"))).get(ORIGIN, "").startswith("nacos/"):
                # Java's client 1.4 has adopted the marks of its copy in ss-govern.
                fields["metadata"] = {key: it for key, it in metadata.items() if key not in MARKS}
            hosts.append(NacosHost(nacos_instance(fields), ip))
    return tuple(hosts)


def _checkers(service: dict[str, Any]) -> list[tuple[str, str]]:
    """Return each cluster's name, with the type of its check."""
    clusters = service.get("clusters") or list(
        object_in(service.get("clusterMap") or {}, "clusters").values()
    )
    found = []
    for each in objects_in(clusters, "clusters"):
        kind = pairs_in(each.get("healthChecker")).get("type", "TCP")
        if kind == "TCP" and each.get("useInstancePortForCheck") is False:
            kind = "TCP on another port"
        found.append((text_in(each.get("name") or each.get("clusterName")), kind))
    return sorted(found)


def _item(key: NacosKey, row: dict[str, Any], beta: object) -> ItemState:
    if not isinstance(row.get("content"), str):
        raise unexpected("content")
    content, md5 = text_in(row["content"]).encode(), text_in(row.get("md5"))
    data_key = text_in(row.get("encryptedDataKey"))
    # Nacos's MD5 is that of the stored bytes, so it differs if Nacos has decrypted them.
    is_as_stored = hashlib.md5(content, usedforsecurity=False).hexdigest() == md5
    is_secret = key.name.startswith(CIPHER) and not (is_as_stored and data_key)
    grey = None
    if beta is not None:
        release = object_in(beta, "beta release")
        grey = GreyRelease(
            text_in(release.get("content")).encode(),
            sorted_list(text_in(release.get("betaIps")) or _addresses_in(release.get("grayRule"))),
            "" if is_secret else text_in(release.get("encryptedDataKey")),
        )
    return ItemState(
        content,
        text_in(row.get("type")).lower() or "text",
        text_in(row.get("desc")),
        text_in(row.get("appName")),
        ",".join(sorted_list(text_in(row.get("configTags")))),
        "" if is_secret else data_key,
        grey,
        is_secret,
        md5,
        {name: text_in(row[name]) for name in ("use", "effect", "schema") if row.get(name)},
    )


def _addresses_in(rule: object) -> str:
    try:
        return text_in(object_in(json.loads(text_in(rule)), "beta release").get("expr"))
    except (ValueError, RecursionError):
        raise unexpected("beta release") from None
