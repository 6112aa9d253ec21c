"""Errors caused by callers, peers or disks, each with a stable code.

A code is a wire number and is never reused. `retry` says whether and where to retry, and `fields`
holds details so that programs need not parse messages. Internal bugs are assertions instead, and
stop the node.
"""

from __future__ import annotations

from collections.abc import Mapping
from enum import IntEnum, StrEnum


class ErrorCode(IntEnum):
    """Wire number of an error."""

    INVALID_ARGUMENT = 1
    LIMIT_EXCEEDED = 2
    NOT_FOUND = 3
    NOT_OWNER = 4
    REVISION_CONFLICT = 5
    SESSION_UNKNOWN = 10
    SESSION_FOREIGN = 11
    SESSION_SUPERSEDED = 12
    HELLO_REQUIRED = 13
    UNAUTHENTICATED = 14
    PERMISSION_DENIED = 15
    TOO_MANY_ATTEMPTS = 16
    OVERLOADED = 20
    DISK_FULL = 21
    SHUTTING_DOWN = 22
    SHARD_MOVED = 30
    FENCED = 31
    SHARD_UNAVAILABLE = 32
    NOT_CONTROLLER = 33
    OUTCOME_UNKNOWN = 34
    PEER_REFUSED = 35
    UNSUPPORTED_VERSION = 40
    UNSUPPORTED_TYPE = 41
    PROTOCOL = 42
    UNAVAILABLE = 50
    DEADLINE_EXCEEDED = 51
    CLOSED = 52
    CORRUPTION = 60
    STORAGE_FAILED = 61
    CONFIG = 70
    CALL_REFUSED = 80


class Retry(IntEnum):
    """Whether and how a failed request may be retried."""

    NEVER = 0
    SAME_NODE = 1
    AFTER_REFRESH = 2


class Cause(StrEnum):
    """Why a connection failed: the field `cause` of its error, by which `doctor` chooses a remedy.

    The values are sent between nodes, so they never change.
    """

    SILENT = "silent"
    """The address neither accepted nor refused the connection in time."""
    TLS = "tls"
    EXPIRED = "expired"
    """The certificate of the dialled side has expired."""
    SECRET = "secret"
    """The two nodes have different cluster secrets."""
    STRANGER = "stranger"
    """A node has the data of another cluster."""
    ID_TAKEN = "id-taken"
    """A node's id belongs to another data directory."""
    INBOUND = "inbound"
    """The node has dialled this one, but cannot be dialled."""
    OUTBOUND = "outbound"
    """The node can be dialled, but has not dialled this one."""
    LARGE_PACKETS = "large"
    """The handshake succeeded, but a large message was not answered."""
    OVERLOADED = "overloaded"
    """The dialled side had no time for the connection, and turned it away unread."""


class SsGovernError(Exception):
    """Base class of all errors that have a code.

    `str(error)` is meant for people. Programs should use `code`, `retry` and `fields`.
    """

    code: ErrorCode
    retry: Retry = Retry.NEVER

    def __init__(self, message: str, **fields: str | int) -> None:
        super().__init__(message)
        self.message = message
        self.fields: Mapping[str, str] = {name: str(value) for name, value in fields.items()}


class InvalidArgumentError(SsGovernError):
    """A value the caller gave is not allowed; `field` names it."""

    code = ErrorCode.INVALID_ARGUMENT


class LimitExceededError(SsGovernError):
    """A limit in `ssgovern.limits` was exceeded; see the field `limit`."""

    code = ErrorCode.LIMIT_EXCEEDED


class NotFoundError(SsGovernError):
    """No such service or instance."""

    code = ErrorCode.NOT_FOUND


class NotOwnerError(SsGovernError):
    """The instance belongs to another session."""

    code = ErrorCode.NOT_OWNER


class RevisionConflictError(SsGovernError):
    """The instance or item changed since the revision or version that the caller named."""

    code = ErrorCode.REVISION_CONFLICT


class SessionUnknownError(SsGovernError):
    """The session expired or never existed; send a new hello and register again."""

    code = ErrorCode.SESSION_UNKNOWN
    retry = Retry.AFTER_REFRESH


class SessionForeignError(SsGovernError):
    """The session's secret does not match its id."""

    code = ErrorCode.SESSION_FOREIGN


class SessionSupersededError(SsGovernError):
    """The session moved to a newer connection; this connection can no longer use it."""

    code = ErrorCode.SESSION_SUPERSEDED


class HelloRequiredError(SsGovernError):
    """The first message on a connection must be a hello."""

    code = ErrorCode.HELLO_REQUIRED


class UnauthenticatedError(SsGovernError):
    """The credentials are missing, wrong, expired or revoked."""

    code = ErrorCode.UNAUTHENTICATED


class PermissionDeniedError(SsGovernError):
    """The caller lacks the right to perform `action` on `namespace` and `service`."""

    code = ErrorCode.PERMISSION_DENIED


class TooManyAttemptsError(SsGovernError):
    """Too many log-ins failed; `retry_after_s` says how long to wait."""

    code = ErrorCode.TOO_MANY_ATTEMPTS


class OverloadedError(SsGovernError):
    """A bounded queue is full; nothing was done. Try again after a pause."""

    code = ErrorCode.OVERLOADED
    retry = Retry.SAME_NODE


class DiskFullError(SsGovernError):
    """No space left for the log; nothing was done. Writes work again when space returns."""

    code = ErrorCode.DISK_FULL
    retry = Retry.SAME_NODE


class ShuttingDownError(SsGovernError):
    """The node is stopping and accepts no new requests."""

    code = ErrorCode.SHUTTING_DOWN
    retry = Retry.AFTER_REFRESH


