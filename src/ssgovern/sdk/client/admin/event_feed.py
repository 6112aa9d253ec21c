"""Streams the events of the whole cluster, across failovers and without duplicates.

For each live node, one task long-polls the node's events and keeps a cursor into them. Events from
before the feed opened are skipped, even when a node joins later.

Invariants: the queue is bounded, and polling pauses while it is full; if events are evicted before
they are read, the reader gets a MISSED event; the feed fails only when all nodes reject it, because
a single node may simply not have learned of a new permission yet.
"""

from __future__ import annotations

import asyncio
import logging
from collections import deque
from types import TracebackType
from typing import Self

from ssgovern import limits
from ssgovern.errors import (
    ClosedError,
    InvalidArgumentError,
    PermissionDeniedError,
    SsGovernError,
    UnauthenticatedError,
)
from ssgovern.model import ORIGIN, NodeId
from ssgovern.sdk.client.admin.all_nodes import ask_all, ask_node, live_nodes
from ssgovern.sdk.client.admin.observed import (
    Event,
    EventKind,
    SeenEvents,
    event_of,
    in_order,
    merged,
)
from ssgovern.sdk.client.connections.session import ClientSession
from ssgovern.wire.frames import MessageType
from ssgovern.wire.pb import native_pb2

_logger = logging.getLogger("ssgovern.client")

WAIT_MS = 10_000
ANSWER_MARGIN_S = 5.0
OPEN_TIMEOUT_S = 10.0
CHECK_INTERVAL_S = 1.0
"""The interval between checks for new nodes, and the pause after a failure."""
REFUSED = (InvalidArgumentError, PermissionDeniedError, UnauthenticatedError)


class _Cursor:
    """The read position in one node's events."""

    __slots__ = ("after", "after_index", "life", "refuses")

    def __init__(self) -> None:
        self.life = b""
        self.after = 0
        self.after_index = 0
        self.refuses = False

    def record(self, answer: native_pb2.EventsResponse) -> None:
        self.life, self.after, self.after_index = answer.life, answer.last, answer.last_index
        self.refuses = False


