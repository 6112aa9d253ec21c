"""Listen on one port at several addresses. If any bind fails, all sockets are closed.

Invariant: each turn of the loop accepts all waiting connections, unless descriptors are short.
"""

from __future__ import annotations

import asyncio
import errno
import logging
import resource
import socket
from collections.abc import Callable

from ssgovern import limits

log = logging.getLogger("ssgovern.node")

_TAKEN = (errno.EADDRINUSE, errno.EACCES, errno.EPERM)


class _Acceptor:
    """The protocol factory of one host, which also accepts the other waiting connections.

    uvloop accepts one connection per turn. A busy loop has long turns, so clients that connect at
    the same time would wait for many seconds.
    """

    def __init__(self, make: Callable[[], asyncio.Protocol], backlog: int) -> None:
        self._make = make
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
        while self._sockets:
            self._sockets.pop().close()

    def __call__(self) -> asyncio.Protocol:
        for each in self._sockets:
            self._accept_waiting(each)
        return self._make()

    def _accept_waiting(self, listener: socket.socket) -> None:
        most, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
        for _ in range(self._backlog):
            try:
                accepted, _ = listener.accept()
            except BlockingIOError:
                return
            except OSError as error:
                # The loop's own accept handles an error that lasts.
                log.debug("cannot accept a connection: %s", error)
                return
            task = asyncio.get_running_loop().create_task(self._open(accepted))
            self._opening[task] = accepted
            task.add_done_callback(self._on_opened)
            if 0 < most <= accepted.fileno() + limits.DESCRIPTORS_LAST:
                # The last descriptors are for the node's files, so a batch must not use them up.
                return

    async def _open(self, accepted: socket.socket) -> None:
        if not self._sockets:
            accepted.close()
            return
        try:
            await asyncio.get_running_loop().connect_accepted_socket(self._make, accepted)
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
    make: Callable[[], asyncio.Protocol], host: str, port: int, *, backlog: int
) -> Listening:
    """Listen on a comma-separated list of hosts. Raises OSError.

    `::` includes IPv4, unlike in asyncio. With port 0, the OS chooses one port for all hosts.
    """
    loop = asyncio.get_running_loop()
    found = Listening()
    hosts = host.split(",")
    if "::" in hosts:
        hosts = ["::", *(each for each in hosts if each not in ("::", "0.0.0.0")), "0.0.0.0"]
    try:
        for each in hosts:
            acceptor = _Acceptor(make, backlog)
            try:
                server = await loop.create_server(acceptor, each, port, backlog=backlog)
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
