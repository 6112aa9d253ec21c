"""A pytest plugin that puts each test in exactly one stage, and runs stages with `--stage`.

A test's folder decides, unless it is marked `long`, `slow` or `stage(NAME)`.
"""

from __future__ import annotations

import json
from collections import Counter
from pathlib import Path

import pytest

TARGETS = {
    "fast": "test",
    "smoke": "test",
    "e2e": "test-e2e",
    "console": "test-console",
    "privileged": "test-privileged",
    "release": "test-release",
    "sim": "test-sim",
    "compiled": "test-compiled",
    "long": "compat",
}
"""The make target that runs each stage."""

_REAL_FOLDERS = {"integration": "e2e", "console": "console"}


def stage_of(item: pytest.Item) -> str:
    folder = item.path.relative_to(item.config.rootpath / "tests").parts[0]
    if item.get_closest_marker("long"):
        if folder not in _REAL_FOLDERS:
            raise pytest.UsageError(f"no target runs {item.nodeid}: mark it `slow`, not `long`")
        return "long"
    if marker := item.get_closest_marker("stage"):
        if marker.args[0] not in TARGETS.keys() - {"long"}:
            raise pytest.UsageError(f"no target runs {item.nodeid}: its stage is unknown")
        return str(marker.args[0])
    if folder in _REAL_FOLDERS:
        return _REAL_FOLDERS[folder]
    if item.get_closest_marker("slow"):
        return "sim"
    return "compiled" if "twins" in getattr(item, "fixturenames", ()) else "fast"


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption(
        "--stage", action="append", choices=list(TARGETS), help="run only this stage; repeatable"
    )
    parser.addoption(
        "--count-stages", type=Path, help="write each stage's target and size to this JSON file"
    )


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    if path := config.getoption("--count-stages"):
        sizes = Counter(map(stage_of, items))
        path.write_text(
            json.dumps({target: (TARGETS[target], sizes[target]) for target in TARGETS})
        )
    if wanted := config.getoption("--stage"):
        items[:] = [test for test in items if stage_of(test) in wanted]
        for item in items:
            item.user_properties.append(("stage", stage_of(item)))
