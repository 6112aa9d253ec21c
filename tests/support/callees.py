"""Scripted instances of a service, over HTTP or gRPC, and every governed client behind one face."""

from __future__ import annotations

import asyncio
import socket
import threading
from collections.abc import Callable, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from importlib import import_module
from typing import Any

import aiohttp
import grpc
import requests

import ssgovern
from ssgovern.capabilities.rules.checking.documents import check_text
from ssgovern.sdk.blocking.thread import LoopThread
from ssgovern.sdk.calls.governor import governor_of
from ssgovern.sdk.hooks.rpc.statuses import code_of, status_of
from support.waiting import until

PATIENCE_S = 60.0


def publish_rules(registry: ssgovern.blocking.Registry, *documents: str) -> None:
    for text in documents:
        registry.configuration.publish(check_text(text).name.item, text, accept=["switch-off"])


@dataclass(frozen=True)
class Seen:
    """A request as an instance received it."""

    path: str
    headers: Mapping[str, str]
    body: bytes


class Callee:
    """An instance that answers with its name.

    `mode` is a status, `reset` (no answer), `half` (the head but no body) or `hang` (until `go` is
    set). The path `/stream` sends a second chunk once `go` is set.
    """

    def __init__(self, name: str, mode: int | str) -> None:
        self.name = name
        self.mode = mode
        self.seen: list[Seen] = []
        self.go = threading.Event()
        self.port = 0
        self.retry_after_s = 0


class HttpCallee(Callee):
    def __init__(self, name: str, mode: int | str, tls: Any = None) -> None:
        super().__init__(name, mode)
        self.connections: set[socket.socket] = set()
        self._server = ThreadingHTTPServer(("127.0.0.1", 0), _Handler)
        self._server.callee = self
        if tls is not None:
            self._server.socket = tls.wrap_socket(self._server.socket, server_side=True)
        self.port = self._server.server_port
        threading.Thread(target=self._server.serve_forever, args=(0.01,), daemon=True).start()

    def stop(self) -> None:
        self.go.set()
        self._server.shutdown()
        self._server.server_close()
        for connection in list(self.connections):
            with suppress(OSError):
                connection.shutdown(socket.SHUT_RDWR)


class _Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def handle(self) -> None:
        self.server.callee.connections.add(self.connection)
        with suppress(OSError):
            super().handle()
        self.server.callee.connections.discard(self.connection)

    def answer(self) -> None:
        callee = self.server.callee
        mode, name = callee.mode, callee.name.encode()
        headers = {key.lower(): ",".join(self.headers.get_all(key)) for key in self.headers}
        callee.seen.append(Seen(self.path, headers, self._body()))
        if mode == "hang":
            callee.go.wait(PATIENCE_S)
        self.close_connection = mode in ("reset", "half")
        if self.path.endswith("/moved"):
            self.wfile.write(b"HTTP/1.1 307 X\r\nLocation: /post\r\nContent-Length: 1\r\n\r\nx")
        elif self.path.endswith("/stream"):
            self.wfile.write(b"HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n1\r\na\r\n")
            callee.go.wait(PATIENCE_S)
            self.wfile.write(b"" if mode == "half" else b"1\r\nb\r\n0\r\n\r\n")
        elif mode != "reset":
            status = mode if isinstance(mode, int) else 200
            head = b"HTTP/1.1 %d X\r\nContent-Length: %d\r\n" % (status, len(name))
            if callee.retry_after_s:
                head += b"Retry-After: %d\r\n" % callee.retry_after_s
            if mode in ("marked", "marked-by-0.9"):
                head += b"Ssg-Failed: %d\r\n" % (2 if mode == "marked" else 1)
            self.wfile.write(head + b"\r\n")
            self.wfile.write(b"" if mode == "half" else name)

    do_GET = do_POST = answer  # noqa: N815

    def _body(self) -> bytes:
        if "transfer-encoding" not in self.headers:
            return self.rfile.read(int(self.headers.get("content-length", 0)))
        body = b""
        while size := int(self.rfile.readline(), 16):
            body += self.rfile.read(size + 2)[:-2]
        self.rfile.readline()
        return body


