"""Keeps the items for Sentinel and Dubbo up to date on a node; implements `DerivedItems`.

While a Java client reads such an item, the node follows all rules of its namespace. If they cannot
be loaded, a read fails: an empty answer would make the client drop the rules that it has.
"""

from __future__ import annotations

import asyncio
import logging
import zlib
from collections.abc import Callable, Sequence
from contextlib import suppress
from itertools import chain
from typing import Any

from ssgovern import limits
from ssgovern.capabilities.configuration.items_for import ItemsFor
from ssgovern.capabilities.rules.java import dubbo
from ssgovern.capabilities.rules.java.items import JavaName, RuleBook
from ssgovern.capabilities.rules.java.namespace_rules import NamespaceRules
from ssgovern.capabilities.rules.java.providers import providers_among
from ssgovern.capabilities.rules.java.sources import DubboProviders, RuleSource, StoredItems
from ssgovern.errors import SsGovernError, UnavailableError
from ssgovern.model import DEFAULT_GROUP, Instance, Pattern, ServiceKey
from ssgovern.model.instance import is_of_dubbo
from ssgovern.runtime.hourly_warnings import HourlyWarnings
from ssgovern.sdk.client.admin.namesakes import GroupPresence, is_one_service
from ssgovern.sdk.client.subscriptions.watch import Target
from ssgovern.server.api.foreign.callers import Caller
from ssgovern.server.api.foreign.context import ProtocolContext
from ssgovern.server.api.foreign.derived import DerivedContent

_logger = logging.getLogger("ssgovern.rules")


_ITEMS_PER_TURN = 100
_RETRY_S = 1.0
_GROUPS_CHECK_S = 1.0
_CLOCK_CHECK_S = 60.0
"""The longest that a timer waits for a rule's end time before the clock is checked again.

End times refer to the wall clock, which may be adjusted while the timer runs.
"""


class JavaItem:
    """One item that Java clients read; implements `DerivedItem`."""

    def __init__(
        self, owner: JavaItems, namespace: str, name: JavaName, on_change: Callable[[], None]
    ) -> None:
        self.namespace = namespace
        self.name = name
        self.targets: dict[Target, dict[Target, Any]] = {}
        """The subscriptions that the content depends on, each with the table that holds it."""
        self.is_closed = False
        self._owner = owner
        self._on_change = on_change
        self._content: DerivedContent | None = None
        self._was_read = False
        self._is_stale = True
        self._updating = asyncio.Lock()

    def invalidate(self) -> None:
        """Mark the content for recomputation."""
        self._is_stale = True
        self._owner.queue(self)

    async def read(self) -> DerivedContent | None:
        """Return the content, and notify the listeners if it has changed."""
        async with self._updating:
            if self._is_stale:
                self._is_stale = False
                try:
                    content = await self._compute()
                except BaseException:
                    self._is_stale = True
                    raise
                if (content and content.content) != (self._content and self._content.content):
                    self._content = content
                    if self._was_read:
                        self._on_change()
                self._was_read = True
            return self._content

    def close(self) -> None:
        """Stop following the item."""
        self.is_closed = True
        self._owner.release(self)

    async def _compute(self) -> DerivedContent | None:
        return await self._owner.compute(self)


class DubboListing(JavaItem):
    """The items of the interfaces that have providers, and of their applications.

    Implements `DerivedListing`.
    """

    def __init__(self, owner: JavaItems, namespace: str, on_change: Callable[[], None]) -> None:
        super().__init__(owner, namespace, JavaName("", ""), on_change)
        self.digests: dict[str, int] = {}

    async def _compute(self) -> DerivedContent:
        self.digests = await self._owner.dubbo_digests(self)
        return DerivedContent("text", repr(sorted(self.digests.items())).encode(), 0)


