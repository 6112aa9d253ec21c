"""The rules and providers in a node's caches, from which it derives the items for Java.

The items are derived from present versions only, never from trials, so every node computes the same
content.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterator

from google.protobuf.message import Message

from ssgovern.capabilities.configuration.items_for import ItemsFor
from ssgovern.capabilities.rules.java.dormancy import is_dormant
from ssgovern.capabilities.rules.java.items import RuleBook
from ssgovern.model import Instance, ServiceKey
from ssgovern.sdk.client.subscriptions.watch import Target
from ssgovern.sdk.configuration.documents import version_from_wire, versions_in
from ssgovern.sdk.configuration.values import ConfigVersion
from ssgovern.sdk.rules.language.items import DocumentName
from ssgovern.sdk.rules.language.model import RuleDocument
from ssgovern.sdk.rules.language.parsing import read_canonical
from ssgovern.server.api.foreign.port_topics import CachedTopic, ItemCache, PortTopics
from ssgovern.wire.codec import instance_from_wire
from ssgovern.wire.pb import configuration_pb2 as pb
from ssgovern.wire.pb import model_pb2


class RuleSource[M: Message]:
    """A subscription on which derived items depend."""

    def __init__(self, cache: PortTopics[M], target: Target) -> None:
        self.listeners: dict[Callable[[], None], None] = {}
        """Called after every change, and when the subscription fails."""
        self._cache = cache
        self._target = target
        self._topic: CachedTopic[M] | None = None
        self._changes = 0

    def invalidate(self) -> None:
        """Count a change, and notify the listeners."""
        self._changes += 1
        for listener in self.listeners:
            listener()

    def close(self) -> None:
        """Stop following the target."""
        if self._topic is not None:
            del self._topic.observers[self.invalidate]
            self._topic = None

    async def load(self) -> None:
        """Wait for the first copy, subscribing again after a failure. Raises its errors."""
        topic = await self._cache.open(self._target)
        if topic is not self._topic and self.listeners:
            self.close()
            self._topic, topic.observers[self.invalidate] = topic, None
        await topic.load()


class DubboProviders(RuleSource[model_pb2.Instance]):
    """A subscription to the providers of one interface or of all, or to an application."""

    def instances(self, key: ServiceKey) -> list[Instance]:
        """Return the instances of one of the subscribed services."""
        if self._topic is None:
            return []
        copy = self._topic.copy_of(key)
        if Instance not in copy.rendered:
            copy.rendered[Instance] = [*map(instance_from_wire, copy.messages())]
        return list(copy.rendered[Instance])

    def applications(self) -> set[str]:
        """Return the applications that the providers name; "" for a provider that names none."""
        return {name for name, _ in self.hosts()}

    def hosts(self) -> set[tuple[str, str]]:
        """Return the application and the host of each provider."""
        return {pair for pairs in self._providers().values() for pair in pairs}

    def by_service(self) -> dict[str, frozenset[str]]:
        """Return the applications of each service that has providers."""
        providers = self._providers().items()
        return {service: frozenset(name for name, _ in pairs) for service, pairs in providers}

    def _providers(self) -> dict[str, frozenset[tuple[str, str]]]:
        found = {}
        for copy in () if self._topic is None else self._topic.copies():
            if DubboProviders not in copy.rendered:
                pairs = (
                    (instance.metadata.get("application", ""), instance.host)
                    for instance in copy.messages()
                )
                copy.rendered[DubboProviders] = frozenset(pairs)
            found[copy.key.service] = copy.rendered[DubboProviders]
        return found


class StoredItems(RuleSource[pb.ConfigVersion]):
    """A subscription to one item, or to the items of a group that may hold rules."""

    def __init__(self, cache: ItemCache, target: Target) -> None:
        super().__init__(cache, target)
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

    def present(self, is_wanted: Callable[[str], object]) -> Iterator[tuple[str, ConfigVersion]]:
        """Yield the names and present versions of the wanted items."""
        for copy in () if self._topic is None else self._topic.copies():
            if is_wanted(copy.key.service):
                for _, version in versions_in(copy.documents):
                    if version.audience is None:
                        yield copy.key.service, version

    async def book(self, items: ItemsFor, now_s: float) -> RuleBook:
        """Return the rules in these items. Raises if a long document cannot be fetched."""
        async with self._building:
            changes = self._changes
            if self._book is None or self._book_changes != changes:
                documents = {}
                for name, version in list(self.present(DocumentName.from_item)):
                    named = DocumentName.from_item(name)
                    if named and is_dormant(self._target.group, named, version.labels):
                        continue
                    at = name, version.revision
                    if at not in self._documents:
                        self._documents[at] = await self._read(items, name, version)
                    documents[at] = self._documents[at]
                self._documents = documents
                self._book = RuleBook(filter(None, documents.values()), now_s)
                self._book_changes = changes
            return self._book

    async def _read(self, items: ItemsFor, name: str, at: ConfigVersion) -> RuleDocument | None:
        if at.content is None and not at.secret:
            key = ServiceKey(self._target.namespace, self._target.group, name)
            at = version_from_wire(await items.whole(key, at.version, at.revision))
        # Yield to the event loop before each document, so that parsing all the documents of a large
        # namespace does not stall the node.
        await asyncio.sleep(0)
        return read_canonical(at.compiled).document if at.compiled else None
