"""A fake cluster for each test; its invariants are checked at teardown."""

from __future__ import annotations

from collections.abc import Iterator

import pytest
from tame import MakeCluster

from ssgovern.core.controller.state import ClusterSettings
from ssgovern_sim.cores.controller_scale import TameCluster


@pytest.fixture
def make_cluster() -> Iterator[MakeCluster]:
    """Return a factory for settled clusters: `make_cluster(3, zones=2)`."""
    made: list[TameCluster] = []

    def make(
        nodes: int, *, shards: int = 6, zones: int = 1, settings: ClusterSettings | None = None
    ) -> TameCluster:
        wanted = settings or ClusterSettings(
            copies=3, nodes_initial=nodes, min_in_sync=min(2, nodes)
        )
        cluster = TameCluster(wanted, shards)
        made.append(cluster)
        for number in range(1, nodes + 1):
            cluster.join(number, f"z{number % zones}")
        if nodes:
            cluster.settle()
        cluster.begin()
        return cluster

    yield make
    for cluster in made:
        cluster.state.validate()
