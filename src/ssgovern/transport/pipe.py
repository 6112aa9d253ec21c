"""A connection between two protocols of one event loop, without a socket.

Invariants: bytes arrive in order and in a later turn of the loop, as from a socket; a writer is
paused while its unread bytes exceed its limit; `close` delivers what was written, `abort` does not.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterable
from contextvars import Context

_READ_BYTES_MAX = 256 << 10
"""As much as one read of a socket returns, so that a long message does not stall the loop."""


class PipeEnd(asyncio.Transport):
    """The transport of one of the two protocols."""

    def __init__(self, protocol: asyncio.Protocol, address: tuple[str, int]) -> None:
        super().__init__({"peername": address, "sockname": address})
        self.other: PipeEnd | None = None
        """None once the connection is lost."""
        self._protocol = protocol
        self._loop = asyncio.get_running_loop()
        self._context = Context()
        """A reader must not see the context variables of a task that happens to write."""
        self._unread = bytearray()
        self._high_bytes, self._low_bytes = 64 << 10, 16 << 10
        self._is_due = self._is_closing = self._is_read_paused = self._is_write_paused = False

    def write(self, data: bytes | bytearray | memoryview) -> None:
        if self._is_closing:
            return
        self._unread += data
        self._deliver_soon()
        if len(self._unread) > self._high_bytes and not self._is_write_paused:
            self._is_write_paused = True
            self._protocol.pause_writing()

    def writelines(self, list_of_data: Iterable[bytes | bytearray | memoryview]) -> None:
        self.write(b"".join(list_of_data))

    def get_write_buffer_size(self) -> int:
        return len(self._unread)

    def set_write_buffer_limits(self, high: int | None = None, low: int | None = None) -> None:
        self._high_bytes = self._high_bytes if high is None else high
        self._low_bytes = self._high_bytes // 4 if low is None else low

    def pause_reading(self) -> None:
        self._is_read_paused = True

    def resume_reading(self) -> None:
        self._is_read_paused = False
        if self.other is not None:
            self.other._deliver_soon()

    def is_closing(self) -> bool:
        return self._is_closing

    def close(self) -> None:
        self._is_closing = True
        self._deliver_soon()
        # Nothing more is read here, so the other end must not wait for that.
        self.resume_reading()

    def abort(self) -> None:
        self._unread.clear()
        self.close()

    def _deliver_soon(self) -> None:
        if not self._is_due:
            self._is_due = True
            self._loop.call_soon(self._deliver, context=self._context)

    def _deliver(self) -> None:
        self._is_due = False
        if (reader := self.other) is None:
            return
        if reader._is_closing:
            self._unread.clear()
        elif self._unread and not reader._is_read_paused:
            received = bytes(self._unread[:_READ_BYTES_MAX])
            del self._unread[:_READ_BYTES_MAX]
            if self._unread:
                self._deliver_soon()
            reader._protocol.data_received(received)
        if self._is_closing and not self._unread:
            self.other = reader.other = None
            reader._is_closing = True
            for end in self, reader:
                end._protocol.connection_lost(None)
        elif self._is_write_paused and len(self._unread) <= self._low_bytes:
            self._is_write_paused = False
            self._protocol.resume_writing()


def connect_pipe(
    client: asyncio.Protocol, server: asyncio.Protocol, address: tuple[str, int]
) -> None:
    """Connect two protocols. Both ends report `address` as their own and as their peer's."""
    near, far = PipeEnd(client, address), PipeEnd(server, address)
    near.other, far.other = far, near
    client.connection_made(near)
    server.connection_made(far)
