"""Parses console requests: path parameters, table queries and forms.

Users edit URLs by hand, so a query is never rejected. Instead, long values are truncated and
invalid values are ignored. A malformed form is rejected.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import NamedTuple
from urllib.parse import parse_qs, parse_qsl

from starlette.types import Receive, Scope

from ssgovern import limits
from ssgovern.bilingual import LANGUAGES, Language
from ssgovern.errors import InvalidArgumentError, LimitExceededError, UnavailableError
from ssgovern.model import DEFAULT_GROUP, ServiceKey, valid_key
from ssgovern.server.api.http import request as reading
from ssgovern.server.api.http.console.query_cache import QueryCache
from ssgovern.server.api.http.console.rendering import Renderer
from ssgovern.server.api.http.console.texts import language_of
from ssgovern.server.api.http.console.views import TableQuery
from ssgovern.server.service.access import Principal

LANGUAGE_COOKIE = "ssgovern-language"
FORM_BYTES_MAX = 64 << 10
REVIEWS = "/review/"
"""Path prefix for forms that only preview a change."""


class ConsoleCall(NamedTuple):
    """A console request with its context."""

    method: str
    path: str
    names: dict[str, str]
    query: dict[str, str]
    headers: Mapping[str, str]
    renderer: Renderer
    receive: Receive
    scope: Scope
    queries: QueryCache
    who: Principal | None = None
    """The caller, or None if access control is off or the path is public."""


def query_of(text: str) -> dict[str, str]:
    """Parse a query string. A malformed one yields no parameters."""
    try:
        return dict(parse_qsl(text, errors="strict", max_num_fields=limits.HTTP_QUERY_PAIRS_MAX))
    except UnicodeDecodeError, ValueError:
        return {}


def language_wanted(headers: Mapping[str, str], query: Mapping[str, str]) -> Language:
    chosen = query.get("lang", "")
    if chosen not in LANGUAGES:
        chosen = reading.cookie_in(headers, LANGUAGE_COOKIE)
    return language_of(headers.get("accept-language", ""), chosen)


def named(call: ConsoleCall, encoded: Mapping[str, str]) -> ConsoleCall:
    return call._replace(names=reading.names_of(encoded))


def table_query_of(call: ConsoleCall) -> TableQuery:
    query = call.query
    first = query.get("first", "")
    sort = query.get("sort", "")
    return TableQuery(
        q=query.get("q", "")[: limits.NAME_CHARS_MAX],
        ns=query.get("ns", "")[: limits.NAME_CHARS_MAX],
        sort=sort[:16],
        attention=query.get("attention") == "1",
        first=int(first) if first.isascii() and first.isdigit() and len(first) <= 9 else 0,
    )


def key_of(call: ConsoleCall) -> ServiceKey:
    names = call.names
    return valid_key(names["namespace"], names["group"], names["service"])


def typed_group(text: str) -> str:
    """Return the group that a user means. Nacos's clients read `DEFAULT_GROUP` from `default`."""
    return DEFAULT_GROUP if text == "DEFAULT_GROUP" else text


def is_hex(text: str) -> bool:
    return all(character in "0123456789abcdef" for character in text)


def number_of(call: ConsoleCall, name: str) -> int:
    text = call.names[name]
    if not (text.isascii() and text.isdigit() and len(text) <= 18):
        raise InvalidArgumentError(f"{name} is not a number", field=name)
    return int(text)


def user_of(call: ConsoleCall) -> str:
    """Return the logged-in user's name; empty for a token or an anonymous request."""
    kind, _, name = ("", "", "") if call.who is None else call.who.credential.partition(":")
    return name if kind == "user" else ""


def is_granted(call: ConsoleCall, action: str) -> bool:
    """Whether the caller has a right anywhere. It decides which links to show, and no more."""
    return call.who is None or action in call.who.everywhere or action in call.who.somewhere


async def form_of(
    call: ConsoleCall, fields_max: int = 4, bytes_max: int = FORM_BYTES_MAX
) -> dict[str, list[str]]:
    body = b""
    more = True
    while more:
        message = await call.receive()
        if message["type"] == "http.disconnect":
            raise UnavailableError("the client disconnected")
        body += message.get("body", b"")
        more = message.get("more_body", False)
        if len(body) > bytes_max:
            raise LimitExceededError(
                f"the form exceeds {bytes_max} bytes", field="body", limit=bytes_max
            )
    try:
        return parse_qs(body.decode("ascii"), errors="strict", max_num_fields=fields_max)
    except ValueError:
        raise InvalidArgumentError("malformed form data", field="body") from None
