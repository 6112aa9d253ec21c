"""`make check AREA=NAME` finds an area's tests."""

from __future__ import annotations

import runpy
from pathlib import Path

ROOT = Path(__file__).parents[2]
_SCRIPT = runpy.run_path(str(ROOT / "scripts/areas.py"))
FILES = {area: _SCRIPT["files_of"](area) for area in _SCRIPT["AREAS"]}


def test_every_file_belongs_to_an_area() -> None:
    """A new file needs a known word in its path, or a new word in scripts/areas.py."""
    everything = {path.relative_to(ROOT).as_posix() for path in ROOT.glob("tests/**/test_*.py")}
    assert everything == {file for files in FILES.values() for file in files}


def test_an_area_has_files_of_every_tier() -> None:
    assert {path.split("/")[1] for path in FILES["nacos"]} >= {
        "unit",
        "sim",
        "integration",
        "compat",
    }
    assert not any("rollout" in path for path in FILES["nacos"])
