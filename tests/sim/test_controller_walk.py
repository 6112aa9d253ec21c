"""The controller's random walk passes on correct code and finds planted bugs."""

from __future__ import annotations

import pytest
from seed_search import SeedSearch
from support.marks import sampled
from walk_checks import check_clean, check_finds, check_seed_is_all, check_visits

from ssgovern_sim.cores.controller_walk import WALKS

WALKS_TO_FIND = {
    "balance-ignored": 20,
    "drop-before-catch-up": 20,
    "eligible-forgotten": 20,
    "eligible-though-writes-went-on": 20,
    "epoch-not-raised": 10,
    "gone-is-not-awaited": 5,
    "fenced-too-early": 10,
    "promotion-of-any-holder": 20,
    "stale-session-accepted": 60,
    "throttle-ignored": 10,
}
"""Budgets: at least four times the worst of ten searches. A walk takes about 30 ms."""


def test_no_violation_without_planted_bugs() -> None:
    """Invariants hold under faults and late requests, and the final placement is balanced."""
    check_clean(WALKS, sampled(80))


@pytest.mark.slow
def test_the_walk_visits_every_kind_of_trouble() -> None:
    """The walks cover every kind of fault, including interrupted decisions."""
    expected = {
        "at rest, all checked",
        "at rest, even zones",
        "at rest, something unavailable",
        "damaged",
        "decision cut short",
        "fenced at restart",
        "fenced for silence",
        "hand-over begun",
        "leave refused",
        "move begun",
        "move ended",
        "request refused",
        "shard unavailable",
        "somebody eligible",
        "take_over",
        "write acknowledged",
    }
    check_visits(WALKS, 80, dict.fromkeys(expected, 10), first_seed=5_000)


@pytest.mark.slow
@pytest.mark.parametrize("name", sorted(WALKS.mutants))
def test_planted_bugs_are_found(name: str, search: SeedSearch) -> None:
    """Each planted bug is found within its stated number of walks."""
    check_finds(search, WALKS, name, WALKS_TO_FIND[name], first_seed=10_000)


@pytest.mark.slow
def test_a_seed_determines_the_walk() -> None:
    """A walk depends only on its seed."""
    check_seed_is_all(WALKS, 8)
