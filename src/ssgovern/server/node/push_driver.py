"""The one task that writes to subscribers.

Committed changes are sent in slices, so that ten thousand subscribers do not block the event loop.
Between changes, the task catches up lagging subscribers and serves requests that wait for
subscribers to apply a change.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from itertools import islice

from ssgovern import limits
from ssgovern.core.registry.topics import TopicChange
from ssgovern.server.api.native.server import NativeServer
from ssgovern.server.node.metrics.histogram import Histogram
from ssgovern.server.service.push import PushService
from ssgovern.server.service.receiver import PushReceiver
from ssgovern.transport.signal import Signal

_CHECK_INTERVAL_S = 0.1
"""Polling interval for requests that wait for subscribers."""
_DELAYS_S = (0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0)


class PushDriver:
    """Writes the `PushService`'s pending changes to subscribers."""

    def __init__(self, push: PushService) -> None:
        self._push = push
        self.clock: Callable[[], float] = asyncio.get_running_loop().time
        self.delays = Histogram(_DELAYS_S)
        """Time from commit to socket write, for subscribers that were up to date."""
        self.applied_delays = Histogram(_DELAYS_S)
        """Time from commit until a subscriber applied the change.

        A subscriber's report that arrives too late is not counted.
        """
        self._sent = 0
        """How many subscribers this task has written to since it last yielded to the event loop."""
        self._checked_s = 0.0
        self._wake = Signal()
        push.applied.wake = self._wake.set
        push.applied.on_delay = self.applied_delays.observe

    def wake(self) -> None:
        """Signal that there is something to push."""
        self._wake.set()

    def offer(self, changes: list[TopicChange]) -> None:
        """Queue committed changes."""
        if self._push.offer(changes, self.clock()):
            self._wake.set()

    async def run(self, server: NativeServer) -> None:
        """Push until cancelled."""
        loop = asyncio.get_running_loop()
        while True:
            await self._wait_for_work()
            while await self._push_change(server) or await self._catch_up(server):
                # This loop does not end while changes keep arriving. So check here too for requests
                # that are waiting for subscribers to apply a change.
                if loop.time() - self._checked_s >= _CHECK_INTERVAL_S:
                    await self._check_waits(server)
            await self._check_waits(server)

    async def _wait_for_work(self) -> None:
        await self._wake.wait(_CHECK_INTERVAL_S if self._push.applied.waits else None)
        self._wake.clear()
        self._sent = 0

    async def _check_waits(self, server: NativeServer) -> None:
        """Check each request that waits until subscribers have applied a change.

        One request is checked per event loop iteration, because a check may scan thousands of
        subscribers. After each check, changes are pushed for up to as long as the check took, so
        that checks cannot starve the pushes.
        """
        applied, now = self._push.applied, asyncio.get_running_loop().time
        for wait in applied.waiting():
            began_s = now()
            applied.check_wait(wait, began_s)
            while applied.request_reports():
                await asyncio.sleep(0)
            await asyncio.sleep(0)
            until_s = 2 * now() - began_s
            while await self._push_change(server) or await self._catch_up(server):
                if now() >= until_s:
                    break
        self._checked_s = now()

    async def _push_change(self, server: NativeServer) -> bool:
        pending = self._push.next_change()
        if pending is None:
            return False
        change, frames, audience = pending
        if len(audience) <= limits.FAN_OUT_SLICE:
            await self._fan_out(change, frames, audience)
        else:
            # Do not read the heartbeats of idle clients while this change is sent to many
            # subscribers. Answering those heartbeats would make the sending take a sixth longer.
            with server.postpone_idle_reads():
                await self._fan_out(change, frames, audience)
        return True

    async def _fan_out(
        self, change: TopicChange, frames: list[bytes], audience: list[PushReceiver]
    ) -> None:
        for start in range(0, len(audience), limits.FAN_OUT_SLICE):
            batch = audience[start : start + limits.FAN_OUT_SLICE]
            if self._sent + len(batch) > limits.FAN_OUT_SLICE:
                # Yield to the event loop. `_sent` is not reset between changes, so the task also
                # yields if there are many changes with only a few subscribers each.
                await asyncio.sleep(0)
                self._sent = 0
            self._sent += len(batch)
            self._push.deliver_all(batch, change, frames)
            self.delays.observe(self.clock() - change.offered_s, len(batch))

    async def _catch_up(self, server: NativeServer) -> bool:
        if not server.lacking:
            return False
        pushed_before = self._push.pushes
        for connection in list(islice(server.lacking, limits.FAN_OUT_SLICE)):
            del server.lacking[connection]
            if self._push.catch_up(connection):
                # Requeue at the back: a subscriber that is far behind must not starve the others.
                server.lacking[connection] = None
                break
            if self._push.pushes - pushed_before >= limits.CATCH_UP_SLICE:
                break
        await asyncio.sleep(0)
        return True
