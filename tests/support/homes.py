"""SDK clients of a simulated cluster that follow services with their rules, as governors do."""

from __future__ import annotations

import asyncio
from collections.abc import Iterable, Iterator
from itertools import count

import ssgovern
from ssgovern.model import Instance, ServiceKey, shard_of
from ssgovern.sdk.calls.subscriptions.rule_feed import RuleFeed
from ssgovern.sdk.calls.subscriptions.rule_synchronizer import RuleSynchronizer
from ssgovern.sdk.client.subscriptions.subscription import Subscription
from ssgovern.sdk.client.values import Change
from support.pollers import PolledCluster
from support.simulated_nodes import ADDRESSES


def key_of(service: str) -> ServiceKey:
    return ServiceKey("default", "default", service)


def names_in(cluster: PolledCluster, *, led_by: int = 0, not_at: int = 0) -> Iterator[str]:
    """Yield names of services with a certain primary, or that a certain node does not hold."""
    rows = cluster.admin._session.map.rows
    for name in (f"svc-{number}" for number in count()):
        row = rows[shard_of(*key_of(name))]
        if led_by in (0, row.primary) and not_at not in row.holders:
            yield name


def holders_of(cluster: PolledCluster, service: str) -> list[str]:
    row = cluster.admin._session.map.rows[shard_of(*key_of(service))]
    return [f"n{node_id}" for node_id in row.holders]


class Callee:
    """A followed service: the instances and rules that calls would use."""

    def __init__(self, registry: ssgovern.Registry, service: str) -> None:
        self.ids: list[str] = []
        self.subscription: Subscription = registry.subscribe(service)
        self.feed = RuleFeed(registry, key_of(service), self._on_rules)
        self._watches = registry._watches
        self._synchronizer: RuleSynchronizer | None = None

    async def open(self) -> None:
        await self.subscription.open()
        watch = self._watches.open(self.subscription.key, self)
        view = watch.views[self.subscription.key]
        self._synchronizer = RuleSynchronizer(self._watches, view, self.feed, self._on_list)
        await self.feed.start(30.0)
        self._synchronizer.step()
        await self._synchronizer.has_passed.wait()

    def on_change(self, change: Change) -> None:
        if self._synchronizer is not None:
            self._synchronizer.step()

    def on_ended(self) -> None:
        """Do nothing."""

    def _on_rules(self, _rules: object) -> None:
        if self._synchronizer is not None:
            self._synchronizer.pass_list()

    def _on_list(self, instances: tuple[Instance, ...]) -> None:
        self.ids = [instance.id for instance in instances if instance.available]


class Program:
    """One client with a session of its own."""

    def __init__(
        self, cluster: PolledCluster, *, token: str | None = None, seeds: str = ADDRESSES
    ) -> None:
        self.registry = ssgovern.connect(seeds, runtime=cluster.runtime, timeout=30, token=token)
        self.callees: dict[str, Callee] = {}
        self.feeds: list[RuleFeed] = []
        self._cluster = cluster

    async def start(self, own: str = "", callees: Iterable[str] = (), port: int = 1) -> Program:
        """Register in a service, and follow others until the test ends."""
        await self.registry.open()
        self._cluster.tasks.create_task(self._close_at_the_end())
        if own:
            await self.registry.register(own, host="h", port=port)
        for callee in callees:
            await self.follow(callee)
        return self

    async def follow(self, service: str) -> Callee:
        callee = self.callees[service] = Callee(self.registry, service)
        self.feeds.append(callee.feed)
        await callee.open()
        return callee

    async def _close_at_the_end(self) -> None:
        try:
            await asyncio.Event().wait()
        finally:
            for feed in self.feeds:
                await feed.close()
            await self.registry.close()

    @property
    def is_current(self) -> bool:
        return all(watch.is_current for watch in self.registry._watches._watches.values())

    @property
    def feeding(self) -> list[int]:
        """The nodes at which it has subscriptions."""
        return sorted(self.registry._session._nodes.feeding())

    @property
    def connected(self) -> list[int]:
        return sorted(link.node_id for link in self.registry._session._links.ready())
