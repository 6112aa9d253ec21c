"""Accepts only regular expressions that run quickly and identically in Python and RE2. Pure.

The gateway uses RE2, which lacks look-around and back-references. The SDK uses `re`, which
backtracks. In the worst case, `re` tries every way of matching the start of the text to the start
of the expression. `_most_ways` computes an upper bound on the number of these ways, using the
expression's position automaton (Glushkov's construction). The bound may be too high, but never too
low.
"""

from __future__ import annotations

import re
from collections import Counter
from functools import lru_cache
from importlib import import_module
from typing import Any, NamedTuple

from ssgovern.sdk.rules import limits
from ssgovern.sdk.rules.language.matching import REGEX_INPUT_CHARS_MAX

# The standard library's own parser, so that the analysis sees the tree that `re` will run.
_sre = import_module("re._parser")

_WAYS_MAX = 2 * REGEX_INPUT_CHARS_MAX
"""An expression is rejected if one text could match it in more ways than this, because backtracking
may have to try them all.

This allows two overlapping repetitions, as in `.*word.*`, but not three.
"""
_PLACES_MAX = 1_000
"""The maximum length of a regular expression after counted repetitions such as `a{10}` have been
written out. RE2 has the same limit.
"""
_STEPS_MAX = 1_000_000
_TOKENS = re.compile(r"\\.|\[\^?\]?(?:\\.|[^\]\\])*\]|\(\?[^:)]*|\{,[0-9]*\}", re.DOTALL)
_SHARED_ESCAPE = re.compile(r"\\[dDsSwWafnrtvx0 -/:-@\[-`{-~]")
_SHARED_GROUP = re.compile(r"\(\?(P<[A-Za-z0-9_]+>.*|[ims]*(-[ims]+)?)", re.DOTALL)
_CLASSES = {"DIGIT": r"\d", "SPACE": r"\s", "WORD": r"\w"}
_SLOW = (
    "it could take too long, because a text can fit it in many ways: avoid nested or overlapping "
    "repetitions, for example with [^/]+ in place of .*"
)


class _UnfitError(ValueError):
    """The reason why an expression is rejected."""


def literal_start(expression: str) -> tuple[str, bool]:
    """Return the text with which every match begins, and whether a match is only that text."""
    start = ""
    for operator, value in _sre.parse(expression, re.ASCII):
        if operator is _sre.LITERAL:
            start += chr(value)
        elif operator is not _sre.AT:
            return start, False
    return start, True


@lru_cache(maxsize=256)
def why_unfit(expression: str) -> str:
    """Return why an expression is not allowed, or "" if it is allowed.

    The caller must already have checked that `re` can compile the expression.
    """
    if len(expression) > limits.RULE_REGEX_CHARS_MAX:
        return f"it has more than {limits.RULE_REGEX_CHARS_MAX} characters"
    try:
        _check_spelling(expression)
        automaton = _Automaton()
        start = automaton.sequence(_sre.parse(expression, re.ASCII))
        ignores_case = re.search(r"\(\?[ms]*i", expression) is not None
        automaton.follow.append(start.first)
        if _most_ways(automaton, ignores_case=ignores_case) > _WAYS_MAX:
            return _SLOW
    except _UnfitError as error:
        return str(error)
    return ""


def _check_spelling(expression: str) -> None:
    """Reject syntax that RE2 lacks or interprets differently.

    This check reads the text, because the parse tree does not show how things were spelled.
    """
    for token in _TOKENS.findall(expression):
        if token[0] == "(":
            unknown = [] if _SHARED_GROUP.fullmatch(token) else [token[:4]]
            # The token of a named group also includes the text after the name, so check that text
            # too.
            _check_spelling(token.partition(">")[2])
        elif token[0] == "{":
            unknown = [token]
        else:
            escapes = [] if token in (r"\b", r"\B", r"\A") else re.findall(r"(?s)\\.", token)
            unknown = [escape for escape in escapes if not _SHARED_ESCAPE.fullmatch(escape)]
        if unknown:
            raise _UnfitError(
                f"the gateway's RE2 does not know {unknown[0]} (it has no look-around, no "
                "back-references, and only the flags i, m and s)"
            )


class _Piece(NamedTuple):
    """A part of an expression, described by how a match of it can begin and end.

    For each place (see `_Automaton`), `first` counts the ways in which a match can begin there, and
    `last` the ways in which it can end there. `empty` counts the ways in which the part can match
    the empty text.
    """

    first: Counter[int]
    last: Counter[int]
    empty: int


_NOTHING = _Piece(Counter(), Counter(), 1)


