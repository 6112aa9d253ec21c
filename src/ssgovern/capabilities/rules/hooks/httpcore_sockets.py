"""Makes httpcore connect to one chosen instance, whatever host the URL names.

Asynchronous connections use asyncio transports directly, for speed. By default httpcore would use
anyio, whose cancel scopes and extra turns of the event loop take more time than applying all the
rules to a call.
"""

from __future__ import annotations

import asyncio
import select
from ssl import SSLContext
from types import ModuleType
from typing import Any, cast

from ssgovern.capabilities.rules.hooks.httpcore_tls import TlsStream

_BUFFER_BYTES = 256 << 10
"""Reading from the socket pauses while this many received bytes wait in the buffer."""


class InstanceBackend:
    """A network backend for httpcore that connects to one instance, whatever host is requested."""

    def __init__(self, backend: Any, host: str, port: int) -> None:
        self._backend = backend
        self._host = host
        self._port = port

    def connect_tcp(self, host: str, port: int, **options: Any) -> Any:
        return self._backend.connect_tcp(self._host, self._port, **options)


class AsyncioBackend:
    """A network backend on asyncio's transports. `core` is httpcore or httpcore2."""

    def __init__(self, core: ModuleType) -> None:
        self._core = core

    async def connect_tcp(
        self, host: str, port: int, timeout: float | None = None, **_unset: None
    ) -> _AsyncioStream:
        loop = asyncio.get_running_loop()
        stream = _AsyncioStream(self._core, loop)
        try:
            async with asyncio.timeout(timeout):
                await loop.create_connection(lambda: stream, host, port)
        except TimeoutError as error:
            raise self._core.ConnectTimeout(f"{host}:{port} did not accept in time") from error
        except OSError as error:
            raise self._core.ConnectError(f"cannot connect to {host}:{port}: {error}") from error
        return stream


class _AsyncioStream(asyncio.Protocol):
    """httpcore's network stream. One task may read while another writes, as in HTTP/2."""

    _transport: asyncio.Transport

    def __init__(self, core: ModuleType, loop: asyncio.AbstractEventLoop) -> None:
        self._core = core
        self._loop = loop
        self._unread = b""
        self._is_lost = False
        self._error: Exception | None = None
        self._is_full = False
        self._waiters: dict[str, asyncio.Future[bool]] = {}

    # --- httpcore --------------------------------------------------------------------------

    async def read(self, max_bytes: int, timeout: float | None = None) -> bytes:
        if not (self._unread or self._is_lost or await self._wait("read", timeout)):
            raise self._core.ReadTimeout("the instance did not answer in time")
        unread = self._unread
        if not unread and self._error is not None:
            raise self._core.ReadError(str(self._error))
        self._unread = unread[max_bytes:]
        if len(unread) >= _BUFFER_BYTES > len(self._unread) and not self._transport.is_closing():
            self._transport.resume_reading()
        return unread[:max_bytes]

    async def write(self, buffer: bytes, timeout: float | None = None) -> None:
        if not buffer:
            return
        if self._transport.is_closing():
            raise self._core.WriteError("the connection is closed")
        self._transport.write(buffer)
        if self._is_full and not await self._wait("write", timeout):
            raise self._core.WriteTimeout("the instance did not read the request in time")

    def send(self, buffer: bytes) -> None:
        if not self._transport.is_closing():
            self._transport.write(buffer)

    async def start_tls(
        self, ssl_context: SSLContext, server_hostname: str, timeout: float | None = None
    ) -> TlsStream:
        return await TlsStream(self._core, self).start(ssl_context, server_hostname, timeout)

    async def aclose(self) -> None:
        if not self._loop.is_closed():
            self._transport.abort()
            # The socket is closed in the loop's next turn.
            await asyncio.sleep(0)

    def get_extra_info(self, name: str) -> Any:
        if name != "is_readable":
            names = {"client_addr": "sockname", "server_addr": "peername"}
            return self._transport.get_extra_info(names.get(name, name))
        if self._unread or self._transport.is_closing() or self._loop.is_closed():
            return True
        # The loop may not have noticed yet that the server has closed an idle connection.
        poll = select.poll()
        poll.register(self._transport.get_extra_info("socket"), select.POLLIN)
        return bool(poll.poll(0))

    # --- asyncio ---------------------------------------------------------------------------

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast("asyncio.Transport", transport)

    def data_received(self, data: bytes) -> None:
        self._unread += data
        if len(self._unread) >= _BUFFER_BYTES:
            self._transport.pause_reading()
        self._wake("read")

    def eof_received(self) -> None:
        self._is_lost = True
        self._wake("read")
        # Closing gracefully would wait for a server that no longer reads.
        self._transport.abort()

    def connection_lost(self, exc: Exception | None) -> None:
        self._is_lost, self._error = True, exc
        self._wake("read")
        self._wake("write")

    def pause_writing(self) -> None:
        self._is_full = True

    def resume_writing(self) -> None:
        self._is_full = False
        self._wake("write")

    async def _wait(self, direction: str, timeout_s: float | None) -> bool:
        """Wait until this direction of the stream is ready. Return False on a time-out."""
        waiter: asyncio.Future[bool] = self._loop.create_future()
        self._waiters[direction] = waiter
        if timeout_s is None:
            return await waiter
        timer = self._loop.call_later(timeout_s, self._wake, direction, False)  # noqa: FBT003
        try:
            return await waiter
        finally:
            timer.cancel()

    def _wake(self, direction: str, is_ready: bool = True) -> None:
        waiter = self._waiters.pop(direction, None)
        if waiter is not None and not waiter.done():
            waiter.set_result(is_ready)
