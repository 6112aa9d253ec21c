"""Reads the items that make up an application's environment, from the node's cache.

Invariant: an environment is complete or is refused. An item that exists is never left out, neither
for a missing right nor because it cannot be read or parsed.
"""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import suppress
from itertools import islice
from typing import NamedTuple

from ssgovern.capabilities.configuration.cached_items import CachedItem, CachedItems
from ssgovern.capabilities.configuration.content.spring_files import (
    SpringDocument,
    Value,
    spring_documents,
)
from ssgovern.capabilities.configuration.items_for import READ
from ssgovern.capabilities.configuration.validating.validation import hidden
from ssgovern.errors import InvalidArgumentError, UnavailableError
from ssgovern.model import ServiceKey, check_name
from ssgovern.protocols.spring_config import limits
from ssgovern.protocols.spring_config.precedence import (
    Files,
    UnservableError,
    active_profiles,
    item_names,
    property_sources,
)
from ssgovern.sdk.configuration.audience import AudienceIdentity
from ssgovern.sdk.configuration.limits import CONFIG_INLINE_BYTES_MAX
from ssgovern.sdk.configuration.values import ConfigVersion
from ssgovern.server.api.foreign.callers import Caller
from ssgovern.server.api.foreign.context import ProtocolContext
from ssgovern.transport.worker_queue import WorkerQueue


class EnvironmentQuery(NamedTuple):
    """What a client asks for."""

    caller: Caller
    namespace: str
    group: str
    applications: list[str]
    profiles: list[str]

    def key(self, item: str) -> ServiceKey:
        """Return the key of one of the items."""
        return ServiceKey(self.namespace, self.group, item)


class Environment(NamedTuple):
    """An application's configuration."""

    sources: list[tuple[str, dict[str, Value]]]
    """The name and properties of each source, the strongest first."""
    versions: dict[str, int]
    """The version of each item that was looked up and that the caller may read; 0 for none."""


def identity_of(caller: Caller, applications: Iterable[str]) -> AudienceIdentity:
    """Return the client attributes that are matched against a trial's audience."""
    return AudienceIdentity(caller.address, tuple(applications), "", {})


class EnvironmentReader:
    """Reads environments for the clients of one port."""

    def __init__(self, context: ProtocolContext, items: CachedItems) -> None:
        self._context = context
        self._items = items
        self._worker_queue = WorkerQueue(context.backend.runtime)

    async def read(self, query: EnvironmentQuery) -> Environment:
        """Return an environment. Raises `SsGovernError`s and UnservableError."""
        # A caller must not learn which items other applications have, or fill the node's cache.
        for application in query.applications:
            if not any(self._may_read(query, name) for name in _own_names(application, query)):
                key = query.key(f"{application}.yml")
                self._context.access.check(query.caller.principal, READ, *key)
        versions: dict[str, int] = {}
        general = await self._files(query, item_names(query.applications), versions)
        profiles = active_profiles(query.profiles, general)
        names = (name for name in item_names(query.applications, profiles) if name not in general)
        specific = await self._files(query, names, versions)
        return Environment(list(property_sources(specific, general, profiles)), versions)

    def _may_read(self, query: EnvironmentQuery, name: str) -> bool:
        return self._context.access.allows(query.caller.principal, READ, query.key(name))

    async def _files(
        self, query: EnvironmentQuery, names: Iterable[str], versions: dict[str, int]
    ) -> Files:
        """Return those of the items that exist, and add the versions of all to `versions`."""
        wanted = list(islice(names, limits.ITEMS_MAX + 1))
        if len(wanted) + len(versions) > limits.ITEMS_MAX:
            raise InvalidArgumentError(
                f"these names and profiles stand for more than {limits.ITEMS_MAX} items: use fewer",
                field="profiles",
            )
        opened = [await self._open(query, item_name) for item_name in wanted if is_name(item_name)]
        identity = identity_of(query.caller, query.applications)
        found = {}
        for item in opened:
            name, number = item.key.service, 0
            if (version := await self._items.stored(item, identity)) is not None:
                self._context.access.check(query.caller.principal, READ, *item.key)
                number, found[name] = await self._parsed(query.caller, item, identity, version)
            if self._may_read(query, name):
                versions[name] = number
        return found

    async def _open(self, query: EnvironmentQuery, name: str) -> CachedItem:
        key = query.key(name)
        if self._may_read(query, name):
            return await self._items.open(query.caller, key)
        # A role need not cover every spelling of a name, as long as no such item exists.
        return CachedItem(key, await self._context.item_cache.open(key), None)

    async def _parsed(
        self, caller: Caller, item: CachedItem, identity: AudienceIdentity, known: ConfigVersion
    ) -> tuple[int, list[SpringDocument]]:
        """Return the number and documents of the version that a client uses."""
        name = item.key.service
        async with item.fetching:
            if (cached := item.rendered.get((SpringDocument, known.version))) is not None:
                return known.version, cached
            version = await self._items.read(caller, item.key, identity)
            if version is None or version.content is None:
                raise UnavailableError(f"{name} was deleted during the request: try again")
            try:
                if len(version.content) <= CONFIG_INLINE_BYTES_MAX:
                    documents = spring_documents(name, version.content)
                else:
                    documents = await self._worker_queue.do(
                        caller.address, spring_documents, name, version.content
                    )
            except InvalidArgumentError as error:
                shown = hidden(name, error) if version.secret else error
                raise UnservableError(name, shown.message) from None
            # Each read of a secret must be checked and audited.
            if not version.secret:
                item.rendered[SpringDocument, version.version] = documents
            return version.version, documents


def _own_names(application: str, query: EnvironmentQuery) -> Iterable[str]:
    every = item_names([application], [*query.profiles[: limits.ITEMS_MAX], ""])
    return (name for name in every if name.startswith((f"{application}.", f"{application}-")))


def is_name(name: str) -> bool:
    """Whether an item can have a name. An application such as `My Shop` gets the shared items."""
    with suppress(InvalidArgumentError):
        check_name("item", name)
        return True
    return False
