"""`ss-govern clients` with several nodes."""

from __future__ import annotations

import asyncio
import json
import signal
from pathlib import Path

import httpx
import pytest
from support.clusters import Cluster, is_whole, until_open, until_status
from support.forked import run_forked
from support.ports import free_port

pytestmark = pytest.mark.slow


def test_the_clients_of_all_nodes_are_joined(tmp_path: Path) -> None:
    """An application that uses every node is one row, and a lost node's clients leave the list."""
    cluster = Cluster(tmp_path, 3)
    ports = {number: free_port() for number in cluster.nodes}
    for number, node in cluster.nodes.items():
        node.arguments += ("--eureka-port", str(ports[number]))

    async def beat() -> None:
        async with cluster.connect() as registry, httpx.AsyncClient(trust_env=False) as http:
            await until_status(registry, is_whole(3))
            for number, port in ports.items():
                await until_open(port)
                for app in ("ALL", f"ONLY-{number}"):
                    await http.put(f"http://127.0.0.1:{port}/eureka/apps/{app}/1", timeout=60)

    cluster.start()
    try:
        asyncio.run(beat())
        done = run_forked("clients", "-s", cluster.nodes[1].address)
        rows = [line.split() for line in done.stdout.splitlines()[1:]]
        assert (done.returncode, [row[1] for row in rows]) == (
            0,
            ["all", "only-1", "only-2", "only-3"],
        )
        assert "no login, no TLS" in done.stdout
        cluster.nodes[3].kill(signal.SIGKILL)
        done = run_forked("clients", "ONLY", "--json", "-s", cluster.nodes[1].address)
        listed = json.loads(done.stdout)
        assert [client["application"] for client in listed["clients"]] == ["only-1", "only-2"]
        # Once the cluster knows that the node is dead, it has no clients that could be missing.
        assert done.returncode == len(listed["gaps"])
    finally:
        cluster.kill()
