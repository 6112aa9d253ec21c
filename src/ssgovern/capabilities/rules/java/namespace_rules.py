"""Combines the rules of a namespace's groups for Sentinel and Dubbo, whose items name no group.

Invariant: the default group's rules always apply. Another group's rules apply to a service only if
it registers in that group alone, so that one team's rule never reaches another team's instances.
"""

from __future__ import annotations

import asyncio
import logging
from collections import defaultdict
from collections.abc import Callable, Iterable, Mapping
from dataclasses import replace

from ssgovern.capabilities.rules.java import dubbo
from ssgovern.capabilities.rules.java.items import RuleBook
from ssgovern.errors import SsGovernError
from ssgovern.model import DEFAULT_GROUP
from ssgovern.sdk.client.registry import Registry
from ssgovern.sdk.rules.language.model import RuleDocument

_logger = logging.getLogger("ssgovern.rules")

_SERVICES_PER_S = 200
"""No subscription spans groups, so services are listed. This bounds the cost in a large cluster."""


class NamespaceRules:
    """The groups in which a namespace's services register, and the rules that result."""

    def __init__(self, registry: Registry) -> None:
        self.listeners: dict[Callable[[], None], None] = {}
        self.rule_groups: list[str] = []
        """The groups, except the default one, whose rules `combine` needs."""
        self.provider_groups: list[str] = []
        """The groups that may have providers of Dubbo's interfaces."""
        self._registry = registry
        self._services: set[tuple[str, str]] = set()
        """The name and group of each service that has instances."""
        self._homes: dict[str, str] = {}
        """The group of each service that gets rules from outside the default group."""
        self._due_s: float | None = None
        self._loading = asyncio.Lock()
        self._combined: tuple[object, RuleBook] | None = None

    async def load(self) -> None:
        """Wait for the first listing. Raises its errors."""
        async with self._loading:
            if self._due_s is None:
                await self._list()

    async def maybe_refresh(self) -> None:
        """List the services again if that is due. After a failure, the last listing stays."""
        if self._due_s is not None and self._due_s <= asyncio.get_running_loop().time():
            try:
                await self._list()
            except SsGovernError as error:
                namespace = self._registry.namespace
                _logger.warning("the groups of Java services in %s are stale: %s", namespace, error)

    async def _list(self) -> None:
        services = {(each.service, each.group) for each in await self._registry.services()}
        if groups := {*(group for _, group in services), *self._homes.values()} - {DEFAULT_GROUP}:
            groups &= {*await self._registry.configuration.groups()}
        of_dubbo = (group for name, group in services if name.startswith(dubbo.PROVIDERS))
        before = self.rule_groups, self.provider_groups
        after = sorted(groups), sorted({DEFAULT_GROUP, *of_dubbo})
        if before != after or (groups and services != self._services):
            self.rule_groups, self.provider_groups = after
            self._services, self._combined = services, None
            for listener in self.listeners if self._due_s is not None else ():
                listener()
        self._due_s = asyncio.get_running_loop().time() + len(services) / _SERVICES_PER_S

    def combine(
        self, books: Mapping[str, RuleBook], providing: set[tuple[str, str]], now_s: float
    ) -> RuleBook:
        """Return one book for those of all groups.

        `providing` has the name and group of each application with a provider, because Dubbo may
        register only its interfaces.
        """
        if self._combined is None or self._combined[0] != (books, providing):
            registered: defaultdict[str, set[str]] = defaultdict(set)
            for service, group in sorted(self._services | providing):
                registered[service].add(group)
            # A service keeps its rules between its last instance and the next one.
            for service, group in self._homes.items():
                registered.setdefault(service, {group})
            own = [
                each
                for group, book in books.items()
                for each in book.documents
                if group != DEFAULT_GROUP and registered[each.service] == {group}
            ]
            self._homes = {each.service: min(registered[each.service]) for each in own}
            shared = (
                _after(each, own) if each.service in self._homes else each
                for each in books[DEFAULT_GROUP].documents
            )
            self._combined = (books, providing), RuleBook([*own, *shared], now_s)
        return self._combined[1]


def _after(document: RuleDocument, own: Iterable[RuleDocument]) -> RuleDocument:
    """Rank a document of the default group after a service's own ones.

    Rules that share an id get another one, because a gateway's Sentinel counts by id.
    """
    taken = {rule.id for each in own if each.title == document.title for rule in each.rules}
    title = f"{document.title}@{DEFAULT_GROUP}"
    rules = (replace(e, document=title) if e.id in taken else e for e in document.rules)
    return replace(document, part=f"~{document.part}", rules=tuple(rules))
