"""Answers blocking queries of services from this node's copies.

Invariants: a response is encoded once for all its waiters; the index of a service is the same on
every node; a client's index decreases only if it is from another cluster or this node's copy lags.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterable
from functools import lru_cache

from ssgovern import limits
from ssgovern.api.foreign.context import ProtocolContext
from ssgovern.api.foreign.http import JSON, Response
from ssgovern.api.foreign.topic_cache import CachedServices
from ssgovern.capabilities.consul import limits as consul_limits
from ssgovern.capabilities.consul import names
from ssgovern.capabilities.consul.calls import (
    BlockingQuery,
    ConsulCall,
    EqualQueries,
    SpanningIndex,
    cached,
    indexed,
)
from ssgovern.capabilities.consul.directory import NodeDirectory
from ssgovern.capabilities.consul.entries import ConsulEntry, index_of
from ssgovern.capabilities.consul.settings import ConsulSettings
from ssgovern.model import DEFAULT_GROUP, ServiceKey
from ssgovern.wire.pb import model_pb2

Render = Callable[[Iterable[ConsulEntry]], bytes]


class ServiceReads:
    """Reads one service or all of them for a caller."""

    def __init__(
        self, context: ProtocolContext, settings: ConsulSettings, directory: NodeDirectory
    ) -> None:
        self._context = context
        self._directory = directory
        self._namespace = settings.namespace
        self._equals = EqualQueries()
        self._random = context.backend.runtime.rng.random

        @lru_cache(maxsize=consul_limits.CONSUL_ENTRIES_CACHED)
        def entry_of(service: str, encoded: bytes) -> ConsulEntry:
            instance = model_pb2.Instance.FromString(encoded)
            return ConsulEntry(service, instance, settings.datacenter)

        self._entry_of = entry_of

    def key(self, service: str) -> ServiceKey:
        """Return the key of a service, given our name for it."""
        return ServiceKey(self._namespace, DEFAULT_GROUP, service)

    def readable(self, call: ConsulCall, entries: Iterable[ConsulEntry]) -> list[ConsulEntry]:
        """Return the entries that the caller may read. Raises if it may read no service at all."""
        reach = self._context.access.reach(call.caller.principal, "read")
        return [each for each in entries if reach is None or reach.matches(self.key(each.service))]

    async def one(self, call: ConsulCall, render: Render) -> Response:
        """Answer a query of the service in the path."""
        key = self.key(names.escaped(call.request.path["name"]))
        context, variant = self._context, call.variant()
        query = BlockingQuery(call, lambda: context.check_read(call.caller, key), self._random())

        def render_copy() -> bytes:
            return render(self._entry_of(key.service, each.encoded) for each in copy.documents)

        followed = await context.service_cache.follow(key)
        kind = variant, query.index
        known: bytes | None = None
        while True:
            copy = followed.copy_of(key)
            body = cached(copy.rendered, variant, render_copy)
            index = index_of(copy.revision)
            if known is None and index == query.index:
                known = body
            if copy.is_empty:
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
            await self._equals.wait(kind, query, followed.changed)
            if followed.watch.error is not None:
                followed = await context.service_cache.follow(key)

    async def all(
        self,
        call: ConsulCall,
        render: Render,
        *,
        node: str | None = None,
        on_registration: bool = False,
    ) -> Response:
        """Answer a query of all services, or of those on one node.

        With `on_registration`, a waiting query is answered whenever an instance is added or
        removed, even if the response is unchanged. API gateways rely on this: they reload their
        routes each time the query returns.
        """
        access, principal, directory = self._context.access, call.caller.principal, self._directory
        query = BlockingQuery(
            call, lambda: access.check_somewhere(principal, "read"), self._random()
        )
        index = SpanningIndex(self._context.service_cache.clock, query.index)

        def render_all() -> bytes:
            entries = directory.all() if node is None else directory.on_node(node)
            return render(self.readable(call, entries))

        known: bytes | None = None
        while True:
            followed = await directory.current()
            reach = access.reach(principal, "read")
            variant = call.variant(), None if reach is None else tuple(reach.patterns)
            body = cached(directory.rendered, variant, render_all)
            # Let queries share a response only if they have the same principal. Two principals with
            # equal rights now may have different rights after the wait.
            kind, is_first = (call.variant(), index.digest, principal), known is None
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
            await self._equals.wait(kind, query, _next_change(followed, pause=not is_first))

    def _response(self, followed: CachedServices, body: bytes, index: int) -> Response:
        # Tell the client that the data is current unless the node's copy has been stale for some
        # time. A copy is briefly stale whenever its subscription starts or moves to another node.
        since_ms = followed.watch.stale_since_ms
        stale_ms = 0 if since_ms is None else self._context.backend.runtime.wall_ms() - since_ms
        is_current = stale_ms < limits.FOREIGN_LOAD_MS
        return indexed(Response(200, body, JSON), index, is_current=is_current)


def _next_change(followed: CachedServices, *, pause: bool) -> Callable[[], Awaitable[None]]:
    """Return a function that waits for any change made after this call."""
    seen = followed.changed_at

    async def changed() -> None:
        if pause:
            # Pause between renderings. In a busy namespace, rendering all services after every
            # change would take up too much of the node's time.
            await asyncio.sleep(consul_limits.CONSUL_PAUSE_MS / 1000.0)
        if followed.changed_at == seen:
            await followed.changed()

    return changed
