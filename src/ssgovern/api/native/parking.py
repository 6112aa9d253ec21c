"""Reads idle connections in batches, outside the event loop's own polling.

Heartbeats of many clients arrive one by one, and waking the node for each costs about as much as
handling it. So a connection that sends only heartbeats and applied positions is *parked*: its
transport stops reading, and a timer reads all parked sockets that are ready. Other input, the end
of the stream or an error returns the connection to its transport. Writing is not affected.

Only sockets without TLS are parked, and only on Linux. To the rest of the node, parking looks like
a network delay of up to `limits.PARKED_POLL_MS`.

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
from ssgovern.wire.frames import MessageType

_EVENTS_MAX = 1024
"""The maximum number of ready sockets that one `epoll` call returns."""
_READ_BYTES = 512
_IDLE_TYPES = tuple(each.to_bytes(2) for each in (MessageType.HEARTBEAT, MessageType.APPLIED))


class Parkable(Protocol):
    """A connection, as parking sees it."""

    transport: asyncio.Transport | None
    descriptor: int | None

    def handle(self, data: bytes) -> None:
        """Handle bytes that the client sent."""


def is_idle_read(received: bytes) -> bool:
    """Whether `received` is short and begins with a heartbeat or applied positions.

    A short read means that the socket has no more data. The frame is not validated, because a wrong
    result here only delays the next read from that client.
    """
    return len(received) < _READ_BYTES and received[6:8] in _IDLE_TYPES


class Parking:
    """The parked connections of one port. Its epoll and timer exist only while any are parked."""

    def __init__(self) -> None:
        self._loop = asyncio.get_running_loop()
        self._parked: dict[int, Parkable] = {}
        """Connections by descriptor."""
        self._postponed_until_s = 0.0
        self._is_overdue = False
        """Whether the last poll was skipped."""
        self._epoll: select.epoll | None = None

    def __len__(self) -> int:
        return len(self._parked)

    def maybe_park(self, connection: Parkable) -> None:
        """Park a connection whose transport is reading, unless its socket is unsuitable."""
        transport, descriptor = connection.transport, connection.descriptor
        if transport is None or transport.is_closing():
            return
        if descriptor is None or not hasattr(select, "epoll"):
            return
        try:
            if self._epoll is None:
                self._epoll = select.epoll()
                self._poll_later(self._epoll)
            # Register the socket as edge-triggered, so that the next poll does not check it again
            # unless more data has arrived.
            self._epoll.register(descriptor, select.EPOLLIN | select.EPOLLRDHUP | select.EPOLLET)
        except OSError:
            # The system is out of descriptors or watches, so the transport keeps reading.
            return
        transport.pause_reading()
        self._parked[descriptor] = connection

    def unpark(self, connection: Parkable) -> None:
        """Return a connection to its transport, if it is parked. Call before its socket closes."""
        descriptor = connection.descriptor
        if descriptor is None or self._parked.get(descriptor) is not connection:
            return
        assert self._epoll is not None, "polling continues while connections are parked"
        del self._parked[descriptor]
        self._epoll.unregister(descriptor)
        if connection.transport is not None:
            connection.transport.resume_reading()

    @contextmanager
    def postponed(self, ms_max: float) -> Iterator[None]:
        """Skip the polls during a block, for at most `ms_max`.

        An overdue poll is not postponed again, so a series of blocks cannot starve the heartbeats.
        """
        if not self._is_overdue:
            self._postponed_until_s = self._loop.time() + ms_max / 1000.0
        try:
            yield
        finally:
            self._postponed_until_s = 0.0

    def _poll_later(self, epoll: select.epoll) -> None:
        self._loop.call_later(limits.PARKED_POLL_MS / 1000.0, self._poll, epoll)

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
            self._read(ready)
            if len(ready) < _EVENTS_MAX:
                break

    @twin()
    def _read(self, ready: list[tuple[int, int]]) -> None:
        for descriptor, events in ready:
            connection = self._parked.get(descriptor)
            if connection is None:
                # An earlier read of this batch has closed the connection.
                continue
            try:
                # An error or the end of the stream is left for the transport to read and report.
                received = os.read(descriptor, _READ_BYTES) if events == select.EPOLLIN else b""
            except OSError:
                received = b""
            if not is_idle_read(received):
                self.unpark(connection)
            if received:
                connection.handle(received)
