"""The applications that use a service or an item, and the search by address or application."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Callable, Coroutine
from pathlib import Path
from typing import Any

import pytest
from kazoo.client import KazooClient
from support.foreign import ADMIN, GUARDED, Served, with_protocols
from support.nacos_clients import connected, nacos_port, payload

import ssgovern
from ssgovern import limits
from ssgovern.capabilities.clients.client_search import UseSearch
from ssgovern.model import ServiceKey
from ssgovern.model.topics import topic_of
from ssgovern.sdk.client.admin.access import AccessAdministration
from ssgovern.sdk.client.admin.applications import applications_of
from ssgovern.server.api.foreign.port_clients import PortClients

STOCK = ServiceKey("default", "default", "stock")
ITEM = topic_of("config", STOCK._replace(service="shared.yaml"))
_LISTEN = [{"dataId": "shared.yaml", "group": "DEFAULT_GROUP", "md5": ""}]


def _serving(
    tmp_path: Path, others: str, body: Callable[[Served], Coroutine[Any, Any, None]], **more: str
) -> None:
    with_protocols(tmp_path, f"nacos {others}", body, {"nacos.port": str(nacos_port()), **more})


async def _users(registry: ssgovern.Registry, topic: ServiceKey) -> list[tuple[str, str]]:
    found = (await applications_of(registry, topic)).subscribers
    return sorted(
        (subscriber.client_name + "?" * subscriber.is_name_guessed, subscriber.address)
        for subscriber in found
    )


async def _uses(registry: ssgovern.Registry, text: str) -> list[tuple[str, ...]]:
    found = await UseSearch(registry._session, 60).by_text(text)
    assert (found.failed, found.more) == ([], False)
    return [
        (
            uses.application,
            uses.address,
            *(
                " ".join(sorted(key.service for key in keys))
                for keys in (uses.registers, uses.subscribes, uses.listens)
            ),
        )
        for uses in found.programs
    ]


def test_every_protocols_readers_are_listed_and_the_node_is_not(tmp_path: Path) -> None:
    """Each client appears once, with the name and the address that it states."""

    async def body(served: Served) -> None:
        http = served.http
        await served.registry.register("stock", host="10.0.0.9", port=80)
        await served.registry.configuration.publish("shared.yaml", "a: 1")
        old = "/nacos/v1/ns/instance/list?serviceName=stock&app=legacy&clientIP=10.0.0.1"
        await http["nacos"].get(old)
        await http["eureka"].get("/eureka/apps", headers={"DiscoveryIdentity-Id": "10.0.0.2"})
        await http["consul"].get("/v1/health/service/stock")
        await http["consul"].get("/v1/kv/?recurse")
        poll = {"Listening-Configs": "shared.yaml\x02DEFAULT_GROUP\x02\x01"}
        named = {"Client-AppName": "legacy"}
        await http["nacos"].post("/nacos/v1/cs/configs/listener", data=poll, headers=named)
        keeper = KazooClient(f"127.0.0.1:{served.ports['zookeeper']}")
        await asyncio.to_thread(keeper.start, 60)
        try:
            own = json.dumps({"address": "10.0.0.3", "port": 80}).encode()
            await asyncio.to_thread(keeper.create, "/services/cart/1", own, ephemeral=True)
            await asyncio.to_thread(keeper.get_children, "/services/stock", lambda _: None)
            async with connected(served.ports["nacos"], client_ip="10.0.0.4") as naming:
                asked = {"serviceName": "stock", "subscribe": True}
                await naming.send(payload("SubscribeServiceRequest", asked, "web", "", "app"))
                assert await _users(served.registry, STOCK) == [
                    ("Eureka client", "10.0.0.2"),
                    ("cart (ZooKeeper)", "10.0.0.3"),
                    ("legacy (Consul)?", "127.0.0.1"),
                    ("legacy (Nacos)", "10.0.0.1"),
                    ("web (Nacos)", "10.0.0.4"),
                ]
            assert await _users(served.registry, ITEM) == [
                ("legacy (Consul)?", "127.0.0.1"),
                ("legacy (Nacos)", "127.0.0.1"),
            ]
            assert await _uses(served.registry, "CART") == [
                ("cart", "10.0.0.3", "cart", "stock", "")
            ]
            assert await _uses(served.registry, "10.0.0.2") == [("", "10.0.0.2", "", "*", "")]
        finally:
            await asyncio.to_thread(keeper.stop)
            keeper.close()

    _serving(tmp_path, "eureka consul zookeeper", body)


def test_a_name_is_guessed_only_from_an_address_with_one_application(tmp_path: Path) -> None:
    """A process's two connections form one row, until a second application shares its host."""

    async def body(served: Served) -> None:
        port, at, registry = served.ports["nacos"], "10.0.0.4", served.registry
        async with connected(port, client_ip=at) as naming, connected(port, client_ip=at) as config:
            await naming.register("web", 80, ip=at)
            await naming.ok("SubscribeServiceRequest", serviceName="stock", subscribe=True)
            await config.ok("ConfigBatchListenRequest", listen=True, configListenContexts=_LISTEN)
            assert await _users(registry, ITEM) == [("web (Nacos)?", at)]
            for text in ("web", at, f"{at}:80", " １０。０。０。４"):
                assert await _uses(registry, text) == [("web", at, "web", "stock", "shared.yaml")]
            assert await _uses(registry, "10.0.0.") == []
            assert await UseSearch(registry._session, 60).applications("WE") == {"web"}
            async with connected(port, client_ip=at) as neighbour:
                await neighbour.register("mail", 81, ip=at)
                assert await _users(registry, ITEM) == [("Nacos client", at)]
                assert await _uses(registry, "web") == [("web", at, "web", "stock", "")]
                assert (await _uses(registry, at))[-1] == ("", at, "", "", "shared.yaml")

    _serving(tmp_path, "", body)


