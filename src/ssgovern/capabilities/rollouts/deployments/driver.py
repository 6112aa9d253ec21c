"""Records the deployments that a node has noticed, and judges those whose item it leads.

One task does this for all of them, and rests between queries. So a wave of deployments delays
their own verdicts, and not the collector's alarms.
"""

from __future__ import annotations

import asyncio
import logging
from collections import deque
from collections.abc import Callable, Iterable
from functools import partial

from ssgovern.capabilities.rollouts import limits
from ssgovern.capabilities.rollouts.deployments import model
from ssgovern.capabilities.rollouts.deployments.comparison import DeploymentComparison
from ssgovern.capabilities.rollouts.deployments.ledger import DeploymentLedger
from ssgovern.capabilities.rollouts.judging.callers import CallerInterval
from ssgovern.capabilities.rollouts.judging.intervals import aligned
from ssgovern.capabilities.rollouts.ledger import RolloutLedger, item_of
from ssgovern.capabilities.rollouts.observer import Observer, Roster, in_time
from ssgovern.capabilities.rollouts.preflight import instances_of
from ssgovern.errors import SsGovernError
from ssgovern.model import ServiceKey
from ssgovern.model.instance import version_of
from ssgovern.server.api.cluster_client import ClusterClient

_logger = logging.getLogger("ssgovern.rollouts")

_REST = 3
"""After a query, the task rests this many times as long as the query took."""
_TURN_MS = 3 * limits.ROLLOUT_INTERVAL_MS


class DeploymentDriver:
    """The deployments of one node. All of its own state is soft."""

    def __init__(
        self, cluster: ClusterClient, observer: Observer, wall_ms: Callable[[], int]
    ) -> None:
        self.noticed = deque[tuple[ServiceKey, model.Deployment]](maxlen=limits.DEPLOYMENTS_MAX)
        """The deployments to record. While nothing can be written, the oldest are dropped."""
        self._cluster = cluster
        self._ledger = DeploymentLedger(cluster)
        self._observer = observer
        self._wall_ms = wall_ms
        self._due_ms: dict[str, int] = {}
        self._comparisons: dict[str, dict[tuple[str, int], DeploymentComparison]] = {}
        self._problem = ""
        self._search_ms = wall_ms() + _TURN_MS
        self._reported: set[tuple[ServiceKey, str]] = set()

    @property
    def is_search_due(self) -> bool:
        """Whether it is time to look for the versions that only telemetry knows."""
        return self._search_ms <= self._wall_ms()

    async def run_round(self, items: Iterable[str], *, searches: bool) -> None:
        """Record what was noticed, and read the new counts for the items that are due."""
        self._due_ms = {each: self._due_ms.get(each, 0) for each in items}
        self._comparisons = {each: self._comparisons.get(each, {}) for each in self._due_ms}
        due = [item for item, due_ms in self._due_ms.items() if due_ms <= self._wall_ms()]
        steps = [partial(self._record), *(partial(self._judge, each) for each in due)]
        if searches:
            steps.insert(0, partial(self._search))
        for step in steps:
            try:
                await step()
            except SsGovernError as error:
                if error.message != self._problem:
                    _logger.info("a deployment's verdict is delayed: %s", error.message)
                self._problem = error.message

    async def _search(self) -> None:
        self._search_ms = self._wall_ms() + _TURN_MS
        started = await self._observer.reported()
        for key, deployment in started:
            if (key, deployment.version) not in self._reported and not await self._has_versions(
                key
            ):
                self.noticed.append((key, deployment))
        self._reported = {(key, deployment.version) for key, deployment in started}

    async def _has_versions(self, key: ServiceKey) -> bool:
        """Whether the registry knows the service's versions, in whichever group."""
        registry = await self._cluster.registry(key.namespace)
        for each in await registry.services(key.service):
            if each.service == key.service and any(
                map(version_of, await registry.get(key.service, group=each.key.group))
            ):
                return True
        return False

    async def _record(self) -> None:
        while self.noticed:
            await self._ledger.store(*self.noticed[0])
            self.noticed.popleft()

    async def _judge(self, item: str) -> None:
        self._due_ms[item] = self._wall_ms() + _TURN_MS
        if (stored := await self._ledger.read(item)) is None:
            return
        key, known = stored.key, self._comparisons[item]
        newest = await RolloutLedger(self._cluster).read(item_of(key))
        open_ = {
            (e.version, e.started_ms): e for e in stored.deployments if e.verdict == model.JUDGING
        }
        known = {id_: known.get(id_) or DeploymentComparison(key, e) for id_, e in open_.items()}
        self._comparisons[item] = known
        for comparison in known.values():
            deployment, rollout = comparison.deployment, newest.rollout if newest else None
            is_current = rollout and not (
                rollout.is_over and rollout.since_ms < deployment.started_ms
            )
            if rollout and is_current and rollout.plan.to == deployment.version:
                deployment.verdict = model.BY_ROLLOUT
            else:
                await self._compare(key, comparison)
            if deployment.verdict == model.WORSE or deployment.callers:
                await in_time(self._observer.tell_worse(key, deployment, self._wall_ms()))
            if deployment.verdict != model.JUDGING:
                await self._ledger.store(key, deployment)

    async def _compare(self, key: ServiceKey, comparison: DeploymentComparison) -> None:
        deployment, now_ms, roster = comparison.deployment, self._wall_ms(), Roster()
        instances = await instances_of(key, await self._cluster.registry(key.namespace), now_ms)
        roster.update(instances)
        complete_ms = aligned(now_ms - limits.ROLLOUT_LAG_MS)
        while deployment.verdict == model.JUDGING and comparison.through_ms < complete_ms:
            await self._record()
            since_ms, began_s = comparison.through_ms, asyncio.get_running_loop().time()
            # The callers' baselines need the service's own, so no read spans the start.
            start_ms = aligned(deployment.started_ms)
            end_ms = start_ms if since_ms < start_ms else complete_ms
            times = since_ms, min(end_ms, complete_ms, since_ms + limits.ROLLOUT_READ_MS)
            try:
                counts = await in_time(self._observer.counts(comparison.rollout, roster, *times))
                callers = await in_time(self._callers(comparison, *times))
            except SsGovernError:
                if now_ms < deployment.started_ms + limits.DEPLOYMENT_JUDGED_MS:
                    await self._rest(began_s)
                    raise
                comparison.give_up("no-counts")
            else:
                running = sum(each.version == deployment.version for each in instances)
                comparison.add(counts, running, callers)
            await self._rest(began_s)

    async def _callers(
        self, comparison: DeploymentComparison, since_ms: int, until_ms: int
    ) -> list[CallerInterval]:
        rollout, reader = comparison.rollout, self._observer.callers
        if until_ms <= rollout.started_ms:
            return []
        if comparison.caller_watch is None:
            comparison.caller_watch, _ = await reader.watch(rollout, comparison.before)
        return await reader.counts(rollout, comparison.caller_watch.callers, since_ms, until_ms)

    async def _rest(self, began_s: float) -> None:
        await asyncio.sleep(_REST * (asyncio.get_running_loop().time() - began_s))
