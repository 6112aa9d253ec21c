"""Reads idle connections in batches, outside the event loop's own polling.

It serves the SDK's connections at the native port, and the starter's WebSockets at the HTTP port.
Heartbeats of many clients arrive one by one, and waking the node for each costs about as much as
handling it. So a connection that sends only heartbeats and applied positions is *parked*: its
transport stops reading, and a timer reads all parked sockets that are ready. Other input, the end
of the stream or an error returns the connection to its transport. Writing is not affected.

One poll of the parked sockets costs as much as handling about twenty heartbeats. A node that
receives fewer heartbeats therefore polls less often. This keeps the cost per heartbeat about the
same, whether the clients are spread over few nodes or many.

Sockets are parked only on Linux. To the rest of the node, parking looks like a network delay of up
to `limits.PARKED_POLL_MS_MAX`.

Invariant: a socket is read either by its transport or here, so its bytes are handled in order.
"""

from __future__ import annotations

import asyncio
import os
import select
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Protocol

from ssgovern import limits
from ssgovern.compiled import twin
from ssgovern.transport.tls import TlsStream
from ssgovern.wire.frames import HEARTBEAT_PUSH, MessageType

_EVENTS_MAX = 1024
"""The maximum number of ready sockets that one `epoll` call returns."""
_READ_BYTES, _STREAM_READ_BYTES = 512, 2_048
"""A read of this size ends the parking. A stream's confirmations are JSON, and so longer."""
_IDLE_TYPES = tuple(
    message_type.to_bytes(2) for message_type in (MessageType.HEARTBEAT, MessageType.APPLIED)
)


class Parkable(Protocol):
    """A connection, as parking sees it."""

    parked_after_reads: int

    @property
    def transport(self) -> asyncio.Transport | None:
        """The transport, which reads the socket while it is not parked."""

    def handle(self, data: bytes) -> None:
        """Handle bytes that the client sent."""


def is_idle_read(received: bytes) -> bool:
    """Whether `received` holds only heartbeats and reports of applied positions.

    The result is False if `received` filled the whole read buffer, because the socket may then have
    more data. The frames are not validated, because a wrong result only delays the next read from
    that client.
    """
    if received == HEARTBEAT_PUSH:
        return True
    if len(received) >= _READ_BYTES:
        return False
    at = 0
    while received[at + 6 : at + 8] in _IDLE_TYPES:
        at += 4 + int.from_bytes(received[at : at + 4])
        if at == len(received):
            return True
    return False


def _receive(descriptor: int, events: int, size_bytes: int = _READ_BYTES) -> bytes:
    try:
        # An error or the end of the stream is left for the transport to read and report.
        return os.read(descriptor, size_bytes) if events == select.EPOLLIN else b""
    except OSError:
        # It is safe to ignore this error, because it cannot be the report of a broken connection,
        # which the transport must see. The poll found data on the socket, and the kernel delivers
        # such data before it reports that the connection broke.
        return b""


