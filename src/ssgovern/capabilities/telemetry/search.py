"""The text of a search: words, "phrases" and `field=value`, all of which must match. Pure.

`!word` and `field!=value` must not match. Any text is a search: a quote without its partner is an
ordinary character.
"""

from __future__ import annotations

import re
from typing import NamedTuple

SYNTAX = 'words, "phrases" and field=value, all of which must match; !word and field!=value exclude'

_TERM = re.compile(
    r"""([!！](?=[\w"'“‘]))?(?:([\w.@:-]+)([!！]?)[=＝])?"""
    # Phones and Chinese input methods type curly quotes.
    r"""(?:("(?:[^"\\]|\\.)+"|'[^']+'|[“”][^“”]+[“”]|‘[^’]+’)(?!\S)|(\S+))""",
    re.DOTALL,
)
_STEPS_S = (1, 5, 15, 30, 60, 300, 900, 1_800, 3_600, 10_800, 43_200, 86_400)
_BARS_MAX = 100


class SearchTerm(NamedTuple):
    """A field and its value, or a word or phrase if `field` is empty."""

    field: str
    value: str
    is_excluded: bool = False

    def __str__(self) -> str:
        is_plain = re.fullmatch(r"""[^\s"=＝!！'“”‘][^\s"=＝]*""", self.value)
        value = self.value if is_plain else '"{}"'.format(re.sub(r'(["\\])', r"\\\1", self.value))
        sign = "!" * self.is_excluded
        return f"{self.field}{sign}={value}" if self.field else sign + value


def terms_of(text: str) -> list[SearchTerm]:
    """Return the distinct terms of a search."""
    terms = (
        SearchTerm(field, plain or re.sub(r'\\(["\\])', r"\1", quoted[1:-1]), bool(no or unequal))
        for no, field, unequal, quoted, plain in _TERM.findall(text)
    )
    return list(dict.fromkeys(terms))


def step_ms_for(range_ms: int) -> int:
    """Return the step of a histogram that covers a range."""
    least_s = range_ms / 1000 / _BARS_MAX
    return 1000 * next((step_s for step_s in _STEPS_S if step_s >= least_s), int(least_s) + 1)
