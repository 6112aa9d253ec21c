"""Keeps open pages up to date: sends the changed parts as server-sent events.

Invariants: the first change after an idle period is sent immediately, and further changes at most
once per `CONSOLE_TICK_MS`. Only differences are sent, unless the node does not know what the page
shows. Keep-alives are sent on time even while a page's data is awaited from slow nodes. The numbers
of streams and cached views are bounded.
"""

from __future__ import annotations

import asyncio
import json
from collections import OrderedDict
from collections.abc import Awaitable, Callable
from contextlib import suppress

from starlette.types import Receive, Send

from ssgovern import limits
from ssgovern.errors import SsGovernError
from ssgovern.server.api.http.cancellation import left
from ssgovern.server.api.http.console.rendering import View
from ssgovern.transport.shares import Shares

Make = Callable[[], Awaitable[View]]

_QUIET_S = 1.5
"""Idle time after which a keep-alive is sent."""


class Streams:
    """The event streams that update the console pages open on this node.

    `changes` returns a counter of this node's changes. `life` is a string that is unique to this
    run of this node. A page resumes its stream with a token, and every token starts with `life`. So
    a token from another node or an earlier run never matches a cached view.
    """

    def __init__(self, changes: Callable[[], int], life: str) -> None:
        self._changes = changes
        self._life = life
        self._shares: Shares[str] = Shares(limits.CONSOLE_STREAMS_MAX)
        self._refresh_due = asyncio.Event()
        self._shown: OrderedDict[str, View] = OrderedDict()
        self._count = 0

    def __len__(self) -> int:
        return len(self._shares)

    def refresh(self) -> None:
        """Rebuild all views immediately, because rights have changed."""
        due, self._refresh_due = self._refresh_due, asyncio.Event()
        due.set()

    def remember(self, view: View) -> str:
        """Cache the view that a page shows; return a single-use token to resume from it."""
        self._count += 1
        token = f"{self._life}.{self._count}"
        self._shown[token] = view
        if len(self._shown) > limits.CONSOLE_STREAMS_MAX:
            self._shown.popitem(last=False)
        return token

    async def run(
        self, make: Make, token: str, receive: Receive, send: Send, asker: str = ""
    ) -> None:
        """Stream a page's changes until the time limit or until the browser disconnects.

        `asker` identifies the client, because each client may have only a limited number of
        streams. Raises OverloadedError, before anything is sent, if the limit is reached.
        """
        self._shares.check(asker, "pages of the console are kept live by this node")
        shown = self._shown.pop(token, None)
        self._shares.acquire(asker)
        loop = asyncio.get_running_loop()
        making = loop.create_task(_made(make), name="a console's first view")
        leaving = loop.create_task(left(receive), name="a console's page")
        try:
            if await _ended(making):
                # Raise before the response starts, so that the error gets an HTTP status.
                making.result()
            await _start(send)
            await self._send_changes(make, making, shown, leaving, send)
            await send({"type": "http.response.body", "body": b"", "more_body": False})
        finally:
            self._shares.release(asker)
            leaving.cancel()
            making.cancel()

    async def _send_changes(
        self,
        make: Make,
        making: asyncio.Task[View],
        shown: View | None,
        leaving: asyncio.Task[None],
        send: Send,
    ) -> None:
        loop = asyncio.get_running_loop()
        ends_s = loop.time() + limits.CONSOLE_STREAM_MS / 1000.0
        sent_s = float("-inf")
        seen, is_busy = self._changes(), False
        while True:
            try:
                view = await _awaited(making, send)
            except SsGovernError:
                # The node is stopping or the data is unavailable: the page marks itself stale and
                # reconnects.
                return
            message = difference(shown, view)
            shown = view
            if message or loop.time() - sent_s >= _QUIET_S:
                await _event(send, "set" if message else "tick", message)
                sent_s = loop.time()
            if loop.time() >= ends_s:
                await _event(send, "again", {"token": self.remember(shown)})
                return
            is_busy = await self._pause(seen, is_busy=is_busy)
            seen = self._changes()
            if leaving.done():
                return
            making = loop.create_task(_made(make), name="a console's next view")

    async def _pause(self, seen: int, *, is_busy: bool) -> bool:
        """Wait until the next refresh; return whether anything changed meanwhile.

        A change of access rights always ends the wait early. A change of data does so too, unless
        data also changed during the previous wait (`is_busy`).
        """
        loop = asyncio.get_running_loop()
        ends_s = loop.time() + limits.CONSOLE_TICK_MS / 1000.0
        while (left_s := ends_s - loop.time()) > 0.0:
            with suppress(TimeoutError):
                async with asyncio.timeout(min(left_s, limits.CONSOLE_POLL_MS / 1000.0)):
                    await self._refresh_due.wait()
                    return True
            if not is_busy and self._changes() != seen:
                return True
        return self._changes() != seen


async def _made(make: Make) -> View:
    return await make()


async def _awaited(making: asyncio.Task[View], send: Send) -> View:
    """Await a view, sending keep-alives meanwhile."""
    try:
        while not await _ended(making):
            await _event(send, "tick", {})
        return making.result()
    finally:
        making.cancel()


async def _ended(making: asyncio.Task[View]) -> bool:
    """Wait up to one keep-alive interval; return whether the view's task is done."""
    ended = asyncio.Event()
    making.add_done_callback(lambda _: ended.set())
    with suppress(TimeoutError):
        async with asyncio.timeout(_QUIET_S):
            await ended.wait()
    return making.done()


def difference(shown: View | None, view: View) -> dict[str, object]:
    """Return the message that turns a page showing `shown` into `view`."""
    message: dict[str, object] = {}
    if shown is None:
        # The page's content is unknown: send everything and highlight nothing.
        return {"all": True, "pieces": view.pieces, "lists": view.lists, "points": view.points}
    pieces = {id_: html for id_, html in view.pieces.items() if shown.pieces.get(id_) != html}
    lists = {id_: ids for id_, ids in view.lists.items() if shown.lists.get(id_) != ids}
    points = {}
    for name, values in view.points.items():
        before = shown.points.get(name)
        after_ms = before[-1][0] if before else 0
        fresh = [point for point in values if point[0] > after_ms]
        if fresh:
            points[name] = fresh
    if pieces:
        message["pieces"] = pieces
    if lists:
        message["lists"] = lists
    if points:
        message["points"] = points
    return message


async def _start(send: Send) -> None:
    headers = [
        (b"content-type", b"text/event-stream; charset=utf-8"),
        (b"cache-control", b"no-store"),
        (b"x-accel-buffering", b"no"),
        (b"x-content-type-options", b"nosniff"),
    ]
    await send({"type": "http.response.start", "status": 200, "headers": headers})


async def _event(send: Send, name: str, message: dict[str, object]) -> None:
    text = json.dumps(message, separators=(",", ":"), ensure_ascii=False)
    body = f"event: {name}\ndata: {text}\n\n".encode()
    await send({"type": "http.response.body", "body": body, "more_body": True})
