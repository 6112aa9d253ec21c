"""Turns a call of a declared `Api` method into a request, and the response into a result. No I/O.

Every mistake in a declaration raises TypeError here, while the class is being defined.
"""

from __future__ import annotations

import inspect
import json
import re
import types
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Annotated, Any, Literal, Union, get_args, get_origin, get_type_hints

from ssgovern.errors import InvalidArgumentError
from ssgovern.sdk.configuration.model import converted
from ssgovern.sdk.hooks.declared.encoding import SCALARS, as_json, as_path, as_text

_PLACEHOLDER = re.compile(r"\{(\w+)(:path)?\}")
_HEADER_NAME = re.compile(r"[!#$%&'*+.^_`|~0-9A-Za-z-]+")
_COLLECTIONS = (list, tuple, set, frozenset, Sequence)
_WITHOUT_BODY = ("GET", "HEAD")


@dataclass(frozen=True, slots=True)
class InQuery:
    """Sends a parameter in the query, as in `Annotated[int, InQuery("page-size")]`."""

    name: str = ""


@dataclass(frozen=True, slots=True)
class InHeader:
    """Sends a parameter as a header.

    By default, the header's name is the parameter's name with dashes in place of underscores.
    """

    name: str = ""


@dataclass(frozen=True, slots=True)
class InBody:
    """Sends a parameter as the JSON body, even if it is a scalar or a list of scalars."""


@dataclass(frozen=True, slots=True)
class Declaration:
    """The arguments of `@get`, `@post` and the others."""

    method: str
    path: str
    fallback: Callable[..., Any] | None
    idempotent: bool | None


