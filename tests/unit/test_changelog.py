"""The changelog stays short enough to be read before an upgrade."""

from __future__ import annotations

from pathlib import Path

WORDS_MAX = 6_000


def test_the_changelog_is_short() -> None:
    """Words are counted as by `wc -w`. To make room, drop the features of the oldest releases."""
    changelog = (Path(__file__).parents[2] / "CHANGELOG.md").read_text("utf-8")
    assert len(changelog.split()) <= WORDS_MAX
