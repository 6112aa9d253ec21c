"""Turns the arguments of a declared method into text for a URL, a header or a JSON body. Pure."""

from __future__ import annotations

import dataclasses
import datetime
import decimal
import enum
import json
import sys
import uuid
from collections.abc import Mapping
from typing import Any
from urllib.parse import quote

SCALARS = (str, int, float, enum.Enum, uuid.UUID, decimal.Decimal, datetime.date, datetime.time)
"""The types whose values can be written as text in a path, a query or a header."""


def as_text(value: object) -> str:
    """Format a scalar as the text that servers expect, such as `true` for True."""
    if isinstance(value, enum.Enum):
        value = value.value
    if isinstance(value, bool):
        return "true" if value else "false"
    if isinstance(value, (datetime.date, datetime.time)):
        return value.isoformat()
    return str(value)


def as_path(name: str, value: object, *, has_slashes: bool) -> str:
    """Quote a path parameter. Raises ValueError for a value that would address another route."""
    text = "" if value is None else as_text(value)
    if not text or {".", ".."}.intersection(text.split("/")):
        raise ValueError(f"the path parameter {name} may not be {value!r}")
    return quote(text, safe="/" if has_slashes else "")


def as_json(value: object) -> bytes:
    """Encode plain values, dataclasses, and pydantic and msgspec models."""
    return json.dumps(
        value, default=_plain, ensure_ascii=False, allow_nan=False, separators=(",", ":")
    ).encode()


def _plain(value: Any) -> object:
    if hasattr(value, "model_dump"):
        return value.model_dump(mode="json", by_alias=True)
    if hasattr(value, "__struct_fields__"):
        return sys.modules["msgspec"].to_builtins(value)
    if dataclasses.is_dataclass(value):
        return {field.name: getattr(value, field.name) for field in dataclasses.fields(value)}
    if isinstance(value, enum.Enum):
        return value.value
    if isinstance(value, SCALARS):
        return as_text(value)
    if isinstance(value, Mapping):
        return dict(value)
    if isinstance(value, (set, frozenset)):
        return list(value)
    raise TypeError(f"a {type(value).__name__} cannot be sent as JSON")
