"""The send and receive buffers of a TCP byte stream.

Pure sequence-number bookkeeping, without time or network. Number 0 is the empty segment that
completes the handshake, data starts at 1, and the FIN consumes one more number.
"""

from __future__ import annotations

import collections
from dataclasses import dataclass
from typing import Final

type Bytes = bytes | bytearray | memoryview

# Read these constants as attributes of this module instead of importing them by name, because some
# simulations override them.
SEND_BUFFER_BYTES: Final = 256 * 1024
RECEIVE_BUFFER_BYTES: Final = 256 * 1024
SEGMENT_BYTES_MAX: Final = 64 * 1024


@dataclass(slots=True)
class TcpSegment:
    """The bytes `[start, end)` of a stream. A retransmission resends exactly the same segment."""

    start: int
    end: int
    payload: bytes
    is_last: bool = False


class SendStream:
    """The send buffer of a TCP endpoint.

    `start` is the first sequence number, which is 0 for the client and 1 for the server.
    """

    __slots__ = ("_last_queued", "_last_sent", "_limit", "_next", "_unsent", "unacked")

    def __init__(self, start: int) -> None:
        self._next = start
        # The end of the peer's receive window, exclusive.
        self._limit = 1 + RECEIVE_BUFFER_BYTES
        self._unsent = bytearray()
        self._last_queued = False
        self._last_sent = False
        self.unacked: collections.deque[TcpSegment] = collections.deque()

    @property
    def room(self) -> int:
        """Free buffer space in bytes."""
        in_flight = self._next - self.unacked[0].start if self.unacked else 0
        return SEND_BUFFER_BYTES - in_flight - len(self._unsent)

    @property
    def is_finishing(self) -> bool:
        return self._last_queued

    @property
    def is_finished(self) -> bool:
        """Whether the peer has acknowledged all data and the FIN."""
        return self._last_sent and not self.unacked

    @property
    def is_outstanding(self) -> bool:
        """Whether data is still unsent or unacknowledged.

        If so, a timer is needed to retransmit it or to probe the peer's window.
        """
        return bool(self.unacked) or bool(self._unsent)

    def write_through(self, payload: Bytes) -> TcpSegment | None:
        """Return the payload as one segment to send now, or None if `write` must buffer it."""
        start = self._next
        end = start + len(payload)
        if self._unsent or not 0 < start < end <= self._limit or end - start > SEGMENT_BYTES_MAX:
            return None
        segment = TcpSegment(start, end, bytes(payload))
        self._next = end
        self.unacked.append(segment)
        return segment

    def write(self, payload: Bytes) -> None:
        assert not self._last_queued, "nothing is written after the last segment"
        self._unsent += payload

    def finish(self) -> None:
        """Queue the FIN."""
        self._last_queued = True

    def next_segment(self) -> TcpSegment | None:
        """Return the next segment that fits the window, and mark it as sent."""
        start, unsent = self._next, self._unsent
        if start == 0:
            segment = TcpSegment(0, 1, b"")
        elif unsent:
            size = min(len(unsent), self._limit - start, SEGMENT_BYTES_MAX)
            if size <= 0:
                return None
            segment = TcpSegment(start, start + size, bytes(unsent[:size]))
            del unsent[:size]
        elif self._last_queued and not self._last_sent:
            self._last_sent = True
            segment = TcpSegment(start, start + 1, b"", is_last=True)
        else:
            return None
        self._next = segment.end
        self.unacked.append(segment)
        return segment

    def on_ack(self, upto: int, limit: int) -> bool:
        """Apply an acknowledgement and a window limit; return whether new data was acked."""
        if limit > self._limit:
            self._limit = limit
        unacked, advanced = self.unacked, False
        while unacked and unacked[0].end <= upto:
            unacked.popleft()
            advanced = True
        return advanced

    def discard(self) -> None:
        """Drop all unsent and unacknowledged data."""
        self._unsent.clear()
        self.unacked.clear()


class ReceiveStream:
    """The receive buffer. `start` is the first expected sequence number."""

    __slots__ = ("_beyond", "is_last_received", "next", "received")

    def __init__(self, start: int) -> None:
        self.next = start
        self.is_last_received = False
        self.received = bytearray()
        # Out-of-order segments, by their first sequence number.
        self._beyond: dict[int, TcpSegment] = {}

    @property
    def unread(self) -> int:
        return len(self.received)

    @property
    def limit(self) -> int:
        """The end of the receive window, exclusive."""
        return (self.next or 1) + RECEIVE_BUFFER_BYTES - len(self.received)

    def accept(self, segment: TcpSegment) -> bool:
        """Store a segment; return whether the stream advanced."""
        if segment.start != self.next:
            if segment.start > self.next:
                self._beyond[segment.start] = segment
            return False
        following: TcpSegment | None = segment
        while following is not None:
            self.next = following.end
            self.received += following.payload
            self.is_last_received = following.is_last
            following = self._beyond.pop(self.next, None) if self._beyond else None
        return True

    def read(self, count: int) -> bytes:
        """Remove and return up to `count` bytes."""
        received = self.received
        if count >= len(received):
            taken = bytes(received)
            received.clear()
        else:
            taken = bytes(received[:count])
            del received[:count]
        return taken
