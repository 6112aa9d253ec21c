"""Reads a whole Nacos's services and items. It changes nothing.

One request lists a namespace's instances, and one lists 500 of its items. Other properties take
requests for each service or item. They are read when it is new or has changed, and otherwise for a
few in turn, so that the load on Nacos does not grow with its size.

Invariant: a method returns everything or raises OldRegistryError; a result is never partial.
"""

from __future__ import annotations

from collections.abc import Iterable
from itertools import islice
from typing import Any

from ssgovern.bridges.migrate.nacos.api_versions import NacosRoute
from ssgovern.bridges.migrate.nacos.client import OldNacosClient
from ssgovern.bridges.migrate.nacos.translation import nacos_instance, nacos_item
from ssgovern.bridges.migrate.nacos.values import (
    ItemState,
    NacosHost,
    NacosKey,
    NacosService,
    ServiceDetail,
)
from ssgovern.bridges.migrate.sides.shapes import (
    number_in,
    object_in,
    objects_in,
    pairs_in,
    text_in,
)
from ssgovern.bridges.migrate.sides.side import for_each
from ssgovern.model.copies import MARKS, ORIGIN
from ssgovern.model.hosts import without_brackets
from ssgovern.protocols.nacos.service_settings import NO_CHECKER

IN_TURN = 20
"""How many unchanged services, or items, one call reads again in detail."""
_ONE_PAGE = {"pageNo": "1", "pageSize": "1000000"}
"""Pages of services would overlap or leave gaps, because Nacos cuts them from a changing set."""
_ITEM_LISTINGS_AT_ONCE = 2
"""Nacos 3 answers 503 if four listings of items already wait, and its console shares that queue."""
_CHANGING = ("content", "md5", "appName")


class NacosReader:
    """Needs a connected client. The first call of each method reads everything afresh."""

    def __init__(self, client: OldNacosClient) -> None:
        self.client = client
        self._hosts: dict[NacosKey, tuple[object, tuple[NacosHost, ...]]] = {}
        """Each service's latest listing, and the instances in it, which are costly to build."""
        self._details: dict[NacosKey, ServiceDetail] = {}
        """In the order in which they were read, as is `_items`."""
        self._items: dict[NacosKey, ItemState] = {}
        self._rows: dict[NacosKey, object] = {}

    async def hosts(self, namespaces: Iterable[str]) -> dict[NacosKey, tuple[NacosHost, ...]]:
        """Return only the instances of some namespaces, in all groups."""
        listed = await for_each(namespaces, self._list_services)
        self._hosts = {key: hosts for page in listed for key, hosts in page.items()}
        return {key: hosts for key, (_, hosts) in self._hosts.items()}

    async def services(self, namespaces: Iterable[str]) -> list[NacosService]:
        """Return the services of some namespaces, in all groups."""
        before = self._hosts
        await self.hosts(namespaces)
        self._details = {key: detail for key, detail in self._details.items() if key in self._hosts}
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
        page = await self.client.get(NacosRoute.SERVICES, query)
        rows = page.get("pageItems") if isinstance(page, dict) else page
        found = {}
        for row in objects_in(rows, "services"):
            name = text_in(row.get("serviceName")).rpartition("@@")[2]
            key = NacosKey(namespace, text_in(row.get("groupName")), name)
            clusters, known = row.get("clusterMap"), self._hosts.get(key)
            found[key] = known if known and known[0] == clusters else (clusters, _hosts(clusters))
        return found

    async def detail(self, key: NacosKey) -> ServiceDetail | None:
        """Read a service's properties afresh; None if Nacos does not have the service."""
        if (row := await self.client.find(NacosRoute.SERVICE, key.of_service())) is None:
            self._details.pop(key, None)
            return None
        is_persistent = object_in(row, "service").get("ephemeral") is False
        hosts = self._hosts.get(key, ((), ()))[1]
        if hosts and self.client.api.request(NacosRoute.FIRST_INSTANCE):
            query = key.of_service() | {"clusterName": hosts[0].instance.zone or "DEFAULT"}
            if (page := await self.client.find(NacosRoute.FIRST_INSTANCE, query)) is not None:
                first = objects_in(object_in(page, "instances").get("list"), "instances")
                is_persistent = any(host.get("ephemeral") is False for host in first)
        selector, checkers = pairs_in(row.get("selector")).get("type", ""), _checkers(row)
        self._details.pop(key, None)
        self._details[key] = ServiceDetail(
            number_in(row.get("protectThreshold"), 0.0),
            pairs_in(row.get("metadata")),
            "" if selector == "none" else selector,
            is_persistent,
            tuple(
                name
                for name, checker in checkers
                if is_persistent and checker not in ("TCP", NO_CHECKER)
            ),
            tuple(name for name, checker in checkers if checker == NO_CHECKER),
        )
        return self._details[key]

    async def items(self, namespaces: Iterable[str]) -> dict[NacosKey, ItemState]:
        """Return the items of some namespaces, with their attributes and beta releases."""
        listed = await for_each(namespaces, self._list_items, _ITEM_LISTINGS_AT_ONCE)
        rows = {key: row for page in listed for key, row in page.items()}
        self._items = {key: item for key, item in self._items.items() if key in rows}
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
        rows = await self.client.pages(NacosRoute.ITEMS, NacosKey(namespace, "", "").of_item())
        return {
            NacosKey.of_row(namespace, row): hash(
                tuple(text_in(row.get(field)) for field in _CHANGING)
            )
            for row in objects_in(rows, "items")
        }

    async def item(self, key: NacosKey) -> ItemState | None:
        """Read an item afresh; None if Nacos says that it does not exist."""
        # The answer may be newer than the listed row, so that row no longer vouches for it.
        self._rows.pop(key, None)
        if (row := await self.client.find(NacosRoute.ITEM, key.of_item())) is None:
            self._items.pop(key, None)
            return None
        beta = await self.client.find(NacosRoute.BETA, key.of_item())
        self._items.pop(key, None)
        self._items[key] = nacos_item(key.name, object_in(row, "item"), beta)
        return self._items[key]


def _hosts(clusters: object) -> tuple[NacosHost, ...]:
    hosts = []
    for cluster, listed in object_in(clusters, "clusters").items():
        for row in objects_in(object_in(listed, "cluster").get("hosts"), "hosts"):
            ip = text_in(row.get("ip"))
            fields = {"healthy": row.get("valid"), **row}
            fields |= {"ip": without_brackets(ip), "clusterName": cluster}
            if (metadata := pairs_in(row.get("metadata"))).get(ORIGIN, "").startswith("nacos/"):
                # Java's client 1.4 has adopted the marks of its copy in ss-govern.
                fields["metadata"] = {
                    key: value for key, value in metadata.items() if key not in MARKS
                }
            hosts.append(NacosHost(nacos_instance(fields), ip))
    return tuple(hosts)


def _checkers(service: dict[str, Any]) -> list[tuple[str, str]]:
    """Return each cluster's name, with the type of its check."""
    clusters = service.get("clusters") or list(
        object_in(service.get("clusterMap") or {}, "clusters").values()
    )
    found = []
    for cluster in objects_in(clusters, "clusters"):
        kind = pairs_in(cluster.get("healthChecker")).get("type", "TCP")
        if kind == "TCP" and cluster.get("useInstancePortForCheck") is False:
            kind = "TCP on another port"
        found.append((text_in(cluster.get("name") or cluster.get("clusterName")), kind))
    return sorted(found)
