"""The part of `RequestFacts` that all hooks share. Parses only the fields that rules read."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from types import MappingProxyType
from urllib.parse import unquote_plus


class LazyFacts:
    """The base class through which a hook presents its library's request to the rules.

    Subclasses implement `header`, and may override `query_string`. The class attributes are
    defaults, so a request needs to set only the fields that it has. The governor assigns `caller`,
    `caller_labels`, `lane` and `keys`.
    """

    method = ""
    path = ""
    rpc = ""
    ip = ""
    lane = ""
    caller = ""
    caller_labels: Mapping[str, str] = MappingProxyType({})
    keys: Mapping[str, str] = MappingProxyType({})

    def header(self, name: str, /) -> str | None:
        """Return the header with this lower-case name, or None."""
        raise NotImplementedError

    def query_string(self) -> str:
        """Return the query as it is sent."""
        return ""

    def query(self, name: str, /) -> str | None:
        """Return the first query parameter with this name, or None."""
        for pair in self.query_string().split("&"):
            key, _, value = pair.partition("=")
            if unquote_plus(key) == name:
                return unquote_plus(value)
        return None

    def cookie(self, name: str, /) -> str | None:
        """Return the cookie with this name, or None."""
        for pair in (self.header("cookie") or "").split(";"):
            key, _, value = pair.partition("=")
            if key.strip() == name:
                return value.strip().removeprefix('"').removesuffix('"')
        return None


def joined(name: str, values: Iterable[str]) -> str | None:
    """Return the values of a repeated header as one, or None if there are none."""
    found = list(values)
    return ("; " if name == "cookie" else ",").join(found) if found else None


def raw_header(headers: Iterable[tuple[bytes, bytes]], name: str) -> str | None:
    """Return a header from pairs of bytes, or None."""
    wanted, found = name.encode(), None
    for key, value in headers:
        if key.lower() == wanted:
            found = value if found is None else found + _separator(name) + value
    return None if found is None else header_text(found)


def header_text(value: bytes) -> str:
    """Decode a header as UTF-8, the encoding of rules. If that fails, decode it as Latin-1."""
    try:
        return value.decode()
    except UnicodeDecodeError:
        return value.decode("latin-1")


def _separator(name: str) -> bytes:
    return b"; " if name == "cookie" else b","
