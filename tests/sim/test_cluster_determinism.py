"""A cluster simulation depends only on its seed, not on the process that runs it."""

from __future__ import annotations

import pytest
from subprocesses import subprocess_digests


@pytest.mark.slow
@pytest.mark.parametrize("seed", [0, 7])
def test_a_seed_determines_the_run(seed: int) -> None:
    """Processes with different hash seeds and addresses produce identical runs."""
    one, other = subprocess_digests("--cluster", "--end-early", "--seed", str(seed))
    assert one == other