class RpcCallee(Callee, grpc.GenericRpcHandler):
    """Serves every method as a stream in both directions, which fits all four shapes."""

    def __init__(self, name: str, mode: int | str) -> None:
        super().__init__(name, mode)
        self._threads = ThreadPoolExecutor(8)
        self._server = grpc.server(self._threads, handlers=[self])
        self.port = self._server.add_insecure_port("127.0.0.1:0")
        self._server.start()

    def service(self, details: Any) -> Any:
        def answer(messages: Iterator[bytes], context: Any) -> Iterator[bytes]:
            headers = dict(context.invocation_metadata())
            self.seen.append(Seen(details.method, headers, b"".join(messages)))
            if self.mode == "hang":
                self.go.wait(PATIENCE_S)
            elif self.mode != 200:
                if pushback_ms := self.retry_after_s * 1000:
                    context.set_trailing_metadata([("grpc-retry-pushback-ms", str(pushback_ms))])
                context.abort(code_of(self.mode if isinstance(self.mode, int) else 503), self.name)
            if details.method.endswith("/stream"):
                yield b"a"
                self.go.wait(PATIENCE_S)
                yield b"b"
            else:
                yield self.name.encode()

        return grpc.stream_stream_rpc_method_handler(answer)

    def stop(self) -> None:
        self.go.set()
        self._server.stop(None).wait()
        self._threads.shutdown()


class Face:
    """One governed client. Methods block; asynchronous clients run in `loop`.

    `call` returns status and body. A body that is a list is streamed, so it cannot be replayed.
    `stream` returns functions that read the next chunk (b"" at the end) and that close it.
    """

    is_rpc = False
    loop: LoopThread | None = None
    connection_error: type[Exception]
    timeout_error: type[Exception]

    def call(
        self,
        host: str,
        path: str = "/get",
        headers: Mapping[str, str] | None = None,
        body: bytes | list[bytes] | None = None,
        timeout: float | None = None,
    ) -> tuple[int, bytes]:
        return self.run(self.request(host, path, headers or {}, body, timeout))

    def run(self, result: Any) -> Any:
        async def wait() -> Any:
            return await result

        return result if self.loop is None else self.loop.call(wait())


def _method(path: str) -> str:
    return "POST" if path in ("/post", "/moved") else "GET"


async def _produced(chunks: list[bytes]) -> Any:
    for chunk in chunks:
        yield chunk


class HttpxFace(Face):
    def __init__(self, registry: Any, name: str, **options: Any) -> None:
        library, self._ours = import_module(name), getattr(ssgovern, name)
        self.connection_error, self.timeout_error = library.TransportError, library.TimeoutException
        self.client = self._open(registry, options)
        assert type(self.client) in (library.Client, library.AsyncClient)

    def _open(self, registry: Any, options: Any) -> Any:
        return self._ours.blocking_client(registry, **options)

    def _built(self, host: str, path: str, headers: Any, content: Any, timeout: Any) -> Any:
        chosen = {} if timeout is None else {"timeout": timeout}
        url = f"{host}{path}" if "://" in host else f"http://{host}{path}"
        return self.client.build_request(
            _method(path), url, headers=headers, content=content, **chosen
        )

    def request(self, host: str, path: str, headers: Any, body: Any, timeout: Any) -> Any:
        content = iter(body) if isinstance(body, list) else body
        response = self.client.send(self._built(host, path, headers, content, timeout))
        return response.status_code, response.content

    def stream(self, host: str) -> tuple[Callable[[], bytes], Callable[[], object]]:
        response = self.client.send(self._built(host, "/stream", {}, None, None), stream=True)
        chunks = response.iter_bytes()
        return lambda: next(chunks, b""), response.close

    def close(self) -> None:
        self.client.close()


