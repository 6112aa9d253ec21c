"""After a restore, subscribers return before providers that were redeployed since the backup."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from contextlib import AsyncExitStack, ExitStack
from functools import partial
from pathlib import Path
from typing import Any

import dns.message
import dns.query
import dns.rcode
import pytest
from kazoo.client import KazooClient
from support.callees import HttpCallee
from support.nacos_clients import connected, nacos_port, run_clients
from support.ports import free_port
from support.processes import NodeProcess
from support.proxies import Traffic, get, running_site
from support.restores import RestoredNode
from support.waiting import until, wait_until

import ssgovern
import ssgovern.blocking
from ssgovern import limits
from ssgovern.bridges.migrate.sides.ours import OurSide
from ssgovern.bridges.migrate.sides.side import NameFilter
from ssgovern.collector.alarms.instance_counts import InstanceCounts
from ssgovern.model.restores import is_unclaimed
from ssgovern.server.api.cluster_client import ClusterClient

OLD, NEW = (81, 82, 83), (91, 92, 93)
PORTS = ("eureka", "consul", "zookeeper", "dns")


class Shop(RestoredNode):
    """`orders` was redeployed after the backup, and `fresh` is not in it."""

    def __init__(self, node: NodeProcess) -> None:
        self.ports = {name: free_port() for name in PORTS} | {"nacos": nacos_port()}
        super().__init__(node, *(f"--{name}-port={port}" for name, port in self.ports.items()))
        self.register("orders", *OLD)
        self.back_up()
        self.remove("orders", *OLD)
        self.register("orders", *NEW)
        self.register("fresh", 71)

    def get(self, protocol: str, path: str) -> Any:
        return self.request("GET", f"http://127.0.0.1:{self.ports[protocol]}{path}")

    def poll(self, applied: str) -> Any:
        """Ask for `orders` as the starter does, with the tag of the list that it has."""
        body = {"id": f"program-{applied:0>8}", "name": "web"}
        asked = body | {"services": [{"service": "orders", "applied": applied}]}
        path = "/api/v1/namespaces/default/following/default?wait=1s"
        return self.request("POST", path, asked).raise_for_status().json()["services"]


@pytest.fixture
def shop(tmp_path: Path) -> Iterator[Shop]:
    node = NodeProcess(tmp_path / "node")
    try:
        yield Shop(node)
    finally:
        node.kill()


def test_the_sdk_keeps_its_instances(shop: Shop) -> None:
    """An instance stays until it is disabled or removed, also if the backup lacks its service."""

    async def main() -> None:
        async with (
            ssgovern.connect(shop.node.address, timeout=60) as registry,
            registry.subscribe("orders") as orders,
            registry.subscribe("fresh") as fresh,
        ):

            def available() -> list[int]:
                return [instance.port for instance in orders.instances if instance.available]

            await asyncio.to_thread(shop.restore)
            await until(lambda: len(orders.instances) == 6 and not fresh.stale_since)
            assert (available(), [instance.port for instance in fresh.instances]) == ([*NEW], [71])
            shop.register("orders", 91)
            shop.disable("orders", 91)
            await until(lambda: available() == [92, 93])

            shop.register("orders", 92)
            shop.register("fresh", 71)
            shop.remove("fresh", 71)
            await until(lambda: not fresh.instances)
            assert available() == [92, 93]

    asyncio.run(main())


def test_the_sdk_drops_instances_that_never_return(
    shop: Shop, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Once the owners' time is over, the list is the cluster's."""
    monkeypatch.setattr(limits, "RESTORE_GRACE_MS", 100)

    async def main() -> None:
        async with (
            ssgovern.connect(shop.node.address, timeout=60) as registry,
            registry.subscribe("orders") as orders,
        ):
            await asyncio.to_thread(shop.restore)
            await until(lambda: [instance.port for instance in orders.instances] == [*OLD])

    asyncio.run(main())


