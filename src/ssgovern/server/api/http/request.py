"""Parses and validates a request's path, query, headers and body.

Errors are `SsGovernError`s that name the field. Invariant: unknown input is rejected, never
ignored, so that a misspelt filter cannot return everything.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from functools import lru_cache
from typing import Literal, cast, get_args, get_origin
from urllib.parse import parse_qsl, unquote

from pydantic import BaseModel, ValidationError
from pydantic_core import from_json, to_json
from starlette.types import Receive, Scope

from ssgovern import limits
from ssgovern.errors import (
    InvalidArgumentError,
    LimitExceededError,
    UnavailableError,
    UnsupportedTypeError,
)
from ssgovern.model import Reach
from ssgovern.model.hosts import address_in, counted_as
from ssgovern.server.api.http.parameters import RequestBody
from ssgovern.server.api.http.problems import RefusedError
from ssgovern.server.service.access import Access, Principal
from ssgovern.server.service.audit import Changed
from ssgovern.server.service.guards import Actor
from ssgovern.text import coerce, decode_text

JSON_MEDIA_TYPE = "application/json"
PATCH_MEDIA_TYPE = "application/merge-patch+json"
EVENTS_MEDIA_TYPE = "text/event-stream"
_PLAIN_TYPES = (int, float, bool, str)
_CACHED_QUERY_CHARS_MAX = 16
OPENED_EXTENSION = "ssgovern.opened"
"""The scope's extension with the loop time at which the connection was opened."""
CLOSE_EXTENSION = "ssgovern.close"
"""The scope's extension with the function that closes the connection without a response."""
LEFT_EXTENSION = "ssgovern.left"
"""The scope's extension that sets a function to call when the client disconnects, or None. It
returns whether the client has already done so.
"""
PACED_EXTENSION = "ssgovern.paced"
"""The scope's extension that says whether a new connection of this program would need admission."""
ADMITTED_EXTENSION = "ssgovern.admitted"
"""The scope's extension that says whether this is the first request after such an admission."""
UPGRADE_EXTENSION = "ssgovern.upgrade"
"""The scope's extension that makes the connection a `WebSocket`, if the client asks for one."""
TIME_EXTENSION = "ssgovern.time"
"""The key in `scope["extensions"]` for the function that resets a request's timeout."""
WHO = "ssgovern.who"
"""The ASGI scope key for the authenticated principal, used for auditing and per-caller quotas."""
WANTED = "ssgovern.wanted"
"""The ASGI scope key for the field values that the request tries to set, used for auditing."""
CHANGED = "ssgovern.changed"
"""The ASGI scope key for the changed fields, each with its old and new value."""
PERMITS = "ssgovern.permits"
"""The ASGI scope key for the operations that have ended, each with the path of its audit entry."""
OPERATION = "ssgovern.operation"
"""The ASGI scope key for the operation and subject to audit if the request reaches no guard."""


@dataclass(slots=True)
class ApiRequest:
    """A parsed request."""

    path: Mapping[str, str]
    query: BaseModel
    body: BaseModel | None = None
    headers: Mapping[str, str] = field(default_factory=dict)
    """The request headers by lower-case name. Repeated headers are joined by commas."""
    scope: Scope = field(default_factory=dict)
    """The ASGI scope, which includes the client's address and the timeout extension."""
    reach: Reach | None = None
    """The services that the caller may currently see, or None if it may see all of them."""

    may_read: bool = True
    """Whether the caller may read the service of the request."""

    @property
    def caller(self) -> str:
        """The key for per-caller quotas; see `caller_of`."""
        return caller_of(self.scope)

    def give_time(self, time_ms: int) -> None:
        """Reset the request's timeout to `time_ms` from now."""
        give_time(self.scope, time_ms)


def give_time(scope: Scope, time_ms: int) -> None:
    """Reset a request's timeout to `time_ms` from now."""
    extend = scope.get("extensions", {}).get(TIME_EXTENSION)
    if extend is not None:
        extend(time_ms)


def address_of(scope: Scope, stated: str = "") -> str:
    """Return the IP address that a client states, or else its own. Only for display."""
    return stated if address_in(stated) else str((scope.get("client") or ("?", 0))[0])


def caller_of(scope: Scope) -> str:
    """Return the key for per-caller quotas: the user or token, or else the client address."""
    principal: Principal | None = scope.get(WHO)
    if principal is not None:
        return principal.credential
    return counted_as(str((scope.get("client") or ("?", 0))[0]))


