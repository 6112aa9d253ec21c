"""Expressions for query parameters and cookies as clients send them. Pure.

Envoy chooses an entry before any script has decoded the request, so each character of a pattern
becomes the choice among its spellings. The gateway compiles with these functions, and the check of
a new entry calls them too. They raise ValueError for what no expression can test.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Iterator
from functools import lru_cache
from importlib import import_module
from itertools import groupby, pairwise
from string import punctuation
from typing import Any, NamedTuple
from urllib.parse import quote

from ssgovern.sdk.rules.language.matching import RANGE
from ssgovern.sdk.rules.language.re2 import LENGTH_STEPS, byte_ranges, numbers

_parser, _compiler = import_module("re._parser"), import_module("re._compiler")

_NAME_BYTES_MAX = 256
"""A cookie's name nests one group for each byte, and RE2 allows 1,000."""
_ANCHORS = {"AT_BEGINNING": "^", "AT_BEGINNING_STRING": "^", "AT_END": "$"}
_BORDERS = {"AT_BOUNDARY": r"\b", "AT_NON_BOUNDARY": r"\B"}
_HEX = "0123456789abcdef"

Spelling = Callable[[Iterable[int]], str]
"""Returns the expression of one byte out of some."""


class QueryValue(NamedTuple):
    """The expressions of a parameter's value."""

    strict: str
    lenient: str
    """Also reads a stray `%` or byte as a character. Only for queries that are not well-formed."""


def query_names(name: str) -> list[str]:
    """Return the ways in which clients spell a parameter's name."""
    kept = "".join(character for character in punctuation if character not in "%&=+#")
    # Forms encode `~`, and JavaScript's encodeURIComponent leaves the second group.
    found = [quote(name, safe) for safe in ("", "!'()*", "*", kept)]
    found += [spelling.replace("~", "%7E") for spelling in found]
    found += [re.sub("%..", lambda match: match[0].lower(), spelling) for spelling in found]
    return list(dict.fromkeys([*found, *(spelling.replace("%20", "+") for spelling in found)]))


@lru_cache(maxsize=1024)
def query_value(patterns: tuple[str, ...]) -> QueryValue:
    """Return the expressions of the encoded values that fit one of the patterns."""
    writers = (
        _Writer(_in_query, is_alone=True, is_lenient=is_lenient) for is_lenient in (False, True)
    )
    return QueryValue(*(writer.one_of(patterns) for writer in writers))


@lru_cache(maxsize=1024)
def cookie_value(patterns: tuple[str, ...]) -> str:
    """Return the expression of the cookie values that fit one of the patterns."""
    return _Writer(_in_cookie, is_alone=False, is_lenient=False).one_of(patterns)


def first_cookie(name: str, value: str) -> str:
    """Return the expression of a `Cookie` header whose first cookie of a name fits `value`."""
    codes = [f"\\x{byte:02x}" for byte in name.encode()]
    if len(codes) > _NAME_BYTES_MAX:
        raise ValueError(f"a cookie's name has at most {_NAME_BYTES_MAX} bytes")
    # RE2 has no look-ahead, so another name is spelled out as one that differs at some byte.
    other = r"\s*(?:[^;\s=][^;]*)?"
    for at, code in reversed(list(enumerate(codes))):
        space = "" if at else r"\s"
        other = f"(?:[^;{space}{code}][^;]*|{code}{other})?"
    return rf"(?:\s*{other};)*\s*{''.join(codes)}\s*=\s*(?:{value})\s*(?:;.*)?"


def _class_of(codes: Iterable[int]) -> str:
    runs = groupby(enumerate(sorted(codes)), lambda span: span[1] - span[0])
    spans = [(run[0][1], run[-1][1]) for run in (list(iterator) for _, iterator in runs)]
    listed = "".join(f"\\x{low:02x}" + f"-\\x{high:02x}" * (high > low) for low, high in spans)
    return f"[{listed}]" if listed else r"[^\x00-\xff]"


def _in_cookie(codes: Iterable[int]) -> str:
    return _class_of({*codes} - {ord(";")})


def _in_query(codes: Iterable[int]) -> str:
    def digits(values: Iterable[int]) -> str:
        return _class_of({ord(c) for byte in values for c in (_HEX[byte], _HEX[byte].upper())})

    wanted = {*codes}
    rows: dict[tuple[int, ...], list[int]] = {}
    for high in range(16):
        if lows := tuple(low for low in range(16) if 16 * high + low in wanted):
            rows.setdefault(lows, []).append(high)
    # Envoy refuses a query that is not ASCII.
    raw = {byte for byte in wanted - {*b"%+"} if byte < 0x80} | {*b"+" * (ord(" ") in wanted)}
    escapes = (f"%{digits(highs)}{digits(lows)}" for lows, highs in rows.items())
    return f"(?:{'|'.join([*[_class_of(raw)] * bool(raw), *escapes]) or _class_of(())})"


