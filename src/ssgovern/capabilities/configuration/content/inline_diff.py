"""Finds the parts in which two similar values differ. Pure.

Invariants: the cost is bounded; where a value is shortened for display, equal text goes first.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from difflib import SequenceMatcher
from itertools import takewhile
from typing import NamedTuple

_WORD = re.compile(r"[A-Za-z0-9_-]+|\*+|.", re.DOTALL)
_WINDOW_WORDS, _WINDOWS_MAX = 120, 12
_DIFFERENT_CHARS_MAX = 2_000


class ValuePart(NamedTuple):
    """A run of a value's text."""

    text: str
    differs: bool


Marked = Sequence[ValuePart]


def marked(one: str, other: str, equal_chars_max: int = 200) -> tuple[Marked, Marked]:
    """Split two values into equal and differing parts. A long equal part loses its middle."""
    runs = [*_runs(_WORD.findall(one), _WORD.findall(other))]
    first, second = (
        [_part("".join(run[side]), run[0] != run[1], equal_chars_max) for run in runs if run[side]]
        for side in (0, 1)
    )
    return first, second


def _runs(a: list[str], b: list[str]) -> Iterator[tuple[list[str], list[str]]]:
    """Yield both sides of each run. Only a window is compared, up to its longest equal run."""
    tail = alike(a[::-1], b[::-1])
    a, b, end = a[: len(a) - tail], b[: len(b) - tail], a[len(a) - tail :]
    for _ in range(_WINDOWS_MAX):
        head = alike(a, b)
        yield a[:head], b[:head]
        a, b = a[head:], b[head:]
        matcher = SequenceMatcher(None, a[:_WINDOW_WORDS], b[:_WINDOW_WORDS], autojunk=False)
        i, j, size = matcher.find_longest_match()
        if not size:
            break
        for _, i1, i2, j1, j2 in SequenceMatcher(None, a[:i], b[:j], autojunk=False).get_opcodes():
            yield a[i1:i2], b[j1:j2]
        a, b = a[i:], b[j:]
    yield a, b
    yield end, end


def _part(text: str, differs: bool, equal_chars_max: int) -> ValuePart:
    half = (_DIFFERENT_CHARS_MAX if differs else equal_chars_max) // 2
    return ValuePart(text if len(text) <= 2 * half else f"{text[:half]}…{text[-half:]}", differs)


def alike(a: Sequence[str], b: Sequence[str]) -> int:
    """Return how many lines or words two texts have in common at the beginning."""
    return sum(1 for _ in takewhile(lambda pair: pair[0] == pair[1], zip(a, b, strict=False)))
