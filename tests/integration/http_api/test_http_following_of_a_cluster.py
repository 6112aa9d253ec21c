"""Watching many services of a real cluster over HTTP, in the documented way."""

from __future__ import annotations

import asyncio
import json
import signal
from pathlib import Path
from typing import Any

import httpx
import pytest
from support.clusters import Cluster, is_whole, until_status
from support.ports import free_port

SECONDS_MAX = 60.0
PREFIX = "pay-"


class Reader:
    """A client that knows nothing but the events and the last id."""

    def __init__(self, ports: dict[int, int]) -> None:
        self.ports = ports
        self.services: dict[str, dict[str, float]] = {}
        self._shards: dict[str, int] = {}
        self._last_id = ""
        self.seen: list[str] = []
        self.connections = 0

    async def run(self) -> None:
        """Read the stream, switching to the next node when one fails."""
        while True:
            for port in list(self.ports.values()):
                try:
                    await self._read(port)
                except httpx.HTTPError:
                    await asyncio.sleep(0.1)

    async def _read(self, port: int) -> None:
        url = f"http://127.0.0.1:{port}/api/v1/namespaces/test/changes?prefix={PREFIX}"
        headers = {"accept": "text/event-stream", "last-event-id": self._last_id}
        async with (
            httpx.AsyncClient(timeout=15.0) as http,
            http.stream("GET", url, headers=headers) as answer,
        ):
            if answer.status_code != 200:
                return
            self.connections += 1
            event: dict[str, str] = {}
            async for line in answer.aiter_lines():
                if line:
                    name, _, value = line.partition(": ")
                    event[name] = value
                    continue
                if "data" in event:
                    self._take(event["event"], json.loads(event["data"]))
                self._last_id = event.get("id", self._last_id)
                event = {}

    def _take(self, name: str, told: dict[str, Any]) -> None:
        self.seen.append(name)
        if name == "reset":
            gone = [
                service_name
                for service_name, shard in self._shards.items()
                if shard in told["shards"]
            ]
            for service in gone:
                self.services.pop(service, None)
        elif name in ("snapshot", "delta"):
            service = told["service"]
            self._shards[service] = told["shard"]
            known = self.services.setdefault(service, {})
            if name == "snapshot" and told["part"] == 1:
                known.clear()
            for instance in told.get("instances", told.get("upserted", ())):
                known[instance["id"]] = instance["weight"]
            for gone_id in told.get("removed", ()):
                known.pop(gone_id, None)

    @property
    def present(self) -> dict[str, dict[str, float]]:
        return {service: known for service, known in self.services.items() if known}


@pytest.mark.timeout(180)
def test_a_stream_reader_converges_despite_failures(tmp_path: Path) -> None:
    """A stream reader converges without a reset, despite service churn and a killed node, even if
    each node stores only some shards."""
    cluster = Cluster(tmp_path, 3, 2, "--cluster-copies", "2")
    ports = {number: free_port() for number in cluster.nodes}
    for number, process in cluster.nodes.items():
        process.arguments = (*process.arguments, "--http-port", str(ports[number]))
    cluster.start()

    async def program() -> None:
        async with cluster.connect() as registry:
            await until_status(registry, is_whole(5))
            reader = Reader({4: ports[4], 5: ports[5]})
            truth: dict[str, dict[str, float]] = {}

            async def put(number: int, weight: float) -> None:
                service, name = f"{PREFIX}{number % 24}", f"i{number % 5}"
                await registry.register(
                    service, host="h", port=1, instance_id=name, weight=weight, ephemeral=False
                )
                truth.setdefault(service, {})[name] = weight

            async def drop(number: int) -> None:
                service, name = f"{PREFIX}{number % 24}", f"i{number % 5}"
                await registry.deregister(service, name, any_owner=True)
                truth.get(service, {}).pop(name, None)

            async def converged() -> None:
                async with asyncio.timeout(SECONDS_MAX):
                    while reader.present != {name: known for name, known in truth.items() if known}:
                        await asyncio.sleep(0.05)

            for number in range(60):
                await put(number, 1.0)
            following = asyncio.ensure_future(reader.run())
            await converged()
            for number in range(0, 60, 3):
                await drop(number)
            await converged()
            reader.seen.clear()
            cluster.nodes[4].kill(signal.SIGKILL)
            for number in range(60):
                await (put(number, 2.0) if number % 2 else drop(number))
            await converged()
            assert reader.connections >= 2
            assert "reset" not in reader.seen
            following.cancel()

    try:
        asyncio.run(program())
    finally:
        cluster.kill()
