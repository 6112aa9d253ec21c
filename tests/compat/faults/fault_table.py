"""The table of faults and clients. Run as a module, it writes the last report into its page.

test_stock_applications.py adds each column to the report as soon as it has measured it.
"""

from __future__ import annotations

import json
import re
import sys
from typing import NamedTuple

from harness.pages import ROOT

REPORT = ROOT / ".reports/compat/faults.json"
_PAGE = ROOT / "docs/contributing/client-faults.md"
_ROWS = {
    "alibaba": "Spring Cloud Alibaba",
    "boot2": "The same on Boot 2.7",
    "starter": "The same with our starter",
    "full2": "Only our starter, Boot 2.7",
    "full3": "Only our starter, Boot 3.5",
    "full4": "Only our starter, Boot 4",
    "eureka": "Eureka and Config",
    "consul": "Spring Cloud Consul",
    "zookeeper": "Spring Cloud Zookeeper",
    "go": "Nacos, Go",
    "python": "Nacos, Python",
    "dns": "DNS",
    "gateway": "The gateway",
}
_TABLES = (
    {
        "killed": "Killed",
        "paused": "Paused",
        "cut_off": "Cut off",
        "full_disk": "Full disk",
        "large_packets": "Large packets lost",
        "lost_majority": "Majority lost",
        "all_restart": "All restart",
        "restore": "Restore",
    },
    {
        "change": "Change of configuration",
        "deployment": "Deployment",
        "stop": "Stop under calls",
    },
)
_TABLE = re.compile(r"^\| Client \|.*\n(?:\|.*\n)+", re.MULTILINE)


class Cell(NamedTuple):
    """What one fault did to one client."""

    delay_s: int
    """How long the change took to arrive."""
    calls: int
    transactions: int
    lookups: int
    """This and the two fields before it count failures."""
    unlisted: bool
    """Whether a running instance was missing from a list."""
    down: bool
    """Whether the application's health check failed."""
    health_s: float | None
    """The duration of the slowest health check, if the application has one."""

    def text(self) -> str:
        counts = zip((self.calls, self.transactions, self.lookups), "CTL", strict=True)
        parts = [f"{self.delay_s} s"]
        parts += [f"{count} {unit}" for count, unit in counts if count]
        if self.unlisted:
            parts.append("unlisted")
        outcome = ", ".join(parts)
        if self.health_s is None:
            return outcome
        health = "**down**" if self.down else "up"
        return f"{outcome}; {health} {self.health_s} s"


def _columns() -> dict[str, dict[str, Cell]]:
    columns = json.loads(REPORT.read_text()) if REPORT.exists() else {}
    return {
        name: {row: Cell(*cell) for row, cell in cells.items()} for name, cells in columns.items()
    }


def report(column: str, cells: dict[str, Cell]) -> None:
    REPORT.parent.mkdir(parents=True, exist_ok=True)
    REPORT.write_text(json.dumps(_columns() | {column: cells}))


def _table(titles: dict[str, str]) -> str:
    columns = [_columns()[name] for name in titles]
    lines = [["Client", *titles.values()]]
    for row, title in _ROWS.items():
        if all(row in cells for cells in columns):
            texts = (cells[row].text() for cells in columns)
            lines.append([title, *texts])
    head, *rows = (f"| {' | '.join(line)} |\n" for line in lines)
    return "".join((head, "|---" * len(lines[0]) + "|\n", *rows))


def main() -> None:
    columns, applications = _columns(), _ROWS.keys() - {"dns", "gateway"}
    names = (name for titles in _TABLES for name in titles)
    if lacking := [name for name in names if not applications <= columns.get(name, {}).keys()]:
        sys.exit(f"{REPORT} lacks a run of all applications for: {', '.join(lacking)}")
    first, *rests = _TABLE.split(_PAGE.read_text("utf-8"))
    parts = (_table(titles) + rest for titles, rest in zip(_TABLES, rests, strict=True))
    _PAGE.write_text("".join((first, *parts)), "utf-8")


if __name__ == "__main__":
    main()
