"""Nodes with `cluster.peers` found one cluster, join it, and come back without their volumes."""

from __future__ import annotations

import random
from collections.abc import Callable, Iterator
from functools import partial

import pytest

import ssgovern
from ssgovern.server.node.bootstrap import NodeBootstrap
from ssgovern.server.node.config.load import load_config
from ssgovern.server.node.node import Node
from ssgovern_sim.cluster.few_shards import few_shards
from ssgovern_sim.world.runtime import SimRuntime
from ssgovern_sim.world.world import World

pytestmark = pytest.mark.slow

PEERS = "a:7420,b:7420,c:7420"


class Pods:
    """Their names have no numbers, so those that join together choose the same id."""

    def __init__(self, world: World, seed: int) -> None:
        self.world, self.rng = world, random.Random(seed)
        self.volumes = dict.fromkeys("abcde", "first")
        self.processes = {
            volume: world.process(volume, partial(self._run, volume)) for volume in self.volumes
        }
        self.nodes: dict[str, Node] = {}

    async def _run(self, name: str, runtime: SimRuntime) -> None:
        flags: dict[str, str | bool | None] = {
            "cluster.peers": PEERS,
            "cluster.secret": "KqWm3-zR8vLp0-Xc7Tn2-Hd5Yb9",
            "node.name": name,
            "data_dir": self.volumes[name],
            "listen.host": "0.0.0.0",
            "listen.advertise": f"{name}:7420",
            "listen.insecure": True,
            "http.port": "0",
            "storage.segment_bytes": str(1 << 20),
        }

        def new_node(config) -> Node:
            self.nodes[name] = Node(config, runtime)
            return self.nodes[name]

        await NodeBootstrap(load_config(None, {}, flags), runtime).run(new_node)

    def run(self, seconds: float) -> None:
        self.world.run(self.world.now + seconds)
        assert not self.world.errors

    def until(self, is_done: Callable[[], object]) -> None:
        for _ in range(120):
            if is_done():
                return
            self.run(1)
        pytest.fail(str({name: node.not_ready() for name, node in self.nodes.items()}))

    def start(self, names: str, pause_s: float = 0.0) -> None:
        for name in names:
            self.processes[name].start()
            self.run(pause_s)

    def kill(self, names: str) -> None:
        for name in names:
            self.processes[name].kill()
            self.nodes.pop(name, None)

    def until_ready(self, names: str) -> set[bytes]:
        """Return the clusters to which all running nodes then belong."""
        self.until(
            lambda: all(name in self.nodes and not self.nodes[name].not_ready() for name in names)
        )
        return {node.metadata.state.cluster_id for node in self.nodes.values()} - {b""}

    def operate(self, action) -> None:
        async def operator(runtime: SimRuntime) -> None:
            async with ssgovern.connect("a:7420", runtime=runtime, timeout=60) as registry:
                done.append(await action(registry))

        done: list[object] = []
        self.world.process(f"operator{int(self.world.now)}", operator).start()
        self.until(lambda: done)


@pytest.fixture(params=range(2))
def pods(request: pytest.FixtureRequest) -> Iterator[Pods]:
    with few_shards(8), World(request.param) as world:
        yield Pods(world, request.param)


def test_five_pods_become_one_cluster(pods: Pods) -> None:
    """The first three vote, and the others get distinct ids, which they keep."""
    pods.start("".join(pods.rng.sample("abc", 3)), pods.rng.uniform(0, 9))
    cluster = pods.until_ready("abc")
    pods.start("de")
    assert pods.until_ready("abcde") == cluster
    pods.kill("abcde")
    pods.start("edcba", 1)
    assert pods.until_ready("abcde") == cluster
    voters = [(node.id, node.candidate) for node in pods.nodes["a"].metadata.state.sorted_nodes()]
    assert voters == [(1, True), (2, True), (3, True), (4, False), (5, False)]


@pytest.mark.parametrize("order", ["cab", "acb", "abc", "c-ab"])
def test_a_pod_with_a_lost_volume_recovers_in_any_order(pods: Pods, order: str) -> None:
    """Regression: if it started first, it stored its old id, and was rejected for ever."""
    pods.start("abc")
    cluster = pods.until_ready("abc")
    pods.operate(lambda registry: registry.register("s", host="h", port=1, ephemeral=False))
    pods.run(5)
    pods.kill("abc")
    pods.volumes["c"] = "second"
    for name in order:
        if name == "-":
            pods.kill("c")
        else:
            pods.start(name, 10)
    pods.until_ready("ab")
    pods.operate(lambda registry: registry.cluster_leave(3))
    if "-" in order:
        pods.until(lambda: 3 in pods.nodes["a"].metadata.state.retired)
        pods.start("c")
    assert pods.until_ready("abc") == cluster
    pods.operate(lambda registry: registry.cluster_candidates(add=4))
    pods.run(15)
    pods.kill("bc")
    pods.start("c")
    pods.run(10)
    assert pods.until_ready("ac") == cluster
    pods.until(lambda: sum(state.instances for state in pods.nodes["c"].states) == 1)


def test_silence_founds_no_second_cluster(pods: Pods) -> None:
    """Two empty pods are a majority, but wait for the third, which has the data."""
    pods.start("abc")
    cluster = pods.until_ready("abc")
    pods.kill("abc")
    pods.volumes.update(a="second", b="second")
    pods.start("abd")
    pods.run(60)
    assert not pods.until_ready("")
    pods.start("c")
    pods.run(60)
    assert pods.until_ready("") <= cluster
