"""ZooKeeper sessions on the ports of a simulated cluster that loses nodes."""

from __future__ import annotations

import asyncio
import random
import struct
from collections.abc import Callable
from contextlib import closing, suppress
from functools import partial

import pytest

from ssgovern.protocols.zookeeper import wire
from ssgovern.protocols.zookeeper.wire import Code, Op
from ssgovern.server.node.config.load import load_config
from ssgovern.server.node.node import Node
from ssgovern.server.node.process import serve_protocols
from ssgovern_sim.cluster.few_shards import few_shards
from ssgovern_sim.world.runtime import SimRuntime
from ssgovern_sim.world.world import World

NODES = (1, 2, 3)
FOLDERS = [f"/services/s{number}" for number in range(4)]
TIMEOUT_S = 30
DATA = wire.buffer(b'{"address": "h", "port": 80}')


async def run_node(number: int, runtime: SimRuntime) -> None:
    flags: dict[str, str | bool | None] = {
        "cluster.candidates": "1@n1:7420,2@n2:7420,3@n3:7420",
        "node.id": str(number),
        "node.name": f"n{number}",
        "data_dir": "data",
        "listen.host": "0.0.0.0",
        "listen.insecure": True,
        "http.port": "0",
        "zookeeper.host": "0.0.0.0",
        "zookeeper.port": "2181",
        "cluster.secret": "KqWm3-zR8vLp0-Xc7Tn2-Hd5Yb9",
        "storage.segment_bytes": str(1 << 20),
    }
    config = load_config(None, {}, flags)
    await Node(config, runtime, on_ready=lambda _: None, serve_protocols=serve_protocols).run()


class Client:
    """Registers in every folder and lists them, and tries the next node after a failure."""

    def __init__(self, name: str, node: int, timeout_s: int = TIMEOUT_S) -> None:
        self.name, self.node, self.timeout_s = name, node, timeout_s
        self.session = 0, b""
        self.expiries = 0
        self.retries = 0
        """How often it tries the same node again before the next, as kazoo may."""
        self.unwritten = list(FOLDERS)
        self.listed: dict[str, list[str]] = {}
        self.history: list[list[str]] = []

    async def run(self, _runtime: SimRuntime) -> None:
        while True:
            with suppress(OSError, asyncio.IncompleteReadError):
                async with asyncio.timeout(TIMEOUT_S / 3):
                    reader, writer = await asyncio.open_connection(f"n{self.node}", 2181)
                with closing(writer):
                    await self._converse(reader, writer)
            if self.retries:
                self.retries -= 1
                continue
            self.node = self.node % len(NODES) + 1
            await asyncio.sleep(1)

    async def _converse(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        async def exchange(frame: bytes) -> wire.RecordReader:
            writer.write(wire.buffer(frame))
            async with asyncio.timeout(TIMEOUT_S / 3):
                size = int.from_bytes(await reader.readexactly(4))
                return wire.RecordReader(await reader.readexactly(size))

        async def ask(op: Op, body: bytes) -> wire.RecordReader:
            answer = await exchange(struct.pack(">ii", 1, op) + body)
            answer.int32(), answer.int64()
            assert answer.int32() in (Code.OK, Code.NODE_EXISTS)
            return answer

        session_id, password = self.session
        hello = struct.pack(">iqiq", 0, 0, self.timeout_s * 1000, session_id)
        hello += wire.buffer(password)
        answer = await exchange(hello)
        _, timeout_ms, self.session = (
            answer.int32(),
            answer.int32(),
            (answer.int64(), answer.buffer()),
        )
        if not timeout_ms:
            self.expiries += 1
            self.unwritten = list(FOLDERS)
            return
        while self.unwritten:
            path = wire.text(f"{self.unwritten[-1]}/{self.name}")
            await ask(Op.CREATE, path + DATA + struct.pack(">ii", 0, 1))
            self.unwritten.pop()
        while True:
            for folder in FOLDERS:
                self.listed[folder] = (
                    await ask(Op.GET_CHILDREN, wire.text(folder) + b"\0")
                ).texts()
                self.history.append(self.listed[folder])
            await asyncio.sleep(1)


@pytest.mark.slow
@pytest.mark.parametrize("seed", [0])
def test_sessions_outlive_their_nodes_but_not_their_clients(seed: int) -> None:
    """A crash and a power cut expire no session and change no list; a dead client leaves."""
    with few_shards(16), World(seed) as world:
        nodes = {n: world.process(f"n{n}", partial(run_node, n)) for n in NODES}
        clients = [Client(f"c{n}", n) for n in NODES]
        programs = [world.process(member.name, member.run) for member in clients]

        def until(holds: Callable[[], bool], within_s: float) -> None:
            deadline = world.now + within_s
            while not holds():
                assert world.now < deadline, ([member.listed for member in clients], world.errors)
                world.run(world.now + 0.25)

        def all_list(names: list[str]) -> bool:
            wanted = dict.fromkeys(FOLDERS, names)
            return all(member.listed == wanted for member in clients if member.name in names)

        for process in (*nodes.values(), *programs):
            process.start()
        everybody = [member.name for member in clients]
        until(partial(all_list, everybody), 60.0)
        for client in clients:
            client.history.clear()
            client.expiries = 0
        rng = random.Random(seed)
        for power in (False, True):
            victim = rng.choice(clients).node
            nodes[victim].kill(power=power)
            world.run(world.now + TIMEOUT_S + 10.0)
            assert all(member.node != victim for member in clients)
            nodes[victim].start()
            world.run(world.now + 15.0)
        assert [member.expiries for member in clients] == [0, 0, 0]
        assert {tuple(names) for member in clients for names in member.history} == {
            tuple(everybody)
        }

        programs[0].kill(power=False)
        until(partial(all_list, everybody[1:]), 8.0)
        assert world.errors == []


@pytest.mark.slow
def test_a_node_that_is_cut_off_sends_its_clients_away_before_their_sessions_expire() -> None:
    """The clients still reach the node, so only the node can notice that they must move."""
    with few_shards(16), World(0) as world:
        clients = [Client(f"c{n}", NODES[0], timeout_s=10) for n in range(4)]
        for n in NODES:
            world.process(f"n{n}", partial(run_node, n)).start()
        world.run(world.now + 10.0)
        for client in clients:
            client.node = NODES[0]
            world.process(client.name, client.run).start()
        world.run(world.now + 5.0)
        assert [(member.node, member.unwritten) for member in clients] == [(NODES[0], [])] * 4
        for client in clients:
            client.history.clear()
        clients[0].retries = 1

        world.network.partition(["n1"], ["n2", "n3"])
        world.run(world.now + 25.0)
        assert [(member.node != NODES[0], member.expiries) for member in clients] == [(True, 0)] * 4
        assert {len(names) for member in clients for names in member.history} == {len(clients)}
        assert world.errors == []
