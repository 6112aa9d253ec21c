"""A service in the test's own process, which fails as told and keeps the requests it receives."""

from __future__ import annotations

import threading
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from email.message import Message
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import NamedTuple

import httpx

from harness.spring_programs import START_S, SpringSite


class Received(NamedTuple):
    port: int
    headers: Message
    body: bytes


class ScriptedService:
    """Its instances share one script: the path `/hang-503` hangs once, and then answers 503."""

    def __init__(self, spring: SpringSite) -> None:
        self.received: list[Received] = []
        self.ports: list[int] = []
        self._url = f"http://127.0.0.1:{spring.http_port}/api/v1/namespaces/default/services"

    def register(self, port: int) -> None:
        listed = {"host": "127.0.0.1", "port": port, "ephemeral": False}
        url = f"{self._url}/default/flaky/instances/{port}"
        httpx.put(url, json=listed, timeout=START_S, trust_env=False).raise_for_status()

    def deregister(self, port: int) -> None:
        url = f"{self._url}/default/flaky/instances/{port}"
        httpx.delete(url, timeout=START_S, trust_env=False).raise_for_status()

    def answer(self, request: BaseHTTPRequestHandler) -> None:
        steps = request.path.rpartition("/")[2].split("-")
        step = steps[min(len(self.received), len(steps) - 1)]
        port = request.connection.getsockname()[1]
        self.received.append(Received(port, request.headers, _body_of(request)))
        if step == "hang":
            with suppress(ConnectionError):
                request.rfile.read(1)  # until the caller closes the connection
        elif step == "later":
            request.send_response(429)
            request.send_header("Retry-After", "600")
            request.send_header("Connection", "close")
            request.end_headers()
        elif step == "drip":
            request.send_response(200)
            request.send_header("Content-Length", "20")
            request.send_header("Connection", "close")
            request.end_headers()
            for _ in range(20):
                request.wfile.write(b".")
                time.sleep(0.1)
        elif step != "reset":
            request.send_response(int(step))
            request.send_header("Content-Length", str(len(step)))
            request.send_header("Connection", "close")
            request.send_header(f"x-step-{step}", "1")
            request.end_headers()
            request.wfile.write(step.encode())
        request.close_connection = True


def _body_of(request: BaseHTTPRequestHandler) -> bytes:
    if "chunked" not in request.headers.get("transfer-encoding", ""):
        return request.rfile.read(int(request.headers.get("content-length", 0)))
    body = b""
    while size := int(request.rfile.readline(), 16):
        body += request.rfile.read(size + 2)[:-2]
    request.rfile.readline()
    return body


@contextmanager
def scripted_service(spring: SpringSite) -> Iterator[ScriptedService]:
    """Run two instances of the service `flaky`."""
    service = ScriptedService(spring)

    class Handler(BaseHTTPRequestHandler):
        protocol_version = "HTTP/1.1"

        def do_GET(self) -> None:
            service.answer(self)

        do_PUT = do_POST = do_GET  # noqa: N815

        def log_request(self, *_: object) -> None:
            """Keep a failing test's output short."""

    with ExitStack() as stack:
        for _ in range(2):
            server = stack.enter_context(ThreadingHTTPServer(("127.0.0.1", 0), Handler))
            threading.Thread(target=server.serve_forever, daemon=True).start()
            stack.callback(server.shutdown)
            service.ports.append(server.server_port)
            service.register(server.server_port)
        yield service
