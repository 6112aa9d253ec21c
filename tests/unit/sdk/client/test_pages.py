"""Merging the pages of several nodes."""

from __future__ import annotations

import pytest

from ssgovern.sdk.client.admin.pages import merge_pages


@pytest.mark.parametrize(
    ("ends", "size", "page", "resume_after"),
    [
        ("", 4, "bcef", None),
        ("", 3, "bce", "e"),
        ("fc", 4, "bc", "c"),
        ("d", 2, "bc", "d"),
        ("e", 1, "b", "b"),
        ("a", 4, "", "a"),
    ],
)
def test_a_page_ends_at_its_size_or_the_shortest_scan(
    ends: str, size: int, page: str, resume_after: str | None
) -> None:
    """Resuming after the returned key neither skips nor repeats a row."""
    assert merge_pages("cfbe", ends, str, size) == (list(page), resume_after)
