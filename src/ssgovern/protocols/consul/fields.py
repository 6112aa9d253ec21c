"""Reads the JSON objects and durations that Consul clients send. Pure.

Invariant: a value of the wrong type raises InvalidArgumentError, never another exception.
"""

from __future__ import annotations

import math
from collections.abc import Container
from datetime import timedelta
from typing import TypeVar

import durationpy

from ssgovern.errors import InvalidArgumentError
from ssgovern.server.api.foreign.http import parse_json

T = TypeVar("T")

NS_PER_MS = 1_000_000
_DURATION_CHARS_MAX = 64
_TYPE_NAMES = {str: "text", int: "a whole number", bool: "true or false"} | {
    list: "a list",
    dict: "an object",
}


def parse_duration_ms(text: str) -> int | None:
    """Parse a duration in Go's notation, such as `2m30s`; return None if it is not one."""
    if len(text) > _DURATION_CHARS_MAX or text.startswith("-"):
        return None
    try:
        return math.ceil(durationpy.from_str(text) / timedelta(milliseconds=1))
    except durationpy.DurationError:
        return None


def undecodable(reason: str) -> InvalidArgumentError:
    """Return the error for a body that does not have the expected form."""
    return InvalidArgumentError(f"Request decode failed: {reason}", field="body")


def field_names(names: str) -> frozenset[str]:
    """Turn space-separated field names into the lower-case set that `BodyFields` expects."""
    return frozenset(names.lower().split())


class BodyFields:
    """A JSON object whose names ignore case and underscores. A null counts as absent.

    Methods take names in lower case, and return an empty value for an absent field.
    """

    __slots__ = ("values",)

    def __init__(self, value: object, known: Container[str] | None = None) -> None:
        """Wrap a JSON object. `known` lists the allowed field names; None allows any field."""
        if not isinstance(value, dict):
            raise undecodable("expected an object")
        self.values: dict[str, object] = {}
        for name, element in value.items():
            folded = name.lower().replace("_", "")
            if known is not None and folded not in known:
                raise undecodable(f'json: unknown field "{name[:80]}"')
            if element is not None:
                self.values[folded] = element

    @classmethod
    def parse(cls, body: bytes, known: Container[str] | None = None) -> BodyFields:
        """Parse the body of a request."""
        try:
            value = parse_json(body)
        except InvalidArgumentError as error:
            raise undecodable(error.message) from None
        return cls({} if value is None else value, known)

    def get(self, name: str, kind: type[T]) -> T:
        """Return a field, which must have exactly the type `kind`; if absent, `kind()`."""
        value = self.values.get(name)
        if value is None:
            return kind()
        if type(value) is not kind:
            raise undecodable(f"{name} must be {_TYPE_NAMES[kind]}")
        return value

    def number(self, name: str, most: int) -> int:
        """Return a number from 0 to `most`."""
        value = self.get(name, int)
        if not 0 <= value <= most:
            raise undecodable(f"{name} must be 0 to {most}")
        return value

    def texts(self, name: str) -> list[str]:
        """Return a list of texts."""
        found = self.get(name, list)
        if not all(isinstance(element, str) for element in found):
            raise undecodable(f"{name} must be a list of texts")
        return found

    def pairs(self, name: str) -> dict[str, str]:
        """Return an object of texts."""
        found = self.get(name, dict)
        if not all(isinstance(element, str) for element in found.values()):
            raise undecodable(f"the values of {name} must be texts")
        return found

    def inner(self, name: str, known: Container[str] | None = None) -> BodyFields:
        """Return a nested object."""
        return BodyFields(self.values.get(name, {}), known)

    def duration_ms(self, name: str) -> int:
        """Return a field's duration in milliseconds, capped to fit 32 bits (49 days).

        The client may give it as text or as a number of nanoseconds.
        """
        value = self.values.get(name) or 0
        found = None
        if isinstance(value, str):
            found = parse_duration_ms(value)
        elif isinstance(value, int | float) and 0 <= value < 1 << 63:
            found = -(-int(value) // NS_PER_MS)
        if found is None:
            raise undecodable(f'{name} must be a duration, such as "10s"')
        return min(found, 2**32 - 1)