class Parking:
    """The parked connections of one port. Its epoll and timer exist only while any are parked."""

    def __init__(self, heartbeat_interval_ms: float, *, has_native_frames: bool = True) -> None:
        """A connection with other frames must call `unpark` itself when it receives a request."""
        self._has_native_frames = has_native_frames
        # Poll well within a heartbeat interval, because a client waits only one interval for the
        # response to a heartbeat.
        self._poll_ms_max = min(limits.PARKED_POLL_MS_MAX, heartbeat_interval_ms / 10)
        self._loop = asyncio.get_running_loop()
        self._parked: dict[int, Parkable] = {}
        """Connections by descriptor."""
        self._descriptors: dict[Parkable, int] = {}
        self._has_tls = False
        """The same for all connections of a port."""
        self._postponed_until_s = 0.0
        self._is_overdue = False
        """Whether the last poll was skipped."""
        self._epoll: select.epoll | None = None
        self._heartbeats = 0
        self._counted_at_s = self._loop.time()
        self._heartbeats_per_s = 0.0

    def __len__(self) -> int:
        return len(self._parked)

    @property
    def poll_ms(self) -> float:
        """The time between two reads of the parked connections."""
        batch_ms = 1000.0 * limits.PARKED_HEARTBEATS_PER_POLL / max(self._heartbeats_per_s, 1.0)
        return max(limits.PARKED_POLL_MS_MIN, min(batch_ms, self._poll_ms_max))

    def measure_rate(self, heartbeats: int, now_s: float) -> None:
        """Update the heartbeat rate from the port's total count. Call about once a second."""
        if now_s > self._counted_at_s:
            self._heartbeats_per_s = (heartbeats - self._heartbeats) / (now_s - self._counted_at_s)
            self._heartbeats, self._counted_at_s = heartbeats, now_s

    def maybe_park(self, connection: Parkable) -> None:
        """Park a connection whose transport is reading, if that is possible and saves time."""
        if self._heartbeats_per_s < limits.PARKING_HEARTBEATS_PER_S_MIN:
            return
        transport = connection.transport
        if transport is None or transport.is_closing() or not hasattr(select, "epoll"):
            return
        descriptor = transport.get_extra_info("socket").fileno()
        try:
            if self._epoll is None:
                self._epoll = select.epoll()
                self._poll_later(self._epoll)
            # Register the socket as edge-triggered, so that the next poll does not check it again
            # unless more data has arrived.
            self._epoll.register(descriptor, select.EPOLLIN | select.EPOLLRDHUP | select.EPOLLET)
        except OSError:
            # The system has run out of file descriptors or epoll watches. Leave the connection
            # unparked, so that its transport goes on reading it.
            return
        transport.pause_reading()
        self._has_tls = isinstance(transport, TlsStream)
        self._parked[descriptor] = connection
        self._descriptors[connection] = descriptor

    def unpark(self, connection: Parkable) -> None:
        """If a connection is parked, let its transport read it again.

        Call this before the connection's socket closes.
        """
        descriptor = self._descriptors.pop(connection, None)
        if descriptor is None:
            return
        assert self._epoll is not None, "polling continues while connections are parked"
        del self._parked[descriptor]
        self._epoll.unregister(descriptor)
        doubled = 2 * connection.parked_after_reads
        connection.parked_after_reads = min(doubled, limits.PARKED_AFTER_READS_MAX)
        if connection.transport is not None:
            connection.transport.resume_reading()

    @contextmanager
    def postponed(self, ms_max: float) -> Iterator[None]:
        """Do not poll the parked connections during a `with` block, for at most `ms_max`.

        If the previous poll was already skipped, this has no effect. So a series of such blocks
        cannot keep the heartbeats from being read.
        """
        if not self._is_overdue:
            self._postponed_until_s = self._loop.time() + ms_max / 1000.0
        try:
            yield
        finally:
            self._postponed_until_s = 0.0

    def _poll_later(self, epoll: select.epoll) -> None:
        self._loop.call_later(self.poll_ms / 1000.0, self._poll, epoll)

    def _poll(self, epoll: select.epoll) -> None:
        if not self._parked:
            self._epoll = None
            epoll.close()
            return
        self._poll_later(epoll)
        self._is_overdue = self._loop.time() < self._postponed_until_s
        if self._is_overdue:
            return
        # Read all ready sockets now. With only one batch per poll, heartbeats would pile up unread
        # whenever the event loop is slow.
        for _ in range(len(self._parked) // _EVENTS_MAX + 1):
            ready = epoll.poll(0, _EVENTS_MAX)
            is_plain_native = self._has_native_frames and not self._has_tls
            try:
                (self._read if is_plain_native else self._read_others)(ready)
            except Exception:
                # The sockets are edge-triggered, so epoll will not report this batch again, and its
                # remaining data would stay unread. Unpark the connections, so that their transports
                # read it.
                for descriptor in dict(ready):
                    if descriptor in self._parked:
                        self.unpark(self._parked[descriptor])
                raise
            if len(ready) < _EVENTS_MAX:
                break

    @twin()
    def _read(self, ready: list[tuple[int, int]]) -> None:
        for descriptor, events in ready:
            connection = self._parked.get(descriptor)
            if connection is None:
                # An earlier read of this batch has closed the connection.
                continue
            received = _receive(descriptor, events)
            if not is_idle_read(received):
                self.unpark(connection)
            if received:
                connection.handle(received)

    def _read_others(self, ready: list[tuple[int, int]]) -> None:
        """Like `_read`, for connections with TLS and for WebSockets."""
        is_native = self._has_native_frames
        size_bytes = _READ_BYTES if is_native else _STREAM_READ_BYTES
        for descriptor, events in ready:
            connection = self._parked.get(descriptor)
            if connection is None:
                continue
            received = _receive(descriptor, events, size_bytes)
            is_full = len(received) == size_bytes
            if self._has_tls:
                stream = connection.transport
                assert isinstance(stream, TlsStream), "a connection is unparked before it is closed"
                received = stream.decrypt(received)
            if is_full or not (is_idle_read(received) if is_native else received):
                self.unpark(connection)
            if received:
                connection.handle(received)
