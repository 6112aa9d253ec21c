"""Tells a client of the wrong protocol why it is refused, and logs the refusals of a port."""

from __future__ import annotations

import asyncio
import logging
import math
from collections.abc import Hashable

from ssgovern import limits
from ssgovern.errors import RemoteProtocolError
from ssgovern.transport.http2 import PREFACE, Http2Server

log = logging.getLogger("ssgovern.node")

TLS_HELLO = b"\x16\x03"
NO_TLS = "the client uses TLS, and this port does not: use http://, or turn TLS on"


class RefusalLog:
    """Logs each kind of refusal at one port at most once in `limits.REJECTIONS_LOG_MS`."""

    def __init__(self, port: str) -> None:
        self.port, self._logged_s = port, dict[Hashable, float]()

    def note(self, address: str, reason: str, kind: Hashable | None = None) -> None:
        """Log a refusal. A reason that quotes the client needs a `kind`, of which there are few."""
        now_s, kind = asyncio.get_running_loop().time(), kind or reason
        if now_s - self._logged_s.get(kind, -math.inf) >= limits.REJECTIONS_LOG_MS / 1000.0:
            self._logged_s[kind] = now_s
            log.warning("%s refuses clients, such as %s: %.300s", self.port, address, reason)

    def turn_away(self, transport: asyncio.Transport, first: bytes, reason: str) -> None:
        """Log why a connection's first bytes are refused, and answer them."""
        reason = NO_TLS if first.startswith(TLS_HELLO) else reason
        self.note((transport.get_extra_info("peername") or ("?",))[0], reason)
        TurnedAway(transport, first, reason)


class TurnedAway(asyncio.Protocol):
    """Takes a connection over, and sends a reason in the protocol of its first bytes.

    It reads on for a moment, because closing with unread input could lose the reason.
    """

    def __init__(self, transport: asyncio.Transport, first: bytes, reason: str) -> None:
        self._transport, self._owner = transport, transport.get_protocol()
        loop = asyncio.get_running_loop()
        self._timer = loop.call_later(limits.TLS_LINGER_MS / 1000.0, transport.abort)
        self._http2 = Http2Server(refusal=reason) if first.startswith(PREFACE) else None
        transport.set_protocol(self)
        if self._http2 is None:
            # Most exporters log the status line, and not the body.
            head = f"HTTP/1.1 400 {reason}\r\ncontent-type: text/plain\r\nconnection: close\r\n"
            transport.write(f"{head}content-length: {len(reason)}\r\n\r\n{reason}".encode("ascii"))
        self.data_received(first)

    def data_received(self, data: bytes) -> None:
        if self._http2 is None:
            return
        try:
            self._http2.receive(data)
        except RemoteProtocolError:
            self._transport.abort()
        else:
            self._transport.write(self._http2.take_output())

    def pause_writing(self) -> None:
        self._transport.abort()

    def connection_lost(self, exc: Exception | None) -> None:
        self._timer.cancel()
        self._owner.connection_lost(exc)
