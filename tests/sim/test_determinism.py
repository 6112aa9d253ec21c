"""A simulation depends only on its seed."""

from __future__ import annotations

import busy_world
import pytest
from subprocesses import subprocess_outputs


@pytest.fixture(scope="module")
def digest() -> str:
    """The digest of seed 1."""
    return busy_world.run(1)


@pytest.mark.slow
def test_a_seed_gives_the_same_trace_in_any_interpreter(digest: str) -> None:
    """A trace does not depend on hash seeds, addresses or earlier runs."""
    digests = [output.strip() for output in subprocess_outputs(busy_world.__file__, "1")]
    digests += [digest, busy_world.run(1)]
    assert len(set(digests)) == 1


def test_another_seed_gives_another_trace(digest: str) -> None:
    """Different seeds produce different digests."""
    assert digest != busy_world.run(2)


def test_a_digest_notices_a_single_byte(digest: str) -> None:
    """Changing one sent byte changes the digest."""
    assert digest != busy_world.run(1, greeting=b"hellp")
