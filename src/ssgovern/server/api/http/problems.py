"""Maps errors to HTTP: a status, and an RFC 9457 body with the stable error code.

This is the only table from error codes to statuses.
"""

from __future__ import annotations

from collections.abc import Mapping
from types import MappingProxyType

from ssgovern.errors import ErrorCode, SsGovernError
from ssgovern.server.api.http.bodies import Problem

PROBLEM_MEDIA_TYPE = "application/problem+json"

STATUSES: MappingProxyType[ErrorCode, int] = MappingProxyType(
    {
        ErrorCode.INVALID_ARGUMENT: 400,
        ErrorCode.LIMIT_EXCEEDED: 400,
        ErrorCode.NOT_FOUND: 404,
        ErrorCode.NOT_OWNER: 403,
        ErrorCode.REVISION_CONFLICT: 409,
        ErrorCode.SESSION_UNKNOWN: 404,
        ErrorCode.SESSION_FOREIGN: 403,
        ErrorCode.SESSION_SUPERSEDED: 409,
        ErrorCode.HELLO_REQUIRED: 400,
        ErrorCode.UNAUTHENTICATED: 401,
        ErrorCode.PERMISSION_DENIED: 403,
        ErrorCode.TOO_MANY_ATTEMPTS: 429,
        ErrorCode.OVERLOADED: 503,
        ErrorCode.DISK_FULL: 507,
        ErrorCode.SHUTTING_DOWN: 503,
        # Use 421 instead of a redirect, because the client (especially a browser) may be unable to
        # reach the node that has the shard.
        ErrorCode.SHARD_MOVED: 421,
        ErrorCode.FENCED: 503,
        ErrorCode.SHARD_UNAVAILABLE: 503,
        ErrorCode.NOT_CONTROLLER: 421,
        ErrorCode.OUTCOME_UNKNOWN: 504,
        ErrorCode.PEER_REFUSED: 403,
        ErrorCode.UNSUPPORTED_VERSION: 400,
        ErrorCode.UNSUPPORTED_TYPE: 400,
        ErrorCode.PROTOCOL: 400,
        ErrorCode.UNAVAILABLE: 503,
        ErrorCode.DEADLINE_EXCEEDED: 504,
        ErrorCode.CLOSED: 503,
        ErrorCode.CORRUPTION: 500,
        ErrorCode.STORAGE_FAILED: 500,
        ErrorCode.CONFIG: 500,
        ErrorCode.CALL_REFUSED: 503,
    }
)

_TRY_LATER = (503, 507)


class RefusedError(Exception):
    """Wraps an error to override its status, detail or headers."""

    def __init__(
        self,
        error: SsGovernError,
        status: int = 0,
        detail: str = "",
        headers: Mapping[str, str] | None = None,
    ) -> None:
        super().__init__(error.message)
        self.headers = headers or {}
        self.error = error
        self.status = status
        self.detail = detail


def problem_of(error: SsGovernError, status: int = 0, detail: str = "") -> Problem:
    """Return the problem body of an error; `status` and `detail` override the defaults."""
    return Problem(
        type=f"urn:ss-govern:error:{error.code.name.lower()}",
        title=error.code.name.replace("_", " ").lower(),
        status=status or STATUSES[error.code],
        detail=detail or error.message,
        code=int(error.code),
        retry=error.retry.name.lower(),
        fields=dict(error.fields),
    )


def refusal(
    error: SsGovernError, status: int = 0, detail: str = ""
) -> tuple[Problem, dict[str, str]]:
    """Return the problem body and the response headers for a failed request."""
    problem = problem_of(error, status, detail)
    headers = {"content-type": PROBLEM_MEDIA_TYPE, "cache-control": "no-store"}
    if problem.status in _TRY_LATER:
        headers["retry-after"] = "1"
    if problem.status == 401:
        headers["www-authenticate"] = "Bearer"
    return problem, headers
