"""Notifies a client when another client removes one of its instances.

Without this notice, the owner would register the instance again as soon as it found the instance
missing, at the latest when the shard's primary next changes. The notice is best effort. A client
that is not connected to the primary at the time of the removal gets no notice, and registers the
instance again when it reconnects.
"""

from __future__ import annotations

from ssgovern.core.registry.sessions import SessionTable
from ssgovern.core.replication.proposals import Proposal, Waiter
from ssgovern.model import Outcome
from ssgovern.wire.frames import Kind, MessageType, encode_frame
from ssgovern.wire.pb import native_pb2


class NotifyOwners:
    """Calls the wrapped waiter with a removal's outcome, then notifies the instance's owners."""

    __slots__ = ("_request", "_sessions", "_waiter")

    def __init__(
        self,
        sessions: SessionTable,
        request: native_pb2.DeregisterRequest,
        waiter: Waiter,
    ) -> None:
        self._sessions = sessions
        self._request = request
        self._waiter = waiter

    def on_outcome(self, proposal: Proposal, outcome: Outcome) -> None:
        self._waiter.on_outcome(proposal, outcome)
        if not outcome.owners:
            return
        removed = native_pb2.DeregisterRequest(
            service=self._request.service, instance_id=self._request.instance_id
        ).SerializeToString()
        push = encode_frame(Kind.PUSH, MessageType.DEREGISTER, 0, removed)
        for session_id in outcome.owners:
            owner = self._sessions.find(session_id)
            if owner is not None and owner.connection is not None:
                # Send buffered responses first. If a registration's response arrived after this
                # push, the client would consider the instance still registered.
                owner.connection.flush()
                owner.connection.send_push(push)
