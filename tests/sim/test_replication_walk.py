"""The random walks over replication pass on correct code and find planted bugs."""

from __future__ import annotations

import pytest
from seed_search import SeedSearch
from walk_checks import check_clean, check_finds, check_seed_is_all, check_visits

from ssgovern_sim.cores.replication_walk import WALKS

WALKS_TO_FIND = {
    "counts-itself-before-sync": 30,
    "joins-before-epoch-start": 400,
    "majority-acknowledges": 50,
    "minimum-ignored": 30,
    "no-compare-and-set": 300,
    "no-maximal-set": 50,
    "rejoin-without-node-epoch": 3000,
    "replica-ignores-epoch": 1500,
    "restart-keeps-membership": 60,
    "run-ignores-gap": 200,
    "serves-before-epoch-start": 50,
    "truncate-to-committed": 100,
    "unclean-election": 50,
}
"""Budgets: at least four times the mean of three searches. 1,000 steps take about 10 ms."""


def test_no_violation_without_planted_bugs() -> None:
    """No entry is visible before its commit or lost or changed after it, and copies converge."""
    check_clean(WALKS, 25, first_seed=200)


@pytest.mark.slow
def test_the_walks_see_enough() -> None:
    """More walks also find no violation, and cover every event, such as log truncation."""
    expected = {
        "convergence",
        "crash",
        "cut",
        "truncated entries",
        "double failover",
        "full disk",
        "loss",
        "lost entries",
        "node needs",
        "pause",
        "rejected epoch",
        "snapshot at",
        "suspicion",
        "disk write failed",
        "transfer",
        "write",
    }
    check_visits(WALKS, 200, dict.fromkeys(expected, 10))


@pytest.mark.slow
@pytest.mark.parametrize("name", sorted(WALKS.mutants))
def test_planted_bugs_are_found(name: str, search: SeedSearch) -> None:
    """Each planted bug is found within its stated number of walks."""
    check_finds(search, WALKS, name, WALKS_TO_FIND[name], first_seed=0)


@pytest.mark.slow
def test_a_seed_determines_the_walk() -> None:
    """A walk depends only on its seed."""
    check_seed_is_all(WALKS, 20)


def test_a_failure_prints_how_to_reproduce_it(capsys: pytest.CaptureFixture[str]) -> None:
    """A failing walk prints the invariant and a command to reproduce it, and exits with 1."""
    mutant = ["--mutant", "unclean-election"]
    assert WALKS.main(["--walks", "30", *mutant]) == 1
    *_, violation, again = capsys.readouterr().out.splitlines()
    assert violation.startswith("seed ")
    repeated = again.split(f"{WALKS.module} ")[1].split()
    assert repeated[-2:] == mutant
    assert WALKS.main(repeated) == 1
    assert violation in capsys.readouterr().out
