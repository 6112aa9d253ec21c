"""The secret of a cluster of real processes is changed while clients write and read."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Callable
from pathlib import Path
from typing import Any

import httpx
import pytest
from support.clusters import Cluster, Load, has_rejoined, is_whole, until_status
from support.forked import run_forked
from support.ports import free_port

import ssgovern
from ssgovern.runtime.tasks import cancelled
from ssgovern.sdk.client.admin.access import AccessAdministration
from ssgovern.sdk.client.values import ClusterStatus
from ssgovern.server.service.access import new_token

OLD, NEW = "what-all-nodes-share-at-first", "what-all-nodes-share-later-on"
SECONDS_MAX = 30.0


class Rotated(Cluster):
    """A cluster with access control, HTTP ports and one secret file per node."""

    def __init__(self, root: Path) -> None:
        token = new_token(lambda count: b"t" * count)
        self.token = token.text
        hashed = f"{token.id}:{token.hash.hex()}"
        super().__init__(root, 3, 0, "--access-admin-token-hash", hashed)
        self.files = {number: root / f"secret-{number}" for number in self.nodes}
        self.http = {number: free_port() for number in self.nodes}
        for number, node in self.nodes.items():
            self.files[number].write_text(OLD + "\n")
            node.arguments += (
                *("--cluster-secret-file", str(self.files[number])),
                *("--http-port", str(self.http[number])),
            )

    async def rotate(self) -> dict[str, Any]:
        """Return the JSON output of `cluster secret --rotate`."""
        options = ["--json", "--server", ",".join(self.addresses), "--token", self.token]
        done = await asyncio.to_thread(run_forked, "cluster", "secret", "--rotate", *options)
        assert done.returncode == 0, done.stderr
        return dict(json.loads(done.stdout))

    async def until_accepted(self, registry: ssgovern.Registry, number: int, count: int) -> None:
        """Wait until a node has reloaded its file and accepts this many secrets."""
        async with asyncio.timeout(SECONDS_MAX):
            while True:
                found = await AccessAdministration(registry).secrets()
                if number in found and len(found[number].marks) == count:
                    return
                await asyncio.sleep(0.1)

    async def ask_over_http(self, answers: list[int]) -> None:
        """Keep writing and reading through every node, which exercises their cluster clients."""
        headers = {"authorization": f"Bearer {self.token}"}
        async with httpx.AsyncClient(timeout=SECONDS_MAX, headers=headers) as client:
            while True:
                for port in self.http.values():
                    for service in range(6):
                        at = f"/api/v1/namespaces/http/services/default/s{service}/instances/a"
                        url = f"http://127.0.0.1:{port}{at}"
                        body = {"host": "10.0.0.1", "port": 1, "ephemeral": False}
                        answers.append((await client.put(url, json=body)).status_code)
                        fresh = await client.get(url, params={"fresh": "true"})
                        answers.append(fresh.status_code)
                    await asyncio.sleep(0.02)


def are_live(*numbers: int) -> Callable[[ClusterStatus], bool]:
    return lambda status: [node.node_id for node in status.nodes if node.live] == list(numbers)


@pytest.mark.timeout(300)
def test_the_secret_is_changed_under_load(tmp_path: Path) -> None:
    """Rotating the secret node by node causes no failed request and no election, and the old secret
    is rejected afterwards."""
    cluster = Rotated(tmp_path)
    cluster.start()

    async def program() -> None:
        async with cluster.connect(token=cluster.token) as registry:
            began = await until_status(registry, is_whole(3))
            assert (await cluster.rotate())["step"] == "begin"
            answers: list[int] = []
            over_http = asyncio.create_task(cluster.ask_over_http(answers))
            async with Load().on(registry, writers=4):
                for text, count, step in (
                    (f"{OLD}\n\n{NEW}\n", 2, "add"),
                    (f"{NEW}\n", 1, "remove"),
                ):
                    for number in cluster.nodes:
                        cluster.files[number].write_text(text)
                        await cluster.until_accepted(registry, number, count)
                        if number == 1:
                            said = await cluster.rotate()
                            assert (said["step"], said["todo"]) == (step, [2, 3])
                    said = await cluster.rotate()
                    assert said["step"] == {"add": "remove", "remove": "begin"}[step]
            await cancelled(over_http)
            assert len(answers) > 100
            assert {*answers} <= {200, 201}
            status = await until_status(registry, is_whole(3))
            assert status.term == began.term, "nobody gave a reason for an election"
            late = cluster.nodes[3]
            late.kill()
            cluster.files[3].write_text(OLD)
            before = len(late.said())
            late.start()
            async with asyncio.timeout(SECONDS_MAX):
                while "node 3 has another cluster secret than node" not in late.said()[before:]:
                    await asyncio.sleep(0.1)
            await until_status(registry, are_live(1, 2))
            late.kill()
            cluster.files[3].write_text(NEW)
            late.start()
            await until_status(registry, has_rejoined(3, status))

    try:
        asyncio.run(program())
    finally:
        cluster.kill()
