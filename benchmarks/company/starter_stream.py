"""A modelled starter's WebSocket to a node: the starter's class `NodeStream`."""

import asyncio
import json
import time
from itertools import count
from typing import Any, cast

from websockets.client import ClientProtocol
from websockets.frames import Frame, Opcode
from websockets.protocol import State
from websockets.uri import parse_uri

_HEARTBEAT_S, _SILENCE_S_MAX = 1.0, 4.0
_encode = json.JSONEncoder(separators=(",", ":")).encode


class NodeStream(asyncio.Protocol):
    """One connection. A request's result is its response, or None if none will come."""

    def __init__(self) -> None:
        self.transport: asyncio.Transport
        self.heard_s = time.monotonic()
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
                message = json.loads(bytes(event.data))
                if (response := self._waiting.get(message["request"])) and not response.done():
                    response.set_result(message)
            elif event.opcode is Opcode.CLOSE:
                self.transport.close()

    def connection_lost(self, exc: Exception | None) -> None:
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
                self._frames.send_ping(b"")
                self._flush()
            self._loop.call_later(_HEARTBEAT_S, self._beat)

    def _flush(self) -> None:
        if not self.transport.is_closing():
            self.transport.write(b"".join(self._frames.data_to_send()))
