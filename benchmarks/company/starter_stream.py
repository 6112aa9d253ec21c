"""A modelled starter's WebSocket to a node: the starter's class `NodeStream`."""

import asyncio
import json
import time
from collections.abc import Callable
from itertools import count
from typing import Any, cast

from websockets.client import ClientProtocol
from websockets.frames import Frame, Opcode
from websockets.protocol import State
from websockets.uri import parse_uri

_HEARTBEAT_S, _HEARD_LATELY_S, _SILENCE_S_MAX = 1.0, 1.1, 4.0
_PARTIAL = 206
_encode = json.JSONEncoder(separators=(",", ":")).encode


class NodeStream(asyncio.Protocol):
    """One connection. A request's result is its response, or None if none will come."""

    def __init__(self) -> None:
        self.transport: asyncio.Transport
        self.heard_s = time.monotonic()
        self.on_push: Callable[[Any], None] | None = None
        """Applies a push for the open poll."""
        self.confirm: Callable[[], None] | None = None
        """Starts the next poll, in place of a heartbeat."""
        self.pushed_s: float | None = None
        """When the first push was applied that no poll has confirmed."""
        self._loop = asyncio.get_running_loop()
        self._frames: ClientProtocol
        self._status: asyncio.Future[int] = self._loop.create_future()
        self._waiting: dict[int, asyncio.Future[Any]] = {}
        self._numbers = count(1)

    @property
    def is_open(self) -> bool:
        """Whether it can take a request."""
        return self._frames.state is State.OPEN and not self.transport.is_closing()

    async def upgrade(self, url: str, token: str) -> int:
        """Return the status of the handshake, or 0 if the connection has ended."""
        self._frames = ClientProtocol(parse_uri(url), max_size=None)
        request = self._frames.connect()
        request.headers["authorization"] = f"Bearer {token}"
        self._frames.send_request(request)
        self._flush()
        self._loop.call_later(_HEARTBEAT_S, self._beat)
        return await asyncio.shield(self._status)

    def send(self, message: dict[str, object]) -> asyncio.Future[Any]:
        """Send a request. The caller may give the result None, to ignore the response."""
        number, response = next(self._numbers), self._loop.create_future()
        if self.is_open:
            self._waiting[number] = response
            response.add_done_callback(lambda _: self._waiting.pop(number))
            self._frames.send_text(_encode({**message, "request": number}).encode())
            self._flush()
        else:
            response.set_result(None)
        return response

    def close(self) -> None:
        """Say goodbye, so that the node does not take the program for dead."""
        if self.is_open:
            self._frames.send_close()
            self._flush()
        self.transport.close()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = cast("asyncio.Transport", transport)

    def data_received(self, data: bytes) -> None:
        self.heard_s = time.monotonic()
        self._frames.receive_data(data)
        for event in self._frames.events_received():
            if not isinstance(event, Frame):
                self._status.set_result(getattr(event, "status_code", 0))
            elif event.opcode is Opcode.TEXT:
                self._on_message(json.loads(bytes(event.data)))
            elif event.opcode is Opcode.CLOSE:
                self.transport.close()

    def _on_message(self, message: Any) -> None:
        if (response := self._waiting.get(message["request"])) is None or response.done():
            return
        if message["status"] != _PARTIAL:
            response.set_result(message)
        elif self.on_push is not None:
            self.pushed_s = self.pushed_s or self.heard_s
            self.on_push(message["body"]["services"])

    def connection_lost(self, exc: Exception | None) -> None:
        self.on_push = self.confirm = None
        if not self._status.done():
            self._status.set_result(0)
        for response in self._waiting.values():
            if not response.done():
                response.set_result(None)

    def _beat(self) -> None:
        if time.monotonic() - self.heard_s >= _SILENCE_S_MAX:
            self.transport.abort()
        elif not self.transport.is_closing():
            if self.is_open:
                self._send_heartbeat()
            self._loop.call_later(_HEARTBEAT_S, self._beat)

    def _send_heartbeat(self) -> None:
        if time.monotonic() - self.heard_s > _HEARD_LATELY_S:
            self._frames.send_ping(b"")
        elif self.pushed_s is None:
            self._frames.send_pong(b"")
        self._flush()
        if self.pushed_s is not None and self.confirm is not None:
            self.confirm()

    def _flush(self) -> None:
        if not self.transport.is_closing() and (output := self._frames.data_to_send()):
            self.transport.write(b"".join(output))
