"""Instances and rules at one revision, with production nodes and callers in a failing cluster.

An operator publishes "no traffic to version N", starts that version, stops it, and deletes or
replaces the rule. Callers make calls after every push, as a thread could.
"""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import random
from collections import Counter
from functools import partial
from typing import Any

import pytest

import ssgovern
from ssgovern.errors import NotFoundError
from ssgovern.sdk.calls.governor import Governor
from ssgovern.sdk.calls.subscriptions.rule_feed import RuleFeed
from ssgovern.sdk.calls.target import CallTarget
from ssgovern.sdk.client.subscriptions import cache
from ssgovern.sdk.rules.language.request import PlainRequest
from ssgovern.server.node.config.load import load_config
from ssgovern.server.node.node import Node
from ssgovern_sim.cluster.few_shards import few_shards
from ssgovern_sim.world.disk import DiskImage
from ssgovern_sim.world.runtime import SimRuntime
from ssgovern_sim.world.world import World

pytestmark = pytest.mark.slow

ITEM = "@orders/ssg-rules.route.yaml"
RULE = (
    "{kind: route, service: orders, rules: [{name: '%d', to: {version: '!%d'}, otherwise: fail}]}"
)
CALLERS = 3
FAULTS = 8


class Rollout:
    """The nodes, the operator and the callers."""

    def __init__(self, world: World, seed: int, *, nodes: int, deletes: bool) -> None:
        self.world = world
        self.rng = random.Random(seed)
        self.calls: Counter[str] = Counter()
        """`early` calls reached a version before its rule, `late` ones after it."""
        self.version = 0
        self.is_over = False
        self.targets: dict[str, CallTarget] = {}
        self._deletes = deletes
        numbers = range(1, nodes + 1)
        self._seeds = ",".join(f"n{n}:7420" for n in numbers)
        self.nodes = [world.process(f"n{n}", partial(self._node, n)) for n in numbers]
        self.callers = [
            world.process(f"web{n}", partial(self._caller, f"web{n}")) for n in range(CALLERS)
        ]
        for process in (*self.nodes, world.process("operator", self._operator)):
            process.start()
        assert world.run_until(lambda: self.version > 0, 60.0)
        for process in self.callers:
            process.start()
        self.wait(1.5)

    async def _node(self, number: int, runtime: SimRuntime) -> None:
        flags = {
            "data_dir": "data",
            "listen.host": "0.0.0.0",
            "listen.insecure": True,
            "http.port": "0",
            "storage.segment_bytes": str(1 << 20),
        }
        if len(self.nodes) > 1:
            flags |= {
                "cluster.candidates": "1@n1:7420,2@n2:7420,3@n3:7420",
                "cluster.secret": "KqWm3-zR8vLp0-Xc7Tn2-Hd5Yb9",
                "node.id": str(number),
                "node.name": f"n{number}",
            }
        await Node(load_config(None, {}, flags), runtime).run()

    async def _operator(self, runtime: SimRuntime) -> None:
        async with ssgovern.connect(self._seeds, runtime=runtime, timeout=60.0) as registry:
            await registry.register("orders", host="127.0.0.2", port=80, version="0")
            for self.version in itertools.count(1):
                await registry.configuration.publish(ITEM, RULE % (self.version, self.version))
                started = await registry.register(
                    "orders", host="127.0.0.3", port=80, version=str(self.version)
                )
                await asyncio.sleep(0.4 * runtime.rng.random())
                if self.is_over:
                    await asyncio.Event().wait()
                await started.deregister()
                if self._deletes:
                    with contextlib.suppress(NotFoundError):
                        await registry.configuration.delete(ITEM)
                    await asyncio.sleep(0.4 * runtime.rng.random())

    async def _caller(self, name: str, runtime: SimRuntime) -> None:
        registry: Any = ssgovern.connect(self._seeds, runtime=runtime, cache_dir="lists")
        governor, on_push = Governor(registry), registry._watches.on_push

        def call_after(*push: object) -> None:
            on_push(*push)
            if (target := governor.target("orders")) is not None:
                self._call_all(target)

        registry._watches.on_push = call_after
        async with registry:
            self.targets[name] = await governor.find("orders")
            while True:
                self._call_all(self.targets[name])
                await asyncio.sleep(0.25)

    def _call_all(self, target: CallTarget) -> None:
        """Keep calls open, so that balancing by load reaches every instance that it may."""
        calls = [target.begin(PlainRequest()) for _ in range(4)]
        ruled = max((int(rule.name) for rule in target.rules.routes), default=0)
        for call in calls:
            if call.refusal is None:
                version = int(call.upstream.instance.version)
                self.calls["good" if not version else "early" if ruled < version else "late"] += 1
            call.end()

    def wait(self, seconds: float) -> None:
        self.world.run(self.world.now + seconds)

    def assert_converges(self) -> None:
        """Every caller ends with the last rule and the last instance, so no list stays held."""
        self.is_over = True
        self.wait(0.5)

        def is_current(target: CallTarget) -> bool:
            rules = [rule.name for rule in target.rules.routes]
            versions = [instance.version for instance in target.instances]
            return versions == ["0", str(self.version)] == ["0", *rules]

        assert self.world.run_until(
            lambda: all(map(is_current, self.targets.values())), self.world.now + 30.0
        )
        assert self.calls["good"] > 100
        assert self.world.errors == []


