"""Ports for the servers that tests start, which no other test and no outgoing connection can take.

A process claims a block of ports by binding the block's first number for UDP. The kernel grants
that to one process, whatever its user or checkout, and releases it when the process ends. A port
therefore stays reserved before its server starts, and while the server restarts.
"""

from __future__ import annotations

import atexit
import errno
import secrets
import socket
import threading
import time
from collections import deque
from collections.abc import Iterator
from contextlib import contextmanager

BLOCK_SIZE = 50
_BLOCKS = [index for index in range(20_000, 32_000, BLOCK_SIZE) if index // 1000 % 2 == 0]
"""Below the ports of outgoing connections.

Every other thousand is left out, because a Nacos port also takes the port 1000 above it, for gRPC.
"""
_BLOCKS_HELD_MAX = 8
"""A process with this many blocks reuses its oldest one, and leaves the rest to other processes."""


def _claim(number: int) -> socket.socket | None:
    """Return a socket that holds the number until it is closed, or None if the number is held."""
    claim = socket.socket(type=socket.SOCK_DGRAM)
    try:
        claim.bind(("127.0.0.1", number))
    except OSError as error:
        claim.close()
        if error.errno != errno.EADDRINUSE:
            raise
        return None
    return claim


def is_unused(port: int) -> bool:
    with socket.socket() as probe:
        # Ignore lingering connections, as servers do.
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            probe.bind(("127.0.0.1", port))
        except OSError:
            return False
    return True


class PortPool:
    """The blocks of one process."""

    def __init__(self) -> None:
        self._claims: deque[socket.socket] = deque()
        self._remaining = range(0)
        self._lock = threading.Lock()

    def take(self, count: int = 1) -> int:
        """Return the first of `count` consecutive free ports."""
        assert count < BLOCK_SIZE, "consecutive ports must fit in one block"
        with self._lock:
            for _ in range(BLOCK_SIZE * _BLOCKS_HELD_MAX):
                if len(self._remaining) < count:
                    self._remaining = self._next_block()
                ports, self._remaining = self._remaining[:count], self._remaining[count:]
                if all(map(is_unused, ports)):
                    return ports[0]
        raise AssertionError("servers listen on all ports of this process")

    def _next_block(self) -> range:
        # A random start avoids the ports that clients left over from an earlier run still dial.
        start = secrets.randbelow(len(_BLOCKS))
        unclaimed = filter(None, map(_claim, _BLOCKS[start:] + _BLOCKS[:start]))
        if len(self._claims) < _BLOCKS_HELD_MAX and (claim := next(unclaimed, None)):
            self._claims.append(claim)
        else:
            assert len(self._claims) > 1, "other processes hold all ports: use fewer workers"
            self._claims.rotate(-1)
        first = self._claims[-1].getsockname()[1]
        return range(first + 1, first + BLOCK_SIZE)

    def close(self) -> None:
        for claim in self._claims:
            claim.close()


_POOL = PortPool()
atexit.register(_POOL.close)
free_port = _POOL.take


@contextmanager
def fixed_ports(first: int) -> Iterator[None]:
    """Wait until no other test uses the ports from `first` on, which stored data prescribes."""
    while (claim := _claim(first)) is None:
        time.sleep(0.1)
    with claim:
        yield
