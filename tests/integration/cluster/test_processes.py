"""`server --processes`: real nodes under the supervisor."""

from __future__ import annotations

import asyncio
import os
import re
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import AsyncExitStack
from multiprocessing.connection import Connection
from pathlib import Path

import psutil
import pytest
from support.clusters import has_rejoined, is_whole, until_status
from support.nacos_clients import nacos_port
from support.ports import free_port
from support.processes import NodeProcess
from support.waiting import until

import ssgovern
from benchmarks.peers.nacos import NacosConnection
from benchmarks.protocols.zookeeper_cases import ZooKeeperSession, provider_of
from ssgovern.cli.processes import child
from ssgovern.server.node.config.load import load_config

SERVICES = [f"service-{number}" for number in range(24)]


@pytest.fixture
def machine(tmp_path: Path) -> Iterator[NodeProcess]:
    # The processes use the following ports too.
    machine = NodeProcess(tmp_path / "machine", host="127.0.15.1", port=free_port(10))
    yield machine
    machine.kill(signal.SIGTERM)


def pids_of(machine: NodeProcess, number: int) -> list[int]:
    return [int(pid) for pid in re.findall(rf"\(process {number}\) pid=(\d+)", machine.said())]


def is_listening(machine: NodeProcess, number: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex((machine.host, machine.port + 2 * number)) == 0


async def check_all_there(registry: ssgovern.Registry) -> None:
    for service in SERVICES:
        assert [instance.port for instance in await registry.get(service)] == [8080]


def test_a_machine_grows_survives_kills_and_shrinks_without_losing_a_write(
    machine: NodeProcess, tmp_path: Path
) -> None:
    """A single node's data is spread over three processes, and stays whole through all of it."""

    async def run() -> None:
        machine.start()
        async with ssgovern.connect(machine.address, timeout=60) as registry:
            for service in SERVICES:
                await registry.register(service, host="127.0.0.1", port=8080, ephemeral=False)
        assert machine.kill(signal.SIGTERM) == 0

        machine.arguments = ("--processes", "3")
        machine.start()
        async with ssgovern.connect(machine.address, timeout=60) as registry:
            status = await until_status(registry, is_whole(3))
            assert [node.node_id for node in status.nodes] == [1, 10_001, 20_001]
            assert sum(node.holds for node in status.nodes) == status.shards_total
            assert status.node_id_next == 2
            for number in (1, 0):
                os.kill(pids_of(machine, number)[0], signal.SIGKILL)
            await check_all_there(registry)
            await until(lambda: len(pids_of(machine, 0)) == len(pids_of(machine, 1)) == 2)
            for node_id in (1, 10_001):
                await until_status(registry, has_rejoined(node_id, status))
            await registry.cluster_leave(20_001)
            await until((machine.data_dir / "process-2.left").exists, 120)

        # The nodes stop cleanly although their supervisor cannot ask them to.
        stopped = machine.said().count("stopped: all that was acknowledged is on disk")
        machine.kill()
        await until(lambda: machine.said().count("acknowledged is on disk") == stopped + 2, 60)
        await until(lambda: not is_listening(machine, 0) and not is_listening(machine, 1))

        # A process that was down when it was removed learns of that at its next start.
        (machine.data_dir / "process-2.left").rename(machine.data_dir / "process-2")
        machine.start()
        await until((machine.data_dir / "process-2.left").exists, 60)
        assert machine.kill(signal.SIGTERM) == 0

        machine.arguments = ("--processes", "2")
        machine.start()
        async with ssgovern.connect(machine.address, timeout=60) as registry:
            await check_all_there(registry)
        assert machine.kill(signal.SIGTERM) == 0

    asyncio.run(run())
    assert (machine.data_dir / "cluster.secret").stat().st_mode & 0o077 == 0
    command = ["backup", str(tmp_path / "all.ssgb"), "--data-dir", str(machine.data_dir)]
    done = subprocess.run(
        [sys.executable, "-m", "ssgovern.cli.main", *command],
        capture_output=True,
        text=True,
        check=True,
    )
    assert re.search(rf"^instances +{len(SERVICES)}$", done.stdout, re.MULTILINE)


def test_a_port_in_use_ends_the_start(machine: NodeProcess) -> None:
    """The supervisor stops the other nodes and names the one that failed, instead of retrying."""
    with socket.create_server((machine.host, machine.port + 2)):
        machine.arguments = ("--processes", "2")
        machine.start()
        assert machine.ended() == 2
    assert re.search(rf"node 10001 \(process 1\): .*{machine.port + 2}", machine.said())
    assert not is_listening(machine, 0)


def test_all_processes_share_the_ports_whose_clients_stay(
    machine: NodeProcess, tmp_path: Path
) -> None:
    """Both processes serve Nacos's gRPC and ZooKeeper, one has HTTP, and no other server starts."""
    nacos, zookeeper = nacos_port(), free_port()
    ports = f"--nacos-port={nacos}", f"--zookeeper-port={zookeeper}"
    machine.arguments = ("--processes", "2", *ports)

    def processes_at(port: int, status: str) -> list[int]:
        return [
            number
            for number in (0, 1)
            if any(
                (connection.laddr.port, connection.status) == (port, status)
                for pid in pids_of(machine, number)
                for connection in psutil.Process(pid).net_connections("tcp")
            )
        ]

    async def run() -> None:
        shared = nacos + 1000, zookeeper
        async with (
            ssgovern.connect(machine.address, timeout=60) as registry,
            AsyncExitStack() as stack,
        ):
            await until_status(registry, is_whole(2))
            await until(lambda: all(processes_at(port, "LISTEN") == [0, 1] for port in shared), 60)
            for number in range(30):
                connection = await NacosConnection.open(("127.0.0.1", nacos), b"naming")
                stack.callback(connection.close)
                await connection.register(b"orders", b"127.0.1.%d" % number)
                session = await ZooKeeperSession.open(zookeeper, number)
                stack.callback(session.abort)
                await session.ask(provider_of(0, number))
            assert len(await registry.get("orders")) == 30
            assert [processes_at(port, "ESTABLISHED") for port in shared] == [[0, 1], [0, 1]]
            assert processes_at(nacos, "LISTEN") == [0]

    machine.start()
    asyncio.run(run())
    for count in "12":
        second = NodeProcess(tmp_path / f"second-{count}", port=free_port(4))
        second.arguments = ("--processes", count, ports[1])
        second.start()
        try:
            assert second.ended() == 2
        finally:
            second.kill()
        assert f"cannot listen on 127.0.0.1:{zookeeper}" in second.said()


def test_a_node_waits_for_a_supervisor_that_reads_slowly(machine: NodeProcess) -> None:
    """Regression: the node crashed when its reports of progress had filled the socket."""
    machine.start()
    with ssgovern.blocking.connect(machine.address, timeout=60) as registry:
        for service in SERVICES:
            registry.register(service, host="127.0.0.1", port=8080, ephemeral=False)
    assert machine.kill(signal.SIGTERM) == 0
    flags = {"data_dir": str(machine.data_dir), "listen.port": str(free_port()), "http.port": "0"}
    ours, theirs = socket.socketpair()
    theirs.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 1)
    program = f"import {child.__name__} as it; it.run_with_descriptor()"
    argv = [sys.executable, "-c", program, str(theirs.fileno())]
    with (
        subprocess.Popen(argv, pass_fds=[theirs.fileno()]) as node,
        Connection(ours.detach()) as supervisor,
    ):
        theirs.close()
        supervisor.send((child.values_of(load_config(None, {}, flags)), ""))
        while b"NodeReady" not in supervisor.recv_bytes():
            time.sleep(0.005)
    assert node.returncode == 0
