"""The random walks over replication: clean without planted bugs, and not blind."""

from __future__ import annotations

import pytest
from seed_search import SeedSearch
from walk_checks import check_finds, check_seed_is_all, check_visits

from ssgovern.sim.cores.replication_walk import WALKS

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
    "serves-before-epoch-start": 50,
    "truncate-to-committed": 100,
    "unclean-election": 50,
}
"""Four times the mean of three, or more. A walk of a thousand steps takes about 10 ms."""


def test_no_violation_without_planted_bugs() -> None:
    """Nothing committed is lost, changed or seen early, and after the faults all are equal."""
    # A walk that never cuts a log or sends a snapshot proves nothing about it.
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
def test_a_seed_is_the_whole_walk() -> None:
    """Nothing but the seed has a say."""
    check_seed_is_all(WALKS, 20)


def test_a_failure_tells_how_to_see_it_again(capsys: pytest.CaptureFixture[str]) -> None:
    """The command ends with the broken invariant, the command that repeats it, and a 1."""
    mutant = ["--mutant", "unclean-election"]
    assert WALKS.main(["--walks", "30", *mutant]) == 1
    *_, violation, again = capsys.readouterr().out.splitlines()
    assert violation.startswith("seed ")
    repeated = again.split(f"{WALKS.module} ")[1].split()
    assert repeated[-2:] == mutant
    assert WALKS.main(repeated) == 1
    assert violation in capsys.readouterr().out
