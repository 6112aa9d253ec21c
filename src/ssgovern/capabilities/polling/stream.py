"""Handles `openStream`: one WebSocket carries a program's polls and its other requests (ADR 120).

While the program lacks nothing, the node repeats the poll in its place, and sends nothing.

Invariants: polls are handled in order; a stream serves one program; the caller's rights are checked
for each poll, as for a request.
"""

from __future__ import annotations

from collections import deque
from dataclasses import replace

from pydantic import ValidationError
from pydantic_core import to_json

from ssgovern.capabilities.polling.bodies import PollAllAsk, StreamQuery, StreamRequest
from ssgovern.capabilities.polling.handler import Changes, next_changes
from ssgovern.capabilities.polling.programs import Programs
from ssgovern.capabilities.polling.service import PollingService
from ssgovern.capabilities.polling.stream_leases import STREAM, ProgramStream
from ssgovern.errors import InvalidArgumentError, LimitExceededError, SsGovernError
from ssgovern.server.api.http.answers import Upgrade
from ssgovern.server.api.http.context import ApiContext
from ssgovern.server.api.http.endpoints.watching import seconds_of
from ssgovern.server.api.http.problems import problem_of
from ssgovern.server.api.http.request import UPGRADE_EXTENSION, ApiRequest, address_of, fault_of
from ssgovern.server.api.http.websocket import Session

_POLLS_MAX, _REQUESTS_MAX = 512, 32
"""How many of a stream's polls may wait for their turn, and how many other requests may be open."""
_UNAVAILABLE = 503
_LATE_RENEWAL = 1.5
"""At this many times the interval, the program is told its lease's age, and renews it itself."""


async def open_stream(context: ApiContext, request: ApiRequest) -> Upgrade:
    """Accept a program's stream."""
    query = request.query
    assert isinstance(query, StreamQuery), "parsed as the operation declares"
    service: PollingService = context.backend.services["polling"]
    programs = service.programs(context.backend)
    if UPGRADE_EXTENSION not in request.scope.get("extensions", {}):
        if "sec-websocket-key" in request.headers:
            programs.room.on_no_upgrade(query.name or address_of(request.scope))
        raise InvalidArgumentError(
            "this is a WebSocket, but the request has no header `Upgrade`. Let the proxy in front"
            " of this node pass that header on, or use pollAll",
            field="upgrade",
        )
    return Upgrade(lambda session: _Stream(context, request, query, programs, session).run())


class _Stream:
    def __init__(
        self,
        context: ApiContext,
        request: ApiRequest,
        query: StreamQuery,
        programs: Programs,
        session: Session,
    ) -> None:
        self._context, self._request, self._session = context, request, session
        self._socket, self._streams = session.socket, programs.streams
        self._state = ProgramStream(self._streams.now_ms(), query.timeout_ms, self._socket.close)
        self._wait_ms = 1000.0 * seconds_of(query.wait)
        self._polls: deque[StreamRequest] = deque()
        self._open_requests = 0
        self._program_id = ""
        self._start = programs.start

    async def run(self) -> None:
        """Serve the stream until its connection ends, which cancels this."""
        state, liveness = self._state, self._streams.liveness
        self._request.scope[STREAM] = state
        liveness.on_opened(state)
        try:
            self._socket.start(self._on_heard, self._on_message)
            while True:
                while not self._polls:
                    state.signal.clear()
                    await state.signal.wait()
                await self._socket.drained()
                await self._answer(self._polls.popleft())
        finally:
            del self._request.scope[STREAM]
            if self._socket.is_lost:
                liveness.on_lost(state, self._streams.now_ms())
            else:
                liveness.forget(state)

    def _on_heard(self) -> None:
        self._state.heard_ms = self._streams.now_ms()

    def _on_message(self, message: bytes) -> None:
        try:
            self._accept(StreamRequest.model_validate_json(message))
        except ValidationError as error:
            self._socket.close(fault_of(error, StreamRequest))
        except SsGovernError as error:
            self._socket.close(error)

    def _accept(self, asked: StreamRequest) -> None:
        if len(self._polls) >= _POLLS_MAX or self._open_requests >= _REQUESTS_MAX:
            raise LimitExceededError("too many requests of this stream are waiting")
        if asked.poll is None:
            self._start(self._forward(asked))
            self._open_requests += 1
        else:
            self._polls.append(asked)
            self._state.has_newer = True
            self._state.signal.set()

    async def _answer(self, message: StreamRequest) -> None:
        """Respond to a poll once there is news, unless a later poll comes first."""
        number, asked = message.request, message.poll
        assert asked is not None, "only polls are queued"
        self._state.has_newer = bool(self._polls)
        self._program_id = self._program_id or asked.id
        try:
            if asked.id != self._program_id:
                raise InvalidArgumentError("a stream serves one program", field="id")
            changes = await self._next_due(asked, message.reporting)
        except SsGovernError as error:
            problem = problem_of(error)
            self._respond(number, problem.status, problem.model_dump_json().encode())
            if problem.status == _UNAVAILABLE:
                # Behind a load balancer, only a new connection leads to another node.
                self._socket.close()
            return
        if changes is not None:
            self._respond(number, 200, changes.encoded())

    async def _next_due(self, asked: PollAllAsk, reporting: str | None) -> Changes | None:
        changes = await self._poll(asked)
        while not self._is_due(changes, asked, reporting):
            if self._state.has_newer:
                return None
            asked, began_ms = PollAllAsk(id=asked.id, serial=asked.serial), self._streams.now_ms()
            changes = await self._poll(asked)
            if self._streams.now_ms() - began_ms < self._wait_ms / 2 and not self._state.has_newer:
                # Otherwise, two streams of one program would supersede each other without a pause.
                break
        return changes

    async def _poll(self, asked: PollAllAsk) -> Changes:
        self._session.check()
        return await next_changes(self._context, replace(self._request, body=asked))

    def _is_due(self, changes: Changes, asked: PollAllAsk, reporting: str | None) -> bool:
        if changes.has_news:
            return True
        if self._state.has_newer:
            return False
        age_ms, state = changes.lease_age_ms, asked.state
        is_late = self._state.lease and (age_ms is None or age_ms > _LATE_RENEWAL * self._wait_ms)
        is_leaving = state is not None and not (state.services or state.items or state.lease)
        return bool(is_late) or is_leaving or changes.reporting.decode() != reporting

    async def _forward(self, asked: StreamRequest) -> None:
        body = b"" if asked.body is None else to_json(asked.body)
        headers = {"lease": asked.lease} if asked.lease else {}
        try:
            status, content = await self._session.request(asked.method, asked.path, headers, body)
            await self._socket.drained()
            self._respond(asked.request, status, content or b"null")
        finally:
            self._open_requests -= 1

    def _respond(self, number: int, status: int, body: bytes) -> None:
        self._socket.send(b'{"request":%d,"status":%d,"body":%b}' % (number, status, body))
