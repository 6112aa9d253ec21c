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
    others: NotRequired[list[StoredRun]]
    """The runs of the steps that this run lacks."""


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
_OTHER = {
    "en": "The steps {names} are from another run, of commit {commit} on {date}. Its machine was"
    " {machine}.",
    "zh": "步骤 {names} 来自 {date} 对提交 {commit} 的另一次运行。那次的机器为 {machine}。",
}
_UNMEASURED = {
    "en": "The steps {names} have not been measured yet, so their rows are missing.",
    "zh": "步骤 {names} 尚未测量，因此表中没有它们的行。",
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


def steps_of(run: StoredRun) -> dict[str, dict[str, Figures]]:
    """Return the newest figures of each step."""
    return {k: v for stored in (run, *run.get("others", ())) for k, v in stored["steps"].items()}


def _cells(row: Row, run: StoredRun, language: Language) -> str:
    (_, ours), *peers = figures_of(row, steps_of(run)[row["step"]]).items()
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
    measured = steps_of(run)
    for group in groups:
        if rows := [row for row in group["row"] if row["step"] in measured]:
            yield f"| **{group[language]}** | | | |"
        for row in rows:
            yield f"| {row[language]} | {_cells(row, run, language)} | `{row['step']}` |"
    yield ""
    yield _ORIGIN[language].format(**run, peers=", ".join(run["versions"]))
    for other in run.get("others", ()):
        yield ""
        yield _OTHER[language].format(
            **other, names=", ".join(f"`{step}`" for step in other["steps"])
        )
    planned = dict.fromkeys(row["step"] for group in groups for row in group["row"])
    if names := ", ".join(f"`{step_name}`" for step_name in planned if step_name not in measured):
        yield ""
        yield _UNMEASURED[language].format(names=names)


def readme_table(groups: list[Group], run: StoredRun, language: Language) -> Iterator[str]:
    """Yield the lines of a README's table."""
    what, compared, _ = _COLUMNS[language]
    yield f"| {what} | {OURS} | {compared} |"
    yield "|---|---:|---|"
    for row in (row for group in groups for row in group["row"] if "readme" in row):
        if (measured := steps_of(run).get(row["step"])) is None:
            continue
        figures = figures_of(row, measured)
        ours, compared_with = figures[OURS], []
        for peer in row.get("readme_peers", row["peers"][:1]):
            standing = _STANDINGS[language][_standing(ours[0], *figures[peer])].format(peer)
            compared_with.append(f"{standing}: {humane(*figures[peer])}")
        yield f"| {row['readme'][language]} | {humane(*ours)} | {'; '.join(compared_with)} |"


def with_newest(run: StoredRun, newest: StoredRun) -> StoredRun:
    """Keep only each step's newest figures, under the run that has the most of them."""
    runs = [stored.copy() for stored in (run, *run.get("others", ()))]
    for stored in runs:
        stored["steps"] = {k: v for k, v in stored["steps"].items() if k not in newest["steps"]}
        stored.pop("others", None)
    first, *others = sorted([*runs, newest.copy()], key=lambda stored: -len(stored["steps"]))
    first["others"] = [stored for stored in others if stored["steps"]]
    return first


def with_table(document: str, lines: Iterator[str], name: str = "this table") -> str:
    """Return a document with its marked table replaced. Raises ValueError if it has no marks."""
    start = document.index(begin := _BEGIN.format(name))
    end = document.index(_END, start)
    return "\n".join([document[:start] + begin, "", *lines, "", document[end:]])
