"""A rollout that the previous release has begun goes on while the nodes are upgraded."""

from __future__ import annotations

import asyncio
import json
import os
import shlex
import signal
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Any

import httpx
import pytest
from support.archives import PREVIOUS_SOURCE, extract
from support.clusters import Cluster, has_rejoined, is_whole, until_status
from support.ports import free_port
from support.telemetry import CollectorProcess

from ssgovern.capabilities.rollouts.ledger import item_of
from ssgovern.model import ServiceKey, shard_of
from ssgovern.model.topics import topic_of

pytestmark = [pytest.mark.slow, pytest.mark.long, pytest.mark.timeout(900)]

PROGRAMS = str(Path(__file__).with_name("rolled_programs.py"))
ITEM = item_of(ServiceKey("default", "default", "orders"))
SHARD = shard_of(*topic_of("config", ServiceKey("ssg-system", "default", ITEM)))
PLAN = "--to v2 --steps 25%,confirm,50% --step-time 20s --calls 20 --watch 10s --grace 1s"
OLD, NEW, WAIT_S = 1, 2, 300.0


class Upgrade:
    """Three nodes of the previous release, a collector, a service and its caller."""

    def __init__(self, stack: ExitStack, folder: Path) -> None:
        extract(PREVIOUS_SOURCE, folder)
        self.cluster, self._stack, self._folder = Cluster(folder, 3), stack, folder
        self._released = "env", f"PYTHONPATH={folder / 'src'}"
        self._ports = {number: free_port() for number in self.cluster.nodes}
        for number, node in self.cluster.nodes.items():
            node.arguments = (*node.arguments, "--http-port", str(self._ports[number]))
            node.launcher = self._released
        servers = ",".join(self.cluster.addresses)
        self._env = {**os.environ, "SS_GOVERN_SERVER": servers, "SS_GOVERN_TIMEOUT": "60"}
        del self._env["SS_GOVERN_REPORT"]
        stack.callback(self.cluster.kill)
        stack.callback(self._stop_services)
        self.cluster.start()
        collector = CollectorProcess(folder / "t", servers, log=folder / "collector.log")
        collector.start()
        stack.callback(collector.kill)
        self.scale = [sys.executable, PROGRAMS, "scale", str(folder)]
        wanted = {"ROLLOUT_SERVICE": "orders", "ROLLOUT_VERSION": "v1", "ROLLOUT_INSTANCES": "1"}
        subprocess.run(self.scale, env=self._env | wanted, check=True)

    def _stop_services(self) -> None:
        for path in self._folder.glob("*.pid"):
            with suppress(ProcessLookupError):
                os.kill(int(path.suffixes[-2][1:]), signal.SIGKILL)

    def spawn(self, *command: str) -> subprocess.Popen[bytes]:
        pipes: Any = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
        process = self._stack.enter_context(subprocess.Popen(command, env=self._env, **pipes))
        self._stack.callback(process.kill)
        return process

    def old_command(self, *arguments: str) -> subprocess.Popen[bytes]:
        return self.spawn(*self._released, sys.executable, "-m", "ssgovern.cli.main", *arguments)

    async def ask(self, node: int, path: str, **body: str) -> Any:
        """Return a node's answer, or an empty one while it cannot answer."""
        url = f"http://127.0.0.1:{self._ports[node]}/api/v1/{path}"
        with suppress(httpx.TransportError):
            async with httpx.AsyncClient(trust_env=False, timeout=60) as http:
                response = await (http.post(url, json=body) if body else http.get(url))
                assert response.is_success or not body, response.text
                return response.json() if response.is_success else {}
        return {}

    async def until(self, node: int, path: str, holds: Callable[[Any], object]) -> Any:
        async with asyncio.timeout(WAIT_S):
            while not ((answer := await self.ask(node, path)) and holds(answer)):
                await asyncio.sleep(0.3)
        return answer

    async def upgrade(self, admin: Any, number: int) -> None:
        before, node = await until_status(admin, is_whole(3)), self.cluster.nodes[number]
        await asyncio.to_thread(node.kill, signal.SIGTERM)
        node.launcher = ()
        node.start()
        await until_status(admin, has_rejoined(number, before), WAIT_S)


@pytest.fixture
def site(tmp_path: Path) -> Iterator[Upgrade]:
    with ExitStack() as stack:
        yield Upgrade(stack, tmp_path)


def test_a_running_rollout_survives_the_upgrade(site: Upgrade, tmp_path: Path) -> None:
    """Both versions drive it in turn and show it alike, and the old command follows it."""
    service = "namespaces/default/services/default/orders"
    rollout, commands = f"{service}/rollout", "namespaces/default/rollouts/default/commands"

    async def program() -> None:
        await site.until(OLD, service, lambda status: status["instances"])
        caller = site.spawn(sys.executable, PROGRAMS, "call", str(tmp_path), "orders")
        await site.until(
            OLD,
            "telemetry/services",
            lambda status: any(row["calls"] >= 40 for row in status["services"]),
        )
        options = *PLAN.split(), "--json", "--exec", shlex.join(site.scale)
        job = site.old_command("rollout", "start", "orders", *options)
        await site.until(OLD, rollout, lambda status: status["state"] == "judging")
        await site.ask(OLD, commands, service="orders", command="hold")

        async with site.cluster.connect() as admin:

            async def drive_on(node: int) -> None:
                async with asyncio.timeout(WAIT_S):
                    while (await admin.cluster_status(shards=True)).shards[SHARD].primary != node:
                        await admin.cluster_transfer(SHARD, node)
                        await until_status(admin, is_whole(3))

            for number in site.cluster.nodes.keys() - {OLD}:
                await site.upgrade(admin, number)
            await drive_on(NEW)
            await site.ask(NEW, commands, service="orders", command="promote")
            await site.until(NEW, rollout, lambda status: status["state"] == "held")
            # The counts grow every ten seconds, so two answers can be of different records.
            # The old version also shows the internal fields that the changelog lists as removed.
            async with asyncio.timeout(60):
                while not (
                    (shown := await site.ask(NEW, rollout))
                    and shown.items() <= (await site.ask(OLD, rollout)).items()
                ):
                    await asyncio.sleep(0.3)

            await drive_on(OLD)
            await site.ask(NEW, commands, service="orders", command="promote")
            await site.until(OLD, rollout, lambda status: status["percent"] == 50)
            await site.upgrade(admin, OLD)

        printed, _ = await asyncio.to_thread(job.communicate, timeout=WAIT_S)
        ended = json.loads(printed)
        assert (job.returncode, ended["state"], ended["strikes"]) == (0, "done", 0)
        assert [event["percent"] for event in ended["events"] if event["state"] == "shifting"] == [
            25,
            50,
            100,
        ]
        outcomes, _ = await asyncio.to_thread(caller.communicate, timeout=60)
        assert json.loads(outcomes)["orders"].keys() == {"200"}

    asyncio.run(program())
