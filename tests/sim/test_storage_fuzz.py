"""The storage crash fuzzer passes on correct code and finds planted bugs."""

from __future__ import annotations

import pytest
from seed_search import SeedSearch
from walk_checks import check_clean, check_finds, check_seed_is_all, check_visits

from ssgovern_sim.storage.fuzz import WALKS

RUNS_TO_FIND = {
    "ack-before-sync": 50,
    "retry-failed-sync": 100,
    "rename-without-directory-sync": 50,
    "trust-names-in-cache": 8000,
    "trust-pages-in-cache": 2000,
    "remove-without-directory-sync": 200,
    "trust-old-tail": 500,
    "trust-proven-end": 12_000,
    "cut-proven-loss": 200,
    "refused-batch-half-cut": 2000,
    "refused-batch-not-cut": 100,
    "damaged-snapshot-is-empty": 2000,
    "cut-ignored": 60,
    "replacement-ignored": 40,
    "replaced-alone": 900,
    "replacement-below-snapshot-ignored": 900,
    "log-over-snapshot": 300,
    "missing-cut-not-written": 400,
    "repetition-cuts": 1500,
    "repetition-not-synced": 1500,
    "repetition-before-cut": 4000,
    "replaced-written-again": 100,
}
"""Budgets: at least four to seven times the mean. A run takes about 6 ms."""


def test_no_violation_without_planted_bugs() -> None:
    """Nothing acknowledged is lost, nothing refused comes back, no damage goes unnoticed."""
    check_clean(WALKS, 50, first_seed=400)


@pytest.mark.slow
def test_the_runs_see_enough() -> None:
    """More runs also find no violation, and cover every fault, such as a failed sync."""
    expected = {
        "append",
        "batch refused",
        "bit rot",
        "both",
        "committed",
        "corruption reported",
        "cut",
        "disk full at recovery",
        "eviction of clean pages",
        "install",
        "kill",
        "missing cut",
        "power cut",
        "recovery",
        "release",
        "release of what was held",
        "repetition refused",
        "replacement",
        "snapshot",
        "snapshot refused",
        "storage failed",
        "written again",
    }
    check_visits(WALKS, 400, dict.fromkeys(expected, 10))


@pytest.mark.slow
@pytest.mark.parametrize("name", sorted(WALKS.mutants))
def test_planted_bugs_are_found(name: str, search: SeedSearch) -> None:
    """Each planted bug is found within its stated number of runs."""
    check_finds(search, WALKS, name, RUNS_TO_FIND[name], first_seed=10_000)


@pytest.mark.slow
def test_a_seed_determines_the_run() -> None:
    """A run depends only on its seed."""
    check_seed_is_all(WALKS, 60)
