"""The README and the manual stay short, and the README shows only lines of tested pages."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]
WORDS_MAX = 800
MANUAL_WORDS_MAX = 155_000


def test_the_readme_is_short() -> None:
    """Words are counted as by `wc -w`, so code and the generated table count too."""
    assert len((ROOT / "README.md").read_text("utf-8").split()) <= WORDS_MAX


def test_the_manual_is_short() -> None:
    """To make room, drop a topic or a repetition, and do not compress sentences."""
    pages = (ROOT / "docs/en").rglob("*.md")
    assert sum(len(page.read_text("utf-8").split()) for page in pages) <= MANUAL_WORDS_MAX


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
