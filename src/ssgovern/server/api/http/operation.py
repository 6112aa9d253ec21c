"""The definition of an open API operation, and common request headers and error codes."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from typing import Literal, NamedTuple

from pydantic import BaseModel

from ssgovern import limits
from ssgovern.errors import ErrorCode
from ssgovern.server.api.http import parameters
from ssgovern.server.api.http.answers import Answer, Stream, Upgrade
from ssgovern.server.api.http.context import ApiContext
from ssgovern.server.api.http.request import ApiRequest
from ssgovern.server.service.guards import Guard

PREFIX = "/api/v1"
SERVICE = f"{PREFIX}/namespaces/{{namespace}}/services/{{group}}/{{service}}"
INSTANCES = f"{SERVICE}/instances"
RENEWAL, RENEWALS = f"{INSTANCES}/{{id}}/lease", f"{PREFIX}/leases/renew"
REPORT = f"{INSTANCES}/{{id}}/checks/{{check}}"
FOLLOWING = f"{PREFIX}/namespaces/{{namespace}}/following/{{group}}"

_STARTING_OR_STOPPING = (ErrorCode.UNAVAILABLE, ErrorCode.SHUTTING_DOWN)
FORWARDED = (
    ErrorCode.SHARD_UNAVAILABLE,
    ErrorCode.OVERLOADED,
    ErrorCode.DEADLINE_EXCEEDED,
)
CHANGING = (*FORWARDED, ErrorCode.OUTCOME_UNKNOWN, ErrorCode.DISK_FULL)
CHANGING_ONE = (
    *CHANGING,
    ErrorCode.NOT_FOUND,
    ErrorCode.NOT_OWNER,
    ErrorCode.SESSION_FOREIGN,
    ErrorCode.REVISION_CONFLICT,
)
COMMANDING = (
    ErrorCode.OVERLOADED,
    ErrorCode.DEADLINE_EXCEEDED,
    ErrorCode.NOT_CONTROLLER,
    ErrorCode.OUTCOME_UNKNOWN,
    ErrorCode.UNSUPPORTED_TYPE,
)
_OF_THE_REQUEST = (ErrorCode.INVALID_ARGUMENT, ErrorCode.LIMIT_EXCEEDED)


class Header(NamedTuple):
    """A request header that operations use."""

    description: str
    pattern: str = ""
    """A regular expression for the header's value; empty if any value is allowed."""


HEADERS = {
    "Lease": Header(
        "the instance's lease token, to act as its owner",
        "^ssl_[A-Za-z0-9_-]{22}$",
    ),
    "If-Match": Header(
        "apply only if the resource still has this ETag; *: only if it exists",
        r'^(\*|"[1-9][0-9]{0,17}")$',
    ),
    "If-None-Match": Header("*: apply only if the resource does not exist", r"^\*$"),
    "Ssg-Namespace": Header("the namespace, where the path and the query cannot name it"),
    "Last-Event-ID": Header("id of the last event received, to resume an interrupted stream"),
}
"""Headers of requests, by their names."""

UNSTATED = "unstated"
"""No role can grant this."""

Handle = Callable[[ApiContext, ApiRequest], Awaitable[Answer | Stream | Upgrade]]


@dataclass(frozen=True, slots=True)
class Operation:
    """One API operation. Segments of `path` in braces are percent-encoded parameters."""

    id: str
    path: str
    summary: str
    answer: type[BaseModel]
    handle: Handle
    query: type[parameters.Query] = parameters.Query
    errors: tuple[ErrorCode, ...] = ()
    method: Literal["GET", "PUT", "POST", "PATCH", "DELETE"] = "GET"
    action: str = UNSTATED
    """The right that a caller needs. An operation must state either this or `guards`."""
    action_as_owner: str | None = None
    """The permission required instead of `action` if the request carries a lease."""
    body: type[parameters.RequestBody] | None = None
    body_bytes_max: int = limits.HTTP_BODY_BYTES_MAX
    headers: tuple[str, ...] = ()
    """The headers this operation uses, as keys of HEADERS."""
    made: bool = False
    """Whether the operation responds with 201 when it creates a resource."""
    tagged: bool = False
    """Whether responses have an ETag. If so, a GET also honours If-None-Match."""
    anywhere: bool = False
    """Whether a caller may use the operation even if it has the right for only some services.

    The results then include only those services (`ApiRequest.reach`).
    """
    raw: bool = False
    """Whether the `raw` query parameter makes the operation return raw content, not JSON."""
    streams: bool = False
    """Whether the operation can also respond with server-sent events."""
    other_action: str | None = None
    """With `anywhere`: a right that also admits a caller. The handler checks each service."""
    guards: tuple[Guard, ...] = ()
    """The handler passes one of these before it has any effect. They decide `action`."""

    def needs(self, request: ApiRequest) -> str:
        """Return the right that a request needs."""
        if self.action_as_owner is None or "lease" not in request.headers:
            return self.action
        # Only operators may set `enabled`, so holding the lease is not enough for that field.
        operators = request.body is not None and "enabled" in request.body.model_fields_set
        return self.action if operators else self.action_as_owner

    @property
    def all_errors(self) -> tuple[ErrorCode, ...]:
        """All error codes that this operation can return."""
        return (
            *_OF_THE_REQUEST,
            ErrorCode.UNAUTHENTICATED,
            ErrorCode.PERMISSION_DENIED,
            *_STARTING_OR_STOPPING,
            *self.errors,
        )
