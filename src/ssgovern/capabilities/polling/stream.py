"""Handles `openStream`: one WebSocket carries a program's polls and its other requests (ADR 120).

A poll stays open while the program lacks nothing, or only further instances. These are pushed with
the status 206, and the program confirms them with its next heartbeat. An idle stream has no task.

Invariants: polls are handled in order; a stream serves one program; nothing is sent to a program
that is behind with reading.
"""

from __future__ import annotations

import asyncio
import logging
import math
from collections.abc import Awaitable, Callable

from pydantic import ValidationError
from pydantic_core import to_json

from ssgovern.capabilities.polling.bodies import PollRequest, StreamQuery, StreamRequest
from ssgovern.capabilities.polling.changes import Changes, empty_answer, next_changes, with_secrets
from ssgovern.capabilities.polling.handler import check_poll, open_poll
from ssgovern.capabilities.polling.poll import Poll
from ssgovern.capabilities.polling.programs import Programs
from ssgovern.capabilities.polling.service import PollingService
from ssgovern.capabilities.polling.stream_leases import ProgramStream
from ssgovern.errors import InvalidArgumentError, LimitExceededError, SsGovernError
from ssgovern.server.api.http.answers import Upgrade
from ssgovern.server.api.http.context import ApiContext
from ssgovern.server.api.http.endpoints.service_watches import seconds_of
from ssgovern.server.api.http.problems import problem_of
from ssgovern.server.api.http.request import UPGRADE_EXTENSION, ApiRequest, address_of, fault_of
from ssgovern.server.api.http.websocket import Session

_logger = logging.getLogger("ssgovern.polling")

_POLLS_MAX, _REQUESTS_MAX = 512, 32
"""How many of a stream's polls may wait for their turn, and how many other requests may be open."""
_PUSHES_MAX = 16
"""After this many unconfirmed pushes, the next one ends the poll."""
_PARTIAL, _UNAVAILABLE = 206, 503
_LATE_RENEWAL = 1.5
"""At this many times the interval, the program is told its lease's age, and renews it itself."""
_CHECKED_MS = 30_000
"""A check of the token records its use. A revocation or an expiry ends the stream at once."""


async def open_stream(context: ApiContext, request: ApiRequest) -> Upgrade:
    """Accept a program's stream."""
    query = request.query
    assert isinstance(query, StreamQuery), "parsed as the operation declares"
    service: PollingService = context.backend.services["polling"]
    programs = service.programs(context.backend)
    if UPGRADE_EXTENSION not in request.scope.get("extensions", {}):
        if "sec-websocket-key" in request.headers:
            programs.capacity.on_no_upgrade(query.name or address_of(request.scope))
        raise InvalidArgumentError(
            "this is a WebSocket, but the request has no header `Upgrade`. Let the proxy in front"
            " of this node pass that header on, or use pollAll",
            field="upgrade",
        )
    return Upgrade(lambda session: _Stream(context, request, query, programs, session))


