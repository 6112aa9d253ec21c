"""The values that an application supplies for limits to count by, such as a tenant (ADR 131).

A rule names one as `key:NAME`. It is an argument of a guarded function, or the result of a
registered function. Invariants: no header supplies a key; a value is never logged; the
application's function runs outside the governor's lock, and its failure never fails a request.
"""

from __future__ import annotations

import functools
import inspect
import logging
from collections.abc import Callable, Iterable
from enum import Enum
from numbers import Number
from typing import TypeVar
from uuid import UUID

from ssgovern.sdk.rules.language.model import KEY_NAME
from ssgovern.sdk.rules.language.request import RequestFacts

KeyFunction = TypeVar("KeyFunction", bound=Callable[[RequestFacts], object])

_logger = logging.getLogger("ssgovern.calls")
_functions: dict[str, Callable[[RequestFacts], object]] = {}
_arguments: dict[str, set[str]] = {}
"""By the name of a guard, the keys that its functions and blocks supply."""


def limit_key(name: str) -> Callable[[KeyFunction], KeyFunction]:
    """Register the function that tells a limit with `by: key:NAME` whose request this is.

        @ssgovern.limit_key("tenant")
        def tenant(request):
            return TENANTS.get(request.header("x-api-key"))

    It receives the request (`method`, `path`, `rpc`, `ip`, `header(name)`, `query(name)`,
    `cookie(name)`) before any middleware, and must not block. It returns a text, a number, a UUID
    or an enum. Requests for which it returns anything else, or raises, share one counter.
    """
    if callable(name) or not KEY_NAME.fullmatch(name):
        raise TypeError('a key needs a plain name: @ssgovern.limit_key("tenant")')

    def register(function: KeyFunction) -> KeyFunction:
        if inspect.iscoroutinefunction(function):
            raise TypeError(
                f"the key {name!r} cannot come from an `async def`: to look it up first, pass it"
                " to `ssgovern.guard` in `keys`"
            )
        _functions[name] = function
        return function

    return register


def declare_arguments(guard: str, names: Iterable[str]) -> None:
    """Note that a guard's function or block supplies these keys."""
    _arguments.setdefault(guard, set()).update(names)


def keys_of(request: RequestFacts, names: Iterable[str]) -> dict[str, str]:
    """Return those of the named keys that a request has."""
    keys = {}
    for name in names:
        try:
            text = _text_of(name, _value_of(name, request))
        except Exception as error:  # noqa: BLE001 - the application's code, on a client's input
            # The message may quote a credential.
            _warn_once(name, f"its function raised {type(error).__name__}")
        else:
            if text:
                keys[name] = text
    return keys


def missing_keys(names: Iterable[str], called: str) -> list[str]:
    """Return the keys that this program never supplies. `called` is "" for incoming requests."""
    arguments = _arguments.get(called, ())
    return [name for name in names if name not in _functions and name not in arguments]


def _value_of(name: str, request: RequestFacts) -> object:
    arguments = getattr(request, "arguments", ())
    if name in arguments:
        return arguments[name]  # type: ignore[call-overload]
    return _functions[name](request) if name in _functions else None


def _text_of(name: str, value: object) -> str:
    """Spell a value as the starter does, so that both share a counter."""
    match value:
        case None:
            return ""
        case Enum():
            return value.name
        case bool():
            return "true" if value else "false"
        case str() | Number() | UUID():
            return str(value)
        case _:
            # The text of another object may differ in every call, which would evade the limit.
            _warn_once(name, f"it is a {type(value).__name__}, not a text, number, UUID or enum")
            return ""


@functools.lru_cache(256)
def _warn_once(name: str, reason: str) -> None:
    _logger.warning("limits count a request as having no key %r: %s", name, reason)
