"""The result of a seed, and the log lines and trace that explain it."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field

from ssgovern_sim.judges.claims import Claims
from ssgovern_sim.world.loop import SimLoop
from ssgovern_sim.world.trace import TraceKind
from ssgovern_sim.world.world import World

_TOO_COMMON = frozenset({TraceKind.BATCH, TraceKind.SEGMENT, TraceKind.DISK, TraceKind.CONNECT})


@dataclass(frozen=True, slots=True)
class Result:
    """The outcome of one seed."""

    seed: int
    digest: str
    violations: tuple[str, ...]
    scenario: str
    virtual_s: float
    events: int
    committed: int
    acknowledged: int
    expired: int
    starts: int
    faults: dict[str, int]
    story: tuple[str, ...]
    """The injected faults and all log lines, in time order. Filled only if the run is traced."""
    counts: dict[str, int] = field(default_factory=dict)
    """Counters of internal events, such as elections."""

    @property
    def is_clean(self) -> bool:
        return not self.violations


class _LogChecker(logging.Handler):
    """Records log lines, and reports those that indicate a bug as violations."""

    def __init__(self, world: World, checker: Claims) -> None:
        super().__init__()
        self._world = world
        self._checker = checker
        self.logged: list[tuple[float, str]] = []

    def emit(self, record: logging.LogRecord) -> None:
        loop = asyncio._get_running_loop()
        who = loop.process.name if isinstance(loop, SimLoop) else "-"
        message = f"{who} {record.name}: {record.getMessage()}"
        self.logged.append((self._world.now, message))
        at_fault = record.levelno >= logging.CRITICAL or (
            record.levelno >= logging.ERROR and record.name == "ssgovern.client"
        )
        if at_fault:
            cause = f": {record.exc_info[1]!r}" if record.exc_info else ""
            self._checker.fail(f"B1: logged: {message}{cause}")


@contextmanager
def capture_logs(
    world: World, checker: Claims, *, verbose: bool
) -> Iterator[list[tuple[float, str]]]:
    """Redirect all logs to the checker; yield the list of (time, message) pairs."""
    logger = logging.getLogger("ssgovern")
    judge = _LogChecker(world, checker)
    handlers, level, propagate = logger.handlers, logger.level, logger.propagate
    logger.handlers, logger.propagate = [judge], False
    logger.setLevel(logging.INFO if verbose else logging.WARNING)
    try:
        yield judge.logged
    finally:
        logger.handlers, logger.propagate = handlers, propagate
        logger.setLevel(level)


def trace_lines(world: World, logged: list[tuple[float, str]]) -> tuple[str, ...]:
    if world.trace.entries is None:
        return ()
    lines = [(when, f"{when:12.6f} {message}") for when, message in logged]
    lines += [
        (entry.when, str(entry)) for entry in world.trace.entries if entry.kind not in _TOO_COMMON
    ]
    return tuple(line for _, line in sorted(lines, key=lambda item: item[0]))
