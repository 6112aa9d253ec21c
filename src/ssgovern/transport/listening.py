"""Listen on one port at several addresses. If any bind fails, all sockets are closed.

Invariant: each turn of the loop accepts all waiting connections, unless descriptors are short.
With a `PortGate`, an accepted connection gets its protocol only once it is admitted.
"""

from __future__ import annotations

import asyncio
import errno
import logging
import resource
import socket
from collections.abc import Callable
from typing import NamedTuple, cast

from ssgovern import limits
from ssgovern.transport.admission import PortGate

log = logging.getLogger("ssgovern.node")

_TAKEN = (errno.EADDRINUSE, errno.EACCES, errno.EPERM)


class _WaitingSocket(NamedTuple):
    """A connection that we accepted ourselves. Without a transport, it is cheap to turn away."""

    acceptor: _Acceptor
    accepted: socket.socket

    def admit(self) -> None:
        self.acceptor.open(self.accepted)

    def turn_away(self) -> None:
        self.accepted.close()


class _WaitingProtocol(asyncio.Protocol):
    """Holds a connection that the event loop has accepted, until it is admitted."""

    def __init__(self, acceptor: _Acceptor, gate: PortGate) -> None:
        self._acceptor = acceptor
        self._gate = gate
        self._received = b""
        self._transport: asyncio.Transport

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast("asyncio.Transport", transport)
        if self._gate.only is not None and self._gate.admits_now(
            transport.get_extra_info("peername")
        ):
            self.admit()
        else:
            self._gate.admission.enqueue(self._gate.port, self)

    def data_received(self, data: bytes) -> None:
        # uvloop starts reading after `connection_made`, even if that paused the transport.
        self._received += data
        self._transport.pause_reading()

    def admit(self) -> None:
        transport = self._transport
        if self._acceptor.is_closed or transport.is_closing():
            self.turn_away()
            return
        protocol = self._acceptor.make()
        transport.set_protocol(protocol)
        transport.resume_reading()
        protocol.connection_made(transport)
        if self._received and not transport.is_closing():
            protocol.data_received(self._received)

    def turn_away(self) -> None:
        self._transport.close()


class _Acceptor:
    """The protocol factory of one host, which also accepts the other waiting connections.

    uvloop accepts one connection per turn. A busy loop has long turns, so clients that connect at
    the same time would wait for many seconds.
    """

    def __init__(
        self, make: Callable[[], asyncio.Protocol], backlog: int, gate: PortGate | None
    ) -> None:
        self.make = make
        self.is_closed = False
        self._gate = gate
        self._backlog = backlog
        self._sockets: list[socket.socket] = []
        self._opening: dict[asyncio.Task[None], socket.socket] = {}

    def serve(self, server: asyncio.Server) -> None:
        """Accept from a server's sockets, unless its loop accepts in batches, as asyncio's does."""
        if not issubclass(type(server), asyncio.Server):
            for each in server.sockets:
                self._sockets.append(socket.fromfd(each.fileno(), each.family, each.type))
                self._sockets[-1].settimeout(0.0)

    def close(self) -> None:
        """Stop accepting. Accepted connections that have no protocol yet are closed."""
        self.is_closed = True
        while self._sockets:
            self._sockets.pop().close()

    def __call__(self) -> asyncio.Protocol:
        for each in self._sockets:
            self._accept_waiting(each)
        # The peer's address is known only once the connection has a protocol.
        if self._gate is None or (self._gate.only is None and self._gate.admits_now(None)):
            return self.make()
        return _WaitingProtocol(self, self._gate)

    def _accept_waiting(self, listener: socket.socket) -> None:
        most, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
        for _ in range(self._backlog):
            try:
                accepted, peer = listener.accept()
            except BlockingIOError:
                return
            except OSError as error:
                # The loop's own accept handles an error that lasts.
                log.debug("cannot accept a connection: %s", error)
                return
            if 0 < most <= accepted.fileno() + limits.DESCRIPTORS_LAST:
                # The last descriptors are for the node's files, so a batch must not use them up.
                # The port rejects this connection, and reports the shortage.
                self.open(accepted)
                return
            if self._gate is None or self._gate.admits_now(peer):
                self.open(accepted)
            else:
                self._gate.admission.enqueue(self._gate.port, _WaitingSocket(self, accepted))

    def open(self, accepted: socket.socket) -> None:
        """Give an accepted connection its transport and protocol."""
        if self.is_closed:
            accepted.close()
            return
        task = asyncio.get_running_loop().create_task(self._open(accepted))
        self._opening[task] = accepted
        task.add_done_callback(self._on_opened)

    async def _open(self, accepted: socket.socket) -> None:
        if self.is_closed:
            accepted.close()
            return
        try:
            await asyncio.get_running_loop().connect_accepted_socket(self.make, accepted)
        except OSError as error:
            log.debug("cannot open an accepted connection: %s", error)
            accepted.close()

    def _on_opened(self, task: asyncio.Task[None]) -> None:
        accepted = self._opening.pop(task)
        if task.cancelled():
            accepted.close()
        else:
            task.result()


class Listening:
    """The sockets that listen on one port, one for each address."""

    def __init__(self) -> None:
        self._servers: list[asyncio.Server] = []
        self._acceptors: list[_Acceptor] = []

    @property
    def address(self) -> tuple[str, int]:
        """The host and port that the first socket is bound to."""
        host, port = self._servers[0].sockets[0].getsockname()[:2]
        return str(host), int(port)

    @property
    def hosts(self) -> list[str]:
        """The address of every socket."""
        return [each.getsockname()[0] for server in self._servers for each in server.sockets]

    def close(self) -> None:
        """Stop accepting connections."""
        for acceptor in self._acceptors:
            acceptor.close()
        for server in self._servers:
            server.close()

    def add(self, server: asyncio.Server, acceptor: _Acceptor) -> None:
        """Add a listening server and its protocol factory."""
        self._servers.append(server)
        self._acceptors.append(acceptor)
        acceptor.serve(server)


async def listen(
    make: Callable[[], asyncio.Protocol],
    host: str,
    port: int,
    *,
    backlog: int,
    gate: PortGate | None = None,
    is_shared: bool = False,
) -> Listening:
    """Listen on a comma-separated list of hosts. Raises OSError.

    `::` includes IPv4, unlike in asyncio. With port 0, the OS chooses one port for all hosts.
    With `is_shared`, other processes of the same user may listen on the port too.
    """
    loop = asyncio.get_running_loop()
    found = Listening()
    hosts = host.split(",")
    if "::" in hosts:
        hosts = ["::", *(each for each in hosts if each not in ("::", "0.0.0.0")), "0.0.0.0"]
    try:
        for each in hosts:
            acceptor = _Acceptor(make, backlog, gate)
            try:
                server = await loop.create_server(
                    acceptor, each, port, backlog=backlog, reuse_port=is_shared
                )
            except OSError as error:
                # Skip `::` if IPv6 is unavailable. IPv4 clients are still served on 0.0.0.0.
                if each == "::" and error.errno not in _TAKEN:
                    continue
                raise
            found.add(server, acceptor)
            port = found.address[1]
    except BaseException:
        found.close()
        raise
    return found
