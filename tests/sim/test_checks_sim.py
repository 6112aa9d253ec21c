"""TTL checks of SDK clients in a simulated cluster whose nodes crash, pause and restart."""

from __future__ import annotations

import asyncio
import random
from contextlib import suppress
from functools import partial

import pytest

import ssgovern
from ssgovern.capabilities.checks import limits
from ssgovern.capabilities.checks.service import CheckService
from ssgovern.server.node.config.load import load_config
from ssgovern.server.node.node import Node
from ssgovern_sim.cluster.few_shards import few_shards
from ssgovern_sim.world.process import Process
from ssgovern_sim.world.runtime import SimRuntime
from ssgovern_sim.world.world import World

NODES = (1, 2, 3)
SEEDS = "n1:7420,n2:7420,n3:7420"
SERVICES = [f"s{number}" for number in range(9)]
TTL_S = 4.0
REPORT_EVERY_S = 2.0


class Story:
    """Three nodes, a client that reports the checks of its instances, and a subscriber."""

    def __init__(self, world: World) -> None:
        self.world = world
        self.reported = set(SERVICES)
        self.seen: ssgovern.PrefixSubscription | None = None
        self.harmed: list[str] = []
        self.nodes = [world.process(f"n{n}", partial(self._node, n)) for n in NODES]
        self.client = world.process("client", self._client)
        for process in (*self.nodes, self.client, world.process("caller", self._caller)):
            process.start()

    async def _node(self, number: int, runtime: SimRuntime) -> None:
        flags = {
            "cluster.candidates": "1@n1:7420,2@n2:7420,3@n3:7420",
            "cluster.secret": "KqWm3-zR8vLp0-Xc7Tn2-Hd5Yb9",
            "node.id": str(number),
            "node.name": f"n{number}",
            "data_dir": "data",
            "listen.host": "0.0.0.0",
            "listen.insecure": True,
            "http.port": "0",
            "storage.segment_bytes": str(1 << 20),
        }
        await Node(load_config(None, {}, flags), runtime).run()

    async def _client(self, runtime: SimRuntime) -> None:
        check = ssgovern.HealthCheck.ttl(TTL_S, state=ssgovern.CheckState.PASSING)

        async def keep(service: str) -> None:
            mine = await registry.register(service, port=1, checks=[check], timeout=60.0)
            await mine.update(weight=5.0)
            while True:
                if service in self.reported:
                    with suppress(ssgovern.SsGovernError):
                        await mine.report_check()
                await asyncio.sleep(REPORT_EVERY_S)

        async with (
            ssgovern.connect(SEEDS, runtime=runtime) as registry,
            asyncio.TaskGroup() as tasks,
        ):
            for service in SERVICES:
                tasks.create_task(keep(service))

    async def _caller(self, runtime: SimRuntime) -> None:
        async with (
            ssgovern.connect(SEEDS, runtime=runtime, timeout=60.0) as registry,
            registry.subscribe_prefix("s") as services,
        ):
            self.seen = services
            async for change in services:
                for instance in (*change.added, *change.changed):
                    if not instance.healthy and change.service in self.reported:
                        self.harmed.append(f"{change.service} at {self.world.now:.1f}")

    @property
    def healthy(self) -> dict[str, bool]:
        """For each service with an instance, whether the subscriber sees a passing check."""
        return {
            service: instance.healthy and bool(instance.checks)
            for service in SERVICES
            for instance in (() if self.seen is None else self.seen.instances(service))
        }

    def wait(self, seconds: float) -> None:
        self.world.run(self.world.now + seconds)

    def pause(self, process: Process, seconds: float) -> None:
        process.pause()
        self.wait(seconds)
        process.resume()

    def becomes(self, healthy: dict[str, bool], within_s: float) -> bool:
        wanted = dict.fromkeys(SERVICES, True) | healthy
        deadline = self.world.now + within_s
        while self.healthy != wanted and self.world.now < deadline:
            self.wait(0.25)
        return self.healthy == wanted


def violations(seed: int) -> list[str]:
    """Run the story; return the promises that were broken."""
    rng = random.Random(seed)
    with few_shards(16), World(seed) as world:
        story = Story(world)
        assert story.becomes({}, 60.0)
        paused, killed = rng.sample(story.nodes, 2)
        # Long enough to miss a report, and too short for a failover.
        story.pause(paused, TTL_S - 0.5)
        story.wait(8.0)
        silent = rng.sample(SERVICES, 5)
        story.reported -= set(silent)
        killed.kill(power=rng.random() < 0.5)
        if not story.becomes(
            dict.fromkeys(silent, False), 15.0 + limits.CHECK_FAILOVER_GRACE_MS / 1000
        ):
            return [*story.harmed, "a silent check stayed passing"]
        killed.start()
        story.reported.update(silent)
        assert story.becomes({}, 10.0)
        # The sessions expire, and the client registers its instances again.
        story.reported.clear()
        story.pause(story.client, 30.0)
        story.reported.update(SERVICES)
        assert story.becomes({}, 20.0)
        assert world.errors == []
        return story.harmed


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(2))
def test_reported_checks_survive_failovers_and_silent_ones_expire(seed: int) -> None:
    """A check reported in time never turns critical, and a silent one does."""
    assert violations(seed) == []


@pytest.mark.slow
def test_a_primary_that_ignores_inherited_checks_is_found(monkeypatch: pytest.MonkeyPatch) -> None:
    """Planted bug: a new primary starts no timers for the checks that it inherits."""
    monkeypatch.setattr(CheckService, "_take_over", lambda self, _: self._arriving.clear())
    assert "a silent check stayed passing" in violations(0)
