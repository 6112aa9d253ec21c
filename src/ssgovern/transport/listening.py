"""Listen on one port at several addresses. If any bind fails, all sockets are closed.

Invariant: each turn of the loop accepts all waiting connections, unless descriptors are short.
With a `PortGate`, an accepted connection gets its protocol only once it is admitted, and never if
its client has left meanwhile.
"""

from __future__ import annotations

import asyncio
import errno
import logging
import resource
import socket
from collections.abc import Callable

from ssgovern import limits
from ssgovern.transport.admission import PortGate
from ssgovern.transport.arrivals import WaitingProtocol, WaitingSocket, has_left

log = logging.getLogger("ssgovern.node")

_TAKEN = (errno.EADDRINUSE, errno.EACCES, errno.EPERM)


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
            for sock in server.sockets:
                self._sockets.append(socket.fromfd(sock.fileno(), sock.family, sock.type))
                self._sockets[-1].settimeout(0.0)

    def close(self) -> None:
        """Stop accepting. Accepted connections that have no protocol yet are closed."""
        self.is_closed = True
        while self._sockets:
            self._sockets.pop().close()
        if self._gate is not None:
            self._gate.admission.close_port(self._gate)

    def __call__(self) -> asyncio.Protocol:
        for listener in self._sockets:
            self._admit(self._accept_waiting(listener))
        return self.make() if self._gate is None else WaitingProtocol(self._maybe_make, self._gate)

    def _maybe_make(self) -> asyncio.Protocol | None:
        return None if self.is_closed else self.make()

    def _accept_waiting(self, listener: socket.socket) -> list[WaitingSocket]:
        most, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
        arrivals: list[WaitingSocket] = []
        for _ in range(self._backlog):
            try:
                accepted, peer = listener.accept()
            except BlockingIOError:
                break
            except OSError as error:
                # The loop's own accept handles an error that lasts.
                log.debug("cannot accept a connection: %s", error)
                break
            if 0 < most <= accepted.fileno() + limits.DESCRIPTORS_LAST:
                # The last descriptors are for the node's files, so a batch must not use them up.
                # The port rejects this connection, and reports the shortage.
                self.open(accepted)
                break
            if self._gate is not None and has_left(accepted):
                accepted.close()
            else:
                arrivals.append(WaitingSocket(accepted, peer[0], self.open))
        return arrivals

    def _admit(self, arrivals: list[WaitingSocket]) -> None:
        gate, delayed = self._gate, []
        # After a stall, the oldest connections of a batch are about to time out.
        for arrival in reversed(arrivals):
            if gate is None or gate.admits_now(arrival.host):
                arrival.admit()
            else:
                delayed.append(arrival)
        while gate is not None and delayed:
            gate.admission.enqueue(gate, delayed.pop())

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
        return [sock.getsockname()[0] for server in self._servers for sock in server.sockets]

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
        hosts = [
            "::",
            *(address for address in hosts if address not in ("::", "0.0.0.0")),
            "0.0.0.0",
        ]
    try:
        for address in hosts:
            acceptor = _Acceptor(make, backlog, gate)
            try:
                server = await loop.create_server(
                    acceptor, address, port, backlog=backlog, reuse_port=is_shared
                )
            except OSError as error:
                # Skip `::` if IPv6 is unavailable. IPv4 clients are still served on 0.0.0.0.
                if address == "::" and error.errno not in _TAKEN:
                    continue
                raise
            found.add(server, acceptor)
            port = found.address[1]
    except BaseException:
        found.close()
        raise
    return found
