"""Fetches the data for the rule pages, and checks the user's rights to it.

Invariant: all users share one cache of results (see `QueryCache`), so each result is filtered by
the user's rights after it is taken from the cache.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from itertools import islice

from ssgovern import limits
from ssgovern.capabilities.configuration.console.queries import (
    forget_item,
    waiting_in,
)
from ssgovern.capabilities.configuration.items_for import PUBLISH, READ, ItemsFor
from ssgovern.capabilities.rules.enforcement.followers import (
    RuleFollower,
    followers_of,
)
from ssgovern.capabilities.rules.enforcement.status import RuleStatus
from ssgovern.capabilities.rules.enforcement.survey import HANDLER_PATIENCE_S, RuleSurvey
from ssgovern.capabilities.rules.store import (
    ListedDocument,
    RuleStore,
    StoredDocument,
)
from ssgovern.errors import SsGovernError
from ssgovern.model import DEFAULT_GROUP, ServiceKey, check_name
from ssgovern.model.instance import version_of
from ssgovern.sdk.rules.language.items import DocumentName, check_service, item_group
from ssgovern.sdk.rules.language.model import EVERY_SERVICE
from ssgovern.server.api.http.console.calls import ConsoleCall
from ssgovern.server.api.http.console.site import Site
from ssgovern.server.service.guards import Guard
from ssgovern.wire.pb import configuration_pb2 as pb

_VERSIONS_FRESH_S = 2.0
"""How long the counts of instances by version are cached. This is longer than for other queries,
because counting reads every instance.
"""
_SERVICES_MAX = 1_000
_WIDE_FRESH_S = 15.0
"""The same for the statuses of lanes and of the rules for `*`, which cover every service."""


def rules_key(namespace: str, group: str, service: str) -> ServiceKey:
    """Return the key of a service, or of `*`, which stands for all services.

    Raises InvalidArgumentError if the name is not one that can have rules.
    """
    check_name("namespace", namespace)
    check_name("group", group)
    check_service(service)
    return ServiceKey(namespace, group, service)


class RuleQueries:
    """One user's view of the rules for a service, or for `*`."""

    def __init__(self, site: Site, call: ConsoleCall, key: ServiceKey) -> None:
        self.key = key
        self._site = site
        self._call = call
        self._stored = ItemsFor.request(site, call.scope)

    async def store(self, reading_with: str | Guard = READ) -> RuleStore:
        """Return the rule store, acting as this user."""
        return await self._store(self._stored.reading_with(reading_with))

    async def _shared_store(self) -> RuleStore:
        return await self._store(self._stored.unrestricted())

    async def _store(self, stored: ItemsFor) -> RuleStore:
        namespace, who = self.key.namespace, self._call.who
        return RuleStore(
            await self._site.backend.cluster_client.registry(namespace),
            self.key.group,
            author="" if who is None else who.name,
            items=await stored.configuration(namespace),
            worker_queue=self._site.worker_queue,
        )

    # --- rights ----------------------------------------------------------------------------

    def item_of(self, name: DocumentName) -> ServiceKey:
        """Return the configuration item that holds a document."""
        return ServiceKey(self.key.namespace, item_group(name.service, self.key.group), name.item)

    def check(self, name: DocumentName, *actions: str | Guard) -> None:
        """Raise unless the user has these rights for a document."""
        for action in actions:
            self._stored.check(action, self.item_of(name))

    def may_edit(self, name: DocumentName) -> bool:
        """Whether the user may publish a document."""
        return self._stored.allows(PUBLISH, self.item_of(name))

    def may_see(self, name: DocumentName) -> bool:
        """Whether the user may read a document."""
        return self._stored.allows(READ, self.item_of(name))

    def may_see_service(self) -> bool:
        """Whether the user may see the service's instances and clients; always False for `*`."""
        return self.key.service != EVERY_SERVICE and self.may_read(self.key)

    def may_read(self, service: ServiceKey) -> bool:
        """Whether the user may see the instances of some service."""
        return self._stored.allows("read", service)

    # --- queries ---------------------------------------------------------------------------

    async def listed(self) -> list[ListedDocument] | SsGovernError:
        """Return the documents of all services of the group."""

        async def ask() -> list[ListedDocument]:
            return await (await self._shared_store()).listed()

        found = await self._call.queries.fetch(("rules-all", *self.key[:2]), ask, rests=True)
        if isinstance(found, SsGovernError):
            return found
        return [document for document in found if self.may_see(document.name)]

    async def documents(self) -> list[StoredDocument] | SsGovernError:
        """Return the documents that apply to the service.

        Their texts are cached together, under a key that includes every document's version.
        """

        async def ask_names() -> list[ListedDocument]:
            return await (await self._shared_store()).listed(self.key.service, EVERY_SERVICE)

        listed = await self._call.queries.fetch(("rules", self.key), ask_names)
        if isinstance(listed, SsGovernError):
            return listed

        async def ask_texts() -> list[StoredDocument]:
            return await (await self._shared_store()).read(listed)

        versions = tuple(
            (document.name, document.version.version, document.trial) for document in listed
        )
        found = await self._call.queries.fetch(("rules", self.key, versions), ask_texts, lasts=True)
        if isinstance(found, SsGovernError):
            return found
        return [document for document in found if self.may_see(document.name)]

    async def waiting(self, *services: str) -> list[pb.ConfigProposal]:
        """Return the changes that await approval, for the named services or else for all."""
        shared = self._stored.unrestricted()
        return [
            proposal
            for group in dict.fromkeys((self.key.group, DEFAULT_GROUP))
            for proposal in await waiting_in(self._call, shared, self.key.namespace, group)
            if (name := DocumentName.from_item(proposal.item.service))
            and (not services or name.service in services)
            and self.item_of(name).group == group
            and self.may_see(name)
        ]

    async def versions(self) -> Counter[str] | SsGovernError:
        """Count the service's available instances by version, except instances in a lane."""

        async def ask() -> Counter[str]:
            registry = await self._site.backend.cluster_client.registry(self.key.namespace)
            found = await registry.get(self.key.service, group=self.key.group)
            return Counter(
                version_of(instance)
                for instance in found
                if instance.available and "lane" not in instance.metadata
            )

        cache_key = ("rules-versions", self.key)
        return await self._call.queries.fetch(cache_key, ask, fresh_s=_VERSIONS_FRESH_S)

    async def services(self) -> list[str]:
        """Return some of the services of the group that the user may see."""
        summary, now_ms = self._site.summary, self._site.backend.runtime.wall_ms()
        await summary.collect(now_ms, limits.CONSOLE_RENDER_WAIT_MS / 1000.0)
        keys = (counts.key for counts in summary.of_namespace(self.key.namespace))
        seen = (key.service for key in keys if key.group == self.key.group and self.may_read(key))
        return [*islice(seen, _SERVICES_MAX)]

    async def followers(self) -> list[RuleFollower] | SsGovernError:
        """Return the service's clients with the versions that they use."""

        async def ask() -> list[RuleFollower]:
            return await followers_of((await self._shared_store()), self.key.service)

        return await self._call.queries.fetch(("rules-followers", self.key), ask)

    async def statuses(self, documents: Sequence[StoredDocument]) -> dict[str, RuleStatus]:
        """Return the status of each rule in force, by its id.

        A user who may not see the processes gets no names. A rule is missing if the query fails.
        """
        service, who = self.key.service, self._call.who

        async def ask() -> list[RuleStatus]:
            return await self.survey(await self._shared_store()).of_stored(documents, service)

        versions = tuple((document.name, document.version.version) for document in documents)
        fresh_s = _WIDE_FRESH_S if service == EVERY_SERVICE else _VERSIONS_FRESH_S
        cache_key = "rules-statuses", self.key, versions
        found = await self._call.queries.fetch(cache_key, ask, fresh_s=fresh_s)
        if isinstance(found, SsGovernError):
            return {}
        may_see = who is None or "read" in who.everywhere or self.may_see_service()
        return {status.rule: status if may_see else status.without_names() for status in found}

    def survey(self, store: RuleStore, *, as_user: bool = False) -> RuleSurvey:
        """Return a survey of all processes, or of those that the user may see."""
        now_s = self._site.backend.runtime.wall_ms() / 1000.0
        may_read = self.may_read if as_user else None
        return RuleSurvey(store, now_s, may_read, patience_s=HANDLER_PATIENCE_S)

    def forget(self, name: DocumentName) -> None:
        """Invalidate the cached results for a document, so that its author sees a change."""
        item = self.item_of(name)
        for cache_key in (
            ("rules", self.key),
            ("rules-all", *self.key[:2]),
        ):
            self._call.queries.forget(cache_key)
        forget_item(self._call, item)
