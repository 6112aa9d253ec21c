"""A blocking pool of httpcore's HTTP/1.1 connections to one instance.

httpcore's own pool is too slow: because it serves any origin, it scans all its connections and
requests twice per request. That takes longer than applying all the rules to a call. This pool just
keeps its idle connections on a stack.

httpcore's own pool serves any origin, and so scans all its connections and requests twice for each
request, which costs more than all the rules of a call. Here the idle connections are a stack.
Invariant: at most `policy.max` connections are open, and each has at most one request.
"""

from __future__ import annotations

import threading
from collections import deque
from collections.abc import Callable, Iterator
from types import ModuleType
from typing import Any


class ConnectionStack:
    """A connection pool with only those methods of `ConnectionPool` that `Exchange` needs.

    `connect` creates a connection to the origin that it is given.
    """

    def __init__(self, core: ModuleType, connect: Callable[[Any], Any], size_max: int) -> None:
        self._core = core
        self._connect = connect
        self._size_max = size_max
        self._open: set[Any] = set()
        self._idle: deque[Any] = deque()
        """The idle connections, with the most recently used one last.

        They need no lock, because the operations of a deque are atomic.
        """
        self._changed = threading.Condition()
        self._waiting = 0

    def handle_request(self, request: Any) -> Any:
        """Return the response; closing its stream frees the connection."""
        while True:
            connection = self._take_idle() or self._take_any(request)
            try:
                response = connection.handle_request(request)
            except self._core.ConnectionNotAvailable:
                # The server has closed the connection. httpcore2 detects this only now, but has
                # sent nothing yet, so try another connection.
                self._discard(connection)
                continue
            except BaseException:
                self._discard(connection)
                raise
            response.stream = _StackedStream(response.stream, connection, self.give_back)
            return response

    def give_back(self, connection: Any) -> None:
        """Keep a connection for the next request, if it can serve one."""
        if connection not in self._open or not connection.is_available():
            self._discard(connection)
            return
        self._idle.append(connection)
        if self._waiting:
            self._wake_waiter()

    def close(self) -> None:
        """Close every connection, also those in use."""
        self._idle.clear()
        for connection in list(self._open):
            self._discard(connection)

    def _take_idle(self) -> Any:
        idle = self._idle
        try:
            if len(idle) > 1:
                # Check the oldest idle connection for expiry too: after a peak in load, it stays at
                # the bottom of the stack and would never be closed.
                oldest = idle.popleft()
                if oldest.has_expired():
                    self._discard(oldest)
                else:
                    idle.appendleft(oldest)
                    self._wake_waiter()
            while (connection := idle.pop()).has_expired():
                self._discard(connection)
        except IndexError:
            return None
        return connection

    def _take_any(self, request: Any) -> Any:
        timeout_s = request.extensions["timeout"].get("pool")
        with self._changed:
            self._waiting += 1
            try:
                connection = self._changed.wait_for(
                    lambda: self._take_idle() or self._add(request.url.origin), timeout_s
                )
            finally:
                self._waiting -= 1
        if connection is None:
            raise self._core.PoolTimeout(
                f"all {self._size_max} connections to the instance are busy"
            )
        return connection

    def _wake_waiter(self) -> None:
        with self._changed:
            self._changed.notify()

    def _add(self, origin: Any) -> Any:
        if len(self._open) >= self._size_max:
            return None
        connection = self._connect(origin)
        self._open.add(connection)
        return connection

    def _discard(self, connection: Any) -> None:
        connection.close()
        with self._changed:
            self._open.discard(connection)
            self._changed.notify()


class _StackedStream:
    """The body of a response, which holds its connection until it is closed."""

    __slots__ = ("_connection", "_give_back", "_stream")

    def __init__(self, stream: Any, connection: Any, give_back: Callable[[Any], None]) -> None:
        self._stream = stream
        self._connection = connection
        self._give_back = give_back

    def __iter__(self) -> Iterator[bytes]:
        try:
            yield from self._stream
        except BaseException:
            self.close()
            raise

    def close(self) -> None:
        connection, self._connection = self._connection, None
        if connection is not None:
            try:
                self._stream.close()
            finally:
                self._give_back(connection)
