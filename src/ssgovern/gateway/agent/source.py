"""Follows one service for a proxy: its rules, and its instances if the proxy calls it.

Invariants: a service is known only once a node or the disk cache has supplied all of that; a change
is acknowledged to the nodes only by `confirm`; a subscription that fails leaves the last state.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import Literal, NamedTuple

from ssgovern.gateway.agent.hosts import HostNames
from ssgovern.model import Instance, ServiceKey
from ssgovern.model.topics import UNVERSIONED, Usage
from ssgovern.runtime.tasks import cancelled
from ssgovern.sdk.calls.subscriptions.follower import RESUBSCRIBE_S
from ssgovern.sdk.calls.subscriptions.rule_feed import RuleFeed
from ssgovern.sdk.calls.subscriptions.rule_synchronizer import RuleSynchronizer
from ssgovern.sdk.client.registry import Registry
from ssgovern.sdk.client.subscriptions.subscription import CACHE_GRACE_S
from ssgovern.sdk.client.subscriptions.view import TopicView
from ssgovern.sdk.client.subscriptions.watch import Watch
from ssgovern.sdk.client.values import Change
from ssgovern.sdk.rules.language.model import RuleSet

SourceForm = Literal["own", "callee", "host"]
"""The proxy's own service, of which only rules matter; a called service; or a name that is most
likely an outside host, whose rules are followed only once it has instances.
"""


@dataclass(frozen=True, slots=True)
class AgentContext:
    """What the parts of one agent share."""

    registry: Registry
    key: ServiceKey
    """The proxy's own service. Called services are in its namespace and group."""
    labels: Mapping[str, str]
    features: Sequence[str]
    hosts: HostNames
    announce: Callable[[str], object]


class ServiceState(NamedTuple):
    """A service at one moment."""

    rules: RuleSet
    listed: tuple[Instance, ...]
    instances: Sequence[Instance]
    """Those of `listed` that have an IP address, with that address as their host."""


class ServiceSource:
    """Calls `on_change` whenever there may be a new `state`."""

    def __init__(
        self,
        context: AgentContext,
        name: str,
        form: SourceForm,
        on_change: Callable[[], object],
    ) -> None:
        self.key = context.key._replace(service=name)
        self.is_absent = False
        """Whether the name is a host without instances, or the nodes refuse to say."""
        self._context = context
        self._form = form
        self._changed = on_change
        self._watches = context.registry.capability("rules").watches
        self._feed = RuleFeed(
            context.registry,
            self.key,
            self._on_rules,
            labels=context.labels,
            features=context.features,
        )
        self._is_known = False
        self._fault = ""
        self._listed: tuple[Instance, ...] = ()
        self._list_usage: Usage | None = None
        self._view: TopicView[Instance] | None = None
        self._synchronizer: RuleSynchronizer | None = None
        self._has_instances = asyncio.Event()
        self._ended = asyncio.Event()

    def __repr__(self) -> str:
        return f"<ServiceSource {self.key} known={self._is_known}>"

    @property
    def is_listed(self) -> bool:
        """Whether the name has instances, even if its rules are not known yet."""
        return self._view is not None and bool(self._view.documents)

    def state(self) -> ServiceState | None:
        """Return the newest state, or None if a part of it is not known yet."""
        instances = self._context.hosts.resolved(self._listed) if self._is_known else None
        if instances is None:
            return None
        return ServiceState(self._feed.rules, self._listed, instances)

    def confirm(self, state: ServiceState, rejection: str, fault: str) -> None:
        """Acknowledge the parts of a state that are still the newest.

        `rejection` is the proxy's reason to reject the state; `fault` concerns only its rules.
        """
        if state.rules is self._feed.rules:
            # A fault that was there before does not keep other documents from working.
            self._feed.confirm(
                rejection or fault, blames_new=bool(rejection) or fault != self._fault
            )
            if fault and fault != self._fault:
                self._context.announce(f"{self.key.service}: {fault}")
            self._fault = fault
        if state.listed is self._listed and self._view is not None:
            rejected = Usage(0, rejection, self._view.position.revision)
            self._list_usage = rejected if rejection else UNVERSIONED
            self._watches.report_again(self.key)

    async def run(self) -> None:
        """Follow until cancelled."""
        try:
            async with asyncio.TaskGroup() as tasks:
                tasks.create_task(self._start_rules())
                if self._form == "own":
                    await self._feed.has_arrived.wait()
                    self._become_known()
                    await asyncio.Event().wait()
                while True:
                    await self._follow_instances()
                    await asyncio.sleep(RESUBSCRIBE_S)
        finally:
            self._context.hosts.follow(self._changed, ())
            await self._feed.close()

    async def _start_rules(self) -> None:
        if self._form == "host":
            await self._has_instances.wait()
        await self._feed.start(math.inf)

    async def _follow_instances(self) -> None:
        """Return when the nodes reject the subscription."""
        self._ended.clear()
        watch = self._watches.open(self.key, self)
        view = self._view = watch.views[self.key]
        loading = asyncio.create_task(self._load(watch, view))
        try:
            await self._ended.wait()
            self._context.announce(f"cannot follow {self.key.service}: {watch.error}")
            self._become_absent()
        finally:
            await cancelled(loading)
            synchronizer, self._synchronizer = self._synchronizer, None
            if synchronizer is not None:
                synchronizer.close()
            view.users = tuple(usage for usage in view.users if usage != self._usage)
            if self._form == "host" and not self._is_known and self._watches.cache is not None:
                # A crawler would fill the directory.
                self._watches.cache.forget(self.key)
            self._watches.release(watch, self)

    async def _load(self, watch: Watch[Instance], view: TopicView[Instance]) -> None:
        if self._form != "host":
            self._pair(view)
        with suppress(TimeoutError):
            async with asyncio.timeout(CACHE_GRACE_S if watch.is_loaded else None):
                await watch.settled.wait()
        if self._form == "host":
            if view.documents:
                self._has_instances.set()
            else:
                self._become_absent()
            await self._has_instances.wait()
        synchronizer = self._synchronizer or self._pair(view)
        await self._feed.has_arrived.wait()
        synchronizer.step()
        await synchronizer.has_passed.wait()
        self._become_known()

    def _pair(self, view: TopicView[Instance]) -> RuleSynchronizer:
        view.users += (self._usage,)
        self._synchronizer = RuleSynchronizer(self._watches, view, self._feed, self._on_list)
        return self._synchronizer

    def _become_known(self) -> None:
        self._is_known, self.is_absent = True, False
        self._changed()

    def _become_absent(self) -> None:
        self.is_absent = not self._is_known
        self._changed()

    def _on_rules(self, _rules: RuleSet) -> None:
        self._feed.defer()
        if self._synchronizer is not None:
            self._synchronizer.pass_list()
        self._changed()

    def _on_list(self, instances: tuple[Instance, ...]) -> None:
        self._listed, self._list_usage = instances, None
        self._context.hosts.follow(self._changed, instances)
        self._changed()

    def _usage(self, _name: str) -> Usage | None:
        return self._list_usage

    def on_change(self, _change: Change) -> None:
        """Handle a new list of instances."""
        if self.is_listed:
            self._has_instances.set()
        if self._synchronizer is not None:
            self._synchronizer.step()

    def on_ended(self) -> None:
        """Handle the rejection of the subscription."""
        self._ended.set()
