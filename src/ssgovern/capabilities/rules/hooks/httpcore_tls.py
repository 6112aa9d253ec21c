"""TLS for an asynchronous network stream of httpcore.

asyncio's own TLS transport is not used, because it keeps a buffer of 256 KiB for each connection.
"""

from __future__ import annotations

import asyncio
import ssl
from types import ModuleType
from typing import Any, Protocol, Self

_READ_BYTES = 64 << 10


class TcpStream(Protocol):
    """The connection below TLS. Its methods raise httpcore's errors."""

    async def read(self, max_bytes: int, timeout: float | None = None) -> bytes:
        """Return the next bytes; the result is empty at the end of the stream."""

    async def write(self, buffer: bytes, timeout: float | None = None) -> None:
        """Send bytes, and wait while the peer does not read."""

    def send(self, buffer: bytes) -> None:
        """Send a few bytes without waiting."""

    async def aclose(self) -> None:
        """Close the connection."""

    def get_extra_info(self, name: str) -> Any:
        """Return a property of the connection."""


class TlsStream:
    """A TLS connection with the interface of httpcore's network stream.

    One task may read while another writes, which HTTP/2 needs.
    """

    _session: ssl.SSLObject

    def __init__(self, core: ModuleType, tcp: TcpStream) -> None:
        self._core = core
        self._tcp = tcp
        self._incoming, self._outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()

    async def start(self, context: ssl.SSLContext, name: str, timeout_s: float | None) -> Self:
        """Perform the TLS handshake with the server `name`. On failure, close the connection."""
        core = self._core
        try:
            async with asyncio.timeout(timeout_s):
                await self._shake_hands(context, name)
        except BaseException as error:
            await self.aclose()
            if isinstance(error, TimeoutError):
                raise core.ConnectTimeout("the TLS handshake did not end in time") from error
            if isinstance(error, (ssl.SSLError, core.NetworkError)):
                raise core.ConnectError(str(error)) from error
            raise
        return self

    async def _shake_hands(self, context: ssl.SSLContext, name: str) -> None:
        arguments = self._incoming, self._outgoing, False, name
        if type(context) is ssl.SSLContext:
            self._session = context.wrap_bio(*arguments)
        else:
            # This may be a context from the `truststore` package, whose `wrap_bio` reads the
            # system's certificates. That would block the loop, so use a thread.
            self._session = await asyncio.to_thread(context.wrap_bio, *arguments)
        while True:
            try:
                self._session.do_handshake()
            except ssl.SSLWantReadError:
                if not await self._receive(None):
                    raise self._core.ReadError("the instance ended the TLS handshake") from None
            else:
                self._tcp.send(self._outgoing.read())
                return

    async def _receive(self, timeout_s: float | None) -> bool:
        """Send any pending TLS output, then feed newly received bytes to the TLS session.

        Returns False if the peer has closed the connection.
        """
        if self._outgoing.pending:
            self._tcp.send(self._outgoing.read())
        return self._incoming.write(await self._tcp.read(_READ_BYTES, timeout_s)) > 0

    async def read(self, max_bytes: int, timeout: float | None = None) -> bytes:
        """Return decrypted bytes; the result is empty at the end of the stream.

        As in httpcore, it is no error if the connection ends without TLS's closing message.
        """
        while True:
            try:
                return self._session.read(max_bytes)
            except ssl.SSLWantReadError:
                pass
            except ssl.SSLError as error:
                raise self._core.ReadError(str(error)) from error
            if not await self._receive(timeout):
                return b""

    async def write(self, buffer: bytes, timeout: float | None = None) -> None:
        """Encrypt and send bytes."""
        if not buffer:
            return
        try:
            self._session.write(buffer)
        except ssl.SSLError as error:
            raise self._core.WriteError(str(error)) from error
        await self._tcp.write(self._outgoing.read(), timeout)

    async def aclose(self) -> None:
        """Close the connection."""
        await self._tcp.aclose()

    def get_extra_info(self, name: str) -> Any:
        """Return a property of the connection."""
        return self._session if name == "ssl_object" else self._tcp.get_extra_info(name)
