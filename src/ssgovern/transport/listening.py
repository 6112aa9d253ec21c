"""Listen on one port at several addresses. If any bind fails, all sockets are closed."""

from __future__ import annotations

import asyncio
import errno
from collections.abc import Callable

_TAKEN = (errno.EADDRINUSE, errno.EACCES, errno.EPERM)


class Listening:
    """The sockets that listen on one port, one for each address."""

    def __init__(self) -> None:
        self._servers: list[asyncio.Server] = []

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
        for server in self._servers:
            server.close()

    def add(self, server: asyncio.Server) -> None:
        """Add a listening server."""
        self._servers.append(server)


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
            try:
                server = await loop.create_server(make, each, port, backlog=backlog)
            except OSError as error:
                # Skip `::` if IPv6 is unavailable. IPv4 clients are still served on 0.0.0.0.
                if each == "::" and error.errno not in _TAKEN:
                    continue
                raise
            found.add(server)
            port = found.address[1]
    except BaseException:
        found.close()
        raise
    return found