def headers_of(pairs: Iterable[tuple[bytes, bytes]]) -> dict[str, str]:
    """Return the headers of a request by name."""
    found: dict[str, str] = {}
    for name, value in pairs:
        key, text = name.decode("latin-1"), value.decode("latin-1")
        found[key] = f"{found[key]}, {text}" if key in found else text
    return found


def cookie_in(headers: Mapping[str, str], name: str) -> str:
    """Return the value of a cookie, or an empty string if it is missing.

    Parsing is lenient, because servers on other ports of this host may set arbitrary cookies.
    """
    for pair in headers.get("cookie", "").split(";"):
        named, _, value = pair.partition("=")
        if named.strip() == name:
            return value.strip()
    return ""


def names_of(encoded: Mapping[str, str]) -> dict[str, str]:
    """Return the named parts of a path, each decoded once. Raises InvalidArgumentError."""
    return {name: _decoded(name, part) if "%" in part else part for name, part in encoded.items()}


def _decoded(name: str, part: str) -> str:
    try:
        return unquote(part, errors="strict")
    except UnicodeDecodeError:
        raise InvalidArgumentError(f"{name} is not UTF-8", field=name) from None


def query_of[M: BaseModel](kind: type[M], text: str) -> M:
    """Return the parameters of a request. Raises InvalidArgumentError, LimitExceededError."""
    is_short = len(text) <= _CACHED_QUERY_CHARS_MAX
    return cast("M", _short_query(kind, text)) if is_short else _parsed_query(kind, text)


@lru_cache(maxsize=512)
def _short_query(kind: type[BaseModel], text: str) -> BaseModel:
    """Return common parameters, such as `wait=5s`. Requests can share them, as they are frozen."""
    return _parsed_query(kind, text)


def _parsed_query[M: BaseModel](kind: type[M], text: str) -> M:
    try:
        pairs = parse_qsl(
            text,
            keep_blank_values=True,
            errors="strict",
            max_num_fields=limits.HTTP_QUERY_PAIRS_MAX,
        )
    except UnicodeDecodeError:
        raise InvalidArgumentError("the query is not UTF-8", field="query") from None
    except ValueError:
        raise LimitExceededError(
            f"more than {limits.HTTP_QUERY_PAIRS_MAX} parameters",
            field="query",
            limit=limits.HTTP_QUERY_PAIRS_MAX,
        ) from None
    given: dict[str, str | list[str]] = {}
    for name, value in pairs:
        known = kind.model_fields.get(name)
        if known is not None and get_origin(known.annotation) is list:
            several = given.setdefault(name, [])
            assert isinstance(several, list), "a list field always collects a list"
            several.append(value)
        elif name in given:
            raise InvalidArgumentError(f"{name[:100]} is given twice", field="query")
        else:
            given[name] = value
    try:
        return kind.model_validate(_coerced(kind, given))
    except ValidationError as error:
        raise fault_of(error, kind) from None


async def body_of[M: BaseModel](
    kind: type[M],
    receive: Receive,
    headers: Mapping[str, str],
    bytes_max: int = limits.HTTP_BODY_BYTES_MAX,
) -> M:
    """Parse a request's JSON body, treating an empty body as `{}`.

    Raises InvalidArgumentError, or RefusedError if the body is too long or has another media type.
    """
    raw = await _read(receive, bytes_max)
    if not raw:
        raw = b"{}"
    else:
        media_type = headers.get("content-type", "").partition(";")[0].strip().lower()
        if media_type not in (JSON_MEDIA_TYPE, PATCH_MEDIA_TYPE):
            error = UnsupportedTypeError(
                f"the body must be {JSON_MEDIA_TYPE}, not {media_type[:100] or 'of no type'}: "
                f"send the header `content-type: {JSON_MEDIA_TYPE}` (curl: --json, or -H)",
                field="content-type",
            )
            raise RefusedError(error, 415)
    try:
        text = decode_text(raw)
    except UnicodeDecodeError:
        raise InvalidArgumentError(
            "the body is not UTF-8, which JSON requires", field="body"
        ) from None
    try:
        return _body(kind, text)
    except ValidationError as error:
        raise fault_of(error, kind) from None


def _body[M: BaseModel](kind: type[M], text: str) -> M:
    """Parse a body strictly; if that fails, coerce its values and try once more."""
    try:
        return kind.model_validate_json(text, strict=True)
    except ValidationError:
        try:
            given = from_json(text)
        except ValueError:
            given = None
        if not isinstance(given, dict):
            raise
    return kind.model_validate_json(to_json(_coerced(kind, given)), strict=True)


