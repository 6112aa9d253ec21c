"""Finds the programs that use an old Nacos now.

A server lists only its own clients, so each one is asked.
"""

from __future__ import annotations

from collections import defaultdict
from functools import partial
from itertools import product
from typing import Any

from ssgovern.bridges.migrate.check.comparison import show_progress
from ssgovern.bridges.migrate.check.report import CheckReport, SideClient
from ssgovern.bridges.migrate.nacos.api_versions import NacosRoute
from ssgovern.bridges.migrate.nacos.check.snapshot import NacosSnapshot
from ssgovern.bridges.migrate.nacos.client import OldNacosClient
from ssgovern.bridges.migrate.nacos.values import NacosKey
from ssgovern.bridges.migrate.sides.shapes import object_in, objects_in, text_in
from ssgovern.bridges.migrate.sides.side import OldRegistryError, for_each
from ssgovern.model.copies import origin_of
from ssgovern.protocols.nacos.names import application_of

_SAMPLES_AT_ONCE = 16
"""Nacos sleeps for 200 ms while it samples the listeners of an item."""


class ClientSurvey:
    """One look at the clients. What it cannot read goes into the report."""

    def __init__(self, nacos: NacosSnapshot, report: CheckReport) -> None:
        self._nacos, self._report = nacos, report
        self._found: list[SideClient] = []
        self._connected: set[str] = set()
        """The addresses that gRPC clients state."""
        self._explained: set[tuple[str, str, str]] = set()
        """The service, address and port of each instance that a gRPC client has registered."""

    async def run(self) -> list[SideClient]:
        """Return the clients, without their logins."""
        for what, step in (
            ("gRPC clients", self._connections),
            ("HTTP subscribers", self._subscribers),
            ("listeners of items", self._listeners),
        ):
            show_progress(f"listing Nacos's {what}")
            try:
                await step()
            except OldRegistryError as error:
                self._report.add("unchecked", what.replace(" ", "-"), what, str(error), "")
        for key, hosts, detail in (
            service for server in self._nacos.servers for service in server.services
        ):
            # A persistent instance needs no client, and the bridge's copies are no clients.
            for instance, ip in () if detail.is_persistent else hosts:
                is_explained = (key.name, ip, str(instance.port)) in self._explained
                if not is_explained and not origin_of(instance):
                    self._add(key.name, "", ip)
        return self._found

    def _add(self, application: object, version: object, address: object) -> None:
        name = application_of(text_in(application))
        self._found.append(SideClient(name, text_in(version), None, (text_in(address),)))

    async def _connections(self) -> None:
        """Name connections after their services, because few applications state their name."""
        connections: dict[str, dict[str, Any]] = {}
        servers = {}
        for server, _ in self._nacos.servers:
            listed = object_in(await server.get(NacosRoute.CONNECTIONS), "connections")
            for id_, connection in listed.items():
                meta = object_in(object_in(connection, "connection").get("metaInfo"), "connection")
                if not meta.get("clusterSource"):
                    connections[id_], servers[id_] = meta, server

        async def application(id_: str) -> str:
            meta, names = connections[id_], []
            is_config = object_in(meta.get("labels") or {}, "labels").get("module") == "config"
            for row in [] if is_config else await _rows(servers[id_], NacosRoute.PUBLISHED, id_):
                host = object_in(row.get("registeredInstance") or row.get("publisherInfo"), "host")
                names.append(text_in(row.get("serviceName")))
                self._explained.add((names[-1], text_in(host.get("ip")), text_in(host.get("port"))))
            stated = text_in(meta.get("appName"))
            return max(application_of(stated, service) for service in ("", *names))

        names = await for_each(connections, application)
        at: defaultdict[str, set[str]] = defaultdict(set)
        for meta, name in zip(connections.values(), names, strict=True):
            at[text_in(meta.get("clientIp"))].update(filter(None, [name]))
        for meta, name in zip(connections.values(), names, strict=True):
            address = text_in(meta.get("clientIp"))
            only = next(iter(at[address])) if len(at[address]) == 1 else ""
            self._add(name or only, meta.get("version"), address)
        self._connected.update(at)

    async def _subscribers(self) -> None:
        for server, services in self._nacos.servers:
            if (ids := await server.find(NacosRoute.CLIENTS)) is None:
                problem, remedy = "Nacos lists them only from 2.2 on", "give --access-log"
                self._report.add("unseen", "subscribers", "HTTP subscribers", problem, remedy)
                return
            hosts = {
                f"{ip}:{instance.port}#true"
                for service in services
                for instance, ip in service.hosts
            }
            polling = [
                client_id
                for client_id in map(text_in, ids)
                if client_id.endswith("#true") and client_id not in hosts
            ]
            for rows in await for_each(polling, partial(_rows, server, NacosRoute.SUBSCRIBED)):
                for row in rows[:1]:
                    subscriber = object_in(row.get("subscriberInfo"), "subscriber")
                    address = text_in(
                        subscriber.get("addr") or subscriber.get("address")
                    ).rpartition(":")[0]
                    self._add(
                        subscriber.get("app") or subscriber.get("appName"),
                        subscriber.get("agent"),
                        address,
                    )

    async def _listeners(self) -> None:
        items, servers = self._nacos.items, [server.client for server in self._nacos.servers]
        if servers[0].api.gathers_listeners:
            del servers[1:]

        async def addresses(asked: tuple[NacosKey, OldNacosClient]) -> dict[str, Any]:
            key, server = asked
            query = key.of_item() | {"sampleTime": "1"}
            answer = object_in(await server.get(NacosRoute.LISTENERS, query), "listeners")
            found = answer.get("listenersStatus") or answer.get("lisentersGroupkeyStatus")
            return object_in(found or {}, "listeners")

        found = await for_each(product(items, servers), addresses, _SAMPLES_AT_ONCE)
        listening = {client_id for some in found for client_id in some}
        for address in sorted(listening - self._connected):
            self._add("", "HTTP listener", address)


async def _rows(server: OldNacosClient, route: NacosRoute, id_: str) -> list[dict[str, Any]]:
    # A connection becomes a client only with its first request, and may have closed since.
    # Before Nacos 2.2 the route is missing, which only costs the client its name.
    return objects_in(await server.find(route, {"clientId": id_}) or [], "services")
