"""The manual names exactly the versions of Spring that the tests run."""

from __future__ import annotations

import runpy
from pathlib import Path


def test_the_table_of_versions_is_current() -> None:
    script = runpy.run_path(str(Path(__file__).parents[2] / "scripts/spring_versions.py"))
    for path, text in script["pages"]():
        assert path.read_text("utf-8") == text, "run scripts/spring_versions.py"
