"""Answers blocking queries of services from this node's copies.

Invariants: a response is encoded once for all its waiters; the index of a service is the same on
every node; a client's index decreases only if it is from another cluster, this node's copy lags, or
the spellings of the service's name have changed.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterable
from contextlib import suppress
from functools import lru_cache, partial

from ssgovern import limits
from ssgovern.capabilities.election.locks import index_of
from ssgovern.errors import UnavailableError
from ssgovern.model import DEFAULT_GROUP, ServiceKey
from ssgovern.protocols.consul import limits as consul_limits
from ssgovern.protocols.consul import names
from ssgovern.protocols.consul.calls import (
    BlockingQuery,
    ConsulCall,
    EqualQueries,
    SpanningIndex,
    cached,
    indexed,
)
from ssgovern.protocols.consul.consistency import catch_up
from ssgovern.protocols.consul.definitions import AgentNode, new_record
from ssgovern.protocols.consul.directory import NodeDirectory
from ssgovern.protocols.consul.entries import PROTOCOL, ConsulEntry
from ssgovern.protocols.consul.settings import ConsulSettings
from ssgovern.server.api.foreign.context import ProtocolContext
from ssgovern.server.api.foreign.http import JSON, Response
from ssgovern.server.api.foreign.port_topics import CachedServices
from ssgovern.server.api.topics.copies import TopicCopy
from ssgovern.wire.pb import model_pb2

Render = Callable[[Iterable[ConsulEntry]], bytes]


def agent_of(call: ConsulCall, settings: ConsulSettings) -> AgentNode:
    """Return the caller's virtual agent."""
    address = call.caller.address
    return AgentNode(
        names.SHARED_NODE if settings.shared_agent else names.node_of(address), address
    )


