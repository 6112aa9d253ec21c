"""The way from a node to its whole cluster: a client of the registry inside the node.

It talks to this node's own native port and, as every client, to the others where the shard map
says so: it follows failovers and repeats what may be repeated, within each request's time.
Knows no HTTP and no document. Invariants: it is opened by the first who needs it and not
before; everything it does has a deadline; what several nodes are asked is answered for each of
them, one that fails included.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable
from typing import TypeVar

from google.protobuf.message import Message

from ssgovern import limits
from ssgovern.api.remote_changes import RemoteChanges
from ssgovern.client.connecting.session import ClientSession
from ssgovern.client.following.view import PositionView
from ssgovern.client.following.watch import Target
from ssgovern.client.operating import all_nodes
from ssgovern.client.operating.audit import AuditPage, audit_page
from ssgovern.client.registry import Registry
from ssgovern.errors import ShuttingDownError, SsGovernError
from ssgovern.model import NodeId, Reach, ServiceKey, ShardId, check_name
from ssgovern.runtime.tasks import TaskGroup
from ssgovern.transport.shares import Shares

M = TypeVar("M", bound=Message)


class Gateway:
    """A node's client of its own cluster. Used from the node's loop only.

    `connect` makes the client, which is not opened yet; it raises UnavailableError as long as
    the node cannot be reached, because it does not listen yet.
    """

    def __init__(self, connect: Callable[[], Registry]) -> None:
        self._connect = connect
        self._registry: Registry | None = None
        self._listener: Registry | None = None
        """A second client, for who wants to hear of changes: it keeps no lists."""
        self._opening = asyncio.Lock()
        self._closed = False
        self.drains: Shares[str] = Shares(limits.HTTP_DRAINS_MAX)
        """Who has it wait for subscribers: at the nodes all of them are one client."""

    def __repr__(self) -> str:
        return f"<Gateway {self._registry!r}>"

    # --- the client ------------------------------------------------------------------------

    async def registry(self, namespace: str = "", reach: Reach | None = None) -> Registry:
        """Return the client, of a namespace if one is named. Neither opened nor closed by callers.

        With a reach it is told of no events of other services.

        Raises UnavailableError before the node listens, ShuttingDownError after it stopped,
        InvalidArgumentError for what is no namespace.
        """
        if namespace:
            check_name("namespace", namespace)
        registry = self._registry or await self._open()
        if reach is None and namespace in ("", registry.namespace):
            return registry
        return registry._scoped(namespace or registry.namespace, reach)

    async def session(self) -> ClientSession:
        """Return the client's session, for requests worded by the caller."""
        # The command line and this are parts of the same program: no public face for it.
        return (await self.registry())._session

    async def news(self, target: Target, reach: Reach | None = None) -> RemoteChanges:
        """Follow where something changes: a service, or those of a pattern. As `registry`."""
        async with self._opening:
            self._check_open()
            if self._listener is None:
                listener = self._connect()
                listener._watches.view_of = PositionView
                await listener.open()
                self._listener = listener
            return RemoteChanges(self._listener._watches, target, reach)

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
        """End the client. Harmless if it was never opened."""
        self._closed = True
        async with self._opening, TaskGroup() as tasks:
            for client in (self._registry, self._listener):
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
        """Ask the primary of a service's shard, or without one any node.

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
        """Ask one node, once. Raises its error, or UnavailableError."""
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
        """Ask every live node; return what each said, or why it did not, by its id in order."""
        return await all_nodes.ask_nodes(
            await self.live_nodes(),
            lambda node: self.ask(node, type_, request, answer, timeout_ms=timeout_ms),
        )

    async def audit(self, who: str, after: str, limit: int) -> AuditPage:
        """Return a page of what all nodes wrote down, or of what somebody did."""
        session = await self.session()
        deadline = _deadline(limits.HTTP_FORWARD_MS)
        return await audit_page(session, who=who, after=after, limit=limit, deadline=deadline)

    async def primaries_of(self, shards: Iterable[ShardId]) -> dict[NodeId, list[ShardId]]:
        """Return which node is primary of which of these shards; 0: nobody at present."""
        session = await self.session()
        return await all_nodes.primaries_of(session, shards, _deadline(limits.HTTP_FORWARD_MS))

    async def live_nodes(self) -> list[NodeId]:
        """Return the ids of the nodes that the shard map calls live, ascending."""
        session = await self.session()
        return await all_nodes.live_nodes(session, _deadline(limits.HTTP_FORWARD_MS))


def _deadline(timeout_ms: int) -> float:
    return asyncio.get_running_loop().time() + timeout_ms / 1000.0
