"""What the ports of an unfit node do, and when, in a simulated cluster of three."""

from __future__ import annotations

import asyncio
import hashlib
import struct
from collections.abc import Awaitable, Callable
from contextlib import closing
from functools import partial

import pytest
from support.clusters import is_whole, until_status
from support.foreign import ADMIN, GUARDED
from support.simulated_nodes import ADDRESSES, run_node

import ssgovern
from ssgovern.protocols.zookeeper import wire
from ssgovern_sim.cluster.few_shards import few_shards
from ssgovern_sim.world.disk import UNLIMITED
from ssgovern_sim.world.runtime import SimRuntime
from ssgovern_sim.world.world import World

pytestmark = pytest.mark.slow

PORTS = {"nacos": 8848, "eureka": 8761, "consul": 8500, "zookeeper": 2181}
SETTINGS = {
    **GUARDED,
    **{f"{name}.port": str(port) for name, port in PORTS.items()},
    **{f"{name}.host": "0.0.0.0" for name in PORTS},
    **{f"{name}.anonymous_roles": "reader,config-reader" for name in PORTS},
    "config.keys": "ab" * 32,
    "config.secrets_unfit_s": "40",
}
ITEMS = {
    f"{kind}-{n}": "x" * size
    for kind, size in (("short", 9), ("long", 40_000), ("secret", 20))
    for n in range(3)
}
AT_ONCE_S = 0.3
LEAVES_WITHIN_S = 15


class Site:
    """The cluster, and clients of node 1."""

    def __init__(self, world: World) -> None:
        self.world = world
        self.nodes = [world.process(f"n{n}", partial(run_node, n, SETTINGS)) for n in (1, 2, 3)]
        self.registry: ssgovern.Registry
        self.actions: list[Callable[[], None]] = []
        """What to do to the nodes' processes, which another process may not do itself."""

    async def ask(
        self, port: str, line: str, form: str = "", within_s: float = AT_ONCE_S
    ) -> tuple[int, str]:
        reader, writer = await asyncio.open_connection("n1", PORTS[port])
        head = (
            f"{line} HTTP/1.1\r\nhost: n1\r\nconnection: close\r\ncontent-length: {len(form)}\r\n"
        )
        head += "content-type: application/x-www-form-urlencoded\r\nlong-pulling-timeout: 30000\r\n"
        with closing(writer):
            writer.write(f"{head}\r\n{form}".encode())
            async with asyncio.timeout(within_s):
                response = (await reader.read()).decode()
        return int(response.split()[1]), response.partition("\r\n\r\n")[2]

    async def read(self, name: str, token: str = ADMIN.text) -> tuple[int, str]:
        query = f"dataId={name}&group=DEFAULT_GROUP&accessToken={token}"
        return await self.ask("nacos", f"GET /nacos/v1/cs/configs?{query}")

    async def listen(self, within_s: float) -> int:
        md5 = hashlib.md5(ITEMS["short-0"].encode()).hexdigest()
        form = f"Listening-Configs=short-0%02DEFAULT_GROUP%02{md5}%01"
        return (await self.ask("nacos", "POST /nacos/v1/cs/configs/listener", form, within_s))[0]

    async def session(self, known: tuple[int, bytes], within_s: float) -> tuple[int, bytes]:
        """Open or resume a ZooKeeper session, and return it once the node closes the connection."""
        reader, writer = await asyncio.open_connection("n1", PORTS["zookeeper"])
        with closing(writer):
            writer.write(
                wire.buffer(struct.pack(">iqiq", 0, 0, 40_000, known[0]) + wire.buffer(known[1]))
            )
            size = int.from_bytes(await reader.readexactly(4))
            accepted = wire.RecordReader(await reader.readexactly(size))
            assert (accepted.int32(), accepted.int32()) == (0, 40_000)
            await asyncio.wait_for(reader.read(), within_s)
        return accepted.int64(), accepted.buffer()

    def fill_disk(self, *, is_full: bool = True) -> None:
        for disk in self.world.machine("n1").disks.values():
            for file in disk._all_files():
                file.reserved = 0
            disk.capacity_bytes = disk.used_bytes if is_full else UNLIMITED

    def cut_off(self) -> None:
        self.world.network.partition(["n1"], ["n2", "n3"])

    def drop_large_packets(self) -> None:
        for other in ("n2", "n3"):
            self.world.network.drop_large("n1", other, 1400)
            self.world.network.drop_large(other, "n1", 1400)