def test_a_reader_sees_only_what_its_rights_cover(tmp_path: Path) -> None:
    """Neither a search nor a guess reveals other names, and no client can borrow a credential."""

    async def body(served: Served) -> None:
        access, port = AccessAdministration(served.registry), served.ports["nacos"]
        await access.set_role("narrow", [("default", "stock", ["read"])])
        token = (await access.create_token(roles=["narrow"])).token
        async with (
            connected(port, client_ip="10.0.0.4", token=ADMIN.text) as web,
            connected(port, client_ip="10.0.0.5", token=ADMIN.text) as hidden,
            connected(port, client_ip="10.0.0.5", token=ADMIN.text) as unnamed,
            ssgovern.connect(f"127.0.0.1:{served.node.server.address[1]}", token=token) as narrow,
        ):
            await web.register("web", 80, ip="10.0.0.4")
            await hidden.register("payroll", 80, ip="10.0.0.5")
            for client, name in ((web, "stock"), (web, "payroll"), (unnamed, "stock")):
                await client.ok("SubscribeServiceRequest", serviceName=name, subscribe=True)
            await web.ok("ConfigBatchListenRequest", listen=True, configListenContexts=_LISTEN)
            assert await _uses(narrow, "10.0.0.4") == [("web", "10.0.0.4", "", "stock", "")]
            assert await _uses(narrow, "payroll") == []
            assert await _uses(narrow, "10.0.0.5") == [("", "10.0.0.5", "", "stock", "")]
            as_admin = UseSearch(narrow._session, 60, f"config:{ADMIN.id}")
            assert (await as_admin.by_text("payroll")).programs == []
            of_node = UseSearch(
                await served.node.cluster_client.session(), 60, f"token:{token.split('_')[1]}"
            )
            assert (await of_node.by_text("payroll")).programs == []
            assert await _uses(served.registry, "payroll")

    _serving(tmp_path, "", body, **GUARDED)


def test_a_poller_is_listed_during_its_wait_and_a_little_longer(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """A table that had to drop a client says so, for as long as that client would be listed."""
    monkeypatch.setattr(limits, "PORT_READS_MAX", 2)
    now_s = [0.0]
    clients = PortClients(lambda: now_s[0])

    def listed(at_s: float) -> list[str]:
        now_s[0] = at_s
        return [subscriber.address for subscriber in clients.readers_of(STOCK, "consul")]

    clients.note_read(("", "a", ""), [STOCK], wait_ms=300_000)
    clients.note_read(("", "b", ""), [STOCK])
    assert (listed(89), listed(91), clients.is_complete) == (["a", "b"], ["a"], True)
    clients.note_read(("", "c", ""), [STOCK])
    assert (listed(92), clients.is_complete) == (["c"], False)
    assert (listed(391), clients.is_complete) == ([], True)
