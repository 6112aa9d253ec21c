"""The simulation of clusters is itself tested: it finds planted bugs within a stated budget."""

from __future__ import annotations

import pytest
from seed_search import SeedSearch

from ssgovern_sim.cluster.fault_scripts import FAULT_SCRIPTS
from ssgovern_sim.cluster.harness import simulate_cluster, simulate_fault_script
from ssgovern_sim.cluster.mutants import CLUSTER_MUTANTS

# The invariant that each bug's fault script violates. It may take several role assignments to show.
BY_FAULT_SCRIPTS = {
    "reads_past_lease": "R2",
    "lease_outlasts_fence": "R2",
    "fences_early": "R2",
    "serves_before_epoch_start": "R2",
    "previous_epoch_not_compared": "P5",
    "primary_alone_acknowledges": "P5",
    "majority_acknowledges": "P5",
    "minimum_ignored": "P5",
    "acknowledges_before_sync": "C1",
    "replica_acknowledges_before_sync": "P5",
    "runs_acknowledged_before_sync": "P5",
    "unclean_election": "P5",
    "promoted_forgets_tail": "P5",
    "joins_without_catching_up": "P5",
    "no_full_ttl_after_promotion": "S1",
    "lease_taken_for_a_session": "S4",
    "client_never_claims": "D1",
    "client_ignores_changes": "D1",
    "blames_the_next": "L1",
    "client_never_asks": "L1",
    "client_consults_no_other": "L1",
    "quiet_time_not_granted": "S1",
    "owner_stays_quiet": "B1",
}

# Fault scripts that exposed real bugs and now guard against their return.
REGRESSIONS = (
    "alone_among_living",
    "back_in_another_session",
    "full_at_start",
    "full_disks",
    "handed_over_unheard",
    "slow_disk",
    "stands_still_often",
    "stuck_disk",
)

# Bugs that about half of all random seeds find, which shows that a clean run is meaningful.
BY_SEEDS = {
    "no_full_ttl_after_promotion": 0,
    "client_ignores_changes": 3,
    "acknowledges_before_sync": 11,
    "client_forgets_its_changes": 0,
    "promoted_forgets_tail": 7,
}
"""The first seed of the search range for each bug."""

_CASTS = 6
_SEEDS = 10
_SEEDS_MAX = 40
"""Some seeds assign roles in a way that makes a fault script impossible to run."""


@pytest.mark.slow
@pytest.mark.parametrize("name", BY_SEEDS)
def test_a_planted_bug_of_a_cluster_is_found_by_random_seeds(name: str, search: SeedSearch) -> None:
    """Random seeds find each of these planted bugs within the budget."""
    mutant, first = CLUSTER_MUTANTS[name], BY_SEEDS[name]

    def violation_of(seed: int) -> str:
        return "\n".join(simulate_cluster(seed, mutant=mutant, ends_early=True).violations)

    search.find(range(first, first + _SEEDS), violation_of)


@pytest.mark.slow
@pytest.mark.parametrize("name", BY_FAULT_SCRIPTS)
def test_a_planted_bug_is_found_by_its_fault_script(name: str, search: SeedSearch) -> None:
    """Each fault script triggers its rare bug and violates the expected invariant."""
    mutant = CLUSTER_MUTANTS[name]
    missed: list[int] = []

    def violation_of(seed: int) -> str:
        earlier_casts = sum(other < seed for other in missed)
        assert earlier_casts < _CASTS, f"{mutant.fault_script} does not show {name} any more"
        result = simulate_fault_script(FAULT_SCRIPTS[mutant.fault_script], seed, mutant=mutant)
        if not result.counts.get("played"):
            return ""
        if result.is_clean:
            missed.append(seed)
            return ""
        return result.violations[0]

    _, violation = search.find(range(_SEEDS_MAX), violation_of)
    assert f" {BY_FAULT_SCRIPTS[name]}: " in violation


@pytest.mark.slow
@pytest.mark.parametrize("fault_script", FAULT_SCRIPTS)
def test_a_fault_script_without_a_planted_bug_ends_well(fault_script: str) -> None:
    """Every fault script can run, and finds no violation without its planted bug."""
    results = (
        simulate_fault_script(FAULT_SCRIPTS[fault_script], seed) for seed in range(_SEEDS_MAX)
    )
    result = next((outcome for outcome in results if outcome.counts.get("played")), None)
    assert result is not None, f"{fault_script} cannot be played with the first {_SEEDS_MAX} seeds"
    assert result.is_clean, f"{fault_script} with seed {result.seed}: {result.violations}"


def test_every_planted_bug_is_looked_for() -> None:
    """Every mutant has a test that finds it, and every fault script is used."""
    assert set(BY_FAULT_SCRIPTS) | set(BY_SEEDS) == set(CLUSTER_MUTANTS)
    assert {CLUSTER_MUTANTS[name].fault_script for name in BY_FAULT_SCRIPTS} | set(
        REGRESSIONS
    ) == set(FAULT_SCRIPTS)
