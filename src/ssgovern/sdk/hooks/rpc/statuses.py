"""Translates between gRPC codes and the HTTP statuses in which rules and counts are written."""

from __future__ import annotations

from grpc import StatusCode

_STATUSES = {
    StatusCode.OK: 200,
    StatusCode.INVALID_ARGUMENT: 400,
    StatusCode.FAILED_PRECONDITION: 400,
    StatusCode.OUT_OF_RANGE: 400,
    StatusCode.UNAUTHENTICATED: 401,
    StatusCode.PERMISSION_DENIED: 403,
    StatusCode.NOT_FOUND: 404,
    StatusCode.ABORTED: 409,
    StatusCode.ALREADY_EXISTS: 409,
    StatusCode.RESOURCE_EXHAUSTED: 429,
    StatusCode.CANCELLED: 499,
    StatusCode.INTERNAL: 500,
    StatusCode.UNKNOWN: 500,
    StatusCode.DATA_LOSS: 500,
    StatusCode.UNIMPLEMENTED: 501,
    StatusCode.UNAVAILABLE: 503,
    StatusCode.DEADLINE_EXCEEDED: 504,
}
"""The HTTP status of each gRPC code, as in `google.rpc.Code`.

If several codes share a status, that status maps back to the first of them.
"""
_CODES = {502: StatusCode.UNAVAILABLE} | {
    status: code for code, status in reversed(_STATUSES.items())
}


def status_of(code: StatusCode) -> int:
    """Return the HTTP status of a code."""
    return _STATUSES.get(code, 500)


def code_of(status: int) -> StatusCode:
    """Return the gRPC code for the HTTP status with which a rule answers a call."""
    return StatusCode.OK if 200 <= status < 300 else _CODES.get(status, StatusCode.UNKNOWN)
