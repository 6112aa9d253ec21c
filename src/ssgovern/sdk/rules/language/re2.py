"""Writes the regular expressions with which Envoy gives a pattern the meaning it has in the SDK."""

from __future__ import annotations

import re
import sys
from collections.abc import Iterator
from functools import lru_cache
from itertools import pairwise

from ssgovern.sdk.rules.language.matching import RANGE_DIGITS_MAX

_CHARACTER = re.compile(r"(?s)(\\x..|\\.|\[\^?\]?(?:\\.|[^\]\\])*\]|\.|[^\x00-\x7f])(?=([*+]?))")
"""A part of an expression that may stand for one character, and whether it repeats freely."""
LENGTH_STEPS = (0x80, 0x800, 0x10000, sys.maxunicode + 1)
"""The code points at which UTF-8 needs one more byte."""
ROUTES_MAX = 2_000
"""The most routes of one service or entry. Envoy tries them one after the other."""
PROGRAM_MAX = 50_000
"""Half of what the bootstrap allows, because `program_size` only estimates."""
_TOKEN = re.compile(
    r"(?s)(\((?:\?[^:)]*:)?)|\{(?:\d*,)?(\d+),?\}|(\[\^?\]?(?:\\.|[^\]\\])*\])|\\x..|\\.|."
)
_MEMBER = re.compile(r"(?s)(?:\\x..|\\.|.)(?:-(?:\\x..|\\.|[^\]]))?")
"""A character or a range in a class; either is one instruction."""


def numbers(low: int, high: int) -> str:
    """Return an expression for the numbers of a range, with any leading zeros."""
    ways = []
    while low <= high:
        free = 0
        while low and not low % 10 ** (free + 1) and low + 10 ** (free + 1) - 1 <= high:
            free += 1
        step = 10**free
        head, first = divmod(low // step, 10)
        last = min(9, first + (high - low + 1) // step - 1)
        zeros = RANGE_DIGITS_MAX - len(str(low))
        ways.append(f"0{{0,{zeros}}}{head or ''}[{first}-{last}][0-9]{{{free}}}")
        low += (last - first + 1) * step
    return "|".join(ways)


def over_bytes(expression: str) -> str:
    """Rewrite an expression over characters as one over their bytes in UTF-8.

    Envoy matches bytes, so `[张李]` would be a choice among six of them. It can be told to match
    characters, but then a request with one invalid byte would fit no expression.
    """
    return _CHARACTER.sub(lambda found: _character(found[1], bool(found[2])), expression)


def _character(part: str, repeats: bool) -> str:
    if len(part) == 1 and part != ".":
        return f"(?-i:{part})"
    fits = re.compile(part, re.ASCII).fullmatch
    named = [
        *map(ord, part),
        *(int(digits, 16) for digits in re.findall(r"\\x([0-9a-fA-F]{2})", part)),
    ]
    steps = sorted({*LENGTH_STEPS, *(n + i for n in named for i in (0, 1) if n >= 0x80)})
    spans = [(low, end - 1) for low, end in pairwise(steps) if fits(chr(low))]
    if not spans or (repeats and len(spans) == len(steps) - 1 and part.isascii()):
        return part
    ways = [
        "(?-i:" + "".join(f"[\\x{a:02x}-\\x{b:02x}]" for a, b in ranges) + ")"
        for low, high in spans
        for ranges in byte_ranges(low, high)
    ]
    # A negated class stays negated, so that it excludes both cases under the flag `i`.
    is_negated = part.startswith("[^")
    listed = "".join(f"\\x{n:02x}" for n in range(0x80) if bool(fits(chr(n))) != is_negated)
    if is_negated or listed:
        ways.append(f"[^{listed}\\x80-\\xff]" if is_negated else f"[{listed}]")
    return f"(?:{'|'.join(ways)})"


def byte_ranges(low: int, high: int) -> Iterator[list[tuple[int, int]]]:
    """Yield sequences of byte ranges for code points that all have the same number of bytes."""
    first, last = (chr(code_point).encode(errors="surrogatepass") for code_point in (low, high))
    for tail in (2 ** (6 * size) - 1 for size in range(1, len(first))):
        # Split the range until each byte varies independently of the others.
        if low | tail != high | tail and (low & tail or ~high & tail):
            cut = low | tail if low & tail else (high & ~tail) - 1
            yield from byte_ranges(low, cut)
            yield from byte_ranges(cut + 1, high)
            return
    yield list(zip(first, last, strict=True))


@lru_cache(maxsize=1024)
def program_size(expression: str) -> int:
    """Estimate the number of RE2's instructions, which has counted repetitions written out."""
    sizes, last = [0], 0
    for token in _TOKEN.finditer(expression):
        if token[1]:
            sizes.append(0)
        elif token[2]:
            more = (last + 1) * int(token[2])
            sizes[-1], last = sizes[-1] + more - last, more
        else:
            if token[0] == ")" and len(sizes) > 1:
                last = sizes.pop()
            elif token[3]:
                last = len(_MEMBER.findall(token[3])) - 2
            else:
                last = 5 if token[0].lower() in (r"\w", r"\s") else 1
            sizes[-1] += last
    return sum(sizes)
