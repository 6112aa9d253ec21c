"""The client end of a connection: sends requests, receives responses and pushes.

Handles request ids, deadlines and message reassembly, but not sessions or retries.

Invariants: every request completes exactly once, with a response, a remote error, a timeout or a
lost connection. At most `in_flight_max` are in flight; others queue until their deadline.
"""

from __future__ import annotations

import asyncio
import functools
import os
import socket
from collections.abc import Callable, Sequence

from ssgovern import limits
from ssgovern.errors import (
    Cause,
    ClosedError,
    DeadlineExceededError,
    LimitExceededError,
    RemoteProtocolError,
    SsGovernError,
    UnavailableError,
)
from ssgovern.model import instance_id
from ssgovern.transport.connection import FrameConnection
from ssgovern.transport.dialling import connect
from ssgovern.transport.signal import Signal
from ssgovern.transport.tls import TlsDialler, TlsError, dial_tls
from ssgovern.wire.codec import decode, error_from_message
from ssgovern.wire.frames import Frame, Kind, MessageAssembler, encode_checked_frame, encode_frame
from ssgovern.wire.pb import native_pb2

OnPush = Callable[[int, int, bytes], None]
"""A callback that receives the type, request id and body of each push, in order of arrival. It may
raise RemoteProtocolError.
"""

_BUSY_REQUESTS, _HELD_BYTES_MAX = 16, 16_384
_REQUEST_IDS = 1 << 32


class ConnectionLostError(UnavailableError):
    """The connection closed before the response arrived.

    If `sent` is true, the node may have received the request.
    """

    def __init__(self, message: str, *, sent: bool) -> None:
        super().__init__(message)
        self.sent = sent


class DialRefusedError(UnavailableError):
    """The host refused the connection: no process listens on the port."""


class _Pending:
    """A request that waits for its answer."""

    __slots__ = ("answer", "timer", "type")

    def __init__(
        self, type_: int, answer: asyncio.Future[bytes], timer: asyncio.TimerHandle
    ) -> None:
        self.type = type_
        self.answer = answer
        self.timer = timer


