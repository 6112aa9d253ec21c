"""A node's subscriptions to the stored rules, from which it derives the items for Java.

The items are derived from present versions only, never from trials, so every node computes the same
content.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterator
from contextlib import suppress
from typing import cast

from ssgovern import limits
from ssgovern.api.gateway import Gateway
from ssgovern.capabilities.configuration.sdk.documents import versions_in
from ssgovern.capabilities.configuration.sdk.values import ConfigVersion
from ssgovern.capabilities.rules.java.items import RuleBook
from ssgovern.capabilities.rules.language.items import DocumentName
from ssgovern.capabilities.rules.language.model import RuleDocument
from ssgovern.capabilities.rules.language.parsing import read_canonical
from ssgovern.client.following.documents import ReceivedDocument
from ssgovern.client.following.watch import Target
from ssgovern.client.following.watches import Watches
from ssgovern.client.values import Change
from ssgovern.errors import UnavailableError

_LOAD_S = limits.FOREIGN_LOAD_MS / 1000.0


class StoredItems:
    """A subscription to one item, or to the items of a namespace that may hold rules."""

    def __init__(self, watches: Watches, target: Target) -> None:
        self.listeners: dict[Callable[[], None], None] = {}
        """Called after every change, and when the subscription fails."""
        self._watches = watches
        self._target = target
        self._watch = watches.open(target, self)
        self._changes = 0
        self._book: RuleBook | None = None
        self._book_changes = 0
        self._documents: dict[tuple[str, int], RuleDocument | None] = {}
        """The parsed documents, by item name and revision."""
        self._building = asyncio.Lock()

    @property
    def ends_s(self) -> float | None:
        """The Unix time at which the next rule expires; None if the cached rules are outdated."""
        if self._book is None or self._book_changes != self._changes:
            return None
        return self._book.ends_s

    def on_change(self, _change: Change) -> None:
        """Handle a change from the watch."""
        self.invalidate()

    def on_ended(self) -> None:
        """Handle a failed watch. The next `load` subscribes again."""
        self.invalidate()

    def invalidate(self) -> None:
        """Mark the cached `RuleBook` as outdated, and notify the listeners."""
        self._changes += 1
        for listener in self.listeners:
            listener()

    def close(self) -> None:
        """End the subscription."""
        self._watches.release(self._watch, self)

    async def load(self) -> None:
        """Wait for the first versions. Raises `SsGovernError`s."""
        if self._watch.error is not None:
            failed, self._watch = self._watch, self._watches.open(self._target, self)
            self._watches.release(failed, self)
        watch = self._watch
        if not watch.is_loaded:
            with suppress(TimeoutError):
                async with asyncio.timeout(_LOAD_S):
                    await watch.settled.wait()
        if watch.error is not None or not watch.is_loaded:
            raise watch.error or UnavailableError("no copy of the rules is reachable")

    def present(self, is_wanted: Callable[[str], object]) -> Iterator[tuple[str, ConfigVersion]]:
        """Yield the names and present versions of the wanted items."""
        for key, view in self._watch.views.items():
            if is_wanted(key.service):
                for _, version in versions_in(cast("tuple[ReceivedDocument, ...]", view.instances)):
                    if version.audience is None:
                        yield key.service, version

    async def book(self, gateway: Gateway, now_s: float) -> RuleBook:
        """Return the rules in these items. Raises if a long document cannot be fetched."""
        async with self._building:
            changes = self._changes
            if self._book is None or self._book_changes != changes:
                documents = {}
                for name, version in list(self.present(DocumentName.from_item)):
                    at = name, version.revision
                    if at not in self._documents:
                        self._documents[at] = await self._read(gateway, name, version)
                    documents[at] = self._documents[at]
                self._documents = documents
                self._book = RuleBook(filter(None, documents.values()), now_s)
                self._book_changes = changes
            return self._book

    async def _read(self, gateway: Gateway, name: str, at: ConfigVersion) -> RuleDocument | None:
        if at.content is None and not at.secret:
            configuration = (await gateway.registry(self._target.namespace)).configuration
            at = await configuration.get(name, at.version, timeout=_LOAD_S)
        # Yield to the event loop before each document, so that parsing all the documents of a large
        # namespace does not stall the node.
        await asyncio.sleep(0)
        return read_canonical(at.compiled).document if at.compiled else None
