"""A simulation of the production node and SDK depends only on its seed."""

from __future__ import annotations

import pytest
from subprocesses import subprocess_digests

from ssgovern_sim.cluster.harness import simulate_node


@pytest.mark.slow
@pytest.mark.parametrize("seed", [2, 15])
def test_a_seed_determines_the_run_in_any_process(seed: int) -> None:
    """Processes with different hash seeds and addresses produce identical runs."""
    digest = simulate_node(seed, ends_early=True).digest
    assert subprocess_digests("--end-early", "--seed", str(seed)) == [digest] * 2
