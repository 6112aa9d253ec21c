"""A node never scans its old objects, so a reference cycle of a long-lived client would leak."""

from __future__ import annotations

import asyncio
import gc
from collections import Counter
from collections.abc import Awaitable, Callable
from pathlib import Path

import httpx
import pytest
from kazoo.client import KazooClient
from support import nacos_clients, seata_clients
from support.foreign import Served
from support.ports import free_port

from ssgovern.protocols.nacos.grpc import owned_instances

VISITS = 5


async def nacos(served: Served) -> None:
    async with nacos_clients.connected(served.ports["nacos"]) as client:
        await client.ok("SubscribeServiceRequest", serviceName="orders", subscribe=True)
        listened = [{"group": "DEFAULT_GROUP", "dataId": "a", "md5": ""}]
        await client.ok("ConfigBatchListenRequest", listen=True, configListenContexts=listened)
        await client.register("orders", 1)
        await client.until_pushed([1])


async def seata(served: Served) -> None:
    async with seata_clients.connected(served.ports["seata"], seata_clients.DATABASE) as client:
        assert await client.commits(await client.begin())


async def zookeeper(served: Served) -> None:
    def register() -> None:
        client = KazooClient(f"127.0.0.1:{served.ports['zookeeper']}", timeout=30)
        client.start(60)
        folder = "/dubbo/a.B/providers"
        client.create(f"{folder}/dubbo%3A%2F%2F127.0.0.1%3A1%2Fa.B", ephemeral=True, makepath=True)
        assert client.get_children(folder, watch=lambda _: None)
        client.stop()
        client.close()

    await asyncio.to_thread(register)


async def consul(served: Served) -> None:
    url = f"http://127.0.0.1:{served.ports['consul']}/v1/health/service/orders"
    async with httpx.AsyncClient(trust_env=False, verify=False, timeout=60) as http:
        index = (await http.get(url)).headers["x-consul-index"]
        (await http.get(url, params={"index": index, "wait": "10ms"})).raise_for_status()


def census() -> Counter[type]:
    """Count the ports' objects that are in memory, even as garbage."""
    packages = (
        "ssgovern.capabilities",
        "ssgovern.protocols",
        "ssgovern.server.api.foreign",
        "ssgovern.server.api.http",
    )
    counts = Counter(map(type, gc.get_objects())).items()
    return Counter({kind: n for kind, n in counts if str(kind.__module__).startswith(packages)})


@pytest.mark.parametrize("visit", [nacos, seata, zookeeper, consul])
def test_a_closed_connection_is_freed_without_the_collector(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, visit: Callable[[Served], Awaitable[None]]
) -> None:
    """Reference counting alone frees the state of a client that has left."""
    monkeypatch.setattr(owned_instances, "GRACE_S", 0.01)

    async def body(served: Served) -> None:
        # A library's first use may release an earlier test's node, which is not what is tested.
        await visit(served)
        gc.collect()
        before = census()
        for _ in range(VISITS):
            await visit(served)
        left = VISITS
        # The variables of the ports' loops hold a connection or two until the next one comes.
        while left > 2:
            await asyncio.sleep(0.1)
            uncollected = census()
            gc.collect()
            in_cycles = uncollected - census()
            assert not in_cycles
            new = (uncollected - before).items()
            left = sum(n for kind, n in new if issubclass(kind, asyncio.Protocol))

    ports = {f"{protocol}.port": str(free_port()) for protocol in ("seata", "zookeeper", "consul")}
    nacos_clients.with_nacos(tmp_path, body, ports | {"zookeeper.grace_ms": "10"})
