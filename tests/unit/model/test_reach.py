"""The set of services that a permission covers."""

from __future__ import annotations

import pytest

from ssgovern.model import Reach, ServiceKey


@pytest.mark.parametrize(
    ("pattern", "name", "matches"),
    [
        ("a*b*c", "abc", True),
        ("a*b*c", "a.b.b.c", True),
        ("a*b*c", "ac", False),
        ("a*a", "a", False),
        ("*x*", "x", True),
        ("*x*", "", False),
        ("**", "", True),
        ("a", "ab", False),
        ("a?", "ab", False),
        ("a.c", "abc", False),
        ("*" * 500 + "b", "a" * 256, False),
        ("*a" * 250 + "b", "a" * 256, False),
    ],
)
def test_patterns(pattern: str, name: str, matches: bool) -> None:
    """A `*` matches any string, even an empty one; all other characters are literal."""
    for at in range(3):
        names = ["same"] * 3
        names[at] = pattern
        reach = Reach([ServiceKey(*names)])
        names[at] = name
        assert reach.matches(ServiceKey(*names)) is matches


def test_any_of_several_patterns_is_enough() -> None:
    """A key is in reach if one pattern matches all its parts; pattern order is irrelevant."""
    patterns = [ServiceKey("prod", "*", "shop-*"), ServiceKey("te*", "a", "b")]
    reach = Reach(patterns)
    within = [("prod", "any", "shop-1"), ("test", "a", "b")]
    beyond = [
        ("prod", "any", "1"),
        ("prod", "a", "b"),
        ("test", "any", "shop-1"),
        ("te", "a", "bb"),
    ]
    assert all(reach.matches(ServiceKey(*names)) for names in within)
    assert not any(reach.matches(ServiceKey(*names)) for names in beyond)
    assert reach == Reach([*patterns[::-1], patterns[0]])
    assert hash(reach) == hash(Reach(patterns[::-1]))
    assert reach != Reach(patterns[:1])
