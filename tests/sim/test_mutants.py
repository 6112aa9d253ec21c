"""Scenarios with one node find every planted bug within a budget of seeds."""

from __future__ import annotations

import inspect
from collections.abc import Callable
from types import ModuleType

import pytest
from seed_search import SeedSearch

from ssgovern_sim.cluster.harness import simulate_node
from ssgovern_sim.cluster.mutants import CLUSTER_MUTANTS
from ssgovern_sim.cluster.node_mutants import NODE_MUTANTS
from ssgovern_sim.cluster.one_node import draw_one_node
from ssgovern_sim.taps import Method, Taps

_SEEDS = 100
_SEEDS_OF_RARE_BUGS = {"retry_failed_sync": 300}
_LIKELIEST_WITH = {
    "ack_before_sync": "power",
    "retry_failed_sync": "sync_error",
    "disk_full_keeps_proposals": "disk_full",
    "refused_batch_stays": "disk_full",
    "expiry_ignores_stall": "pause_any",
    "protection_never_ends": "mass_kill",
    "slow_subscriber_skips": "SEND_BUFFER_BYTES",
}
"""Seeds that draw this fault or knob are tried first, because other seeds rarely find the bug."""


class _CheckedTaps(Taps):
    def replace(
        self, owner: type | ModuleType, name: str, make: Callable[[Method], object]
    ) -> None:
        original = getattr(owner, name)
        super().replace(owner, name, make)
        if inspect.isfunction(original):
            accepted = inspect.getfullargspec(original)
            replacement = inspect.signature(getattr(owner, name))
            replacement.bind(*accepted.args, **dict.fromkeys(accepted.kwonlyargs))


@pytest.mark.parametrize("name", NODE_MUTANTS | CLUSTER_MUTANTS)
def test_a_planted_bug_accepts_the_arguments_of_the_code_that_it_replaces(name: str) -> None:
    """A changed signature raises a TypeError here, long before the slow search for seeds runs."""
    with _CheckedTaps() as taps:
        (NODE_MUTANTS | CLUSTER_MUTANTS)[name].plant(taps)


@pytest.mark.slow
@pytest.mark.parametrize("name", NODE_MUTANTS)
def test_a_planted_bug_is_found_within_its_budget(name: str, search: SeedSearch) -> None:
    """Each mutant is caught for its bug, not for being out of date with the code it replaces."""

    def violation_of(seed: int) -> str:
        return "\n".join(simulate_node(seed, mutant=NODE_MUTANTS[name], ends_early=True).violations)

    def is_unlikely(seed: int) -> bool:
        scenario = draw_one_node(seed)
        return _LIKELIEST_WITH.get(name) not in (*scenario.faults, *scenario.knobs)

    seeds = sorted(range(_SEEDS_OF_RARE_BUGS.get(name, _SEEDS)), key=is_unlikely)
    _, violation = search.find(seeds, violation_of)
    assert "AttributeError" not in violation
    assert "TypeError" not in violation
