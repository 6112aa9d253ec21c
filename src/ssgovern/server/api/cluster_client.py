"""An SDK client inside a node, through which the node reaches its whole cluster.

It connects to the node's own native port and then follows the shard map like any client, with
failover and safe retries. It does not depend on HTTP.

Invariants: the client is opened on first use. Every request has a deadline. A request to several
nodes returns a response or an error for each node.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable
from typing import Any, NamedTuple, TypeVar

from google.protobuf.message import Message

from ssgovern import limits
from ssgovern.errors import ShuttingDownError, SsGovernError
from ssgovern.model import NodeId, Reach, ServiceKey, ShardId, check_name
from ssgovern.sdk.client.admin import all_nodes
from ssgovern.sdk.client.admin.applications import applications_of
from ssgovern.sdk.client.admin.audit import ANY_ENTRY, AuditFilter, AuditPage, audit_page
from ssgovern.sdk.client.admin.observed import EventFilter, EventPage
from ssgovern.sdk.client.admin.subscribers import ServiceSubscribers
from ssgovern.sdk.client.connections.session import ClientSession
from ssgovern.sdk.client.registry import Registry
from ssgovern.sdk.client.subscriptions.view import PositionView, TopicView
from ssgovern.sdk.client.subscriptions.watch import Target
from ssgovern.sdk.client.subscriptions.watches import Watches
from ssgovern.server.api.remote_changes import RemoteChanges
from ssgovern.server.service.relayed import RELAY_ROLE
from ssgovern.transport.shares import Shares

M = TypeVar("M", bound=Message)


class RelayClient(NamedTuple):
    """The client through which a node follows topics for its subscribers."""

    registry: Registry
    session: ClientSession
    watches: Watches


class ClusterClient:
    """A node's client of its own cluster. Used from the node's loop only.

    `connect` returns a new, unopened client. It raises UnavailableError if the node is not
    listening yet. For `separate`, it must accept `namespace` and `client_name`.
    """

    def __init__(self, connect: Callable[..., Registry]) -> None:
        self._connect = connect
        self._registry: Registry | None = None
        self._notified: Registry | None = None
        """A client whose subscriptions keep positions, and no documents."""
        self._relay: Registry | None = None
        self._opening = asyncio.Lock()
        self._closed = False
        self.drains: Shares[str] = Shares(limits.HTTP_DRAINS_MAX)
        """Counts the drains in progress for each HTTP caller, in order to limit them.

        The limit is enforced here, because the nodes see only the cluster client, not its HTTP
        callers.
        """

    def __repr__(self) -> str:
        return f"<ClusterClient {self._registry!r}>"

    # --- the client ------------------------------------------------------------------------

    async def registry(self, namespace: str = "", reach: Reach | None = None) -> Registry:
        """Return the client, optionally for another namespace. Do not open or close it.

        If `reach` is given, the client returns only the events of services within that reach.

        Raises UnavailableError before the node listens, ShuttingDownError after it stopped, and
        InvalidArgumentError for an invalid namespace.
        """
        if namespace:
            check_name("namespace", namespace)
        registry = self._registry or await self._open()
        if reach is None and namespace in ("", registry.namespace):
            return registry
        return registry._scoped(namespace or registry.namespace, reach)

    def separate(self, namespace: str, client_name: str) -> Registry:
        """Return a new client with a session of its own, which the caller opens and closes."""
        self._check_open()
        return self._connect(namespace=namespace, client_name=client_name)

    async def relay(
        self, node: NodeId, view_of: Callable[[ServiceKey], TopicView[Any]]
    ) -> RelayClient:
        """Return the client that follows topics for the subscribers of this node, which is `node`.

        It reads from this node where it can, and no holder counts it as a subscriber. Raises the
        same errors as `registry`.
        """
        async with self._opening:
            self._check_open()
            if self._relay is None:
                relay = self._connect()
                relay._session._nodes.ranking.local = node
                relay._watches.view_of = view_of
                await relay.open()
                relay._session.introduce(roles=RELAY_ROLE)
                self._relay = relay
            return RelayClient(self._relay, self._relay._session, self._relay._watches)

    async def events_of(self, namespace: str, only: EventFilter, timeout_ms: int) -> EventPage:
        """Return the newest events of a namespace that pass a filter, as many as a page holds."""
        registry = (await self.registry(namespace))._filtered(only)
        return await registry.events(limit=limits.EVENTS_PAGE_MAX, timeout=timeout_ms / 1000.0)

    async def applications(self, topic: ServiceKey, timeout_s: float) -> ServiceSubscribers:
        """Return the applications that follow a service or an item, through any protocol."""
        return await applications_of(await self.registry(topic.namespace), topic, timeout_s)

    async def session(self) -> ClientSession:
        """Return the client's session, for sending raw requests."""
        # The session is internal to the package and has no public accessor.
        return (await self.registry())._session

    async def notifications(self, target: Target, reach: Reach | None = None) -> RemoteChanges:
        """Subscribe to change notifications for a service or pattern.

        Raises the same errors as `registry`.
        """
        async with self._opening:
            self._check_open()
            if self._notified is None:
                follower = self._connect()
                follower._watches.view_of = PositionView
                await follower.open()
                self._notified = follower
            return RemoteChanges(self._notified._watches, target, reach)

    async def _open(self) -> Registry:
        async with self._opening:
            self._check_open()
            if self._registry is None:
                registry = self._connect()
                await registry.open()
                self._registry = registry
            return self._registry

    def _check_open(self) -> None:
        if self._closed:
            raise ShuttingDownError("this node is stopping")

    async def close(self) -> None:
        """Close all clients. Safe to call if they were never opened."""
        self._closed = True
        async with self._opening, asyncio.TaskGroup() as tasks:
            for client in (self._registry, self._notified, self._relay):
                if client is not None:
                    tasks.create_task(client.close())

    # --- requests --------------------------------------------------------------------------

    async def call(
        self,
        type_: int,
        request: Message,
        answer: type[M],
        *,
        repeatable: bool,
        key: ServiceKey | None = None,
        timeout_ms: int = limits.HTTP_FORWARD_MS,
    ) -> M:
        """Send a request to the primary of the key's shard, or to any node if there is no key.

        Raises the node's error, UnavailableError or DeadlineExceededError.
        """
        session = await self.session()
        deadline = _deadline(timeout_ms)
        return await session.call(type_, request, answer, deadline, repeatable=repeatable, key=key)

    async def ask(
        self,
        node: NodeId,
        type_: int,
        request: Message,
        answer: type[M],
        *,
        timeout_ms: int = limits.HTTP_FORWARD_MS,
    ) -> M:
        """Send a request to one node. Raises its error, or UnavailableError."""
        session = await self.session()
        deadline = _deadline(timeout_ms)
        await session.connected(deadline)
        return await all_nodes.ask_node(session, node, type_, request, answer, deadline)

    async def ask_all(
        self,
        type_: int,
        request: Message,
        answer: type[M],
        *,
        timeout_ms: int = limits.HTTP_FORWARD_MS,
    ) -> dict[NodeId, M | SsGovernError]:
        """Send a request to every live node; return each response or error, by node id."""
        return await all_nodes.ask_nodes(
            await self.live_nodes(),
            lambda node: self.ask(node, type_, request, answer, timeout_ms=timeout_ms),
        )

    async def audit(
        self,
        who: str,
        after: str,
        limit: int,
        before_ms: int = 0,
        *,
        bookkeeping: bool = False,
        about: AuditFilter = ANY_ENTRY,
    ) -> AuditPage:
        """Return a page of the audit entries of all nodes, optionally of one principal only."""
        session = await self.session()
        deadline = _deadline(limits.HTTP_FORWARD_MS)
        return await audit_page(
            session,
            who=who,
            after=after,
            before_ms=before_ms,
            bookkeeping=bookkeeping,
            about=about,
            limit=limit,
            deadline=deadline,
        )

    async def primaries_of(self, shards: Iterable[ShardId]) -> dict[NodeId, list[ShardId]]:
        """Group shards by primary. Shards without a primary are listed under node 0."""
        session = await self.session()
        return await all_nodes.primaries_of(session, shards, _deadline(limits.HTTP_FORWARD_MS))

    def known_primary(self, shard: ShardId) -> NodeId:
        """Return a shard's primary as it was last known, or 0. This opens no connection."""
        registry = self._registry
        return NodeId(0) if registry is None else registry._session.map.primary_of(shard)

    async def live_nodes(self) -> list[NodeId]:
        """Return the ids of the live nodes in the shard map, ascending."""
        session = await self.session()
        return await all_nodes.live_nodes(session, _deadline(limits.HTTP_FORWARD_MS))


def _deadline(timeout_ms: int) -> float:
    return asyncio.get_running_loop().time() + timeout_ms / 1000.0
