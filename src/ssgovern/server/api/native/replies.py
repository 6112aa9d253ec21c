"""Responses to requests that wait for a log commit.

Each class is the `Waiter` of a request's proposals and responds once, when all have an outcome. The
response is buffered on its connection and sent with the rest of the log batch.
"""

from __future__ import annotations

from typing import Protocol

from ssgovern.compiled import twin
from ssgovern.core.registry.entries import Removal
from ssgovern.core.registry.events import RecentEvents
from ssgovern.core.replication.proposals import Proposal
from ssgovern.model import DONE, Outcome
from ssgovern.server.service.events import disabled_since_ms
from ssgovern.wire.codec import encode, error_to_wire, key_from_wire
from ssgovern.wire.frames import MessageType
from ssgovern.wire.handmade import register_response
from ssgovern.wire.pb import model_pb2, native_pb2
from ssgovern.wire.records import InstanceToRegister

_REGISTER = int(MessageType.REGISTER)


class ReplyTo(Protocol):
    """The connection on which a request arrived, and to which its response is sent."""

    in_flight: int

    def reply(self, type_: int, request_id: int, body: bytes) -> None:
        """Answer a request."""

    def reply_error(self, type_: int, request_id: int, error: native_pb2.Error) -> None:
        """Send an error response to a request."""


class _Reply:
    __slots__ = ("_connection", "_request_id")

    def __init__(self, connection: ReplyTo, request_id: int) -> None:
        self._connection = connection
        self._request_id = request_id


class _WriteReply(_Reply):
    """A response that includes the previous instance if the client requested it."""

    __slots__ = ("_return_previous",)

    def __init__(self, connection: ReplyTo, request_id: int, return_previous: bool = False) -> None:
        # Skip `super().__init__` to save a call on the hot path.
        self._connection = connection
        self._request_id = request_id
        self._return_previous = return_previous

    def _before(self, outcome: Outcome) -> model_pb2.Instance | None:
        if not (self._return_previous and outcome.before):
            return None
        return model_pb2.Instance.FromString(outcome.before)


class SingleRegisterReply(_WriteReply):
    """Answers a registration of one instance, the common case."""

    __slots__ = ()

    @twin(InstanceToRegister, Proposal, DONE=DONE)
    def on_outcome(self, proposal: Proposal, outcome: Outcome) -> None:
        self._connection.in_flight -= 1
        before = self._before(outcome) if self._return_previous else None
        result = encode_result(proposal, outcome, before)
        self._connection.reply(_REGISTER, self._request_id, result)


class RegisterBatchReply(_WriteReply):
    """Answers a batch. Results are in request order, regardless of commit order."""

    __slots__ = ("_outcomes", "_proposals")

    def __init__(self, connection: ReplyTo, request_id: int, return_previous: bool = False) -> None:
        super().__init__(connection, request_id, return_previous=return_previous)
        self._outcomes: dict[Proposal, Outcome] = {}
        self._proposals: list[Proposal] = []

    def expect(self, proposals: list[Proposal]) -> None:
        """Set the batch's proposals, in order. Must be called before any outcome arrives."""
        self._proposals = proposals

    def on_outcome(self, proposal: Proposal, outcome: Outcome) -> None:
        self._outcomes[proposal] = outcome
        if len(self._outcomes) < len(self._proposals):
            return
        outcomes = [(pending, self._outcomes[pending]) for pending in self._proposals]
        results = [
            encode_result(pending, found, self._before(found)) for pending, found in outcomes
        ]
        self._connection.in_flight -= 1
        self._connection.reply(_REGISTER, self._request_id, b"".join(results))


def encode_result(
    proposal: Proposal, outcome: Outcome, before: model_pb2.Instance | None = None
) -> bytes:
    """Encode the outcome of one registration as a `RegisterResponse`.

    Concatenating these gives a batch response, because protobuf merges concatenated messages.
    """
    record = proposal.record
    assert isinstance(record, InstanceToRegister), f"{proposal!r} answers a registration"
    if outcome.error is not None:
        result = native_pb2.RegisterResult(
            instance_id=record.instance_id, error=error_to_wire(outcome.error)
        )
    elif before is None and not outcome.instance_revision:
        return register_response(record.instance_id, proposal.epoch, proposal.revision)
    else:
        result = native_pb2.RegisterResult(
            instance_id=record.instance_id,
            epoch=proposal.epoch,
            revision=proposal.revision,
            before=before,
            instance_revision=outcome.instance_revision,
        )
    return encode(native_pb2.RegisterResponse(results=[result]))