class _Writer(NamedTuple):
    """Writes an expression over characters as one over the spellings of their bytes."""

    spell: Spelling
    is_alone: bool
    """Whether Envoy tests the value by itself, so that anchors keep their meaning."""
    is_lenient: bool

    def one_of(self, patterns: Iterable[str]) -> str:
        return "|".join(f"(?:{self._pattern(pattern)})" for pattern in patterns)

    def _pattern(self, pattern: str) -> str:
        rest = ""
        if pattern.startswith("~"):
            expression = pattern[1:]
        elif bounds := RANGE.fullmatch(pattern):
            expression = numbers(int(bounds[1]), int(bounds[2]))
        elif pattern.endswith("*"):
            expression, rest = re.escape(pattern[:-1]), ".*" if self.is_alone else "[^;]*"
        else:
            expression = "(?s).*" * pattern.startswith("*") + re.escape(pattern.removeprefix("*"))
        tree = _parser.parse(expression, re.ASCII)
        return self._sequence(tree, tree.state.flags, "^$") + rest

    def _sequence(self, nodes: Any, flags: int, edges: str) -> str:
        """`edges` has `^` if the nodes begin the value, and `$` if they end it."""
        return "".join(
            self._node(node, flags, edges.strip("^" * (at > 0) + "$" * (at < len(nodes) - 1)))
            for at, node in enumerate(nodes)
        )

    def _node(self, node: Any, flags: int, edges: str) -> str:
        operation, argument = node
        match operation.name:
            case "AT" if argument.name in _BORDERS:
                return _BORDERS[argument.name]
            case "AT":
                if not (self.is_alone or _ANCHORS[argument.name] in edges):
                    raise ValueError("a cookie's expression may have ^ and $ only at its ends")
                return _ANCHORS[argument.name] * self.is_alone
            case "SUBPATTERN":
                _, added, removed, nodes = argument
                return f"(?:{self._sequence(nodes, (flags | added) & ~removed, edges)})"
            case "BRANCH":
                branches = (self._sequence(branch, flags, edges) for branch in argument[1])
                return f"(?:{'|'.join(branches)})"
            case "MAX_REPEAT" | "MIN_REPEAT":
                least, most, nodes = argument
                bound = "" if most == _parser.MAXREPEAT else most
                return f"(?:{self._sequence(nodes, flags, edges * (most == 1))}){{{least},{bound}}}"
            case _:
                return f"(?:{'|'.join(self._spellings(node, flags))})"

    def _spellings(self, node: Any, flags: int) -> Iterator[str]:
        """Yield the expressions of a node that stands for one character."""
        fits = _test_of(node, flags)
        yield self.spell(filter(fits, range(0x80)))
        members = node[1] if node[0].name == "IN" else [node]
        named = [
            n for _, member in members for n in (member if isinstance(member, tuple) else [member])
        ]
        borders = (n + i for n in named if type(n) is int and n >= 0x80 for i in (0, 1))
        steps = sorted({*LENGTH_STEPS, *borders})
        spans = [(low, end - 1) for low, end in pairwise(steps) if fits(low)]
        if len(spans) == len(steps) - 1:
            # A tenth of the exact form's size. No character begins with a byte that continues one.
            yield f"{self.spell(range(0xC2, 0xF5))}{self.spell(range(0x80, 0xC0))}+"
        else:
            for ranges in (
                byte_range for low, high in spans for byte_range in byte_ranges(low, high)
            ):
                yield "".join(self.spell(range(low, high + 1)) for low, high in ranges)
        if self.is_lenient:
            yield from ["%"] * fits(ord("%"))
            yield from [self.spell(range(0x80, 0x100))] * fits(0xFFFD)


def _test_of(node: Any, flags: int) -> Callable[[int], bool]:
    alone = _compiler.compile(_parser.SubPattern(_parser.State(), [node]), flags)
    return lambda code: alone.fullmatch(chr(code)) is not None


WELL_FORMED_QUERY = "[^?]*(?:\\?(?:{})*)?".format(
    "|".join(
        "".join(_in_query(range(low, high + 1)) for low, high in ranges)
        for ranges in (
            [(0, 0x7F)],
            *(
                byte_range
                for low, end in pairwise(LENGTH_STEPS)
                for byte_range in byte_ranges(low, end - 1)
            ),
        )
    )
)
"""Fits a path whose query has no stray `%`, and is UTF-8."""
