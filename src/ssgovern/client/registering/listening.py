"""Finds out from this process's own sockets whether it listens at a port.

Connecting to the port would prove nothing, because another program may be listening there.
"""

from __future__ import annotations

import os
import socket
import stat
from contextlib import suppress

from ssgovern.model.hosts import is_loopback


def listening_at(place: int | str) -> str | None:
    """Check whether this process listens at `place`, which is a port or a Unix socket's path.

    Returns the host to which the port is bound, or the socket's path. Returns None if the process
    does not listen there, or not yet.
    """
    for name in os.listdir("/dev/fd"):
        # Skip descriptors that were closed since the listing, and sockets that have no address.
        with suppress(OSError):
            if not stat.S_ISSOCK(os.fstat(int(name)).st_mode):
                continue
            with socket.socket(fileno=os.dup(int(name))) as found:
                if not found.getsockopt(socket.SOL_SOCKET, socket.SO_ACCEPTCONN):
                    continue
                address = found.getsockname()
            if isinstance(address, tuple) and address[1] == place:
                return str(address[0])
            if isinstance(address, str) and address == place:
                return address
    return None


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
