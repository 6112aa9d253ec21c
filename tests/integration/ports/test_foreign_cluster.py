"""Eureka and DNS on real nodes, one of which is killed."""

from __future__ import annotations

import asyncio
from pathlib import Path

import dns.asyncquery
import dns.message
import httpx
import pytest
from support.clusters import Cluster, is_whole, until_open, until_status
from support.ports import free_port
from support.processes import NodeProcess

APPS = [f"app{number}" for number in range(12)]
LEASE = {"renewalIntervalInSecs": 1, "durationInSecs": 7}


def test_a_taken_port_names_the_flag_to_change(tmp_path: Path) -> None:
    """A node that cannot open a protocol's port ends, and says what to do."""
    port = str(free_port())
    node = NodeProcess(tmp_path / "node", "--eureka-port", port, "--dns-port", port)
    node.start()
    assert node.ended() != 0
    assert "name another address with --dns-host, --dns-port" in node.said()


@pytest.mark.stage("smoke")
def test_clients_move_to_another_node_and_lose_nothing(tmp_path: Path) -> None:
    """After kill -9, renewals at another node keep the living instances, and dead ones expire."""
    cluster = Cluster(tmp_path, 3)
    eureka, named = ({number: free_port() for number in cluster.nodes} for _ in range(2))
    for number, node in cluster.nodes.items():
        node.arguments += ("--eureka-port", str(eureka[number]), "--dns-port", str(named[number]))

    async def register(http: httpx.AsyncClient, app: str, name: str) -> None:
        instance = {"instanceId": name, "app": app, "hostName": "h", "ipAddr": "10.0.0.1"}
        instance |= {"dataCenterInfo": {"name": "MyOwn"}, "leaseInfo": LEASE}
        url = f"http://127.0.0.1:{eureka[1]}/eureka/apps/{app}"
        assert (await http.post(url, json={"instance": instance})).status_code == 204

    async def renew(http: httpx.AsyncClient, app: str) -> None:
        while True:
            await asyncio.sleep(0.5)
            response = await http.put(f"http://127.0.0.1:{eureka[2]}/eureka/apps/{app}/alive")
            assert response.status_code != 404, app

    async def delta(http: httpx.AsyncClient, number: int) -> tuple[int, str]:
        url = f"http://127.0.0.1:{eureka[number]}/eureka/apps/delta"
        found = (await http.get(url, headers={"accept": "application/json"})).json()["applications"]
        return int(found["versions__delta"]), found["apps__hashcode"]

    async def program() -> None:
        async with cluster.connect() as registry:
            await until_status(registry, is_whole(3))
        async with httpx.AsyncClient(trust_env=False, timeout=30) as http:
            for port in eureka.values():
                await until_open(port)
            for app in APPS:
                await register(http, app, "alive")
                await register(http, app, "dead")
            before, _ = await delta(http, 1)
            async with asyncio.TaskGroup() as tasks:
                renewing = [tasks.create_task(renew(http, app)) for app in APPS]
                cluster.nodes[1].kill()
                while (found := await delta(http, 3))[1] != f"UP_{len(APPS)}_":
                    await asyncio.sleep(0.2)
                assert found[0] > before
                for app in APPS:
                    query = dns.message.make_query(f"{app}.service.consul", "SRV")
                    response = await dns.asyncquery.udp(query, "127.0.0.1", 30, named[3])
                    assert len(response.answer[0]) == 1
                for task in renewing:
                    task.cancel()

    cluster.start()
    try:
        asyncio.run(asyncio.wait_for(program(), 120))
    finally:
        cluster.kill()