def play(body: Callable[[Site], Awaitable[None]]) -> None:
    async def client(runtime: SimRuntime) -> None:
        async with ssgovern.connect(
            ADDRESSES, runtime=runtime, timeout=30, token=ADMIN.text
        ) as site.registry:
            await until_status(site.registry, is_whole(3))
            for name, content in ITEMS.items():
                await site.registry.configuration.publish(name, content, secret="secret" in name)
            await site.registry.register("orders", host="h", port=8123)
            await asyncio.sleep(2)
            await body(site)
            done.append(True)

    done: list[bool] = []
    with few_shards(16), World(1) as world:
        site = Site(world)
        for process in (*site.nodes, world.process("client", client)):
            process.start()
        while not (done or world.errors) and world.now < 300:
            world.run(world.now + 0.25)
            while site.actions:
                site.actions.pop(0)()
        assert not world.errors
        assert done


@pytest.mark.parametrize("fault", [Site.cut_off, Site.drop_large_packets, Site.fill_disk])
def test_clients_are_sent_away_once(fault: Callable[[Site], None]) -> None:
    """Regression: a cut-off node kept the clients that only read, on old data."""

    async def body(site: Site) -> None:
        async with asyncio.TaskGroup() as tasks:
            polled = tasks.create_task(site.listen(LEAVES_WITHIN_S))
            session = tasks.create_task(site.session((0, b""), LEAVES_WITHIN_S))
            fault(site)
            for number in range(6):
                tasks.create_task(site.registry.configuration.publish(f"new-{number}", "y" * 3000))
        assert polled.result() == 503
        if fault is not Site.fill_disk:
            with pytest.raises(TimeoutError):
                await site.session(session.result(), 10)
        # Regression: Eureka's client retries at the same node, and Spring's library repeats a 503
        # after 1 s. Both counted as the client's return, so it stayed.
        for status in (500, 500, 500, 200):
            assert (await site.ask("eureka", "GET /eureka/apps/delta"))[0] == status
            await asyncio.sleep(1.1)
        query = "GET /v1/health/service/orders?index=1&wait=1ms"
        assert [(await site.ask("consul", query))[0] for _ in range(3)] == [500, 200, 200]
        # Regression: a Nacos client that had chosen this node again stayed for a minute.
        assert await site.listen(15) == 503

    play(body)


def test_the_last_node_serves_its_own_copy() -> None:
    """Regression: it refused long and secret items, and let the list of services wait."""

    async def body(site: Site) -> None:
        site.actions += [node.kill for node in site.nodes[1:]]
        await asyncio.sleep(8)
        for name, content in ITEMS.items():
            assert await site.read(name) == (200, content)
        assert (await site.read("absent"))[0] == 404
        assert (await site.read("secret-0", token=""))[0] == 403
        for port, line, expected in (
            ("nacos", "GET /nacos/v1/ns/instance/list?serviceName=orders", "8123"),
            ("nacos", "GET /nacos/v1/ns/service/list?pageNo=1&pageSize=9", "orders"),
            ("eureka", "GET /eureka/apps", "8123"),
            ("consul", "GET /v1/health/service/orders", "8123"),
            ("consul", "GET /v1/kv/long-0?stale&raw", ITEMS["long-0"]),
            ("consul", "GET /v1/kv/short-0", "cut off"),
            ("consul", "GET /v1/kv/?recurse", "cut off"),
        ):
            assert expected in (await site.ask(port, line))[1], line
        await asyncio.sleep(40)
        status, text = await site.read("secret-0")
        assert (status, "config.secrets_unfit_s" in text) == (503, True)
        assert (await site.read("long-0"))[0] == 200

        site.actions += [node.start for node in site.nodes[1:]]
        await site.registry.configuration.publish("secret-0", "new")
        await site.registry.register("orders", host="h", port=8456)
        await asyncio.sleep(10)
        assert await site.read("secret-0") == (200, "new")
        assert "8456" in (await site.ask("eureka", "GET /eureka/apps"))[1]

    play(body)


def test_a_port_opens_only_when_it_can_answer() -> None:
    """Regression: after a restart of all nodes, the first reads were held for seconds."""

    async def body(site: Site) -> None:
        site.actions += [*(node.kill for node in site.nodes), *(node.start for node in site.nodes)]
        await asyncio.sleep(0.3)
        unread = dict(ITEMS)
        while unread:
            name = next(iter(unread))
            try:
                assert await site.read(name) == (200, unread.pop(name))
            except ConnectionRefusedError:
                await asyncio.sleep(0.02)

    play(body)


def test_a_full_node_gives_up_its_roles_until_it_has_space() -> None:
    """Regression: the first write to each shard took longer than a Nacos client waits."""

    async def body(site: Site) -> None:
        site.fill_disk()
        for number in range(40):
            await site.registry.configuration.publish(f"new-{number}", "y", timeout=3)
            await asyncio.sleep(0.5)
        # By now, the cluster no longer counts on its copies.
        await asyncio.sleep(50)
        assert [node.live for node in (await site.registry.cluster_status()).nodes] == [0, 1, 1]
        site.fill_disk(is_full=False)
        await until_status(site.registry, is_whole(3))

    play(body)
