"""Drives the thinning of a collector's records; `store/thinning` decides what is kept.

A trace may have failed in a span that went to another collector, so each move first asks them all.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable
from concurrent.futures import Executor

from ssgovern.capabilities.telemetry import limits
from ssgovern.collector.notable import NotableQuery, NotableTraces
from ssgovern.collector.store.records import NotableTrace
from ssgovern.collector.store.thinning import Move, RecordThinning
from ssgovern.errors import SsGovernError

log = logging.getLogger("ssgovern.telemetry")

_PAUSE_S = 2.0
_FAILURES_MAX = 3


class Thinner:
    """Makes the moves of `thinning` in the writer's `thread`. `ask` queries all collectors."""

    def __init__(
        self,
        thinning: RecordThinning,
        thread: Executor,
        ask: Callable[[NotableQuery], Awaitable[NotableTraces]],
    ) -> None:
        self._thinning, self._thread, self._ask = thinning, thread, ask
        self._failures = 0
        self._missing = ""
        self._is_urgent = False

    async def run(self) -> None:
        """Thin until cancelled. Within the budget, that takes at most half of the time."""
        clock = asyncio.get_running_loop().time
        while True:
            began_s = clock()
            if not await self.step():
                await asyncio.sleep(_PAUSE_S)
            elif not self._is_urgent:
                await asyncio.sleep(clock() - began_s)

    async def step(self) -> bool:
        """Make one move; return False if there is none to make now."""
        in_thread, move = asyncio.get_running_loop().run_in_executor, None
        try:
            move = await in_thread(self._thread, self._thinning.next_move)
            if move is None:
                return False
            self._is_urgent = move.is_urgent
            if self._failures >= _FAILURES_MAX and move.is_urgent:
                log.error("%s cannot be thinned, and is deleted whole", move.source.path)
                await in_thread(self._thread, self._thinning.give_up, move)
            elif (notable := await self._notable_around(move)) is None:
                return False
            else:
                await in_thread(self._thread, self._thinning.make, move, notable)
        except SsGovernError as error:
            if not self._failures:
                log.error("cannot thin spans and logs: %s", error)
            self._failures += 1
            return False
        self._failures = 0
        return True

    async def _notable_around(self, move: Move) -> list[NotableTrace] | None:
        """Return None if a collector is missing, and the budget lets the move wait for it."""
        if move.source.generation:
            return []
        query = NotableQuery(
            since=f"{max(move.first_us // 1000 - limits.TELEMETRY_TRACE_MS, 0):013}",
            until=f"{move.last_us // 1000 + limits.TELEMETRY_TRACE_MS:013}",
            around_us=move.median_us,
            slow_ms=self._thinning.slow_ms,
        )
        try:
            answer = await self._ask(query)
            notable, missing = (
                answer.notable,
                ", ".join(collector.id for collector in answer.missing),
            )
        except SsGovernError as error:
            notable, missing = [], f"any collector ({error})"
        if missing and not move.is_urgent:
            return None
        if missing and missing != self._missing:
            log.warning("thinning without an answer from %s: kept traces may lack spans", missing)
        self._missing = missing
        return notable
