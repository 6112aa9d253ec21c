"""The random walks over bare Raft cores pass on correct code and find planted bugs."""

from __future__ import annotations

import pytest
from seed_search import SeedSearch
from walk_checks import check_clean, check_finds, check_seed_is_all, check_visits

from ssgovern_sim.cores.raft_walk import WALKS

WALKS_TO_FIND = {
    "ack-before-sync": 100,
    "changes-without-joint": 800,
    "commits-to-own-last": 100,
    "counts-itself-early": 500,
    "cuts-on-every-append": 600,
    "does-not-repair": 1000,
    "keeps-config-of-cut-entries": 500,
    "keeps-conflicts": 50,
    "leaves-joint-early": 150,
    "own-vote-before-sync": 1000,
    "reads-at-once": 50,
    "reads-before-own-commit": 50,
    "vote-without-log-check": 100,
    # These bugs need a long sequence of faults.
    "counts-old-terms": 3000,
    "reads-by-older-round": 5000,
    "vote-not-persisted": 6000,
}
"""Budgets: several times the mean. A walk takes about 10 ms."""


def test_no_violation_without_planted_bugs() -> None:
    """One leader per term, one entry per index, no stale read, and agreement after healing."""
    check_clean(WALKS, 25, first_seed=150)


@pytest.mark.slow
def test_the_walks_see_enough() -> None:
    """More walks also find no violation, and every important event occurs in them."""
    # A walk that never changes its members proves nothing about changes of members.
    expected = {
        "applied": 1000,
        "calm": 15,
        "change: Accepted": 50,
        "compaction": 50,
        "crash": 500,
        "election": 300,
        "read": 300,
        "read lost": 100,
        "snapshot installed": 10,
        "transfer": 50,
    }
    check_visits(WALKS, 150, expected)
    check_clean(WALKS, 25, first_seed=175)


@pytest.mark.slow
@pytest.mark.parametrize("name", sorted(WALKS.mutants))
def test_planted_bugs_of_raft_are_found(name: str, search: SeedSearch) -> None:
    """Each planted bug is found within its stated number of walks."""
    check_finds(search, WALKS, name, WALKS_TO_FIND[name], first_seed=10_000)


@pytest.mark.slow
def test_a_seed_determines_the_walk() -> None:
    """A walk depends only on its seed."""
    check_seed_is_all(WALKS, 30)
