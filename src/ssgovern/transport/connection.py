"""A framed connection with write buffer limits.

Received frames are passed to `on_frame` synchronously and in order; their bodies are opaque. A
protocol error closes only this connection.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from typing import cast

from ssgovern import limits
from ssgovern.errors import RemoteProtocolError
from ssgovern.model import instance_id
from ssgovern.wire.frames import CheckedFrameReader, Frame, FrameReader


class FrameConnection(asyncio.Protocol):
    """Base class for both ends of a framed connection. Subclasses implement the `on_` methods."""

    __slots__ = ("_reader", "_write_paused", "address", "closed_here", "peer", "transport")

    def __init__(self, body_bytes_max: int = limits.FRAME_BODY_BYTES_MAX) -> None:
        self._reader = FrameReader(body_bytes_max)
        self._write_paused = False
        self.transport: asyncio.Transport | None = None
        self.address = ""
        """The peer's address without its port."""
        self.peer = ""
        self.closed_here = False
        """Whether this end initiated the close."""

    # --- for subclasses --------------------------------------------------------------------

    def on_open(self) -> None:
        """Called when the connection becomes usable."""

    def on_frame(self, frame: Frame) -> None:
        """Handle a received frame. Raising RemoteProtocolError closes the connection."""
        raise NotImplementedError

    def on_protocol_error(self, error: RemoteProtocolError) -> None:
        """Called when the peer violates the protocol. Overrides must close the connection."""
        self.abort()

    def on_congested(self) -> None:
        """Called when the write buffer exceeds the soft limit."""

    def on_writable(self) -> None:
        """Called when the write buffer has drained after congestion."""

    def on_closed(self, cause: Exception | None) -> None:
        """Called when the connection has closed. No frames are delivered afterwards."""

    @property
    def certificate(self) -> bool:
        """Whether the peer presented a verified certificate."""
        return self.transport is not None and bool(self.transport.get_extra_info("peercert"))

    # --- sending ---------------------------------------------------------------------------

    @property
    def is_open(self) -> bool:
        """Whether frames can be sent."""
        return self.transport is not None and not self.transport.is_closing()

    @property
    def outbound_bytes(self) -> int:
        """The number of bytes in the write buffer."""
        return 0 if self.transport is None else self.transport.get_write_buffer_size()

    @property
    def is_congested(self) -> bool:
        """Whether the write buffer exceeded the soft limit and has not yet drained."""
        return self._write_paused

    def send(self, data: bytes) -> None:
        """Queue encoded frames for sending, or drop them silently if the connection is closing."""
        transport = self.transport
        if transport is not None and not transport.is_closing():
            transport.write(data)

    def send_all(self, chunks: Sequence[bytes]) -> None:
        """Queue several chunks in one write, so that no other data comes between them."""
        transport = self.transport
        if transport is not None and not transport.is_closing():
            transport.writelines(chunks)

    def close(self) -> None:
        """Close after flushing the write buffer."""
        self.closed_here = True
        if self.transport is not None:
            self.transport.close()

    def abort(self) -> None:
        """Close immediately, discarding the write buffer."""
        self.closed_here = True
        if self.transport is not None:
            self.transport.abort()

    def hand_over(self, successor: FrameConnection) -> None:
        """Transfer the connection to `successor`, then call `connection_lost` on this protocol.

        Raises RemoteProtocolError if the peer has already sent data beyond the current frame.
        """
        transport = self.transport
        assert transport is not None, "hand_over requires an open connection"
        if self._reader.buffered_bytes or self._write_paused:
            raise RemoteProtocolError(f"{self.peer} sent more data before it got a response")
        transport.set_protocol(successor)
        successor.connection_made(transport)
        self.connection_lost(None)

    def accept_bodies(self, body_bytes_max: int) -> None:
        """Set the maximum body size of subsequent frames."""
        self._reader.body_bytes_max = body_bytes_max

    def expect_checksums(self) -> None:
        """Require a checksum on subsequent frames.

        Raises RemoteProtocolError if the peer sent more data before the switch.
        """
        if self._reader.buffered_bytes:
            raise RemoteProtocolError(f"{self.peer} sent more data before it got a response")
        self._reader = CheckedFrameReader()

    # --- asyncio.Protocol ------------------------------------------------------------------

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        # uvloop's transports do not derive from asyncio.Transport, hence the cast.
        self.transport = cast("asyncio.Transport", transport)
        self.transport.set_write_buffer_limits(
            high=limits.OUTBOUND_SOFT_BYTES, low=limits.OUTBOUND_SOFT_BYTES // 4
        )
        peer = transport.get_extra_info("peername")
        self.address = str(peer[0]) if peer else "?"
        self.peer = instance_id(self.address, peer[1]) if peer else "?"
        self.on_open()

    def data_received(self, data: bytes) -> None:
        reader = self._reader
        reader.receive_data(data)
        try:
            while (frame := reader.next_frame()) is not None:
                self.on_frame(frame)
        except RemoteProtocolError as error:
            self.on_protocol_error(error)

    def pause_writing(self) -> None:
        self._write_paused = True
        self.on_congested()

    def resume_writing(self) -> None:
        self._write_paused = False
        self.on_writable()

    def connection_lost(self, exc: Exception | None) -> None:
        # Drop the transport, because asyncio's transports raise if used after `connection_lost`.
        self.transport = None
        self.on_closed(exc)
