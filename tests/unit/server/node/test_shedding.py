"""When a node redirects its subscribers to other nodes."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator

import pytest

from ssgovern import limits
from ssgovern.errors import SsGovernError
from ssgovern.server.node.membership.degraded import watch_serving_status
from ssgovern.server.service.serving_status import ServingStatus
from ssgovern_sim.world.runtime import SimRuntime
from ssgovern_sim.world.world import World

CUT_OFF_S = limits.NODE_CUT_OFF_AFTER_MS / 1000.0


class Stage:
    """A node's lease state, and the errors sent to its subscribers."""

    def __init__(self, world: World) -> None:
        self.world = world
        self.lease_until_ms = 0.0
        self.refusal = ""
        self.demotion_reason = ""
        self.is_unreachable = False
        self.has_joined = True
        self.told: list[str] = []
        self._process = world.process("node", self._main)
        self._process.start()

    async def _main(self, runtime: SimRuntime) -> None:
        self.serving_status = ServingStatus(asyncio.get_running_loop().time)
        await watch_serving_status(
            self, self.serving_status, self._shed, has_joined=lambda: self.has_joined
        )

    def _shed(self, error: SsGovernError) -> int:
        self.told.append(error.message)
        return 1

    def lease(self, seconds: float) -> None:
        loop = self._process.loop
        assert loop is not None
        self.lease_until_ms = (loop.time() + seconds) * 1000.0

    def run(self, seconds: float) -> None:
        self.world.run(self.world.now + seconds)
        assert not self.world.errors


@pytest.fixture
def stage() -> Iterator[Stage]:
    with World(1) as world:
        yield Stage(world)


def test_an_isolated_node_sheds_subscribers_once(stage: Stage) -> None:
    """An isolated node sheds subscribers once per lost lease, so returning ones are served."""
    stage.run(0.1)
    stage.lease(1.0)
    stage.run(1.0 + CUT_OFF_S - 0.6)
    assert not stage.told
    stage.run(5.0)
    assert len(stage.told) == 1
    assert "cut off" in stage.told[0]
    stage.lease(1.0)
    stage.run(6.0 + CUT_OFF_S)
    assert len(stage.told) == 2


def test_a_slow_node_sheds_subscribers_once(stage: Stage) -> None:
    """A node that withdraws because it is slow sheds its subscribers once."""
    stage.lease(60.0)
    stage.run(1.0)
    stage.lease_until_ms, stage.demotion_reason = 0.0, "is slow"
    stage.run(5.0)
    assert stage.told == ["this node is slow: ask another"]


def test_a_joining_node_keeps_its_subscribers(stage: Stage) -> None:
    """A node that has not joined yet sheds no subscribers."""
    stage.has_joined = False
    stage.run(20.0)
    assert not stage.told


def test_a_rejected_node_sheds_subscribers_repeatedly(stage: Stage) -> None:
    """A node whose registration is rejected keeps shedding subscribers until it is accepted."""
    stage.refusal = "node id 2 left the cluster for good"
    stage.run(3.2)
    assert len(stage.told) == 6
    assert "left the cluster for good" in stage.told[0]
    stage.refusal = ""
    stage.lease(60.0)
    stage.run(10.0)
    assert len(stage.told) == 6
