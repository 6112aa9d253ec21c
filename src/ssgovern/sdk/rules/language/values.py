"""Readers of the values that rules are made of: durations, shares, patterns, mappings.

A reader is a function that converts plain data (as from JSON) or raises `RuleSyntaxError`. As that
error propagates, each enclosing reader adds its field name or index to the error's path.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from typing import Any, NamedTuple, TypeVar
lazy from difflib import get_close_matches

from ssgovern.bilingual import Text
from ssgovern.input_problems import InputProblem
from ssgovern.sdk.rules.language.model import Rate
from ssgovern.text import yes_or_no

T = TypeVar("T")
Read = Callable[[Any], T]
DataPath = tuple[str | int, ...]

_TEXT_CHARS_MAX = 2_000
_UNITS_S = {
    "ms": 0.001,
    **dict.fromkeys(("s", "sec", "second", "seconds"), 1.0),
    **dict.fromkeys(("m", "min", "minute", "minutes"), 60.0),
    **dict.fromkeys(("h", "hour", "hours"), 3_600.0),
    **dict.fromkeys(("d", "day", "days"), 86_400.0),
}
_UNIT = f"({'|'.join(_UNITS_S)})"
_NUMBER = r"([0-9]{1,9}(?:\.[0-9]{1,9})?)"
_DURATION = re.compile(rf"{_NUMBER} ?{_UNIT}")
_SHARE = re.compile(rf"{_NUMBER} ?%")
_SIZE = re.compile(r"([0-9]{1,12}(?:\.[0-9]{1,9})?) ?(?:([kmg])(?:i?b)?|b)?")
_RATE = re.compile(rf"([0-9]{{1,10}}) ?/ ?{_NUMBER}? ?{_UNIT}")


@dataclass(frozen=True, slots=True)
class Reader[T]:
    """Reads a value, and tells forms and the reference what it accepts."""

    read: Read[T]
    fields: Fields | None = None
    words: tuple[str, ...] = ()
    is_many: bool = False

    def __call__(self, value: object) -> T:
        """Read a value. Raises RuleSyntaxError."""
        return self.read(value)


class Field(NamedTuple):
    """The declaration of one field. Parsing, forms, `explain` and the reference derive from it."""

    attribute: str
    read: Read[Any]
    label: Text = Text("", "")
    help: Text = Text("", "")

    @property
    def reader(self) -> Reader[Any]:
        """What is known about the accepted values."""
        return self.read if isinstance(self.read, Reader) else Reader(self.read)

    @property
    def fields(self) -> Fields:
        """The fields inside this one."""
        return self.reader.fields or {}


Fields = Mapping[str, Field]
"""Declarations by the field's name in a document."""


class RuleSyntaxError(ValueError):
    """A value that the language does not allow."""

    def __init__(self, problem: str, *path: str | int, is_name: bool = False) -> None:
        super().__init__(problem)
        self.problem = problem
        self.path: DataPath = path
        self.is_name = is_name
        """Whether the last key of the path is at fault, rather than its value."""

    def __str__(self) -> str:
        steps = (f"[{step + 1}]" if isinstance(step, int) else f".{step}" for step in self.path)
        where = "".join(steps).removeprefix(".")
        return InputProblem.IN_FIELD(self.problem, field=where) if where else self.problem


@contextmanager
def inside(*steps: str | int) -> Iterator[None]:
    """Prepend `steps` to the field path of any RuleSyntaxError that the block raises."""
    try:
        yield
    except RuleSyntaxError as error:
        error.path = (*steps, *error.path)
        raise


def expected(what: str, value: object) -> RuleSyntaxError:
    """Return the error for a value of the wrong kind."""
    kinds: dict[type, str] = {dict: "a mapping", list: "a list", type(None): "nothing"}
    return RuleSyntaxError(InputProblem.EXPECTED(what, kinds.get(type(value)) or f"{value!r:.80}"))


def suggestion(word: str, known: Sequence[str]) -> str:
    """Return a hint for a misspelled word: "did you mean ...?", or else the allowed words."""
    close = get_close_matches(word[:80].lower().replace("_", "-"), known, n=1)
    if close:
        return InputProblem.DID_YOU_MEAN(f"'{close[0]}'")
    return InputProblem.ALLOWED(", ".join(known))


def text(value: object) -> str:
    """Read a string. A number or a boolean is accepted too, and converted to a string."""
    if isinstance(value, bool):
        return str(value).lower()
    if not isinstance(value, str | int | float):
        raise expected("text", value)
    if len(str(value)) > _TEXT_CHARS_MAX:
        raise RuleSyntaxError(f"at most {_TEXT_CHARS_MAX} characters are allowed")
    return str(value)


def flag(value: object) -> bool:
    """Read true or false, also spelled yes, no, on or off."""
    meant = yes_or_no(str(value)) if isinstance(value, str | int) else None
    if meant is None:
        raise expected("true or false", value)
    return meant


