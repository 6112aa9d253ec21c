"""The tutorial for Spring works as written."""

from __future__ import annotations

from pathlib import Path

import pytest
from harness.spring_programs import needs_spring
from installers.spring import BUILT
from support.tutorials import Reader


@needs_spring
@pytest.mark.timeout(900)
def test_every_command_prints_what_the_page_shows(tmp_path: Path) -> None:
    """`installers/spring.py` has built the example."""
    (tmp_path / "target").symlink_to(BUILT / "example/target")
    variables = {
        "SSGOVERN_SERVER": "127.0.0.1:7421",
        "JAVA_TOOL_OPTIONS": f"-XX:TieredStopAtLevel=1 -Duser.home={tmp_path}",
    }
    Reader(tmp_path).follow("en/tutorials/spring.md", variables)
