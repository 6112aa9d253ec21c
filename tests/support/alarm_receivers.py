"""Mock receivers of alarms on loopback: one for HTTP, and one for SMTP."""

from __future__ import annotations

import base64
import json
import socketserver
import ssl
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from http.server import BaseHTTPRequestHandler
from typing import Any, NamedTuple


class ReceivedPost(NamedTuple):
    path: str
    headers: dict[str, str]
    body: bytes

    @property
    def document(self) -> Any:
        return json.loads(self.body)


class MockReceiver(socketserver.ThreadingTCPServer):
    """Records what it receives. `answers` are used up first; status 0 closes without an answer."""

    def __init__(self, handler: Any, tls: ssl.SSLContext | None, host: str = "127.0.0.1") -> None:
        super().__init__((host, 0), handler)
        self.address = f"{host}:{self.server_address[1]}"
        self.tls = tls
        if tls is not None and handler is HookHandler:
            self.socket = tls.wrap_socket(self.socket, server_side=True)
        self.answers: list[tuple[int, str]] = []
        self.headers: list[tuple[str, str]] = []
        self.posts: list[ReceivedPost] = []
        self.gets: list[str] = []
        self.greetings: list[bytes] = []
        self.mails: list[bytes] = []
        self.logins: list[tuple[bytes, bool]] = []
        """Each login, and whether it was encrypted."""

    def events(self) -> list[tuple[str, str]]:
        """Return the name and the change of every event that a webhook received."""
        return [
            (event["name"], event["change"])
            for post in self.posts
            for event in post.document["events"]
        ]


class HookHandler(BaseHTTPRequestHandler):
    server: MockReceiver

    def do_GET(self) -> None:
        self.server.gets.append(self.path)
        self.send_response(204)
        self.end_headers()

    def do_POST(self) -> None:
        body = self.rfile.read(int(self.headers["content-length"]))
        headers = {name.lower(): value for name, value in self.headers.items()}
        self.server.posts.append(ReceivedPost(self.path, headers, body))
        status, text = self.server.answers.pop(0) if self.server.answers else (200, '{"code":0}')
        if status:
            self.send_response(status)
            for name, value in (("location", "/elsewhere"), *self.server.headers):
                self.send_header(name, value)
            self.send_header("content-length", str(len(text.encode())))
            self.end_headers()
            self.wfile.write(text.encode())

    def log_message(self, format: str, *args: Any) -> None:  # noqa: A002
        """Stay quiet."""


class MailHandler(socketserver.BaseRequestHandler):
    server: MockReceiver

    def handle(self) -> None:
        with suppress(OSError):
            self.request.sendall(b"220 mock\r\n")
            while self._obey(self._line()):
                pass
        self.request.close()

    def _line(self) -> bytes:
        line = b""
        while not line.endswith(b"\n") and (byte := self.request.recv(1)):
            line += byte
        return line

    def _obey(self, line: bytes) -> bool:
        server, verb, reply = self.server, line[:4].upper(), "250 ok"
        if verb == b"EHLO":
            server.greetings.append(line.split()[1])
            reply = f"250-mock\r\n{'250-STARTTLS' if server.tls else '250-HELP'}\r\n250 AUTH PLAIN"
        elif verb == b"STAR" and server.tls:
            self.request.sendall(b"220 go ahead\r\n")
            self.request = server.tls.wrap_socket(self.request, server_side=True)
            return True
        elif verb == b"AUTH":
            is_encrypted = isinstance(self.request, ssl.SSLSocket)
            server.logins.append((base64.b64decode(line.split()[2]), is_encrypted))
            reply = "235 ok"
        elif verb == b"DATA":
            self.request.sendall(b"354 go ahead\r\n")
            mail = b""
            while (part := self._line()) not in (b".\r\n", b""):
                mail += part
            server.mails.append(mail)
            status, text = server.answers.pop(0) if server.answers else (250, "ok")
            if not status:
                return False
            reply = f"{status} {text}"
        self.request.sendall(f"{reply}\r\n".encode())
        return verb not in (b"QUIT", b"")


@contextmanager
def receiving(
    handler: Any = HookHandler, tls: ssl.SSLContext | None = None
) -> Iterator[MockReceiver]:
    """Run a receiver during the block. `tls` is for HTTPS or STARTTLS."""
    with MockReceiver(handler, tls) as server:
        thread = threading.Thread(target=server.serve_forever, args=(0.01,))
        thread.start()
        try:
            yield server
        finally:
            server.shutdown()
            thread.join()
