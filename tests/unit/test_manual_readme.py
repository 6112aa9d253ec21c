"""The README stays short, and shows only lines that the tested pages have too."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]
WORDS_MAX = 800


def test_the_readme_is_short() -> None:
    """Words are counted as by `wc -w`, so code and the generated table count too."""
    assert len((ROOT / "README.md").read_text("utf-8").split()) <= WORDS_MAX


@pytest.mark.parametrize("name", ["README.md", "README.zh-CN.md"])
@pytest.mark.parametrize(
    ("syntax", "page"),
    [
        ("xml", "guides/services/spring.md"),
        ("properties", "guides/services/spring.md"),
        ("python", "tutorials/python.md"),
    ],
)
def test_the_code_is_that_of_the_manual(name: str, syntax: str, page: str) -> None:
    """A new version or a renamed setting cannot leave the README behind."""
    [block] = re.findall(rf"```{syntax}\n(.*?)```", (ROOT / name).read_text("utf-8"), re.S)
    manual = (ROOT / "docs/en" / page).read_text("utf-8")
    for line in block.splitlines():
        assert line.partition("  # ")[0] in manual
