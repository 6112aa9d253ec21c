"""Records the deployments that a node has noticed, and judges those whose item it leads.

One task does this for all of them, and rests between queries. So a wave of deployments delays
their own verdicts, and not the collector's alarms.
"""

from __future__ import annotations

import asyncio
import logging
from collections import deque
from collections.abc import Awaitable, Callable, Iterable
from functools import partial
from typing import NamedTuple

from ssgovern.capabilities.rollouts import limits
from ssgovern.capabilities.rollouts.deployments import model
from ssgovern.capabilities.rollouts.deployments.comparison import DeploymentComparison
from ssgovern.capabilities.rollouts.deployments.ledger import DeploymentLedger
from ssgovern.capabilities.rollouts.judging.callers import CallerInterval
from ssgovern.capabilities.rollouts.judging.intervals import aligned
from ssgovern.capabilities.rollouts.ledger import RolloutLedger, item_of
from ssgovern.capabilities.rollouts.model import ROLLED_BACK, Rollout
from ssgovern.capabilities.rollouts.observer import Observer, Roster, in_time
from ssgovern.capabilities.rollouts.preflight import ports_of
from ssgovern.capabilities.rollouts.process_reader import ProcessReader
from ssgovern.errors import SsGovernError
from ssgovern.model import ServiceKey
from ssgovern.model.instance import version_of
from ssgovern.server.api.cluster_client import ClusterClient

_logger = logging.getLogger("ssgovern.rollouts")

_REST = 3
"""After a query, the task rests this many times as long as the query took."""
_TURN_MS = 3 * limits.ROLLOUT_INTERVAL_MS


