"""Consul clients of a cluster of three real processes, one of which is killed."""

from __future__ import annotations

import asyncio
import itertools
from pathlib import Path
from typing import Any

import httpx
import pytest
from support.clusters import Cluster, is_whole, until_status
from support.ports import free_port

from ssgovern.model import ServiceKey, shard_of
from ssgovern.model.topics import topic_of


class Ports:
    """Sends each request to the next node, and repeats it until one answers."""

    def __init__(self, http: httpx.AsyncClient, ports: list[int]) -> None:
        self._http = http
        self._ports = itertools.cycle(ports)

    async def ask(self, method: str, path: str, **options: Any) -> httpx.Response:
        while True:
            url = f"http://127.0.0.1:{next(self._ports)}/v1/{path}"
            try:
                response = await self._http.request(method, url, **options)
            except httpx.TransportError:
                await asyncio.sleep(0.01)
                continue
            if response.status_code != 500:
                return response
            assert "internal error" not in response.text
            assert "invalid session" not in response.text
            await asyncio.sleep(0.05)

    async def session(self, **fields: str) -> Any:
        return (await self.ask("PUT", "session/create", json=fields)).json()["ID"]


class Contest:
    """Contenders for one lock, which record how many of them hold it."""

    def __init__(self, ports: Ports) -> None:
        self._ports = ports
        self.holders: list[str] = []
        self.acquired = 0
        self.is_over = False

    async def contend(self) -> None:
        ports = self._ports
        session = await ports.session(TTL="10m")
        while not self.is_over:
            if not (await ports.ask("PUT", f"kv/lock?acquire={session}", content=b"same")).json():
                response = await ports.ask("GET", "kv/lock")
                index = response.headers["x-consul-index"]
                if "Session" in response.text:
                    await ports.ask("GET", f"kv/lock?index={index}&wait=1s")
                continue
            self.holders.append(session)
            self.acquired += 1
            [entry] = (await ports.ask("GET", "kv/lock")).json()
            assert (self.holders, entry["Session"]) == ([session], session)
            if self.acquired % 4 == 0:
                fence = {"Verb": "check-session", "Key": "lock", "Session": session}
                sent = [{"KV": fence}, {"KV": {"Verb": "set", "Key": "n", "Flags": self.acquired}}]
                assert (await ports.ask("PUT", "txn", json=sent)).status_code == 200
            self.holders.clear()
            await ports.ask("PUT", f"kv/lock?release={session}", content=b"same")

    async def more(self, count: int) -> None:
        wanted = self.acquired + count
        while self.acquired < wanted:
            await asyncio.sleep(0.01)


async def follow_index(ports: Ports, path: str, contest: Contest) -> None:
    index = 0
    while not contest.is_over:
        response = await ports.ask("GET", f"{path}?index={index}&wait=100ms")
        assert int(response.headers["x-consul-index"]) >= index, path
        index = int(response.headers["x-consul-index"])


async def destroy_and_read(ports: Ports, key: str) -> None:
    """A session that one node has destroyed holds no lock at the next node."""
    for _ in range(8):
        session = await ports.session(LockDelay="0s")
        assert (await ports.ask("PUT", f"kv/{key}?acquire={session}")).json()
        await ports.ask("PUT", f"session/destroy/{session}")
        assert "Session" not in (await ports.ask("GET", f"kv/{key}")).text


async def register_and_deregister(ports: Ports, name: str) -> None:
    """The next node can deregister a service, and its consistent reads show every change."""

    async def listings() -> tuple[bool, bool]:
        one = await ports.ask("GET", f"health/service/{name}?consistent")
        return bool(one.json()), name in (
            await ports.ask("GET", "catalog/services?consistent")
        ).json()

    for number in range(8):
        node = {"Node": f"{name}{number}", "Address": "127.0.0.2"}
        await ports.ask("PUT", "catalog/register", json=node | {"Service": {"Service": name}})
        assert number % 2 or await listings() == (True, True)
        await ports.ask("PUT", "catalog/deregister", json=node | {"ServiceID": name})
        assert await listings() == (False, False)


@pytest.mark.timeout(180)
def test_one_holder_across_nodes_and_a_failover(tmp_path: Path) -> None:
    """A lock never has two holders and no index falls, while the lock's primary is killed."""
    cluster = Cluster(tmp_path, 3, 0, "--consul-session-ttl-ms-min", "1000")
    numbers = [free_port() for _ in cluster.nodes]
    for node, port in zip(cluster.nodes.values(), numbers, strict=True):
        node.arguments = (*node.arguments, "--consul-port", str(port))
    cluster.start()

    async def program(ports: Ports, primary: int) -> None:
        service = {"Name": "web", "Port": 80, "Check": {"TTL": "10m"}}
        await ports.ask("PUT", "agent/service/register", json=service)
        async with asyncio.TaskGroup() as tasks:
            for name in "abcd":
                tasks.create_task(destroy_and_read(ports, name))
                tasks.create_task(register_and_deregister(ports, name))
        while list((await ports.ask("GET", "catalog/services")).json()) != ["web"]:
            await asyncio.sleep(0.05)
        contest = Contest(ports)
        async with asyncio.TaskGroup() as tasks:
            for _ in range(4):
                tasks.create_task(contest.contend())
            for path in ("health/service/web", "catalog/services", "kv/lock"):
                tasks.create_task(follow_index(ports, path, contest))
            await contest.more(20)
            cluster.nodes[primary].kill()
            await contest.more(20)
            contest.is_over = True
        [entry] = (await ports.ask("GET", "kv/lock")).json()
        assert entry["LockIndex"] == contest.acquired

        assert (await ports.ask("PUT", "agent/check/pass/service:web")).status_code == 200
        while not (await ports.ask("GET", "health/service/web?passing")).json():
            await asyncio.sleep(0.05)
        silent, patient = await ports.session(TTL="2s", LockDelay="1s"), await ports.session()
        assert (await ports.ask("PUT", f"kv/lock?acquire={silent}")).json()
        while not (await ports.ask("PUT", f"kv/lock?acquire={patient}")).json():
            await asyncio.sleep(0.1)
        assert (await ports.ask("PUT", f"session/renew/{silent}")).status_code == 404

    async def read_alone(http: httpx.AsyncClient, primary: int) -> None:
        """The last node answers from its copy, but not if the read must be consistent."""
        other, last = (node_id for node_id in cluster.nodes if node_id != primary)
        cluster.nodes[other].kill()
        url = f"http://127.0.0.1:{numbers[list(cluster.nodes).index(last)]}/v1"
        for path in ("health/service/web", "catalog/services"):
            while (await http.get(f"{url}/{path}?consistent")).status_code != 500:
                await asyncio.sleep(0.1)
            assert "web" in (await http.get(f"{url}/{path}")).text

    async def main() -> None:
        async with cluster.connect() as registry:
            await until_status(registry, is_whole(3))
            status = await registry.cluster_status(shards=True)
        shard = shard_of(*topic_of("config", ServiceKey("default", "default", "lock")))
        async with httpx.AsyncClient(trust_env=False, verify=False, timeout=60.0) as http:
            await program(Ports(http, numbers), status.shards[shard].primary)
            await read_alone(http, status.shards[shard].primary)

    try:
        asyncio.run(main())
    finally:
        cluster.kill()
