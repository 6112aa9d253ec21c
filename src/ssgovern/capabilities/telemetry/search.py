"""The text of a search: words, "phrases" and `field=value`, all of which must match. Pure.

Any text is a search: a quote without its partner is an ordinary character.
"""

from __future__ import annotations

import re
from typing import NamedTuple

SYNTAX = 'words, "phrases" and field=value, all of which must match'

_TERM = re.compile(r'(?:([\w.@-]+)=)?(?:"((?:[^"\\]|\\.)+)"(?!\S)|(\S+))', re.DOTALL)
_STEPS_S = (1, 5, 15, 30, 60, 300, 900, 1_800, 3_600, 10_800, 43_200, 86_400)
_BARS_MAX = 100


class SearchTerm(NamedTuple):
    """A field and its value, or a word or phrase if `field` is empty."""

    field: str
    value: str

    def __str__(self) -> str:
        is_plain = re.fullmatch(r'[^\s"=]+', self.value)
        value = self.value if is_plain else '"{}"'.format(re.sub(r'(["\\])', r"\\\1", self.value))
        return f"{self.field}={value}" if self.field else value


def terms_of(text: str) -> list[SearchTerm]:
    """Return the distinct terms of a search."""
    terms = (
        SearchTerm(field, plain or re.sub(r'\\(["\\])', r"\1", quoted))
        for field, quoted, plain in _TERM.findall(text)
    )
    return list(dict.fromkeys(terms))


def step_ms_for(range_ms: int) -> int:
    """Return the step of a histogram that covers a range."""
    least_s = range_ms / 1000 / _BARS_MAX
    return 1000 * next((each for each in _STEPS_S if each >= least_s), int(least_s) + 1)
