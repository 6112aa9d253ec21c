"""A node's live copy of the configuration items that its Nacos clients read or listen to.

The node's gateway keeps the copy up to date by subscribing to the items, so reads continue while an
item's primary is down. Long and secret contents are not copied: they are read from the primary, and
only their MD5 is kept.

Invariants: a client in a trial's audience gets the trial version. After a change is made through
this node, reads at this node include it. If a stored item and a derived (computed) item have the
same name, the stored one is served.
"""

from __future__ import annotations

import asyncio
import hashlib
from collections import OrderedDict
from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import cast

from ssgovern import limits
from ssgovern.api.foreign.callers import Caller
from ssgovern.api.foreign.context import ProtocolContext
from ssgovern.api.foreign.derived import DerivedItem, DerivedItems
from ssgovern.capabilities.configuration.sdk.audience import AudienceIdentity, is_in
from ssgovern.capabilities.configuration.sdk.documents import versions_in
from ssgovern.capabilities.configuration.sdk.values import ConfigVersion
from ssgovern.capabilities.nacos.items import CONFIG, READ, READ_SECRET, NacosItems, md5_of
from ssgovern.capability import with_component
from ssgovern.client.following.documents import ReceivedDocument
from ssgovern.client.following.view import ServiceView
from ssgovern.client.following.watches import Watches
from ssgovern.client.values import Change
from ssgovern.errors import NotFoundError, OverloadedError, UnavailableError
from ssgovern.model import ServiceKey
from ssgovern.model.topics import topic_of


def identity_of(
    address: str, claimed_ip: str = "", app: str = "", labels: Mapping[str, str] | None = None
) -> AudienceIdentity:
    """Return the client attributes that are matched against a trial's audience."""
    return AudienceIdentity(claimed_ip or address, (address, app), "", labels or {})


class _ItemView(ServiceView):
    """A subscription's view of a configuration item.

    It adds nothing to `ServiceView`. It is a separate class only so that items get their own
    gateway client and their own limit on subscriptions.
    """

    __slots__ = ()


class ItemCopy:
    """One subscribed item. It stays subscribed while it has listeners."""

    def __init__(self, key: ServiceKey, watches: Watches) -> None:
        self.key = key
        self.listeners: dict[Callable[[], None], None] = {}
        """Functions to call after every change, and when the subscription fails.

        They must not raise.
        """
        self.md5s: dict[int, str] = {}
        """Cached MD5s by version number, for the current version and the trial version."""
        self.fetching = asyncio.Lock()
        """Ensures that a long item is fetched only once to compute its MD5."""
        self.used_s = 0.0
        self.written = 0, 0.0
        """The revision of the last write through this node, and a deadline in loop seconds.

        Until the deadline, reads wait for this copy to reach that revision.
        """
        self.derived: DerivedItem | None = None
        """The item that another capability computes under this name."""
        self._topic = topic_of(CONFIG, key)
        self._versions: list[ConfigVersion] | None = None
        self.watch = watches.open(self._topic, self)

    @property
    def lacks_write(self) -> bool:
        """Whether a write that was made through this node has yet to reach this copy."""
        return self.watch.views[self._topic].position.revision < self.written[0]

    def version_for(self, identity: AudienceIdentity) -> ConfigVersion | None:
        """Return the version that a client uses, or None if the item does not exist."""
        if self._versions is None:
            documents = self.watch.views[self._topic].instances
            found = versions_in(cast("tuple[ReceivedDocument, ...]", documents))
            self._versions = [version for _, version in found]
        present = None
        for each in self._versions:
            if each.audience is None:
                present = each
            elif is_in(each.audience, identity, self.key.service):
                return each
        return present

    def on_change(self, _change: Change) -> None:
        """Forget the decoded versions and notify the listeners."""
        self._versions = None
        self.md5s = {}
        self.on_ended()

    def on_ended(self) -> None:
        """Notify the listeners."""
        for listener in list(self.listeners):
            listener()


