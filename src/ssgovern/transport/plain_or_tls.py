"""Accepts plain and TLS connections on one port, and tells them apart by their first byte.

This suits only protocols in which the client speaks first. Invariant: no connection waits here
without a bound. One that stays silent counts as plain, and the port's own limits then apply to it.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from functools import partial
from typing import cast

from ssgovern import limits
from ssgovern.transport.tls import TlsListener

_TLS_HANDSHAKE = b"\x16"
"""The first byte of a TLS client. No request of a protocol that we serve begins with it."""


class PlainOrTls:
    """Stands in for a `TlsListener` on one port."""

    def __init__(
        self,
        tls: TlsListener,
        *,
        silence_ms: int = limits.TLS_HANDSHAKE_MS,
        silent_max: int = limits.TLS_HANDSHAKES_MAX,
    ) -> None:
        self._tls = tls
        self.silence_s = silence_ms / 1000.0
        self.silent_max = silent_max
        self.silent: dict[_Undecided, None] = {}
        """The connections that have sent nothing yet, oldest first."""

    def accepting(
        self, make: Callable[[], asyncio.Protocol], plain_answer: bytes
    ) -> Callable[[], asyncio.Protocol]:
        """Wrap the protocol factory `make`, as `TlsListener.accepting` does."""
        return partial(_Undecided, self, make, self._tls.accepting(make, plain_answer))

    def stop(self) -> None:
        """Abort the connections that have no protocol yet."""
        for undecided in list(self.silent):
            undecided.transport.abort()
            undecided.connection_lost(None)


class _Undecided(asyncio.Protocol):
    """Holds a connection until its first byte arrives."""

    def __init__(
        self,
        port: PlainOrTls,
        plain: Callable[[], asyncio.Protocol],
        secure: Callable[[], asyncio.Protocol],
    ) -> None:
        self._port, self._plain, self._secure = port, plain, secure
        self.transport: asyncio.Transport
        self._timer: asyncio.TimerHandle

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        # uvloop's transports do not derive from asyncio.Transport, hence the cast.
        self.transport = cast("asyncio.Transport", transport)
        port = self._port
        self._timer = asyncio.get_running_loop().call_later(port.silence_s, self.data_received, b"")
        port.silent[self] = None
        if len(port.silent) > port.silent_max:
            next(iter(port.silent)).data_received(b"")

    def data_received(self, data: bytes) -> None:
        self.connection_lost(None)
        if self.transport.is_closing():
            return
        protocol = self._secure() if data.startswith(_TLS_HANDSHAKE) else self._plain()
        self.transport.set_protocol(protocol)
        protocol.connection_made(self.transport)
        if data and not self.transport.is_closing():
            protocol.data_received(data)

    def connection_lost(self, exc: Exception | None) -> None:
        self._timer.cancel()
        self._port.silent.pop(self, None)
