"""Secrets, approval and waits in clusters of real processes, whichever node is asked or killed."""

from __future__ import annotations

import asyncio
import signal
from pathlib import Path

import httpx
import pytest
from support.clusters import Cluster, is_whole, until_status
from support.forked import run_forked
from support.guarded_clusters import Guarded, init, play
from support.waiting import wait_until

from ssgovern.sdk.client.admin.access import AccessAdministration

HUSH = "the-password-of-the-database"
GROUP = "/api/v1/namespaces/prod/config/default"
NAMES = [f"db-{number}.txt" for number in range(6)]
"""Enough items that every node stores some."""


@pytest.mark.timeout(240)
def test_secrets_are_encrypted_on_all_disks(tmp_path: Path) -> None:
    """Secrets are encrypted on disk and readable by HTTP and SDK, even after a node is killed."""
    made = init("--cluster")
    keys = tmp_path / "keys"
    keys.write_text("0a" * 32)
    options = ("--access-admin-token-hash", made["admin_token_hash"])
    cluster = Guarded(tmp_path, 3, 0, *options, "--config-keys-file", str(keys))
    cluster.start()

    async def program() -> None:
        headers = {"authorization": f"Bearer {made['token']}"}
        async with (
            cluster.connect(token=made["token"], namespace="prod") as registry,
            httpx.AsyncClient(headers=headers, timeout=20.0) as client,
        ):
            await until_status(registry, is_whole(3))
            for number, port in cluster.http.items():
                for name in NAMES:
                    item = f"http://127.0.0.1:{port}{GROUP}/{name}"
                    # Only the first publish marks the item as secret.
                    secret = {"secret": True} if number == 1 else {}
                    body = {"content": f"{HUSH} {number}", **secret}
                    published = await client.put(item, json=body)
                    assert published.status_code in (200, 201), published.text
                    shown = await client.post(f"{item}/secret", json={})
                    assert shown.json()["content"] == f"{HUSH} {number}"
            followed = [await registry.config(name, str) for name in NAMES]
            cluster.nodes[1].kill(signal.SIGKILL)
            for name, config in zip(NAMES, followed, strict=True):
                assert config.value == f"{HUSH} 3"
                await registry.configuration.publish(name, f"{HUSH} 4")
                async with asyncio.timeout(20.0):
                    while config.value != f"{HUSH} 4":
                        await config.changed()

    play(cluster, program)
    files = [path for path in tmp_path.rglob("*") if path.is_file() and path != keys]
    assert len(files) > 10
    assert [path for path in files if HUSH.encode() in path.read_bytes()] == []


@pytest.mark.timeout(240)
def test_somebody_else_approves_at_another_node(tmp_path: Path) -> None:
    """Every node enforces approval, and a proposal survives the node that accepted it."""
    made = init("--cluster")
    cluster = Guarded(tmp_path, 3, 0, "--access-admin-token-hash", made["admin_token_hash"])
    cluster.start()

    async def program() -> None:
        async with cluster.connect(token=made["token"], namespace="prod") as registry:
            await until_status(registry, is_whole(3))
            access = AccessAdministration(registry)
            await access.create_token(roles=["admin"])
            await access.set_role("release", [("prod", "*", ["config-read", "config-approve"])])
            other = (await access.create_token(roles=["release"])).token
            proposed = []
            for name in NAMES:
                async with asyncio.timeout(20.0):
                    # The role reaches the other nodes slightly later.
                    text = "1"
                    while (version := await registry.configuration.publish(name, text)).version:
                        text += "1"
                proposed.append(version.proposal)
            cluster.nodes[1].kill(signal.SIGKILL)
            async with cluster.connect(token=other, namespace="prod") as approver:
                for name, number in zip(NAMES, proposed, strict=True):
                    assert (await approver.configuration.approve(name, number)).version

    play(cluster, program)


@pytest.mark.timeout(240)
def test_a_wait_says_that_it_misses_the_clients_of_a_dead_node(tmp_path: Path) -> None:
    """Regression: it reported only that no program follows the item."""
    cluster = Cluster(tmp_path, 3)

    async def formed() -> None:
        async with cluster.connect() as registry:
            await until_status(registry, is_whole(3))

    def warnings() -> str:
        words = f"config publish - --as a.txt --wait 5 --timeout 60 -s {cluster.addresses[0]}"
        return run_forked(*words.split(), typed="1").stderr

    cluster.start()
    try:
        asyncio.run(formed())
        cluster.nodes[3].kill(signal.SIGKILL)
        wait_until(lambda: "node 3 is down" in warnings(), warnings, 120)
    finally:
        cluster.kill()
