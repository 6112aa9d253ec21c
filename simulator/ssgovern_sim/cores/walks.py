"""The common parts of all random walks: running many seeds, reporting, and the command line.

A walk is a function of a seed and an optional planted bug.
"""

from __future__ import annotations

import argparse
import sys
from collections import Counter
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field


class ViolationError(AssertionError):
    """An invariant does not hold."""


@dataclass(slots=True)
class WalkReport:
    """The result of one walk."""

    seed: int
    counts: Counter[str] = field(default_factory=Counter)
    """How often each kind of event happened."""
    violation: str = ""
    """The invariant that was violated, or an empty string if none was."""
    story: list[str] = field(default_factory=list)
    digest: str = ""
    """The trace digest, for walks that run in a `World`."""


class Walks[Bug]:
    """Runs one kind of random walk over many seeds, optionally with a planted bug."""

    def __init__(
        self,
        module: str,
        walk: Callable[[int, Bug], WalkReport],
        honest: Bug,
        mutants: Mapping[str, Bug],
        *,
        count: int,
    ) -> None:
        """`module` is the module that runs these walks with `python -m`. `count` is the number of
        walks to run by default.
        """
        self.module = module
        self.mutants = mutants
        self._walk = walk
        self._honest = honest
        self._count = count

    def walk(self, seed: int, mutant: str = "") -> WalkReport:
        """Walk once. `mutant` names the bug to plant."""
        report = self._walk(seed, self.mutants[mutant] if mutant else self._honest)
        report.counts["walk"] += 1
        return report

    def search(
        self,
        count: int,
        *,
        first_seed: int = 0,
        mutant: str = "",
        total: Counter[str] | None = None,
    ) -> WalkReport | None:
        """Run a walk for each seed. Return the first report with a violation, or None.

        The event counts of all walks are added to `total`.
        """
        for seed in range(first_seed, first_seed + count):
            report = self.walk(seed, mutant)
            if total is not None:
                total.update(report.counts)
            if report.violation:
                return report
        return None

    def main(self, arguments: list[str] | None = None) -> int:
        """Run the command and return its exit code, which is 1 if an invariant was violated."""
        parser = argparse.ArgumentParser(prog=f"python -m {self.module}")
        parser.add_argument("--walks", type=int, default=self._count, help="number of walks")
        parser.add_argument("--seed", type=int, default=0, help="seed of the first walk")
        parser.add_argument(
            "--mutant", choices=sorted(self.mutants), default="", help="bug to plant"
        )
        options = parser.parse_args(arguments)
        total: Counter[str] = Counter()
        failed = self.search(
            options.walks, first_seed=options.seed, mutant=options.mutant, total=total
        )
        for event, count in sorted(total.items()):
            print(f"{count:12,} x {event}")
        if failed is None:
            return 0
        print(*failed.story, f"seed {failed.seed}: {failed.violation}", sep="\n")
        again = f" --mutant {options.mutant}" if options.mutant else ""
        print(f"again: python -m {self.module} --walks 1 --seed {failed.seed}{again}")
        return 1

    def run(self) -> None:
        """Run the command line and exit with its code."""
        sys.exit(self.main())
