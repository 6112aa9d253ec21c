"""A shared limit of real processes, on a real cluster whose primary is killed."""

from __future__ import annotations

import asyncio
import time
from pathlib import Path

from shared_limits.real import real
from shared_limits.trace import Comparison
from support.clusters import Cluster


async def _through_a_kill(cluster: Cluster) -> Comparison:
    async with asyncio.timeout(200), real(cluster, 1000, [500, 1000, 1500]) as service:
        await asyncio.sleep(2.0)
        for instance in service.instances:
            instance.is_shared_again.clear()
        service.primary.kill()
        for instance in service.instances:
            await instance.is_shared_again.wait()
        await asyncio.sleep(1.0)
    return service.trace.compare(service.began, time.monotonic())


def test_three_processes_share_a_limit_through_a_failover(tmp_path: Path) -> None:
    """Together they admit about what one bucket would, and all find the new primary.

    The bounds allow for a loaded machine; the simulator checks narrower ones.
    """
    cluster = Cluster(tmp_path, 3)
    try:
        cluster.start()
        found = asyncio.run(_through_a_kill(cluster))
    finally:
        cluster.kill()
    assert 0.6 <= found.ratio <= 1.3, found
