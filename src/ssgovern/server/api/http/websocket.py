"""The server's side of a WebSocket on the HTTP port. `websockets` does the framing.

It replaces the connection's HTTP protocol, so an open WebSocket has no task and no request.

Invariant: a client that does not read makes the node keep only the responses that are under way.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable, Mapping
from typing import NamedTuple, Protocol

from websockets import protocol
from websockets.frames import DATA_OPCODES, CloseCode, Frame, Opcode
from websockets.utils import accept_key

from ssgovern import limits
from ssgovern.errors import SsGovernError
from ssgovern.server.api.http.problems import STATUSES
from ssgovern.server.api.parking import Parking

MESSAGE_BYTES_MAX = 2 * limits.HTTP_BODY_BYTES_MAX
_REASON_BYTES_MAX = 123
_HEARTBEAT_BYTES = 6
"""The size of a client's frame without a payload. Its last four bytes are a random mask."""
_PING_HEAD, _PONG_HEAD = (
    Frame(opcode, b"").serialize(mask=True)[:2] for opcode in (Opcode.PING, Opcode.PONG)
)
_PONG = Frame(Opcode.PONG, b"").serialize(mask=False)
_OPEN = protocol.State.OPEN

_logger = logging.getLogger("ssgovern.http.websocket")
# The library's debug lines hold every message, and so secrets.
_logger.setLevel(logging.WARNING)


class WebSocketHandler(Protocol):
    """Handles the events of one WebSocket. No method may raise."""

    heard_ms: float
    """The WebSocket sets this to the loop's time whenever anything arrives."""

    def on_message(self, message: bytes) -> None:
        """Handle a whole message."""

    def on_writable(self) -> None:
        """Handle the end of a congestion."""

    def on_closed(self, *, is_lost: bool) -> None:
        """Handle the connection's end. It is lost if neither side had closed the WebSocket."""


class WebSockets:
    """What the WebSockets of one port share."""

    def __init__(self, on_closed: Callable[[WebSocket], None], *, may_park: bool) -> None:
        self.on_closed = on_closed
        self.may_park = may_park
        self.parking = Parking(limits.STREAM_HEARTBEAT_MS, has_native_frames=False)
        self.reads = 0
        self.now_s = asyncio.get_running_loop().time