def _coerced(kind: type[BaseModel], given: Mapping[str, object]) -> dict[str, object]:
    """Coerce values to their fields' types, such as "80" to 80."""
    fields = kind.model_fields
    drops_null = getattr(kind, "null_is_absent", False)
    return {
        name: coerce(value, *_wanted(fields[name].annotation)) if name in fields else value
        for name, value in given.items()
        if not (value is None and drops_null)
    }


def _wanted(annotation: object) -> tuple[object, tuple[str, ...]]:
    """Return a field's base type (int for `int | None`) and its allowed literals, if any."""
    parts = get_args(annotation)
    if get_origin(annotation) is Literal:
        return str, parts
    return next(
        (candidate for candidate in (annotation, *parts) if candidate in _PLAIN_TYPES), None
    ), ()


async def _read(receive: Receive, most: int) -> bytes:
    parts = []
    size_bytes = 0
    while True:
        message = await receive()
        if message["type"] == "http.disconnect":
            raise UnavailableError("the client disconnected")
        parts.append(message.get("body", b""))
        size_bytes += len(parts[-1])
        if size_bytes > most:
            error = LimitExceededError(f"the body exceeds {most} bytes", field="body", limit=most)
            raise RefusedError(error, 413)
        if not message.get("more_body", False):
            return b"".join(parts)


def fault_of(error: ValidationError, kind: type[BaseModel]) -> InvalidArgumentError:
    """Convert the first validation error, without echoing the submitted value."""
    fault = error.errors(include_input=False, include_url=False)[0]
    name = ".".join(str(part) for part in fault["loc"])[:100] or "body"
    known = kind.model_fields.get(str(fault["loc"][0])) if fault["loc"] else None
    if fault["type"] == "extra_forbidden" and known is None:
        names = ", ".join(kind.model_fields) or "none"
        return InvalidArgumentError(f"{name} is not known here; there are: {names}", field=name)
    if fault["type"] == "string_pattern_mismatch" and known is not None and known.description:
        # Show the field's description, which is more helpful than its regular expression.
        return InvalidArgumentError(f"{name} is not understood: {known.description}", field=name)
    return InvalidArgumentError(f"{name}: {fault['msg']}", field=name)


# --- audit ---------------------------------------------------------------------------------


def note_changed(scope: Scope, changes: Iterable[Changed]) -> None:
    """Append to the changed fields that the request's audit entry will list."""
    scope.setdefault(CHANGED, []).extend(changes)


def actor_of(access: Access | None, scope: Scope, path: str = "") -> Actor:
    """Return the caller of the HTTP API or the console. `path` replaces the audited one."""
    return Actor(
        access, scope.get(WHO), lambda permit: scope.setdefault(PERMITS, []).append((path, permit))
    )


def wanted_of(body: RequestBody) -> list[Changed]:
    """Return the values that a body sets, for the audit. A body with a secret yields none."""
    if not body.in_audit:
        return []
    found: list[Changed] = []
    for name in body.model_dump(exclude_unset=True):
        value: object = getattr(body, name)
        if isinstance(value, dict):
            found += [(f"{name}.{key}", "", _shown(element)) for key, element in value.items()]
        else:
            found.append((name, "", _shown(value)))
    return found


def _shown(value: object) -> str:
    if isinstance(value, bool):
        return "yes" if value else "no"
    if value is None:
        return ""
    return f"{value:g}" if isinstance(value, float) else str(value)


# --- conditions ---------------------------------------------------------------------------


def names_tag(if_none_match: str, tag: str) -> bool:
    """Return whether If-None-Match contains a tag, by weak comparison (RFC 9110)."""
    named = [part.strip().removeprefix("W/") for part in if_none_match.split(",")]
    return tag in named or "*" in named


def wanted_revision(headers: Mapping[str, str]) -> int:
    """Return the revision in If-Match, or 0 if any is accepted. Raises InvalidArgumentError."""
    given = headers.get("if-match", "*").strip()
    if given == "*":
        return 0
    digits = given[1:-1] if len(given) > 2 and given[0] == given[-1] == '"' else ""
    if not (digits.isascii() and digits.isdigit() and len(digits) <= 19) or not int(digits):
        raise InvalidArgumentError(
            'If-Match must be one ETag of this instance, such as "17"', field="if-match"
        )
    if int(digits) > limits.REVISION_MAX:
        raise InvalidArgumentError("the revision in If-Match is out of range", field="if-match")
    return int(digits)


def wants_absent(headers: Mapping[str, str]) -> bool:
    """Return whether If-None-Match is `*`. Raises InvalidArgumentError for other values."""
    given = headers.get("if-none-match")
    if given is not None and given.strip() != "*":
        raise InvalidArgumentError(
            "on a write, If-None-Match must be * (create only) or be omitted",
            field="if-none-match",
        )
    return given is not None
