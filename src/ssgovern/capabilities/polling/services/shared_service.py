"""The node's copy of one service with its rules, for all programs that are in the same trials.

It is built from the SDK's own parts, so releases of rules and their order with the instances behave
as in any client. Usually a service has one such copy. While a rule is on trial, it has one more for
the trial's audience; both read the same subscriptions.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import Iterator, Mapping
from contextlib import ExitStack
from dataclasses import dataclass
from functools import lru_cache
from typing import Any, Protocol, cast

from ssgovern.capabilities.configuration.item import CONFIG
from ssgovern.capabilities.polling.services.rendering import ServiceRendering, Variant
from ssgovern.capabilities.polling.shared_copy import CopyContext, SharedCopy
from ssgovern.capabilities.polling.subscriber import PollingSubscriber
from ssgovern.model import DEFAULT_GROUP, Instance, LogPosition, ServiceKey
from ssgovern.model.restores import awaits_owners
from ssgovern.model.topics import split_group
from ssgovern.sdk.calls.membership import cluster_key
from ssgovern.sdk.calls.subscriptions.rule_feed import RuleFeed
from ssgovern.sdk.calls.subscriptions.rule_synchronizer import RuleSynchronizer
from ssgovern.sdk.client.subscriptions.documents import ReceivedDocument
from ssgovern.sdk.client.subscriptions.watch import Watch
from ssgovern.sdk.client.values import Change
from ssgovern.sdk.configuration.audience import AudienceIdentity, is_in
from ssgovern.sdk.configuration.documents import versions_in
from ssgovern.sdk.configuration.values import Audience, ConfigVersion
from ssgovern.sdk.rules.language.items import MARK, NAMESPACE_WIDE
from ssgovern.sdk.rules.language.model import EVERY_SERVICE, RuleSet
from ssgovern.server.api.topics.copies import ServiceCopy
from ssgovern.server.service.relayed import UNCONFIRMED, Confirmation

Trials = frozenset[tuple[str, int]]
"""Trial versions of rule documents, each as its item's name and its revision."""

NO_TRIALS: Trials = frozenset()


@lru_cache(maxsize=1024)
def service_of(topic: ServiceKey) -> ServiceKey | None:
    """Return the service to whose instances or rules a topic belongs. Its name may be `*`."""
    capability, group = split_group(topic.group)
    if not capability:
        return topic
    owner, mark, _ = topic.service.partition(MARK)
    if capability != CONFIG or not mark or not owner.startswith("@"):
        return None
    if owner[1:] != NAMESPACE_WIDE:
        return ServiceKey(topic.namespace, group, owner[1:])
    return ServiceKey(topic.namespace, group, EVERY_SERVICE) if group == DEFAULT_GROUP else None


@dataclass(frozen=True, slots=True)
class ServiceRevision:
    """A service at one moment, and what a program confirms by applying it."""

    rules: RuleSet
    listed: tuple[Instance, ...]
    versions: Mapping[str, ConfigVersion]
    """The versions that `rules` come from, by item name."""
    confirmations: Mapping[ServiceKey, Confirmation]
    is_settled: bool
    """Whether no received change is still held back."""


class ServiceUser(Protocol):
    """One program's use of a shared service."""

    @property
    def subscriber(self) -> PollingSubscriber:
        """The program."""

    @property
    def own(self) -> bool:
        """Whether it is the program's own service, of which it follows only the rules."""

    def on_change(self, *, is_urgent: bool) -> None:
        """Handle a change. It is urgent unless it only adds to instances that can be called."""


