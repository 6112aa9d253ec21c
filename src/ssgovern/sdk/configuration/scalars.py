"""Converts one scalar of a tree to the type of its field, from the text that was typed. Pure."""

from __future__ import annotations

import contextlib
import enum
import math
import re
from collections.abc import Callable
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from typing import Any

from ssgovern.sdk.configuration.tree import PlainScalar, is_null, plain, relaxed

_BOOLEANS = {
    **dict.fromkeys(("true", "yes", "on", "1"), True),
    **dict.fromkeys(("false", "no", "off", "0"), False),
}
_OCTAL = re.compile(r"[-+]?0+[1-7][0-7]+")
"""The numbers that have one value in YAML 1.1 and another in YAML 1.2."""
_DIGITS_MAX = 100
_AMOUNT = r"([0-9]+(?:\.[0-9]+)?)"
_PART = re.compile(rf"{_AMOUNT} ?([a-zA-Zµ]+) ?")
_ISO_DURATION = re.compile(
    rf"P(?=.)(?:{_AMOUNT}W)?(?:{_AMOUNT}D)?(?:T(?=.)(?:{_AMOUNT}H)?(?:{_AMOUNT}M)?(?:{_AMOUNT}S)?)?"
)
_CLOCK = re.compile(r"([0-9]+):([0-5][0-9]):([0-5][0-9](?:\.[0-9]+)?)")
_UNITS_US = {
    name: size_us
    for names, size_us in {
        "us µs": 1,
        "ms millis millisecond milliseconds": 10**3,
        "s sec second seconds": 10**6,
        "m min minute minutes": 60 * 10**6,
        "h hour hours": 3600 * 10**6,
        "d day days": 86400 * 10**6,
        "w week weeks": 7 * 86400 * 10**6,
    }.items()
    for name in names.split()
}
_BUILT_FROM_TEXT = ("pathlib", "uuid", "ipaddress", "zoneinfo", "fractions", "decimal")
"""Modules whose classes parse the text that is passed to their constructor."""


class MismatchError(Exception):
    """A value does not have the needed type. The message describes that type, never the value."""


class AmbiguityError(MismatchError):
    """A mismatch that pydantic or msgspec would not report, but resolve by guessing."""


def scalar(tree: Any, class_: Any) -> Any:
    """Return a scalar as an instance of `class_`. Raises MismatchError."""
    if issubclass(class_, enum.Enum):
        return _member(tree, class_)
    needed, parse = _PARSERS.get(class_) or (class_.__name__, _parser_of(class_))
    if type(tree) is class_ or (parse is None and isinstance(plain(tree), class_)):
        return plain(tree)
    if parse is None:
        raise MismatchError(f"a supported field type in place of {needed}")
    if type(tree) in (int, float) and class_ in (int, float, Decimal):
        tree = PlainScalar(str(tree), tree)
    if type(tree) is bool and class_ is str:
        return str(tree).lower()
    if isinstance(tree, str) and not is_null(tree):
        with contextlib.suppress(ValueError, ArithmeticError, LookupError, OSError, re.error):
            return parse(tree)
    elif isinstance(tree, class_) and not isinstance(tree, (str, int, date)):
        return tree
    raise MismatchError(needed)


def choice(tree: Any, options: tuple[Any, ...]) -> Any:
    """Return the option of a Literal or an Enum that a scalar names. Raises MismatchError."""
    values = [option.value if isinstance(option, enum.Enum) else option for option in options]
    text = tree if isinstance(tree, str) else None
    tests: tuple[Callable[[Any, Any], bool], ...] = (
        lambda _, value: isinstance(value, str) and value == text,
        lambda _, value: not isinstance(value, str) and _equals(tree, value),
        lambda option, _: text is not None and getattr(option, "name", None) == text,
        lambda option, _: (
            text is not None and isinstance(option, enum.Enum) and _names(option, text)
        ),
    )
    for test in tests:
        found = [
            option for option, value in zip(options, values, strict=True) if test(option, value)
        ]
        if len(found) == 1:
            return found[0]
    raise MismatchError(f"one of {', '.join(map(str, values))}")


def _equals(tree: Any, value: Any) -> bool:
    with contextlib.suppress(MismatchError):
        return bool(scalar(tree, type(value)) == value)
    return False


def _names(member: enum.Enum, text: str) -> bool:
    return relaxed(member.name) == relaxed(text)


