"""The control path under faults at random, and a planted bug that such walks have to find."""

from __future__ import annotations

import pytest
from seed_search import SeedSearch
from walk_checks import check_clean, check_finds, check_visits

from ssgovern_sim.control.walk import WALKS


def test_walks_find_nothing() -> None:
    """Under random faults, no lease outlives its session's fencing and the cluster stabilizes."""
    check_clean(WALKS, 1, first_seed=1000)


@pytest.mark.slow
def test_many_walks_find_nothing_and_see_enough() -> None:
    """A larger set of seeds fences nodes and replaces controllers without a violation."""
    check_visits(WALKS, 4, {"fenced": 10, "election": 10})
    check_clean(WALKS, 39, first_seed=1001)


@pytest.mark.slow
def test_a_planted_bug_is_found(search: SeedSearch) -> None:
    """The walks detect a planted bug in which an unconfirmed controller grants leases."""
    check_finds(search, WALKS, "grants-unconfirmed", 10, first_seed=0)
