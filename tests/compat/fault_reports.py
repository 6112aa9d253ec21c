"""Collects what the programs in faults/ see, and reduces it to the cells of the table.

The test advances a *tick*, which it publishes as an item and as the port of an instance. A program
prints `KIND ROLE SUBJECT VALUE`: its `list` of ports, the tick in its `item` or in the response to
a `call`, or the outcome of a `write`. The value `false` is a failure.
"""

from __future__ import annotations

import re
import time
from collections import defaultdict
from typing import NamedTuple

FIRST_TICK = 10_000
RUNNING = {
    8001: "nacos-java",
    8002: "eureka",
    8003: "zookeeper",
    8004: "starter",
    8005: "nacos-go",
    8006: "nacos-python",
    8007: "consul",
}
"""The kind of client that has registered each port."""
_LINE = re.compile(r"(\S+) (reader|writer) (list|item|call|write) (.*)")


class Cell(NamedTuple):
    """What one fault did to one kind of client."""

    old_s: int
    """The longest time that an acknowledged change took to reach one of them."""
    failed_writes: int
    failed_reads: int
    was_unlisted: bool
    """Whether its running instance was missing from any client's list."""

    def __str__(self) -> str:
        counts = [
            f"{n} {unit}" for n, unit in ((self.failed_writes, "W"), (self.failed_reads, "R")) if n
        ]
        return ", ".join([f"{self.old_s} s", *counts, *(["unlisted"] if self.was_unlisted else [])])


class Reports:
    """The present view of every client, and the harm since `reset`."""

    def __init__(self) -> None:
        self.acknowledged_s: dict[int, float] = {}
        """When each tick was completely written."""
        self.ticks: dict[tuple[str, str, str], int] = {}
        self.missing: dict[tuple[str, str], set[str]] = {}
        self.is_writing: dict[str, bool] = {}
        self.counted_from = FIRST_TICK
        """Earlier ticks do not make data old: no client can fetch them during an outage."""
        self.reset()

    def reset(self) -> None:
        self._old_s: dict[str, float] = defaultdict(float)
        self._failed: dict[tuple[str, bool], int] = defaultdict(int)
        self._unlisted: set[str] = set()

    def on_line(self, line: str) -> None:
        if (match := _LINE.match(line.lower())) is None:
            return
        kind, role, subject, value = match.groups()
        if subject == "write":
            self.is_writing[kind] = value == "true"
        if value == "false":
            self._failed[kind, subject == "write"] += 1
            return
        numbers = set(map(int, re.findall(r"\d+", value)))
        if max(numbers, default=0) >= FIRST_TICK:
            # A node that wakes from a pause briefly serves what it had; a restore does so too.
            view = kind, role, subject
            self.ticks[view] = max(*numbers, self.ticks.get(view, 0))
        if subject == "list":
            self.missing[kind, role] = {RUNNING[port] for port in RUNNING.keys() - numbers}
            self._unlisted |= self.missing[kind, role]

    def measure(self) -> None:
        now_s = time.monotonic()
        for (kind, _, _), tick in dict(self.ticks).items():
            old_s = now_s - self.acknowledged_s.get(max(tick + 1, self.counted_from), now_s)
            self._old_s[kind] = max(self._old_s[kind], old_s)

    def behind(self, tick: int) -> list[tuple[str, str, str]]:
        """Return the views that lack a tick."""
        return [view for view, seen in dict(self.ticks).items() if seen < tick]

    def cell(self, kind: str) -> Cell:
        failed = self._failed[kind, True], self._failed[kind, False]
        return Cell(round(self._old_s[kind]), *failed, kind in self._unlisted)
