"""Watches the other services that read an item, once its rollout has published it to all.

Each is compared with its own calls before that, for gross harm (`baseline`). This state is soft:
another driver reads the counts again.
"""

from __future__ import annotations

from copy import copy

from ssgovern.capabilities.rollouts import limits
from ssgovern.capabilities.rollouts.judging import baseline
from ssgovern.capabilities.rollouts.judging.intervals import Interval, aligned
from ssgovern.capabilities.rollouts.judging.tally import Baseline
from ssgovern.capabilities.rollouts.model import Rollout
from ssgovern.capabilities.rollouts.observer import Observer, Roster
from ssgovern.capabilities.rollouts.steps import ALL


class ReaderWatch:
    """The readers of one rollout's item."""

    def __init__(self, observer: Observer) -> None:
        self._observer = observer
        self._shifted_ms = 0
        self._baselines: dict[str, Baseline] = {}

    def of(self, rollout: Rollout) -> dict[str, Baseline]:
        """Return what is known of each reader in the rollout's present try."""
        if rollout.shifted_ms != self._shifted_ms or rollout.percent != ALL:
            self._shifted_ms, self._baselines = rollout.shifted_ms, {}
        return self._baselines

    async def read(self, rollout: Rollout, now_ms: int) -> None:
        """Add the complete intervals. If this is cancelled, the next call goes on from there."""
        known, complete_ms = self.of(rollout), aligned(now_ms - limits.ROLLOUT_LAG_MS)
        # The first try may have harmed a reader, so the second has the same baseline.
        first_ms = aligned(next(event.time_ms for event in rollout.events if event.percent == ALL))
        if complete_ms < first_ms:
            return
        readers = rollout.setup.readers
        for name in sorted(
            readers, key=lambda reader: known[reader].through_ms if reader in known else 0
        ):
            if name not in known:
                since_ms = first_ms - limits.ROLLOUT_READ_MS
                before = await self._counts(rollout, name, since_ms, first_ms)
                known[name] = baseline.frozen(baseline.before_change(before, is_all=True) or [])
                known[name].through_ms = aligned(rollout.shifted_ms)
            since_ms = known[name].through_ms
            until_ms = min(complete_ms, since_ms + limits.ROLLOUT_READ_MS)
            if since_ms < until_ms:
                for interval in await self._counts(rollout, name, since_ms, until_ms):
                    baseline.add(known[name], interval, rollout.plan.ignore)

    async def _counts(
        self, rollout: Rollout, reader: str, since_ms: int, until_ms: int
    ) -> list[Interval]:
        as_reader = copy(rollout)
        as_reader.service = reader
        return await self._observer.counts(as_reader, Roster(), since_ms, until_ms)
