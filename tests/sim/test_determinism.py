"""A simulation depends only on its seed."""

from __future__ import annotations

import busy_world
import pytest
from subprocesses import subprocess_outputs


@pytest.mark.slow
def test_a_seed_gives_the_same_trace_in_any_interpreter() -> None:
    """A trace does not depend on hash seeds, addresses or earlier runs."""
    digests = [output.strip() for output in subprocess_outputs(busy_world.__file__, "1")]
    digests += [busy_world.run(1), busy_world.run(1)]
    assert len(set(digests)) == 1


def test_another_seed_gives_another_trace() -> None:
    """Different seeds produce different digests."""
    assert busy_world.run(1, seconds=1.0) != busy_world.run(2, seconds=1.0)


def test_a_digest_notices_a_single_byte() -> None:
    """Changing one sent byte changes the digest."""
    digests = [busy_world.run(1, text, seconds=1.0) for text in (b"hello", b"hello", b"hellp")]
    assert digests[0] == digests[1] != digests[2]