class DeregisterReply(_WriteReply):
    """Answers a deregister request."""

    __slots__ = ()

    def on_outcome(self, proposal: Proposal, outcome: Outcome) -> None:
        connection = self._connection
        connection.in_flight -= 1
        if outcome.error is not None:
            connection.reply_error(
                MessageType.DEREGISTER, self._request_id, error_to_wire(outcome.error)
            )
            return
        response = native_pb2.DeregisterResponse(
            epoch=proposal.epoch,
            revision=proposal.revision,
            removed=outcome.removed,
            before=self._before(outcome),
        )
        if isinstance(outcome, Removal):
            response.may_return = outcome.may_return
            response.stays_disabled = outcome.stays_disabled
        connection.reply(MessageType.DEREGISTER, self._request_id, response.SerializeToString())


class UpdateReply(_WriteReply):
    """Answers an update with the resulting instance.

    Without `may_read`, the response has only the id, revision and lease TTL.
    """

    __slots__ = ("_events", "_may_read", "_request")

    def __init__(
        self,
        connection: ReplyTo,
        request_id: int,
        request: native_pb2.UpdateRequest,
        events: RecentEvents,
        *,
        may_read: bool = True,
    ) -> None:
        super().__init__(connection, request_id, return_previous=request.return_previous)
        self._request, self._events, self._may_read = request, events, may_read

    def on_outcome(self, proposal: Proposal, outcome: Outcome) -> None:
        connection = self._connection
        connection.in_flight -= 1
        if outcome.error is not None:
            connection.reply_error(
                MessageType.UPDATE, self._request_id, error_to_wire(outcome.error)
            )
            return
        instance = model_pb2.Instance.FromString(outcome.encoded)
        disabled_for_ms = self._disabled_for_ms(instance, proposal.record.time_ms)
        if not self._may_read:
            instance = model_pb2.Instance(
                id=instance.id, revision=instance.revision, lease_ms=instance.lease_ms
            )
        response = native_pb2.UpdateResponse(
            epoch=proposal.epoch,
            revision=proposal.revision,
            instance=instance,
            before=self._before(outcome),
            disabled_for_ms=disabled_for_ms,
        )
        connection.reply(MessageType.UPDATE, self._request_id, encode(response))

    def _disabled_for_ms(self, instance: model_pb2.Instance, now_ms: int) -> int:
        change = self._request.change
        is_drain = change.out_of_service or change.status == model_pb2.STATUS_STOPPING
        if not (is_drain and instance.out_of_service):
            return 0
        key = key_from_wire(self._request.service)
        since_ms = disabled_since_ms(self._events, key, instance.id)
        return 0 if since_ms is None else max(0, now_ms - since_ms)


class GoodbyeReply(_Reply):
    """Answers a goodbye when the session's end is committed in all its shards."""

    __slots__ = ("_error", "_open", "_retry")

    def __init__(self, connection: ReplyTo, request_id: int, retry: RetryEnd) -> None:
        super().__init__(connection, request_id)
        self._open = 0
        self._error: native_pb2.Error | None = None
        self._retry = retry

    def expect(self, proposals: int) -> None:
        """Set the number of proposals to wait for. If it is 0, respond immediately."""
        self._open += proposals
        if not self._open:
            self._finish()

    def on_outcome(self, proposal: Proposal, outcome: Outcome) -> None:
        if outcome.error is not None:
            self._error = error_to_wire(outcome.error)
            self._retry.on_outcome(proposal, outcome)
        self._open -= 1
        if not self._open:
            self._finish()

    def _finish(self) -> None:
        connection = self._connection
        connection.in_flight -= 1
        if self._error is not None:
            connection.reply_error(MessageType.GOODBYE, self._request_id, self._error)
        else:
            connection.reply(MessageType.GOODBYE, self._request_id, b"")


class RetryEnd(Protocol):
    """A waiter that retries ending a session if the log rejects the entry."""

    def on_outcome(self, proposal: Proposal, outcome: Outcome) -> None:
        """Handle the outcome of the proposal to end the session."""
