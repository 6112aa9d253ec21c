"""Merging an edit with one that was published meanwhile."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from ssgovern.capabilities.configuration.content.merging import (
    BETWEEN,
    MINE,
    THEIRS,
    marked_line,
    merge,
)

TEXTS = st.lists(st.sampled_from("abcdef"), max_size=8).map("\n".join)


@pytest.mark.parametrize(
    ("mine", "theirs", "merged"),
    [
        ("Abc", "aBc", "ABc"),
        ("xabc", "abcy", "xabcy"),
        ("bc", "abC", "bC"),
        ("aXc", "aXcd", "aXcd"),
        ("aXc", "aYc", "a<X=Y>c"),
        ("ac", "aYc", "a<=Y>c"),
        ("abcx", "abcy", "abc<x=y>"),
    ],
)
def test_edits_are_combined_or_marked(mine: str, theirs: str, merged: str) -> None:
    """Only different changes of the same lines conflict. Each letter here is a line."""
    markers = {"<": MINE, "=": BETWEEN, ">": THEIRS}
    result = merge("a\r\nb\r\nc", "\n".join(mine), "\n".join(theirs))
    assert result.text.split("\n") == [markers.get(line, line) for line in merged]
    assert result.conflicts == merged.count("<")
    assert marked_line(result.text) == merged.find("<") + 1


@given(TEXTS, TEXTS, TEXTS)
def test_no_new_line_is_dropped(base: str, mine: str, theirs: str) -> None:
    """The result has every line that either edit adds, and a single edit is taken as it is."""
    added = {*mine.split("\n"), *theirs.split("\n")} - set(base.split("\n"))
    assert added <= set(merge(base, mine, theirs).text.split("\n"))
    for pair in ((mine, base), (base, mine), (mine, mine)):
        assert merge(base, *pair) == (mine, 0)