class EventFeed:
    """A stream of new events. Use with `async with`; iterate, or call `next_event`."""

    __module__ = "ssgovern"

    def __init__(
        self, session: ClientSession, request: native_pb2.EventsRequest, newest: int
    ) -> None:
        self._session = session
        self._request = request
        self._newest = newest
        self._cursors: dict[NodeId, _Cursor] = {}
        self._polled: dict[NodeId, None] = {}
        self._seen = SeenEvents()
        self._queue: deque[Event] = deque()
        self._arrived = asyncio.Event()
        self._room = asyncio.Event()
        self._room.set()
        self._began_ms = 0
        self._task: asyncio.Task[None] | None = None
        self._closed = False
        self._refusal: SsGovernError | None = None

    def __repr__(self) -> str:
        return f"<EventFeed nodes={len(self._polled)} waiting={len(self._queue)}>"

    # --- lifecycle -------------------------------------------------------------------------

    async def open(self) -> None:
        """Fetch the newest events and start polling. Raises if no node responds."""
        assert self._task is None, "a feed is opened once"
        loop = asyncio.get_running_loop()
        request = self._request_from(_Cursor())
        request.newest = True
        request.limit = max(1, self._newest)
        request.wait_ms = 0
        self._began_ms = self._session.runtime.wall_ms()
        answers, _ = await ask_all(
            self._session,
            MessageType.EVENTS,
            request,
            native_pb2.EventsResponse,
            loop.time() + OPEN_TIMEOUT_S,
        )
        for answer in answers:
            self._cursors.setdefault(NodeId(answer.node_id), _Cursor()).record(answer)
        found = merged([event_of(message) for message in answer.events] for answer in answers)
        for event in found:
            self._seen.record(event)
        self._put(found[-self._newest :] if self._newest else [])
        self._task = loop.create_task(self._run(), name="ssgovern events")
        self._task.add_done_callback(self._on_ended)

    async def close(self) -> None:
        """Stop following; iteration ends."""
        self._closed = True
        self._arrived.set()
        if self._task is not None and not self._task.done():
            self._task.cancel()
            done = asyncio.Event()
            self._task.add_done_callback(lambda _: done.set())
            await done.wait()

    def _on_ended(self, task: asyncio.Task[None]) -> None:
        self._closed = True
        self._arrived.set()
        if not task.cancelled() and (failure := task.exception()) is not None:
            _logger.critical("the event feed failed", exc_info=failure)

    async def __aenter__(self) -> Self:
        await self.open()
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        await self.close()

    # --- reading ---------------------------------------------------------------------------

    async def next_event(self) -> Event:
        """Wait for the next event.

        Raises ClosedError once the feed is closed, or a node's error if all nodes reject the feed.
        """
        while not self._queue:
            if self._refusal is not None:
                raise self._refusal
            if self._closed:
                raise ClosedError("the event feed is closed")
            self._arrived.clear()
            await self._arrived.wait()
        event = self._queue.popleft()
        if len(self._queue) < limits.CLIENT_EVENTS_QUEUED_MAX:
            self._room.set()
        return event

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> Event:
        try:
            return await self.next_event()
        except ClosedError:
            raise StopAsyncIteration from None

    # --- following -------------------------------------------------------------------------

    async def _run(self) -> None:
        try:
            async with asyncio.TaskGroup() as group:
                while True:
                    await self._poll_new_nodes(group)
                    await asyncio.sleep(CHECK_INTERVAL_S)
        except* (ClosedError, *REFUSED) as errors:
            # `next_event` raises the error to the reader.
            _logger.debug("the event feed stopped: %s", errors)

    async def _poll_new_nodes(self, group: asyncio.TaskGroup) -> None:
        deadline = asyncio.get_running_loop().time() + OPEN_TIMEOUT_S
        try:
            nodes = await live_nodes(self._session, deadline)
        except ClosedError:
            raise
        except SsGovernError as error:
            _logger.debug("no node to poll for events: %s", error)
            return
        for node in nodes:
            if node not in self._polled:
                self._polled[node] = None
                group.create_task(self._poll(node), name=f"ssgovern events of {node}")

    async def _poll(self, node: NodeId) -> None:
        """Poll one node for as long as the map lists it as live."""
        cursor = self._cursors.setdefault(node, _Cursor())
        loop = asyncio.get_running_loop()
        try:
            while self._session.map.is_live(node):
                await self._room.wait()
                try:
                    answer = await ask_node(
                        self._session,
                        node,
                        MessageType.EVENTS,
                        self._request_from(cursor),
                        native_pb2.EventsResponse,
                        loop.time() + WAIT_MS / 1000.0 + ANSWER_MARGIN_S,
                    )
                except ClosedError:
                    raise
                except SsGovernError as error:
                    _logger.debug("polling node %d for events failed: %s", node, error)
                    if isinstance(error, REFUSED):
                        cursor.refuses = True
                        if self._is_refused():
                            self._refusal = error
                            raise
                    await asyncio.sleep(CHECK_INTERVAL_S)
                else:
                    self._on_response(cursor, answer)
        finally:
            del self._polled[node]

    def _is_refused(self) -> bool:
        """Whether all live nodes reject the request. Nodes that have never responded are not
        counted.
        """
        cursors = [self._cursors[node] for node in self._polled if node in self._cursors]
        return all(cursor.refuses for cursor in cursors if cursor.life)

    def _request_from(self, cursor: _Cursor) -> native_pb2.EventsRequest:
        request = native_pb2.EventsRequest()
        request.CopyFrom(self._request)
        request.life, request.after = cursor.life, cursor.after
        request.after_index = cursor.after_index
        request.wait_ms = WAIT_MS
        return request

    def _on_response(self, cursor: _Cursor, answer: native_pb2.EventsResponse) -> None:
        same_life = answer.life == cursor.life
        cursor.record(answer)
        # A node that has just joined or restarted sends its whole history. Skip the events that
        # happened before this feed was opened.
        since_ms = 0 if same_life else self._began_ms
        events = [event_of(message) for message in answer.events if message.time_ms >= since_ms]
        fresh = in_order(event for event in events if self._seen.record(event))
        if answer.lost:
            fresh.insert(0, Event(EventKind.MISSED, 0, ORIGIN))
        self._put(fresh)

    def _put(self, events: list[Event]) -> None:
        self._queue.extend(events)
        if events:
            self._arrived.set()
        if len(self._queue) >= limits.CLIENT_EVENTS_QUEUED_MAX:
            self._room.clear()
