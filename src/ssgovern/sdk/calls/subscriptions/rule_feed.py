"""Subscribes to one service's rules: its own, those for all services (`*`), and the lanes.

Rules are configuration items, so trials, releases, the disk cache and acknowledgements work as for
any item. Invariants: a version is acknowledged only after `on_rules` has received it; failures
leave the last rules in place. `RuleSynchronizer` makes a caller apply changes of rules and of
instances in the right order.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import partial

from ssgovern.errors import ClosedError, PermissionDeniedError, SsGovernError, UnavailableError
from ssgovern.model import ServiceKey
from ssgovern.model.topics import SCHEMA, Usage
from ssgovern.runtime.tasks import cancelled
from ssgovern.sdk.client.capability import CapabilityClient
from ssgovern.sdk.client.subscriptions.documents import ReceivedDocument
from ssgovern.sdk.client.subscriptions.view import CompanionRevisions, TopicView
from ssgovern.sdk.client.subscriptions.watch import ShardPattern
from ssgovern.sdk.configuration.configuration import ConfigCalls, item_source
from ssgovern.sdk.configuration.item_follower import IsInTrial, ItemFollower
from ssgovern.sdk.configuration.values import ConfigVersion
from ssgovern.sdk.rules.enforcers.reports import REPORTED_BY_SDK
from ssgovern.sdk.rules.language.items import item_group, item_prefix
from ssgovern.sdk.rules.language.model import (
    EVERY_SERVICE,
    NO_RULES,
    RuleDocument,
    RuleSet,
)
from ssgovern.sdk.rules.language.parsing import ReadDocument, read_canonical
from ssgovern.transport.signal import Signal

_logger = logging.getLogger("ssgovern.rules")

_REOPEN_S = 5.0
_OPEN_S = 60.0
_START_S = 2.0
"""How long `start` waits for the rules by default.

This is longer than a subscription waits before it falls back to the disk cache.
"""
_CLOCK_CHECK_S = 60.0
"""The longest time to sleep while waiting for a rule to expire.

