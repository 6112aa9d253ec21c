"""Handlers for session listings and recent events.

A timer checks the long polls for events a few times a second; it runs only while some are waiting.
Invariants: each long poll is answered once, by its deadline, unless its connection closes; the
response is filtered by the client's rights at that time.
"""

from __future__ import annotations

import asyncio
from collections import deque

from ssgovern import limits
from ssgovern.core.registry.sessions import Connection, ServerSession
from ssgovern.errors import PermissionDeniedError, UnauthenticatedError
from ssgovern.model import NodeId
from ssgovern.server.api.native.connection import Handler, NativeConnection
from ssgovern.server.service.events import EventReads
from ssgovern.server.service.registry import RegistryService
from ssgovern.server.service.session_reads import ConnectionSummary, SessionReads
from ssgovern.transport.shares import Shares
from ssgovern.wire.codec import decode, error_to_wire
from ssgovern.wire.frames import MessageType
from ssgovern.wire.pb import native_pb2


class _EventPoll:
    """A long poll that has found no event yet."""

    __slots__ = ("asker", "connection", "request", "request_id", "until_ms")

    def __init__(
        self,
        connection: NativeConnection,
        request_id: int,
        request: native_pb2.EventsRequest,
        until_ms: float,
    ) -> None:
        self.connection = connection
        self.asker = connection.asker
        self.request_id = request_id
        self.request = request
        self.until_ms = until_ms


class ActivityRequests:
    """Serves a node's session listings and recent events. Owned by the native server."""

    def __init__(self, registry: RegistryService, life: bytes, node_id: NodeId) -> None:
        self.events = EventReads(registry.events, life, node_id)
        self.sessions = SessionReads(registry, node_id, _describe)
        self._loop = asyncio.get_running_loop()
        self._waiting: dict[_EventPoll, None] = {}
        self._shares: Shares[str] = Shares(limits.EVENTS_WAITING_MAX)
        self._timer: asyncio.TimerHandle | None = None

    @property
    def waiting(self) -> int:
        """The number of requests that are waiting for an event."""
        return len(self._waiting)

    def read_events(
        self, connection: NativeConnection, request_id: int, request: native_pb2.EventsRequest
    ) -> None:
        """Respond immediately, or wait for a matching event or the timeout."""
        response = self.events.read(request, connection.reach(request.reach))
        if response.events or response.lost or not request.wait_ms:
            _answer(connection, request_id, response)
            return
        connection.check_in_flight()
        self._shares.check(connection.asker, "requests wait for events of this node")
        self.events.advance(request, response)
        wait_ms = min(request.wait_ms, limits.EVENTS_WAIT_MS_MAX)
        until_ms = self._loop.time() * 1000.0 + wait_ms
        connection.in_flight += 1
        waiting = _EventPoll(connection, request_id, request, until_ms)
        self._waiting[waiting] = None
        self._shares.acquire(waiting.asker)
        self._set_timer()

    def _set_timer(self) -> None:
        if self._timer is None and self._waiting:
            self._timer = self._loop.call_later(
                limits.EVENTS_POLL_MS / 1000.0, lambda: self._poll(deque(self._waiting))
            )

    def _poll(self, left: deque[_EventPoll]) -> None:
        """Answer the long polls in `left` that have new events or have timed out.

        After reading the events for one poll, it leaves the rest to the next iteration of the event
        loop.
        """
        now_ms = self._loop.time() * 1000.0
        while left:
            waiting = left.popleft()
            over = now_ms >= waiting.until_ms
            if not waiting.connection.is_open:
                self._forget(waiting)
            elif over or self.events.has_more(waiting.request):
                if self._maybe_answer(waiting, over=over):
                    self._forget(waiting)
                self._loop.call_soon(self._poll, left)
                return
        self._timer = None
        self._set_timer()

    def _forget(self, waiting: _EventPoll) -> None:
        del self._waiting[waiting]
        self._shares.release(waiting.asker)

    def _maybe_answer(self, waiting: _EventPoll, *, over: bool) -> bool:
        """Respond if a long poll has events or has timed out; return whether it was answered."""
        connection, request = waiting.connection, waiting.request
        try:
            response = self.events.read(request, connection.reach(request.reach))
        except (PermissionDeniedError, UnauthenticatedError) as error:
            connection.reply_error(MessageType.EVENTS, waiting.request_id, error_to_wire(error))
        else:
            if not (over or response.events or response.lost):
                self.events.advance(request, response)
                return False
            _answer(connection, waiting.request_id, response)
        connection.in_flight -= 1
        connection.flush()
        return True


def _answer(
    connection: NativeConnection, request_id: int, response: native_pb2.EventsResponse
) -> None:
    connection.reply(MessageType.EVENTS, request_id, response.SerializeToString())


def _describe(connection: Connection) -> ConnectionSummary:
    assert isinstance(connection, NativeConnection), "sessions have only native connections"
    return ConnectionSummary(
        connection.client_name, str(connection.peer), len(connection.subscriptions)
    )


def _sessions(
    connection: NativeConnection, _session: ServerSession, request_id: int, body: bytes
) -> None:
    if not connection.try_admit(MessageType.SESSIONS, request_id, body):
        return
    request = decode(native_pb2.SessionsRequest, body)
    response = connection.host.read_sessions(request)
    connection.reply(MessageType.SESSIONS, request_id, response.SerializeToString())


def _events(
    connection: NativeConnection, _session: ServerSession, request_id: int, body: bytes
) -> None:
    if not connection.try_admit(MessageType.EVENTS, request_id, body):
        return
    request = decode(native_pb2.EventsRequest, body)
    connection.host.read_events(connection, request_id, request)


HANDLERS: dict[int, Handler] = {
    MessageType.SESSIONS: _sessions,
    MessageType.EVENTS: _events,
}