def test_an_owner_claims_its_instance_even_if_it_expects_none(shop: Shop) -> None:
    """In a cluster, the SDK registers again only on the condition that the id is free."""
    shop.restore()
    path = "/api/v1/namespaces/default/services/default/orders/instances/127.0.0.1:81"
    body = {"host": "127.0.0.1", "port": 81}
    statuses = [shop.request("PUT", path, body, {"if-none-match": "*"}).status_code for _ in "12"]
    assert statuses[0] in (200, 201)
    assert statuses[1] == 412
    with ssgovern.blocking.connect(shop.node.address, timeout=60) as registry:
        assert [is_unclaimed(instance) for instance in registry.get("orders")] == [
            False,
            True,
            True,
        ]


def test_an_alarm_counts_the_instances_whose_owners_may_yet_return(shop: Shop) -> None:
    """Regression: an alarm said that a running Dubbo provider had no instance."""
    interface = "providers:com.shop.Stock::"
    shop.register(interface, 20880)
    shop.disable("orders", 93)
    shop.back_up()
    shop.restore()

    async def main() -> None:
        counts = InstanceCounts()
        async with ssgovern.connect(shop.node.address, timeout=60) as registry:
            assert await counts.read(registry, ()) == {"orders": 2, "fresh": 1, interface: 1}
            shop.register("orders", 91)
            shop.remove("fresh", 71)
            found = await counts.read(registry, ())
            assert (found["orders"], found["fresh"]) == (2, 0)

    asyncio.run(main())


def test_the_gateway_loses_no_request() -> None:
    """Envoy goes on calling the running instance, and never the one in the backup."""
    with running_site() as site, ExitStack() as stack:
        site.node.kill()
        node, port = RestoredNode(site.node), free_port()
        callee = HttpCallee("new", 200)
        stack.callback(callee.stop)
        node.register("orders", dead := free_port())
        site.apply(
            "{kind: entry, service: gateway, rules: [{match: {path: /*}, forward: orders}]}",
            options="",
        )
        node.back_up()
        node.remove("orders", dead)
        node.register("orders", callee.port)
        gateway = site.start("gateway", "--port", port, "--concurrency", 1)
        wait_until(lambda: get(port)[0] == 200, gateway.said)
        with Traffic(port) as traffic:
            node.restore()
            gateway.says("connected again")
            # Envoy confirms this rule only after it has the restored cluster's instances.
            site.apply("{kind: call, service: orders, rules: [{timeout: 9s}]}")
            traffic.goes_on()
            node.register("orders", callee.port)
            traffic.goes_on()


def test_nacos_subscribers_get_no_list_until_the_providers_are_back(shop: Shop) -> None:
    """The first push has only running instances, also if the client does not subscribe again."""
    shop.restore()

    async def main() -> None:
        async with connected(shop.ports["nacos"]) as client:
            for service in ("orders", "fresh"):
                for type_ in ("SubscribeServiceRequest", "ServiceQueryRequest"):
                    answer = await client.ask(type_, serviceName=service, subscribe=True)
                    assert "restored from a backup" in answer["message"]
            shop.register("orders", 91)
            assert shop.get("nacos", "/nacos/v1/ns/instance/list?serviceName=orders").is_error
            shop.register("orders", 92, 93)
            hosts = (await client.pushed())["serviceInfo"]["hosts"]
            assert [host["port"] for host in hosts if host["healthy"]] == [*NEW]
        await until(lambda: len(asyncio.all_tasks()) == 1)

    run_clients(main())


