"""The properties of a request that rules can match."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Protocol


class RequestFacts(Protocol):
    """The properties of one request, as rules see them.

    An empty property counts as absent. A condition on an absent value holds only if its pattern is
    negated.

    Implementations may parse each property on demand, because a `Match` reads only those that its
    conditions name.
    """

    @property
    def method(self) -> str:
        """The HTTP method in upper case."""

    @property
    def path(self) -> str:
        """The path without the query."""

    @property
    def rpc(self) -> str:
        """`package.Service/Method`, without a leading slash."""

    @property
    def caller(self) -> str:
        """The name of the calling service."""

    @property
    def caller_labels(self) -> Mapping[str, str]:
        """The labels of the calling instance (see `matching.labels_of`)."""

    @property
    def ip(self) -> str:
        """The caller's address."""

    @property
    def lane(self) -> str:
        """The lane that the request is in."""

    @property
    def keys(self) -> Mapping[str, str]:
        """The values that the application has supplied for limits, by name."""

    def header(self, name: str, /) -> str | None:
        """Return the header or gRPC metadata with this lower-case name, or None."""

    def query(self, name: str, /) -> str | None:
        """Return the first query parameter with this name, decoded, or None."""

    def cookie(self, name: str, /) -> str | None:
        """Return the cookie with this name, or None."""


@dataclass(slots=True, kw_only=True)
class PlainRequest:
    """Implements `RequestFacts` with already parsed values. Header names are in lower case."""

    method: str = ""
    path: str = ""
    rpc: str = ""
    caller: str = ""
    caller_labels: Mapping[str, str] = field(default_factory=dict)
    ip: str = ""
    lane: str = ""
    headers: Mapping[str, str] = field(default_factory=dict)
    parameters: Mapping[str, str] = field(default_factory=dict)
    cookies: Mapping[str, str] = field(default_factory=dict)
    keys: Mapping[str, str] = field(default_factory=dict)

    def header(self, name: str, /) -> str | None:
        """Return a header, or None."""
        return self.headers.get(name)

    def query(self, name: str, /) -> str | None:
        """Return a query parameter, or None."""
        return self.parameters.get(name)

    def cookie(self, name: str, /) -> str | None:
        """Return a cookie, or None."""
        return self.cookies.get(name)
