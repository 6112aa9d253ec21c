"""Texts in English and Chinese. Pure.

Invariant (tested): the source has Chinese only in the second half of a `Text`, and both halves
have the same placeholders.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from enum import Enum
from functools import cache
from string import Formatter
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


class Catalog(Enum):
    """Sentences that are sent or stored only in English, and are translated where they are shown.

    Each member is a `Text`. Its English half both writes the sentence and recognizes it, so a
    rewording keeps the translation. `{}` stands for any text, and `{name}` for one word.
    """

    _value_: Text

    def __call__(self, *texts: object, **words: object) -> str:
        """Write the sentence in English."""
        return self._value_.en.format(*texts, **words)

    @classmethod
    def translate(cls, sentence: str, language: Language, depth: int = 1) -> str:
        """Translate a sentence by the first member that fits, or else return it unchanged.

        With a `depth` above 1, the texts that fill the placeholders are translated too.
        """
        for member in cls if depth and language != "en" else ():
            shape, names = _shape(member._value_.en)
            if found := shape.fullmatch(sentence):
                parts = (cls.translate(group, language, depth - 1) for group in found.groups())
                named = list(zip(names, parts, strict=True))
                texts = (part for name, part in named if not name)
                return member._value_.of(language).format(*texts, **dict(named))
        return sentence


@cache
def _shape(template: str) -> tuple[re.Pattern[str], list[str]]:
    """Return the pattern of the sentences that a template writes, and its placeholders' names."""
    pattern, names = "", []
    for literal, name, _, _ in Formatter().parse(template):
        pattern += re.escape(literal)
        if name is not None:
            pattern += r"([\w.\[\]-]+)" if name else "(.*?)"
            names.append(name)
    return re.compile(pattern), names