class ServiceReads:
    """Reads one service or all of them for a caller."""

    def __init__(
        self, context: ProtocolContext, settings: ConsulSettings, directory: NodeDirectory
    ) -> None:
        self._context = context
        self._directory = directory
        self._namespace = settings.namespace
        self._settings = settings
        self._equals = EqualQueries()
        self._awaits_directory = True
        self._random = context.backend.runtime.rng.random

        @lru_cache(maxsize=consul_limits.CONSUL_ENTRIES_CACHED)
        def entry_of(service: str, encoded: bytes) -> ConsulEntry:
            instance = model_pb2.Instance.FromString(encoded)
            return ConsulEntry(service, instance, settings.datacenter)

        self._entry_of = entry_of

    def key(self, service: str) -> ServiceKey:
        """Return the key of a service, given our name for it."""
        return ServiceKey(self._namespace, DEFAULT_GROUP, service)

    def key_of(self, entry: ConsulEntry) -> ServiceKey:
        """Return the key under which an entry is stored."""
        return self.records_key if entry.is_node else self.key(entry.service)

    @property
    def records_key(self) -> ServiceKey:
        """The key of the records of nodes."""
        return ServiceKey(self._namespace, names.NODES_GROUP, names.NODES)

    def readable(self, call: ConsulCall, entries: Iterable[ConsulEntry]) -> list[ConsulEntry]:
        """Return the entries that the caller may read. Raises if it may read no service at all."""
        reach = self._context.access.reach(call.caller.principal, "read")
        return [entry for entry in entries if reach is None or reach.matches(self.key_of(entry))]

    async def one(self, call: ConsulCall, render: Render) -> Response:
        """Answer a query of the service in the path, under all spellings of its name."""
        key = self.key(names.escaped(call.request.path["name"]))
        context, variant = self._context, call.variant()
        query = BlockingQuery(call, lambda: context.check_read(call.caller, key), self._random())

        def render_copies(copies: list[TopicCopy[model_pb2.Instance]]) -> bytes:
            return render(
                self._entry_of(copy.key.service, document.encoded)
                for copy in copies
                for document in copy.documents
            )

        followed = await context.service_cache.follow(key)
        call.request.topics = (key,)
        if self._awaits_directory or followed.copy_of(key).is_empty:
            # An outage of other shards must not fail a query that the service's own shard answers.
            self._awaits_directory = False
            with suppress(UnavailableError):
                await self._directory.current()
        topics = {key: followed}
        if query.is_consistent:
            await self._follow_spellings(call, key, topics)
            for topic in topics.values():
                await catch_up(context.backend, topic)
        known: bytes | None = None
        while True:
            await self._follow_spellings(call, key, topics)
            followed = topics[key]
            copies = [topics[service_key].copy_of(service_key) for service_key in sorted(topics)]
            # The sum grows whenever one of the revisions does, although their shards differ.
            # Empty spellings are left out if possible, because nodes disagree on their revisions.
            counted = [copy for copy in copies if not copy.is_empty] or copies
            for copy in counted:
                context.service_cache.check_claimed(copy)
            index = index_of(sum(copy.revision for copy in counted))
            kind: object = variant, query.index
            version: object = variant
            if len(copies) > 1:
                # The readable spellings depend on the caller's rights.
                kind = kind, call.caller.principal
                version = variant, *((copy.key, copy.revision) for copy in copies)
            rendered = followed.copy_of(key).rendered
            body = cached(rendered, version, partial(render_copies, copies))
            if known is None and index == query.index:
                known = body
            if all(copy.is_empty for copy in copies):
                # Nodes may report different revisions for an empty service, so never return an
                # index below the client's.
                index = max(index, query.index)
            if query.index and index > query.index and body != known:
                response = self._response(followed, body, index)
                return self._equals.answer(kind, query, response) if known else response
            if query.is_over:
                return self._response(followed, body, index)
            if index < query.index:
                # The client's index is higher than ours. This node's copy may be lagging, so wait
                # briefly. If the copy does not catch up, we assume that the index came from another
                # cluster, and answer with our lower index.
                query.shorten(consul_limits.CONSUL_LAG_MS)
            await self._equals.wait(kind, query, partial(self._changed, key, topics.values()))

    async def _follow_spellings(
        self, call: ConsulCall, key: ServiceKey, topics: dict[ServiceKey, CachedServices]
    ) -> None:
        """Make `topics` hold a subscription for each spelling that the caller may read."""
        allows = partial(self._context.access.allows, call.caller.principal, "read")
        while True:
            spelled = map(self.key, self._directory.spellings(key.service))
            keys = [other for other in spelled if other == key or allows(other)]
            missing = [
                service_key
                for service_key in keys
                if service_key not in topics or topics[service_key].watch.error
            ]
            if not missing:
                break
            topics[missing[0]] = await self._context.service_cache.follow(missing[0])
        for service_key in topics.keys() - keys:
            del topics[service_key]

    async def _changed(self, key: ServiceKey, topics: Iterable[CachedServices]) -> None:
        """Wait until one of the topics changes, or the name appears in a new spelling."""
        changed = asyncio.Event()
        by_name, folded = self._directory.spelling_observers, key.service.lower()
        observers = [by_name.setdefault(folded, {}), *(topic.observers for topic in topics)]
        for observer in observers:
            observer[changed.set] = None
        try:
            await changed.wait()
        finally:
            for observer in observers:
                del observer[changed.set]
            if not by_name[folded]:
                del by_name[folded]

    async def all(
        self,
        call: ConsulCall,
        render: Render,
        *,
        node: str | None = None,
        on_registration: bool = False,
        with_records: bool = False,
    ) -> Response:
        """Answer a query of all services, or of those on one node.

        With `with_records`, the records of the nodes follow the services. As in Consul, the
        caller's own agent then exists even without services.

        With `on_registration`, a waiting query is answered whenever an instance is added or
        removed, even if the response is unchanged. API gateways rely on this: they reload their
        routes each time the query returns.
        """
        access, principal, directory = self._context.access, call.caller.principal, self._directory
        query = BlockingQuery(
            call, lambda: access.check_somewhere(principal, "read"), self._random()
        )
        index = SpanningIndex(self._context.service_cache.clock, query.index)
        agent = agent_of(call, self._settings) if with_records else None

        def render_all(idle: AgentNode | None) -> bytes:
            entries = directory.all() if node is None else list(directory.on_node(node))
            if with_records:
                records = sorted(directory.records.items())
                entries += (
                    entry for name, entry in records if node is None or name == node.lower()
                )
            found = self.readable(call, entries)
            if idle is not None and (node or idle.name).lower() == idle.name.lower():
                instance = new_record(idle).finished()
                instance.foreign.protocol = PROTOCOL
                datacenter = self._settings.datacenter
                found.append(ConsulEntry(names.NODES, instance, datacenter, is_node=True))
            return render(found)

        if query.is_consistent:
            await catch_up(self._context.backend, await directory.current())
            if with_records:
                await catch_up(self._context.backend, await directory.current_records())
        known: bytes | None = None
        while True:
            followed = await directory.current()
            reach = access.reach(principal, "read")
            idle = agent if agent is not None and not directory.has_node(agent.name) else None
            variant = call.variant(), idle, None if reach is None else tuple(reach.patterns)
            body = cached(directory.rendered, variant, partial(render_all, idle))
            # Let queries share a response only if they have the same principal. Two principals with
            # equal rights now may have different rights after the wait.
            kind, is_first = (call.variant(), index.digest, principal, agent), known is None
            if is_first and index.is_known(body):
                known = body
            changed_at = followed.changed_at if is_first else 0
            if on_registration:
                changed_at = directory.registered_at
            is_new = body != known or changed_at > index.since
            if is_new or query.is_over:
                number = index.of(body, index.mark()) if is_new else query.index
                response = self._response(followed, body, number)
                is_shared = is_new and not is_first
                return self._equals.answer(kind, query, response) if is_shared else response
            await self._equals.wait(
                kind, query, _next_change(directory, followed, pause=not is_first)
            )

    def _response(self, followed: CachedServices, body: bytes, index: int) -> Response:
        # Tell the client that the data is current unless the node's copy has been stale for some
        # time. A copy is briefly stale whenever its subscription starts or moves to another node.
        since_ms = followed.watch.stale_since_ms
        stale_ms = 0 if since_ms is None else self._context.backend.runtime.wall_ms() - since_ms
        is_current = stale_ms < limits.FOREIGN_LOAD_MS
        return indexed(Response(200, body, JSON), index, is_current=is_current)


def _next_change(
    directory: NodeDirectory, followed: CachedServices, *, pause: bool
) -> Callable[[], Awaitable[None]]:
    """Return a function that waits for any change made after this call."""
    seen = directory.changes

    async def changed() -> None:
        if pause:
            # Pause between renderings. In a busy namespace, rendering all services after every
            # change would take up too much of the node's time.
            await asyncio.sleep(consul_limits.CONSUL_PAUSE_MS / 1000.0)
        if directory.changes == seen:
            await followed.changed()

    return changed
