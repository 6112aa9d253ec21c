"""A check registered by the command line, in a cluster of real processes that loses its primary."""

from __future__ import annotations

import asyncio
import sys
from pathlib import Path

import pytest
from support.clusters import Cluster, is_whole, until_status
from support.waiting import until

from ssgovern.model import shard_of

COMMAND = (sys.executable, "-m", "ssgovern.cli.main")


@pytest.mark.stage("smoke")
def test_a_new_primary_goes_on_probing(tmp_path: Path) -> None:
    """After `kill -9` of the primary, a failure of the application is still noticed and shown."""
    cluster = Cluster(tmp_path, 3)
    status = b"200"

    async def answer(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        if await reader.read(4096):
            writer.write(b"HTTP/1.1 %b X\r\n\r\n" % status)
        writer.close()

    async def start(*arguments: str) -> asyncio.subprocess.Process:
        server = ("--server", ",".join(cluster.addresses), "--namespace", "test")
        return await asyncio.create_subprocess_exec(
            *COMMAND, *arguments, *server, stdout=asyncio.subprocess.PIPE
        )

    async def program() -> None:
        nonlocal status
        async with (
            await asyncio.start_server(answer, "127.0.0.1", 0) as application,
            cluster.connect() as registry,
        ):
            await until_status(registry, is_whole(3))
            port = str(application.sockets[0].getsockname()[1])
            checks = ("--check-http", "/health", "--check-tcp", "--check-interval", "1")
            command = await start("register", "orders", "-p", port, *checks)
            try:
                async with registry.subscribe("orders") as orders:
                    await until(
                        lambda: any(instance.healthy for instance in orders.instances), 60.0
                    )
                    rows = (await registry.cluster_status(shards=True)).shards
                    cluster.nodes[rows[shard_of("test", "default", "orders")].primary].kill()
                    status = b"503"
                    await until(
                        lambda: any(not instance.healthy for instance in orders.instances), 60.0
                    )
                table, _ = await (await start("get", "orders")).communicate()
                assert b"http critical: HTTP 503; tcp passing" in table
            finally:
                command.kill()
                await command.communicate()

    cluster.start()
    try:
        asyncio.run(program())
    finally:
        cluster.kill()