class Channel(FrameConnection):
    """One connection to a node, created by `open_channel`. It never reconnects."""

    __slots__ = (
        "_assembler",
        "_blocked",
        "_cause",
        "_encode",
        "_held",
        "_in_flight_slots",
        "_loop",
        "_lost",
        "_next_id",
        "_on_push",
        "_pending",
        "_writable",
        "_write_lock",
        "messages_received",
    )

    def __init__(
        self, on_push: OnPush, *, in_flight_max: int = limits.IN_FLIGHT_PER_CONNECTION_MAX
    ) -> None:
        super().__init__()
        self._loop = asyncio.get_running_loop()
        self._on_push = on_push
        self._assembler = MessageAssembler()
        self._encode = encode_frame
        self._pending: dict[int, _Pending] = {}
        self._held = bytearray()
        """The frames that go out together, once this iteration of the loop has ended."""
        self._next_id = 1
        self._in_flight_slots = asyncio.Semaphore(in_flight_max)
        self._lost = Signal()
        self._writable = asyncio.Event()
        self._writable.set()
        self._write_lock = asyncio.Lock()
        self._blocked = 0
        """The number of requests waiting for the connection to become writable."""
        self._cause: SsGovernError | None = None
        self.messages_received = 0
        """Counts received frames, so that callers can detect a silent peer."""

    def __repr__(self) -> str:
        state = "open" if self.is_open else "closed"
        return f"<Channel {self.peer} {state} in_flight={len(self._pending)}>"

    @property
    def in_flight(self) -> int:
        """The number of requests awaiting a response."""
        return len(self._pending)

    @property
    def cause(self) -> SsGovernError | None:
        """Why the connection ended, as far as that is known."""
        return self._cause

    @property
    def local_host(self) -> str:
        """The local IP address of the connection."""
        name = None if self.transport is None else self.transport.get_extra_info("sockname")
        return str(name[0]) if name else ""

    @property
    def local_address(self) -> str:
        """The local host and port, in the form in which the other end has them as `peer`."""
        name = None if self.transport is None else self.transport.get_extra_info("sockname")
        return instance_id(str(name[0]), name[1]) if name else ""

    # --- requests --------------------------------------------------------------------------

    async def request(self, type_: int, body: bytes, deadline: float) -> bytes:
        """Send a request, subject to flow control, and return the response body.

        `deadline` is a time on the clock of `loop.time()`. Raises the error that the node answered
        with, ConnectionLostError, or DeadlineExceededError. After DeadlineExceededError, the
        request may or may not have taken effect.
        """
        if self._in_flight_slots.locked():
            await self._wait_for_slot(deadline)
        else:
            await self._in_flight_slots.acquire()
        try:
            if self._blocked or not self._writable.is_set():
                await self._wait_writable(deadline)
            return await self.send_request(type_, body, deadline)
        finally:
            self._in_flight_slots.release()

    def send_request(
        self, type_: int, body: bytes, deadline: float, *, ahead: bytes = b""
    ) -> asyncio.Future[bytes]:
        """Send a request immediately, bypassing flow control. Return a future for the response.

        This is meant for heartbeats and for callers that limit their own requests in flight.
        `ahead` holds encoded frames to send before the request in the same write.
        """
        if len(body) > limits.FRAME_BODY_BYTES_MAX:
            raise LimitExceededError(
                f"a request of {len(body)} bytes: at most {limits.FRAME_BODY_BYTES_MAX} "
                "are allowed",
                limit=limits.FRAME_BODY_BYTES_MAX,
            )
        if not self.is_open:
            raise self._lost_error(sent=False)
        request_id = self._allocate_id()
        answer: asyncio.Future[bytes] = self._loop.create_future()
        timer = self._loop.call_at(deadline, self._on_deadline, request_id)
        self._pending[request_id] = _Pending(type_, answer, timer)
        answer.add_done_callback(functools.partial(self._on_done, request_id))
        self.send(ahead + self._encode(Kind.REQUEST, type_, request_id, body))
        return answer

    def send(self, data: bytes) -> None:
        """Send frames. With many requests in flight, they share writes, which cost both ends."""
        if not self._held:
            if len(self._pending) < _BUSY_REQUESTS:
                super().send(data)
                return
            self._loop.call_soon(self._flush)
        self._held += data
        if len(self._held) > _HELD_BYTES_MAX:
            self._flush()

    def send_all(self, chunks: Sequence[bytes]) -> None:
        self._flush()
        super().send_all(chunks)

    def _flush(self) -> None:
        if self._held:
            super().send(self._held.take_bytes())

    def close(self) -> None:
        self._flush()
        super().close()

    def use_checksums(self) -> None:
        """Switch to checksummed frames, which peer links use after the hello."""
        self.expect_checksums()
        self._encode = encode_checked_frame

    async def wait_lost(self, timeout_s: float | None = None) -> bool:
        """Wait until the connection is gone; return False if the time runs out first."""
        return await self._lost.wait(timeout_s)

    def fail(self, cause: SsGovernError) -> None:
        """Abort the connection and fail pending requests with `cause`."""
        if self._cause is None:
            self._cause = cause
        self.abort()
        self._fail_pending()

    def _allocate_id(self) -> int:
        request_id = self._next_id
        # Ids wrap around at 2**32, so skip any that a pending request still uses.
        while request_id in self._pending:
            request_id = request_id % (_REQUEST_IDS - 1) + 1
        self._next_id = request_id % (_REQUEST_IDS - 1) + 1
        return request_id

    async def _wait_for_slot(self, deadline: float) -> None:
        try:
            async with asyncio.timeout_at(deadline):
                await self._in_flight_slots.acquire()
        except TimeoutError:
            raise DeadlineExceededError(
                f"{self.peer}: too many requests in flight, the time ran out before this one "
                "was sent",
                sent="no",
            ) from None

    async def _wait_writable(self, deadline: float) -> None:
        self._blocked += 1
        try:
            async with asyncio.timeout_at(deadline), self._write_lock:
                await self._writable.wait()
        except TimeoutError:
            raise DeadlineExceededError(
                f"{self.peer} is not reading: the time ran out before the request was sent",
                sent="no",
            ) from None
        finally:
            self._blocked -= 1

    def _on_deadline(self, request_id: int) -> None:
        pending = self._pending.pop(request_id, None)
        if pending is not None and not pending.answer.done():
            pending.answer.set_exception(
                DeadlineExceededError(
                    f"no answer from {self.peer} in time; whether the request took effect "
                    "is not known",
                    sent="yes",
                )
            )

    def _on_done(self, request_id: int, answer: asyncio.Future[bytes]) -> None:
        if not answer.cancelled():
            # Mark the exception as retrieved, so that asyncio does not log it if the caller has
            # abandoned the request.
            answer.exception()
        pending = self._pending.pop(request_id, None)
        if pending is not None:
            pending.timer.cancel()

    # --- FrameConnection -------------------------------------------------------------------

    def on_frame(self, frame: Frame) -> None:
        self.messages_received += 1
        message = self._assembler.add(frame)
        if message is None:
            return
        kind, _, type_, request_id, body = message
        if kind == Kind.PUSH:
            self._on_push(type_, request_id, body)
        elif kind == Kind.RESPONSE:
            self._on_response(type_, request_id, body)
        elif kind == Kind.ERROR:
            self._on_error(request_id, body)
        else:
            raise RemoteProtocolError(f"{self.peer} sent a request to a client")

    def _on_response(self, type_: int, request_id: int, body: bytes) -> None:
        pending = self._pending.get(request_id)
        if pending is None:
            return
        if pending.type != type_:
            raise RemoteProtocolError(
                f"{self.peer} answered a request of type {pending.type} with type {type_}"
            )
        if (answer := self._settle(request_id)) is not None:
            answer.set_result(body)

    def _on_error(self, request_id: int, body: bytes) -> None:
        try:
            error = error_from_message(decode(native_pb2.Error, body))
        except SsGovernError as fault:
            raise RemoteProtocolError(f"{self.peer} sent an unreadable error: {fault}") from None
        if request_id in self._pending:
            if (answer := self._settle(request_id)) is not None:
                answer.set_exception(error)
        elif request_id == 0 and self._cause is None:
            # Request id 0 reports a connection-level error; the node will close the connection.
            self._cause = error

    def _settle(self, request_id: int) -> asyncio.Future[bytes] | None:
        """Remove a pending request and return its future, or None if it was just cancelled."""
        pending = self._pending.pop(request_id)
        pending.timer.cancel()
        return None if pending.answer.done() else pending.answer

    def on_protocol_error(self, error: RemoteProtocolError) -> None:
        self._cause = error
        self.abort()

    def pause_writing(self) -> None:
        super().pause_writing()
        self._writable.clear()

    def on_writable(self) -> None:
        self._writable.set()

    def on_closed(self, cause: Exception | None) -> None:
        if self._cause is None:
            reason = str(cause) or type(cause).__name__ if cause else "closed by the other side"
            self._cause = UnavailableError(f"connection to {self.peer}: {reason}", **_fields(cause))
        self._fail_pending()

    def _fail_pending(self) -> None:
        self._lost.set()
        self._writable.set()
        pending, self._pending = self._pending, {}
        for request in pending.values():
            request.timer.cancel()
            if not request.answer.done():
                request.answer.set_exception(self._lost_error(sent=True))

    def _lost_error(self, *, sent: bool) -> SsGovernError:
        if isinstance(self._cause, ClosedError):
            return ClosedError(self._cause.message)
        return ConnectionLostError(f"connection lost: {self._cause or self.peer}", sent=sent)


