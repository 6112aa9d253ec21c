"""Seeded traffic of a service's direct callers, for `judge.py`.

The first caller receives as many calls as the service, and the others a tenth to all of that. All
fail 0.1 % of their calls. The first three, and every tenth of the others, have one trouble:

- `noisy`: 1 to 4 % of the calls fail, and about every five minutes 10 to 50 % do, for 10 to 60 s.
- `deploying`: within 400 s of the rollout's start, a new version replaces the old one in a minute.
  Half of them fail 30 % of their calls, and half of those are taken back in 1 to 5 minutes.
- `with outages`: 20 to 100 % of the calls fail once, for 1 to 10 minutes, during the rollout.
"""

from __future__ import annotations

import math
import random
from collections.abc import Callable
from typing import NamedTuple

from ssgovern.capabilities.rollouts.judging.tally import Calls


class _Spell(NamedTuple):
    from_s: float
    until_s: float
    failing: float


class CallerTraffic:
    """The callers of one rollout. Times are in seconds from its start."""

    def __init__(
        self,
        callers: int,
        trouble: str,
        rate: float,
        rng: random.Random,
        binomial: Callable[[int, float], int],
    ) -> None:
        self._trouble, self._rng, self._binomial = trouble, rng, binomial
        self._rates = [rate * (rng.uniform(0.1, 1) if n else 1) for n in range(callers)]
        self._spells = [self._drawn_spells() if n < 3 or not n % 10 else [] for n in range(callers)]

    def _drawn_spells(self) -> list[_Spell]:
        rng = self._rng
        if self._trouble == "deploying":
            from_s, failing = rng.uniform(0, 400), rng.choice((0.0, 0.3))
            length_s = rng.uniform(60, 300) if failing and rng.random() < 0.5 else math.inf
            return [_Spell(from_s, from_s + length_s, failing)]
        if self._trouble == "with outages":
            from_s = rng.uniform(0, 1_200)
            return [_Spell(from_s, from_s + rng.uniform(60, 600), rng.uniform(0.2, 1))]
        if self._trouble != "noisy":
            return []
        starts_s = [rng.uniform(-600, 6_600) for _ in range(24)]
        bursts = [
            _Spell(start_s, start_s + rng.uniform(10, 60), rng.uniform(0.1, 0.5))
            for start_s in starts_s
        ]
        return [_Spell(-math.inf, math.inf, rng.uniform(0.01, 0.04)), *bursts]

    def draw(self, start_s: int, broken: float) -> dict[str, dict[str, Calls]]:
        """Return ten seconds of calls by caller and version. `broken` hits the first caller."""
        drawn = {}
        for number, (rate, spells) in enumerate(zip(self._rates, self._spells, strict=True)):
            now = [spell for spell in spells if spell.from_s <= start_s < spell.until_s]
            own, usual = sum(spell.failing for spell in now), 0.001 + (0 if number else broken)
            versions = {"a": (1.0, own)}
            if now and self._trouble == "deploying":
                share = min(1.0, (start_s - now[0].from_s) / 60)
                versions = {"a": (1 - share, 0.0), "b": (share, own)}
            drawn[f"caller-{number}"] = {
                version: Calls(calls, self._binomial(calls, 1 - (1 - usual) * (1 - failing)))
                for version, (share, failing) in versions.items()
                if (calls := self._binomial(10**6, rate * share / 1e5))
            }
        return {name: counts for name, counts in drawn.items() if counts}
