"""The transport of a simulated connection: asyncio's own, over a simulated socket.

Closing, flow control, half close and error reporting are therefore the real code.

Production may use asyncio or uvloop, so the simulation fails wherever either of them would. They
differ in two cases, both after `connection_lost`. A write fails only in uvloop. `abort` fails only
in asyncio, and only if an earlier `close` had to flush buffered data.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterable
from typing import TYPE_CHECKING

from ssgovern_sim.world.streams import Bytes

if TYPE_CHECKING:
    from asyncio import base_events

    from ssgovern_sim.world.sockets import StreamSocket

    class _SelectorSocketTransport(asyncio.Transport):
        """Type stub for the private asyncio class, whose signature has been stable for years."""

        _sock: StreamSocket | None
        _closing: bool

        def __init__(
            self,
            loop: asyncio.AbstractEventLoop,
            sock: StreamSocket,
            protocol: asyncio.BaseProtocol,
            waiter: asyncio.Future[None] | None = None,
            extra: dict[str, object] | None = None,
            server: base_events.Server | None = None,
        ) -> None: ...

else:
    from asyncio.selector_events import _SelectorSocketTransport


class SimTransport(_SelectorSocketTransport):
    """A connection as a protocol sees it, between `connection_made` and `connection_lost`."""

    def write(self, data: Bytes) -> None:
        self._check_alive("write")
        super().write(data)

    def writelines(self, list_of_data: Iterable[Bytes]) -> None:
        self._check_alive("writelines")
        super().writelines(list_of_data)

    def write_eof(self) -> None:
        self._check_alive("write_eof")
        super().write_eof()

    def set_write_buffer_limits(self, high: int | None = None, low: int | None = None) -> None:
        self._check_alive("set_write_buffer_limits")
        super().set_write_buffer_limits(high, low)

    def abort(self) -> None:
        self._check_alive("abort")
        super().abort()

    def finalize(self) -> None:
        """Mark the transport closed, so that dropping it emits no ResourceWarning."""
        self._sock = None
        self._closing = True

    def _check_alive(self, call: str) -> None:
        if self._sock is None:
            raise RuntimeError(f"{call}() on a transport whose connection was lost")
