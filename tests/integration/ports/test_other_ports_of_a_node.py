"""The main job of each port on one real node. Nacos, Eureka and DNS have tests of a cluster."""

from __future__ import annotations

import asyncio
import select
import socket
from collections.abc import Iterator
from contextlib import ExitStack
from typing import NamedTuple

import grpc
import pytest
from kazoo.client import KazooClient
from support.ports import free_port
from support.seata_clients import DATABASE, connected
from support.telemetry import Watched, now_ms
from support.waiting import until, wait_until

import ssgovern
from ssgovern.protocols.seata.wire import Type
from ssgovern.wire.pb import skywalking_pb2

pytestmark = pytest.mark.stage("smoke")


class Node(NamedTuple):
    watched: Watched
    ports: dict[str, int]
    registry: ssgovern.blocking.Registry


def accepts(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Node]:
    of_collector = ("telemetry-http", "telemetry-grpc", "telemetry-skywalking")
    names = ("consul", "zookeeper", "seata", "spring-config", "sentinel", *of_collector)
    ports = {name: free_port() for name in names}
    flags = [f"--{name}-port={port}" for name, port in ports.items()]
    flags += ["--telemetry-start=auto", "--telemetry-free-bytes=0"]
    with ExitStack() as stack:
        watched = Watched(stack, tmp_path_factory.mktemp("node"), *flags)
        watched.collectors(1)
        wait_until(lambda: all(map(accepts, ports.values())), watched.node.said)
        with ssgovern.blocking.connect(watched.node.address, timeout=60) as registry:
            yield Node(watched, ports, registry)


def test_consul_registers_a_service_and_stores_a_key(node: Node) -> None:
    """Consul's clients and the SDK see the same instance, and a key is read back."""
    http, url = node.watched.http, f"http://127.0.0.1:{node.ports['consul']}/v1"
    service = {"Name": "users", "Address": "127.0.0.1", "Port": 82}
    http.put(f"{url}/agent/service/register", json=service).raise_for_status()
    assert [instance.port for instance in node.registry.get("users")] == [82]
    wait_until(lambda: len(http.get(f"{url}/health/service/users?passing").json()) == 1)
    http.put(f"{url}/kv/users/limit", content="42").raise_for_status()
    wait_until(lambda: http.get(f"{url}/kv/users/limit?raw").text == "42")


def test_zookeeper_registers_an_instance(node: Node) -> None:
    """An ephemeral znode is an instance until its session ends."""
    client = KazooClient(f"127.0.0.1:{node.ports['zookeeper']}", 30)
    client.start(60)
    try:
        client.create("/services/stock/1", b'{"address": "127.0.0.1", "port": 81}', ephemeral=True)
        assert [instance.port for instance in node.registry.get("stock")] == [81]
    finally:
        client.stop()
        client.close()
    wait_until(lambda: not node.registry.get("stock"))


def test_seata_commits_a_transaction(node: Node) -> None:
    """A row has one holder, and the holder's branch is confirmed after the commit."""

    async def program() -> None:
        async with connected(node.ports["seata"], DATABASE) as client:
            holder, rival = await client.begin(), await client.begin()
            assert not (await client.join(holder, "stock:1")).code
            assert (await client.join(rival, "stock:1")).code
            assert await client.commits(holder)
            await until(lambda: bool(client.orders))
            assert client.orders[0][:2] == (Type.CONFIRM, holder)

    asyncio.run(program())


def test_spring_config_serves_an_item(node: Node) -> None:
    """A published item is a property source of its application."""
    node.registry.configuration.publish("orders.yml", "pool: {size: 8}")
    url = f"http://127.0.0.1:{node.ports['spring-config']}/orders/default"
    assert node.watched.http.get(url).json()["propertySources"][0]["source"] == {"pool.size": 8}


def test_sentinel_reads_an_application_that_sends_heartbeats(node: Node) -> None:
    """The node asks the command port of a registered application for its figures."""
    node.registry.register("shop", host="127.0.0.1", port=80)
    url = f"http://127.0.0.1:{node.ports['sentinel']}/registry/machine"
    with socket.create_server(("127.0.0.1", 0)) as command:

        def is_read_after_a_heartbeat() -> bool:
            form = {"app": "shop", "port": command.getsockname()[1], "version": now_ms()}
            assert node.watched.http.post(url, data=form).status_code == 200
            return bool(select.select([command], [], [], 1.0)[0])

        wait_until(is_read_after_a_heartbeat, node.watched.node.said)
        with command.accept()[0] as connection, connection.makefile() as request:
            assert request.readline().startswith("GET /metric?")


def test_skywalking_reports_a_call(node: Node) -> None:
    """A segment puts its service into the topology."""
    call = skywalking_pb2.SwSegment.Span(
        parent_id=-1, layer=3, operation="GET:/pay", start_ms=now_ms() - 5, end_ms=now_ms()
    )
    segment = skywalking_pb2.SwSegment(
        service="payments", instance="one", trace_id="a" * 32, segment_id="1", spans=[call]
    )
    with grpc.insecure_channel(f"127.0.0.1:{node.ports['telemetry-skywalking']}") as channel:
        collect = channel.stream_unary("/skywalking.v3.TraceSegmentReportService/collect")
        collect(iter([segment.SerializeToString()]), timeout=60)
    wait_until(lambda: "payments" in str(node.watched.get("topology")))
