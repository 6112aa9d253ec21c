"""Checks for every kind of random walk: no violations, enough coverage, planted bugs found."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping
from typing import Any

from seed_search import SeedSearch
from subprocesses import subprocess_outputs

from ssgovern_sim.cores.walks import Walks


def check_clean(
    walks: Walks[Any], count: int, *, first_seed: int = 0, total: Counter[str] | None = None
) -> None:
    """Without planted bugs nothing is violated."""
    failed = walks.search(count, first_seed=first_seed, total=total)
    assert failed is None, "\n".join([*failed.story, f"seed {failed.seed}: {failed.violation}"])


def check_visits(
    walks: Walks[Any], count: int, expected: Mapping[str, int], *, first_seed: int = 0
) -> None:
    """Nothing is violated, and each event happens at least as often as expected."""
    total: Counter[str] = Counter()
    check_clean(walks, count, first_seed=first_seed, total=total)
    assert {event for event, least in expected.items() if total[event] < least} == set()


def check_finds(
    search: SeedSearch, walks: Walks[Any], mutant: str, count: int, *, first_seed: int
) -> None:
    """A planted bug is found within the budget, and again with the same seed."""
    seeds = range(first_seed, first_seed + count)
    seed, violation = search.find(seeds, lambda seed: walks.walk(seed, mutant).violation)
    assert walks.walk(seed, mutant).violation == violation


def check_seed_is_all(walks: Walks[Any], count: int) -> None:
    """The same seeds give the same events in processes with different hash seeds."""
    outputs = subprocess_outputs("-m", walks.module, "--walks", str(count), "--seed", "7")
    assert outputs[0] == outputs[1]
    assert f"{count} x walk" in outputs[0]
