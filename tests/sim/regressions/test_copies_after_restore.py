"""After a restore, lookups failed for over 30 s, until the last shard had its second copy."""

from __future__ import annotations

from functools import partial

import pytest
from support.clusters import until_status
from support.simulated_nodes import ADDRESSES, run_node

import ssgovern
from ssgovern.core.registry.state import ShardState
from ssgovern.core.storage.backup import Backup, BackupWriter
from ssgovern.model import NodeId, ShardId
from ssgovern.server.components import make_part
from ssgovern.server.node.offline.backup import BestCopies, write_states
from ssgovern.server.node.offline.backup_access import AccessFound
from ssgovern.server.node.offline.restore import restore_backup
from ssgovern_sim.cluster.few_shards import few_shards
from ssgovern_sim.world.runtime import SimRuntime
from ssgovern_sim.world.world import World

SHARDS = 64


def ignore(*_: object) -> None:
    """Ignore progress reports."""


async def run_restored_node(runtime: SimRuntime) -> None:
    disk = runtime.open_disk("backups")
    copies = BestCopies(
        b"c" * 16, [ShardState(ShardId(n), make_part) for n in range(SHARDS)], 1, True, 1
    )
    await write_states(BackupWriter(disk, "b", b"b" * 16), copies, AccessFound(None), 1, ignore)
    await restore_backup(Backup(disk, "b"), runtime.open_disk, "data", NodeId(1), runtime, ignore)
    await run_node(1, {}, runtime)


@pytest.mark.slow
def test_a_copy_of_a_small_shard_waits_for_no_tick() -> None:
    """Eight rounds of copies take far less than eight ticks of 0.5 s in virtual time."""
    times_s: list[float] = []

    async def client(runtime: SimRuntime) -> None:
        async with ssgovern.connect(ADDRESSES, runtime=runtime, timeout=60) as registry:
            await until_status(registry, lambda status: len(status.nodes) == 3)
            times_s.append(world.now)
            for number in range(200):
                assert await registry.get(f"service-{number}") == ()
            times_s.append(world.now)

    with few_shards(SHARDS), World(0) as world:
        world.process("n1", run_restored_node).start()
        for number in (2, 3):
            world.process(f"n{number}", partial(run_node, number, {})).start()
        world.process("client", client).start()
        assert world.run_until(lambda: len(times_s) == 2, 20.0), world.exits
    assert times_s[1] - times_s[0] < 2.0
