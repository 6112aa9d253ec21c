"""Renders a stored result as the tables of the benchmarks' page and the READMEs. Pure."""

import re
from collections.abc import Iterator, Mapping
from typing import Literal, NotRequired, TypedDict

from benchmarks.harness.bench import OURS
from benchmarks.harness.report import Unit, humane

Language = Literal["en", "zh"]
Figures = Mapping[str, tuple[float, Unit]]
"""The value and the unit of one measure, by the name of the server."""


class Row(TypedDict):
    """A row of `rows.toml`."""

    step: str
    title: str
    peers: NotRequired[list[str]]
    en: str
    zh: str
    readme: NotRequired[dict[Language, str]]
    readme_peers: NotRequired[list[str]]


class Group(TypedDict):
    """Rows under one heading."""

    en: str
    zh: str
    row: list[Row]


class StoredRun(TypedDict):
    """The content of `result.json`."""

    version: str
    commit: str
    date: str
    machine: str
    versions: list[str]
    steps: dict[str, dict[str, Figures]]
    """For each step, its figures by their title."""


class MissingFigureError(LookupError):
    """A run lacks a figure that a row publishes."""


_BEGIN = "<!-- make figures writes {} -->"
_END = "<!-- end of the table -->"
_COLUMNS = {"en": ("What", "In comparison", "Step"), "zh": ("项目", "对比", "步骤")}
_ORIGIN = {
    "en": "These figures are from one run of version {version} (commit {commit}) on {date}. The"
    " machine was {machine}. The peers were {peers}.",
    "zh": "这些数字来自 {date} 对版本 {version}（提交 {commit}）的一次运行。机器为 {machine}。"
    "对比对象为 {peers}。",
}
_LEVEL_FACTOR_MAX = 1.1
"""One run cannot show who is ahead if the figures are closer than this."""
_STANDINGS = {
    "en": {"ahead": "**Ahead** of {}", "behind": "**Behind** {}", "level": "**Level** with {}"},
    "zh": {"ahead": "**领先**于 {}", "behind": "**落后**于 {}", "level": "与 {} **持平**"},
}


def figures_of(row: Row, measured: Mapping[str, Figures]) -> Figures:
    """Return a row's figures from those of its step, ours first. Raises MissingFigureError."""
    titles = [title for title in measured if re.fullmatch(row["title"], title)]
    if len(titles) != 1:
        raise MissingFigureError(f"{row['step']}: {len(titles)} results match {row['title']!r}")
    figures, names = measured[titles[0]], [OURS, *row.get("peers", ())]
    if missing := [name for name in names if name not in figures]:
        raise MissingFigureError(f"{row['step']}: {' and '.join(missing)} was not measured")
    return {name: figures[name] for name in names}


def _standing(ours: float, theirs: float, unit: Unit) -> Literal["ahead", "behind", "level"]:
    """Compare two figures. More is better for a rate; every other figure is a cost or a loss."""
    if max(ours, theirs) <= min(ours, theirs) * _LEVEL_FACTOR_MAX:
        return "level"
    is_better = ours > theirs if unit == "/s" else ours < theirs
    return "ahead" if is_better else "behind"


def _cells(row: Row, run: StoredRun, language: Language) -> str:
    (_, ours), *peers = figures_of(row, run["steps"][row["step"]]).items()
    compared = []
    for name, theirs in peers:
        ratio = f" ({ours[0] / theirs[0]:.2f} ×)" if ours[0] and theirs[0] else ""
        standing = _STANDINGS[language][_standing(ours[0], *theirs)].format(name)
        compared.append(f"{standing}: {humane(*theirs)}{ratio}")
    return f"{humane(*ours)} | {'; '.join(compared)}"


def page_table(groups: list[Group], run: StoredRun, language: Language) -> Iterator[str]:
    """Yield the lines of the whole table, and of the sentence that names its run."""
    what, compared, step = _COLUMNS[language]
    yield f"| {what} | {OURS} | {compared} | {step} |"
    yield "|---|---:|---|---|"
    for group in groups:
        yield f"| **{group[language]}** | | | |"
        for row in group["row"]:
            yield f"| {row[language]} | {_cells(row, run, language)} | `{row['step']}` |"
    yield ""
    yield _ORIGIN[language].format(**run, peers=", ".join(run["versions"]))


def readme_table(groups: list[Group], run: StoredRun, language: Language) -> Iterator[str]:
    """Yield the lines of a README's table."""
    what, compared, _ = _COLUMNS[language]
    yield f"| {what} | {OURS} | {compared} |"
    yield "|---|---:|---|"
    for row in (row for group in groups for row in group["row"] if "readme" in row):
        figures = figures_of(row, run["steps"][row["step"]])
        ours, compared_with = figures[OURS], []
        for peer in row.get("readme_peers", row["peers"][:1]):
            standing = _STANDINGS[language][_standing(ours[0], *figures[peer])].format(peer)
            compared_with.append(f"{standing}: {humane(*figures[peer])}")
        yield f"| {row['readme'][language]} | {humane(*ours)} | {'; '.join(compared_with)} |"


def with_table(document: str, lines: Iterator[str], name: str = "this table") -> str:
    """Return a document with its marked table replaced. Raises ValueError if it has no marks."""
    start = document.index(begin := _BEGIN.format(name))
    end = document.index(_END, start)
    return "\n".join([document[:start] + begin, "", *lines, "", document[end:]])
