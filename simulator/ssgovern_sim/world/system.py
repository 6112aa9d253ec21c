"""The interface between a simulated kernel and its processes: addresses, errors, readiness.

The kernel side (`tcp`) refers to sockets only through these protocols.
"""

from __future__ import annotations

import os
from typing import Protocol

type Address = tuple[str, int]


class Acceptor(Protocol):
    """The socket that owns a listener."""

    def on_readable(self) -> None: ...


class EndpointOwner(Acceptor, Protocol):
    """The socket that owns one end of a connection."""

    def on_connected(self, error: OSError | None) -> None: ...

    def on_writable(self) -> None: ...


def os_error(code: int, message: str | None = None) -> OSError:
    """Return the exception the system raises for an errno."""
    return OSError(code, message or os.strerror(code))
