"""A node and its clients under faults: fixed seeds, at every change."""

from __future__ import annotations

import pytest

from ssgovern_sim.cluster.harness import simulate_node


def test_a_short_run_finds_nothing() -> None:
    """Every checker holds through a few seconds of faults, the heal and a clean stop."""
    result = simulate_node(0, minutes=0.1, ends_early=True)

    assert result.is_clean, f"{result.violations}\n{result.scenario}"
    assert result.acknowledged


@pytest.mark.slow
def test_the_smoke_set_finds_nothing_and_sees_enough() -> None:
    """Every checker holds through faults, heals and a clean stop."""
    results = [simulate_node(seed, ends_early=True) for seed in (0, 11)]

    for result in results:
        assert result.is_clean, (
            f"{result.violations}\n{result.scenario}\n"
            f"again: python -m ssgovern_sim --end-early --seed {result.seed} --trace"
        )
        assert result.faults
    assert sum(result.acknowledged for result in results) > 100
    assert sum(result.starts for result in results) > 6