class AsyncHttpxFace(HttpxFace):
    def _open(self, registry: Any, options: Any) -> Any:
        self.loop = LoopThread()
        return self._ours.client(registry, **options)

    async def request(self, host: str, path: str, headers: Any, body: Any, timeout: Any) -> Any:
        content = _produced(body) if isinstance(body, list) else body
        response = await self.client.send(self._built(host, path, headers, content, timeout))
        return response.status_code, response.content

    def stream(self, host: str) -> tuple[Callable[[], bytes], Callable[[], object]]:
        request = self._built(host, "/stream", {}, None, None)
        response = self.run(self.client.send(request, stream=True))
        chunks = response.aiter_bytes()

        async def close() -> None:
            await response.aclose()
            async with asyncio.timeout(PATIENCE_S):
                await chunks.aclose()

        return lambda: self.run(anext(chunks, b"")), lambda: self.run(close())

    def close(self) -> None:
        self.run(self.client.aclose())
        self.loop.end()


class AiohttpFace(Face):
    connection_error, timeout_error = aiohttp.ClientError, TimeoutError

    def __init__(self, registry: Any, verify: Any = True, **options: Any) -> None:
        self.loop, self._tls = LoopThread(), verify
        self.client = self.loop.call_sync(lambda: ssgovern.aiohttp.session(registry, **options))
        assert type(self.client) is aiohttp.ClientSession

    async def request(self, host: str, path: str, headers: Any, body: Any, timeout: Any) -> Any:
        async with self.client.request(
            _method(path),
            f"{host}{path}" if "://" in host else f"http://{host}{path}",
            headers=headers,
            data=_produced(body) if isinstance(body, list) else body,
            timeout=aiohttp.ClientTimeout(timeout),
            ssl=self._tls,
        ) as response:
            return response.status, await response.read()

    def stream(self, host: str) -> tuple[Callable[[], bytes], Callable[[], object]]:
        response = self.run(self.client.get(f"http://{host}/stream"))

        async def read() -> bytes:
            return await response.content.readany()

        return lambda: self.run(read()), lambda: self.loop.call_sync(response.close)

    def close(self) -> None:
        async def close() -> None:
            # The oldest aiohttp does not wait for the peer's end of a TLS shutdown.
            idle = [
                protocol for pool in self.client.connector._conns.values() for protocol, _ in pool
            ]
            sockets = [
                protocol.transport.get_extra_info("socket")
                for protocol in idle
                if protocol.transport
            ]
            await self.client.close()
            await until(lambda: all(sock.fileno() < 0 for sock in sockets if sock))

        self.run(close())
        self.loop.end()


class RequestsFace(Face):
    connection_error, timeout_error = requests.RequestException, requests.Timeout

    def __init__(self, registry: Any, verify: Any = True, **options: Any) -> None:
        self.client, self._tls = ssgovern.requests.session(registry, **options), verify
        assert isinstance(self.client, requests.Session)

    def request(self, host: str, path: str, headers: Any, body: Any, timeout: Any) -> Any:
        response = self.client.request(
            _method(path),
            f"{host}{path}" if "://" in host else f"http://{host}{path}",
            headers=headers,
            data=iter(body) if isinstance(body, list) else body,
            timeout=timeout,
            verify=self._tls,
        )
        return response.status_code, response.content

    def stream(self, host: str) -> tuple[Callable[[], bytes], Callable[[], object]]:
        response = self.client.get(f"http://{host}/stream", stream=True)
        chunks = response.iter_content(None)
        return lambda: next(chunks, b""), response.close

    def close(self) -> None:
        self.client.close()


