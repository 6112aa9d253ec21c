"""The control path under faults at random, and a planted bug that such walks have to find."""

from __future__ import annotations

import pytest
from seed_search import SeedSearch
from walk_checks import check_clean, check_finds, check_visits

from ssgovern.sim.control.walk import WALKS


def test_walks_find_nothing() -> None:
    """Whatever fails: no lease outlives its session's fencing, and all comes to rest."""
    check_clean(WALKS, 1, first_seed=1000)


@pytest.mark.slow
def test_many_walks_find_nothing_and_see_enough() -> None:
    """The same with more seeds, which fence nodes and replace controllers."""
    check_visits(WALKS, 4, {"fenced": 10, "election": 10})
    check_clean(WALKS, 39, first_seed=1001)


@pytest.mark.slow
def test_a_planted_bug_is_found(search: SeedSearch) -> None:
    """A walk that cannot fail proves nothing: here leases are granted by who is not confirmed."""
    check_finds(search, WALKS, "grants-unconfirmed", 10, first_seed=0)
