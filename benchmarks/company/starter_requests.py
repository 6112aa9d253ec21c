"""How a modelled starter sends a request: the starter's class `Nodes`, on the JDK's connections.

The JDK keeps an idle connection for 5 s, and reuses the newest one. A request tries each node once,
beginning with the one that answered last. After a failure, it goes to a random other node.
A node has 3 s beyond the wait that the request asks for.
"""

import asyncio
import json
import random
import time
from collections.abc import Iterator
from contextlib import suppress
from typing import Any

from benchmarks.company.fleet import FAILURES, Fleet
from benchmarks.company.http_clients import HttpExchange
from benchmarks.company.plan import CompanyProgram
from benchmarks.company.starter_stream import NodeStream
from benchmarks.harness.contender import HOST
from benchmarks.harness.load import LoadError
from ssgovern.transport.tls import TlsError

PATIENCE_S = 3.0
_KEPT_S = 5.0
_RETRY_S, _OVERLOADED_RETRY_FACTOR = 0.5, 6
_TURNED_AWAY_AFTER_S = 1.5
_SWITCHING, _UNAVAILABLE = 101, 503
_RETRIED = (408, 421)
_encode = json.JSONEncoder(separators=(",", ":")).encode


class RejectedError(LoadError):
    """A node has answered that the request itself is wrong, so no other node is asked."""

    def __init__(self, status: int, body: bytes) -> None:
        super().__init__(f"status {status}: {body[:200]!r}")
        self.status = status


class ConnectionPool:
    """The connections of one JVM."""

    def __init__(self, fleet: Fleet, program: CompanyProgram) -> None:
        self._fleet, self._program = fleet, program
        self._idle: dict[int, list[tuple[HttpExchange, asyncio.TimerHandle]]] = {}

    async def exchange(self, port: int, request: bytes, wait_s: float) -> tuple[int, bytes]:
        """Return the status and the body of the response. Raises one of `FAILURES`."""
        if (connection := self._take(port)) is None:
            await self._fleet.until_turn()
            async with asyncio.timeout(PATIENCE_S):
                connection = await self._fleet.dial(self._program, port, HttpExchange)
        try:
            async with asyncio.timeout(wait_s + PATIENCE_S):
                status, body = await connection.exchange(request)
        except BaseException:
            connection.transport.abort()
            raise
        if not status:
            raise EOFError("the connection was closed")
        expiry = asyncio.get_running_loop().call_later(_KEPT_S, self._expire, port, connection)
        self._idle.setdefault(port, []).append((connection, expiry))
        return status, body

    def _take(self, port: int) -> HttpExchange | None:
        while idle := self._idle.get(port):
            connection, expiry = idle.pop()
            expiry.cancel()
            if not connection.transport.is_closing():
                return connection
        return None

    def _expire(self, port: int, connection: HttpExchange) -> None:
        self._idle[port] = [entry for entry in self._idle[port] if entry[0] is not connection]
        connection.transport.close()

    def close_last(self, port: int) -> None:
        """Close the connection that has just carried a response."""
        if (connection := self._take(port)) is not None:
            connection.transport.close()

    def close(self) -> None:
        """Close the idle connections."""
        for port in self._idle:
            while (connection := self._take(port)) is not None:
                connection.transport.close()


