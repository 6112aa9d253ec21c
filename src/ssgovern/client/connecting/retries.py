"""The pauses of one call that is tried again until its deadline.

Knows when to try next; what is tried, and whether it may be, its caller knows. Who was refused
because a shard moved waits for the map to say where it is: a change that came since the last try
ends the pause, or leaves none.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable

from ssgovern.client.connecting.backoff import Backoff
from ssgovern.errors import Retry, SsGovernError
from ssgovern.runtime import Rng

FIRST_S = 0.02
MOST_S = 2.0
NEWS_MOST_S = 0.5
"""The longest pause of who waits for another primary, if nothing is heard of the map."""


class Tries:
    """Made before the first try."""

    __slots__ = ("_backoff", "_deadline", "_heard", "_news", "_rng")

    def __init__(self, news: Callable[[], asyncio.Event], rng: Rng, deadline: float) -> None:
        """`news` returns what is set with the next change of the map; `deadline` is in
        `loop.time()`.
        """
        self._news = news
        self._rng = rng
        self._deadline = deadline
        self._heard = news()
        self._backoff: Backoff | None = None

    async def pause(self, last: SsGovernError) -> bool:
        """Wait before the next try; False, at once, if there is no time for that."""
        backoff = self._backoff
        if backoff is None:
            backoff = self._backoff = Backoff(self._rng, first_s=FIRST_S, most_s=MOST_S)
        pause_s = backoff.next_pause_s()
        waits_for_map = last.retry is Retry.AFTER_REFRESH
        if waits_for_map:
            pause_s = min(pause_s, NEWS_MOST_S)
        if asyncio.get_running_loop().time() + pause_s >= self._deadline:
            return False
        if waits_for_map:
            try:
                async with asyncio.timeout(pause_s):
                    await self._heard.wait()
            except TimeoutError:
                pass
            else:
                # Who the map names now may need another moment to begin, and no more.
                backoff.reset()
        else:
            await asyncio.sleep(pause_s)
        self._heard = self._news()
        return True
