"""Reads the parameters of a request, whether they came as JSON or as form fields. Pure.

Null and empty values count as absent. Methods raise InvalidArgumentError.
"""

from __future__ import annotations

import math
from collections.abc import Mapping

from ssgovern.errors import InvalidArgumentError, LimitExceededError
from ssgovern.server.api.foreign.http import json_bytes, parse_json

_WHOLE_MAX = 1 << 63
_TRUE, _FALSE = ("true", "on", "yes", "1"), ("false", "off", "no", "0")
"""The words that Spring accepts for a boolean."""
_V1_WORDS = (*_TRUE, *_FALSE, "t", "y", "f", "n")
_V1_TRUE = {
    **dict.fromkeys(("enabled", "enable", "healthy", "ephemeral"), ("true", "on", "yes", "t", "y")),
    "healthyOnly": ("true",),
}
"""The words that mean true in version 1 of the naming API, where even `1` means false."""


class Fields:
    """The parameters of a request, or an object inside it."""

    __slots__ = ("values",)

    def __init__(self, values: Mapping[str, object]) -> None:
        self.values = values

    def has(self, name: str) -> bool:
        """Whether a parameter is present."""
        return self.values.get(name) not in (None, "")

    def text(self, name: str, other_name: str = "") -> str:
        """Return a string parameter, falling back to `other_name`; "" if both are absent."""
        value = self.values.get(name)
        if value is None or value == "":
            return self.text(other_name) if other_name else ""
        if not isinstance(value, str):
            raise _invalid(name, "a text")
        return value

    def required(self, name: str, other_name: str = "") -> str:
        """Return a required string parameter."""
        value = self.text(name, other_name)
        if not value:
            raise InvalidArgumentError(f"the parameter {name} is required", field=name, missing=1)
        return value

    def flag(self, name: str, *, default: bool) -> bool:
        """Return a boolean parameter, parsed case-insensitively."""
        value = self.values.get(name)
        if isinstance(value, bool):
            return value
        text = self.text(name).lower()
        if text and text not in _TRUE and text not in _FALSE:
            raise _invalid(name, "true or false")
        return text in _TRUE if text else default

    def number(self, name: str, default: float) -> float:
        """Return a finite number."""
        value = self.values.get(name)
        if value is None or value == "":
            return default
        try:
            number = float(value) if isinstance(value, str | int | float) else math.nan
        except ValueError, OverflowError:
            number = math.nan
        if not math.isfinite(number):
            raise _invalid(name, "a number")
        return number

    def whole(self, name: str, default: int) -> int:
        """Return an integer that is not negative."""
        value = self.values.get(name)
        number = value if type(value) is int else self.number(name, default)
        if not 0 <= number < _WHOLE_MAX or number != int(number):
            raise _invalid(name, "a whole number from 0")
        return int(number)

    def inner(self, name: str) -> Fields:
        """Return a nested object, given directly or as a JSON string; empty if it is absent."""
        value = self._structure(name, {})
        if not isinstance(value, dict):
            raise _invalid(name, "an object")
        return Fields(value)

    def each(self, name: str, count_max: int) -> list[Fields]:
        """Return a list of objects, given directly or as a JSON string."""
        value = self._structure(name, [])
        if not isinstance(value, list) or not all(isinstance(element, dict) for element in value):
            raise _invalid(name, "a list of objects")
        if len(value) > count_max:
            raise LimitExceededError(
                f"{name} has {len(value)} entries: send at most {count_max} at once",
                field=name,
                limit=count_max,
            )
        return [Fields(element) for element in value]

    def pairs(self, name: str) -> dict[str, str]:
        """Return a map of strings, from an object or from `key=value,key=value`."""
        value = self.values.get(name)
        if value == "null":
            return {}
        if isinstance(value, str) and value and not value.lstrip().startswith("{"):
            split = [part.partition("=") for part in value.split(",")]
            if not all(equals for _, equals, _ in split):
                raise _invalid(name, "a JSON object or key=value,key=value")
            return {key: text for key, _, text in split}
        return {
            key: element if isinstance(element, str) else json_bytes(element).decode()
            for key, element in self.inner(name).values.items()
            if element is not None
        }

    def _structure(self, name: str, default: object) -> object:
        value = self.values.get(name)
        if value is None or value == "":
            return default
        return parse_json(value) if isinstance(value, str) else value


def as_naming_v1(fields: Fields) -> Fields:
    """Trim the values and decide the booleans, as version 1 of Nacos's naming API does.

    An unknown word stays an error, where Nacos would take `enabled=ture` for false.
    """
    values: dict[str, object] = {name: fields.text(name).strip() for name in fields.values}
    for name, true_words in _V1_TRUE.items():
        if (word := fields.text(name).strip().lower()) in _V1_WORDS:
            values[name] = word in true_words
    return Fields(values)


def _invalid(name: str, expected: str) -> InvalidArgumentError:
    return InvalidArgumentError(f"{name} must be {expected}", field=name)