def test_the_other_ports_withhold_a_list_until_an_operator_disables_an_instance(shop: Shop) -> None:
    """Consul, DNS, ZooKeeper and the starter's poll answer as in an outage until then."""
    shop.restore()
    shop.register("orders", 91)
    zookeeper = KazooClient(f"127.0.0.1:{shop.ports['zookeeper']}", timeout=40)
    zookeeper.start(60)
    try:
        children = zookeeper.get_children_async("/services/orders")
        assert shop.get("consul", "/v1/health/service/orders?passing").is_server_error
        wait_until(lambda: bool(shop.poll("")))
        assert (shop.poll("earlier"), children.ready()) == ([], False)
        shop.disable("orders", 81)
        assert children.get(timeout=60) == ["127.0.0.1:91"]
    finally:
        zookeeper.stop()
        zookeeper.close()
    polled = shop.poll("earlier")[0]["instances"]
    assert [instance["port"] for instance in polled if instance["healthy"]] == [91]
    listed = shop.get("consul", "/v1/health/service/orders?passing").json()
    assert [entry["Service"]["Port"] for entry in listed] == [91]


@pytest.mark.parametrize("returning", [(), (94,), (91,)], ids=["nobody", "disabled", "one"])
def test_an_instance_that_the_backup_has_disabled_releases_no_list(
    shop: Shop, returning: tuple[int, ...]
) -> None:
    """No port takes it for an operator's new decision, and sends a list without the others."""
    shop.register("orders", 94)
    shop.disable("orders", 94)
    shop.back_up()
    shop.restore()
    shop.register("orders", *returning)

    consul = partial(shop.get, "consul", "/v1/health/service/orders?passing")
    assert "just restored" in consul().text
    assert (
        "just restored" in shop.get("nacos", "/nacos/v1/ns/instance/list?serviceName=orders").text
    )
    wait_until(lambda: bool(shop.poll("")))
    assert shop.poll("earlier") == []

    shop.register("orders", 91, 92)
    wait_until(lambda: consul().is_success)
    assert [entry["Service"]["Port"] for entry in consul().json()] == [91, 92]


def test_an_operator_can_disable_a_whole_service(shop: Shop) -> None:
    """A list with nothing to call is sent once no enabled instance is missing."""
    shop.restore()
    for port in OLD:
        shop.disable("orders", port)
    assert shop.get("consul", "/v1/health/service/orders?passing").json() == []


def test_dns_fails_instead_of_answering_that_a_service_has_no_address(shop: Shop) -> None:
    """Proxies keep their addresses after SERVFAIL, but drop them after an empty answer."""
    shop.restore()

    def rcode() -> int:
        query = dns.message.make_query("orders.service.consul", "A")
        return dns.query.udp(query, "127.0.0.1", port=shop.ports["dns"], timeout=30).rcode()

    assert rcode() == dns.rcode.SERVFAIL
    shop.register("orders", 91)
    wait_until(lambda: rcode() == dns.rcode.NOERROR)


def test_eureka_clients_get_only_deltas(shop: Shop) -> None:
    """The deltas add returning instances and take out disabled ones, but name no other."""
    shop.restore()
    shop.register("orders", 91)
    shop.disable("orders", 81)
    assert shop.get("eureka", "/eureka/apps").is_server_error
    delta = shop.get("eureka", "/eureka/apps/delta").json()["applications"]["application"]
    statuses = {instance["port"]["$"]: instance["status"] for instance in delta[0]["instance"]}
    assert statuses == {81: "DOWN", 91: "UP"}


def test_a_bridge_exports_what_it_exported_before(shop: Shop) -> None:
    """Its reader keeps the running instances, until an operator disables one."""

    async def main() -> None:
        connect = partial(ssgovern.connect, shop.node.address, timeout=60)
        async with AsyncExitStack() as stack:
            client = ClusterClient(connect)
            stack.push_async_callback(client.close)
            ours = OurSide(client, "default", "default", ttl_s=30, timeout_s=60)

            async def available() -> list[int]:
                listed = await ours.read(NameFilter())
                return sorted(
                    instance.instance.port for instance in listed if instance.instance.available
                )

            assert await available() == [71, *NEW]
            await asyncio.to_thread(shop.restore)
            assert await available() == [71, *NEW]
            shop.register("orders", 91)
            shop.disable("orders", 91)
            assert await available() == [71, 92, 93]

    asyncio.run(main())
