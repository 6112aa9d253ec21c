"""Whole clusters under faults: fixed seeds, at every change."""

from __future__ import annotations

import pytest

from ssgovern.model import slots
from ssgovern_sim.cluster.few_shards import few_shards
from ssgovern_sim.cluster.harness import simulate_cluster
from ssgovern_sim.result import Result
from ssgovern_sim.swarm import Totals

# A seed's run changes whenever the simulator's random draws do, so bugs found by older seeds are
# guarded by unit tests instead.
REGRESSIONS = {
    860016: "a candidate that was away could not answer a controller that had joined meanwhile",
    620015: "an order was sent to a candidate without power, and waited for it for 15 s",
    602538: "a new node that knew the controller by number alone passed over its address",
    520006: "a client that two of its tasks connected to one address at once stopped for good",
    400038: "an idle shard did not take back a replica that was cut off and has another session",
    804: "a raw client had no address left after the only founding node had left",
}


def _checked(result: Result, mode: str) -> Result:
    assert result.is_clean, (
        f"{result.violations}\n{result.scenario}\n"
        f"again: python -m ssgovern_sim --{mode} --seed {result.seed} --trace"
    )
    return result


def _run(seed: int) -> Result:
    return _checked(simulate_cluster(seed, ends_early=True), "cluster --end-early")


def test_a_short_run_of_a_cluster_finds_nothing() -> None:
    """All invariants hold during a few seconds of faults, and the cluster recovers afterwards."""
    result = simulate_cluster(7, minutes=0.1, ends_early=True)

    assert _checked(result, "cluster --end-early --minutes 0.1").acknowledged


@pytest.mark.slow
@pytest.mark.parametrize("seed", [0, 7])
def test_a_cluster_keeps_its_promises_through_faults(seed: int) -> None:
    """All invariants hold during faults, and the cluster recovers afterwards."""
    result = _run(seed)

    assert result.acknowledged > 20
    assert result.counts["recorded calls"] > 20


@pytest.mark.slow
def test_the_smoke_set_of_clusters_finds_nothing_and_sees_enough() -> None:
    """Ten more clusters: nothing is violated, and the important events all occur."""
    totals = Totals()
    for seed in sorted(set(range(12)) - {0, 7}):  # The test above runs these two.
        totals.add(_run(seed))

    for happened in (
        "promotion",
        "election",
        "primary stepped down",
        "old epoch refused",
        "shard snapshot received",
        "session ended",
        "metadata compacted",
        "transfer_controller",
    ):
        assert totals.counts[happened], f"never happened: {happened}"
    assert totals.acknowledged > 1000
    # Most of these seeds have publishers of configuration, whose judges need work too.
    assert totals.counts["published"] > 20
    assert totals.counts["released"] > 5
    assert totals.counts["releases left"] > 2


@pytest.mark.slow
@pytest.mark.parametrize("seed", REGRESSIONS)
def test_regression_seeds_pass(seed: int) -> None:
    """Seeds that once found a bug now run clean."""
    _run(seed)


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(6))
def test_a_cluster_tolerates_one_permanent_fault(seed: int) -> None:
    """With one permanent fault, writes continue and terms stop rising."""
    _checked(simulate_cluster(seed, liveness=True), "liveness")


def test_a_reduced_shard_count_is_restored() -> None:
    """`few_shards` changes the shard count only inside its block."""
    before = (slots.SHARDS, slots.shard_of("default", "default", "orders"))
    with few_shards(8):
        assert slots.SHARDS == 8
        assert {slots.shard_of("default", "default", f"s{n}") for n in range(200)} == set(range(8))
    assert before == (slots.SHARDS, slots.shard_of("default", "default", "orders"))


@pytest.mark.slow
def test_a_node_that_is_lost_with_its_disk_is_replaced_by_a_new_one() -> None:
    """A lost node can be replaced by one with a new id and an empty disk, as documented."""
    result = _checked(simulate_cluster(1, minutes=0.2, faults=("lost_disk",)), "cluster")

    assert result.counts["node replaced"] == 1
