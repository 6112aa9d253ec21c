"""Nacos clients of a cluster of real processes."""

from __future__ import annotations

import asyncio
from pathlib import Path

import grpc
import httpx
import pytest
from support.clusters import Cluster, is_whole, until_open, until_status
from support.nacos_clients import (
    PYTHON,
    NacosClient,
    connected,
    hosts,
    nacos_port,
    run_clients,
    until_ports,
)


async def _sent_away(client: NacosClient) -> None:
    """A node that is left alone cannot renew leases, so it must end the connection."""

    async def answer_probes() -> None:
        while True:
            await client.pushed()

    with pytest.raises(grpc.aio.AioRpcError, match="UNAVAILABLE"):
        await asyncio.wait_for(answer_probes(), 90)


async def _survive(cluster: Cluster, ports: dict[int, int]) -> None:
    async with cluster.connect() as registry:
        await until_status(registry, is_whole(3))
    for port in ports.values():
        await until_open(port)
        await until_open(port + 1000)
    services = [f"s{number}" for number in range(6)]
    item = {"dataId": "a", "group": "DEFAULT_GROUP"}
    url = f"http://127.0.0.1:{ports[3]}"
    async with httpx.AsyncClient(base_url=url, trust_env=False, timeout=60.0) as http:
        async with connected(ports[1], PYTHON) as client:
            for service in services:
                await client.register(service, 1001)
                await until_ports(http, service, [1001])
            await client.ok("ConfigPublishRequest", content="1", **item)
            cluster.nodes[1].kill()
            with pytest.raises(grpc.aio.AioRpcError, match="UNAVAILABLE"):
                await client.pushed()
        async with cluster.connect() as registry:
            await until_status(
                registry,
                lambda status: (
                    sum(node.live for node in status.nodes) == 2 and not status.shards_unavailable
                ),
            )
            async with connected(ports[2], PYTHON) as client:
                # A replica learns of the dead primary's last commit only from its successor.
                async with asyncio.timeout(60):
                    while (await client.ask("ConfigQueryRequest", **item)).get("content") != "1":
                        await asyncio.sleep(0.05)
                for service in services:
                    assert [host["healthy"] for host in await hosts(http, service)] == [True]
                    await client.register(service, 1001)
                    await client.deregister(service, 1001)
                    assert not await registry.get(service, timeout=60)
                await client.register("last", 1001)
                cluster.nodes[3].kill()
                await _sent_away(client)


@pytest.mark.stage("smoke")
def test_instances_outlive_their_node_but_not_their_client(tmp_path: Path) -> None:
    """After kill -9, instances stay listed, and the dead node's leases do not keep them."""
    cluster = Cluster(tmp_path, 3, 0, "--nacos-namespace", "test")
    ports = {number: nacos_port() for number in cluster.nodes}
    for number, node in cluster.nodes.items():
        node.arguments += ("--nacos-port", str(ports[number]))
    cluster.start()
    try:
        run_clients(_survive(cluster, ports))
    finally:
        cluster.kill()
