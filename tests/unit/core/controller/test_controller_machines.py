"""Nodes that share a machine never hold the same shard."""

from __future__ import annotations

from collections import Counter

import pytest
from tame import MakeCluster

from ssgovern.core.controller.requests import Leave
from ssgovern.core.controller.state import ClusterSettings
from ssgovern.errors import InvalidArgumentError
from ssgovern.model import NodeId
from ssgovern_sim.cores.controller_scale import TameCluster


def start(cluster: TameCluster, **machines: range) -> None:
    for machine, nodes in machines.items():
        for node in nodes:
            cluster.join(node, machine=machine)
    cluster.now_ms += 1_000
    cluster.settle()


def machines_of(cluster: TameCluster) -> set[str]:
    nodes = cluster.state.nodes
    return {"".join(sorted(nodes[n].machine for n in row.holders)) for row in cluster.state.rows}


def test_copies_follow_the_number_of_machines(make_cluster: MakeCluster) -> None:
    """One machine holds each shard once; each further one adds a copy, whatever its size."""
    cluster = make_cluster(0, shards=24, settings=ClusterSettings(copies=3, min_in_sync=1))
    start(cluster, a=range(1, 5))
    assert machines_of(cluster) == {"a"}
    start(cluster, b=range(5, 6), c=range(6, 8))
    assert machines_of(cluster) == {"abc"}
    held = Counter(node for row in cluster.state.rows for node in row.holders)
    assert [held[NodeId(node)] for node in range(1, 8)] == [6, 6, 6, 6, 24, 12, 12]


def test_a_new_cluster_waits_for_the_processes_of_a_machine(make_cluster: MakeCluster) -> None:
    """Shards are not placed on the first process only to be moved to the next."""
    cluster = make_cluster(0, settings=ClusterSettings(copies=1, min_in_sync=1))
    cluster.join(1, machine="a")
    assert cluster.controller.decide_pass(cluster.now_ms).records == ()
    start(cluster, a=range(2, 4))
    assert {row.epoch for row in cluster.state.rows} == {1}
    assert Counter(row.primary for row in cluster.state.rows) == {1: 2, 2: 2, 3: 2}


def test_copies_that_end_up_on_one_machine_are_separated(make_cluster: MakeCluster) -> None:
    """A node may restart on the machine of another."""
    cluster = make_cluster(0, shards=12, settings=ClusterSettings(copies=2, min_in_sync=1))
    start(cluster, a=range(1, 2), b=range(2, 3), c=range(3, 4))
    cluster.join(2, boot=b"2", machine="a")
    cluster.settle()
    assert machines_of(cluster) == {"ac"}


def test_the_last_node_of_a_needed_machine_cannot_leave(make_cluster: MakeCluster) -> None:
    """Further processes on the other machine could not hold its copies."""
    cluster = make_cluster(0, settings=ClusterSettings(copies=2, min_in_sync=2))
    start(cluster, a=range(1, 4), b=range(4, 5))
    with pytest.raises(InvalidArgumentError, match="there would be 1 machine"):
        cluster.decide(Leave(NodeId(4)))