def with_broken_connections(seed: int) -> Counter[str]:
    """Callers miss changes and catch up, also while a node is killed."""
    with few_shards(8), World(seed) as world:
        story = Rollout(world, seed, nodes=3, deletes=True)
        for number in range(FAULTS):
            away = story.callers[number % CALLERS].name
            world.network.isolate(away)
            for node in story.nodes:
                world.network.reset_connections(away, node.name)
            if number == FAULTS // 2:
                killed = story.rng.choice(story.nodes)
                killed.kill()
                world.after(1.0, killed.start)
            story.wait(0.8 * story.rng.random())
            world.network.heal()
        story.assert_converges()
        return story.calls


def with_power_cuts(seed: int) -> Counter[str]:
    """Callers lose power while they write their cache, and start again without a node."""
    with few_shards(8), World(seed) as world:
        story = Rollout(world, seed, nodes=1, deletes=False)
        for _ in range(2):
            for caller in story.callers:
                image = next(iter(caller.machine.disks.values()))
                # Stop a batch of two files after the first is staged, or after it is renamed.
                for staged in (0, 1, 2, 1)[: story.rng.choice((2, 4, 4))]:
                    assert world.run_until(partial(_has_staged, image, staged), world.now + 9.0)
                caller.kill(power=story.rng.random() < 0.5)
                world.network.isolate(caller.name)
                caller.start()
            before = story.calls["good"]
            story.wait(4.0)
            assert story.calls["good"] > before, "callers work from their disks"
            world.network.heal()
            for caller in story.callers:
                caller.kill()
                caller.start()
            story.wait(1.2)
        story.assert_converges()
        return story.calls


def _has_staged(image: DiskImage, count: int) -> bool:
    return sum(name.endswith(".staged") for name in image.names()) == count


def test_no_call_reaches_a_version_that_a_rule_excludes() -> None:
    """Neither a start overtakes the rule before it, nor a deletion the stop before it."""
    assert with_broken_connections(0).keys() == {"good"}


def test_instances_and_rules_are_on_disk_at_one_revision() -> None:
    """A caller that restarts from its cache has the rule of each version in its list."""
    assert with_power_cuts(0).keys() == {"good"}


# --- planted bugs --------------------------------------------------------------------------


def test_a_list_that_does_not_wait_is_found(monkeypatch: pytest.MonkeyPatch) -> None:
    """Planted bug: the caller ignores the companions of a list."""
    monkeypatch.setattr(RuleFeed, "missing", lambda *_: [])
    assert with_broken_connections(0)["early"]


def test_a_cache_that_leaves_half_a_batch_is_found(monkeypatch: pytest.MonkeyPatch) -> None:
    """Planted bug: a restarted client does not complete the batch that it had committed."""
    monkeypatch.setattr(cache.Cache, "_finish_batch", lambda _: asyncio.sleep(0))
    assert with_power_cuts(0)["late"]
