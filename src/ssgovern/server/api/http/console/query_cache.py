"""Cached cluster-wide queries for pages: events, sessions, subscribers, audit log, access.

Results are cached briefly, so nodes are queried about once a second however many pages are open.
Invariants: errors are returned as values, so that a page can show the error in the affected section
and still show the other sections; the cache is bounded.
"""

from __future__ import annotations

import asyncio
import copy
import math
from collections import OrderedDict
from collections.abc import Awaitable, Callable
from typing import NamedTuple, TypeVar, cast

from ssgovern import limits
from ssgovern.errors import SsGovernError, UnavailableError
from ssgovern.model import SHARDS, NodeId, Reach, ServiceKey, ShardId
from ssgovern.runtime.tasks import cancelled
from ssgovern.sdk.client.admin.access import TokenUses, merged_uses
from ssgovern.sdk.client.admin.all_nodes import ask_nodes, split_errors
from ssgovern.sdk.client.admin.audit import ANY_ENTRY, AuditFilter, AuditPage
from ssgovern.sdk.client.admin.observed import EventFilter, EventPage, SessionPage
from ssgovern.sdk.client.admin.subscribers import ServiceSubscribers
from ssgovern.server.api.cluster_client import ClusterClient
from ssgovern.server.service.placement import mask_of, mask_to_wire
from ssgovern.wire.codec import key_from_wire, reach_to_wire
from ssgovern.wire.frames import MessageType
from ssgovern.wire.pb import model_pb2, native_pb2

T = TypeVar("T")

STILL_WAITING = "still waiting for the nodes to respond"
"""The message of a query that is slow, but has not failed."""

_TIMEOUT_S = limits.CONSOLE_TIMEOUT_MS / 1000.0
_FRESH_S = limits.CONSOLE_PERIOD_MS / 1000.0 * 0.6
_SIDE_FRESH_S = 5.0
_REST_FACTOR, _REST_S_MAX = 6, 12.0
"""A costly result is reused for longer, so that an open page cannot overload its source."""


class Instances(NamedTuple):
    """The instances that a search found, in the order of their services."""

    found: list[tuple[ServiceKey, model_pb2.Instance]]
    more: bool
    failed: list[NodeId]


