"""Reads a service's direct callers and their counts. One query covers all callers."""

from __future__ import annotations

from collections.abc import Collection, Sequence

from ssgovern.capabilities.rollouts import limits
from ssgovern.capabilities.rollouts.count_reader import CountReader
from ssgovern.capabilities.rollouts.judging import callers
from ssgovern.capabilities.rollouts.judging.callers import CallerInterval, CallerWatch
from ssgovern.capabilities.rollouts.judging.intervals import Interval, aligned
from ssgovern.capabilities.rollouts.judging.tally import Calls
from ssgovern.capabilities.rollouts.model import HarmedCaller, Rollout
from ssgovern.capabilities.telemetry.changes.instances import query_range
from ssgovern.capabilities.telemetry.queries import BreakdownQuery, OutcomesQuery, TopologyQuery


class CallerCounts:
    """Asks the collectors about callers. Methods raise `SsGovernError`s."""

    def __init__(self, reader: CountReader) -> None:
        self._reader = reader

    async def names(self, rollout: Rollout) -> list[str]:
        """Return the callers of the last hour that the plan does not ignore, the busiest first."""
        service, ignored = rollout.service, rollout.plan.ignore_callers
        if "*" in ignored:
            return []
        query = TopologyQuery(namespace=rollout.namespace, around=service, since="1h")
        graph = await self._reader.ask(query.focused(services=[service], is_whole=True))
        names = [edge.caller for edge in graph.edges if edge.callee == service]
        return [name for name in names if name not in ("", service, *ignored)]

    async def watch(self, rollout: Rollout, before: Sequence[Interval]) -> tuple[CallerWatch, str]:
        """Return the callers' baselines, which end with the service's own, and any caution."""
        if not before or "failing" in rollout.plan.ignore:
            return CallerWatch(), ""
        names = await self.names(rollout)
        caution = "many-callers" if len(names) > limits.ROLLOUT_CALLERS_MAX else ""
        del names[limits.ROLLOUT_CALLERS_MAX :]
        until_ms = before[-1].start_ms + limits.ROLLOUT_INTERVAL_MS
        watch, times = CallerWatch(), (until_ms - limits.ROLLOUT_BASELINE_MS, until_ms)
        for first in range(0, len(names), limits.ROLLOUT_CALLERS_READ_MAX):
            some = names[first : first + limits.ROLLOUT_CALLERS_READ_MAX]
            history = await self.counts(rollout, some, *times)
            watch.callers |= callers.frozen(history).callers
        return watch, caution

    async def counts(
        self, rollout: Rollout, names: Collection[str], since_ms: int, until_ms: int
    ) -> list[CallerInterval]:
        """Return every interval that begins in a range, empty ones too."""
        if not names or since_ms >= until_ms:
            return []
        query = OutcomesQuery(**query_range(rollout.namespace, since_ms, until_ms))
        answer = await self._reader.ask(query.focused(services=[*names]))
        by_start: dict[int, dict[str, dict[str, Calls]]] = {}
        for time_ms, name, version, calls, failed in answer.outcomes:
            by_start.setdefault(time_ms, {}).setdefault(name, {})[version] = Calls(calls, failed)
        starts_ms = range(since_ms, until_ms, limits.ROLLOUT_INTERVAL_MS)
        return [CallerInterval(start_ms, by_start.get(start_ms, {})) for start_ms in starts_ms]

    async def route(self, rollout: Rollout, caller: HarmedCaller, now_ms: int) -> str:
        """Return the caller's route whose failures have grown the most."""

        async def routes(since_ms: int, until_ms: int) -> dict[str, tuple[int, int]]:
            times = query_range(rollout.namespace, since_ms, until_ms)
            answer = await self._reader.ask(BreakdownQuery(**times, service=caller.service))
            return {calls.name: (calls.calls, calls.errors) for calls in answer.groups}

        def growth(name: str) -> float:
            calls, failed = before.get(name, (1, 0))
            return now[name][1] - now[name][0] * failed / calls

        started_ms = aligned(rollout.setup.started_ms)
        before = await routes(started_ms - limits.ROLLOUT_BASELINE_MS, started_ms)
        now = await routes(caller.since_ms, now_ms)
        return max(now, key=growth, default="")[: limits.ROLLOUT_ROUTE_CHARS_MAX]