class DeclaredOperation:
    """A declaration that was checked against its function's signature.

    `names` holds the local variables of the scope that defines the class, because annotations may
    refer to them.
    """

    def __init__(
        self, function: Callable[..., Any], declaration: Declaration, names: Mapping[str, Any]
    ) -> None:
        self.name = function.__qualname__
        self.declaration = declaration
        self.is_async = inspect.iscoroutinefunction(function)
        self._signature = inspect.signature(function)
        self._query: dict[str, str] = {}
        self._headers: dict[str, str] = {}
        self._body: str | None = None
        try:
            hints = get_type_hints(function, localns=dict(names), include_extras=True)
        except NameError as error:
            raise self._mistake(f"{error}; define or import it before the class") from None
        self._result = hints.get("return", Any)
        self._is_optional = len(kinds := _alternatives(self._result)) > 1 and type(None) in kinds
        self._place_parameters(hints)
        self._fallback_names = self._check_fallback()

    def bind(self, arguments: Sequence[Any], keywords: Mapping[str, Any]) -> dict[str, Any]:
        """Map each parameter name to its value in this call, including `self` and defaults."""
        bound = self._signature.bind(*arguments, **keywords)
        bound.apply_defaults()
        return bound.arguments

    def path(self, values: Mapping[str, Any]) -> str:
        """Return the path with its parameters quoted."""
        return _PLACEHOLDER.sub(
            lambda found: as_path(found[1], values[found[1]], has_slashes=bool(found[2])),
            self.declaration.path,
        )

    def options(self, values: Mapping[str, Any]) -> dict[str, Any]:
        """Return the arguments for httpx's `request`. Values that are None are not sent."""
        query = [
            (key, as_text(element))
            for name, key in self._query.items()
            for element in _each(values[name])
        ]
        headers = {
            key: ", ".join(map(as_text, parts)).encode()
            for name, key in self._headers.items()
            if (parts := _each(values[name]))
        }
        content = None if self._body is None else values[self._body]
        if isinstance(content, bytes):
            headers.setdefault("content-type", b"application/octet-stream")
        elif content is not None:
            content = as_json(content)
            headers.setdefault("content-type", b"application/json")
        return {"params": query or None, "headers": headers, "content": content}

    def result(self, response: Any) -> Any:
        """Convert an httpx response to the declared type, or raise httpx's HTTPStatusError."""
        if self._result is type(response):
            return response
        if self._is_optional and response.status_code in (204, 404):
            return None
        response.raise_for_status()
        if self._result is type(None):
            return None
        kinds = _alternatives(self._result)
        if bytes in kinds:
            return response.content
        if str in kinds and "json" not in response.headers.get("content-type", "").lower():
            return response.text
        try:
            return converted(json.loads(response.content or b"null"), _bare(self._result))
        except (ValueError, InvalidArgumentError) as error:
            raise InvalidArgumentError(
                f"the answer to {self.name} does not have the declared type: {error}",
                field="answer",
            ) from error

    def fall_back(self, values: Mapping[str, Any], error: Exception) -> Any:
        """Call the fallback, passing only the arguments that its signature asks for.

        `error` is the failure that made the fallback necessary.
        """
        assert self.declaration.fallback is not None, "the caller has checked"
        offered = {"error": error, **values}
        return self.declaration.fallback(**{name: offered[name] for name in self._fallback_names})

    def _place_parameters(self, hints: Mapping[str, Any]) -> None:
        path = self.declaration.path
        if not path.startswith("/") or set("{}?#").intersection(_PLACEHOLDER.sub("", path)):
            raise self._mistake(
                f"{path!r} is not a path like '/orders/{{id}}'; declare a query as parameters"
            )
        parameters = list(self._signature.parameters.values())
        if not parameters or parameters[0].name != "self":
            raise self._mistake("the first parameter must be self")
        in_path = [found[1] for found in _PLACEHOLDER.finditer(path)]
        for name in in_path:
            if name not in self._signature.parameters:
                raise self._mistake(f"the path has {{{name}}}, but there is no such parameter")
        for parameter in parameters[1:]:
            if parameter.kind in (parameter.VAR_POSITIONAL, parameter.VAR_KEYWORD):
                raise self._mistake(f"name each parameter instead of {parameter}")
            hint = hints.get(parameter.name, str)
            if parameter.name not in in_path:
                self._place(parameter.name, hint)
            elif _marker(hint) is not None or not _is_scalar(hint):
                raise self._mistake(f"{parameter.name} is in the path, so it must be a scalar")

    def _place(self, name: str, hint: Any) -> None:
        is_text = _is_scalar(hint, or_many=True)
        marker = _marker(hint) or (InQuery() if is_text else InBody())
        if isinstance(marker, InBody):
            if self._body is not None:
                raise self._mistake(f"both {self._body} and {name} would be the body")
            if self.declaration.method in _WITHOUT_BODY:
                raise self._mistake(
                    f"{name} would be the body, but {self.declaration.method} has none"
                )
            self._body = name
        elif not is_text:
            raise self._mistake(f"{name} must be a scalar or a list of scalars")
        elif isinstance(marker, InQuery):
            self._query[name] = marker.name or name
        else:
            self._headers[name] = key = (marker.name or name.replace("_", "-")).lower()
            if not _HEADER_NAME.fullmatch(key):
                raise self._mistake(f"{key!r} is not a header name")

    def _check_fallback(self) -> list[str]:
        """Return the names of the arguments that the fallback receives."""
        fallback: object = self.declaration.fallback
        if fallback is None:
            return []
        if not callable(fallback):
            raise self._mistake(f"fallback must be a function, not {fallback!r}")
        if inspect.iscoroutinefunction(fallback) and not self.is_async:
            raise self._mistake("a blocking method cannot have an asynchronous fallback")
        offered = list(dict.fromkeys([*self._signature.parameters, "error"]))
        names = []
        for parameter in inspect.signature(fallback).parameters.values():
            if parameter.kind is parameter.VAR_KEYWORD:
                return offered
            if parameter.name in offered and parameter.kind is not parameter.POSITIONAL_ONLY:
                names.append(parameter.name)
            elif (
                parameter.default is parameter.empty
                and parameter.kind is not parameter.VAR_POSITIONAL
            ):
                raise self._mistake(
                    f"the fallback needs {parameter.name}, but can receive only "
                    f"{', '.join(offered)}, by name"
                )
        return names

    def _mistake(self, message: str) -> TypeError:
        return TypeError(f"{self.name}: {message}")


def _each(value: Any) -> list[Any]:
    if isinstance(value, _COLLECTIONS) and not isinstance(value, str):
        return list(value)
    return [] if value is None else [value]


def _bare(hint: Any) -> Any:
    return get_args(hint)[0] if get_origin(hint) is Annotated else hint


def _alternatives(hint: Any) -> tuple[Any, ...]:
    hint = _bare(hint)
    return get_args(hint) if get_origin(hint) in (Union, types.UnionType) else (hint,)


def _marker(hint: Any) -> InQuery | InHeader | InBody | None:
    for annotated in (hint, *_alternatives(hint)):
        for annotation in getattr(annotated, "__metadata__", ()):
            marker = annotation() if annotation in (InQuery, InHeader, InBody) else annotation
            if isinstance(marker, (InQuery, InHeader, InBody)):
                return marker
    return None


def _is_scalar(hint: Any, *, or_many: bool = False) -> bool:
    def fits(kind: Any) -> bool:
        kind = getattr(_bare(kind), "__supertype__", _bare(kind))
        if get_origin(kind) in _COLLECTIONS:
            return or_many and all(
                argument is ... or _is_scalar(argument) for argument in get_args(kind)
            )
        if kind is type(None) or get_origin(kind) is Literal:
            return True
        return isinstance(kind, type) and issubclass(kind, SCALARS)

    return all(map(fits, _alternatives(hint)))
