"""The set of services that an access right is limited to, and the rights that a request needs.

The set is a list of key patterns in which `*` matches any string, including the empty one.
Matching takes at most O(name length * pattern length), even for hostile patterns.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import NamedTuple

from ssgovern.model.names import ServiceKey

NOT_OWN = "[!@]"
"""At the start of a pattern, this leaves out the names that start with `@`, such as rules."""
_JOINT = "\0"
"""A separator that cannot occur in a name."""


class Demand(NamedTuple):
    """The right that a request needs on a thing that it names, but does not write."""

    why: str
    """How the request names the thing. A denial begins with this text."""
    rights: tuple[tuple[str, ServiceKey], ...]
    """Actions with their targets, of which one is enough. A denial names the first."""
    is_of_rival: bool = False
    """Whether the thing belongs to one of an item's siblings."""


class Reach:
    """The service patterns that an access right covers. Immutable and compared by value."""

    __slots__ = ("_hash", "_regex", "patterns")

    def __init__(self, patterns: Iterable[ServiceKey]) -> None:
        self.patterns = tuple(sorted(dict.fromkeys(patterns)))
        self._hash = hash(self.patterns)
        self._regex: re.Pattern[str] | None = None

    def __repr__(self) -> str:
        return f"<Reach {' '.join(map(str, self.patterns))}>"

    def __eq__(self, other: object) -> bool:
        return isinstance(other, Reach) and self.patterns == other.patterns

    def __hash__(self) -> int:
        return self._hash

    def matches(self, key: ServiceKey) -> bool:
        """Whether any pattern matches a service."""
        if self._regex is None:
            # Compiled lazily, because most `Reach` objects are never queried.
            self._regex = re.compile("|".join(map(_regex_of, self.patterns)))
        return self._regex.fullmatch(_JOINT.join(key)) is not None


def _regex_of(pattern: ServiceKey) -> str:
    return _JOINT.join(map(_regex_of_part, pattern))


def _regex_of_part(pattern: str) -> str:
    if pattern.startswith(NOT_OWN):
        return f"(?!@){_regex_of_part(pattern.replace(NOT_OWN, ''))}"
    first, *others = map(re.escape, pattern.split("*"))
    if not others:
        return first
    # If a name matches the pattern at all, it also matches when each literal piece is taken at its
    # first occurrence in the name. So atomic groups can safely disable backtracking.
    pieces = "".join(f"(?>[^{_JOINT}]*?{piece})" for piece in others[:-1] if piece)
    return f"{first}{pieces}[^{_JOINT}]*{others[-1]}"
