"""Follows configuration items and decides which version of each a program uses.

Does not parse content. Invariants: content that was not pushed (too long, or secret) is fetched
before its version is used; secret content is never cached on disk; a program uses a trial version
only if it is in the trial's audience; the versions of a release are used together (see
`atomicity`); `on_versions` is not called before `open` returns.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterable, Mapping
from typing import NamedTuple

from ssgovern.errors import ClosedError, PermissionDeniedError, SsGovernError, UnavailableError
from ssgovern.model import Pattern, ServiceKey
from ssgovern.model.topics import Usage
from ssgovern.sdk.client.subscriptions.documents import ReceivedDocument
from ssgovern.sdk.client.subscriptions.view import TopicView
from ssgovern.sdk.client.subscriptions.watch import Target, Watch
from ssgovern.sdk.client.subscriptions.watches import Watches
from ssgovern.sdk.client.values import Change
from ssgovern.sdk.configuration.atomicity import ItemState, missing_members, usable
from ssgovern.sdk.configuration.audience import AudienceIdentity, is_in
from ssgovern.sdk.configuration.documents import (
    prepared_in,
    versions_in,
    write_version,
)
from ssgovern.sdk.configuration.values import ConfigVersion

Fetch = Callable[[str, int], Awaitable[ConfigVersion]]
"""Reads a version of an item with its content."""
OnVersions = Callable[[Mapping[str, ConfigVersion | None]], object]
"""A callback that receives the new versions by item name. A deleted item maps to None."""

UsageOf = Callable[[str], Usage | None]
"""A callback that returns which version of an item the program uses, and the item's last error.

It returns None if the version is not known yet.
"""

IsInTrial = Callable[[str, ConfigVersion], bool]
"""Given an item's name and its trial version, returns whether to use that version."""

_CACHE_GRACE_S = 1.0
"""How long a program waits for a node before it starts from the disk cache."""
_FETCH_RETRY_S = 1.0
_ABSENT_MAX = 1_000
_RELEASE_POLL_S = 0.5
"""Polling interval for the missing items of a release."""


Find = Callable[[str], Awaitable[ItemState | None]]
"""Asks the primary why a subscription has not delivered an item.

Returns a state without a version if the item is deleted or the client may not read it. Otherwise
returns None.
"""


class ItemSource(NamedTuple):
    """The parts of the client that a follower needs: item reads, and the program's identity,
    which decides whether it is in a trial's audience.
    """

    watches: Watches
    identity: AudienceIdentity
    fetch: Fetch
    find: Find
    is_own_name: Callable[[str], bool]
    is_in_trial: IsInTrial | None = None
    """Decides in place of `identity`, if the follower serves other programs."""