def whole(least: int, most: int = 1_000_000_000) -> Read[int]:
    """Return a reader of whole numbers in a range."""

    def read(value: object) -> int:
        spelled = str(value).removesuffix(".0") if isinstance(value, str | int | float) else ""
        if not (re.fullmatch("-?[0-9]{1,12}", spelled) and least <= int(spelled) <= most):
            raise expected(InputProblem.A_WHOLE_NUMBER(least=least, most=most), value)
        return int(spelled)

    return read


def shaped(shape: str, what: str, convert: Callable[[str], str] = str) -> Read[str]:
    """Return a reader that converts text and checks it against a regular expression."""

    def read(value: object) -> str:
        converted = convert(text(value))
        if not re.fullmatch(shape, converted):
            raise expected(what, value)
        return converted

    return read


def choice(*words: str) -> Read[str]:
    """Return a reader that accepts one of the given words, in any letter case."""

    def read(value: object) -> str:
        word = text(value).strip().lower()
        if word not in words:
            raise RuleSyntaxError(InputProblem.UNKNOWN_VALUE(value, suggestion(word, words)))
        return word

    return Reader(read, words=words)


def amount(value: object) -> float:
    """Read a number that is not negative."""
    return float(shaped(_NUMBER, "a number")(value))


def pause(value: object) -> float:
    """Read a duration that may be zero, in seconds."""
    spelled = text(value).lower()
    found = _DURATION.fullmatch("0s" if spelled == "0" else spelled)
    if found is None:
        raise expected(InputProblem.A_DURATION("300ms, 5s, 2m, 1h", "7d"), value)
    return round(float(found[1]) * _UNITS_S[found[2]], 12)


def duration(value: object) -> float:
    """Read a positive duration, in seconds."""
    if not (seconds := pause(value)):
        raise expected(InputProblem.A_POSITIVE_DURATION(), value)
    return seconds


def size(value: object) -> int:
    """Read a size, in bytes. As in nginx and Spring, each unit is 1,024 of the one before."""
    found = _SIZE.fullmatch(text(value).lower())
    if found is None:
        raise expected(InputProblem.A_SIZE("512KB", "10MB"), value)
    return round(float(found[1]) * (1 << 10 * " kmg".index(found[2] or " ")))


def share(value: object) -> float:
    """Read a percentage, as a fraction of 1."""
    found = _SHARE.fullmatch(text(value))
    if found is None or float(found[1]) > 100:
        raise expected(InputProblem.A_SHARE(), value)
    return float(found[1]) / 100


def rate(value: object) -> Rate:
    """Read calls per period."""
    found = _RATE.fullmatch(text(value).lower())
    if found is None or not float(found[2] or 1):
        raise expected(InputProblem.A_RATE("100/s, 5/m", "1000/10s"), value)
    if not int(found[1]):
        raise RuleSyntaxError(InputProblem.ZERO_RATE())
    return Rate(int(found[1]), round(float(found[2] or 1) * _UNITS_S[found[3]], 12))


def several[T](read: Read[T], *, may_be_empty: bool = False) -> Read[tuple[T, ...]]:
    """Return a reader of a list. A single value counts as a list of one."""

    def read_all(value: object) -> tuple[T, ...]:
        if not isinstance(value, list):
            return (read(value),)
        if not (value or may_be_empty):
            raise RuleSyntaxError("the list is empty: add a value, or remove the field")
        found = []
        for index, element in enumerate(value):
            with inside(index):
                found.append(read(element))
        return tuple(found)

    return Reader(read_all, read.fields if isinstance(read, Reader) else None, is_many=True)


def by_name[T](read_name: Read[str], read: Read[T]) -> Read[tuple[tuple[str, T], ...]]:
    """Return a reader of a mapping with arbitrary keys. Its result is sorted by key."""

    def read_all(value: object) -> tuple[tuple[str, T], ...]:
        if not isinstance(value, dict):
            raise expected("a mapping of names to values", value)
        found: dict[str, T] = {}
        for given, element in value.items():
            with inside(given):
                name = read_name(given)
                if name in found:
                    raise RuleSyntaxError(f"{name} is given twice", is_name=True)
                found[name] = read(element)
        return tuple((name, found[name]) for name in sorted(found))

    return Reader(read_all, is_many=True)


def read_fields(value: object, fields: Fields, required: Sequence[str] = ()) -> dict[str, Any]:
    """Read a mapping with fixed names; return its values by attribute."""
    if not isinstance(value, dict):
        raise expected(f"a mapping with fields such as {', '.join(list(fields)[:3])}", value)
    found = {}
    for name, element in value.items():
        if name not in fields:
            hint = suggestion(str(name), list(fields))
            raise RuleSyntaxError(InputProblem.UNKNOWN_FIELD(hint), name, is_name=True)
        attribute, read, *_ = fields[name]
        with inside(name):
            found[attribute] = read(element)
    for name in required:
        if name not in value:
            raise RuleSyntaxError(InputProblem.MISSING(field=name))
    return found


def record[T](make: Callable[..., T], fields: Fields, *required: str) -> Read[T]:
    """Return a reader that passes the fields of a mapping to `make`."""
    return Reader(lambda value: make(**read_fields(value, fields, required)), fields)
