"""A node's part in rollouts: it drives those whose ledger is in a shard that it leads.

A failover of that shard therefore hands the rollout to another node.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import AsyncIterator, Iterator, Mapping
from contextlib import asynccontextmanager, suppress
from typing import Any

from ssgovern.capabilities.configuration.item import CONFIG, Item
from ssgovern.capabilities.configuration.service import ConfigService
from ssgovern.capabilities.rollouts import guards, limits, wording
from ssgovern.capabilities.rollouts.deployments.driver import DeploymentDriver
from ssgovern.capabilities.rollouts.deployments.ledger import DEPLOYMENTS
from ssgovern.capabilities.rollouts.deployments.versions import RunningVersions
from ssgovern.capabilities.rollouts.driver import RolloutDriver
from ssgovern.capabilities.rollouts.ledger import ACTIVE, KEEPING_OUT, NEWEST, RolloutLedger
from ssgovern.capabilities.rollouts.model import Rollout
from ssgovern.capabilities.rollouts.observer import Observer, TelemetryObserver
from ssgovern.capabilities.rollouts.states.traffic_plan import author_of
from ssgovern.errors import SsGovernError
from ssgovern.model import DEFAULT_GROUP, ServiceKey, shard_of
from ssgovern.model.names import SYSTEM_NAMESPACE
from ssgovern.model.topics import topic_of
from ssgovern.runtime import Runtime
from ssgovern.server.api.cluster_client import ClusterClient
from ssgovern.server.node.lifecycle import RunContext
from ssgovern.server.service.access import Principal
from ssgovern.server.service.audit import Audit
from ssgovern.server.service.guards import Actor
from ssgovern.server.service.registry import RegistryService

_logger = logging.getLogger("ssgovern.rollouts")

_SEARCH = ServiceKey(SYSTEM_NAMESPACE, DEFAULT_GROUP, DEPLOYMENTS)
"""The node that leads this name's shard looks for the versions that only telemetry knows."""


class RolloutService:
    """The rollouts of one node. Use it only from the node's event loop."""

    def __init__(self, registry: RegistryService) -> None:
        self.registry = registry
        self.cluster: ClusterClient
        self.ledger: RolloutLedger
        self.observer: Observer
        self.config: ConfigService
        self.runtime: Runtime
        self.audit: Audit
        self._active: dict[ServiceKey, tuple[int, bool]] = {}
        """For each ledger of this node, its revision, and whether it then needed a driver."""

    def attach(
        self, cluster: ClusterClient, services: Mapping[str, Any], runtime: Runtime, audit: Audit
    ) -> None:
        """Give the service the other parts of its node."""
        self.cluster, self.ledger = cluster, RolloutLedger(cluster)
        self.config, self.runtime, self.audit = services[CONFIG], runtime, audit
        self.observer = TelemetryObserver(services["telemetry"], cluster, runtime.wall_ms)

    async def drive(self) -> None:
        """Keep one task for each rollout that is this node's to drive, and one for deployments."""
        tasks: dict[ServiceKey, asyncio.Task[None]] = {}
        versions = RunningVersions(self.registry)
        deployments = DeploymentDriver(self.cluster, self.observer, self.runtime.wall_ms)
        judging: asyncio.Task[None] | None = None
        async with asyncio.TaskGroup() as group:
            while True:
                await asyncio.sleep(limits.ROLLOUT_ROUND_MS / 1000)
                tasks = {topic: task for topic, task in tasks.items() if not task.done()}
                for topic in self._ledgers(NEWEST):
                    if topic not in tasks and self._is_mine(topic):
                        tasks[topic] = group.create_task(self._drive_one(topic), name="rollout")
                started = versions.look(self.runtime.wall_ms())
                deployments.noticed += (entry for entry in started if self._leads(entry[0]))
                if judging is None or judging.done():
                    items = [
                        key.service for key in self._ledgers(DEPLOYMENTS) if self._is_mine(key)
                    ]
                    searches = deployments.is_search_due and self._leads(_SEARCH)
                    if items or deployments.noticed or searches:
                        round_ = _judge(deployments, items, searches=searches)
                        judging = group.create_task(round_, name="deployments")

    async def _drive_one(self, topic: ServiceKey) -> None:
        wall_ms = self.runtime.wall_ms
        driver = RolloutDriver(
            topic.service, self.cluster, self.observer, wall_ms, self._on_verdict, self._revision_of
        )
        while self._is_mine(topic):
            try:
                await driver.run_round(self._active[topic][0])
            except Exception:
                # The node's other work goes on, and callers fall back when the rule ends.
                _logger.exception("driving the rollout in %s failed", topic.service)
                await asyncio.sleep(limits.ROLLOUT_RENEWAL_MS / 1000)
            await asyncio.sleep(limits.ROLLOUT_ROUND_MS / 1000)

    def _ledgers(self, kind: str) -> Iterator[ServiceKey]:
        first = topic_of(CONFIG, ServiceKey(SYSTEM_NAMESPACE, DEFAULT_GROUP, kind))
        for topic in self.registry.directories.like(first.group).after(first):
            if topic[:2] != first[:2] or not topic.service.startswith(kind):
                return
            yield topic

    def _is_mine(self, topic: ServiceKey) -> bool:
        part = self.registry.state_of(topic).parts.get(CONFIG)
        item = None if part is None else part.topics.get(topic)
        if not isinstance(item, Item):
            return False
        if self._active.get(topic, (0, False))[0] != item.revision:
            labels = () if item.present is None else item.present.labels
            self._active[topic] = item.revision, ACTIVE in labels or KEEPING_OUT in labels
        return self._active[topic][1] and self._leads(topic)

    def _leads(self, topic: ServiceKey) -> bool:
        with suppress(SsGovernError):
            self.registry.placement.check_write(shard_of(*topic))
            return True
        return False

    def _revision_of(self, key: ServiceKey) -> int | None:
        if not self.registry.placement.holds(shard_of(*key)):
            return None
        service = self.registry.state_of(key).services.get(key)
        return 0 if service is None else service.revision

    def _on_verdict(self, rollout: Rollout) -> None:
        outcome = wording.outcome(rollout)
        _logger.info("%s: %s", author_of(rollout), outcome)
        guard = guards.OF_COMMANDS["promote" if rollout.state == "retiring" else "abort"]
        permit = guard.admit(Actor(None, Principal(author_of(rollout), "")), rollout.key)
        permit.detail = outcome
        permit.write(self.audit, "", "rollout", f"{permit.verb}_rollouts")


async def _judge(deployments: DeploymentDriver, items: list[str], *, searches: bool) -> None:
    try:
        await deployments.run_round(items, searches=searches)
    except Exception:
        # Verdicts steer nothing, so they must not stop the node.
        _logger.exception("judging deployments failed")
        await asyncio.sleep(limits.ROLLOUT_RENEWAL_MS / 1000)


@asynccontextmanager
async def run(context: RunContext[RolloutService, None]) -> AsyncIterator[None]:
    """Attach the service to its node, and drive rollouts."""
    service = context.service
    service.attach(context.cluster, context.services, context.runtime, context.audit)
    context.start(service.drive(), "driver")
    yield
