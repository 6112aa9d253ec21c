"""The simulated sockets of one process, which connect its event loop to the simulated kernel.

To asyncio's transports they look like non-blocking `socket.socket` objects. Readiness is level
triggered, as with a selector: as long as a watched socket is ready, its callback runs once in each
batch of callbacks. TCP itself is simulated in `ssgovern_sim.world.tcp`.
"""

from __future__ import annotations

import errno
import socket
from asyncio import Future
from collections.abc import Iterable
from typing import Final

from ssgovern.transport.keepalive import LAST_RECEIVED, TCP_INFO, TCP_KEEPIDLE, TCP_KEEPINTVL
from ssgovern_sim.world.handles import HandleLoop, SimHandle
from ssgovern_sim.world.streams import Bytes
from ssgovern_sim.world.system import Address, os_error
from ssgovern_sim.world.tcp import Endpoint, Listener

# The socket options that every simulated socket accepts. Setting one mostly just stores its value.
# Setting `SO_KEEPALIVE` on a connection also starts keepalive, with the times that were stored
# earlier.
_HARMLESS_OPTIONS: Final = frozenset(
    {
        (socket.IPPROTO_TCP, socket.TCP_NODELAY),
        (socket.SOL_SOCKET, socket.SO_KEEPALIVE),
        (socket.SOL_SOCKET, socket.SO_REUSEADDR),
        (socket.IPPROTO_TCP, TCP_KEEPIDLE),
        (socket.IPPROTO_TCP, TCP_KEEPINTVL),
        (socket.IPPROTO_TCP, getattr(socket, "TCP_KEEPCNT", -1)),
    }
)
# Fall back to Linux's option number, so that simulations also run on systems without the option.
_TCP_USER_TIMEOUT: Final = getattr(socket, "TCP_USER_TIMEOUT", 18)


class DescriptorLoop(HandleLoop):
    """The base of a loop that owns descriptors."""

    def adopt(self, descriptor: Descriptor) -> int:
        """Register a descriptor and return its number."""
        raise NotImplementedError

    def forget(self, fd: int) -> None:
        """Unregister a closed descriptor."""
        raise NotImplementedError


class Descriptor:
    """A file descriptor that a loop can watch for readiness."""

    family: Final = socket.AF_INET
    type: Final = socket.SOCK_STREAM
    proto: Final = socket.IPPROTO_TCP
    platform: Final = "linux"

    def __init__(self, loop: DescriptorLoop) -> None:
        self._loop = loop
        self._fd = loop.adopt(self)
        self._reader: SimHandle | None = None
        self._writer: SimHandle | None = None
        # Whether the read or write callback is already in the loop's queue.
        self._read_signalled = False
        self._write_signalled = False
        self._options: dict[tuple[int, int], int] = {}

    def fileno(self) -> int:
        return self._fd

    def is_readable(self) -> bool:
        raise NotImplementedError

    def is_writable(self) -> bool:
        return False

    def release(self) -> None:
        """Close the underlying kernel object."""
        raise NotImplementedError

    def close(self) -> None:
        if self._fd < 0:
            return
        self.unwatch_read()
        self.unwatch_write()
        self._loop.forget(self._fd)
        self._fd = -1
        self.release()

    # Readiness

    def on_readable(self) -> None:
        """Queue the read callback, if there is one and it is not queued yet."""
        if self._reader is not None and not self._read_signalled and self.is_readable():
            self._read_signalled = True
            self._loop._signal(self._reader)

    def on_writable(self) -> None:
        """Queue the write callback, if there is one and it is not queued yet."""
        if self._writer is not None and not self._write_signalled and self.is_writable():
            self._write_signalled = True
            self._loop._signal(self._writer)

    def watch_read(self, handle: SimHandle) -> SimHandle:
        self.unwatch_read()
        self._reader = handle
        self.on_readable()
        return handle

    def watch_write(self, handle: SimHandle) -> SimHandle:
        self.unwatch_write()
        self._writer = handle
        self.on_writable()
        return handle

    def unwatch_read(self) -> bool:
        if self._reader is None:
            return False
        self._reader.cancel()
        self._reader = None
        self._read_signalled = False
        return True

    def unwatch_write(self) -> bool:
        if self._writer is None:
            return False
        self._writer.cancel()
        self._writer = None
        self._write_signalled = False
        return True

    # Options

    def setsockopt(self, level: int, option: int, value: int) -> None:
        if (level, option) not in _HARMLESS_OPTIONS:
            raise os_error(errno.ENOPROTOOPT)
        self._options[level, option] = value

    def getsockopt(self, level: int, option: int, size: int = 0) -> int | bytes:
        return self._options.get((level, option), 0)


