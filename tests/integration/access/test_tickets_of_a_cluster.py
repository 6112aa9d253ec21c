"""Log-in tickets in a cluster of real processes."""

from __future__ import annotations

import asyncio
import signal
from pathlib import Path

import httpx
from support.clusters import Cluster, is_whole, until_status
from support.foreign import ADMIN, GUARDED
from support.nacos_clients import nacos_port
from support.waiting import wait_until

from ssgovern.sdk.client.admin.access import AccessAdministration


def test_every_node_accepts_a_ticket_also_after_a_restart(tmp_path: Path) -> None:
    """A ticket of one node is valid at the other, and again at the first when it is back."""
    cluster = Cluster(
        tmp_path,
        1,
        1,
        *("--cluster-secret", "a-secret-of-this-cluster-0123"),
        *("--access-admin-token-hash", GUARDED["access.admin_token_hash"]),
    )
    ports = {number: nacos_port() for number in cluster.nodes}
    for number, node in cluster.nodes.items():
        node.arguments += ("--nacos-port", str(ports[number]))

    async def add_user() -> None:
        async with cluster.connect(token=ADMIN.text) as registry:
            await until_status(registry, is_whole(2))
            await AccessAdministration(registry).set_user(
                "ann", create=True, password="long enough", roles=["admin"]
            )

    def until_ok(number: int, method: str, path: str, **fields: str) -> httpx.Response:
        answers = []

        def is_ok() -> bool:
            url = f"http://127.0.0.1:{ports[number]}/nacos/v1/{path}"
            try:
                answers.append(http.request(method, url, params=fields))
            except httpx.TransportError:
                return False
            assert answers[-1].status_code != 403, answers[-1].text
            return answers[-1].is_success

        wait_until(is_ok, cluster.nodes[number].said)
        return answers[-1]

    cluster.start()
    try:
        asyncio.run(add_user())
        with httpx.Client(trust_env=False, timeout=60) as http:
            log_in = until_ok(1, "POST", "auth/login", username="ann", password="long enough")
            fields = {"serviceName": "orders", "accessToken": log_in.json()["accessToken"]}
            assert cluster.nodes[2].kill(signal.SIGTERM) == 0
            cluster.nodes[2].start()
            until_ok(2, "GET", "ns/instance/list", **fields)
            cluster.nodes[1].kill()
            cluster.nodes[1].start()
            until_ok(1, "GET", "ns/instance/list", **fields)
    finally:
        cluster.kill()
