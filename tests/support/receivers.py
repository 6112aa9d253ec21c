"""A loopback HTTP server that stands in for another system, and records what it receives."""

from __future__ import annotations

import gzip
import ssl
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import NamedTuple


class Received(NamedTuple):
    path: str
    headers: dict[str, str]
    body: bytes
    client_port: int


class RecordingServer(ThreadingHTTPServer):
    """Answers with `replies` in turn and then with 200, but only while `is_open` is set."""

    def __init__(self, tls: ssl.SSLContext | None) -> None:
        super().__init__(("127.0.0.1", 0), _Recorder)
        if tls is not None:
            self.socket = tls.wrap_socket(self.socket, server_side=True)
        self.url = f"{'https' if tls else 'http'}://127.0.0.1:{self.server_port}"
        self.received: list[Received] = []
        self.replies: list[tuple[int, bytes]] = []
        self.is_open = threading.Event()
        self.is_open.set()


class _Recorder(BaseHTTPRequestHandler):
    server: RecordingServer
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def do_POST(self) -> None:
        headers = {name.lower(): value for name, value in self.headers.items()}
        body = self.rfile.read(int(headers["content-length"]))
        if headers.get("content-encoding") == "gzip":
            body = gzip.decompress(body)
        status, reply = self.server.replies.pop(0) if self.server.replies else (200, b"")
        self.server.received.append(Received(self.path, headers, body, self.client_address[1]))
        self.server.is_open.wait()
        with suppress(ConnectionError):
            self.send_response(status)
            self.send_header("content-length", str(len(reply)))
            self.end_headers()
            self.wfile.write(reply)

    def log_message(self, *_: object) -> None:
        """Keep the test's output clean."""


@contextmanager
def recording(tls: ssl.SSLContext | None = None) -> Iterator[RecordingServer]:
    """Run a server during the block."""
    with RecordingServer(tls) as server:
        thread = threading.Thread(target=server.serve_forever, args=(0.01,))
        thread.start()
        try:
            yield server
        finally:
            server.is_open.set()
            server.shutdown()
            thread.join()