class _Stream(ProgramStream):
    __slots__ = (
        "_checked_ms",
        "_context",
        "_has_doubt",
        "_is_woken",
        "_number",
        "_open_requests",
        "_poll",
        "_polls",
        "_programs",
        "_pushes",
        "_reporting",
        "_request",
        "_responses",
        "_session",
        "_socket",
        "_timer",
        "_waiting",
    )

    def __init__(
        self,
        context: ApiContext,
        request: ApiRequest,
        query: StreamQuery,
        programs: Programs,
        session: Session,
    ) -> None:
        now_ms = programs.streams.now_ms()
        super().__init__(now_ms, query.timeout_ms, 1000.0 * seconds_of(query.wait))
        self._context, self._request, self._programs = context, request, programs
        self._session, self._socket = session, session.socket
        self.source = str((self.transport.get_extra_info("peername") or ("",))[0])
        self._checked_ms = now_ms
        self._poll: Poll | None = None
        """All polls of the stream use this one."""
        self._polls: list[StreamRequest] = []
        self._number: int | None = None
        """That of the open poll."""
        self._reporting: bytes | None = None
        self._is_woken = self._has_doubt = False
        """A program has doubt if the last response lacked its items or its lease's renewal."""
        self._pushes = self._open_requests = 0
        self._responses: list[bytes] = []
        """Those to other requests, while the program is behind with reading."""
        self._waiting: asyncio.Task[None] | None = None
        """Waits for the program's admission, or reads its secrets. Later polls queue behind it."""
        self._timer: asyncio.TimerHandle | None = None
        programs.streams.add(self)

    # --- WebSocketHandler ------------------------------------------------------------------

    def on_message(self, message: bytes) -> None:
        try:
            self._accept(StreamRequest.model_validate_json(message))
        except ValidationError as error:
            self._socket.close(fault_of(error, StreamRequest))
        except SsGovernError as error:
            self._socket.close(error)

    def on_writable(self) -> None:
        while self._responses and not self._socket.is_congested:
            self._socket.send(self._responses.pop(0))
        self._advance()

    def on_closed(self, *, is_lost: bool) -> None:
        self._end_poll()
        self._poll = None
        if self._waiting is not None:
            self._waiting.cancel()
        streams = self._programs.streams
        if is_lost:
            streams.liveness.on_lost(self, streams.now_ms())
        else:
            streams.liveness.forget(self)

    # --- ProgramStream ---------------------------------------------------------------------

    @property
    def transport(self) -> asyncio.Transport:
        return self._socket.transport

    def set(self) -> None:
        self._is_woken = True
        self._advance()

    def close(self) -> None:
        self._socket.close()

    def review(self, now_ms: float) -> bool:
        if self._number is None or self._poll is None:
            return False
        try:
            if now_ms - self._checked_ms >= _CHECKED_MS:
                self._checked_ms = now_ms
                self._session.check()
            self._poll.check_serving()
        except SsGovernError as error:
            self._refuse(error)
            self._socket.close(error)
            return False
        if self._owes_answer(self._poll, now_ms):
            self.set()
        return True

    # --- polls -----------------------------------------------------------------------------

    def _accept(self, message: StreamRequest) -> None:
        open_requests = self._open_requests + len(self._responses)
        if len(self._polls) >= _POLLS_MAX or open_requests >= _REQUESTS_MAX:
            raise LimitExceededError("too many requests of this stream are waiting")
        if (asked := message.poll) is None or not asked.only_confirms:
            self._socket.expect_requests()
        if asked is None:
            # A call gives up on its shared limit sooner than a parked socket is read.
            self._socket.may_park &= not message.path.endswith("/limits")
            self._programs.start(self._forward(message))
            self._open_requests += 1
        else:
            self._polls.append(message)
            self._advance()

    def _advance(self) -> None:
        socket = self._socket
        while self._waiting is None and not socket.is_congested and socket.is_open:
            try:
                if self._polls:
                    self._begin()
                elif self._is_woken and self._number is not None:
                    self._look()
                else:
                    return
            except Exception as error:  # noqa: BLE001 - `_on_failure` is the outermost handler
                self._on_failure(error)

    def _on_failure(self, error: Exception) -> None:
        if isinstance(error, SsGovernError):
            self._refuse(error)
        else:
            # As with a request, a bug ends one stream and not the node.
            _logger.error("a stream has failed", exc_info=error)
            self._socket.close()

    def _begin(self) -> None:
        self._end_poll()
        message = self._polls.pop(0)
        asked, self._number = message.poll, message.request
        assert asked is not None, "only polls are queued"
        self._reporting = None if message.reporting is None else message.reporting.encode()
        poll = self._poll = self._poll or Poll(self._context, self._request, asked.id, self)
        if asked.id != poll.program_id:
            raise InvalidArgumentError("a stream serves one program", field="id")
        poll.begin(asked, message.applied_ago_ms / 1000.0)
        if (changes := check_poll(poll, asked)) is not None:
            self._respond(changes)
        elif poll.program is None:
            self._wait_for(self._admit, poll, asked)
        else:
            self._open(poll, asked)

    async def _admit(self, poll: Poll, request: PollRequest) -> None:
        await poll.admit()
        self._open(poll, request)

    def _open(self, poll: Poll, request: PollRequest) -> None:
        if (changes := open_poll(poll, request)) is not None:
            self._respond(changes)
        self._is_woken = True

    def _look(self) -> None:
        poll, self._is_woken = self._poll, False
        assert poll is not None, "a poll is open"
        if self._context.backend.serving_status.evicts_clients:
            poll.check_serving()
        changes = next_changes(poll)
        if changes is None:
            self._rest(poll)
        elif changes.has_secrets:
            self._wait_for(self._send_secrets, poll, changes)
        elif changes.has_only_additions and self._may_push(poll):
            self._pushes += 1
            body = b'{"services":[%b]}' % b",".join(changes.services)
            self._socket.send(_response(self._number, _PARTIAL, body))
        else:
            self._respond(changes)

    def _may_push(self, poll: Poll) -> bool:
        now_ms = self._programs.streams.now_ms()
        return self._pushes < _PUSHES_MAX and not self._owes_answer(poll, now_ms)

    async def _send_secrets(self, poll: Poll, changes: Changes) -> None:
        try:
            whole = await with_secrets(poll, changes)
        finally:
            self._session.audit()
        if whole is None:
            self._rest(poll)
        else:
            self._respond(whole)

    def _rest(self, poll: Poll) -> None:
        """Leave the poll open until there is news, or until it must be answered without any."""
        now_ms, until_s = self._programs.streams.now_ms(), poll.held_until_s
        is_owed = self._owes_answer(poll, now_ms)
        # The loop may run a timer a millisecond early.
        is_over = is_owed and now_ms + 1.0 >= poll.deadline_s * 1000.0
        if is_over or (self._pushes and poll.is_awaited):
            self._respond(empty_answer(poll))
            return
        self._stop_timer()
        if (until_s := min(until_s, poll.deadline_s) if is_owed else until_s) < math.inf:
            self._timer = asyncio.get_running_loop().call_at(until_s, self.set)

    def _owes_answer(self, poll: Poll, now_ms: float) -> bool:
        """Whether the program must learn something that is no change of its topics."""
        if (lease := self.lease) is not None and (
            lease.renewed_s is None
            or now_ms - lease.renewed_s * 1000.0 > _LATE_RENEWAL * self.renewal_ms
        ):
            return True
        return self._has_doubt or poll.lacks_items or poll.reporting() != self._reporting

    def _wait_for[T](
        self, step: Callable[[Poll, T], Awaitable[None]], poll: Poll, argument: T
    ) -> None:
        async def wait() -> None:
            try:
                await step(poll, argument)
            except Exception as error:  # noqa: BLE001 - `_on_failure` is the outermost handler
                self._on_failure(error)
            self._waiting = None
            self._advance()

        self._waiting = self._programs.start(wait())

    def _respond(self, changes: Changes) -> None:
        is_unrenewed = self.lease is not None and changes.lease_age_ms is None
        self._has_doubt = is_unrenewed or changes.items_problem is not None
        self._socket.send(_response(self._number, 200, changes.encoded()))
        self._end_poll()

    def _refuse(self, error: SsGovernError) -> None:
        problem = problem_of(error)
        if self._number is not None:
            body = problem.model_dump_json().encode()
            self._socket.send(_response(self._number, problem.status, body))
        self._end_poll()
        if problem.status == _UNAVAILABLE:
            # Behind a load balancer, only a new connection leads to another node.
            self._socket.close()

    def _end_poll(self) -> None:
        self._number, self._pushes = None, 0
        self._stop_timer()
        if self._poll is not None:
            self._poll.close()

    def _stop_timer(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    # --- other requests --------------------------------------------------------------------

    async def _forward(self, asked: StreamRequest) -> None:
        body = b"" if asked.body is None else to_json(asked.body)
        headers = {"lease": asked.lease} if asked.lease else {}
        try:
            status, content = await self._session.request(asked.method, asked.path, headers, body)
        finally:
            self._open_requests -= 1
        self._responses.append(_response(asked.request, status, content or b"null"))
        self.on_writable()


def _response(number: int | None, status: int, body: bytes) -> bytes:
    assert number is not None, "only an open poll gets a response"
    return b'{"request":%d,"status":%d,"body":%b}' % (number, status, body)
