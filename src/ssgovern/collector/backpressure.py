"""Holds senders' input back for a moment, so that an overloaded collector can finish other work.

Refusing a request costs the event loop almost as much as accepting it. Thousands of senders could
therefore occupy the interpreter's lock, while the writer stored nothing and no query ended.

Invariants: each connection's bytes are delivered once and in order; the held bytes are bounded;
queries and HTTP health checks are never held.
"""

from __future__ import annotations

import asyncio
from collections import OrderedDict
from collections.abc import Iterator
from contextlib import contextmanager
from typing import cast

from ssgovern.capabilities.telemetry import limits
from ssgovern.capabilities.telemetry.exchange import PARTIAL_PATH, QUERY_PATH

HELD_S_MAX = 3.0
"""The length of one hold, well below the 10 s for which OpenTelemetry's exporters wait."""
URGENT_REQUESTS = (
    f"POST {QUERY_PATH} ".encode(),
    f"POST {PARTIAL_PATH} ".encode(),
    b"GET /healthz/",
)
_RELEASED_PER_TURN = 64
"""A query needs several turns of the event loop, so each turn must be short."""
_POLL_S = 0.005


class Backpressure:
    """The held input of the connections that `wrap` has made. Use it only from the event loop."""

    def __init__(self) -> None:
        self._holds: set[object] = set()
        self._input: OrderedDict[_HeldConnection, bytearray] = OrderedDict()
        self._size_bytes = self._released = 0
        self._is_releasing = False

    def wrap(self, protocol: asyncio.Protocol) -> asyncio.Protocol:
        """Return a protocol that passes everything on, but its input only outside a hold."""
        return _HeldConnection(self, protocol)

    async def released(self) -> None:
        """Wait until the input that is held now has been delivered. Later input queues up."""
        wanted = self._released + len(self._input)
        while self._released < wanted:
            await asyncio.sleep(_POLL_S)

    @contextmanager
    def held(self) -> Iterator[None]:
        """Hold input back until the block ends, but for at most `HELD_S_MAX`."""
        self._holds.add(hold := object())
        timer = asyncio.get_running_loop().call_later(HELD_S_MAX, self._end, hold)
        try:
            yield
        finally:
            timer.cancel()
            self._end(hold)

    def _end(self, hold: object) -> None:
        self._holds.discard(hold)
        self._release_soon()

    def _release_soon(self) -> None:
        if self._input and not (self._holds or self._is_releasing):
            self._is_releasing = True
            asyncio.get_running_loop().call_soon(self._release_some)

    def _release_some(self) -> None:
        self._is_releasing = False
        # This comes first, so that a bug in one connection cannot strand the others.
        self._release_soon()
        for _ in range(0 if self._holds else min(len(self._input), _RELEASED_PER_TURN)):
            self.release(next(iter(self._input)))

    def maybe_hold(self, connection: _HeldConnection, received: bytes) -> bool:
        """Keep a connection's input for later; return False if it must be handled now."""
        if not (self._holds or self._input):
            return False
        if self._size_bytes + len(received) > limits.TELEMETRY_BODY_BYTES_MAX:
            self.release(connection)
            return False
        self._input.setdefault(connection, bytearray()).extend(received)
        self._size_bytes += len(received)
        return True

    def release(self, connection: _HeldConnection) -> None:
        """Deliver a connection's held input, or discard it if the connection is closed."""
        if (received := self._input.pop(connection, None)) is None:
            return
        self._released += 1
        self._size_bytes -= len(received)
        if not connection.transport.is_closing():
            connection.protocol.data_received(bytes(received))


class _HeldConnection(asyncio.Protocol):
    def __init__(self, backpressure: Backpressure, protocol: asyncio.Protocol) -> None:
        self._backpressure, self.protocol = backpressure, protocol
        self._is_urgent: bool | None = None
        """Decided by the first bytes, because each query has a connection of its own."""

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = cast("asyncio.Transport", transport)
        self.protocol.connection_made(transport)

    def data_received(self, data: bytes) -> None:
        if self._is_urgent is None:
            self._is_urgent = data.startswith(URGENT_REQUESTS)
        if self._is_urgent or not self._backpressure.maybe_hold(self, data):
            self.protocol.data_received(data)

    def eof_received(self) -> bool | None:
        self._backpressure.release(self)
        return self.protocol.eof_received()

    def connection_lost(self, error: Exception | None) -> None:
        self._backpressure.release(self)
        self.protocol.connection_lost(error)

    def pause_writing(self) -> None:
        self.protocol.pause_writing()

    def resume_writing(self) -> None:
        self.protocol.resume_writing()