def _member(tree: Any, class_: type[enum.Enum]) -> Any:
    if isinstance(tree, str) and tree in class_.__members__.keys() - {m.name for m in class_}:
        # An alias, which iterating over the class leaves out.
        return class_[tree]
    try:
        return choice(tree, tuple(class_))
    except MismatchError:
        if issubclass(class_, enum.Flag) and type(plain(tree)) is int:
            with contextlib.suppress(ValueError):
                return class_(plain(tree))
        raise


def _parser_of(class_: Any) -> Callable[[str], Any] | None:
    for base in (str, int, float):
        if issubclass(class_, base):
            return lambda text: class_(scalar(text, base))
    if any(
        ancestor.__module__.partition(".")[0] in _BUILT_FROM_TEXT for ancestor in class_.__mro__
    ):
        # An empty path would mean the working directory.
        return lambda text: class_(_checked(r"(?s).+", str(text)))
    return None


def _checked(pattern: str, text: str) -> str:
    if not re.fullmatch(pattern, text):
        raise ValueError
    return text


def _check_not_octal(text: str) -> None:
    if isinstance(text, PlainScalar) and _OCTAL.fullmatch(text):
        raise AmbiguityError("a number without a leading zero (0o644 is octal)")


def _whole(text: str) -> int:
    _check_not_octal(text)
    for base in (10, 0):
        with contextlib.suppress(ValueError):
            return int(text, base)
    number = Decimal(text)
    is_number = isinstance(text, PlainScalar) or "e" in text.lower()
    if not is_number or number.adjusted() > _DIGITS_MAX or number != number.to_integral_value():
        raise ValueError
    return int(number)


def _number(text: str) -> float:
    _check_not_octal(text)
    value = plain(text)
    number = float(value if type(value) in (int, float) else text)
    if (type(value) is int and number != value) or (
        math.isinf(number) and "inf" not in text.lower()
    ):
        raise ValueError
    return number


def _time(text: str) -> time:
    if not re.match(r"[0-9]{1,2}:[0-9]{2}(?![0-9.,])", text := text.strip()):
        raise AmbiguityError(_PARSERS[time][0])
    return time.fromisoformat(text if text[2] == ":" else f"0{text}")


def _moment(text: str) -> datetime:
    if isinstance(value := plain(text), datetime):
        return value
    if re.fullmatch(r"[0-9]{1,7}(\.[0-9]+)?", text.strip()):
        # Libraries read a year as a Unix time.
        raise AmbiguityError(_PARSERS[datetime][0])
    # `fromisoformat` would read some Unix times as dates.
    return datetime.fromisoformat(_checked(r"[0-9]{4}-.+|[0-9]{8}(T.+)?", text.strip()))


def _duration(text: str) -> timedelta:
    sign = -1 if (text := text.strip()).startswith("-") else 1
    text = text.removeprefix("-")
    if found := _ISO_DURATION.fullmatch(text.upper()):
        parts = list(zip(found.groups("0"), "wdhms", strict=True))
    elif found := _CLOCK.fullmatch(text):
        parts = list(zip(found.groups(), "hms", strict=True))
    elif re.fullmatch(r"[0-9]+:[0-9]+", text):
        raise AmbiguityError(_PARSERS[timedelta][0])
    elif text == "0":
        parts = []
    else:
        parts = _PART.findall(_checked(f"(?:{_PART.pattern})++", text))
    # `M` may mean months.
    total_us = sum(
        Decimal(n) * _UNITS_US[unit if unit == "M" else unit.lower()] for n, unit in parts
    )
    return timedelta(microseconds=sign * round(total_us))


_PARSERS: dict[Any, tuple[str, Callable[[str], Any]]] = {
    str: ("text", str),
    bytes: ("text", str.encode),
    int: ("a whole number", _whole),
    float: ("a number", _number),
    bool: ("true or false", lambda text: _BOOLEANS[text.strip().lower()]),
    date: ("a date such as 2026-12-31", lambda text: date.fromisoformat(text.strip())),
    time: ("a time such as 22:30", _time),
    datetime: ("a date and time such as 2026-12-31T22:30:00Z", _moment),
    timedelta: ("a duration such as 30s, 500ms or 1h30m", _duration),
    re.Pattern: ("a regular expression", lambda text: re.compile(str(text))),
}
