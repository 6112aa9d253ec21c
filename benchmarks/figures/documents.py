"""The files of the published figures: the plan, the stored result, and the documents."""

import tomllib
from pathlib import Path
from typing import TypedDict, cast, get_args

from benchmarks.figures import tables
from benchmarks.figures.growth_table import growth_table

ROOT = Path(__file__).resolve().parents[2]
RESULT = Path(__file__).with_name("result.json")


class Plan(TypedDict):
    """The content of `rows.toml`."""

    steps: dict[str, list[str]]
    group: list[tables.Group]


PLAN = cast("Plan", tomllib.loads(Path(__file__).with_name("rows.toml").read_text("utf-8")))


def rendered(run: tables.StoredRun) -> dict[Path, str]:
    """Return the text that each document should have. Raises MissingFigureError."""
    groups, steps = PLAN["group"], run["steps"]
    growth = steps["growth"] | steps["own-growth"] | steps["starter-growth"]
    lines = {
        "README.md": tables.readme_table(groups, run, "en"),
        "README.zh-CN.md": tables.readme_table(groups, run, "zh"),
        "docs/en/explanation/benchmarks.md": tables.page_table(groups, run, "en"),
        "docs/zh/explanation/benchmarks.md": tables.page_table(groups, run, "zh"),
    }
    texts = {
        ROOT / name: tables.with_table((ROOT / name).read_text("utf-8"), table)
        for name, table in lines.items()
    }
    for language in get_args(tables.Language):
        page = ROOT / "docs" / language / "explanation" / "benchmarks.md"
        table = growth_table(growth, language)
        texts[page] = tables.with_table(texts[page], table, "the table of growth")
    return texts
