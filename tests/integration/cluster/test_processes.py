"""`server --processes`: real nodes under the supervisor."""

from __future__ import annotations

import asyncio
import os
import re
import signal
import socket
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest
from support.clusters import is_whole, until_status
from support.processes import NodeProcess, free_port
from support.waiting import until

import ssgovern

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
        assert [each.port for each in await registry.get(service)] == [8080]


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
            await until_status(registry, is_whole(3))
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
