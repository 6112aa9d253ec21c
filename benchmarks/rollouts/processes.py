"""Seeded samples of JVMs, for `judge.py`.

A heap starts 10 to 25 % full. Its use after collection is updated as a JVM does it: when the old
generation has grown by two thirds, or never if the heap has a fixed size, and then every 10 to 90 s
once it is 70 % full. Up to 5 % of the heap is garbage that has survived. Half of the JVMs report
only once a minute. Each call to the new version adds to its heap:

- `leak`: with all traffic, the heap is full after 10 to 20 minutes. Calls fail from 97 % on.
- `cache`: it grows as fast, up to 35 to 60 % of the heap, and then stops at once.
- `slow cache`: it approaches that size ever more slowly, with a time constant of 3 to 15 minutes.
"""

from __future__ import annotations

import math
import random

from ssgovern.capabilities.rollouts.judging.resources import ProcessFigures, VersionProcesses

_LIMIT_BYTES = 1 << 30


class Heap:
    """The heap of the first new instance, beside that of an old one. Sizes are shares of 1."""

    def __init__(self, kind: str, seed: str) -> None:
        self.kind, self._rng = kind, random.Random(seed)
        uniform, choice = self._rng.uniform, self._rng.choice
        self._base = self._live = self._collected = uniform(0.1, 0.25)
        self._rate = (1 - self._base) / uniform(600, 1_200)
        self._top, self._constant_s = uniform(0.35, 0.6), uniform(180, 900)
        self._growth, self._every_s = choice((5 / 3, math.inf)), choice((30, 60))
        self._next_s = 0.0
        self._samples: list[tuple[int, float]] = []
        self.full_s = math.inf

    def run(self, start_s: int, load: float) -> None:
        """Let ten seconds pass. `load` is 1 for an instance's part of all traffic."""
        if self.kind == "slow cache":
            self._live += (self._top - self._live) * 10 * load / self._constant_s
        else:
            top = 1 if self.kind == "leak" else self._top
            self._live = min(top, self._live + 10 * load * self._rate)
        if self._live >= 0.97:
            self.full_s = min(self.full_s, start_s)
        # A full cache evicts, and that garbage brings collections too.
        is_pressed = self._live >= (0.7 if self.kind == "leak" else 0.9 * self._top)
        if self._live >= self._growth * self._collected or (is_pressed and start_s >= self._next_s):
            self._collected, self._next_s = self._live, start_s + self._rng.uniform(10, 90)
        if self.kind and not start_s % self._every_s:
            used = min(1, self._collected + self._rng.uniform(0, 0.05))
            self._samples.append((1000 * start_s, used * _LIMIT_BYTES))

    def seen_at(self, now_ms: int) -> VersionProcesses:
        """Return the samples that a driver has read: those that are 40 s old."""
        samples = [sample for sample in self._samples if sample[0] <= now_ms - 40_000][-60:]
        old = ProcessFigures("old", {"memory": [(0, self._base * _LIMIT_BYTES)]})
        return VersionProcesses([ProcessFigures("new", {"memory": samples}, _LIMIT_BYTES)], [old])