class ItemFollower:
    """Follows a set of items, selected by name or by prefix."""

    is_supplied = False
    """Whether a test supplies the items. One that it takes back must leave no value behind."""

    def __init__(
        self,
        source: ItemSource,
        targets: Iterable[Target],
        on_versions: OnVersions,
        on_failed: Callable[[str], object],
        usage_of: UsageOf | None = None,
        on_closed: Callable[[], object] = lambda: None,
    ) -> None:
        """Create a follower.

        If `on_versions` may reject a version, also pass `usage_of`, so that the nodes learn which
        version the program really uses. `on_closed` runs when the follower or its client closes.
        """
        self.versions: dict[str, ConfigVersion] = {}
        """The versions in use, by item name."""
        self._watches, self._identity, self._fetch, self._find, self._is_own_name, _ = source
        self._is_in_trial = source.is_in_trial
        self.targets = tuple(targets)
        self._on_versions = on_versions
        self._on_failed = on_failed
        self._usage_of = usage_of
        self._on_closed = on_closed
        self._opened: list[Watch[ReceivedDocument]] = []
        self._is_open = False
        self._used: dict[str, ItemState] = {}
        self._absent: dict[str, None] = {}
        """The names in `_used` whose items do not exist, oldest first; at most `_ABSENT_MAX`.

        A release may delete an item, and the follower can apply the release only once it knows that
        the deletion has arrived. That is why deleted items are remembered.
        """
        self._pending: dict[str, ItemState] = {}
        """Item updates that are held back until the other items of their release arrive."""
        self._unfetched: dict[str, TopicView[ReceivedDocument]] = {}
        """Items whose newest version was pushed without its content."""
        self._fetching: asyncio.Task[None] | None = None
        self._completing: asyncio.Task[None] | None = None

    def __repr__(self) -> str:
        return f"<Following {', '.join(map(_name_of, self.targets))} versions={len(self.versions)}>"

    async def open(self, timeout_s: float, *, awaits_secrets: bool = False) -> None:
        """Subscribe, and wait for the initial versions.

        Raises UnavailableError if no node answers and nothing is cached on disk, or the error with
        which a node rejected the subscription. With `awaits_secrets`, there is no time limit if the
        cache shows that an item is secret, because only a node has its content.
        """
        now = asyncio.get_running_loop().time
        deadline = now() + timeout_s
        try:
            for target in self.targets:
                self._opened.append(self._watches.open(target, self))
            for watch in self._opened:
                if awaits_secrets and self._has_secret(watch):
                    await watch.settled.wait()
                    deadline = now() + timeout_s
            for watch in self._opened:
                await self._wait_loaded(watch, deadline)
                for view in list(watch.views.values()):
                    self._receive(view)
            await self._load_initial(deadline)
            self._is_open = True
            self.report(self._used)
        except BaseException:
            self.close()
            raise

    def resume(self, source: ItemSource) -> None:
        """Subscribe through a forked child's own client. The inherited versions stay in use."""
        self._watches, self._identity, self._fetch, self._find, self._is_own_name, _ = source
        self._pending, self._unfetched = {}, {}
        self._fetching = self._completing = None
        self._opened = [self._watches.open(target, self) for target in self.targets]

    async def catch_up(self) -> None:
        """After `resume`, wait for a node, and apply the changes that were made since the fork."""
        for watch in self._opened:
            await watch.settled.wait()
        if not self._opened or any(watch.error for watch in self._opened):
            return
        for view in self.views:
            self._receive(view)
        for name in self.versions:
            if self._view_of(name) is None:
                # A new subscription to a prefix does not mention deleted items.
                self._pending[name] = ItemState(None, self._used[name].at)
        self._apply_pending()
        if self._fetching is not None:
            await asyncio.shield(self._fetching)

    def close(self) -> None:
        """Stop following the items."""
        self._on_closed()
        for task in (self._fetching, self._completing):
            if task is not None:
                task.cancel()
        opened, self._opened = self._opened, []
        for watch in opened:
            self._watches.release(watch, self)
            for view in watch.views.values():
                view.users = tuple(usage for usage in view.users if usage != self.usage)
                self._watches.report_again(view.key)

    def report(self, names: Iterable[str]) -> None:
        """Report to the nodes which version of each named item the program now uses."""
        for name in names:
            if (view := self._view_of(name)) is not None:
                self._watches.report_again(view.key)

    @property
    def views(self) -> list[TopicView[ReceivedDocument]]:
        """The state that the nodes have pushed for each item. It may be newer than `versions`."""
        return [view for watch in self._opened for view in watch.views.values()]

    def revision_of(self, name: str) -> int:
        """Return the shard revision up to which an item's changes are reflected in `versions`."""
        view, used = self._view_of(name), self._used.get(name)
        if view is not None and name not in self._pending and name not in self._unfetched:
            return view.position.revision
        return 0 if used is None else used.at.revision

    async def look_for(self, name: str) -> None:
        """Ask the shard's primary for the state of an item that no subscription has delivered.

        Raises SsGovernError.
        """
        if self._view_of(name) is None and (found := await self._find(name)) is not None:
            # The primary says that the item is deleted, or that this client may not read it. A
            # prefix subscription will never deliver such an item, so record the primary's answer.
            self._pending.setdefault(name, found)
            self._apply_pending()

    def usage(self, name: str) -> Usage | None:
        """Return the version of an item in use, or None if its newest change is not applied."""
        if not self._is_open or name in self._unfetched or name in self._pending:
            return None
        received = self.versions.get(name)
        if self._usage_of is None:
            return Usage(0 if received is None else received.version)
        usage = self._usage_of(name)
        if usage is None:
            return None
        if received is None or received.version == usage.version:
            return Usage(usage.version, warning=usage.warning)
        if received.content is None and isinstance(self.targets[0], Pattern):
            # The prefix matches a secret item that this program may not read. Do not report that as
            # a rejected version.
            return Usage(usage.version)
        reason = usage.rejection
        if received.secret or not reason:
            # Send a generic reason: the error may quote secret content, and even users who lack the
            # right `config-read-secret` can see these reports.
            reason = (
                f"version {received.version} does not fit. The reason is only in the program's"
                " log, because it may quote a secret or another item"
            )
        return Usage(usage.version, reason, received.revision)

    def _has_secret(self, watch: Watch[ReceivedDocument]) -> bool:
        selected = (self._select(key.service, view.documents) for key, view in watch.views.items())
        return any(pushed is not None and pushed.version.secret for pushed in selected)

    async def _wait_loaded(self, watch: Watch[ReceivedDocument], deadline: float) -> None:
        loop = asyncio.get_running_loop()
        if watch.is_loaded and not self._watches.is_outdated(watch):
            deadline = min(loop.time() + _CACHE_GRACE_S, deadline)
        try:
            async with asyncio.timeout_at(deadline):
                await watch.settled.wait()
        except TimeoutError:
            if not watch.is_loaded:
                reason = self._watches.obstacle
                raise UnavailableError(
                    f"{_name_of(watch.target)}: no node sent it in time and it is not cached on "
                    f"disk{reason and f' ({reason})'}"
                ) from None
        if watch.error is not None:
            raise watch.error

    # --- Reader ----------------------------------------------------------------------------

    def on_change(self, change: Change[ReceivedDocument]) -> None:
        """Handle a change from a watch."""
        for watch in self._opened:
            view = watch.views.get(change.key)
            if view is not None:
                self._receive(view)
        if self._is_open:
            self._apply_pending()

    def on_ended(self) -> None:
        """Handle a failed watch or a closed client. The last versions stay in use."""
        for watch in self._opened:
            if isinstance(watch.error, ClosedError):
                self._on_closed()
            elif watch.error is not None:
                self._on_failed(watch.error.message)

    # --- versions --------------------------------------------------------------------------

    def _receive(
        self, view: TopicView[ReceivedDocument], fetched: ConfigVersion | None = None
    ) -> None:
        """Queue an item's pushed state. `fetched` supplies content that was not pushed."""
        if self.usage not in view.users:
            view.users += (self.usage,)
        name = view.key.service
        documents = view.documents
        pushed = self._select(name, documents)
        self._unfetched.pop(name, None)
        version = None if pushed is None else pushed.version
        if pushed is not None and pushed.version.content is None:
            revision = pushed.version.revision
            with_content = [
                config_version
                for config_version in (fetched, self._newest(name))
                if config_version and config_version.revision == revision
            ]
            if not with_content:
                self._unfetched[name] = view
                return
            version = with_content[0]
            if not version.secret:
                self._watches.complete(view.key, pushed.document, write_version(version))
        self._pending[name] = ItemState(version, view.position, prepared_in(documents))

    def _newest(self, name: str) -> ConfigVersion | None:
        """Return the item's pending version, or else the version in use."""
        state = self._pending.get(name) or self._used.get(name)
        return None if state is None else state.version

    def _select(self, name: str, documents: Iterable[ReceivedDocument]) -> _Pushed | None:
        """Choose the version that this program should use: the trial version if the program is in
        the trial's audience, and otherwise the regular version.
        """
        present: _Pushed | None = None
        for push in map(_Pushed._make, versions_in(documents)):
            if push.version.audience is None:
                present = push
            elif (self._is_in_trial or self._is_in_audience)(name, push.version):
                return push
        return present

    def _is_in_audience(self, name: str, trial: ConfigVersion) -> bool:
        audience = trial.audience
        assert audience is not None, "only a version with an audience is a trial"
        names = (*self._identity.names, *filter(self._is_own_name, audience.names))
        return is_in(audience, self._identity._replace(names=names), name)

    def _apply_pending(self) -> None:
        """Start using the pending item updates, except those of a release that has only partly
        arrived.
        """
        changed: dict[str, ConfigVersion | None] = {}
        states = usable(self._used, self._pending, self._is_followed)
        for name, state in states.items():
            del self._pending[name]
            before = self.versions.get(name)
            self._used[name] = state
            if state.version is None:
                self.versions.pop(name, None)
                self._absent[name] = None
            else:
                self.versions[name] = state.version
                self._absent.pop(name, None)
            if (before and before.revision) != (state.version and state.version.revision):
                changed[name] = state.version
        while len(self._absent) > _ABSENT_MAX:
            oldest = next(iter(self._absent))
            del self._absent[oldest], self._used[oldest]
        if self._is_open:
            if changed:
                self._on_versions(changed)
            self.report(states)
            if self._unfetched and self._fetching is None:
                self._fetching = asyncio.create_task(self._fetch_all(), name=f"ssgovern {self!r}")
            if self._pending and self._completing is None:
                self._completing = asyncio.create_task(
                    self._complete_releases(), name=f"ssgovern {self!r}"
                )

    def _is_followed(self, name: str) -> bool:
        return any(
            target.service == name
            if isinstance(target, ServiceKey)
            else name.startswith(target.prefix)
            for target in self.targets
        )

    # --- the rest of a release -------------------------------------------------------------

    async def _load_initial(self, deadline: float) -> None:
        """Wait until all content is fetched and all releases are complete."""
        loop = asyncio.get_running_loop()
        while True:
            while self._unfetched:
                await self._fetch_one(next(iter(self._unfetched)))
            self._apply_pending()
            if not self._pending:
                return
            if loop.time() >= deadline:
                names = ", ".join(self._pending)
                raise UnavailableError(f"{names}: the rest of a release did not arrive in time")
            await self._poll_missing()
            await asyncio.sleep(_RELEASE_POLL_S)

    async def _complete_releases(self) -> None:
        """Poll for the missing items of releases that have arrived only in part. Stop when no
        update is waiting for the rest of its release.
        """
        try:
            while self._pending:
                await asyncio.sleep(_RELEASE_POLL_S)
                try:
                    await self._poll_missing()
                except SsGovernError as error:
                    self._on_failed(f"the rest of a release cannot be read: {error}")
                self._apply_pending()
        finally:
            self._completing = None

    async def _poll_missing(self) -> None:
        missing = {
            member.item: None
            for state in self._pending.values()
            for member in missing_members(state, self._used, self._pending, self._is_followed)
        }
        for name in missing:
            view = self._view_of(name)
            if view is not None:
                # Reread the view, because its log position can advance without a change event.
                self._receive(view)
            elif (found := await self._find(name)) is not None:
                # The primary says that the item is deleted, or that this client may not read it. A
                # prefix subscription will never deliver such an item, so record the primary's
                # answer.
                self._pending.setdefault(name, found)

    def _view_of(self, name: str) -> TopicView[ReceivedDocument] | None:
        target = self.targets[0]
        key = ServiceKey(target.namespace, target.group, name)
        return next((watch.views[key] for watch in self._opened if key in watch.views), None)

    async def _fetch_all(self) -> None:
        """Fetch all content that was not pushed. Newer versions may arrive meanwhile."""
        reported = ""
        try:
            while self._unfetched:
                name = next(iter(self._unfetched))
                try:
                    await self._fetch_one(name)
                except SsGovernError as error:
                    reason = f"the newest version of {name} cannot be read: {error}"
                    if reason != reported:
                        self._on_failed(reason)
                    reported = reason
                    await asyncio.sleep(_FETCH_RETRY_S)
        finally:
            self._fetching = None

    async def _fetch_one(self, name: str) -> None:
        """Fetch the content of an item's newest version, which was pushed without its content."""
        view = self._unfetched[name]
        pushed = self._select(name, view.documents)
        assert pushed is not None, "a deleted item is removed from _unfetched"
        try:
            version = await self._fetch(name, pushed.version.version)
        except PermissionDeniedError:
            is_prefix = any(isinstance(target, Pattern) for target in self.targets)
            if not (self._is_open or is_prefix):
                raise
            # This program may not read the secret. Continue with the version's metadata only, so
            # that other items are not blocked.
            version = pushed.version
        if self._unfetched.get(name) is view:
            self._receive(view, version)
            if self._is_open:
                self._apply_pending()


class _Pushed(NamedTuple):
    """A pushed version and the document that carried it."""

    document: ReceivedDocument
    version: ConfigVersion


def _name_of(target: Target) -> str:
    return f"{target.prefix}*" if isinstance(target, Pattern) else target.service