class _Watch(NamedTuple):
    comparison: DeploymentComparison
    processes: ProcessReader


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
        self._watches: dict[str, dict[tuple[str, int], _Watch]] = {}
        self._problem = ""
        self._search_ms = wall_ms() + _TURN_MS
        self._reported: set[tuple[ServiceKey, str]] = set()

    @property
    def is_search_due(self) -> bool:
        """Whether it is time to look for the versions that only telemetry knows."""
        return self._search_ms <= self._wall_ms()

    async def run_round(self, items: Iterable[str], *, searches: bool) -> None:
        """Record what was noticed, and read the new counts for the items that are due."""
        self._due_ms = {item: self._due_ms.get(item, 0) for item in items}
        self._watches = {namespace: self._watches.get(namespace, {}) for namespace in self._due_ms}
        due = [item for item, due_ms in self._due_ms.items() if due_ms <= self._wall_ms()]
        reviews = sorted(filter(self._has_verdicts, due), key=self._due_ms.__getitem__)
        due = [namespace for namespace in due if not self._has_verdicts(namespace)]
        due += reviews[: limits.DEPLOYMENTS_REVIEWED_MAX]
        steps = [partial(self._record), *(partial(self._judge, namespace) for namespace in due)]
        if searches:
            steps.insert(0, partial(self._search))
        for step in steps:
            try:
                await step()
            except SsGovernError as error:
                self._log_delay(error)

    def _log_delay(self, error: SsGovernError) -> None:
        if error.message != self._problem:
            _logger.info("a deployment's verdict is delayed: %s", error.message)
        self._problem = error.message

    def _has_verdicts(self, item: str) -> bool:
        watches = self._watches[item].values()
        return bool(watches) and all(watch.comparison.deployment.may_change for watch in watches)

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
        for service in await registry.services(key.service):
            if service.service == key.service and any(
                map(version_of, await registry.get(key.service, group=service.key.group))
            ):
                return True
        return False

    async def _record(self) -> None:
        while self.noticed:
            await self._ledger.store(*self.noticed[0])
            self.noticed.popleft()

    async def _judge(self, item: str) -> None:
        # A turn begins as soon as the next samples are complete, because a heap may fill fast.
        now_ms = self._wall_ms()
        self._due_ms[item] = now_ms + _TURN_MS - (now_ms - limits.ROLLOUT_LAG_MS) % _TURN_MS
        if (stored := await self._ledger.read(item)) is None:
            return
        key, known = stored.key, self._watches[item]
        newest = await RolloutLedger(self._cluster).read(item_of(key))
        open_ = {
            (deployment.version, deployment.started_ms): deployment
            for deployment in stored.deployments
            if deployment.is_open
        }
        self._watches[item] = {
            k: known.get(k) or self._watch(key, deployment) for k, deployment in open_.items()
        }
        for id_, watch in self._watches[item].items():
            deployment, was = watch.comparison.deployment, open_[id_]
            if deployment.is_open:
                await self._review(key, watch, newest.rollout if newest else None)
            is_bad = deployment.verdict == model.WORSE or deployment.callers
            if is_bad and deployment.verdict != was.verdict:
                await in_time(self._observer.notify_worse(key, deployment, self._wall_ms()))
            if deployment != was:
                await self._ledger.store(key, deployment)

    def _watch(self, key: ServiceKey, stored: model.Deployment) -> _Watch:
        comparison = DeploymentComparison(key, stored.model_copy())
        return _Watch(comparison, ProcessReader(self._observer.reader))

    async def _review(self, key: ServiceKey, watch: _Watch, rollout: Rollout | None) -> None:
        """Update a deployment's verdict, and close it when its time is over."""
        deployment, now_ms = watch.comparison.deployment, self._wall_ms()
        opened_ms, ignored = deployment.started_ms, list[str]()
        is_current = rollout and not (rollout.is_over and rollout.since_ms < opened_ms)
        if rollout and is_current and rollout.plan.to == deployment.version:
            if deployment.verdict == model.JUDGING:
                deployment.verdict = model.BY_ROLLOUT
            deployment.may_change = rollout.state not in ROLLED_BACK
            if not (rollout.verdict and deployment.may_change):
                return
            opened_ms, ignored = rollout.verdict.time_ms, [*rollout.plan.ignore]
        elif deployment.verdict == model.BY_ROLLOUT:
            # A later rollout has replaced the plan, which had the signals to ignore.
            deployment.may_change = False
            return
        registry = await self._cluster.registry(key.namespace)
        ports = await ports_of(key, registry, now_ms, is_own_group=True)
        instances = ports.instances
        roster, until_ms = Roster(), min(now_ms, opened_ms + limits.DEPLOYMENT_OPEN_MS)
        roster.update(instances)
        try:
            if opened_ms == deployment.started_ms:
                running = sum(instance.version == deployment.version for instance in instances)
                await self._compare(watch.comparison, roster, running, until_ms)
            read = watch.processes.read(watch.comparison.rollout, roster, until_ms)
            watch.comparison.add_processes(await _paced(read), ignored)
        except SsGovernError as error:
            self._log_delay(error)
            is_late = now_ms >= deployment.started_ms + limits.DEPLOYMENT_JUDGED_MS
            if is_late and deployment.verdict == model.JUDGING:
                watch.comparison.give_up("no-counts")
        if until_ms < now_ms:
            deployment.may_change = False

    async def _compare(
        self, comparison: DeploymentComparison, roster: Roster, running: int, until_ms: int
    ) -> None:
        deployment, complete_ms = comparison.deployment, aligned(until_ms - limits.ROLLOUT_LAG_MS)
        # Only harm that lasts for minutes changes a verdict, so fewer and longer reads suffice.
        least_ms = limits.ROLLOUT_READ_MS if deployment.may_change else limits.ROLLOUT_INTERVAL_MS
        while deployment.is_open and comparison.through_ms + least_ms <= complete_ms:
            await self._record()
            # The callers' baselines need the service's own, so no read spans the start.
            since_ms, start_ms = comparison.through_ms, aligned(deployment.started_ms)
            end_ms = start_ms if since_ms < start_ms else complete_ms
            times = since_ms, min(end_ms, complete_ms, since_ms + limits.ROLLOUT_READ_MS)
            counts = await _paced(self._observer.counts(comparison.rollout, roster, *times))
            comparison.add(counts, running, await _paced(self._callers(comparison, *times)))

    async def _callers(
        self, comparison: DeploymentComparison, since_ms: int, until_ms: int
    ) -> list[CallerInterval]:
        rollout, reader = comparison.rollout, self._observer.callers
        if until_ms <= rollout.setup.started_ms or comparison.deployment.may_change:
            return []
        if comparison.caller_watch is None:
            comparison.caller_watch, _ = await reader.watch(rollout, comparison.before)
        return await reader.counts(rollout, comparison.caller_watch.callers, since_ms, until_ms)


async def _paced[T](query: Awaitable[T]) -> T:
    """Run a query, and rest in proportion to its duration, even if it fails."""
    loop = asyncio.get_running_loop()
    began_s = loop.time()
    try:
        answer = await in_time(query)
    except SsGovernError:
        await asyncio.sleep(_REST * (loop.time() - began_s))
        raise
    await asyncio.sleep(_REST * (loop.time() - began_s))
    return answer
