"""A connection of Nacos's gRPC protocol that behaves like the Java client's, at little cost.

Messages are searched, not parsed, and response headers are never decoded. The receive window is
2 GiB and is never refilled. The send window is ignored, because requests are small and few.
"""

import asyncio
import itertools
import re
import struct
from collections.abc import Callable
from typing import cast

from benchmarks.harness.contender import Address
from benchmarks.harness.load import LoadError
from benchmarks.peers.http2 import DATA, HEADERS, PING, RST_STREAM, SETTINGS, WINDOW_UPDATE, frame
from ssgovern.protocols.nacos.settings import GRPC_PORT_OFFSET
from ssgovern.transport.http2 import END_HEADERS, END_STREAM, PREFACE, framed
from ssgovern.wire.handmade import varint

JAVA_WAITS_S = 3.0
"""The Java client's timeout for a call, and for the first answer on a new connection."""
_CHECK_S = _SETUP_S = 5.0
_BLIND_S = 0.1
"""The Java client's pause after its setup, at a server that does not acknowledge setups."""
_DEAD_S = _CHECK_S + 4 * JAVA_WAITS_S
"""The Java client reconnects after four health checks without a response."""
_HEAD = struct.Struct(">IBI")
_ACK, _INITIAL_WINDOW, _WINDOW = 1, 4, 2**31 - 1
_PUSH_STREAM = 3
_PUSHED = re.compile(rb'([A-Za-z]+)Request.*?"requestId":"(\d+)"', re.DOTALL)
_SETUP = (
    b'{"headers":{},"clientVersion":"%b","tenant":"","abilityTable":{},'
    b'"labels":{"source":"sdk","module":"%b","AppName":"%b"},"module":"internal"}'
)


def _field(number: int, value: bytes) -> bytes:
    return b"%c%b%b" % (number << 3 | 2, varint(len(value)), value)


def _message(type_: bytes, body: bytes, headers: bytes = b"") -> bytes:
    metadata = _field(3, type_) + _field(8, b"127.0.0.1") + headers
    return framed(_field(2, metadata) + _field(3, _field(2, body)))


def _header(kind: int, name: bytes, value: bytes) -> bytes:
    return b"%c%c%b%c%b" % (kind, len(name), name, len(value), value)


# As in any gRPC client, the first call enters its headers into the server's table (RFC 7541), and
# later calls refer to them.
_TABLE = {
    b":path": b"/Request/request",
    b":authority": b"nacos",
    b"content-type": b"application/grpc",
    b"te": b"trailers",
    b"user-agent": b"grpc-java-netty/1.64.2",
    b"grpc-accept-encoding": b"gzip",
}
_POST_HTTP = b"\x83\x86"
_REFERENCES = bytes(0x80 | 61 + number for number in range(len(_TABLE), 0, -1))
_FIRST_CALL = _POST_HTTP + b"".join(_header(0x40, *entry) for entry in _TABLE.items())
_LATER_CALL = _POST_HTTP + _REFERENCES
_PUSHES = _POST_HTTP + _header(0, b":path", b"/BiRequestStream/requestBiStream") + _REFERENCES[1:]

OnPush = Callable[[bytes, bytes], None]
"""Receives the type of a push, without `Request`, and the whole message."""


