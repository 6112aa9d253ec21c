"""The server side of one gRPC connection: HTTP/2 frames (RFC 9113) and gRPC's message framing.

Pure: bytes go in, messages come out, and output collects until the driver takes it. This module
also serves OTLP. It exists because grpcio's server has two drawbacks: its overhead per call
exceeds the cost of a whole registration, and it cannot close a single connection, which is how a
Nacos session ends. The library h2 4.4, even without its checks of headers, needs 170 µs of CPU time
for a unary call of 300 bytes, where this module needs 40 µs in pure Python.

Invariants: sizes are checked before anything is stored; output respects the client's flow control
windows; a call counts against `limits.GRPC_CALLS_MAX` until the server ends it, even if the client
has reset it.
"""

from __future__ import annotations

import struct
from collections import deque
from collections.abc import Callable, Mapping
from enum import IntEnum
from urllib.parse import quote

from ssgovern import limits
from ssgovern.compiled import twin
from ssgovern.errors import RemoteProtocolError
from ssgovern.transport.hpack import HeaderDecoder, literal

PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"

DATA, HEADERS, _PRIORITY, _RESET, SETTINGS, _PROMISE, _PING, _GOAWAY, WINDOW, _MORE = range(10)
END_STREAM = _ACK = 0x01
END_HEADERS, _PADDED, _HAS_PRIORITY = 0x04, 0x08, 0x20
_MAX_STREAMS, _INITIAL_WINDOW, _MAX_HEADER_LIST = 3, 4, 6
_PROTOCOL_ERROR, _REFUSED_STREAM = 1, 7

_HEAD = struct.Struct(">IBI")
"""A frame header: the length and the type in one 32-bit word, the flags, and the stream id."""
_PREFIX = struct.Struct(">BI")
"""The prefix of a gRPC message: a flag that says whether it is compressed, and its length."""
_FRAME_BYTES_MAX = 16_384
_DEFAULT_WINDOW = 65_535
_WINDOW_MAX = (1 << 31) - 1
_OUR_WINDOW = 1 << 20
_REASON_CHARS_MAX = 500
_FIXED_SIZES = {_RESET: 4, _PING: 8, WINDOW: 4}
_CONTENT_TYPE, _PATH, _USER_AGENT = b"content-type", b":path", b"user-agent"

# The encoded headers that start a response. The first byte tells the client that our table for
# header compression (HPACK) has size 0. We do not use that table, and size 0 satisfies any limit
# that the client sets.
_RESPONSE_HEADERS = b"\x20\x88" + literal(b"content-type", b"application/grpc")
_NOT_GRPC = b"\x20" + literal(b":status", b"415")


class CallStatus(IntEnum):
    """The gRPC status codes in use."""

    OK = 0
    INVALID_ARGUMENT = 3
    NOT_FOUND = 5
    PERMISSION_DENIED = 7
    RESOURCE_EXHAUSTED = 8
    UNIMPLEMENTED = 12
    INTERNAL = 13
    UNAVAILABLE = 14
    UNAUTHENTICATED = 16


_TRAILERS = {status: literal(b"grpc-status", b"%d" % status) for status in CallStatus}


def frame(kind: int, flags: int, stream: int, payload: bytes | memoryview) -> bytes:
    """Encode a frame."""
    return _HEAD.pack(len(payload) << 8 | kind, flags, stream) + payload


def framed(message: bytes) -> bytes:
    """Prefix a gRPC message with its length."""
    return _PREFIX.pack(0, len(message)) + message


class GrpcCall:
    """One HTTP/2 stream."""

    __slots__ = (
        *("has_headers", "has_input", "id", "input", "is_reset"),
        *("output", "path", "status", "unreturned", "credit", "is_compressed", "reason"),
    )

    def __init__(self, id_: int, path: bytes) -> None:
        self.id = id_
        self.path = path
        self.credit = 0
        """How many bytes this call may still send, minus the initial window size.

        The initial size is left out because the client may change it with a SETTINGS frame.
        """
        self.input = bytearray()
        self.unreturned = 0
        """Received bytes not yet credited back to the client with a WINDOW_UPDATE."""
        self.output: deque[bytes | memoryview] | None = None
        """Outgoing messages that wait until the client's flow control window has room."""
        self.status: CallStatus | None = None
        """Set once the server has ended the call."""
        self.has_input = True
        self.has_headers = False
        self.is_reset = False
        self.is_compressed = False
        """Whether its latest message is compressed."""
        self.reason = ""