class RpcFace(Face):
    is_rpc = True
    connection_error = timeout_error = grpc.RpcError

    def __init__(self, registry: Any, **options: Any) -> None:
        self._registry, self._options = registry, options
        self._channels: dict[str, Any] = {}
        self._make: Any = ssgovern.grpc.blocking_channel

    def channel(self, host: str) -> Any:
        if host not in self._channels:
            self._channels[host] = self._make(
                host, self._registry, **{"idempotent": ["get"], **self._options}
            )
        return self._channels[host]

    def _start(self, host: str, path: str, headers: Any, body: Any, timeout: Any) -> Any:
        options = {"metadata": tuple(headers.items()), "timeout": timeout}
        if isinstance(body, list):
            return self.channel(host).stream_unary(path)(iter(body), **options)
        return self.channel(host).unary_unary(path)(body or b"", **options)

    def request(self, *arguments: Any) -> Any:
        try:
            return 200, self._start(*arguments)
        except grpc.RpcError as error:
            return _answered(error)

    def stream(self, host: str) -> tuple[Callable[[], bytes], Callable[[], object]]:
        rpc = self.channel(host).unary_stream("/stream")(b"")
        return lambda: next(rpc, b""), rpc.cancel

    def close(self) -> None:
        for channel in self._channels.values():
            self.run(channel.close())


class AioRpcFace(RpcFace):
    def __init__(self, registry: Any, **options: Any) -> None:
        super().__init__(registry, **options)
        self.loop, self._make = LoopThread(), ssgovern.grpc.channel

    async def request(self, *arguments: Any) -> Any:
        try:
            return 200, await self._start(*arguments)
        except grpc.aio.AioRpcError as error:
            return _answered(error)

    def stream(self, host: str) -> tuple[Callable[[], bytes], Callable[[], object]]:
        rpc = self.loop.call_sync(lambda: self.channel(host).unary_stream("/stream")(b""))
        return lambda: self.run(rpc.read()) or b"", lambda: self.loop.call_sync(rpc.cancel)

    def close(self) -> None:
        super().close()
        self._channels.clear()
        self.loop.end()


def _answered(error: Any) -> tuple[int, bytes]:
    """Return an error from a callee or a rule, whose details are one word, as an answer."""
    if " " in error.details():
        raise error
    return status_of(error.code()), error.details().encode()


FACES: dict[str, Callable[..., Face]] = {
    "httpx": lambda registry, **options: AsyncHttpxFace(registry, "httpx", **options),
    "httpx-blocking": lambda registry, **options: HttpxFace(registry, "httpx", **options),
    "httpx2": lambda registry, **options: AsyncHttpxFace(registry, "httpx2", **options),
    "httpx2-blocking": lambda registry, **options: HttpxFace(registry, "httpx2", **options),
    "aiohttp": AiohttpFace,
    "requests": RequestsFace,
    "grpc": AioRpcFace,
    "grpc-blocking": RpcFace,
}


class Scene:
    """A service, its instances and rules, and one client."""

    def __init__(self, registry: ssgovern.blocking.Registry, service: str, face: Face) -> None:
        self.registry, self.service, self.face = registry, service, face
        self.governor = governor_of(registry)
        self.callees: list[Any] = []

    def callee(self, name: str, mode: int | str = 200, *, is_registered: bool = True) -> Callee:
        callee = (RpcCallee if self.face.is_rpc else HttpCallee)(name, mode)
        self.callees.append(callee)
        if is_registered:
            callee.registration = self.register(callee.port, name)
        return callee

    def register(self, port: int, version: str = "") -> Any:
        return self.registry.register(self.service, host="127.0.0.1", port=port, version=version)

    def rules(self, **by_kind: str) -> None:
        for kind, rule in by_kind.items():
            publish_rules(self.registry, f"kind: {kind}\nservice: {self.service}\nrules: [{rule}]")

    def call(self, *arguments: Any, **named: Any) -> tuple[int, bytes]:
        return self.face.call(self.service, *arguments, **named)

    def in_flight(self) -> int:
        return sum(limit.in_use or 0 for limit in self.governor.state().limits)

    def reopen(self, name: str, **options: Any) -> Any:
        """Replace the client by one with these options, and return the library's object."""
        self.face.close()
        self.face = FACES[name](self.registry, **options)
        return self.face.channel(self.service) if self.face.is_rpc else self.face.client

    def close(self) -> None:
        for callee in self.callees:
            callee.go.set()
        self.face.close()
        for callee in self.callees:
            callee.stop()
