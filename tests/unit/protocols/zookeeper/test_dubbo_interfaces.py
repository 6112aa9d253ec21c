"""An operator's change of a Dubbo application's instance reaches the consumers of interfaces."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any
from urllib.parse import parse_qs, unquote_plus, urlsplit

import pytest
from kazoo.client import KazooClient
from support.foreign import Served, with_protocols
from support.nacos_clients import connected, hosts, with_nacos

from ssgovern.protocols.nacos import limits as nacos_limits
from ssgovern.server.api.foreign import dubbo_interfaces

INTERFACE, HOST = "providers:com.shop.Orders::", "10.0.0.1"
APPLICATION = {"dubbo.metadata.revision": "1", "dubbo.endpoints": '[{"port": 2}]'}
ALL, OTHERS = {1: "", 2: "", 3: "", 4: ""}, {3: "", 4: ""}
Weights = dict[int, str]


async def provide(served: Served) -> None:
    """Ports 1 and 2 are one process. 3 is another process, and 4 another application."""
    await served.registry.register("orders", host=HOST, port=1, metadata=APPLICATION)
    await served.registry.register("orders", host=HOST, port=3, metadata={"dubbo.endpoints": "["})
    for port in ALL:
        metadata = {"application": "orders" if port < 4 else "other", "dubbo": "2.0.2"}
        await served.registry.register(INTERFACE, host=HOST, port=port, metadata=metadata)


async def change(served: Served, service: str = "orders", port: int = 1, **given: Any) -> None:
    """Update an instance from another session than its owner's, as an operator does."""
    operator = await served.node.cluster_client.registry("default")
    await operator.update(service, f"{HOST}:{port}", any_owner=True, **given)


async def operate(served: Served, seen: Callable[[], Weights], patch: pytest.MonkeyPatch) -> None:
    async def until(wanted: Weights) -> None:
        async with asyncio.timeout(60):
            while seen() != wanted:
                await asyncio.sleep(0.01)

    await until(ALL)
    await change(served, enabled=False)
    await until(OTHERS)
    await change(served, enabled=True, weight=7)
    await until(ALL | {1: "7", 2: "7", 3: "100"})
    await change(served, INTERFACE, 2, weight=9)
    await until(ALL | {1: "7", 2: "9", 3: "100"})
    await change(served, INTERFACE, 2, reset=True)
    await change(served, reset=True)
    await until(ALL)

    # A provider that stops removes its application's instance before its interfaces.
    await change(served, enabled=False)
    await until(OTHERS)
    await served.registry.deregister("orders", f"{HOST}:1", any_owner=True)
    await change(served, port=3, weight=5)
    await until(OTHERS | {3: "5"})
    patch.setattr(dubbo_interfaces, "_OUTLIVES_S", 0.0)
    await served.registry.deregister("orders", f"{HOST}:3", any_owner=True)
    await until(OTHERS)


@asynccontextmanager
async def kazoo(port: int) -> AsyncIterator[Any]:
    client = KazooClient(f"127.0.0.1:{port}", timeout=30)
    await asyncio.to_thread(client.start, 60)
    try:
        yield client
    finally:
        await asyncio.to_thread(client.stop)
        client.close()


def test_on_the_zookeeper_port(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Regression: consumers that look up interfaces kept calling a drained provider."""
    lists: list[list[str]] = [[]]

    def seen() -> Weights:
        urls = [urlsplit(unquote_plus(url)) for url in lists[-1]]
        return {result.port or 0: parse_qs(result.query).get("weight", [""])[0] for result in urls}

    async def body(served: Served) -> None:
        await provide(served)
        async with kazoo(served.ports["zookeeper"]) as client:
            path = "/dubbo/com.shop.Orders/providers"
            await asyncio.to_thread(client.ChildrenWatch, path, lists.append)
            release = await served.registry.drain("orders", f"{HOST}:3", any_owner=True, grace=0)
            assert release.drained is not None
            assert release.drained.unconfirmed_ports == ("zookeeper",)
            await change(served, port=3, enabled=True)
            await operate(served, seen, monkeypatch)

    with_protocols(tmp_path, "zookeeper", body)


def test_on_the_nacos_port(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The same holds for a client that subscribes before the interface has a provider."""
    monkeypatch.setattr(nacos_limits, "NACOS_MERGE_MS", 5)
    lists: list[Weights] = [{}]

    async def body(served: Served) -> None:
        async with connected(served.ports["nacos"]) as client:

            async def receive() -> None:
                while True:
                    rows = (await client.pushed())["serviceInfo"]["hosts"]
                    lists.append({row["port"]: row["metadata"].get("weight", "") for row in rows})

            await client.ok("SubscribeServiceRequest", serviceName=INTERFACE, subscribe=True)
            async with asyncio.TaskGroup() as tasks:
                receiving = tasks.create_task(receive())
                await provide(served)
                await operate(served, lambda: lists[-1], monkeypatch)
                receiving.cancel()

    with_nacos(tmp_path, body)


def test_the_first_list_lacks_a_disabled_provider(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A node applies a change that was made before it followed the group."""
    monkeypatch.setattr("ssgovern.protocols.nacos.dubbo_groups._LOAD_S", 60.0)

    async def body(served: Served) -> None:
        await provide(served)
        await change(served, enabled=False)
        for service, ports in (("orders", [3]), (INTERFACE, [3, 4])):
            assert [host["port"] for host in await hosts(served.http["nacos"], service)] == ports

    with_nacos(tmp_path, body)
