"""The whole stack, production node and SDK, takes one course for one seed."""

from __future__ import annotations

import pytest
from subprocesses import subprocess_digests

from ssgovern.sim.cluster.harness import simulate_node


@pytest.mark.slow
@pytest.mark.parametrize("seed", [2, 15])
def test_one_seed_one_course_whatever_the_process(seed: int) -> None:
    """Processes with different hash seeds and addresses do the very same things."""
    assert subprocess_digests("--seed", str(seed)) == [simulate_node(seed).digest] * 2
