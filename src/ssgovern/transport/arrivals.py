"""Accepted connections while they wait for admission, as `admission.Arrival`.

Invariant: a waiting connection loses none of its bytes.
"""

from __future__ import annotations

import asyncio
import socket
import struct
import sys
from collections.abc import Callable
from contextlib import suppress
from typing import NamedTuple, cast

from ssgovern.transport.admission import PortGate, Refusal
from ssgovern.transport.keepalive import TCP_INFO
from ssgovern.transport.tls import is_client_hello

_FIRST_BYTES = 4_096
_STATE_AND_SILENCE = struct.Struct("=B51xI")
"""The fields `tcpi_state` and `tcpi_last_data_recv` of Linux's `tcp_info`."""
_CLOSE, _CLOSE_WAIT = 7, 8
_ABANDONED_MS = 500
"""A client that has closed sooner may have shut down only its own direction, as netcat does."""


def has_left(accepted: socket.socket) -> bool:
    """Whether a client has closed a connection that was never read. Only Linux shows that."""
    if sys.platform != "linux":
        return False
    try:
        info = accepted.getsockopt(socket.IPPROTO_TCP, TCP_INFO, _STATE_AND_SILENCE.size)
    except OSError:
        # Some sandboxes lack the option. The limit on the time in the queue still applies.
        return False
    if len(info) < _STATE_AND_SILENCE.size:
        return False
    state, silent_ms = _STATE_AND_SILENCE.unpack(info)
    return bool(state == _CLOSE or (state == _CLOSE_WAIT and silent_ms >= _ABANDONED_MS))


def _refusal_for(first_bytes: bytes, refusal: Refusal) -> bytes:
    return refusal.tls if is_client_hello(first_bytes) else refusal.plain


class WaitingSocket(NamedTuple):
    """A connection that we accepted ourselves. Without a transport, it is cheap to turn away."""

    accepted: socket.socket
    host: str
    open: Callable[[socket.socket], None]

    def peek(self) -> bytes:
        try:
            return self.accepted.recv(_FIRST_BYTES, socket.MSG_PEEK | socket.MSG_DONTWAIT)
        except OSError:
            # It has sent nothing yet, or `has_left` will find that it was reset.
            return b""

    def has_left(self) -> bool:
        return has_left(self.accepted)

    def admit(self) -> None:
        self.open(self.accepted)

    def turn_away(self, refusal: Refusal | None) -> None:
        # A client that has left, or has sent nothing, needs no reason.
        with self.accepted, suppress(OSError):
            # Closing with unread input would reset the connection, and discard the refusal.
            if refusal and (received := self.accepted.recv(1 << 16, socket.MSG_DONTWAIT)):
                self.accepted.send(_refusal_for(received, refusal), socket.MSG_DONTWAIT)


class WaitingProtocol(asyncio.Protocol):
    """Holds a connection that the event loop has accepted, until it is admitted."""

    def __init__(self, make: Callable[[], asyncio.Protocol | None], gate: PortGate) -> None:
        """`make` returns None once the port is closed."""
        self.host = ""
        self._make = make
        self._gate = gate
        self._received = b""
        self._transport: asyncio.Transport

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast("asyncio.Transport", transport)
        if peer := transport.get_extra_info("peername"):
            self.host = peer[0]
        if self._gate.admits_now(self.host):
            self.admit()
        else:
            self._gate.admission.enqueue(self._gate, self)

    def data_received(self, data: bytes) -> None:
        # Reading goes on for a while, because only that shows when the client leaves.
        self._received += data
        if len(self._received) > _FIRST_BYTES:
            self._transport.pause_reading()

    def peek(self) -> bytes:
        return self._received

    def has_left(self) -> bool:
        return self._transport.is_closing()

    def admit(self) -> None:
        transport = self._transport
        if transport.is_closing() or (protocol := self._make()) is None:
            transport.close()
            return
        transport.set_protocol(protocol)
        if len(self._received) > _FIRST_BYTES:
            transport.resume_reading()
        protocol.connection_made(transport)
        if self._received and not transport.is_closing():
            protocol.data_received(self._received)

    def turn_away(self, refusal: Refusal | None) -> None:
        if refusal and self._received and not self._transport.is_closing():
            self._transport.write(_refusal_for(self._received, refusal))
        self._transport.close()