class _Automaton:
    """The automaton of a regular expression. It has one state for each *place*, which is a part of
    the expression that consumes one character.
    """

    def __init__(self) -> None:
        self.places: list[tuple[str, Any]] = []
        self.follow: list[Counter[int]] = []
        """A place is a position in the expression that matches one character. `follow[a][b]` is the
        number of ways in which place `b` can come directly after place `a`.
        """

    def sequence(self, nodes: Any) -> _Piece:
        piece = _NOTHING
        for operation, argument in nodes:
            piece = self._then(piece, self._node(operation.name, argument))
        return piece

    def _node(self, operation: str, argument: Any) -> _Piece:
        match operation:
            case "LITERAL" | "NOT_LITERAL" | "ANY" | "IN":
                if len(self.places) == _PLACES_MAX:
                    raise _UnfitError(
                        f"with its repetitions expanded, it is longer than {_PLACES_MAX}"
                    )
                here = Counter([len(self.places)])
                self.places.append((operation, argument))
                self.follow.append(Counter())
                return _Piece(here, here, 0)
            case "AT":
                return _NOTHING
            case "SUBPATTERN":
                return self.sequence(argument[-1])
            case "BRANCH":
                pieces = [self.sequence(branch) for branch in argument[1]]
                return _Piece(
                    sum((piece.first for piece in pieces), Counter()),
                    sum((piece.last for piece in pieces), Counter()),
                    sum(piece.empty for piece in pieces),
                )
            case "MAX_REPEAT" | "MIN_REPEAT":
                return self._repeat(*argument)
            case _:
                raise _UnfitError(
                    "the gateway's RE2 has no look-around, back-references or possessive repetition"
                )

    def _repeat(self, least: int, most: int, nodes: Any) -> _Piece:
        def copy() -> _Piece:
            piece = self.sequence(nodes)
            if piece.empty and most > 1:
                raise _UnfitError("it repeats something that may be empty: simplify it")
            return piece

        if not most:
            raise _UnfitError("a part of it is repeated 0 times: remove that part")
        tail = _NOTHING
        if most == _sre.MAXREPEAT:
            loop = copy()
            self._link(loop, loop)
            tail, least = loop._replace(empty=int(not least)), max(0, least - 1)
        else:
            for _ in range(most - least):
                tail = self._then(copy(), tail)
                tail = tail._replace(empty=tail.empty + 1)
        for _ in range(least):
            tail = self._then(copy(), tail)
        return tail

    def _then(self, left: _Piece, right: _Piece) -> _Piece:
        self._link(left, right)
        piece = _Piece(
            left.first + _times(right.first, left.empty),
            right.last + _times(left.last, right.empty),
            left.empty * right.empty,
        )
        if max(piece.empty, *piece.first.values(), *piece.last.values(), 0) > _WAYS_MAX:
            raise _UnfitError(_SLOW)
        return piece

    def _link(self, left: _Piece, right: _Piece) -> None:
        for place, ways in left.last.items():
            self.follow[place].update(_times(right.first, ways))


def _times(ways: Counter[int], factor: int) -> Counter[int]:
    return Counter({place: count * factor for place, count in ways.items()} if factor else {})


def _most_ways(automaton: _Automaton, *, ignores_case: bool) -> int:
    """Return an upper bound on the number of ways in which a text can match the expression.

    Partial matches count too, and texts have at most `REGEX_INPUT_CHARS_MAX` characters.

    The function explores all possible texts one character at a time, and counts the ways that lead
    to each place in the expression. Texts that reach the same set of places are merged, keeping the
    higher count for each place.
    """
    kinds = _kinds_of_characters(automaton.places, ignores_case=ignores_case)
    start = len(automaton.places)
    reached = {frozenset([start]): Counter([start])}
    grown = dict(reached)
    most = steps = 0
    for _ in range(REGEX_INPUT_CHARS_MAX):
        sources, grown = list(grown.values()), {}
        for source in sources:
            onward: Counter[int] = Counter()
            for place, ways in source.items():
                for following, count in automaton.follow[place].items():
                    onward[following] += ways * count
            steps += len(onward) * (len(kinds) + len(source))
            for places in {kind.intersection(onward) for kind in kinds}:
                before = reached.get(places, Counter())
                if any(onward[position] > before.get(position, 0) for position in places):
                    merged = Counter({p: max(onward[p], before.get(p, 0)) for p in places})
                    reached[places] = grown[places] = merged
                    most = max(most, merged.total())
            if most > _WAYS_MAX or steps > _STEPS_MAX:
                return _WAYS_MAX + 1
    return most


def _kinds_of_characters(
    places: list[tuple[str, Any]], *, ignores_case: bool
) -> set[frozenset[int]]:
    """Group characters by which of the expression's `places` accept them.

    Returns one set of indexes into `places` for each group.
    """
    alike: dict[str, list[int]] = {}
    samples = set(range(129))
    for index, (operation, argument) in enumerate(places):
        alike.setdefault(repr((operation, argument)), []).append(index)
        for _, value in argument if operation == "IN" else [(operation, argument)]:
            for code in value if isinstance(value, tuple) else [value]:
                samples.update((code, min(code + 1, 0x10FFFF)) if type(code) is int else ())

    def other_case(code: int) -> int:
        return ord(chr(code).swapcase()) if ignores_case and code < 128 else code

    return {
        frozenset(
            index
            for same in alike.values()
            if _accepts(*places[same[0]], code) or _accepts(*places[same[0]], other_case(code))
            for index in same
        )
        for code in samples
    }


def _accepts(operation: str, argument: Any, code: int) -> bool:
    match operation:
        case "LITERAL":
            return bool(code == argument)
        case "NOT_LITERAL":
            return bool(code != argument)
        case "RANGE":
            return bool(argument[0] <= code <= argument[1])
        case "CATEGORY":
            fits = re.fullmatch(_CLASSES[argument.name.rpartition("_")[2]], chr(code), re.ASCII)
            return (fits is None) == ("NOT" in str(argument.name))
        case "IN":
            is_negated = argument[0][0].name == "NEGATE"
            members = argument[1:] if is_negated else argument
            return any(_accepts(kind.name, operand, code) for kind, operand in members) != bool(
                is_negated
            )
        case _:
            return True
