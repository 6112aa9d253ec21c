"""A cluster takes one course for one seed, whatever the process it is simulated in."""

from __future__ import annotations

import pytest
from subprocesses import subprocess_digests


@pytest.mark.slow
@pytest.mark.parametrize("seed", [0, 7])
def test_one_seed_one_course(seed: int) -> None:
    """Processes with different hash seeds and addresses do the very same things."""
    one, other = subprocess_digests("--cluster", "--seed", str(seed))
    assert one == other