class ShardMovedError(SsGovernError):
    """This node is not the shard's primary. See the fields `shard` and `map_version`."""

    code = ErrorCode.SHARD_MOVED
    retry = Retry.AFTER_REFRESH


class FencedError(SsGovernError):
    """The request was rejected because its epoch or node session is stale."""

    code = ErrorCode.FENCED
    retry = Retry.AFTER_REFRESH


class ShardUnavailableError(SsGovernError):
    """The shard has no active primary; nothing was done. Refresh the shard map and retry."""

    code = ErrorCode.SHARD_UNAVAILABLE
    retry = Retry.AFTER_REFRESH


class NotControllerError(SsGovernError):
    """This node is not the controller. `controller` is the current one's id, or 0 if unknown."""

    code = ErrorCode.NOT_CONTROLLER
    retry = Retry.AFTER_REFRESH


class OutcomeUnknownError(SsGovernError):
    """The primary stepped down during the write, which may or may not have committed."""

    code = ErrorCode.OUTCOME_UNKNOWN
    retry = Retry.AFTER_REFRESH


class PeerRefusedError(SsGovernError):
    """A node rejected another node's handshake; the message says why."""

    code = ErrorCode.PEER_REFUSED


class UnsupportedVersionError(SsGovernError):
    """The two sides share no protocol version."""

    code = ErrorCode.UNSUPPORTED_VERSION


class UnsupportedTypeError(SsGovernError):
    """The node does not know this message type."""

    code = ErrorCode.UNSUPPORTED_TYPE


class RemoteProtocolError(SsGovernError):
    """The peer violated the protocol; its connection is closed."""

    code = ErrorCode.PROTOCOL


class UnavailableError(SsGovernError):
    """No node could be reached, or none could finish the request, which may have taken effect."""

    code = ErrorCode.UNAVAILABLE
    retry = Retry.AFTER_REFRESH


class DeadlineExceededError(SsGovernError):
    """The caller's time ran out; whether the request took effect is not known."""

    code = ErrorCode.DEADLINE_EXCEEDED
    retry = Retry.AFTER_REFRESH


class ClosedError(SsGovernError):
    """The client or the node was closed by its own process."""

    code = ErrorCode.CLOSED


class CorruptionError(SsGovernError):
    """Data that had been written durably is now damaged on disk. Nothing was changed."""

    code = ErrorCode.CORRUPTION

    def __init__(self, message: str, *, segment: str, offset: int, shard: int | None) -> None:
        where = "unknown (header unreadable)" if shard is None else str(shard)
        super().__init__(
            f"{message} (file {segment}, offset {offset}, shard {where})",
            segment=segment,
            offset=offset,
            shard=where,
        )
        self.segment = segment
        self.offset = offset
        self.shard = shard


class StorageFailedError(SsGovernError):
    """A disk operation failed and the state on disk is unknown; the node stops."""

    code = ErrorCode.STORAGE_FAILED


class ConfigError(SsGovernError):
    """One or more faults in the configuration; the message lists them all."""

    code = ErrorCode.CONFIG


class CallRefusedError(SsGovernError):
    """A governed call was not sent. The fields `service`, `kind` and `rule` name the cause."""

    code = ErrorCode.CALL_REFUSED


class SwitchedOffError(CallRefusedError):
    """The call was not sent, because a switch rule that matches it is turned on."""


class CallLimitedError(CallRefusedError):
    """A limit on the rate or on concurrent calls was reached."""


class BreakerOpenError(CallRefusedError):
    """The breaker of the service or method is open."""


class NoInstanceError(CallRefusedError):
    """The service has no instance that may receive this call."""


class _InDoubtError(UnavailableError):
    """The request may have taken effect, whatever its last attempt has reported."""

    last: SsGovernError

    def __reduce__(self) -> tuple[object, ...]:
        return in_doubt, (self.last,)


_IN_DOUBT_KINDS: dict[type[SsGovernError], type[_InDoubtError]] = {}


def in_doubt(last: SsGovernError) -> SsGovernError:
    """Return the error for a call that may have taken effect, and whose last attempt has failed.

    It is an UnavailableError or a DeadlineExceededError. It also keeps the class, code and fields
    of `last`, for programs that look for those.
    """
    if isinstance(last, UnavailableError | DeadlineExceededError):
        return last
    reason = last.message.replace("; nothing was done", "")
    if (kind := type(last)) not in _IN_DOUBT_KINDS:
        members = {"__doc__": _InDoubtError.__doc__, "__module__": __name__}
        _IN_DOUBT_KINDS[kind] = type(UnavailableError.__name__, (_InDoubtError, kind), members)
    error = _IN_DOUBT_KINDS[kind](f"{reason}; whether the request took effect is not known")
    error.last, error.code, error.retry, error.fields = last, last.code, last.retry, last.fields
    return error


def _by_code(base: type[SsGovernError]) -> dict[int, type[SsGovernError]]:
    return {int(error.code): error for error in base.__subclasses__()}


_ERRORS = _by_code(SsGovernError)


def error_from_wire(
    code: int, retry: int, message: str, fields: Mapping[str, str]
) -> SsGovernError:
    """Build the exception for an error that a peer sent.

    If this version does not know the code, its number is kept in `fields["code"]`.
    """
    kind = _ERRORS.get(code)
    if kind is None or kind is CorruptionError:
        error = SsGovernError(message, **{**fields, "code": str(code)})
        error.code = ErrorCode(code) if kind is not None else ErrorCode.PROTOCOL
    else:
        error = kind(message)
        error.fields = dict(fields)
    error.retry = Retry(retry) if retry in Retry._value2member_map_ else Retry.NEVER
    return error
