"""Checks requests before they become log entries. Pure; clients may use it to fail early."""

from __future__ import annotations

import re

from ssgovern.errors import InvalidArgumentError, LimitExceededError
from ssgovern.model import check_name, check_text
from ssgovern.sdk.transactions import limits
from ssgovern.sdk.transactions.ids import is_xid
from ssgovern.wire.pb import transactions_pb2 as pb

_ADDRESS = re.compile(r"[!-~]{1,100}:[0-9]{1,5}")
_TRACEPARENT = re.compile(r"[0-9a-f]{2}-[0-9a-f]{32}-[0-9a-f]{16}-[0-9a-f]{2}")


def check_id(namespace: str, transaction_id: str) -> None:
    """Raise unless a transaction may have this id."""
    check_name("namespace", namespace)
    _check_given("id", transaction_id, limits.ID_BYTES_MAX)


def check_resource(resource: str) -> None:
    """Raise unless a resource may have this name."""
    _check_given("resource", resource, limits.RESOURCE_BYTES_MAX)


def check_begin(begin: pb.BeginRequest) -> None:
    """Raise unless a transaction may begin like this."""
    check_text("name", begin.name, limits.TEXT_BYTES_MAX)
    check_text("initiator", begin.initiator, limits.TEXT_BYTES_MAX)
    check_text("domain", begin.domain, limits.TEXT_BYTES_MAX)
    if not 0 < begin.timeout_ms <= limits.TIMEOUT_MS_MAX:
        raise InvalidArgumentError("a time-out is above 0 and at most 7 days", field="timeout")
    if begin.traceparent and not _TRACEPARENT.fullmatch(begin.traceparent):
        raise InvalidArgumentError("traceparent is not a W3C trace context", field="traceparent")
    if begin.pattern == pb.JOINED:
        check_name("namespace", begin.namespace)
        if begin.id or begin.steps or begin.check_resource or not _ADDRESS.fullmatch(begin.address):
            raise InvalidArgumentError(
                "a transaction that branches join begins with an address, and without id or steps",
                field="address",
            )
        return
    if begin.pattern not in (pb.SAGA, pb.MESSAGE):
        raise InvalidArgumentError(f"pattern {begin.pattern} is not known here", field="pattern")
    check_id(begin.namespace, begin.id)
    if is_xid(begin.id):
        raise InvalidArgumentError(
            f"id {begin.id!r} looks like an xid, HOST:PORT:NUMBER: choose another", field="id"
        )
    if not 0 < len(begin.steps) <= limits.STEPS_MAX:
        raise InvalidArgumentError(
            f"{len(begin.steps)} steps: give 1 to {limits.STEPS_MAX}", field="steps"
        )
    if begin.pattern == pb.MESSAGE or begin.check_resource:
        check_resource(begin.check_resource)
    for step in begin.steps:
        check_resource(step.resource)
        check_payload(step.payload)


def check_join(join: pb.JoinRequest) -> None:
    """Raise unless a branch may join like this."""
    check_xid(join.namespace, join.id)
    branch = join.branch
    check_resource(branch.resource)
    check_payload(branch.payload)
    check_text("application", branch.application, limits.TEXT_BYTES_MAX)
    check_text("process", branch.process, limits.TEXT_BYTES_MAX)
    if branch.mode not in (pb.TCC, pb.XA, pb.AT):
        raise InvalidArgumentError("a branch joins in the mode TCC, XA or AT", field="mode")
    has_state = (
        branch.state or branch.failure or branch.result or branch.trying or branch.independent
    )
    if not 8 <= len(branch.join_key) <= 32 or has_state:
        raise InvalidArgumentError(
            "a branch joins with a key of 8 to 32 random bytes, and without a state", field="branch"
        )


def check_xid(namespace: str, xid: str) -> None:
    """Raise unless this may be the id of a transaction that branches join."""
    check_id(namespace, xid)
    if not is_xid(xid):
        raise InvalidArgumentError(
            f"{xid!r} is not an xid, HOST:PORT:NUMBER: sagas and messages cannot be joined",
            field="id",
        )


def check_payload(payload: bytes) -> None:
    """Raise if a branch's payload is too large."""
    if len(payload) > limits.PAYLOAD_BYTES_MAX:
        raise LimitExceededError(
            f"a payload has {len(payload)} bytes, but at most {limits.PAYLOAD_BYTES_MAX} are"
            " allowed: store the data, and pass its id",
            field="payload",
            limit=limits.PAYLOAD_BYTES_MAX,
        )


def check_result(result: bytes) -> None:
    """Raise if a step's result is too large."""
    if len(result) > limits.RESULT_BYTES_MAX:
        raise LimitExceededError(
            f"a result has {len(result)} bytes, but at most {limits.RESULT_BYTES_MAX} are allowed:"
            " store the data, and return its id",
            field="result",
            limit=limits.RESULT_BYTES_MAX,
        )


def check_size(size_bytes: int) -> None:
    """Raise if a request is too large for one log entry."""
    if size_bytes > limits.REQUEST_BYTES_MAX:
        raise LimitExceededError(
            f"the payloads and locks of one request have {size_bytes} bytes, but at most"
            f" {limits.REQUEST_BYTES_MAX} are allowed: split it",
            limit=limits.REQUEST_BYTES_MAX,
        )


def short_reason(reason: str) -> str:
    """Return as much of a reason as is stored."""
    return reason[: limits.REASON_CHARS_MAX].encode(errors="replace").decode()


def _check_given(field: str, text: str, bytes_max: int) -> None:
    if not text:
        raise InvalidArgumentError(f"{field} is empty", field=field)
    check_text(field, text, bytes_max)