A rule's end is a wall-clock time, and the wall clock may be adjusted during a long sleep.
"""
_UNCHECKED = ReadDocument(None, ("a node without rules accepted it: edit and publish it again",))


class RuleFeed:
    """Calls `on_rules` on the registry's loop whenever the rules in force change."""

    def __init__(
        self,
        registry: ConfigCalls,
        service: ServiceKey,
        on_rules: Callable[[RuleSet], object],
        *,
        labels: Mapping[str, str] | None = None,
        features: Sequence[str] | None = None,
        is_in_trial: IsInTrial | None = None,
        warning_of: Callable[[RuleDocument], str] = lambda _: "",
    ) -> None:
        """Create the feed. `labels` describe this program, and decide which trials include it.

        `features` are those of the rule language that this program obeys, by default the SDK's.
        `is_in_trial` selects the trials instead, if the feed serves other programs.
        `warning_of` says what the publisher of a document should learn from this program.
        """
        self.service = service
        self.rules = NO_RULES
        self.versions: Mapping[str, ConfigVersion] = {}
        """The versions that `rules` come from, by item name."""
        self.on_received: Callable[[], object] = self.apply
        """Called when versions arrive or the subscription is rejected.

        A replacement for this callback must make sure that `apply` is called eventually.
        """
        self.has_unapplied = False
        self.has_arrived = Signal()
        """Set once `rules` holds what a node or the disk supplied, not a stand-in for it."""
        self._features = " ".join(REPORTED_BY_SDK if features is None else features)
        self._rejection: str | None = ""
        """None between `defer` and `confirm`, and then the rejection."""
        self._confirmed: Mapping[str, ConfigVersion] = {}
        self._blamed: dict[str, int] = {}
        """The items that the rejection concerns, each with its last accepted version."""
        self._client = CapabilityClient("config", registry)
        self._on_rules = on_rules
        self._labels = labels
        self._is_in_trial = is_in_trial
        self._warning_of = warning_of
        self._followers: dict[str, ItemFollower] = {}
        """The open followers, by the service whose documents they follow."""
        self._tried = {name: Signal() for name in (service.service, EVERY_SERVICE)}
        self._read: dict[str, ReadDocument] = {}
        self.is_started = False
        self._tasks: list[asyncio.Task[None]] = []
        self._ending: asyncio.TimerHandle | None = None
        self._is_rejected = False
        """Whether the nodes refuse to let this client read the service's own rules."""

    def __repr__(self) -> str:
        return f"<RuleFeed {self.service} documents={len(self.versions)}>"

    async def start(self, timeout_s: float = _START_S) -> None:
        """Subscribe, and return after the first call of `on_rules`.

        If neither a node nor the disk supplies the rules in time, that first call passes an empty
        rule set, and `on_rules` is called again when the rules arrive. Raises only ClosedError.
        """
        self._client.check_open()
        name = f"ssgovern {self!r}"
        self._tasks = [
            asyncio.create_task(self._follow(service_name), name=name)
            for service_name in self._tried
        ]
        try:
            async with asyncio.timeout(timeout_s):
                for tried in self._tried.values():
                    await tried.wait()
        except TimeoutError:
            _logger.warning("the rules of %s have not arrived: starting without them", self.service)
        self.apply()

    async def close(self) -> None:
        """Stop following. `rules` stays readable."""
        if self._ending is not None:
            self._ending.cancel()
        running = [task for task in self._tasks if task.cancel()]
        while running:
            await cancelled(running.pop())
        # A node collects no cycles among old objects, and it opens and closes many feeds.
        self._followers, self._tasks, self._ending, self.on_received = {}, [], None, tuple

    def defer(self) -> None:
        """Acknowledge nothing until `confirm`. For an `on_rules` that applies the rules later."""
        self._rejection = None

    def confirm(self, rejection: str = "", *, blames_new: bool = True) -> None:
        """Acknowledge the versions in `rules`, or reject those that are new since the last call.

        Without `blames_new`, the rejection concerns only the items that were rejected before.
        """
        if not rejection:
            self._blamed.clear()
        elif blames_new:
            for name, version in self.versions.items():
                if (before := self._confirmed.get(name)) is not version:
                    self._blamed.setdefault(name, 0 if before is None else before.version)
        self._rejection, self._confirmed = rejection, self.versions
        for follower in self._followers.values():
            follower.report(view.key.service for view in follower.views)

    def usages(self) -> Iterator[tuple[TopicView[ReceivedDocument], Usage | None]]:
        """Yield the view of each document with its version in force; None while that is behind."""
        for follower in self._followers.values():
            yield from ((view, follower.usage(view.key.service)) for view in follower.views)

    # --- subscriptions ---------------------------------------------------------------------

    def pattern_of(self, service: str) -> ShardPattern:
        """Return the topics that hold the rules of this feed's service, or of `*`."""
        group = item_group(service, self.service.group)
        topic = self._client.topic(self.service._replace(group=group, service=item_prefix(service)))
        return ShardPattern(*topic, features=self._features)

    async def _follow(self, service: str) -> None:
        """Subscribe to a service's rules, and keep trying if the subscription fails.

        A node may reject the subscription for a while, for example until a role is granted.
        """
        group, pattern = item_group(service, self.service.group), self.pattern_of(service)
        reported = ""
        while True:
            try:
                reason = await self._follow_once(service, group, pattern)
            except ClosedError:
                return
            except SsGovernError as error:
                reason = error.message
                if service != EVERY_SERVICE and not isinstance(error, UnavailableError):
                    self._is_rejected = True
                    self._on_versions()
                # The right on the service brings the namespace's rules too, so name only that one.
                if isinstance(error, PermissionDeniedError) and (
                    service == EVERY_SERVICE or not self._client.watches.note_refusal(reason)
                ):
                    reported = reason
            finally:
                self._tried[service].set()
            if reason != reported:
                _logger.warning("cannot subscribe to the rules of %s: %s", service, reason)
            reported = reason
            await asyncio.sleep(_REOPEN_S)

    async def _follow_once(self, service: str, group: str, pattern: ShardPattern) -> str:
        """Follow a service's rules until the subscription fails, and return why it failed."""
        failure: asyncio.Future[str] = asyncio.get_running_loop().create_future()
        source = item_source(self._client, group, self._labels)
        follower = ItemFollower(
            source._replace(is_in_trial=self._is_in_trial),
            [pattern],
            lambda _versions: self._on_versions(),
            partial(_offer, failure),
            self._usage_of,
        )
        await follower.open(_OPEN_S)
        try:
            self._followers[service] = follower
            self._is_rejected &= service == EVERY_SERVICE
            self._tried[service].set()
            self._on_versions()
            return await failure
        finally:
            follower.close()

    def _usage_of(self, name: str) -> Usage | None:
        if self.has_unapplied or not self.is_started or self._rejection is None:
            return None
        if name in self._blamed:
            return Usage(self._blamed[name], self._rejection)
        version, read = self.versions.get(name), self._read.get(name)
        if read is not None and read.skipped:
            return Usage(0, f"skipped {read.skipped[0]}")
        warning = "" if read is None or read.document is None else self._warning_of(read.document)
        return Usage(0 if version is None else version.version, warning=warning)

    # --- versions --------------------------------------------------------------------------

    def _on_versions(self) -> None:
        if self.is_started:
            self.has_unapplied = True
            self.on_received()

    def needed_revision(self) -> int:
        """Return the revision that the instance list must reach before the new rules are applied.

        It is the revision at which the service's instances last changed before those rules were
        published.
        """
        follower = self._followers.get(self.service.service)
        if follower is None:
            return 0
        # Read the revisions from both the versions and the companions. A deleted document has no
        # version.
        needed = [version.service_revision for version in follower.versions.values()]
        for view in follower.views:
            needed += () if view.companions is None else view.companions.needed.values()
        return max(needed, default=0)

    def missing(self, companions: CompanionRevisions) -> list[str]:
        """Return the rule items that must still arrive before an instance list can be used.

        `companions` came with that list. It gives the revision that each rule item must have.
        """
        follower = self._followers.get(self.service.service)
        if self._is_rejected:
            return []
        if follower is None:
            return list(companions.needed)
        # The instance list names the rule items that existed at its revision. If this client has an
        # item that the list does not name, the item was either deleted before that revision or
        # created after it. To find out which, require our copy of the item to be up to date as of
        # that revision.
        needed = {
            name: companions.revision for name in follower.versions if not name.endswith(SCHEMA)
        }
        needed.update(companions.needed)
        return [name for name, revision in needed.items() if follower.revision_of(name) < revision]

    async def look_for(self, names: list[str]) -> None:
        """Ask a node whether the missing items have been deleted. Raises SsGovernError."""
        if (follower := self._followers.get(self.service.service)) is not None:
            for name in names:
                await follower.look_for(name)

    def apply(self) -> None:
        """Put the received versions in force."""
        self.has_unapplied = False
        before = self.versions
        self.versions = {
            name: version
            for follower in self._followers.values()
            for name, version in follower.versions.items()
        }
        self._read = {
            name: self._read[name] if before.get(name) is version else _read(name, version)
            for name, version in self.versions.items()
            if not name.endswith(SCHEMA)
        }
        self._rebuild()
        if len(self._followers) == len(self._tried):
            self.has_arrived.set()
        for follower in self._followers.values():
            follower.report([*before, *self.versions])

    def _rebuild(self) -> None:
        now_s = self._client.runtime.wall_ms() / 1000.0
        rules = RuleSet.of(
            filter(None, (document.document for document in self._read.values())), now_s
        )
        if self._ending is not None:
            self._ending.cancel()
        if rules.ends_s is not None:
            pause_s = min(rules.ends_s - now_s + 0.001, _CLOCK_CHECK_S)
            self._ending = asyncio.get_running_loop().call_later(pause_s, self._rebuild)
        if rules != self.rules or not self.is_started:
            self.rules, self.is_started = rules, True
            self._on_rules(rules)


def _offer(failure: asyncio.Future[str], reason: str) -> None:
    if not failure.done():
        failure.set_result(reason)


def _read(name: str, version: ConfigVersion) -> ReadDocument:
    read = read_canonical(version.compiled) if version.compiled else _UNCHECKED
    for reason in read.skipped:
        _logger.error("%s version %d: skipped %s", name, version.version, reason)
    return read
