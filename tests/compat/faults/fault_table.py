"""The table of faults and clients. Run as a module, it writes the last report into the manual.

test_stock_applications.py adds each column to the report as soon as it has measured it.
"""

from __future__ import annotations

import json
import re
import sys
from typing import NamedTuple

from harness.pages import ROOT

REPORT = ROOT / ".reports/compat/faults.json"
_LANGUAGES = ("en", "zh")
_ROWS = {
    "alibaba": ("Spring Cloud Alibaba", "Spring Cloud Alibaba"),
    "boot2": ("The same on Boot 2.7", "同上，Boot 2.7"),
    "starter": ("The same with our starter", "同上，使用我们的 starter"),
    "full2": ("Only our starter, Boot 2.7", "只用我们的 starter，Boot 2.7"),
    "full3": ("Only our starter, Boot 3.5", "只用我们的 starter，Boot 3.5"),
    "full4": ("Only our starter, Boot 4", "只用我们的 starter，Boot 4"),
    "eureka": ("Eureka and Config", "Eureka 和 Config"),
    "consul": ("Spring Cloud Consul", "Spring Cloud Consul"),
    "zookeeper": ("Spring Cloud Zookeeper", "Spring Cloud Zookeeper"),
    "go": ("Nacos, Go", "Nacos，Go"),
    "python": ("Nacos, Python", "Nacos，Python"),
    "dns": ("DNS", "DNS"),
    "gateway": ("The gateway", "网关"),
}
_TABLES = (
    {
        "killed": ("Killed", "被杀"),
        "paused": ("Paused", "暂停"),
        "cut_off": ("Cut off", "被隔离"),
        "full_disk": ("Full disk", "磁盘写满"),
        "large_packets": ("Large packets lost", "大包丢失"),
        "lost_majority": ("Majority lost", "失去多数"),
        "all_restart": ("All restart", "全部重启"),
        "restore": ("Restore", "从备份恢复"),
    },
    {
        "change": ("Change of configuration", "修改配置"),
        "deployment": ("Deployment", "部署"),
        "stop": ("Stop under calls", "调用中停止"),
    },
)
_WORDS = {
    "client": ("Client", "客户端"),
    "unlisted": ("unlisted", "曾离开列表"),
    "up": ("up", "正常"),
    "down": ("**down**", "**异常**"),
}
_TABLE = re.compile(r"^\| (?:Client|客户端) \|.*\n(?:\|.*\n)+", re.MULTILINE)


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

    def text(self, language: int = 0) -> str:
        counts = zip((self.calls, self.transactions, self.lookups), "CTL", strict=True)
        parts = [f"{self.delay_s} s"]
        parts += [f"{count} {unit}" for count, unit in counts if count]
        if self.unlisted:
            parts.append(_WORDS["unlisted"][language])
        outcome = ", ".join(parts)
        if self.health_s is None:
            return outcome
        health = _WORDS["down" if self.down else "up"][language]
        return f"{outcome}; {health} {self.health_s} s"


def _columns() -> dict[str, dict[str, Cell]]:
    columns = json.loads(REPORT.read_text()) if REPORT.exists() else {}
    return {
        name: {row: Cell(*cell) for row, cell in cells.items()} for name, cells in columns.items()
    }


def report(column: str, cells: dict[str, Cell]) -> None:
    REPORT.parent.mkdir(parents=True, exist_ok=True)
    REPORT.write_text(json.dumps(_columns() | {column: cells}))


def _table(titles: dict[str, tuple[str, str]], language: int) -> str:
    columns = [_columns()[name] for name in titles]
    lines = [[_WORDS["client"][language], *(title[language] for title in titles.values())]]
    for row, title in _ROWS.items():
        if all(row in cells for cells in columns):
            texts = (cells[row].text(language) for cells in columns)
            lines.append([title[language], *texts])
    head, *rows = (f"| {' | '.join(line)} |\n" for line in lines)
    return "".join((head, "|---" * len(lines[0]) + "|\n", *rows))


def main() -> None:
    columns, applications = _columns(), _ROWS.keys() - {"dns", "gateway"}
    names = (name for titles in _TABLES for name in titles)
    if lacking := [name for name in names if not applications <= columns.get(name, {}).keys()]:
        sys.exit(f"{REPORT} lacks a run of all applications for: {', '.join(lacking)}")
    for language, folder in enumerate(_LANGUAGES):
        page = ROOT / f"docs/{folder}/reference/client-faults.md"
        first, *rests = _TABLE.split(page.read_text("utf-8"))
        parts = (_table(each, language) + rest for each, rest in zip(_TABLES, rests, strict=True))
        page.write_text("".join((first, *parts)), "utf-8")


if __name__ == "__main__":
    main()
