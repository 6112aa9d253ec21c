"""The server's side of a WebSocket on a connection of the HTTP port. `websockets` does the framing.

Invariant: a client that does not read makes the node keep only the responses that are under way.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable, Mapping
from typing import NamedTuple

from uvicorn.protocols.http.flow_control import FlowControl
from websockets.frames import DATA_OPCODES, CloseCode, Frame
from websockets.protocol import Protocol, Side, State
from websockets.utils import accept_key

from ssgovern import limits
from ssgovern.errors import SsGovernError
from ssgovern.server.api.http.problems import STATUSES

MESSAGE_BYTES_MAX = 2 * limits.HTTP_BODY_BYTES_MAX
_REASON_BYTES_MAX = 123

_logger = logging.getLogger("ssgovern.http.websocket")
# The library's debug lines hold every message, and so secrets.
_logger.setLevel(logging.WARNING)


class WebSocket:
    """An accepted WebSocket. Its connection passes on what it receives, and that it has ended."""

    def __init__(self, transport: asyncio.Transport, flow: FlowControl, key: str) -> None:
        """`key` is the client's header Sec-WebSocket-Key."""
        self.is_lost = False
        """Whether the connection has ended although neither side had closed the WebSocket."""
        self._transport, self._flow, self._key = transport, flow, key
        self._frames = Protocol(Side.SERVER, max_size=MESSAGE_BYTES_MAX, logger=_logger)
        self._fragments: list[bytes] = []
        self._on_heard: Callable[[], None] | None = None
        self._on_message: Callable[[bytes], None] | None = None

    def start(self, on_heard: Callable[[], None], on_message: Callable[[bytes], None]) -> None:
        """Complete the handshake. `on_heard` is called for all that arrives, such as a ping."""
        self._on_heard, self._on_message = on_heard, on_message
        if self._is_open:
            self._transport.write(
                b"HTTP/1.1 101 Switching Protocols\r\nupgrade: websocket\r\nconnection: Upgrade\r\n"
                b"sec-websocket-accept: %b\r\n\r\n" % accept_key(self._key).encode()
            )

    def on_data(self, received: bytes) -> None:
        """Handle bytes from the connection."""
        if self._on_heard is None:
            return
        self._on_heard()
        self._frames.receive_data(received)
        frames = self._frames.events_received()
        if self._flow.write_paused:
            # These are pongs, and the client is still reading a response.
            self._frames.data_to_send()
        for frame in frames:
            if isinstance(frame, Frame) and frame.opcode in DATA_OPCODES:
                self._on_fragment(frame)
        self._flush()

    def on_connection_lost(self) -> None:
        """Handle the end of the connection."""
        self.is_lost = self._frames.state is State.OPEN
        # The callbacks and the parser's generator are parts of reference cycles.
        self._on_heard = self._on_message = None
        self._frames.parser.close()

    def send(self, text: bytes) -> None:
        """Send a message in UTF-8, unless the WebSocket is closed."""
        if self._is_open:
            self._frames.send_text(text)
            self._flush()

    async def drained(self) -> None:
        """Wait while the client is behind with reading."""
        if self._flow.write_paused:
            await self._flow.drain()

    def close(self, error: SsGovernError | None = None) -> None:
        """Say goodbye, and close the connection without waiting for the client's goodbye."""
        self._on_message = None
        if self._is_open:
            reason = "" if error is None else error.message
            reason = reason.encode()[:_REASON_BYTES_MAX].decode(errors="ignore")
            is_clients_fault = error is not None and STATUSES[error.code] < 500
            code = CloseCode.POLICY_VIOLATION if is_clients_fault else CloseCode.GOING_AWAY
            self._frames.send_close(code, reason)
            self._flush()

    def _on_fragment(self, frame: Frame) -> None:
        self._fragments.append(bytes(frame.data))
        if frame.fin:
            message, self._fragments = b"".join(self._fragments), []
            if self._on_message is not None:
                self._on_message(message)

    @property
    def _is_open(self) -> bool:
        return self._frames.state is State.OPEN and not self._transport.is_closing()

    def _flush(self) -> None:
        if self._transport.is_closing():
            return
        if output := b"".join(self._frames.data_to_send()):
            self._transport.write(output)
        if self._frames.state is State.OPEN:
            return
        # A dead client would never read the rest.
        if self._transport.get_write_buffer_size():
            self._transport.abort()
        else:
            self._transport.close()


class Session(NamedTuple):
    """A WebSocket, and what its handler may do in the name of the caller that has opened it."""

    socket: WebSocket
    check: Callable[[], None]
    """Raises if the caller is no longer authenticated or authorised."""
    request: Callable[[str, str, Mapping[str, str], bytes], Awaitable[tuple[int, bytes]]]
    """Takes a method, a path below the namespace, headers and JSON. Returns a status and JSON."""
