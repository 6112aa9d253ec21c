"""Texts in English and Chinese. Pure.

Invariant (tested): the source has Chinese only in the second half of a `Text`, and both halves
have the same placeholders.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Literal, NamedTuple

Language = Literal["en", "zh"]
LANGUAGES: tuple[Language, ...] = ("en", "zh")


class Text(NamedTuple):
    """A text in both languages. It equals the plain pair, which is how texts are stored."""

    en: str
    zh: str

    def of(self, language: Language) -> str:
        """Return the half in one language."""
        return self.zh if language == "zh" else self.en


COMMA, COLON, SEMICOLON = Text(", ", "，"), Text(": ", "："), Text("; ", "；")


def in_both(word: Callable[[Language], str]) -> Text:
    """Return the text that a function words in each language."""
    return Text(word("en"), word("zh"))