class JavaItems:
    """The derived items of one node."""

    def __init__(self, context: ProtocolContext) -> None:
        self._as_node = ItemsFor.client(context, Caller(None, "")).unrestricted()
        self._cache = context.item_cache
        # These reads are the node's own, so they must not look like a caller at the port.
        self._service_cache = context.service_cache.for_port("")
        self._wall_ms = context.backend.runtime.wall_ms
        self._sources: dict[Target, StoredItems] = {}
        self._providers: dict[Target, DubboProviders] = {}
        self._backend = context.backend
        self._namespaces: dict[str, NamespaceRules] = {}
        self._has_namespaces = asyncio.Event()
        self._stale: dict[JavaItem, None] = {}
        self._woken = asyncio.Event()
        context.start(self._update_stale(), "rules for java")
        context.start(self._refresh_groups(), "groups for java")
        self._faults = HourlyWarnings(_logger)

    def open(self, key: ServiceKey, on_change: Callable[[], None]) -> JavaItem | None:
        """Return the item for a key; None if neither Sentinel nor Dubbo reads rules from it."""
        name = JavaName.parse(key.group, key.service)
        return None if name is None else JavaItem(self, key.namespace, name, on_change)

    def reader_of(self, key: ServiceKey) -> str | None:
        """Return the application that reads an item; implements `ItemsWithReaders`."""
        name = JavaName.parse(key.group, key.service)
        return None if name is None else "" if key.group == dubbo.GROUP else name.subject

    def open_listing(
        self, namespace: str, group: str, on_change: Callable[[], None]
    ) -> DubboListing | None:
        """Return the listing of Dubbo's items; implements `ListedItems`."""
        return DubboListing(self, namespace, on_change) if group == dubbo.GROUP else None

    def queue(self, item: JavaItem) -> None:
        """Update an item without waiting for a read, so that its listeners learn of a change."""
        self._stale[item] = None
        self._woken.set()

    def release(self, item: JavaItem) -> None:
        """End the subscriptions that only this item uses."""
        self._stale.pop(item, None)
        if namespace := self._namespaces.get(item.namespace):
            namespace.listeners.pop(item.invalidate, None)
            if not namespace.listeners:
                del self._namespaces[item.namespace]
        while item.targets:
            target, sources = item.targets.popitem()
            listeners = sources[target].listeners
            del listeners[item.invalidate]
            if not listeners:
                sources.pop(target).close()

    async def compute(self, item: JavaItem) -> DerivedContent | None:
        """Return an item's present content. Raises `SsGovernError`s."""
        name, application = item.name, item.name.subject
        book = await self._book(item)
        if book.is_empty:
            return None
        if name.is_of_interface:
            application = await self._application(item)
        content = await self._content(item, book, name, application) if application else None
        return None if content is None else DerivedContent(name.type, content, self._wall_ms())

    async def dubbo_digests(self, listing: DubboListing) -> dict[str, int]:
        """Return the CRC of each listed item that has content. Raises `SsGovernError`s."""
        book = await self._book(listing)
        if book.is_empty:
            return {}
        mappings = await self._items(listing, Pattern(listing.namespace, dubbo.MAPPING_GROUP, ""))
        providers: dict[str, set[str]] = {}
        sources = await self._all_providers(listing)
        for source in sources.values():
            for service, applications in source.by_service().items():
                providers.setdefault(service, set()).update(applications)
        providers |= {k: {*v} for k, v in sources[DEFAULT_GROUP].by_service().items() if v}
        mapped = {name: version.content or b"" for name, version in mappings.present(bool)}
        wanted: dict[JavaName, str] = {}
        for service, named in providers.items():
            wanted.update(
                (JavaName(app_name, dubbo.TAGS), app_name) for app_name in sorted(named) if app_name
            )
            subject = dubbo.subject_of(service)
            names = (
                dubbo.mapped_applications(mapped.get(dubbo.sources_of(subject)[0], b"")) or named
            )
            for suffix in (dubbo.CONDITIONS, dubbo.OVERRIDES) if len(names) == 1 else ():
                if (name := JavaName.parse(dubbo.GROUP, subject + suffix)) and min(names):
                    wanted[name] = min(names)
        digests = {}
        for count, (name, application) in enumerate(wanted.items(), 1):
            if (content := await self._content(listing, book, name, application)) is not None:
                digests[name.subject + name.suffix] = zlib.crc32(content)
            if count % _ITEMS_PER_TURN == 0:
                await asyncio.sleep(0)
        return digests

    async def _content(
        self, item: JavaItem, book: RuleBook, name: JavaName, application: str
    ) -> bytes | None:
        if not book.needs_providers(name, application):
            return book.content(name, application)
        namespace = await self._namespace(item)
        own = await self._instances(item, application, namespace.groups_of(application))
        if not is_one_service(
            {group: GroupPresence.of(instances) for group, instances in own.items()}
        ):
            # Only the default group's rules apply then, so no other group's labels may count.
            own = {
                group: [
                    instance
                    for instance in listed
                    if group == DEFAULT_GROUP or is_of_dubbo(instance.metadata)
                ]
                for group, listed in own.items()
            }
        interface = dubbo.sources_of(name.subject)[1] if name.is_of_interface else ""
        offers = await self._instances(item, interface, namespace.groups_of(interface))
        providers = providers_among(
            chain.from_iterable(own.values()),
            (
                instance
                for instance in chain(*offers.values())
                if instance.metadata.get("application") == application
            ),
        )
        return book.content(name, application, providers)

    async def _instances(
        self, item: JavaItem, service: str, groups: Sequence[str]
    ) -> dict[str, list[Instance]]:
        keys = [ServiceKey(item.namespace, group, service) for group in groups]
        return {key.group: (await self._providers_of(item, key)).instances(key) for key in keys}

    async def _namespace(self, item: JavaItem) -> NamespaceRules:
        registry = await self._backend.cluster_client.registry(item.namespace)
        _check_open(item)
        namespace = self._namespaces.setdefault(item.namespace, NamespaceRules(registry))
        namespace.listeners[item.invalidate] = None
        self._has_namespaces.set()
        await namespace.load()
        return namespace

    async def _book(self, item: JavaItem) -> RuleBook:
        namespace, books = await self._namespace(item), {}
        for group in (DEFAULT_GROUP, *namespace.rule_groups):
            rules = await self._items(item, Pattern(item.namespace, group, "@"))
            books[group] = await rules.book(self._as_node, self._wall_ms() / 1000.0)
            if books[group].ends_s is not None:
                self._woken.set()
        if len(books) == 1:
            return books[DEFAULT_GROUP]
        providers = await self._all_providers(item)
        providing = {
            (name, group, host)
            for group, dubbo_providers in providers.items()
            for name, host in dubbo_providers.hosts()
        }
        return namespace.combine(books, providing, self._wall_ms() / 1000.0)

    async def _all_providers(self, item: JavaItem) -> dict[str, DubboProviders]:
        return {
            group: await self._providers_of(item, Pattern(item.namespace, group, dubbo.PROVIDERS))
            for group in (await self._namespace(item)).provider_groups
        }

    async def _providers_of(self, item: JavaItem, target: Target) -> DubboProviders:
        new = DubboProviders(self._service_cache, target)
        return await _follow(item, self._providers, target, new)

    async def _application(self, item: JavaItem) -> str:
        """Return the only application that offers an item's interface, or ""."""
        interface, service = dubbo.sources_of(item.name.subject)
        if len(service) > limits.NAME_CHARS_MAX:
            return ""
        key = ServiceKey(item.namespace, dubbo.MAPPING_GROUP, interface)
        mapping = (await self._items(item, key)).present(bool)
        names = dubbo.mapped_applications(b"".join(v.content or b"" for _, v in mapping))
        if not names:
            # Providers that register only their interfaces write no mapping.
            for group in (await self._namespace(item)).provider_groups:
                key = ServiceKey(item.namespace, group, service)
                named = (await self._providers_of(item, key)).applications()
                if named and group == DEFAULT_GROUP:
                    names = named
                    break
                names |= named
        return names.pop() if len(names) == 1 else ""

    async def _items(self, item: JavaItem, target: Target) -> StoredItems:
        return await _follow(item, self._sources, target, StoredItems(self._cache, target))

    async def _refresh_groups(self) -> None:
        while await self._has_namespaces.wait():
            await asyncio.sleep(_GROUPS_CHECK_S)
            for rules in list(self._namespaces.values()):
                await rules.maybe_refresh()
            if not self._namespaces:
                self._has_namespaces.clear()

    async def _update_stale(self) -> None:
        while True:
            with suppress(TimeoutError):
                async with asyncio.timeout(self._end_rules()):
                    await self._woken.wait()
            self._woken.clear()
            stale, self._stale = self._stale, {}
            failed: set[str] = set()
            for item in stale:
                if not item.is_closed and item.namespace not in failed:
                    try:
                        await item.read()
                    except SsGovernError as error:
                        text = "rules for Java in %s are stale: %s"
                        self._faults.fault(item.namespace, text, item.namespace, error)
                        failed.add(item.namespace)
                    await asyncio.sleep(0)
                if not item.is_closed and item.namespace in failed:
                    self.queue(item)
            if failed:
                await asyncio.sleep(_RETRY_S)

    def _end_rules(self) -> float | None:
        """Invalidate each `RuleBook` in which a rule has ended.

        Return the seconds until the next check, or None if no rule has an end time.
        """
        now_s, waits = self._wall_ms() / 1000.0, []
        for source in self._sources.values():
            if (ends_s := source.ends_s) is not None:
                if ends_s <= now_s:
                    source.invalidate()
                waits.append(min(ends_s - now_s + 0.001, _CLOCK_CHECK_S))
        return min(waits, default=None)


async def _follow[S: RuleSource[Any]](
    item: JavaItem, sources: dict[Target, S], target: Target, new: S
) -> S:
    """Return the loaded source of a target, which is `new` unless another item follows it."""
    _check_open(item)
    source = sources.setdefault(target, new)
    source.listeners[item.invalidate], item.targets[target] = None, sources
    await source.load()
    _check_open(item)
    return source


def _check_open(item: JavaItem) -> None:
    if item.is_closed:
        raise UnavailableError("this node has stopped following the item: read it again")
