"""The HTTP port: runs uvicorn's protocol class in the node's event loop, and adds limits to it.

Uvicorn limits neither the size of a request head nor the time it takes to arrive, and its server
class would take over the process's signal handlers. So only its protocol class is used.

Invariants:
- A connection uses bounded memory, and is closed if it makes no progress (`_deadline_s`).
- At the limit, a new connection evicts one that is not busy. No single address can occupy all
  connections, and health checks are answered even if all of them are busy (`room`).
- A rejected client is sent the reason as problem+json, if the connection still allows that.
- `stop` leaves no task, socket or timer behind.
"""

from __future__ import annotations

import asyncio
import itertools
import logging
import math
from collections.abc import Awaitable, Callable
from contextlib import suppress
from email.utils import formatdate
from typing import Any, NamedTuple

from httptools import HttpParserError, HttpParserUpgrade, HttpRequestParser
from starlette.types import ASGIApp
from uvicorn.config import Config
from uvicorn.protocols.http.httptools_impl import HttpToolsProtocol, RequestResponseCycle
from uvicorn.server import ServerState

from ssgovern import limits
from ssgovern.errors import (
    DeadlineExceededError,
    LimitExceededError,
    OverloadedError,
    RemoteProtocolError,
    SsGovernError,
)
from ssgovern.model.hosts import counted_as
from ssgovern.runtime.tasks import cancelled
from ssgovern.server.api.http.cancellation import ListenerLeft
from ssgovern.server.api.http.port.connection_limits import ConnectionTable
from ssgovern.server.api.http.port.priorities import HttpPriorities
from ssgovern.server.api.http.port.proxies import ProxySettings
from ssgovern.server.api.http.problems import PROBLEM_MEDIA_TYPE, problem_of
from ssgovern.server.api.http.request import (
    ADMITTED_EXTENSION,
    CLOSE_EXTENSION,
    EVENTS_MEDIA_TYPE,
    LEFT_EXTENSION,
    OPENED_EXTENSION,
    PACED_EXTENSION,
    TIME_EXTENSION,
    UPGRADE_EXTENSION,
)
from ssgovern.server.api.http.sse import not_now
from ssgovern.server.api.http.websocket import WebSocket, WebSockets
from ssgovern.transport.admission import PortGate, Refusal
from ssgovern.transport.descriptors import Descriptors
from ssgovern.transport.http2 import PREFACE
from ssgovern.transport.listening import Listening, listen
from ssgovern.transport.overload import Shortage
from ssgovern.transport.plain_or_tls import PlainOrTls
from ssgovern.transport.priority import Priority
from ssgovern.transport.refused_clients import NO_TLS, TLS_HELLO, RefusalLog
from ssgovern.transport.tls import HELLO_HEADER, TlsListener

log = logging.getLogger("ssgovern.http")

_SWEEP_S, _SWEEP_S_MAX = 0.25, 2.0
_SWEPT_PER_S = 4_000
"""Thousands of waiting requests are checked less often, or that would cost a tenth of a core."""
_HEALTH = b"/healthz/"
_POLL = b"/following/"
"""A poll is recognised by its path, because a starting or stopping node must pace polls too."""
_OK = 200
"""The status that is sent when a request for an event stream has to be rejected. An error status
would make browsers give up, whereas after 200 they retry (see `sse.not_now`).
"""
_NO_ROOM = "this node has reached its connection limit: try again, or ask another node"
_ONLY_HTTP1 = "this port speaks HTTP/1.1: gRPC and HTTP/2 need the port for gRPC"
_FORWARDED = b"x-forwarded-for"
_REASONS = {200: "OK", 400: "Bad Request", 408: "Request Timeout", 413: "Content Too Large"} | {
    431: "Request Header Fields Too Large",
    503: "Service Unavailable",
}


class Bounds(NamedTuple):
    """The connection limit and the timeouts. Size limits are fixed in `limits`."""

    connections_max: int = limits.CONNECTIONS_MAX
    head_ms: int = limits.HTTP_HEAD_MS
    request_ms: int = limits.HTTP_REQUEST_MS
    idle_ms: int = limits.HTTP_IDLE_MS