class SharedService(SharedCopy):
    """Follows a service from its creation until `close`."""

    def __init__(self, key: ServiceKey, trials: Trials, context: CopyContext) -> None:
        super().__init__(key, context)
        self.trials = trials
        self.users: dict[ServiceUser, None] = {}
        self._feed = RuleFeed(context.relay, key, self._on_rules, is_in_trial=self._is_in_trial)
        self._synchronizer: RuleSynchronizer | None = None
        self._view: ServiceCopy | None = None
        self._list_watches: list[Watch[ReceivedDocument]] = []
        self._rule_watches: list[Watch[ReceivedDocument]] = []
        self._listed: tuple[Instance, ...] = ()
        self._revision: ServiceRevision | None = None
        self._is_outdated = True
        self._has_only_grown = False
        """Whether the list has had nothing but additions since `_listed`."""
        self._running_trials: list[tuple[str, int, Audience]] | None = None
        self._awaits_owners: bool | None = None
        self._renderings: dict[Variant, ServiceRendering] = {}
        self._task = context.start(self._follow())

    # --- what programs get -----------------------------------------------------------------

    def revision(self, *, is_checked: bool = False) -> ServiceRevision | None:
        """Return the newest revision, which is the same object until something changes.

        A topic's position can advance without an event, and only `is_checked` notices that. Returns
        None while programs may not have the service yet.
        """
        return self._newest(is_checked) if self.is_loaded else None

    def _newest(self, is_checked: bool) -> ServiceRevision:
        if self._revision is None or self._is_outdated or is_checked:
            self._is_outdated = False
            last, new = self._revision, self._read()
            if last is None or last.listed is not new.listed or not _is_like(last, new):
                self._revision = new
        assert self._revision is not None, "it has just been read"
        return self._revision

    def rendering(self, variant: Variant, revision: ServiceRevision) -> ServiceRendering:
        """Return the newest revision as JSON."""
        found = self._renderings.get(variant)
        if found is None:
            key = cluster_key(self.context.relay.capability("rules").watches.cluster_id())
            found = ServiceRendering(self.key.service, variant, cluster_key=key)
            self._renderings[variant] = found
        found.update(revision.rules, revision.listed)
        return found

    def trials_of(self, program: AudienceIdentity) -> Trials:
        """Return the running trials that include a program."""
        if self._running_trials is None:
            self._running_trials = [
                (view.key.service, version.revision, version.audience)
                for watch in self._rule_watches
                for view in watch.views.values()
                for _, version in versions_in(view.documents)
                if version.audience is not None
            ]
        if not self._running_trials:
            return NO_TRIALS
        running = self._running_trials
        return frozenset((name, at) for name, at, whom in running if is_in(whom, program, name))

    def awaits_owners(self) -> bool:
        """Whether the list is a backup's, and too few of its instances have registered again."""
        if self._awaits_owners is None:
            self._awaits_owners = awaits_owners(self._listed)
        return self._awaits_owners

    def _read(self) -> ServiceRevision:
        feed, view, synchronizer = self._feed, self._view, self._synchronizer
        assert view is not None, "a loaded copy has subscribed"
        assert synchronizer is not None, "a loaded copy has subscribed"
        found: dict[ServiceKey, Confirmation | None] = {
            topic_view.key: None if usage is None else Confirmation(topic_view.position, usage)
            for topic_view, usage in feed.usages()
        }
        found[self.key] = None if synchronizer.is_holding_back else Confirmation(view.position)
        before = {} if self._revision is None else self._revision.confirmations
        confirmations = {key: now or before.get(key, UNCONFIRMED) for key, now in found.items()}
        is_settled = None not in found.values()
        return ServiceRevision(feed.rules, self._listed, feed.versions, confirmations, is_settled)

    # --- SharedCopy ------------------------------------------------------------------------

    @property
    def is_in_use(self) -> bool:
        return bool(self.users)

    def subscribers_of(self, topic: ServiceKey) -> Iterator[PollingSubscriber]:
        self.revision(is_checked=True)
        return (user.subscriber for user in self.users if not (user.own and topic == self.key))

    def watches(self) -> list[Watch[Any]]:
        return [*self._list_watches, *self._rule_watches]

    def covers(self, topic: ServiceKey) -> bool:
        every = ServiceKey(self.key.namespace, DEFAULT_GROUP, EVERY_SERVICE)
        return service_of(topic) in (self.key, every)

    def standing(self, topic: ServiceKey) -> tuple[LogPosition, bool]:
        revision = self._newest(is_checked=True)
        exists = bool(revision.listed) if topic == self.key else topic.service in revision.versions
        return revision.confirmations.get(topic, UNCONFIRMED).position, exists

    def on_change(self, change: Change[Any]) -> None:
        if change.key != self.key:
            # A trial that begins or ends changes no rule of the programs outside it.
            self._running_trials = None
            self._wake()
            return
        self._has_only_grown &= not (change.changed or change.removed)
        if self._synchronizer is not None:
            self._synchronizer.step()

    def close(self) -> None:
        self.is_closed, self.is_loaded = True, False
        self._task.cancel()
        self._wake()

    # --- following -------------------------------------------------------------------------

    async def _follow(self) -> None:
        feed, watches = self._feed, self.context.relay.capability("rules").watches
        try:
            with ExitStack() as opened:
                watch: Watch[ReceivedDocument] = watches.open(self.key, self)
                opened.callback(watches.release, watch, self)
                self._list_watches.append(watch)
                for owner in (self.key.service, EVERY_SERVICE):
                    self._rule_watches.append(watches.open(feed.pattern_of(owner), self))
                    opened.callback(watches.release, self._rule_watches[-1], self)
                view = self._view = cast("ServiceCopy", watch.views[self.key])
                synchronizer = RuleSynchronizer(watches, view, feed, self._on_list, view.instances)
                self._synchronizer = synchronizer
                opened.callback(synchronizer.close)
                await feed.start(math.inf)
                await watch.settled.wait()
                await feed.has_arrived.wait()
                synchronizer.step()
                await synchronizer.has_passed.wait()
                await self.context.min_positions.until_complete(self.covers)
                self._running_trials = None
                self.is_loaded = True
                self._wake()
                await asyncio.get_running_loop().create_future()
        finally:
            await feed.close()
            # A node collects no cycles among old objects.
            del self._feed, self._task
            self._synchronizer = None

    def _is_in_trial(self, name: str, trial: ConfigVersion) -> bool:
        return (name, trial.revision) in self.trials

    def _on_rules(self, _rules: RuleSet) -> None:
        if self._synchronizer is not None:
            self._synchronizer.pass_list()
        self._wake()

    def _on_list(self, instances: tuple[Instance, ...]) -> None:
        is_urgent = not (
            self._has_only_grown and any(instance.available for instance in self._listed)
        )
        self._listed, self._awaits_owners, self._is_outdated = instances, None, True
        # A part of the changes may still be held back, and come with the next call.
        self._has_only_grown = self._view is not None and instances is self._view.instances()
        for user in self.users if self.is_loaded else ():
            if not user.own:
                user.on_change(is_urgent=is_urgent)

    def _wake(self) -> None:
        self._is_outdated = True
        for user in self.users if self.is_loaded or self.is_closed else ():
            user.on_change(is_urgent=True)


def _is_like(one: ServiceRevision, other: ServiceRevision) -> bool:
    """Compare two revisions of the same list, without comparing the rules field by field."""
    is_same = one.rules is other.rules and one.versions is other.versions
    return is_same and (one.confirmations, one.is_settled) == (
        other.confirmations,
        other.is_settled,
    )