class WebSocket(asyncio.Protocol):
    """An accepted WebSocket."""

    __slots__ = (
        "_fragments",
        "_frames",
        "_handler",
        "_idle_reads",
        "_port",
        "_unparsed_bytes",
        "is_congested",
        "may_park",
        "on_lost",
        "parked_after_reads",
        "transport",
    )

    def __init__(
        self, port: WebSockets, transport: asyncio.Transport, key: str, *, is_congested: bool
    ) -> None:
        """Take a transport over, and complete the handshake. `key` is Sec-WebSocket-Key."""
        self.transport: asyncio.Transport = transport
        self.is_congested = is_congested
        """Whether the client is behind with reading."""
        self.may_park = port.may_park
        self.parked_after_reads = limits.PARKED_AFTER_READS
        self.on_lost: Callable[[WebSocket], object] | None = None
        self._port = port
        self._frames = protocol.Protocol(
            protocol.Side.SERVER, max_size=MESSAGE_BYTES_MAX, logger=_logger
        )
        self._fragments = bytearray()
        self._handler: WebSocketHandler | None = None
        self._idle_reads = self._unparsed_bytes = 0
        transport.set_protocol(self)
        transport.write(
            b"HTTP/1.1 101 Switching Protocols\r\nupgrade: websocket\r\nconnection: Upgrade\r\n"
            b"sec-websocket-accept: %b\r\n\r\n" % accept_key(key).encode()
        )

    def start(self, handler: WebSocketHandler) -> None:
        """Pass all events to a handler. Call this before the loop's next turn."""
        self._handler = handler

    @property
    def is_open(self) -> bool:
        """Whether neither side has closed it."""
        return self._frames.state is _OPEN and not self.transport.is_closing()

    # --- receiving -------------------------------------------------------------------------

    def data_received(self, data: bytes) -> None:
        self._idle_reads += 1
        self.handle(data)
        if self._idle_reads >= self.parked_after_reads and self.may_park:
            self._idle_reads = 0
            self._port.parking.maybe_park(self)

    def handle(self, data: bytes) -> None:
        """Handle bytes that the client sent."""
        if (handler := self._handler) is None:
            return
        port = self._port
        port.reads += 1
        handler.heard_ms = port.now_s() * 1000.0
        if len(data) == _HEARTBEAT_BYTES and not self._unparsed_bytes:
            # Parsing the usual heartbeat would double a node's cost at rest.
            if (head := data[:2]) == _PONG_HEAD:
                return
            if head == _PING_HEAD:
                if not self.is_congested and self.is_open:
                    self.transport.write(_PONG)
                return
        self._parse(data, handler)

    def expect_requests(self) -> None:
        """Read at once for a while, because the client waits for its responses."""
        self._idle_reads = 0
        self._port.parking.unpark(self)

    def _parse(self, received: bytes, handler: WebSocketHandler) -> None:
        self._unparsed_bytes += len(received)
        self._frames.receive_data(received)
        frames = self._frames.events_received()
        if self.is_congested:
            # These are pongs, and the client is still reading a response.
            self._frames.data_to_send()
        for frame in frames:
            assert isinstance(frame, Frame), "the library has no part in the handshake"
            self._unparsed_bytes -= _size_of(frame)
            if frame.opcode in DATA_OPCODES and not self.transport.is_closing():
                self._fragments += frame.data
                if frame.fin:
                    message = bytes(self._fragments)
                    self._fragments.clear()
                    handler.on_message(message)
        self._flush()

    # --- sending ---------------------------------------------------------------------------

    def send(self, text: bytes) -> None:
        """Send a message in UTF-8, unless the WebSocket is closed."""
        if self.is_open:
            self._frames.send_text(text)
            self._flush()

    def pause_writing(self) -> None:
        self.is_congested = True

    def resume_writing(self) -> None:
        self.is_congested = False
        if self._handler is not None:
            self._handler.on_writable()

    def _flush(self) -> None:
        if self.transport.is_closing():
            return
        if output := b"".join(self._frames.data_to_send()):
            self.transport.write(output)
        if self._frames.state is _OPEN:
            return
        self._port.parking.unpark(self)
        # A dead client would never read the rest.
        if self.transport.get_write_buffer_size():
            self.transport.abort()
        else:
            self.transport.close()

    # --- closing ---------------------------------------------------------------------------

    def close(self, error: SsGovernError | None = None) -> None:
        """Say goodbye, and close the connection without waiting for the client's goodbye."""
        if self.is_open:
            reason = "" if error is None else error.message
            reason = reason.encode()[:_REASON_BYTES_MAX].decode(errors="ignore")
            is_clients_fault = error is not None and STATUSES[error.code] < 500
            code = CloseCode.POLICY_VIOLATION if is_clients_fault else CloseCode.GOING_AWAY
            self._frames.send_close(code, reason)
            self._flush()

    def connection_lost(self, exc: Exception | None) -> None:
        self._port.parking.unpark(self)
        self._port.on_closed(self)
        is_lost = self._frames.state is _OPEN
        # The handler and the parser's generator are parts of reference cycles.
        handler, self._handler = self._handler, None
        self._frames.parser.close()
        if self.on_lost is not None:
            self.on_lost(self)
        if handler is not None:
            handler.on_closed(is_lost=is_lost)


def _size_of(frame: Frame) -> int:
    """Return the least bytes that a client needs for a frame (RFC 6455, 5.2)."""
    size = len(frame.data)
    return _HEARTBEAT_BYTES + size + (0 if size < 126 else 2 if size < 1 << 16 else 8)


class Session(NamedTuple):
    """A WebSocket, and what its handler may do in the name of the caller that has opened it."""

    socket: WebSocket
    check: Callable[[], None]
    """Raises if the caller is no longer authenticated or authorised."""
    request: Callable[[str, str, Mapping[str, str], bytes], Awaitable[tuple[int, bytes]]]
    """Takes a method, a path below the namespace, headers and JSON. Returns a status and JSON."""
    audit: Callable[[], None]
    """Writes the audit entries of the handler's own operations so far."""
