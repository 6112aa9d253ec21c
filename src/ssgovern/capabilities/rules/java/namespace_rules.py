"""Combines the rules of a namespace's groups for Sentinel and Dubbo, whose items name no group.

Invariant: the default group's rules always apply. Another group's rules apply to a service only if
it registers there and has no namesake, so that one team's rule does not reach another's instances.
"""

from __future__ import annotations

import asyncio
import logging
from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Mapping
from dataclasses import replace

from ssgovern.capabilities.rules.java import dubbo
from ssgovern.capabilities.rules.java.items import RuleBook
from ssgovern.errors import SsGovernError
from ssgovern.model import DEFAULT_GROUP
from ssgovern.runtime.hourly_warnings import HourlyWarnings
from ssgovern.sdk.client.admin.namesakes import GroupPresence, is_one_service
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
        self._groups: dict[str, list[str]] = {}
        """The groups in which each name registers."""
        self._asked: set[str] = set()
        """The names whose groups an item depends on."""
        self._services: dict[tuple[str, str], GroupPresence] = {}
        """Each service that has instances, by its name and group."""
        self._revisions: dict[tuple[str, str], int] = {}
        """The revisions of the services whose instances were read."""
        self._homes: dict[str, set[str]] = {}
        """The groups of each service that gets rules from outside the default group."""
        self._due_s: float | None = None
        self._loading = asyncio.Lock()
        self._combined: tuple[object, RuleBook] | None = None
        self._faults = HourlyWarnings(_logger)

    async def load(self) -> None:
        """Wait for the first listing. Raises its errors."""
        async with self._loading:
            if self._due_s is None:
                await self._list()

    def groups_of(self, service: str) -> list[str]:
        """Return the groups in which a name registers. The listeners learn of a change."""
        self._asked.add(service)
        return self._groups.get(service, [])

    async def maybe_refresh(self) -> None:
        """List the services again if that is due. After a failure, the last listing stays."""
        if self._due_s is not None and self._due_s <= asyncio.get_running_loop().time():
            try:
                await self._list()
            except SsGovernError as error:
                text = "the groups of Java services in %s are stale: %s"
                self._faults.fault(error.code, text, self._registry.namespace, error)

    async def _list(self) -> None:
        listed = {
            (service.service, service.group): service.revision
            for service in await self._registry.services()
        }
        if groups := {group for _, group in listed}.union(*self._homes.values()) - {DEFAULT_GROUP}:
            groups &= {*await self._registry.configuration.groups()}
        of_dubbo = {group for name, group in listed if name.startswith(dubbo.PROVIDERS)}
        services, self._revisions = await self._presences(listed, of_dubbo) if groups else ({}, {})
        before = self.rule_groups, self.provider_groups
        after = sorted(groups), sorted({DEFAULT_GROUP, *of_dubbo})
        by_name: dict[str, list[str]] = {}
        for name, group in sorted(listed):
            by_name.setdefault(name, []).append(group)
        has_moved = any(
            by_name.get(service) != self._groups.get(service) for service in self._asked
        )
        self._groups = by_name
        if has_moved or before != after or (groups and services != self._services):
            self.rule_groups, self.provider_groups = after
            self._services, self._combined = services, None
            for listener in self.listeners if self._due_s is not None else ():
                listener()
        self._due_s = asyncio.get_running_loop().time() + len(listed) / _SERVICES_PER_S

    async def _presences(
        self, listed: Mapping[tuple[str, str], int], of_dubbo: set[str]
    ) -> tuple[dict[tuple[str, str], GroupPresence], dict[tuple[str, str], int]]:
        """Read the changed services that may have a namesake; return them with their revisions."""
        counts = Counter(name for name, _ in listed)
        services, revisions = dict.fromkeys(listed, GroupPresence()), {}
        for (name, group), revision in listed.items():
            is_interface = name.startswith((dubbo.PROVIDERS, "consumers:"))
            if not is_interface and (counts[name] > 1 or of_dubbo - {group}):
                known = self._services.get((name, group))
                if known is None or self._revisions.get((name, group)) != revision:
                    known = GroupPresence.of(await self._registry.get(name, group=group))
                services[name, group], revisions[name, group] = known, revision
        return services, revisions

    def combine(
        self, books: Mapping[str, RuleBook], providing: set[tuple[str, str, str]], now_s: float
    ) -> RuleBook:
        """Return one book for those of all groups.

        `providing` has the application, group and host of each provider, because Dubbo may register
        only its interfaces.
        """
        if self._combined is None or self._combined[0] != (books, providing):
            groups = self._groups_of_services(providing)
            own = [
                document
                for group, book in books.items()
                for document in book.documents
                if group != DEFAULT_GROUP and group in groups.get(document.service, ())
            ]
            self._homes = {document.service: groups[document.service] for document in own}
            shared = (
                _after(document, own) if document.service in self._homes else document
                for document in books[DEFAULT_GROUP].documents
            )
            self._combined = (books, providing), RuleBook([*own, *shared], now_s)
        return self._combined[1]

    def _groups_of_services(self, providing: set[tuple[str, str, str]]) -> dict[str, set[str]]:
        """Return the groups whose rules each service gets, and log the rules that lapse."""
        registered: defaultdict[str, dict[str, GroupPresence]] = defaultdict(dict)
        for (service, group), presence in self._services.items():
            registered[service][group] = presence
        for service, group, host in providing:
            hosts, is_dubbo_only = registered[service].get(group, (frozenset(), True))
            registered[service][group] = GroupPresence(hosts | {host}, is_dubbo_only)
        groups = {
            name: {*by_group} for name, by_group in registered.items() if is_one_service(by_group)
        }
        for service, homes in self._homes.items():
            # A service keeps its rules between its last instance and the next one, also while only
            # one of its two registrations exists.
            if len(present := registered[service]) <= 1 and present.keys() <= homes:
                groups[service] = homes
            elif service not in groups:
                _logger.warning(
                    "Sentinel and Dubbo no longer get the rules of %s/%s from its own group,"
                    " because that name now registers in the groups %s: rename one service",
                    *(self._registry.namespace, service, ", ".join(sorted(present))),
                )
        return groups


def _after(document: RuleDocument, own: Iterable[RuleDocument]) -> RuleDocument:
    """Rank a document of the default group after a service's own ones.

    Rules that share an id get another one, because a gateway's Sentinel counts by id.
    """
    taken = {rule.id for other in own if other.title == document.title for rule in other.rules}
    title = f"{document.title}@{DEFAULT_GROUP}"
    rules = (replace(rule, document=title) if rule.id in taken else rule for rule in document.rules)
    return replace(document, part=f"~{document.part}", rules=tuple(rules))