class NacosConnection(asyncio.Protocol):
    """One connection. It acknowledges pushes, and checks the server's health when it is idle."""

    version = b"Nacos-Java-Client:v2.5.1"

    def __init__(self, on_push: OnPush, token: bytes = b"", namespace: bytes = b"") -> None:
        self._loop = asyncio.get_running_loop()
        self.lost = asyncio.Event()
        self.must_move = asyncio.Event()
        """Set when the connection is lost, or the server has asked the client to reconnect."""
        self._headers = _field(7, _field(1, b"accessToken") + _field(2, token)) if token else b""
        self._namespace = namespace
        self._on_push = on_push
        self._is_set_up = asyncio.Event()
        self._transport: asyncio.Transport | None = None
        self._streams = itertools.chain((1,), itertools.count(_PUSH_STREAM + 2, 2))
        self._calls: dict[int, tuple[asyncio.Future[bytes], bytearray]] = {}
        self._input = self._pushed = b""
        self._active_s = 0.0
        self._negotiates = True

    @classmethod
    async def open(
        cls, address: Address, module: bytes, on_push: OnPush = lambda _type, _message: None
    ) -> NacosConnection:
        """Connect to a server, given its HTTP address. Raises OSError and LoadError."""
        loop, (host, port) = asyncio.get_running_loop(), address
        _, self = await loop.create_connection(lambda: cls(on_push), host, port + GRPC_PORT_OFFSET)
        await self.check()
        await self.set_up(module)
        return self

    async def check(self) -> None:
        """Send the first request. A failure closes the connection."""
        try:
            response = await self.call(b"ServerCheckRequest", b'"module":"internal"')
        except BaseException:
            self.close()
            raise
        self._negotiates = b'"supportAbilityNegotiation":true' in response

    async def set_up(self, module: bytes, app: bytes = b"bench") -> None:
        """Open the stream of pushes. A failure closes the connection."""
        setup = _message(b"ConnectionSetupRequest", _SETUP % (self.version, module, app))
        head = frame(HEADERS, END_HEADERS, _PUSH_STREAM, _PUSHES)
        self._write(head + frame(DATA, 0, _PUSH_STREAM, setup))
        try:
            async with asyncio.timeout(_SETUP_S):
                await (self._is_set_up.wait() if self._negotiates else asyncio.sleep(_BLIND_S))
        except BaseException:
            self.close()
            raise
        self._loop.call_later(_CHECK_S, self._check_health)

    async def call(self, type_: bytes, members: bytes) -> bytes:
        """Return the response to a request with these JSON members. Raises LoadError."""
        response = await self._send(type_, members)
        if b'"resultCode":200' not in response:
            raise LoadError(f"{type_.decode()} failed: {response[:300] or 'no response'!r}")
        return response

    def close(self) -> None:
        if self._transport is not None:
            self._transport.close()

    def on_pushes_ended(self) -> None:
        """Handle the end of the stream of pushes."""
        self.close()

    def _send(self, type_: bytes, members: bytes) -> asyncio.Future[bytes]:
        stream = next(self._streams)
        answer: asyncio.Future[bytes] = self._loop.create_future()
        self._calls[stream] = answer, bytearray()
        message = _message(
            type_, b'{"headers":{},"requestId":"%d",%b}' % (stream, members), self._headers
        )
        head = frame(HEADERS, END_HEADERS, stream, _FIRST_CALL if stream == 1 else _LATER_CALL)
        self._write(head + frame(DATA, END_STREAM, stream, message))
        if self._transport is None:
            self._end(stream)
        return answer

    def _write(self, frames: bytes) -> None:
        if self._transport is not None and not self._transport.is_closing():
            self._transport.write(frames)

    def _end(self, stream: int) -> None:
        if stream == _PUSH_STREAM:
            self.on_pushes_ended()
        elif (call := self._calls.pop(stream, None)) is not None and not call[0].done():
            call[0].set_result(bytes(call[1]))

    def _check_health(self) -> None:
        if self._transport is not None:
            if (silent_s := self._loop.time() - self._active_s) >= _DEAD_S:
                self.close()
            elif silent_s >= _CHECK_S:
                self._send(b"HealthCheckRequest", b'"module":"internal"')
            self._loop.call_later(_CHECK_S, self._check_health)

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast("asyncio.Transport", transport)
        settings = frame(SETTINGS, 0, 0, struct.pack(">HI", _INITIAL_WINDOW, _WINDOW))
        self._write(PREFACE + settings + frame(WINDOW_UPDATE, 0, 0, (_WINDOW - 65_535).to_bytes(4)))

    def connection_lost(self, exc: Exception | None) -> None:
        self._transport = None
        self.lost.set()
        self.must_move.set()
        self._is_set_up.set()
        for stream in list(self._calls):
            self._end(stream)

    def data_received(self, data: bytes) -> None:
        self._active_s = self._loop.time()
        data, at = self._input + data, 0
        while len(data) - at >= _HEAD.size:
            first, flags, stream = _HEAD.unpack_from(data, at)
            kind, end = first & 0xFF, at + _HEAD.size + (first >> 8)
            if end > len(data):
                break
            body, at = data[at + _HEAD.size : end], end
            if kind == DATA and stream == _PUSH_STREAM:
                self._on_pushed(body)
            elif kind == DATA:
                self._calls[stream][1].extend(body)
            elif kind == RST_STREAM or (kind == HEADERS and flags & END_STREAM):
                self._end(stream)
            elif kind in (SETTINGS, PING) and not flags & _ACK:
                self._write(frame(kind, _ACK, 0, body if kind == PING else b""))
        self._input = data[at:]

    def _on_pushed(self, piece: bytes) -> None:
        self._pushed += piece
        while len(self._pushed) >= (end := 5 + int.from_bytes(self._pushed[1:5])):
            message, self._pushed = self._pushed[5:end], self._pushed[end:]
            if b"SetupAckRequest" in message[:32]:
                self._is_set_up.set()
            elif found := _PUSHED.search(message):
                done = b'{"resultCode":200,"errorCode":0,"success":true,"requestId":"%b"}'
                answer = _message(found[1] + b"Response", done % found[2])
                self._write(frame(DATA, 0, _PUSH_STREAM, answer))
                if found[1] == b"ConnectReset":
                    self.must_move.set()
                self._on_push(found[1], message)

    # --- requests --------------------------------------------------------------------------

    async def register(self, service: bytes, ip: bytes, kind: bytes = b"register") -> bytes:
        return await self.call(
            b"InstanceRequest",
            b'%b,"type":"%bInstance","instance":{"ip":"%b","port":8080,"weight":1.0,'
            b'"healthy":true,"enabled":true,"ephemeral":true,"clusterName":"DEFAULT",'
            b'"metadata":{"preserved.register.source":"SPRING_CLOUD"}}'
            % (self._service(service), kind, ip),
        )

    async def subscribe(self, service: bytes) -> bytes:
        members = self._service(service) + b',"subscribe":true,"clusters":""'
        return await self.call(b"SubscribeServiceRequest", members)

    async def publish(self, item: bytes, content: bytes, type_: bytes = b"text") -> None:
        members = b'"module":"config",%b,"content":"%b","additionMap":{"type":"%b"}'
        await self.call(b"ConfigPublishRequest", members % (self._item(item), content, type_))

    async def read(self, item: bytes) -> bytes:
        return await self.call(b"ConfigQueryRequest", b'"module":"config",' + self._item(item))

    async def listen(self, md5s: dict[bytes, bytes]) -> bytes:
        listed = b",".join(
            b'{%b,"md5":"%b"}' % (self._item(item), md5) for item, md5 in md5s.items()
        )
        members = b'"module":"config","listen":true,"configListenContexts":[%b]' % listed
        return await self.call(b"ConfigBatchListenRequest", members)

    def _service(self, name: bytes) -> bytes:
        members = (
            b'"module":"naming","namespace":"%b","groupName":"DEFAULT_GROUP","serviceName":"%b"'
        )
        return members % (self._namespace or b"public", name)

    def _item(self, name: bytes) -> bytes:
        return b'"group":"DEFAULT_GROUP","tenant":"%b","dataId":"%b"' % (self._namespace, name)


def text_in(message: bytes, name: bytes) -> bytes:
    """Return the first JSON string of this name in a message."""
    return message.partition(b'"%b":"' % name)[2].partition(b'"')[0]