class QueryCache:
    """Queries the nodes and caches the latest results."""

    def __init__(self, cluster_client: ClusterClient) -> None:
        self.cluster_client = cluster_client
        self._results: OrderedDict[tuple[object, ...], _CachedResult] = OrderedDict()
        self._timeout_s: float | None = None
        self._loading: set[asyncio.Task[None]] = set()

    async def close(self) -> None:
        """End the queries that went on after their page had stopped waiting."""
        for task in list(self._loading):
            await cancelled(task)

    def within(self, timeout_s: float) -> QueryCache:
        """Return a view of this cache whose queries time out after `timeout_s`.

        A page can then load without waiting for a slow query, and receive the result later as a
        live update.
        """
        view = copy.copy(self)
        view._timeout_s = timeout_s
        return view

    async def events(
        self,
        limit: int,
        key: ServiceKey | None = None,
        namespace: str = "",
        reach: Reach | None = None,
        only: EventFilter | None = None,
        *,
        with_cluster: bool = False,
    ) -> EventPage | SsGovernError:
        """Return the newest events of a service, a namespace, or all services in `reach`."""

        async def ask() -> EventPage:
            client = await self.cluster_client.registry(key.namespace if key else namespace, reach)
            registry = client._filtered(only)
            if key is not None:
                return await registry.events(
                    key.service, group=key.group, limit=limit, timeout=_TIMEOUT_S
                )
            return await registry.events(
                all_namespaces=not namespace,
                cluster=with_cluster,
                limit=limit,
                timeout=_TIMEOUT_S,
            )

        cache_key = ("events", limit, key, namespace, reach, only, with_cluster)
        return await self.fetch(cache_key, ask)

    async def instances(
        self, text: str, namespace: str, reach: Reach | None
    ) -> Instances | SsGovernError:
        """Search all shards; return the first instances whose id or address contains the text."""
        request = native_pb2.FindInstancesRequest(
            text=text,
            namespace=namespace,
            reach=reach_to_wire(reach),
            page_size=limits.CONSOLE_PAGE + 1,
        )

        async def ask() -> Instances:
            by_node = await self.cluster_client.primaries_of(map(ShardId, range(SHARDS)))
            outcomes = await ask_nodes(
                by_node, lambda node: self._find(node, by_node[node], request)
            )
            matches, failed = split_errors(outcomes)
            found = [match for of_node in matches.values() for match in of_node]
            found.sort(key=lambda match: (match[1].id != text, match[0], match[1].id))
            most = limits.CONSOLE_PAGE
            return Instances(found[:most], len(found) > most, sorted(failed))

        return await self.fetch(("instances", text, namespace, reach), ask)

    async def _find(
        self, node: NodeId, shards: list[ShardId], wanted: native_pb2.FindInstancesRequest
    ) -> list[tuple[ServiceKey, model_pb2.Instance]]:
        request = native_pb2.FindInstancesRequest()
        request.CopyFrom(wanted)
        request.shards = mask_to_wire(mask_of(shards))
        found: list[tuple[ServiceKey, model_pb2.Instance]] = []
        while True:
            page = await self.cluster_client.ask(
                node,
                MessageType.FIND_INSTANCES,
                request,
                native_pb2.FindInstancesResponse,
                timeout_ms=limits.CONSOLE_TIMEOUT_MS,
            )
            found += [
                (key_from_wire(instance.service), instance.instance) for instance in page.instances
            ]
            if len(found) >= wanted.page_size or not page.HasField("looked_at"):
                return found
            request.after.CopyFrom(page.looked_at)

    async def sessions(self, id_prefix: str, client_name: str) -> SessionPage | SsGovernError:
        """Return the first sessions that match."""

        async def ask() -> SessionPage:
            registry = await self.cluster_client.registry()
            return await registry.sessions(
                id_prefix=id_prefix,
                client_name=client_name,
                limit=limits.CONSOLE_ROWS_MAX,
                timeout=_TIMEOUT_S,
            )

        return await self.fetch(("sessions", id_prefix, client_name), ask)

    async def subscribers(self, key: ServiceKey) -> ServiceSubscribers | SsGovernError:
        """Return the subscribers of a service."""

        async def ask() -> ServiceSubscribers:
            return await self.cluster_client.applications(key, _TIMEOUT_S)

        return await self.fetch(("subscribers", key), ask)

    async def audit(
        self,
        who: str,
        after: str,
        before_ms: int,
        *,
        bookkeeping: bool = False,
        about: AuditFilter = ANY_ENTRY,
    ) -> AuditPage | SsGovernError:
        """Return a page of the audit, the newest entries first."""

        async def ask() -> AuditPage:
            return await self.cluster_client.audit(
                who, after, limits.CONSOLE_ROWS_MAX, before_ms, bookkeeping=bookkeeping, about=about
            )

        return await self.fetch(
            ("audit", who, after, before_ms, bookkeeping, about), ask, rests=True
        )

    async def access(self) -> native_pb2.AccessResponse | SsGovernError:
        """Return users, tokens and roles."""

        async def ask() -> native_pb2.AccessResponse:
            return await self.cluster_client.call(
                MessageType.ACCESS,
                native_pb2.AccessRequest(question=native_pb2.AccessQuestion()),
                native_pb2.AccessResponse,
                repeatable=True,
                timeout_ms=limits.CONSOLE_TIMEOUT_MS,
            )

        return await self.fetch(("access",), ask)

    async def token_uses(self) -> TokenUses:
        """Return when each token was last used; empty if no node responds."""

        async def ask() -> TokenUses:
            answers = await self.cluster_client.ask_all(
                MessageType.ACCESS,
                native_pb2.AccessRequest(question=native_pb2.AccessQuestion(uses=True)),
                native_pb2.AccessResponse,
                timeout_ms=limits.CONSOLE_TIMEOUT_MS,
            )
            received = [
                answer for answer in answers.values() if not isinstance(answer, SsGovernError)
            ]
            return merged_uses(received, is_whole=len(received) == len(answers))

        found = await self.fetch(("uses",), ask)
        return TokenUses({}, 0) if isinstance(found, SsGovernError) else found

    def forget_access(self) -> None:
        """Invalidate users, tokens and roles, so that an admin sees their own change."""
        self._results.pop(("access",), None)

    # --- the cache -------------------------------------------------------------------------

    def forget(self, cache_key: tuple[object, ...]) -> None:
        """Invalidate one cached result."""
        self._results.pop(cache_key, None)

    async def briefly(
        self, cache_key: tuple[object, ...], ask: Callable[[], Awaitable[T]]
    ) -> T | SsGovernError:
        """Like `fetch`, for a side issue: it is asked less often, and a slow answer is an error.

        A page that mostly shows the registry then stays live while a collector hangs.
        """

        async def in_time() -> T:
            try:
                async with asyncio.timeout(2 * _TIMEOUT_S):
                    return await ask()
            except TimeoutError:
                raise UnavailableError("a node or collector did not answer in time") from None

        return await self.fetch(cache_key, in_time, fresh_s=_SIDE_FRESH_S, rests=True)

    async def fetch(
        self,
        cache_key: tuple[object, ...],
        ask: Callable[[], Awaitable[T]],
        *,
        lasts: bool = False,
        fresh_s: float = _FRESH_S,
        rests: bool = False,
    ) -> T | SsGovernError:
        """Return a query's cached or fresh result, or its error.

        A result is reused for `fresh_s` seconds. If `lasts` is true, a successful result is reused
        until it is evicted or invalidated. With `rests`, a slow result is reused for longer, and
        its query, which must have a deadline, goes on when a loading page stops waiting.
        """
        loop = asyncio.get_running_loop()
        cached = self._results.setdefault(cache_key, _CachedResult())
        self._results.move_to_end(cache_key)
        if len(self._results) > limits.CONSOLE_ANSWERS_MAX:
            self._results.popitem(last=False)

        async def refresh() -> None:
            async with cached.lock:
                is_for_ever = lasts and not isinstance(cached.answer, SsGovernError | None)
                reused_s = max(fresh_s, cached.rest_s) if rests else fresh_s
                if loop.time() - cached.answered_s >= reused_s and not is_for_ever:
                    began_s, cached.rest_s = loop.time(), 0.0
                    try:
                        cached.answer = await ask()
                        cached.rest_s = min(_REST_FACTOR * (loop.time() - began_s), _REST_S_MAX)
                    except SsGovernError as error:
                        cached.answer = error
                    cached.answered_s = loop.time()

        try:
            async with asyncio.timeout(self._timeout_s):
                if rests and self._timeout_s is not None:
                    # The page's live update comes next, and must not start a costly query again.
                    if cached.loading is None or cached.loading.done():
                        cached.loading = loop.create_task(refresh(), name="a page's query")
                        self._loading.add(cached.loading)
                        cached.loading.add_done_callback(self._loading.discard)
                    await asyncio.shield(cached.loading)
                else:
                    await refresh()
        except TimeoutError:
            return UnavailableError(STILL_WAITING, query="running")
        # The cast is safe, because all queries with the same key have the same result type.
        return cast("T | SsGovernError", cached.answer)


class _CachedResult:
    """A query's latest result. The lock lets concurrent pages share one refresh."""

    __slots__ = ("answer", "answered_s", "loading", "lock", "rest_s")

    def __init__(self) -> None:
        self.lock = asyncio.Lock()
        self.loading: asyncio.Task[None] | None = None
        self.answered_s = -math.inf
        self.rest_s = 0.0
        self.answer: object = None
