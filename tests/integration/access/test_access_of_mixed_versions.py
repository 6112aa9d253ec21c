"""A cluster checks and audits every request while it is upgraded from 0.6.0, and afterwards."""

from __future__ import annotations

import asyncio
import signal
from pathlib import Path

import httpx
import pytest
from support.archives import extract
from support.clusters import has_rejoined, is_whole, until_open, until_status
from support.guarded_clusters import SECONDS_MAX, Guarded, id_of, init, play

from ssgovern.model import ServiceKey, shard_of
from ssgovern.model.topics import topic_of
from ssgovern.sdk.client.operating.access import AccessAdministration
from ssgovern.sdk.client.operating.audit import audit_page

pytestmark = [pytest.mark.slow, pytest.mark.long, pytest.mark.timeout(300)]

_OLD = 1


def test_each_pair_of_receiver_and_primary(tmp_path: Path) -> None:
    """No pair admits a caller without the right, and between new nodes there is only one entry."""
    extract(Path(__file__).parents[2] / "formats/7-0.6.0/source.tar.xz", tmp_path)
    made = init("--cluster")
    cluster = Guarded(tmp_path, 3, 0, "--access-admin-token-hash", made["admin_token_hash"])
    for each in cluster.nodes.values():
        each.launcher = ("env", f"PYTHONPATH={tmp_path / 'src'}")
    cluster.start()

    async def program() -> None:
        async with (
            cluster.connect(token=made["token"]) as admin,
            httpx.AsyncClient(timeout=SECONDS_MAX, trust_env=False) as http,
        ):
            for number in cluster.nodes.keys() - {_OLD}:
                before, process = await until_status(admin, is_whole(3)), cluster.nodes[number]
                await asyncio.to_thread(process.kill, signal.SIGTERM)
                process.launcher = ()
                process.start()
                await until_status(admin, has_rejoined(number, before))
            await until_status(
                admin, lambda it: is_whole(3)(it) and all(e.primaries for e in it.nodes)
            )
            access = AccessAdministration(admin)
            await access.create_token(roles=["admin"])
            reader = (await access.create_token(roles=["config-reader"])).token
            publisher = (await access.create_token(roles=["config-publisher"])).token

            async def send(method: str, node: int, name: str, token: str) -> int:
                path = f"/api/v1/namespaces/test/config/default/{name}"
                answer = await http.request(
                    method,
                    f"http://127.0.0.1:{cluster.http[node]}{path}",
                    json={"content": "a"} if method == "PUT" else None,
                    headers={"authorization": f"Bearer {token}"},
                )
                return answer.status_code

            for node in cluster.nodes:
                await until_open(cluster.http[node])
                while await send("GET", node, "absent", publisher) != 404:
                    await asyncio.sleep(0.05)
                shards = (await admin.cluster_status(shards=True)).shards
                keys = (ServiceKey("test", "default", f"{node}-{each}") for each in range(2_000))
                by_primary = {shards[shard_of(*topic_of("config", it))].primary: it for it in keys}
                for _, _, name in by_primary.values():
                    assert await send("PUT", node, name, reader) == 403
                    assert await send("PUT", node, name, publisher) == 201
                    deadline = asyncio.get_running_loop().time() + SECONDS_MAX
                    page = await audit_page(admin._session, limit=100, deadline=deadline)
                    found = [it for it in page.entries if it.target.endswith(f"/{name}")]
                    by_callers = [it for it in found if it.way == "http"]
                    assert [(it.who, it.outcome, it.operation) for it in by_callers] == [
                        (f"token {id_of(token)}", outcome, "" if node == _OLD else "config.publish")
                        for token, outcome in ((publisher, "ok"), (reader, "permission_denied"))
                    ]
                    assert all(_OLD in (node, it.node_id) for it in found if it not in by_callers)

    play(cluster, program)
