"""`doctor` found a fault in every cluster in which no node holds all shards."""

from __future__ import annotations

from functools import partial

import pytest
from support.clusters import is_whole, until_status
from support.simulated_nodes import ADDRESSES, run_node

import ssgovern
from ssgovern.capabilities.registry import doctor
from ssgovern.cli.doctor.visit import DoctorVisit
from ssgovern.server.health.findings import Finding
from ssgovern_sim.cluster.few_shards import few_shards
from ssgovern_sim.world.runtime import SimRuntime
from ssgovern_sim.world.world import World


@pytest.mark.slow
def test_instances_are_checked_in_all_shards() -> None:
    """Loopback instances are named, wherever their shards are."""
    findings: list[Finding] = []
    names = [f"s{number}" for number in range(8)]

    async def operator(runtime: SimRuntime) -> None:
        async with ssgovern.connect(ADDRESSES, runtime=runtime, timeout=60) as registry:
            await until_status(registry, is_whole(4))
            for name in names:
                await registry.register(name, host="127.0.0.1", port=1, ephemeral=False)
            visit = DoctorVisit([registry], await registry.cluster_status(), {}, runtime.wall_ms())
            findings.extend([finding async for finding in doctor.check(visit)])

    with few_shards(8), World(0) as world:
        joining = {
            "cluster.candidates": "",
            "cluster.join": "n1:7420",
            "listen.advertise": "n4:7420",
        }
        for number in (1, 2, 3, 4):
            settings = joining if number == 4 else {}
            world.process(f"n{number}", partial(run_node, number, settings)).start()
        world.process("operator", operator).start()
        assert world.run_until(lambda: bool(findings), 60.0), world.exits
    assert [finding.check for finding in findings] == ["loopback-instances"]
    assert findings[0].detail == ", ".join(f"default/{name}" for name in names)
