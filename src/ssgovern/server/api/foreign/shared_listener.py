"""One process's listener on a TCP port that all processes of a machine share (ADR 41).

The kernel divides new connections among the processes that listen. Invariant: a process that is not
ready listens only while no sibling is ready, so that the port never closes altogether.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable

from ssgovern.server.api.foreign.port_loads import PortLoads
from ssgovern.transport.listening import Listening

_CHECK_S = 0.25


class SharedListener:
    """Opens and closes a listener as the readiness of its process changes."""

    def __init__(
        self, protocol: str, loads: PortLoads, listen: Callable[[], Awaitable[Listening]]
    ) -> None:
        self._protocol = protocol
        self._loads = loads
        self._listen = listen
        self._listening: Listening | None = None
        self._is_closed = False

    async def update(self) -> None:
        """Listen, unless a sibling is better placed. Raises what `listen` raises."""
        loads = self._loads
        siblings = [] if loads.own().ready_ms else loads.peers(same_machine=True)
        if await loads.serving(self._protocol, siblings):
            self._pause()
        elif self._listening is None and not self._is_closed:
            self._listening = await self._listen()
        # The port may have been closed during either wait.
        if self._is_closed:
            self._pause()

    async def run(self) -> None:
        """Call `update` until the listener is closed."""
        while not self._is_closed:
            await asyncio.sleep(_CHECK_S)
            await self.update()

    def close(self) -> None:
        """Stop listening for good."""
        self._is_closed = True
        self._pause()

    def _pause(self) -> None:
        if self._listening is not None:
            self._listening.close()
            self._listening = None