async def open_channel(
    host: str, port: int, on_push: OnPush, *, deadline: float, tls: TlsDialler | None = None
) -> Channel:
    """Connect to a node, optionally with TLS, but send no hello. Raises UnavailableError."""
    try:
        async with asyncio.timeout_at(deadline):
            if tls is not None:
                return await dial_tls(lambda: Channel(on_push), host, port, tls)
            return await connect(lambda: Channel(on_push), host, port)
    except TimeoutError:
        message = f"{instance_id(host, port)} does not answer"
        raise UnavailableError(message, cause=Cause.SILENT) from None
    except ConnectionRefusedError as error:
        raise DialRefusedError(f"{instance_id(host, port)}: {_reason_of(error)}") from None
    except OSError as error:
        message = f"{instance_id(host, port)}: {_reason_of(error)}"
        raise UnavailableError(message, **_fields(error)) from None
    except UnicodeError:
        # The standard library raises this for a malformed host name such as `a..b`.
        raise UnavailableError(f"{host!r} is not the name of a host") from None


def _fields(error: Exception | None) -> dict[str, str]:
    return {"cause": error.cause} if isinstance(error, TlsError) else {}


def _reason_of(error: OSError) -> str:
    """Return the OS error text instead of asyncio's, which repeats the socket address."""
    if isinstance(error, socket.gaierror) or not error.errno:
        return error.strerror or str(error)
    return os.strerror(error.errno)