CallInput = tuple[GrpcCall, bytes | None]
"""A call and one of its messages; None if the client has ended or reset the call."""


class Http2Server:
    """The server side of one HTTP/2 connection.

    The driver must call `end` for every gRPC call from which it has received an input.

    A driver that passes `on_call` receives each new call with its headers. It must then end every
    call, limit the size of each call's `input`, and decompress messages. Any other driver passes
    `message_bytes_max`, or a `refusal` with which every call ends at once.
    """

    __slots__ = (
        *("_block", "_blocked", "_calls", "_decoder", "_initial_window", "_input", "_is_leaving"),
        *("_last_id", "_message_bytes_max", "_on_call", "_output", "_refusal", "_unreturned"),
        *("_window", "buffered_bytes", "has_other_requests", "has_preface", "user_agent"),
    )

    def __init__(
        self,
        on_call: Callable[[GrpcCall, Mapping[bytes, bytes]], None] | None = None,
        *,
        message_bytes_max: int = 0,
        refusal: str = "",
    ) -> None:
        self._on_call, self._message_bytes_max, self._refusal = on_call, message_bytes_max, refusal
        self.buffered_bytes = 0
        """The total size of incomplete incoming messages and of output held by flow control."""
        self.user_agent = b""
        """The header of the newest call."""
        self.has_other_requests = False
        """Whether a request was refused because it is no gRPC call."""
        self._input = b""
        self.has_preface = self._is_leaving = False
        self._decoder = HeaderDecoder()
        self._block: tuple[int, int, bytes] | None = None
        """A header block that is waiting for a CONTINUATION frame: (stream, flags, bytes so far).
        """
        self._calls: dict[int, GrpcCall] = {}
        self._blocked: dict[GrpcCall, None] = {}
        self._last_id = 0
        self._window = self._initial_window = _DEFAULT_WINDOW
        self._unreturned = 0
        settings = {
            _MAX_STREAMS: limits.GRPC_CALLS_MAX,
            _INITIAL_WINDOW: _OUR_WINDOW,
            _MAX_HEADER_LIST: limits.GRPC_HEADER_BYTES_MAX,
        }
        self._output = [
            frame(
                SETTINGS, 0, 0, b"".join(struct.pack(">HI", *entry) for entry in settings.items())
            ),
            frame(WINDOW, 0, 0, (_OUR_WINDOW - _DEFAULT_WINDOW).to_bytes(4)),
        ]

    def take_output(self) -> bytes:
        """Return the bytes to send."""
        output = b"".join(self._output)
        self._output.clear()
        return output

    # --- receiving -------------------------------------------------------------------------

    @twin(GrpcCall, HeaderDecoder, CONTENT_TYPE=_CONTENT_TYPE, PATH=_PATH, USER_AGENT=_USER_AGENT)
    def receive(self, received: bytes) -> list[CallInput]:
        """Consume bytes. Raises RemoteProtocolError, after which the connection is unusable."""
        pending, at = self._input + received, 0
        if not self.has_preface:
            if not PREFACE.startswith(pending[: len(PREFACE)]):
                raise RemoteProtocolError("not HTTP/2: this port speaks only gRPC")
            self.has_preface = len(pending) >= len(PREFACE)
            at = len(PREFACE) if self.has_preface else 0
        inputs: list[CallInput] = []
        while self.has_preface and len(pending) - at >= _HEAD.size:
            first, flags, stream = _HEAD.unpack_from(pending, at)
            if first >> 8 > _FRAME_BYTES_MAX:
                raise RemoteProtocolError("frame too large")
            end = at + _HEAD.size + (first >> 8)
            if end > len(pending):
                break
            payload = pending[at + _HEAD.size : end]
            self._on_frame(first & 0xFF, flags, stream & _WINDOW_MAX, payload, inputs)
            at = end
        self._input = pending[at:]
        # Send the output that waited for flow control. Do this once per read, not after each frame,
        # so that a flood of tiny window updates stays cheap.
        self._drain_blocked()
        return inputs

    def _on_frame(
        self, kind: int, flags: int, stream: int, payload: bytes, inputs: list[CallInput]
    ) -> None:
        if self._block is not None or kind == _MORE:
            if self._block is None or (kind, stream) != (_MORE, self._block[0]):
                raise RemoteProtocolError("header block interrupted")
            (_, first_flags, start), self._block = self._block, None
            self._on_headers(first_flags | flags & END_HEADERS, stream, start + payload, inputs)
        elif kind == DATA:
            self._on_data(flags, stream, payload, inputs)
        elif kind == HEADERS:
            block = _unpadded(flags, payload)[5 if flags & _HAS_PRIORITY else 0 :]
            self._on_headers(flags, stream, block, inputs)
        elif kind == _PROMISE or len(payload) != _FIXED_SIZES.get(kind, len(payload)):
            raise RemoteProtocolError(f"invalid frame of type {kind}")
        elif kind == WINDOW:
            self._on_window(stream, int.from_bytes(payload) & _WINDOW_MAX)
        elif kind == _RESET:
            self._on_reset(stream, inputs)
        elif kind == SETTINGS and not flags & _ACK:
            self._on_settings(payload)
        elif kind == _PING and not flags & _ACK:
            self._output.append(frame(_PING, _ACK, 0, payload))

    def _on_headers(self, flags: int, stream: int, block: bytes, inputs: list[CallInput]) -> None:
        if len(block) > limits.GRPC_HEADER_BYTES_MAX:
            raise RemoteProtocolError(f"headers exceed {limits.GRPC_HEADER_BYTES_MAX} bytes")
        if not flags & END_HEADERS:
            self._block = stream, flags, block
            return
        headers = self._decoder.decode(block)
        if not stream & 1:
            raise RemoteProtocolError("a client's streams have odd numbers")
        if stream > self._last_id:
            self._last_id = stream
            # After GOAWAY the client may repeat this call elsewhere (RFC 9113, 6.8).
            if self._is_leaving or len(self._calls) >= limits.GRPC_CALLS_MAX:
                self._output.append(frame(_RESET, 0, stream, _REFUSED_STREAM.to_bytes(4)))
                return
            if not headers.get(_CONTENT_TYPE, b"").startswith(b"application/grpc"):
                # A gRPC error has the status 200, which any other client takes for success.
                self._output.append(frame(HEADERS, END_HEADERS | END_STREAM, stream, _NOT_GRPC))
                if not flags & END_STREAM:
                    self._output.append(frame(_RESET, 0, stream, bytes(4)))
                self.has_other_requests = True
                return
            self._calls[stream] = GrpcCall(stream, headers.get(_PATH, b""))
            self.user_agent = headers.get(_USER_AGENT, b"")
            if self._refusal:
                self.end(self._calls[stream], CallStatus.UNIMPLEMENTED, self._refusal)
            elif self._on_call is not None:
                self._on_call(self._calls[stream], headers)
        if flags & END_STREAM and (call := self._calls.get(stream)) is not None:
            self._end_input(call, inputs)

    def _on_data(self, flags: int, stream: int, payload: bytes, inputs: list[CallInput]) -> None:
        self._unreturned = self._returned(0, self._unreturned + len(payload))
        call = self._calls.get(stream)
        if call is None or not call.has_input:
            return
        piece = _unpadded(flags, payload)
        call.input += piece
        self.buffered_bytes += len(piece)
        while len(call.input) >= _PREFIX.size:
            is_compressed, size = _PREFIX.unpack_from(call.input)
            call.is_compressed = bool(is_compressed)
            if self._on_call is None and (is_compressed or size > self._message_bytes_max):
                status = CallStatus["UNIMPLEMENTED" if is_compressed else "RESOURCE_EXHAUSTED"]
                why = f"a message is compressed or longer than {self._message_bytes_max} bytes"
                self.end(call, status, why)
                self._end_input(call, inputs)
                return
            end = _PREFIX.size + size
            if len(call.input) < end:
                break
            inputs.append((call, bytes(call.input[_PREFIX.size : end])))
            del call.input[:end]
            self.buffered_bytes -= end
        if flags & END_STREAM:
            self._end_input(call, inputs)
        else:
            call.unreturned = self._returned(stream, call.unreturned + len(payload))

    def _returned(self, stream: int, unreturned: int) -> int:
        """Refill the client's send window once half of it is used.

        Return the number of received bytes that have not been credited back to the client yet.
        """
        if unreturned < _OUR_WINDOW // 2:
            return unreturned
        self._output.append(frame(WINDOW, 0, stream, unreturned.to_bytes(4)))
        return 0

    def ignore_input(self, call: GrpcCall) -> None:
        """Discard whatever else the client sends in a call."""
        self._end_input(call, [])

    def _end_input(self, call: GrpcCall, inputs: list[CallInput]) -> None:
        if call.has_input:
            call.has_input = False
            self._drop_input(call)
            inputs.append((call, None))

    def _drop_input(self, call: GrpcCall) -> None:
        self.buffered_bytes -= len(call.input)
        call.input.clear()

    def _on_reset(self, stream: int, inputs: list[CallInput]) -> None:
        call = self._calls.get(stream)
        if call is not None:
            call.is_reset = True
            self._end_input(call, inputs)
            self.buffered_bytes -= sum(map(len, call.output or ()))
            call.output = None
            self._drain(call)

    def _on_settings(self, payload: bytes) -> None:
        if len(payload) % 6:
            raise RemoteProtocolError("invalid settings")
        window = dict(struct.iter_unpack(">HI", payload)).get(_INITIAL_WINDOW, self._initial_window)
        if window > _WINDOW_MAX:
            raise RemoteProtocolError("window too large")
        self._initial_window = window
        self._output.append(frame(SETTINGS, _ACK, 0, b""))

    def _on_window(self, stream: int, increment: int) -> None:
        if not stream:
            self._window = min(self._window + increment, _WINDOW_MAX)
        elif (call := self._calls.get(stream)) is not None:
            call.credit += increment

    def _room_for(self, call: GrpcCall) -> int:
        return min(self._window, self._initial_window + call.credit, _FRAME_BYTES_MAX)

    # --- sending ---------------------------------------------------------------------------

    @twin(GrpcCall, RESPONSE_HEADERS=_RESPONSE_HEADERS)
    def send(self, call: GrpcCall, message: bytes) -> None:
        """Send a `framed` message, unless the call is over."""
        if call.is_reset or call.status is not None:
            return
        if not call.has_headers:
            call.has_headers = True
            self._output.append(frame(HEADERS, END_HEADERS, call.id, _RESPONSE_HEADERS))
        size = len(message)
        if not call.output and size <= self._room_for(call):
            self._window -= size
            call.credit -= size
            self._output.append(frame(DATA, 0, call.id, message))
            return
        call.output = call.output or deque()
        call.output.append(message)
        self.buffered_bytes += size
        self._drain(call)

    @twin(GrpcCall, TRAILERS=_TRAILERS)
    def end(self, call: GrpcCall, status: CallStatus, reason: str = "") -> None:
        """End a call once its queued messages are sent. Only the first status counts."""
        if call.status is None:
            call.status, call.reason = status, reason
            self._drain(call)

    def go_away(self, fault: str = "") -> None:
        """Announce that the connection closes, and refuse further calls."""
        if not self._is_leaving:
            self._is_leaving = True
            head = struct.pack(">II", self._last_id, _PROTOCOL_ERROR if fault else 0)
            self._output.append(frame(_GOAWAY, 0, 0, head + fault.encode()))

    def _drain_blocked(self) -> None:
        for call in tuple(self._blocked):
            self._drain(call)

    def _drain(self, call: GrpcCall) -> None:
        while call.output:
            room = self._room_for(call)
            if room <= 0:
                self._blocked[call] = None
                return
            rest = memoryview(call.output.popleft())
            if len(rest) > room:
                call.output.appendleft(rest[room:])
            piece = rest[:room]
            self._window -= len(piece)
            call.credit -= len(piece)
            self.buffered_bytes -= len(piece)
            self._output.append(frame(DATA, 0, call.id, piece))
        self._blocked.pop(call, None)
        if call.status is None or self._calls.pop(call.id, None) is None or call.is_reset:
            return
        block = (b"" if call.has_headers else _RESPONSE_HEADERS) + _TRAILERS[call.status]
        if call.reason:
            block += literal(b"grpc-message", quote(call.reason[:_REASON_CHARS_MAX], " ").encode())
        self._output.append(frame(HEADERS, END_HEADERS | END_STREAM, call.id, block))
        if call.has_input:
            self._drop_input(call)
            self._output.append(frame(_RESET, 0, call.id, bytes(4)))


def _unpadded(flags: int, payload: bytes) -> bytes:
    if not flags & _PADDED:
        return payload
    if not payload or payload[0] >= len(payload):
        raise RemoteProtocolError("invalid padding")
    return payload[1 : len(payload) - payload[0]]
