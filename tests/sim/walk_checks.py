"""What is demanded of every kind of random walk: it is clean, gets around, and is not blind."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping
from typing import Any

from elsewhere import outputs_elsewhere

from ssgovern.sim.cores.walks import Walks


def check_clean(walks: Walks[Any], count: int, *, first_seed: int = 0) -> None:
    """Without planted bugs nothing is violated."""
    failed = walks.search(count, first_seed=first_seed)
    assert failed is None, "\n".join([*failed.story, f"seed {failed.seed}: {failed.violation}"])


def check_visits(
    walks: Walks[Any], count: int, expected: Mapping[str, int], *, first_seed: int = 0
) -> None:
    """Each event happens at least so often: what never happens is not proven."""
    total: Counter[str] = Counter()
    walks.search(count, first_seed=first_seed, total=total)
    assert {event for event, least in expected.items() if total[event] < least} == set()


def check_finds(walks: Walks[Any], mutant: str, count: int, *, first_seed: int) -> None:
    """A planted bug is found within so many walks, and again with the same seed."""
    failed = walks.search(count, first_seed=first_seed, mutant=mutant)
    assert failed is not None, f"{mutant} was not found: the walk has become blind"
    assert walks.walk(failed.seed, mutant).violation == failed.violation


def check_seed_is_all(walks: Walks[Any], count: int) -> None:
    """The same seeds give the same events in processes with different hash seeds."""
    outputs = outputs_elsewhere("-m", walks.module, "--walks", str(count), "--seed", "7")
    assert outputs[0] == outputs[1]
    assert f"{count} x walk" in outputs[0]