class _Refused(Exception):  # noqa: N818 - it aborts the parser, and is not an error
    """Raised from a parser callback to abort parsing and end the connection."""


class HttpServer:
    """Serves one HTTP port. Call `start` once, and `stop` from the same event loop."""

    def __init__(
        self,
        app: ASGIApp,
        wall_ms: Callable[[], int],
        bounds: Bounds | None = None,
        descriptors: Descriptors | None = None,
        outside: ProxySettings | None = None,
        body_bytes_max: Callable[[str, str], int] = lambda _method, _path: (
            limits.HTTP_BODY_BYTES_MAX
        ),
        gate: PortGate | None = None,
        wrap: Callable[[asyncio.Protocol], asyncio.Protocol] = lambda protocol: protocol,
        priority_of: Callable[[bytes], Priority] | None = None,
        *,
        has_real_sockets: bool = False,
    ) -> None:
        """`body_bytes_max(method, path)` may allow a route larger bodies than the default.

        `wrap` may put another protocol in front of each connection's own, inside TLS. With
        `priority_of(request)`, the `gate` orders its connections, and refuses them with a 503.
        """
        self.bounds = bounds or Bounds()
        self.room: ConnectionTable[HttpConnection, WebSocket] = ConnectionTable(
            self.bounds.connections_max, limits.HTTP_CONNECTIONS_SPARE
        )
        self.websockets = WebSockets(self.room.on_upgraded_closed, may_park=has_real_sockets)
        self._descriptors = descriptors or Descriptors()
        self.outside = outside or ProxySettings()
        self.body_bytes_max = body_bytes_max
        self._full_logged_s = -math.inf
        self._wall_ms = wall_ms
        self._gate, self._wrap = gate, wrap
        self.priorities = None if priority_of is None else HttpPriorities(priority_of)
        if gate is not None and self.priorities is not None:
            gate.refusal, gate.priority_of = _OVERLOADED, self.priorities.priority_of
            gate.is_exempt = self.outside.is_proxy
        self._config = Config(
            app,
            http=HttpConnection,
            ws="none",
            lifespan="off",
            log_config=None,
            # Client mistakes should not produce warnings in the node's log.
            log_level="error",
            access_log=False,
            proxy_headers=False,
        )
        self._config.load()
        self._state = ServerState()
        self._server: Listening | None = None
        self._sweeping: asyncio.TimerHandle | None = None
        self._admitting: asyncio.Task[None] | None = None
        self._stopping = False
        self.refusals = RefusalLog("an HTTP port")
        self.refused = 0
        """The number of connections that were closed for exceeding a limit."""

    def __len__(self) -> int:
        return len(self.room)

    async def start(
        self,
        host: str,
        port: int,
        tls: TlsListener | PlainOrTls | None = None,
        *,
        is_shared: bool = False,
    ) -> tuple[str, int]:
        """Start accepting connections; return the first bound address. Raises OSError.

        With `is_shared`, other processes of the same user may listen on the port too.
        """
        loop = asyncio.get_running_loop()

        def accept() -> asyncio.Protocol:
            return self._wrap(HttpConnection(self, self._config, self._state))

        self._server = await listen(
            accept if tls is None else tls.accepting(accept, _NO_TLS),
            host,
            port,
            backlog=4096,
            gate=self._gate,
            is_shared=is_shared,
        )
        self.refusals.port = f"the HTTP port {self._server.address[1]}"
        self._sweep(loop)
        return self._server.address

    async def stop(self, release: Callable[[], Awaitable[None]] | None = None) -> None:
        """Stop accepting connections, give requests time to finish, then close all connections.

        After the connections are closed, `release` is called to unblock handlers that still wait.
        """
        if self._server is None:
            return
        self._stopping = True
        self._server.close()
        if self._admitting is not None:
            await cancelled(self._admitting)
        for connection in self.room.all():
            connection.shutdown()
        for websocket in list(self.room.upgraded):
            websocket.close()
        with suppress(TimeoutError):
            async with asyncio.timeout(limits.HTTP_STOP_MS / 1000.0):
                await self._ended()
        for connection in self.room.all():
            connection.transport.abort()
        for websocket in list(self.room.upgraded):
            websocket.transport.abort()
        if release is not None:
            await release()
        # Wait for the tasks that were sending. Each ends when it notices that its connection is
        # lost.
        await self._ended()
        if self._sweeping is not None:
            self._sweeping.cancel()

    async def _ended(self) -> None:
        while len(self.room) or self._state.tasks:
            await asyncio.sleep(0.01)

    def _sweep(self, loop: asyncio.AbstractEventLoop) -> None:
        date = formatdate(self._wall_ms() // 1000, usegmt=True).encode()
        self._state.default_headers = [(b"date", date)]
        now_s = loop.time()
        self.websockets.parking.measure_rate(self.websockets.reads, now_s)
        for connection in [*self.room.receiving, *self.room.busy, *self.room.leaving]:
            connection.check_deadline(now_s)
        # Idle connections are ordered by deadline, so stop at the first that is not due.
        due = list(
            itertools.takewhile(
                lambda http_connection: http_connection.is_due(now_s), self.room.idle
            )
        )
        for connection in due:
            self._evict(connection)
        pause_s = min(_SWEEP_S + len(self.room.busy) / _SWEPT_PER_S, _SWEEP_S_MAX)
        self._sweeping = loop.call_later(pause_s, self._sweep, loop)

    # --- called by connections -------------------------------------------------------------

    def opened(self, connection: HttpConnection) -> None:
        """Add a connection. Raises OverloadedError if there is no room even for a health check."""
        self.room.on_opened(connection, connection.address)
        if self._stopping:
            raise OverloadedError("this node is stopping: ask another")
        if self._descriptors.are_short(connection.transport):
            connection.is_spare = not self._make_room(connection)
        if self.room.is_crowded and not self._make_room(connection):
            self._report_full(connection.address)
            raise OverloadedError(_NO_ROOM)

    def on_poll(self) -> None:
        """Begin to watch for overload at all times, because polls renew leases."""
        if self._gate is not None and self._admitting is None and not self._stopping:
            self._admitting = asyncio.create_task(self._gate.admission.run(), name="admission")

    def make_busy(self, connection: HttpConnection, address: str) -> None:
        """Admit a request, counting its connection against a client address.

        Raises OverloadedError.
        """
        if connection.is_spare and not self._make_room(connection):
            self._descriptors.on_turned_away("HTTP")
            raise OverloadedError("this node has no file descriptors left: ask another node")
        connection.is_spare = False
        if connection in self.room.busy:
            return
        try:
            self.room.check(address)
        except OverloadedError:
            self._report_full(address)
            raise
        if self.room.is_full:
            self._make_room(connection)
        self.room.on_busy(connection, address)

    def _make_room(self, connection: HttpConnection) -> bool:
        """Evict another connection to make room for this one; False if all others are busy."""
        other = self.room.first_to_go(connection)
        if other is None:
            return False
        self._evict(other)
        return True

    def _evict(self, connection: HttpConnection) -> None:
        self.room.on_closing(connection)
        connection.transport.close()

    def _report_full(self, address: str) -> None:
        if self._gate is not None:
            report = self._gate.admission.report
            report.on_turned_away(self._gate.port, Shortage.CONNECTIONS, is_logged=True)
        now_s = asyncio.get_running_loop().time()
        if now_s - self._full_logged_s >= limits.REJECTIONS_LOG_MS / 1000.0:
            self._full_logged_s = now_s
            log.error(
                "HTTP is rejecting clients, such as %s: %d connections are busy, %d of them for "
                "that address, and the limit is %d. If it is a proxy, name it in "
                "http.trusted_proxies; otherwise raise limits.connections_max, and the file "
                "descriptor limit to twice that",
                address,
                len(self.room.busy) + len(self.room.upgraded),
                self.room.busy_for(address),
                self.room.connections_max,
            )


class HttpConnection(HttpToolsProtocol):
    """One HTTP connection. Adds size limits and deadlines to uvicorn's protocol."""

    def __init__(self, host: HttpServer, config: Config, state: ServerState) -> None:
        super().__init__(config, state, {})
        self._host = host
        self.address = "?"
        """The peer's address, normalised for per-address limits."""
        self._is_proxy = self._is_admitted = self._has_polled = False
        self._is_first_read = True
        self._opened_s = self.loop.time()
        self._deadline_s = 0.0
        self._answering: RequestResponseCycle | None = None
        """The request being answered. With pipelining, uvicorn's `cycle` may be a later one."""
        self._on_left: Callable[[], None] | None = None
        self._in_head = True
        """Whether the next request's head (request line and headers) is still incomplete."""
        self._read_bytes = 0
        """Bytes read from the socket since the head began."""
        self._head_bytes = 0
        """Bytes of the head that the parser has read."""
        self._body_bytes = 0
        self._is_offer = False
        """Whether the current request asks for a protocol upgrade."""
        self._websocket_key = ""
        """The header Sec-WebSocket-Key, if the current request asks for a WebSocket."""
        self._refusal: tuple[SsGovernError, int] | None = None
        self._discarded_bytes: int | None = None
        """Bytes discarded since the connection was refused, or None if it was not refused."""
        self._is_receiving = False
        """Whether a request has been partly received."""
        self.is_spare = False
        """Whether this connection uses one of the last free file descriptors.

        Such a connection always serves health checks. It serves other requests only if another
        connection can be evicted.
        """

    def __repr__(self) -> str:
        return f"<HttpConnection {self.client} head={self._head_bytes} body={self._body_bytes}>"

    def _set_timeout(self, time_ms: int) -> None:
        self._deadline_s = self.loop.time() + time_ms / 1000.0

    # --- asyncio.Protocol ------------------------------------------------------------------

    def connection_made(self, transport: asyncio.Transport) -> None:  # type: ignore[override]
        super().connection_made(transport)
        self._set_timeout(self._host.bounds.idle_ms)
        if self.client is not None:
            self.address = counted_as(self.client[0])
            self._is_proxy = self._host.outside.is_proxy(self.client[0])
            self._is_admitted = not self._is_proxy
        try:
            self._host.opened(self)
        except OverloadedError as error:
            self._refuse(error, 503)

    def connection_lost(self, exc: Exception | None) -> None:
        self._host.room.on_closed(self)
        self._hang_up()
        super().connection_lost(exc)
        # Break the reference cycles between this connection and its requests. Otherwise these
        # objects could leak, because a node's garbage collector almost never scans old objects.
        self.pipeline.clear()
        self._forget_request()

    def data_received(self, data: bytes) -> None:  # type: ignore[override]
        if self._discarded_bytes is not None:
            self._discarded_bytes += len(data)
            if self._discarded_bytes > limits.HTTP_LINGER_BYTES_MAX:
                self.transport.abort()
            return
        if self._is_first_read:
            self._is_first_read, priorities = False, self._host.priorities
            hello = self.transport.get_extra_info(HELLO_HEADER)
            if hello and priorities is not None and self.client is not None:
                priorities.learn(self.client[0], hello, data)
        if self._in_head:
            self._read_bytes += len(data)
        self._on_receiving()
        self._parse(data)
        if self._in_head and self._read_bytes > limits.HTTP_HEAD_BYTES_MAX and self._is_open:
            # The limit is checked on the raw bytes, because the parser reports a header only once
            # the header is complete.
            self._refuse(*_head_too_large())

    def _parse(self, data: bytes) -> None:
        """Feed the parser. A request for a protocol upgrade (RFC 9110, 7.8) is an ordinary one.

        Java's HTTP client asks to upgrade to HTTP/2 in its first request. The parser assumes that
        the upgrade succeeds and skips the body, so the request is parsed again without its Upgrade
        header. Its handler may still accept a WebSocket.
        """
        while True:
            try:
                self.parser.feed_data(data)
            except HttpParserUpgrade as offer:
                if self._is_offer:
                    data = self._head_without_offer() + data[offer.args[0] :]
                    continue
            except HttpParserError:
                if data.startswith(TLS_HELLO):
                    self._host.refusals.note(self.address, NO_TLS)
                if self._answering is None and data.startswith(PREFACE):
                    self._read_bytes = 0
                    self._host.refusals.turn_away(self.transport, data, _ONLY_HTTP1)
                else:
                    self.send_400_response("")
            return

    def _head_without_offer(self) -> bytes:
        """Return the request head without its Upgrade header, and create a new parser to
        read it.
        """
        version = self.parser.get_http_version().encode()
        lines = [b"%s %s HTTP/%s" % (self.parser.get_method(), self.url, version)]
        lines += [b"%s: %s" % header for header in self.headers if header[0] != b"upgrade"]
        self.parser = HttpRequestParser(self)
        self.parser.set_dangerous_leniencies(lenient_data_after_close=True)
        self._is_offer = False
        self._head_bytes = 0
        return b"\r\n".join([*lines, b"", b""])

    def is_due(self, now_s: float) -> bool:
        """Return whether the connection's deadline has passed."""
        return now_s >= self._deadline_s

    def check_deadline(self, now_s: float) -> None:
        """End the connection if it made no progress in time."""
        self._maybe_rest()
        if not self.is_due(now_s):
            return
        begun = self._in_head and self._read_bytes > 0
        if begun and self._discarded_bytes is None and self._is_open:
            self._refuse(
                DeadlineExceededError("the request was not received completely in time"), 408
            )
        else:
            self.transport.abort()

    def _on_receiving(self) -> None:
        """Record that part of a request has arrived."""
        if not self._is_receiving:
            self._is_receiving = True
            if self._is_idle:
                self._host.room.on_request(self)
                self._set_timeout(self._host.bounds.head_ms)

    def _maybe_rest(self) -> None:
        """Mark the connection idle and free its last request, once the response is fully sent."""
        if self._is_receiving or not self._is_idle or not self._host.room.is_at_work(self):
            return
        if not self.transport.get_write_buffer_size():
            self._forget_request()
            self._host.room.on_answered(self)
            self._set_timeout(self._host.bounds.idle_ms)

    def _forget_request(self) -> None:
        self.cycle = self._answering = self.scope = self.headers = None  # type: ignore[assignment]

    # --- the parser ------------------------------------------------------------------------

    def on_message_begin(self) -> None:
        super().on_message_begin()
        self._body_bytes = 0
        self._on_receiving()

    def on_url(self, url: bytes) -> None:
        self._count_head(len(url))
        super().on_url(url)

    def on_header(self, name: bytes, value: bytes) -> None:
        self._count_head(len(name) + len(value))
        if name.lower() == b"content-length":
            self._check_body(int(value))
        super().on_header(name, value)

    def on_headers_complete(self) -> None:
        if self.parser.should_upgrade() and self.parser.get_method() != b"CONNECT":
            self._is_offer = True
            self._websocket_key = _websocket_key(dict(self.headers))
            return
        self._in_head = False
        self._head_bytes = 0
        version = self.parser.get_http_version()
        hosts = [name for name, _ in self.headers].count(b"host")
        if hosts > 1 or (hosts == 0 and version == "1.1"):
            self._end_with(RemoteProtocolError(f"one Host header is needed, not {hosts}"), 400)
        if not self.url.startswith(_HEALTH):
            if not self._has_polled and _POLL in self.url:
                self._has_polled = True
                self._host.on_poll()
            try:
                self._host.make_busy(self, self._client_address())
            except OverloadedError as error:
                wants_events = any(
                    name == b"accept" and EVENTS_MEDIA_TYPE.encode() in value
                    for name, value in self.headers
                )
                self._end_with(error, _OK if wants_events else 503)
        if len(self.pipeline) >= limits.HTTP_PIPELINED_MAX:
            self._end_with(*_too_many_at_once())
        was_idle = self._is_idle
        if was_idle:
            self._set_timeout(self._host.bounds.request_ms)
        extensions = {
            TIME_EXTENSION: self._set_timeout,
            OPENED_EXTENSION: self._opened_s,
            CLOSE_EXTENSION: self._close_unanswered,
            LEFT_EXTENSION: self._call_on_left,
            PACED_EXTENSION: self._has_polled and not self._is_proxy,
            ADMITTED_EXTENSION: self._is_admitted,
        }
        if (key := self._websocket_key) and was_idle:
            extensions[UPGRADE_EXTENSION] = lambda: self._upgrade(key)
        self._is_admitted, self._websocket_key = False, ""
        self.scope["extensions"] = extensions  # type: ignore[typeddict-item]
        super().on_headers_complete()
        if version == "1.0":
            self.cycle.send = _Unchunked(self.cycle).send  # type: ignore[method-assign]
        if was_idle:
            self._answering = self.cycle

    def on_body(self, body: bytes) -> None:
        self._body_bytes += len(body)
        self._check_body(self._body_bytes)
        super().on_body(body)

    def on_message_complete(self) -> None:
        if self._is_offer:
            return
        super().on_message_complete()
        self._in_head = True
        self._read_bytes = 0
        self._is_receiving = False
        self._maybe_rest()

    def on_response_complete(self) -> None:
        if self.pipeline:
            self._answering = self.pipeline[-1][0]
            super().on_response_complete()
        elif not self.transport.is_closing():
            # Uvicorn's method is not called here, because it would also start a keep-alive timer.
            # The server's periodic sweep closes idle connections instead.
            self.flow.resume_reading()
        self._set_timeout(self._host.bounds.request_ms)
        self._maybe_rest()

    def send_400_response(self, msg: str) -> None:
        error, status = self._refusal or (RemoteProtocolError("this is not HTTP"), 400)
        self._refuse(error, status)

    def _upgrade(self, key: str) -> WebSocket:
        """Hand the connection over to a WebSocket. Raises ListenerLeft if it has ended."""
        if not self._is_open or self not in self._host.room.busy:
            raise ListenerLeft
        self.flow.resume_reading()
        is_congested = self.flow.write_paused
        websocket = WebSocket(self._host.websockets, self.transport, key, is_congested=is_congested)
        self._host.room.on_upgraded(self, websocket)
        self._hang_up()
        self.connections.discard(self)
        # As in `connection_lost`, which this protocol will not get.
        self.pipeline.clear()
        self._forget_request()
        self.parser = None  # type: ignore[assignment]
        return websocket

    def _client_address(self) -> str:
        """Return the client address under which this request is counted for the connection limits.

        Behind a trusted proxy, this is the address that the proxy forwarded.
        """
        if not self._is_proxy or self.client is None:
            return self.address
        forwarded = b", ".join(value for name, value in self.headers if name == _FORWARDED)
        return counted_as(self._host.outside.client(self.client, forwarded.decode("latin-1"))[0])

    # --- refusing --------------------------------------------------------------------------

    @property
    def _is_open(self) -> bool:
        return not self.transport.is_closing()

    @property
    def _is_idle(self) -> bool:
        """Whether no response is in progress."""
        return self.cycle is None or self.cycle.response_complete  # type: ignore[redundant-expr]

    def _close_unanswered(self) -> None:
        self._hang_up()
        self.transport.close()

    def _hang_up(self) -> bool:
        """Signal a disconnect to the current request; return whether its response had started."""
        answering = self._answering
        if answering is None or answering.response_complete:
            return False
        answering.disconnected = True
        answering.message_event.set()
        if self._on_left is not None:
            self._on_left()
        return answering.response_started

    def _call_on_left(self, on_left: Callable[[], None] | None) -> bool:
        has_left = self._answering is None or self._answering.disconnected
        self._on_left = None if has_left else on_left
        if self._on_left is not None:
            # Uvicorn stops reading at a pipelined request, and would not see the disconnect.
            self.flow.resume_reading()
        return has_left

    def _count_head(self, size_bytes: int) -> None:
        self._head_bytes += size_bytes
        if self._head_bytes > limits.HTTP_HEAD_BYTES_MAX:
            self._end_with(*_head_too_large())

    def _check_body(self, size_bytes: int) -> None:
        """End the connection if the body exceeds the route's limit."""
        if size_bytes <= limits.HTTP_BODY_BYTES_MAX:
            return
        path = self.url.partition(b"?")[0].decode("latin-1")
        most = self._host.body_bytes_max(self.parser.get_method().decode(), path)
        if size_bytes > most:
            self._end_with(*_body_too_large(most))

    def _end_with(self, error: SsGovernError, status: int) -> None:
        """Abort parsing; `send_400_response` then sends this error."""
        self._refusal = (error, status)
        raise _Refused

    def _refuse(self, error: SsGovernError, status: int) -> None:
        """Send the error and stop accepting requests. Pending requests get no response.

        Further input is read and discarded for a short time, because closing a socket with unread
        data resets the connection, and the client could lose the error (RFC 9112, 9.6).
        """
        if self._discarded_bytes is not None:
            return
        self._host.refused += 1
        self._host.room.on_closing(self)
        log.debug("%r refused: %s", self, error)
        self._discarded_bytes = 0
        self.pipeline.clear()
        if self._hang_up():
            self.transport.abort()
            return
        self.transport.write(_response(error, status))
        if self.transport.can_write_eof():
            self.transport.write_eof()
        self._set_timeout(limits.HTTP_LINGER_MS)


class _Unchunked:
    """Sends responses to HTTP/1.0 clients without chunking; closing the connection ends them.

    nginx speaks HTTP/1.0 to its upstreams by default.
    """

    def __init__(self, cycle: RequestResponseCycle) -> None:
        self._cycle = cycle
        self._send = cycle.send
        self._is_sized = True

    async def send(self, message: Any) -> None:
        if message["type"] == "http.response.start":
            names = [name.lower() for name, _ in message.get("headers", ())]
            self._is_sized = b"content-length" in names
            if not self._is_sized:
                self._cycle.chunked_encoding = False
        elif not self._is_sized:
            self._cycle.expected_content_length = len(message.get("body", b""))
        await self._send(message)


def _websocket_key(headers: dict[bytes, bytes]) -> str:
    is_websocket = headers.get(b"upgrade", b"").lower() == b"websocket"
    is_known = is_websocket and headers.get(b"sec-websocket-version") == b"13"
    return headers.get(b"sec-websocket-key", b"").decode("latin-1") if is_known else ""


def _head_too_large() -> tuple[SsGovernError, int]:
    most = limits.HTTP_HEAD_BYTES_MAX
    return LimitExceededError(f"request line and headers exceed {most} bytes", limit=most), 431


def _body_too_large(most: int) -> tuple[SsGovernError, int]:
    # OpenTofu splits its state over Consul's keys only after an error with the words "too large".
    return LimitExceededError(f"the body is too large: it exceeds {most} bytes", limit=most), 413


def _too_many_at_once() -> tuple[SsGovernError, int]:
    most = limits.HTTP_PIPELINED_MAX
    error = LimitExceededError(
        f"more than {most} requests are pending on this connection", limit=most
    )
    return error, 400


def _response(error: SsGovernError, status: int) -> bytes:
    if status == _OK:
        body, media_type = not_now(error), EVENTS_MEDIA_TYPE
    else:
        body, media_type = problem_of(error, status).model_dump_json().encode(), PROBLEM_MEDIA_TYPE
    later = "retry-after: 1\r\n" if status == 503 else ""
    head = (
        f"HTTP/1.1 {status} {_REASONS[status]}\r\n"
        f"content-type: {media_type}\r\n{later}"
        f"content-length: {len(body)}\r\n"
        "connection: close\r\n\r\n"
    )
    return head.encode("ascii") + body


_NO_TLS = _response(RemoteProtocolError("this port speaks TLS: use https://"), 400)
"""The answer to a client that speaks plain HTTP to a port with TLS."""
_OVERLOADED = Refusal(
    _response(
        OverloadedError("this server is overloaded, and admits clients slowly: try again"), 503
    )
)
"""With TLS there is no alert, because a starter takes only a close for a sign of a running node."""