class ItemCopies:
    """All items that one node follows. Methods check rights and raise `SsGovernError`s."""

    def __init__(self, context: ProtocolContext, items: NacosItems) -> None:
        self._context = context
        self._items = items
        self._loop = asyncio.get_running_loop()
        self._watches: Watches | None = None
        self._copies: OrderedDict[ServiceKey, ItemCopy] = OrderedDict()
        """The copy of each item, with the least recently used one first."""
        self._derived: list[DerivedItems] = [
            derived_items(context)
            for _, derived_items in with_component(lambda each: each.derived_items)
        ]

    async def open(self, caller: Caller, key: ServiceKey) -> ItemCopy:
        """Subscribe to an item without waiting for it, so that many can load at once."""
        self._context.access.check(caller.principal, READ, *key)
        return await self._open(key)

    async def read(
        self, caller: Caller, key: ServiceKey, identity: AudienceIdentity
    ) -> tuple[ConfigVersion, bytes]:
        """Return the version that a client uses, and its content. Raises NotFoundError."""
        copy = await self._loaded(await self.open(caller, key))
        version = copy.version_for(identity) or await _derived_version(copy)
        if version is None:
            raise NotFoundError("config data not exist", name=key.service)
        if version.content is None or version.secret:
            version = await self._items.read(caller, key, version.version)
        return version, version.content or b""

    async def md5(self, caller: Caller, copy: ItemCopy, identity: AudienceIdentity) -> str:
        """Return the MD5 of the version that a client uses; "" if the item does not exist."""
        version = (await self._loaded(copy)).version_for(identity)
        if version is None:
            derived = None if copy.derived is None else await copy.derived.read()
            return "" if derived is None else md5_of(derived.content)
        if version.secret:
            self._context.access.check(caller.principal, READ_SECRET, *copy.key)
        md5s = copy.md5s
        if version.version not in md5s:
            async with copy.fetching:
                if version.version not in md5s:
                    if version.content is None:
                        version = await self._items.read(caller, copy.key, version.version)
                    md5s[version.version] = md5_of(version.content or b"")
        return md5s[version.version]

    async def note_write(self, key: ServiceKey, revision: int) -> None:
        """Make the next reads of an item wait for a revision. Does nothing for revision 0."""
        if revision:
            # `_open` raises OverloadedError if too many items are subscribed already. The error can
            # be ignored: the item then has no local copy, so no read can return a stale one.
            with suppress(OverloadedError):
                copy = await self._open(key)
                until_s = self._loop.time() + limits.FOREIGN_OWN_WRITE_MS / 1000.0
                copy.written = max(copy.written[0], revision), until_s

    async def _open(self, key: ServiceKey) -> ItemCopy:
        if self._watches is None:
            self._watches = await self._context.backend.gateway.watches(_ItemView)
        copy = self._copies.get(key)
        if copy is None or copy.watch.error is not None:
            if copy is None and len(self._copies) >= limits.FOREIGN_FOLLOWED_MAX:
                self._make_room()
            if copy is not None and copy.derived is not None:
                copy.derived.close()
            copy = self._copies[key] = ItemCopy(key, self._watches)
            offers = (each.open(key, copy.on_ended) for each in self._derived)
            copy.derived = next(filter(None, offers), None)
        copy.used_s = self._loop.time()
        self._copies.move_to_end(key)
        return copy

    async def _loaded(self, copy: ItemCopy) -> ItemCopy:
        watch = copy.watch
        if not watch.is_loaded:
            with suppress(TimeoutError):
                async with asyncio.timeout(limits.FOREIGN_LOAD_MS / 1000.0):
                    await watch.settled.wait()
        if watch.is_loaded and copy.written[1] > self._loop.time() and copy.lacks_write:
            changed = asyncio.Event()
            copy.listeners[changed.set] = None
            try:
                with suppress(TimeoutError):
                    async with asyncio.timeout_at(copy.written[1]):
                        while watch.error is None and copy.lacks_write:
                            await changed.wait()
                            changed.clear()
            finally:
                del copy.listeners[changed.set]
        if watch.error is not None or not watch.is_loaded:
            raise watch.error or UnavailableError(f"no copy of {copy.key} is reachable")
        return copy

    def _make_room(self) -> None:
        # Keep recently used copies, because a request may still be waiting for one of them to load.
        before_s = self._loop.time() - 2 * limits.FOREIGN_LOAD_MS / 1000.0
        copies = self._copies.values()
        unused = next((each for each in copies if not each.listeners), None)
        if unused is None or unused.used_s > before_s:
            most = limits.FOREIGN_FOLLOWED_MAX
            raise OverloadedError(
                f"this node follows {most} items already: ask another node", limit=most
            )
        self._drop(unused)

    def _drop(self, copy: ItemCopy) -> None:
        assert self._watches is not None, "it opened this watch"
        del self._copies[copy.key]
        self._watches.release(copy.watch, copy)
        if copy.derived is not None:
            copy.derived.close()

    async def run(self) -> None:
        """End unused subscriptions, until cancelled."""
        unused_s = limits.FOREIGN_UNUSED_MS / 1000.0
        while True:
            await asyncio.sleep(unused_s / 4)
            before_s = self._loop.time() - unused_s
            for each in list(self._copies.values()):
                if each.used_s < before_s and not each.listeners:
                    self._drop(each)


async def _derived_version(copy: ItemCopy) -> ConfigVersion | None:
    """Return a derived item's content as a version. It has no history, and so no number."""
    derived = None if copy.derived is None else await copy.derived.read()
    if derived is None:
        return None
    return ConfigVersion(
        version=0,
        type=derived.type,
        content=derived.content,
        size_bytes=len(derived.content),
        checksum=hashlib.sha256(derived.content).hexdigest(),
        published_at_ms=derived.changed_at_ms,
        author="",
        comment="",
        description="",
        labels={},
        deleted=False,
        restores=0,
        revision=0,
    )
