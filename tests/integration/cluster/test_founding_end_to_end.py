"""A cluster that is not founded yet says what it waits for."""

from __future__ import annotations

import asyncio
from pathlib import Path

from support.clusters import Cluster, until_status

from ssgovern.health.placement import health_of


def test_the_candidates_that_are_missing_are_named(tmp_path: Path) -> None:
    """A candidate waiting to found a cluster names the missing candidates to its clients."""
    cluster = Cluster(tmp_path, 3)
    node = cluster.nodes[1]
    node.start()

    async def body() -> str:
        async with cluster.connect() as registry:
            found = await until_status(registry, lambda status: bool(status.awaited))
        return health_of(found).sentence

    try:
        said = asyncio.run(body())
    finally:
        cluster.kill()
    others = [f"{n} ({cluster.nodes[n].address})" for n in (2, 3)]
    assert said == f"not founded yet, candidates {', '.join(others)} missing"
