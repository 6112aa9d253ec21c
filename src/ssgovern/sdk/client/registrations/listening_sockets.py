"""Finds out from this process's own sockets whether it listens at a port.

Connecting to the port would prove nothing, because another program may be listening there.
"""

from __future__ import annotations

import _socket
import os
import socket
import stat
from contextlib import suppress
from typing import NamedTuple

from ssgovern.model.hosts import is_loopback

_LEAVE_MODE = socket.SOCK_STREAM | getattr(socket, "SOCK_NONBLOCK", 0)
"""Python does not change the blocking mode of a descriptor that it believes to be non-blocking."""


class ListeningSocket(NamedTuple):
    """A socket on which this process listens."""

    place: int | str
    """The port, or the path of a Unix socket."""
    address: str
    """The host to which the port is bound, or the path."""
    inode: int


def listening_sockets() -> list[ListeningSocket]:
    """Return the sockets on which this process listens."""
    found = []
    for name in os.listdir("/dev/fd"):
        # Skip descriptors that were closed since the listing, and sockets that have no address.
        with suppress(OSError):
            status = os.fstat(int(name))
            if not stat.S_ISSOCK(status.st_mode):
                continue
            # gevent's `socket.socket` would make the application's own sockets non-blocking.
            duplicate = _socket.socket(type=_LEAVE_MODE, fileno=os.dup(int(name)))
            try:
                if not duplicate.getsockopt(socket.SOL_SOCKET, socket.SO_ACCEPTCONN):
                    continue
                address = duplicate.getsockname()
            finally:
                duplicate.close()
            if isinstance(address, tuple):
                found.append(ListeningSocket(address[1], str(address[0]), status.st_ino))
            elif isinstance(address, str):
                found.append(ListeningSocket(address, address, status.st_ino))
    return found


def listening_at(place: int | str) -> ListeningSocket | None:
    """Return the socket on which this process listens at a port or path; None if it does not."""
    return next(
        (
            listening_socket
            for listening_socket in listening_sockets()
            if listening_socket.place == place
        ),
        None,
    )


def is_reached(host: str, address: str) -> bool:
    """Return whether connections to `host` can reach a server that is bound to `address`.

    They cannot if the server is bound to loopback and `host` is not a loopback address.
    """
    return is_loopback(host) or not is_loopback(address)


def place_of(port: int, listen: int | str | None) -> int | str:
    """Return where the server listens: `listen` if it is given, else the registered port."""
    place = port if listen is None else listen
    # A port from the environment is a string.
    return int(place) if str(place).isdecimal() else place
