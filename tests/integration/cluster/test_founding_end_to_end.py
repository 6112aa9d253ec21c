"""A cluster that is not founded yet says what it waits for."""

from __future__ import annotations

import asyncio
import shutil
from pathlib import Path

from support.clusters import Cluster, is_whole, until_status
from support.forked import run_forked

import ssgovern
from ssgovern.server.health.placement import health_of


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


def test_a_wiped_candidate_does_not_speak_for_the_cluster(tmp_path: Path) -> None:
    """Regression: `cluster status` said "not founded yet" while the other two nodes served."""
    cluster = Cluster(tmp_path, 3)
    wiped = cluster.nodes[2]

    async def wipe() -> None:
        async with cluster.connect() as registry:
            await until_status(registry, is_whole(3))
        wiped.kill()
        shutil.rmtree(wiped.data_dir)
        wiped.start()
        async with ssgovern.connect(wiped.address, timeout=60.0) as registry:
            await until_status(registry, lambda status: bool(status.awaited))

    cluster.start()
    try:
        asyncio.run(wipe())
        # The command begins at a random address.
        for _ in range(6):
            done = run_forked("cluster", "status", "-s", f"{wiped.address},{cluster.addresses[0]}")
            assert done.returncode == 0, done.stderr
            assert "not founded" not in done.stdout
    finally:
        cluster.kill()
