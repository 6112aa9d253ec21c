"""What a program runs with of some items: the versions that nodes tell it, each with its content.

Knows the watches behind it and nothing of what the contents mean. Invariants: a version is there
only with its content, one that was not told, because it is long or secret, is read first; a secret
one is never on the program's disk; a version for some is there only for a program that is meant;
versions of one release are there all at once (`whole`); nothing is told before `open` returns.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterable, Mapping
from typing import NamedTuple, cast

from ssgovern.capabilities.configuration.sdk.audience import Identity, is_in
from ssgovern.capabilities.configuration.sdk.documents import (
    prepared_in,
    versions_in,
    write_version,
)
from ssgovern.capabilities.configuration.sdk.values import ConfigVersion
from ssgovern.capabilities.configuration.sdk.whole import State, lacking, usable
from ssgovern.client.following.documents import ReceivedDocument
from ssgovern.client.following.view import ServiceView
from ssgovern.client.following.watch import Target, Watch
from ssgovern.client.following.watches import Watches
from ssgovern.client.values import Change
from ssgovern.errors import ClosedError, PermissionDeniedError, SsGovernError, UnavailableError
from ssgovern.model import Pattern, ServiceKey

Fetch = Callable[[str, int], Awaitable[ConfigVersion]]
"""Reads a version of an item with its content."""
OnVersions = Callable[[Mapping[str, ConfigVersion | None]], object]
"""Hears of items that have another version, by their names; None: there is none any more."""

_CACHE_GRACE_S = 1.0
"""How long a program waits for a node before it starts from what is kept on disk."""
_FETCH_AGAIN_S = 1.0
_GONE_MAX = 1_000
_LOOK_AGAIN_S = 0.5
"""How often it is looked for the rest of a release that nobody tells."""


Find = Callable[[str], Awaitable[State | None]]
"""Asks the primary of an item that no node tells of; None: there is one, or will be."""


class Source(NamedTuple):
    """Where items are followed, and for whom."""

    watches: Watches
    identity: Identity
    fetch: Fetch
    find: Find


class Following:
    """Items that are followed together: some by their names, or all of a prefix."""

    def __init__(
        self,
        source: Source,
        targets: Iterable[Target],
        on_versions: OnVersions,
        on_failed: Callable[[str], object],
    ) -> None:
        self.versions: dict[str, ConfigVersion] = {}
        """By the names of the items."""
        self._watches, self._identity, self._fetch, self._find = source
        self._targets = tuple(targets)
        self._on_versions = on_versions
        self._on_failed = on_failed
        self._opened: list[Watch] = []
        self._is_open = False
        self._used: dict[str, State] = {}
        self._gone: dict[str, None] = {}
        """Those of `_used` that have no version: the last ones. A release may name them."""
        self._told: dict[str, State] = {}
        """What is not used yet, because the rest of a release is not here."""
        self._lacking: dict[str, ServiceView] = {}
        """Items whose newest version was told without its content."""
        self._fetching: asyncio.Task[None] | None = None
        self._completing: asyncio.Task[None] | None = None

    def __repr__(self) -> str:
        return (
            f"<Following {', '.join(map(_name_of, self._targets))} versions={len(self.versions)}>"
        )

    async def open(self, timeout_s: float) -> None:
        """Start to follow; return when it is known which versions there are.

        Raises UnavailableError if no node answers and nothing is kept on disk, or the node's
        refusal.
        """
        deadline = asyncio.get_running_loop().time() + timeout_s
        try:
            for target in self._targets:
                self._opened.append(self._watches.open(target, self))
            for watch in self._opened:
                await self._settled(watch, deadline)
                for view in list(watch.views.values()):
                    self._look(view)
            await self._complete_at_first(deadline)
            self._is_open = True
        except BaseException:
            self.close()
            raise

    def close(self) -> None:
        """Follow the items no more."""
        for task in (self._fetching, self._completing):
            if task is not None:
                task.cancel()
        opened, self._opened = self._opened, []
        for watch in opened:
            self._watches.release(watch, self)

    async def _settled(self, watch: Watch, deadline: float) -> None:
        loop = asyncio.get_running_loop()
        if watch.is_loaded and not self._watches.is_outdated(watch):
            deadline = min(loop.time() + _CACHE_GRACE_S, deadline)
        try:
            async with asyncio.timeout_at(deadline):
                await watch.settled.wait()
        except TimeoutError:
            if not watch.is_loaded:
                why = self._watches.obstacle
                raise UnavailableError(
                    f"{_name_of(watch.target)}: no node told it in time and it is not kept on "
                    f"disk{why and f' ({why})'}"
                ) from None
        if watch.error is not None:
            raise watch.error

    # --- Reader ----------------------------------------------------------------------------

    def on_change(self, change: Change) -> None:
        """Take a change from a watch."""
        for watch in self._opened:
            view = watch.views.get(change.key)
            if view is not None:
                self._look(view)
        if self._is_open:
            self._use()

    def on_ended(self) -> None:
        """Hear that a watch failed or the client was closed: the last versions stay."""
        for watch in self._opened:
            if watch.error is not None and not isinstance(watch.error, ClosedError):
                self._on_failed(watch.error.message)

    # --- versions --------------------------------------------------------------------------

    def _look(self, view: ServiceView, read: ConfigVersion | None = None) -> None:
        """Take what nodes tell of an item now. `read`: a version of it that has its content."""
        name = view.key.service
        documents = cast("tuple[ReceivedDocument, ...]", view.instances)
        told = self._meant(name, documents)
        self._lacking.pop(name, None)
        version = None if told is None else told.version
        if told is not None and told.version.content is None:
            revision = told.version.revision
            whole = [
                each for each in (read, self._known(name)) if each and each.revision == revision
            ]
            if not whole:
                self._lacking[name] = view
                return
            version = whole[0]
            if not version.secret:
                self._watches.complete(view.key, told.document, write_version(version))
        self._told[name] = State(version, view.position, prepared_in(documents))

    def _known(self, name: str) -> ConfigVersion | None:
        """Return the newest version of an item whose content is here."""
        state = self._told.get(name) or self._used.get(name)
        return None if state is None else state.version

    def _meant(self, name: str, documents: Iterable[ReceivedDocument]) -> _Told | None:
        """Return the version that is told to this program."""
        present: _Told | None = None
        for each in map(_Told._make, versions_in(documents)):
            if each.version.audience is None:
                present = each
            elif is_in(each.version.audience, self._identity, name):
                return each
        return present

    def _use(self) -> None:
        """Use what was told, as far as it belongs together."""
        changed: dict[str, ConfigVersion | None] = {}
        for name, state in usable(self._used, self._told, self._holds).items():
            del self._told[name]
            before = self.versions.get(name)
            self._used[name] = state
            if state.version is None:
                self.versions.pop(name, None)
                self._gone[name] = None
            else:
                self.versions[name] = state.version
                self._gone.pop(name, None)
            if (before and before.revision) != (state.version and state.version.revision):
                changed[name] = state.version
        while len(self._gone) > _GONE_MAX:
            oldest = next(iter(self._gone))
            del self._gone[oldest], self._used[oldest]
        if self._is_open:
            if changed:
                self._on_versions(changed)
            if self._lacking and self._fetching is None:
                self._fetching = asyncio.create_task(self._fetch_all(), name=f"ssgovern {self!r}")
            if self._told and self._completing is None:
                self._completing = asyncio.create_task(self._complete(), name=f"ssgovern {self!r}")

    def _holds(self, name: str) -> bool:
        return any(
            target.service == name
            if isinstance(target, ServiceKey)
            else name.startswith(target.prefix)
            for target in self._targets
        )

    # --- the rest of a release -------------------------------------------------------------

    async def _complete_at_first(self, deadline: float) -> None:
        """Wait until everything that is told is here, and belongs together."""
        loop = asyncio.get_running_loop()
        while True:
            while self._lacking:
                await self._fetch_one(next(iter(self._lacking)))
            self._use()
            if not self._told:
                return
            if loop.time() >= deadline:
                names = ", ".join(self._told)
                raise UnavailableError(f"{names}: the rest of a release was not told in time")
            await self._look_for_rest()
            await asyncio.sleep(_LOOK_AGAIN_S)

    async def _complete(self) -> None:
        """Look for what nodes do not tell by themselves, until all that they told is used."""
        try:
            while self._told:
                await asyncio.sleep(_LOOK_AGAIN_S)
                try:
                    await self._look_for_rest()
                except SsGovernError as error:
                    self._on_failed(f"the rest of a release cannot be read: {error}")
                self._use()
        finally:
            self._completing = None

    async def _look_for_rest(self) -> None:
        missing = {
            member.item: None
            for state in self._told.values()
            for member in lacking(state, self._used, self._told, self._holds)
        }
        for name in missing:
            view = self._view_of(name)
            if view is not None:
                # Its position may have moved while nothing changed.
                self._look(view)
            elif (found := await self._find(name)) is not None:
                # Deleted long ago: of a prefix only what there is is told.
                self._told.setdefault(name, found)

    def _view_of(self, name: str) -> ServiceView | None:
        target = self._targets[0]
        key = ServiceKey(target.namespace, target.group, name)
        return next((each.views[key] for each in self._opened if key in each.views), None)

    async def _fetch_all(self) -> None:
        """Read what was told without its content; later versions may come meanwhile."""
        said = ""
        try:
            while self._lacking:
                name = next(iter(self._lacking))
                try:
                    await self._fetch_one(name)
                except SsGovernError as error:
                    why = f"the newest version of {name} cannot be read: {error}"
                    if why != said:
                        self._on_failed(why)
                    said = why
                    await asyncio.sleep(_FETCH_AGAIN_S)
        finally:
            self._fetching = None

    async def _fetch_one(self, name: str) -> None:
        """Read the newest version of an item."""
        view = self._lacking[name]
        told = self._meant(name, cast("tuple[ReceivedDocument, ...]", view.instances))
        assert told is not None, "what is gone is not lacking"
        try:
            version = await self._fetch(name, told.version.version)
        except PermissionDeniedError:
            is_all = any(isinstance(each, Pattern) for each in self._targets)
            if not (self._is_open or is_all):
                raise
            # A secret of others: it is there without its content, and keeps no other item waiting.
            version = told.version
        if self._lacking.get(name) is view:
            self._look(view, version)
            if self._is_open:
                self._use()


class _Told(NamedTuple):
    """A version that nodes tell, and as what they do."""

    document: ReceivedDocument
    version: ConfigVersion


def _name_of(target: Target) -> str:
    return f"{target.prefix}*" if isinstance(target, Pattern) else target.service
