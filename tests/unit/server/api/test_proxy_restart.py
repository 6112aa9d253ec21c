"""A load balancer that only some clients use closes its connections to a node."""

from __future__ import annotations

import asyncio
from pathlib import Path

import pytest
from support.nodes import Raw, Stage, for_real

BALANCER = "127.0.0.9"


@pytest.mark.parametrize(("machines", "is_held"), [(4, True), (1, False)])
def test_the_clients_of_a_closed_balancer_stay_listed(
    tmp_path: Path, machines: int, *, is_held: bool
) -> None:
    """Most clients bypass it. The programs of a single machine are taken to have exited."""

    async def body(stage: Stage) -> None:
        async def register(name: str, address: str, host: str) -> Raw:
            raw = await stage.connect(name, address)
            await raw.hello()
            await raw.register(name, host=host)
            return raw

        direct = [await register(f"direct-{n}", "", f"10.0.1.{n}") for n in range(8)]
        proxied = [await register(f"via-{n}", BALANCER, f"10.0.2.{n % machines}") for n in range(4)]
        for raw in proxied:
            raw.close()
        sessions = stage.node.registry.sessions
        while sessions.held < 4 and len(await direct[0].ids()) > 8:
            await asyncio.sleep(0.02)
        assert len(await direct[0].ids()) == (12 if is_held else 8)

    for_real(body, tmp_path, session={"ttl_ms": 60_000}, protection={"sessions_min": 4})
