"""Converts callers' arguments to their types, or raises an error that names the argument.

Pure. Callers may have no type checker and often read values from the environment or YAML, so a
string is accepted where a number is expected. A number is not accepted where a string is expected,
because the version `2.10` would become "2.1". Ranges and formats are checked where a value is used.
"""

from __future__ import annotations

import math
import operator
import os
from collections.abc import Callable, Iterable, Mapping
from dataclasses import replace
from enum import Enum

from ssgovern.errors import InvalidArgumentError
from ssgovern.model import Instance, Status
from ssgovern.model.health import HealthCheck


def text(name: str, value: object) -> str:
    """Return a string unchanged; reject any other type."""
    if isinstance(value, str):
        return value
    raise _refusal(name, value, f"write it as text: {name}={_as_text(value)!r}")


def whole(name: str, value: object) -> int:
    """Convert an argument to an integer. A string that spells an integer is accepted too."""
    if type(value) is int:
        return value
    try:
        if isinstance(value, str):
            return int(value)
        if not isinstance(value, bool):
            return operator.index(value)  # type: ignore[arg-type]
    except TypeError, ValueError:
        pass
    raise _refusal(name, value, "it has to be a whole number")


def unsigned(name: str, value: object, bits: int = 64) -> int:
    """Return an unsigned integer, such as a count or a node id; it may be given as a string."""
    found = whole(name, value)
    if not 0 <= found < 1 << bits:
        raise _refusal(name, value, f"allowed are 0 to {(1 << bits) - 1}")
    return found


def number(name: str, value: object) -> float:
    """Convert an argument to a float. A string that spells a number is accepted too."""
    if type(value) is float:
        return value
    try:
        if not isinstance(value, bool | bytes | bytearray):
            return float(value)  # type: ignore[arg-type]
    except TypeError, ValueError, OverflowError:
        pass
    raise _refusal(name, value, "it has to be a number")


def seconds(name: str, value: object) -> float:
    """Convert an argument to a number of seconds. A string that spells one is accepted too."""
    found = number(name, value)
    if math.isnan(found) or found < 0.0:
        raise _refusal(name, value, "it has to be a number of seconds, 0 or more")
    return found


def pairs(name: str, value: object) -> dict[str, str]:
    """Return a dict of strings; None becomes an empty dict."""
    if value is None:
        return {}
    if not isinstance(value, Mapping):
        raise _refusal(name, value, "it has to be a dict of strings")
    for key, element in value.items():
        if not isinstance(key, str):
            raise _refusal(name, key, "its keys have to be text")
        if not isinstance(element, str):
            raise _refusal(f"{name}[{key!r}]", element, f"write it as text: {_as_text(element)!r}")
    return dict(value)


def texts(name: str, value: object) -> list[str]:
    """Return a list of strings. A bare string is rejected: it would be split into characters."""
    if isinstance(value, str | bytes) or not isinstance(value, Iterable):
        raise _refusal(name, value, "it has to be a list of strings")
    return [text(f"{name}[{index}]", element) for index, element in enumerate(value)]


def choice[E: Enum](name: str, kind: type[E], value: object) -> E:
    """Return an enum member, given either the member or its value."""
    try:
        if not isinstance(value, bool):
            return kind(value)
    except ValueError:
        pass
    members = ", ".join(f"{kind.__name__}.{member.name}" for member in kind)
    raise _refusal(name, value, f"it has to be one of {members}")


def instances(name: str, value: object) -> list[tuple[str, Instance]]:
    """Return pairs of a service's name and an instance."""
    if isinstance(value, str | bytes) or not isinstance(value, Iterable):
        raise _refusal(name, value, "it has to be a list of pairs (service, Instance)")
    found = list(value)
    for index, pair in enumerate(found):
        if not (
            isinstance(pair, tuple | list) and len(pair) == 2 and isinstance(pair[1], Instance)
        ):
            raise _refusal(f"{name}[{index}]", pair, "it has to be a pair (service, Instance)")
    return found


def checks(name: str, value: object) -> tuple[HealthCheck, ...]:
    """Return a tuple of health checks."""
    if isinstance(value, Iterable) and not isinstance(value, str | bytes):
        found = tuple(value)
        if all(isinstance(check, HealthCheck) for check in found):
            return found
    raise _refusal(name, value, "it has to be a list of HealthCheck, such as [HealthCheck.tcp()]")


def typed(instance: Instance) -> Instance:
    """Return the instance with every field converted to its declared type."""
    if (
        type(instance.port) is int
        and type(instance.weight) is float
        and type(instance.status) is Status
        and type(instance.id) is type(instance.host) is str
        and type(instance.zone) is type(instance.version) is str
    ):
        pairs("metadata", instance.metadata)
        return instance
    return replace(
        instance,
        id=text("instance_id", instance.id),
        host=text("host", instance.host),
        port=whole("port", instance.port),
        weight=number("weight", instance.weight),
        status=choice("status", Status, instance.status),
        zone=text("zone", instance.zone),
        version=text("version", instance.version),
        metadata=pairs("metadata", instance.metadata),
    )


def path(name: str, value: object) -> str:
    """Return the path of a file or a directory."""
    try:
        return os.fsdecode(value)  # type: ignore[arg-type]
    except TypeError:
        raise _refusal(name, value, "it has to be a path") from None


def function(name: str, value: Callable[..., object] | None) -> None:
    """Raise unless the value is callable or None."""
    if value is not None and not callable(value):
        raise _refusal(name, value, "it has to be a function")


def _as_text(value: object) -> str:
    if isinstance(value, bytes | bytearray):
        return bytes(value).decode(errors="replace")[:80]
    return "" if value is None else str(value)[:80]


def _refusal(name: str, value: object, advice: str) -> InvalidArgumentError:
    shown = repr(value)
    if len(shown) > 80:
        shown = shown[:80] + "…"
    kind = "" if value is None else f" ({type(value).__name__})"
    return InvalidArgumentError(f"{name} is {shown}{kind}: {advice}", field=name.partition("[")[0])
