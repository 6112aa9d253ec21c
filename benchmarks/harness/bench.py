"""The interface of a benchmark case.

A case is a name and a callable that returns table rows. It chooses the workload; `Bench` fixes the
duration, cores, disk and number of rounds for all cases.
"""

from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from pathlib import Path

from benchmarks.harness.contender import Contender, Place
from benchmarks.harness.load import Timing
from benchmarks.harness.report import NotMeasured, Result

OURS = "ss-govern"
"""Our own node's name, as a contender and in `Result.figures`."""


@dataclass(frozen=True, slots=True)
class Bench:
    """One invocation. `missing` names the contenders that cannot be started, and why.

    `directory` is on the disk of the checkout; whatever a case leaves in it is removed.
    `repeats` is the number of times a fault case injects its fault.
    """

    directory: Path
    server_cores: Sequence[int]
    load_cores: Sequence[int]
    rounds: int
    repeats: int
    quick: bool
    timing: Timing
    contenders: Sequence[Contender]
    missing: dict[str, NotMeasured]
    value: bytes
    say: Callable[[str], None]
    nacos_jar: Path | None = None
    """The server of a release of Nacos 2."""
    has_rnacos: bool = False

    @property
    def is_shared(self) -> bool:
        """Whether the servers and the load generator share cores, as in cluster runs."""
        return self.server_cores == self.load_cores

    def place(self, name: str) -> Place:
        """Return the directory (not yet created) and cores for a server."""
        return Place(self.directory / name.lower(), self.server_cores, self.load_cores)

    def warmed(self, contender: Contender) -> Timing:
        """Return the timing of a contender's first run after its start."""
        if self.quick:
            return self.timing
        return Timing(max(self.timing.warm_up_s, contender.warm_up_s), self.timing.measure_s)


@dataclass(frozen=True, slots=True)
class Case:
    """One or more rows of the table, and how to get them."""

    name: str
    run: Callable[[Bench], Awaitable[Sequence[Result]]]
    is_secured: bool = False
    """Whether it runs with TLS and access control, unless `--plain` is given."""
