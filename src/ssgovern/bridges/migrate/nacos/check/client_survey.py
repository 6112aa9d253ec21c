"""Finds the programs that use an old Nacos now.

A server lists only its own clients. Requests go only to the servers that the user has
named, so a cluster with further members counts as not checked.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Iterable, Sequence
from itertools import product
from typing import Any

from ssgovern.bridges.migrate.check.report import CheckReport, SideClient
from ssgovern.bridges.migrate.nacos.client import OldNacosClient
from ssgovern.bridges.migrate.nacos.reader import item_names
from ssgovern.bridges.migrate.nacos.values import NacosKey, NacosService
from ssgovern.bridges.migrate.sides.shapes import object_in, objects_in, pairs_in, text_in
from ssgovern.bridges.migrate.sides.side import OldRegistryError, for_each
from ssgovern.model.copies import origin_of
from ssgovern.protocols.nacos.names import application_of

_ROUTES = "/v1/core/cluster/nodes", "/v1/core/cluster/self", "/v2/core/loader/current"
_ROUTES_V3 = tuple(
    f"/v3/admin/core/{each}"
    for each in ("cluster/node/list", "cluster/node/self", "loader/current")
)
_SAMPLES_AT_ONCE = 16
"""Nacos sleeps for 200 ms while it samples the listeners of an item."""


class ClientSurvey:
    """One look at the clients. What it cannot read goes into the report."""

    def __init__(self, server: OldNacosClient, credentials: str, report: CheckReport) -> None:
        self._server, self._report = server, report
        self._members = [
            OldNacosClient(server.http.only(it), credentials) for it in server.http.servers
        ]
        self._is_v3 = False
        self._found: list[SideClient] = []
        self._connected: set[str] = set()
        """The addresses that gRPC clients state."""
        self._explained: set[tuple[str, str, str]] = set()
        """The service, address and port of each instance that a gRPC client has registered."""

    async def run(
        self,
        services: Sequence[NacosService],
        items: Iterable[NacosKey],
        progress: Callable[[str], None],
    ) -> list[SideClient]:
        """Return the clients, without their logins."""
        self._is_v3 = await self._server.is_v3()
        for what, step in (
            ("gRPC clients", self._connections),
            ("HTTP subscribers", lambda: self._subscribers(services)),
            ("listeners of items", lambda: self._listeners(items)),
        ):
            progress(f"listing Nacos's {what}")
            try:
                await step()
            except OldRegistryError as error:
                self._report.add("unchecked", what.replace(" ", "-"), what, str(error), "")
        for key, hosts, detail in services:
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
        of_all, of_self, of_connections = _ROUTES_V3 if self._is_v3 else _ROUTES
        members = objects_in(await self._server.get(of_all), "members")
        versions = [pairs_in(each.get("extendInfo")).get("version", "") for each in members]
        has_grpc = not (versions and all(each.startswith("1.") for each in versions))
        missing = {text_in(each.get("address")) for each in members if each.get("state") != "DOWN"}
        connections: dict[str, dict[str, Any]] = {}
        for one in self._members:
            itself = object_in(await one.get(of_self), "member")
            listed = object_in(await one.get(of_connections), "connections") if has_grpc else {}
            missing.discard(text_in(itself.get("address")))
            for id_, connection in listed.items():
                meta = object_in(object_in(connection, "connection").get("metaInfo"), "connection")
                if not meta.get("clusterSource"):
                    connections[id_] = meta
        if missing:
            problem = f"the connections at {', '.join(sorted(missing))} are not listed"
            remedy = "name every server in the URL, with commas, in place of a load balancer"
            self._report.add("unchecked", "members", "Nacos's cluster", problem, remedy)
        await self._name(connections)

    async def _name(self, connections: dict[str, dict[str, Any]]) -> None:
        """Name connections after their services, because few applications state their name."""

        async def application(id_: str) -> str:
            meta, names = connections[id_], []
            is_config = object_in(meta.get("labels") or {}, "labels").get("module") == "config"
            for row in [] if is_config else await self._of_client("publish", id_):
                host = object_in(row.get("registeredInstance") or row.get("publisherInfo"), "host")
                names.append(text_in(row.get("serviceName")))
                self._explained.add((names[-1], text_in(host.get("ip")), text_in(host.get("port"))))
            stated = text_in(meta.get("appName"))
            return max(application_of(stated, each) for each in ("", *names))

        names = await for_each(connections, application)
        at: defaultdict[str, set[str]] = defaultdict(set)
        for meta, name in zip(connections.values(), names, strict=True):
            at[text_in(meta.get("clientIp"))].update(filter(None, [name]))
        for meta, name in zip(connections.values(), names, strict=True):
            address = text_in(meta.get("clientIp"))
            only = next(iter(at[address])) if len(at[address]) == 1 else ""
            self._add(name or only, meta.get("version"), address)
        self._connected.update(at)

    async def _of_client(self, what: str, id_: str) -> list[dict[str, Any]]:
        path = f"/{'v3/admin' if self._is_v3 else 'v2'}/ns/client/{what}/list"
        answer = await self._server.send("GET", path, {"clientId": id_})
        # A connection becomes a client only with its first request, and may have closed since.
        # Before Nacos 2.2 the route is missing, which only costs the client its name.
        return [] if answer.status == 404 else objects_in(self._server.data_of(answer), "services")

    async def _subscribers(self, services: Sequence[NacosService]) -> None:
        path = f"/{'v3/admin' if self._is_v3 else 'v2'}/ns/client/list"
        answer = await self._server.send("GET", path)
        if answer.status == 404:
            problem, remedy = "Nacos lists them only from 2.2 on", "look at its access log"
            self._report.add("unseen", "subscribers", "HTTP subscribers", problem, remedy)
            return
        ids = self._server.data_of(answer)
        hosts = {f"{ip}:{one.port}#true" for each in services for one, ip in each.hosts}
        polling = [it for it in map(text_in, ids or ()) if it.endswith("#true") and it not in hosts]
        for rows in await for_each(polling, lambda it: self._of_client("subscribe", it)):
            for row in rows[:1]:
                it = object_in(row.get("subscriberInfo"), "subscriber")
                address = text_in(it.get("addr") or it.get("address")).rpartition(":")[0]
                self._add(it.get("app") or it.get("appName"), it.get("agent"), address)

    async def _listeners(self, items: Iterable[NacosKey]) -> None:
        # Nacos 2's route for a whole cluster calls this one, but for only a few items at a time.
        path, servers = "/v1/cs/communication/configWatchers", self._members
        if self._is_v3:
            path, servers = "/v3/admin/cs/config/listener", [self._server]

        async def addresses(asked: tuple[NacosKey, OldNacosClient]) -> dict[str, Any]:
            key, server = asked
            query = item_names(key, is_v3=self._is_v3) | {"sampleTime": "1"}
            answer = object_in(await server.get(path, query), "listeners")
            found = answer.get("listenersStatus") or answer.get("lisentersGroupkeyStatus")
            return object_in(found or {}, "listeners")

        found = await for_each(product(items, servers), addresses, _SAMPLES_AT_ONCE)
        listening = {each for some in found for each in some}
        for address in sorted(listening - self._connected):
            self._add("", "HTTP listener", address)
