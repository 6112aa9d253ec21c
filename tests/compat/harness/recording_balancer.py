"""A load balancer that records the plain HTTP exchanges, and a stream's, that pass through it."""

from __future__ import annotations

import json
import re
import socket
import threading
from collections.abc import Iterable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from io import BufferedIOBase
from itertools import count
from socketserver import StreamRequestHandler, ThreadingTCPServer
from typing import Any

from websockets.frames import Opcode
from websockets.protocol import Protocol, Side


@dataclass
class Exchange:
    """One request, and its response once that has come."""

    connection: int
    target: int
    method: str
    url: str
    request: Any
    status: int = 0
    response: Any = None

    @property
    def route(self) -> str:
        """The last part of the path."""
        return self.url.partition("?")[0].rpartition("/")[2]


def _read_message(source: BufferedIOBase) -> tuple[bytes, bytes]:
    """Return the head and the body of a message. Raises EOFError if the peer has closed."""
    head = b""
    while not head.endswith(b"\r\n\r\n"):
        if not (line := source.readline()):
            raise EOFError
        head += line
    assert b"transfer-encoding" not in head.lower(), "the starter's messages have a length"
    length = re.search(rb"(?im)^content-length: *(\d+)", head)
    return head, source.read(int(length[1]) if length else 0)


class RecordingBalancer(ThreadingTCPServer):
    """Gives each new connection to the first of `targets` that accepts it."""

    def __init__(self, targets: Iterable[int], *, passes_upgrade: bool) -> None:
        super().__init__(("127.0.0.1", 0), _Forwarder)
        self.address = f"127.0.0.1:{self.server_address[1]}"
        self.targets = list(targets)
        self.exchanges: list[Exchange] = []
        self.connections: dict[int, tuple[socket.socket, socket.socket]] = {}
        """The sockets to the client and to the node of each open connection, by its number."""
        self.numbers = count(1)
        self.passes_upgrade = passes_upgrade
        self.heartbeats = self.pings = 0
        """The clients' heartbeats, and those of them that ask for a response."""

    def of(self, route: str) -> list[Exchange]:
        """Return the exchanges whose path ends with `route`."""
        return [exchange for exchange in [*self.exchanges] if exchange.route == route]


class _Forwarder(StreamRequestHandler):
    server: RecordingBalancer

    def handle(self) -> None:
        for target in self.server.targets:
            try:
                node = socket.create_connection(("127.0.0.1", target))
            except ConnectionRefusedError:
                continue
            number = next(self.server.numbers)
            self.server.connections[number] = self.connection, node
            # Either side may be killed, and closing passes that on.
            with node, node.makefile("rb") as responses, suppress(EOFError, OSError):
                while True:
                    self._forward(number, target, node, responses)
            del self.server.connections[number]
            return

    def _forward(
        self, number: int, target: int, node: socket.socket, responses: BufferedIOBase
    ) -> None:
        head, body = _read_message(self.rfile)
        method, url = head.decode().split()[:2]
        if not self.server.passes_upgrade:
            head = re.sub(rb"(?im)^upgrade:.*\n", b"", head)
        exchange = Exchange(number, target, method, url, json.loads(body or "null"))
        self.server.exchanges.append(exchange)
        node.sendall(head + body)
        head, body = _read_message(responses)
        exchange.response = json.loads(body or "null")
        exchange.status = int(head.split()[1])
        self.wfile.write(head + body)
        if exchange.status == 101:
            self._forward_stream(number, target, node, responses)
            raise EOFError

    def _forward_stream(self, number, target, node, responses):
        """Record each message as an exchange. A poll has the route `all`."""
        open_requests = {}

        def on_request(message):
            url = "all" if "poll" in message else message["path"]
            exchange = Exchange(number, target, "MESSAGE", url, message)
            open_requests[message["request"]] = exchange
            self.server.exchanges.append(exchange)

        def on_response(message):
            if message["status"] == 206:
                return
            exchange = open_requests.pop(message["request"])
            exchange.status, exchange.response = message["status"], message["body"]

        pump = responses, self.connection, Side.CLIENT, on_response
        back = threading.Thread(target=self._pump, args=pump)
        back.start()
        self._pump(self.rfile, node, Side.SERVER, on_request)
        back.join()

    def _pump(self, source, sink, side, on_message):
        frames = Protocol(side, max_size=None)
        with suppress(OSError):
            while received := source.read1():
                frames.receive_data(received)
                for frame in frames.events_received():
                    if side is Side.SERVER and frame.opcode in (Opcode.PING, Opcode.PONG):
                        self.server.heartbeats += 1
                        self.server.pings += frame.opcode is Opcode.PING
                    if frame.opcode is Opcode.TEXT:
                        on_message(json.loads(bytes(frame.data)))
                sink.sendall(received)
        with suppress(OSError):
            sink.shutdown(socket.SHUT_RDWR)


@contextmanager
def recording(*targets: int, passes_upgrade: bool = True) -> Iterator[RecordingBalancer]:
    with RecordingBalancer(targets, passes_upgrade=passes_upgrade) as balancer:
        thread = threading.Thread(target=balancer.serve_forever)
        thread.start()
        try:
            yield balancer
        finally:
            balancer.shutdown()
            thread.join()
            for pair in [*balancer.connections.values()]:
                for sock in pair:
                    with suppress(OSError):
                        sock.shutdown(socket.SHUT_RDWR)
