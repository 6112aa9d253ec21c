"""The retry schedule of one call, up to its deadline.

Decides when to retry; the caller decides whether a retry is safe. If an attempt failed because the
shard map was out of date, the pause ends as soon as the map has changed.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable

from ssgovern.errors import Retry, SsGovernError
from ssgovern.runtime import Rng
from ssgovern.runtime.backoff import Backoff

FIRST_S = 0.02
MOST_S = 2.0
MAP_WAIT_MAX_S = 0.5
"""The longest pause between attempts while a call waits for a new primary.

A change of the shard map ends the pause sooner.
"""


class RetrySchedule:
    """The retry state of one call. Create it before the first attempt."""

    __slots__ = ("_backoff", "_deadline", "_map_changed", "_next_change", "_rng")

    def __init__(self, map_changed: Callable[[], asyncio.Event], rng: Rng, deadline: float) -> None:
        """Start the schedule of a call that must end by `deadline`, in event loop time.

        `map_changed` returns an event that is set when the shard map next changes.
        """
        self._map_changed = map_changed
        self._rng = rng
        self._deadline = deadline
        self._next_change = map_changed()
        self._backoff: Backoff | None = None

    async def pause(self, last: SsGovernError) -> bool:
        """Wait before the next attempt; return False immediately if the deadline is too close."""
        backoff = self._backoff
        if backoff is None:
            backoff = self._backoff = Backoff(self._rng, first_s=FIRST_S, most_s=MOST_S)
        pause_s = backoff.next_pause_s()
        waits_for_map = last.retry is Retry.AFTER_REFRESH
        if waits_for_map:
            pause_s = min(pause_s, MAP_WAIT_MAX_S)
        if asyncio.get_running_loop().time() + pause_s >= self._deadline:
            return False
        if waits_for_map:
            try:
                async with asyncio.timeout(pause_s):
                    await self._next_change.wait()
            except TimeoutError:
                pass
            else:
                # The map changed, so a new primary should be serving soon: retry quickly.
                backoff.reset()
        else:
            await asyncio.sleep(pause_s)
        self._next_change = self._map_changed()
        return True
