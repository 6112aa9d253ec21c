"""Reads a list of steps as people write it. Pure."""

from __future__ import annotations

import re
import unicodedata

from ssgovern.errors import InvalidArgumentError
from ssgovern.input_problems import InputProblem
from ssgovern.sdk.rules.language import values


def read_steps(text: str) -> list[float | str]:
    """Read `5%,confirm,50%`. Raises InvalidArgumentError."""
    steps: list[float | str] = []
    plain = re.sub(r"\s+%", "%", unicodedata.normalize("NFKC", text).lower())
    for word in re.split(r"[\s,;>、]+", plain.strip(" ,;")):
        try:
            share = 1.0 if word in ("confirm", "all") else values.share(word)
        except values.RuleSyntaxError:
            share = 0.0
        if share < 0.0001:
            raise InvalidArgumentError(
                InputProblem.NO_STEP(word[:40]),
                field="steps",
            )
        steps.append(word if word == "confirm" else round(100 * share, 2))
    return steps
