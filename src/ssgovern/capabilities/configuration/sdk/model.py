"""Converts parsed content to a program's model type. Pure.

Dataclasses are converted here; pydantic and msgspec types by their libraries. A mismatch raises
InvalidArgumentError with the path of the offending value.
"""

from __future__ import annotations

import dataclasses
import datetime
import decimal
import enum
import functools
import sys
import types
import uuid
from collections.abc import Callable, Mapping, Sequence
from typing import Any, Literal, TypeVar, Union, cast, get_args, get_origin, get_type_hints

from ssgovern.errors import InvalidArgumentError

T = TypeVar("T")

_NAMES = {str: "text", int: "a whole number", float: "a number", bool: "true or false"}
_BOOLEANS = {"true": True, "yes": True, "on": True, "false": False, "no": False, "off": False}
_FROM_TEXT: dict[type, Callable[[str], object]] = {
    datetime.datetime: datetime.datetime.fromisoformat,
    datetime.date: datetime.date.fromisoformat,
    datetime.time: datetime.time.fromisoformat,
    decimal.Decimal: decimal.Decimal,
    uuid.UUID: uuid.UUID,
}
"""Types that JSON carries as text."""
_hints_of = functools.lru_cache(256)(get_type_hints)


def converted(value: Any, model: type[T]) -> T:
    """Convert a plain value to `model`. Raises InvalidArgumentError."""
    return cast("T", _convert(value, model, ""))


def unknown_names(value: Any, model: Any) -> list[str]:
    """Return the keys that a dataclass does not declare, which are probably typos."""
    if not (dataclasses.is_dataclass(model) and isinstance(value, dict)):
        return []
    known = {field.name for field in dataclasses.fields(model)}
    return [str(name) for name in value if str(name).replace("-", "_") not in known]


def _by_library(convert: Any) -> Any:
    try:
        return convert()
    except ValueError as error:
        # The validation errors of pydantic and msgspec are both subclasses of ValueError.
        raise InvalidArgumentError(str(error), field="content") from error


def _convert(value: Any, model: Any, path: str) -> Any:
    origin, inner = get_origin(model), get_args(model)
    if model is Any or model is object:
        return value
    if hasattr(model, "model_validate"):
        return _by_library(lambda: model.model_validate(value))
    if hasattr(model, "__struct_fields__"):
        return _by_library(lambda: sys.modules["msgspec"].convert(value, model, strict=False))
    if origin in (Union, types.UnionType):
        return _one_of(value, inner, path)
    if origin is Literal:
        if value in inner:
            return value
        raise _mismatch(path, value, f"one of {', '.join(map(str, inner))}")
    if dataclasses.is_dataclass(model):
        return _dataclass(value, cast("type", model), path)
    if isinstance(model, type) and issubclass(model, enum.Enum):
        for member in model:
            if value in (member.value, member.name):
                return member
        raise _mismatch(path, value, f"one of {', '.join(str(each.value) for each in model)}")
    kind = list if origin is Sequence else origin or model
    if kind in (list, tuple, set, frozenset) and isinstance(value, list):
        element_type = inner[0] if inner else Any
        return kind(
            _convert(each, element_type, f"{path}[{number}]") for number, each in enumerate(value)
        )
    if kind in (dict, Mapping) and isinstance(value, dict):
        element_type = inner[1] if inner else Any
        return {
            name: _convert(each, element_type, _child_path(path, name))
            for name, each in value.items()
        }
    return _scalar(value, kind, path)


def _one_of(value: Any, kinds: tuple[Any, ...], path: str) -> Any:
    if value is None and type(None) in kinds:
        return None
    last: InvalidArgumentError | None = None
    for kind in kinds:
        if kind is not type(None):
            try:
                return _convert(value, kind, path)
            except InvalidArgumentError as error:
                last = error
    assert last is not None, "a union has a type that is not None"
    raise last


def _dataclass(value: Any, model: type, path: str) -> Any:
    if value is None and not path:
        # The file is empty or has only comments.
        value = {}
    if not isinstance(value, dict):
        raise _mismatch(path, value, "a mapping")
    hints = _hints_of(model)
    given: dict[str, Any] = {}
    # Keys may use dashes instead of underscores.
    by_field = {str(name).replace("-", "_"): each for name, each in value.items()}
    for field in dataclasses.fields(model):
        if not field.init:
            continue
        if field.name in by_field:
            given[field.name] = _convert(
                by_field[field.name], hints[field.name], _child_path(path, field.name)
            )
        elif field.default is field.default_factory is dataclasses.MISSING:
            raise InvalidArgumentError(
                f"{_child_path(path, field.name)} is missing", field="content"
            )
    return model(**given)


def _scalar(value: Any, kind: Any, path: str) -> Any:
    """Convert a scalar. Numbers and booleans may be written as strings."""
    expected = _NAMES.get(kind, getattr(kind, "__name__", str(kind)))
    if kind is bool and isinstance(value, str) and value.lower() in _BOOLEANS:
        return _BOOLEANS[value.lower()]
    if (
        kind in (int, float)
        and not isinstance(value, bool)
        and isinstance(value, (str, int, float))
    ):
        try:
            number = kind(value)
        except ValueError:
            raise _mismatch(path, value, expected) from None
        if isinstance(value, str) or number == value:
            return number
    if kind in _FROM_TEXT and type(value) in (str, int, float):
        try:
            return _FROM_TEXT[kind](str(value))
        except (ValueError, decimal.InvalidOperation):
            raise _mismatch(path, value, expected) from None
    if isinstance(kind, type) and isinstance(value, kind) and type(value) is not bool:
        return value
    if kind is bool and isinstance(value, bool):
        return value
    raise _mismatch(path, value, expected)


def _child_path(path: str, name: object) -> str:
    return f"{path}.{name}" if path else str(name)


def _mismatch(path: str, value: Any, expected: str) -> InvalidArgumentError:
    place = f"{path}: " if path else ""
    return InvalidArgumentError(f"{place}{expected} is needed, not {value!r:.80}", field="content")
