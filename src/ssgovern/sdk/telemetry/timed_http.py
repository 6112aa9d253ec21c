"""One blocking HTTP request with a deadline for the whole exchange.

A socket's own time-out limits each wait, so a peer that sends a byte now and then could hold a
thread for ever.
"""

from __future__ import annotations

import http.client
import io
import socket
import time
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from typing import Any, cast


class TimedSocket(io.RawIOBase):
    """Wraps a socket for `http.client`, and applies one deadline to the whole exchange.

    Closing this object leaves the socket open.
    """

    def __init__(self, connection: socket.socket, timeout_s: float) -> None:
        self._connection = connection
        self._deadline_s = time.monotonic() + timeout_s

    def _timed(self) -> socket.socket:
        left_s = self._deadline_s - time.monotonic()
        if left_s <= 0:
            raise TimeoutError("timed out")
        self._connection.settimeout(left_s)
        return self._connection

    def sendall(self, content: bytes) -> None:
        """Send all bytes before the deadline.

        A TLS socket's own `sendall` is not used, because it restarts its time-out for each piece.
        """
        left = memoryview(content)
        while left:
            left = left[self._timed().send(left) :]

    def makefile(self, _mode: str) -> io.BufferedReader[TimedSocket]:
        """Return a reader for the response, with the same deadline. It is a separate object,
        because `http.client` closes the reader and the socket separately.
        """
        return io.BufferedReader(TimedSocket(self._connection, self._deadline_s - time.monotonic()))

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        return self._timed().recv_into(buffer)


@contextmanager
def posted(
    connection: socket.socket, path: str, body: bytes, headers: Mapping[str, str], timeout_s: float
) -> Iterator[http.client.HTTPResponse]:
    """Send a request and yield its response. `headers` must name the host.

    Sending and reading raise OSError, which includes TimeoutError, or HTTPException.
    """
    exchange = http.client.HTTPConnection("unused")
    exchange.sock = cast("socket.socket", TimedSocket(connection, timeout_s))
    # A server that rejects the request may respond and close the connection before it has read the
    # body. So ignore a failure to send, and try to read the response.
    with suppress(ConnectionError):
        exchange.request("POST", path, body, dict(headers))
    with exchange.getresponse() as response:
        yield response