class StreamSocket(Descriptor):
    """A process's socket for one end of a connection."""

    def __init__(self, loop: DescriptorLoop, endpoint: Endpoint) -> None:
        super().__init__(loop)
        self._endpoint = endpoint
        endpoint.owner = self
        # Set on outgoing connections; resolved when the handshake ends.
        self.connected: Future[None] | None = None

    def on_connected(self, error: OSError | None) -> None:
        if self.connected is not None:
            self._loop.call_soon(_settle, self.connected, error)

    def is_readable(self) -> bool:
        return self._endpoint.is_readable()

    def is_writable(self) -> bool:
        return self._endpoint.is_writable()

    def recv(self, count: int) -> bytes:
        self._read_signalled = False
        try:
            return self._endpoint.receive(count)
        finally:
            self.on_readable()

    def recv_into(self, buffer: bytearray | memoryview) -> int:
        received = self.recv(len(buffer))
        buffer[: len(received)] = received
        return len(received)

    def send(self, payload: Bytes) -> int:
        self._write_signalled = False
        try:
            return self._endpoint.send(payload)
        finally:
            self.on_writable()

    def sendmsg(self, payloads: Iterable[Bytes]) -> int:
        return self.send(b"".join(payloads))

    def shutdown(self, how: int) -> None:
        if how != socket.SHUT_WR:
            raise NotImplementedError("the simulator shuts down the writing side only")
        self._endpoint.finish()

    def release(self) -> None:
        self._endpoint.close()

    def getsockname(self) -> Address:
        return self._endpoint.local

    def getpeername(self) -> Address:
        return self._endpoint.remote

    def setsockopt(self, level: int, option: int, value: int) -> None:
        if (level, option) == (socket.IPPROTO_TCP, _TCP_USER_TIMEOUT):
            self._options[level, option] = value
            self._endpoint.set_user_timeout(value / 1000)
        else:
            super().setsockopt(level, option, value)
        if (level, option) == (socket.SOL_SOCKET, socket.SO_KEEPALIVE) and value:
            # The defaults are Linux's.
            self._endpoint.keep_alive(
                self._options.get((socket.IPPROTO_TCP, TCP_KEEPIDLE), 7200),
                self._options.get((socket.IPPROTO_TCP, TCP_KEEPINTVL), 75),
            )

    def getsockopt(self, level: int, option: int, size: int = 0) -> int | bytes:
        if (level, option) == (socket.IPPROTO_TCP, TCP_INFO):
            age_ms = int(self._endpoint.since_last_packet_s() * 1000.0)
            return LAST_RECEIVED.pack(age_ms, age_ms)
        return super().getsockopt(level, option, size)


class ListeningSocket(Descriptor):
    """A bound port; connections are refused until `listen`."""

    def __init__(self, loop: DescriptorLoop, listener: Listener) -> None:
        super().__init__(loop)
        self._listener = listener
        listener.owner = self

    def listen(self, backlog: int) -> None:
        self._listener.backlog = backlog

    def is_readable(self) -> bool:
        return bool(self._listener.queue)

    def accept(self) -> StreamSocket | None:
        """Return the next connection, or None."""
        self._read_signalled = False
        queue = self._listener.queue
        connection = StreamSocket(self._loop, queue.popleft()) if queue else None
        self.on_readable()
        return connection

    def release(self) -> None:
        self._listener.close()

    def getsockname(self) -> Address:
        return self._listener.address


def _settle(waiter: Future[None], error: OSError | None) -> None:
    if waiter.done():
        return
    if error is None:
        waiter.set_result(None)
    else:
        waiter.set_exception(error)