class NodeRequests:
    """Sends requests to the HTTP API of a program's namespace."""

    def __init__(self, fleet: Fleet, program: CompanyProgram, pool: ConnectionPool) -> None:
        self._count = len(fleet.installation.servers)
        self.current = random.randrange(self._count)
        """The index of the node that gets the next request."""
        self.was_refused = False
        """Whether a node has been full or overloaded in the last round of attempts."""
        self.streams: dict[int, NodeStream] = {}
        """The latest stream, by its node. It may have ended."""
        self.needs_poll = False
        """Whether an upgrade has failed, and no poll has been answered since."""
        self._fleet, self._program, self._pool = fleet, program, pool
        self._prefix = f"/api/v1/namespaces/{program.service.namespace}/"
        self._token = token = fleet.installation.team_tokens[program.service.team]
        self._headers = (
            f"authorization: Bearer {token}\r\naccept: application/json\r\n"
            f"content-type: application/json\r\nUser-Agent: Java/17\r\nHost: {HOST}\r\n"
            "Connection: keep-alive\r\n"
        )

    async def send(
        self, method: str, path: str, body: object = None, *, lease: str = "", wait_s: float = 0.0
    ) -> Any:
        """Try each node once. Returns the JSON of the answer, or None if all nodes failed.

        Raises RejectedError.
        """
        for node in self.attempts():
            answer = await self.send_to(node, method, path, body, lease=lease, wait_s=wait_s)
            if answer is not None:
                return answer
        return None

    async def pause(self) -> None:
        """Wait as the registrar does after all nodes have failed."""
        factor = _OVERLOADED_RETRY_FACTOR if self.was_refused else 1
        await asyncio.sleep(_RETRY_S * factor * random.uniform(0.5, 1.5))

    def attempts(self) -> Iterator[int]:
        """Yield each node once. Asking for the next one means that the last one has failed."""
        node, failed, self.was_refused = self.current, set[int](), False
        while len(failed) < self._count:
            yield node
            failed.add(node)
            if self.current in failed:
                self.leave(failed if len(failed) < self._count else {node})
            node = self.current

    def leave(self, nodes: set[int]) -> None:
        """Choose another node than these at random, if there is one."""
        if others := [index for index in range(self._count) if index not in nodes]:
            self.current = random.choice(others)

    async def open_stream(self, node: int, path: str) -> bool:
        """Close the present stream, and open another. Return whether to go on with this node."""
        self.close_stream()
        began_s, stream = time.monotonic(), None
        try:
            await self._fleet.until_turn()
            async with asyncio.timeout(PATIENCE_S):
                stream = await self._fleet.dial(
                    self._program, self._fleet.port("http", node), NodeStream
                )
            async with asyncio.timeout(PATIENCE_S):
                status = await stream.upgrade(f"ws://{HOST}{self._prefix}{path}", self._token)
        except FAILURES as error:
            if stream is not None:
                stream.transport.abort()
            self._on_failure(error, began_s)
            self.needs_poll = not isinstance(error, ConnectionRefusedError)
            return False
        self.needs_poll = status != _SWITCHING
        if self.needs_poll:
            stream.transport.close()
        else:
            self.streams = {node: stream}
        return True

    def close_stream(self) -> None:
        """End the present stream, if there is one."""
        for stream in self.streams.values():
            stream.close()
        self.streams = {}

    def body_of(self, response: Any) -> Any:
        """Return the body of a stream's response, or None for a failure. Raises RejectedError."""
        status = response["status"] if response else _UNAVAILABLE
        if status >= 500 or status in _RETRIED:
            self.was_refused |= "overloaded" in str(response)
            self._fleet.count_failure("requests", LoadError(f"{response!s:.200}"))
            return None
        if status >= 300:
            raise RejectedError(status, str(response).encode())
        return response["body"] or {}

    def _on_failure(self, error: Exception, began_s: float) -> None:
        is_turned_away = time.monotonic() - began_s >= _TURNED_AWAY_AFTER_S
        self.was_refused |= isinstance(error, TlsError) and is_turned_away
        self._fleet.count_failure("requests", error)

    async def send_to(
        self, node: int, method: str, path: str, body: object, *, lease: str = "", wait_s: float
    ) -> Any:
        """Return the JSON of one node's answer, or None if it failed. Raises RejectedError."""
        if (stream := self.streams.get(node)) and stream.is_open and "?" not in path:
            response = None
            with suppress(TimeoutError):
                async with asyncio.timeout(wait_s + PATIENCE_S):
                    message = {"method": method, "path": path, "body": body, "lease": lease}
                    response = await stream.send(message)
            return self.body_of(response)
        content = b"" if body is None else _encode(body).encode()
        head = f"{method} {self._prefix}{path} HTTP/1.1\r\n{self._headers}"
        if lease:
            head += f"lease: {lease}\r\n"
        if method != "GET":
            head += f"Content-Length: {len(content)}\r\n"
        port, request = self._fleet.port("http", node), f"{head}\r\n".encode() + content
        began_s = time.monotonic()
        try:
            status, answer = await self._pool.exchange(port, request, wait_s)
            if status == _UNAVAILABLE:
                self.was_refused |= b"overloaded" in answer
                self._pool.close_last(port)
            if status >= 500 or status in _RETRIED:
                raise LoadError(f"status {status}: {answer[:200]!r}")
        except FAILURES as error:
            self._on_failure(error, began_s)
            return None
        if status >= 300:
            raise RejectedError(status, answer)
        return json.loads(answer or b"{}")
