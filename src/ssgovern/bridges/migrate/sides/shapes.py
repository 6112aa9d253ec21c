"""Reads values out of another registry's JSON. Pure.

A list or object of the wrong shape is an error, because reading it as empty would remove copies.
"""

from __future__ import annotations

import json
import math
from typing import Any

from ssgovern import limits
from ssgovern.bridges.migrate.sides.side import OldRegistryError

OUR_WEIGHT_OF_ONE = 100.0
"""The ss-govern weight that corresponds to a weight of 1 in Nacos, Consul and Spring."""


def unexpected(what: str) -> OldRegistryError:
    """Return the error for an answer of the wrong shape."""
    return OldRegistryError(
        f"the old registry's answer has no valid {what}; check the URL and the kind of registry"
    )


def object_in(value: object, what: str) -> dict[str, Any]:
    """Return a JSON object."""
    if not isinstance(value, dict):
        raise unexpected(what)
    return value


def objects_in(value: object, what: str) -> list[dict[str, Any]]:
    """Return a JSON array of objects."""
    if not isinstance(value, list):
        raise unexpected(what)
    return [object_in(element, what) for element in value]


def text_in(value: object) -> str:
    """Return a value as text that UTF-8 can encode; null is empty."""
    text = value if isinstance(value, str) else "" if value is None else json.dumps(value)
    return text if text.isascii() else text.encode(errors="replace").decode()


def pairs_in(value: object) -> dict[str, str]:
    """Return flat metadata."""
    pairs = value.items() if isinstance(value, dict) else ()
    return {text_in(key): text_in(field_value) for key, field_value in pairs if key}


def number_in(value: object, default: float) -> float:
    """Return a finite number that is not negative, given as a number or as text."""
    try:
        number = float(text_in(value))
    except ValueError:
        return default
    return number if math.isfinite(number) and number >= 0 else default


def weight_in(value: object) -> float:
    """Convert a weight from a scale whose default is 1 to our scale."""
    return min(round(number_in(value, 1.0) * OUR_WEIGHT_OF_ONE, 6), limits.WEIGHT_MAX)
