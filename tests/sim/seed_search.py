"""The search for a seed that finds a planted bug, starting with the seed that found it last time.

A test demands that some seed of a range finds the bug. `finding_seeds.json` only changes the order
of the attempts, so a stale or missing entry costs time but does not fail the test. After a
change to the simulator, `pytest tests/sim -k 'bug and found' --rewrite` refreshes the file.
"""

from __future__ import annotations

import fcntl
import json
from collections.abc import Callable, Sequence
from pathlib import Path

_RECORDED = Path(__file__).with_name("finding_seeds.json")


class SeedSearch:
    """The search of one test; the fixture `search` provides it."""

    def __init__(self, test: str, *, rewrite: bool) -> None:
        self._test = test
        self._rewrite = rewrite

    def find(self, seeds: Sequence[int], violation_of: Callable[[int], str]) -> tuple[int, str]:
        """Return a seed and the violation that it causes; fail if every seed runs clean."""
        with _RECORDED.open() as file:
            fcntl.flock(file, fcntl.LOCK_SH)
            recorded = json.load(file).get(self._test)
        for seed in sorted(seeds, key=lambda seed: seed != recorded):
            if violation := violation_of(seed):
                if self._rewrite:
                    self._record(seed)
                return seed, violation
        raise AssertionError(f"no seed in {seeds} finds the planted bug")

    def _record(self, seed: int) -> None:
        with _RECORDED.open("r+") as file:
            fcntl.flock(file, fcntl.LOCK_EX)
            seeds = {**json.load(file), self._test: seed}
            file.seek(0)
            file.write(json.dumps(seeds, indent=2, sort_keys=True) + "\n")
            file.truncate()
