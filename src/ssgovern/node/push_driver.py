"""The one task that writes to subscribers.

Changes go out as they commit, in slices, so that ten thousand subscribers do not keep the loop
from hearing heartbeats; subscribers that lack something are brought up to date between them, and
asked what they have applied when somebody waits for it.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from itertools import islice

from ssgovern import limits
from ssgovern.api.native.server import NativeServer
from ssgovern.node.metrics.histogram import Histogram
from ssgovern.registry.topics import TopicChange
from ssgovern.service.push import PushService
from ssgovern.transport.signal import Signal

_LOOK_S = 0.1
"""How often who waits for subscribers is looked at, besides when something happens."""
_DELAYS_S = (0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0)


class PushDriver:
    """Owner of the `PushService`'s output."""

    def __init__(self, push: PushService) -> None:
        self._push = push
        self.clock: Callable[[], float] = asyncio.get_running_loop().time
        self.delays = Histogram(_DELAYS_S)
        """From a commit to the sockets of those who were up to date. Others catch up later."""
        self.applied_delays = Histogram(_DELAYS_S)
        """From a commit until a subscriber had applied it, of those who say so in time."""
        self._told = 0
        """Subscribers written to in this turn of the loop."""
        self._looked_s = 0.0
        self._wake = Signal()
        push.applied.wake = self._wake.set
        push.applied.on_delay = self.applied_delays.observe

    def wake(self) -> None:
        """There is something to tell somebody."""
        self._wake.set()

    def offer(self, changes: list[TopicChange]) -> None:
        """Take committed changes."""
        if self._push.offer(changes, self.clock()):
            self._wake.set()

    async def run(self, server: NativeServer) -> None:
        """Tell, for ever."""
        loop = asyncio.get_running_loop()
        while True:
            await self._woken()
            while await self._tell_change() or await self._catch_up(server):
                # There may be something to tell for as long as services change.
                if loop.time() - self._looked_s >= _LOOK_S:
                    await self._look(server)
            await self._look(server)

    async def _woken(self) -> None:
        await self._wake.wait(_LOOK_S if self._push.applied.waits else None)
        self._wake.clear()
        self._told = 0

    async def _look(self, server: NativeServer) -> None:
        """See to those who wait for subscribers, one in a turn of the loop.

        Each may take as long as a look at thousands of subscribers; for as long as that took,
        what there is to tell is told before the next.
        """
        applied, now = self._push.applied, asyncio.get_running_loop().time
        for wait in applied.waiting():
            began_s = now()
            applied.look_at(wait, began_s)
            while applied.ask_some():
                await asyncio.sleep(0)
            await asyncio.sleep(0)
            until_s = 2 * now() - began_s
            while await self._tell_change() or await self._catch_up(server):
                if now() >= until_s:
                    break
        self._looked_s = now()

    async def _tell_change(self) -> bool:
        telling = self._push.next_change()
        if telling is None:
            return False
        change, frames, audience = telling
        tell = self._push.tell
        for start in range(0, len(audience), limits.FAN_OUT_SLICE):
            told = audience[start : start + limits.FAN_OUT_SLICE]
            if self._told + len(told) > limits.FAN_OUT_SLICE:
                # One batch may change as many services as it has entries, and more.
                await asyncio.sleep(0)
                self._told = 0
            self._told += len(told)
            for subscriber in told:
                tell(subscriber, change, frames)
            self.delays.observe(self.clock() - change.offered_s, len(told))
        return True

    async def _catch_up(self, server: NativeServer) -> bool:
        if not server.lacking:
            return False
        pushed_before = self._push.pushes
        for connection in list(islice(server.lacking, limits.FAN_OUT_SLICE)):
            del server.lacking[connection]
            if self._push.catch_up(connection):
                # To the end of the line: one with much to learn must not hold up the others.
                server.lacking[connection] = None
                break
            if self._push.pushes - pushed_before >= limits.CATCH_UP_SLICE:
                break
        await asyncio.sleep(0)
        return True
