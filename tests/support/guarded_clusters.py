"""A cluster of real processes with access control."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Callable, Coroutine
from pathlib import Path

import httpx
import pytest

import ssgovern
from support.clusters import Cluster
from support.forked import run_forked
from support.ports import free_port

SECRET = "what-all-nodes-of-it-share"
SECONDS_MAX = 20.0
SERVICES = [f"orders-{number}" for number in range(8)]
"""Enough services that every node stores some."""


def init(*arguments: str) -> dict[str, str]:
    """Return what `ss-govern access init` prints."""
    done = run_forked("access", "init", "--json", *arguments)
    assert done.returncode == 0, done.stderr
    return dict(json.loads(done.stdout))


def id_of(token: str) -> str:
    return token.split("_")[1]


class Guarded(Cluster):
    """A cluster whose nodes have HTTP ports and a secret."""

    def __init__(self, root: Path, candidates: int, others: int = 0, *arguments: str) -> None:
        super().__init__(root, candidates, others, "--cluster-secret", SECRET, *arguments)
        self.http = {number: free_port() for number in self.nodes}
        for number, node in self.nodes.items():
            node.arguments += ("--http-port", str(self.http[number]))

    def instance(self, number: int, service: str, namespace: str = "prod") -> str:
        """Return the URL of an instance on a node."""
        path = f"/api/v1/namespaces/{namespace}/services/default/{service}/instances/a"
        return f"http://127.0.0.1:{self.http[number]}{path}"

    async def status(self, number: int, token: str, **where: str) -> int:
        """Register over HTTP through a node; return the response status."""
        headers = {"authorization": f"Bearer {token}"} if token else {}
        target = self.instance(number, where.pop("service", SERVICES[0]), **where)
        async with httpx.AsyncClient(timeout=SECONDS_MAX) as client:
            body = {"host": "10.0.0.1", "port": 1}
            return (await client.put(target, headers=headers, json=body)).status_code

    async def until_refused(self, number: int, token: str) -> None:
        """Wait until both ports of a node reject a token."""
        async with asyncio.timeout(SECONDS_MAX):
            while await self.status(number, token) != 401:
                await asyncio.sleep(0.05)
        await self.is_refused(number, token)

    async def is_refused(self, number: int, token: str) -> None:
        address = self.nodes[number].address
        async with ssgovern.connect(address, token=token or None, timeout=10.0) as registry:
            with pytest.raises(ssgovern.UnauthenticatedError):
                await registry.get("orders")
        assert await self.status(number, token) == 401


def play(cluster: Cluster, program: Callable[[], Coroutine[object, object, None]]) -> None:
    try:
        asyncio.run(program())
    finally:
        cluster.kill()
