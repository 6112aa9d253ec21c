"""Gives a capability's SDK code access to the client's session, watches and deadlines.

Builds requests and topic keys for any capability. Created by `Registry.capability`.
Capabilities use no private attribute of a client: what they need is added here.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Iterable
from typing import Any, TypeVar, cast

from google.protobuf.message import Message

from ssgovern.errors import UnavailableError
from ssgovern.model import DEFAULT_GROUP, Instance, LogPosition, NodeId, ServiceKey, check_name
from ssgovern.model.topics import topic_of
from ssgovern.runtime import Runtime
from ssgovern.runtime.real import RealRuntime
from ssgovern.sdk.client import arguments
from ssgovern.sdk.client.admin.all_nodes import ask_node, known_live_nodes
from ssgovern.sdk.client.admin.delivery import OnDelivery, subscribers_of, wait_for_delivery
from ssgovern.sdk.client.admin.listing import Listed, list_all
from ssgovern.sdk.client.admin.sessions_and_events import ActivityCalls
from ssgovern.sdk.client.admin.subscribers import Delivery, ServiceSubscribers
from ssgovern.sdk.client.base import RegistryBase
from ssgovern.sdk.client.connections.client_metadata import (
    DEFAULT_CLIENT_NAME,
    PROCESS_SERVICE,
    service_of_run,
)
from ssgovern.sdk.client.connections.credentials import Credential
from ssgovern.sdk.client.connections.retries import RetrySchedule
from ssgovern.sdk.client.subscriptions.documents import ReceivedDocument
from ssgovern.sdk.client.subscriptions.watches import Watches
from ssgovern.sdk.client.values import Change
from ssgovern.transport.tls import TlsDialler
from ssgovern.wire.capability import request_to
from ssgovern.wire.frames import MessageType

M = TypeVar("M", bound=Message)
L = TypeVar("L")


class CapabilityClient:
    """A client of one capability, in the namespace of its registry."""

    def __init__(self, name: str, client: RegistryBase) -> None:
        self.name = name
        self._client = client

    def __repr__(self) -> str:
        return f"<CapabilityClient {self.name} {self._client!r}>"

    @property
    def namespace(self) -> str:
        """The namespace of all requests."""
        return self._client.namespace

    @property
    def client_name(self) -> str:
        """The name that the program reports to nodes."""
        return self._client._client_name

    @property
    def program_name(self) -> str:
        """The client's name if the program has chosen one, or else its service if that is known."""
        if self.client_name != DEFAULT_CLIENT_NAME:
            return self.client_name
        return PROCESS_SERVICE[0] or service_of_run() or DEFAULT_CLIENT_NAME

    @property
    def zone(self) -> str:
        """The zone in which the program runs."""
        return self._client._zone

    @property
    def watches(self) -> Watches:
        """The client's subscriptions, keyed by the names that the method `topic` returns."""
        self._client._session.check_started()
        return self._client._watches

    @property
    def runtime(self) -> Runtime:
        """The client's source of time and randomness."""
        return self._client._runtime

    @property
    def is_simulated(self) -> bool:
        """Whether the client runs in the simulator, where many programs share one process."""
        return not isinstance(self.runtime, RealRuntime)

    @property
    def registered(self) -> Collection[Instance]:
        """The instances that the client has registered. Use them on its event loop."""
        return self._client._session.held_instances

    def key(self, name: str, group: str = DEFAULT_GROUP) -> ServiceKey:
        """Return the full key of a name. Raises InvalidArgumentError for an invalid name."""
        check_name("name", arguments.text("name", name))
        check_name("group", arguments.text("group", group))
        return ServiceKey(self.namespace, group, name)

    def topic(self, key: ServiceKey) -> ServiceKey:
        """Return the topic of `key`: the name used to route its requests and to subscribe to it."""
        return topic_of(self.name, key)

    def seconds(self, timeout: float | None) -> float:
        """Return a timeout in seconds; None selects the client's default."""
        return self._client._seconds(timeout)

    def tries(self, deadline: float) -> RetrySchedule:
        """Return the retry schedule for an operation that spans several requests."""
        return self._client._session.tries(deadline)

    # --- the connection --------------------------------------------------------------------

    @property
    def loop(self) -> asyncio.AbstractEventLoop | None:
        """The client's event loop; None until the client is opened."""
        upkeep = self._client._upkeep
        return None if upkeep is None else upkeep.get_loop()

    @property
    def is_closed(self) -> bool:
        """Whether the client has begun to close."""
        return self._client._closed is not None

    def check_open(self) -> None:
        """Raise ClosedError unless the client was opened on the caller's event loop."""
        self._client._session.check_started()

    def call_on_open(self, start: Callable[[], None]) -> None:
        """Call a function on the client's event loop when it opens, unless it already has."""
        self._client._on_open.append(start)

    def finish_on_close(self, finish: Callable[[], Awaitable[None]], seconds_max: float) -> None:
        """Let `close` wait for some work while the client is open. A repeat sets the time."""
        self._client._finishing[finish] = seconds_max

    def on_finished(self, finish: Callable[[], Awaitable[None]]) -> None:
        """Undo `finish_on_close`."""
        self._client._finishing.pop(finish, None)

    def cancel_on_close(self, task: asyncio.Task[Any]) -> None:
        """Let the client cancel a task, and wait for it, when it closes."""
        tasks = self._client._capability_tasks
        tasks[task] = None
        task.add_done_callback(tasks.pop)

    def introduce(self, *, service: str = "", roles: str = "") -> None:
        """Send the nodes this program's service, or its part in enforcing rules."""
        key = ServiceKey(self._client.namespace, DEFAULT_GROUP, service)
        self._client._session.introduce(service=key, roles=roles)

    async def local_host(self, *, timeout: float | None = None) -> str:
        """Wait for a connection to a node; return its local address. Raises UnavailableError."""
        return (await self._client._session.connected(self._client._deadline(timeout))).local_host

    def is_own_address(self, address: str) -> bool:
        """Whether this process connects from an IP address, or has registered a `host:port`."""
        return self._client._session.is_own_address(address)

    @property
    def tls(self) -> TlsDialler | None:
        """The client's TLS settings, for connections to other servers of the cluster."""
        return self._client._session.tls

    @property
    def credential(self) -> Credential:
        """The client's credential, for requests to other servers of the cluster."""
        return self._client._session.credential

    # --- requests --------------------------------------------------------------------------

    async def ask(
        self,
        operation: str,
        request: Message,
        answer: type[M],
        *,
        key: ServiceKey | None = None,
        repeatable: bool = False,
        timeout: float | None = None,
    ) -> M:
        """Send a request to the primary of the key's shard, or to any node if there is no key.

        If `repeatable` is true, the request may be retried when its outcome is unknown. Raises the
        node's error, UnavailableError or DeadlineExceededError.
        """
        return await self._client._session.call(
            MessageType.CAPABILITY,
            request_to(self.name, operation, request),
            answer,
            self._client._deadline(timeout),
            repeatable=repeatable,
            key=None if key is None else self.topic(key),
        )

    def live_nodes(self) -> list[NodeId]:
        """Return the live nodes of the shard map; none before the first connection."""
        return known_live_nodes(self._client._session)

    async def ask_node(
        self, node: NodeId, operation: str, request: Message, answer: type[M], *, timeout: float
    ) -> M:
        """Send a request that may be repeated to one node. Raises as `ask` does."""
        session, deadline = self._client._session, self._client._deadline(timeout)
        wrapped = request_to(self.name, operation, request)
        return await ask_node(session, node, MessageType.CAPABILITY, wrapped, answer, deadline)

    def note_written(self, key: ServiceKey, epoch: int, revision: int) -> None:
        """Record an acknowledged write, so that new subscriptions wait until they include it."""
        self._client._session.on_acknowledged(self.topic(key), epoch, revision)

    async def ask_for_all(
        self,
        operation: str,
        request: Callable[[str, bytes], Message],
        answer: type[M],
        lines: Callable[[M], Iterable[L]],
        key: Callable[[L], ServiceKey],
        *,
        timeout: float | None = None,
    ) -> list[L]:
        """Read all pages from the primaries of all shards; return the rows in key order.

        `request` builds a request from a page token and a shard mask. The response type must have a
        `next_page_token`.
        """
        listed = Listed(
            MessageType.CAPABILITY,
            answer,
            lambda token, shards: request_to(self.name, operation, request(token, shards)),
            lines,
            key,
        )
        return await list_all(self._client._session, listed, self._client._seconds(timeout))

    async def follow(
        self, key: ServiceKey, *, timeout: float | None = None
    ) -> AsyncIterator[tuple[ReceivedDocument, ...]]:
        """Yield the documents of a topic: first the current ones, then after each change.

        Raises UnavailableError if no node sends them in time.
        """
        reader = _Reader()
        watch = self.watches.open(self.topic(key), reader)
        try:
            try:
                async with asyncio.timeout(self.seconds(timeout)):
                    await watch.settled.wait()
            except TimeoutError:
                raise UnavailableError(f"no node sent {key.service} in time") from None
            while watch.error is None:
                reader.changed.clear()
                yield watch.views[self.topic(key)].documents
                await reader.changed.wait()
            raise watch.error
        finally:
            self.watches.release(watch, reader)

    # --- subscribers -----------------------------------------------------------------------

    async def followers(
        self, key: ServiceKey, *, timeout: float | None = None
    ) -> ServiceSubscribers:
        """List the subscribers of a topic on all nodes, with the position each has applied."""
        return await subscribers_of(
            self._client._session, self.topic(key), self._client._deadline(timeout)
        )

    async def callers(self, service: ServiceKey) -> ServiceSubscribers:
        """List the subscribers of a service, including those on the ports of other registries."""
        session, deadline = self._client._session, self._client._deadline(None)
        return await subscribers_of(session, service, deadline, of_ports=True)

    async def wait_applied(
        self,
        key: ServiceKey,
        position: LogPosition,
        *,
        timeout: float | None = None,
        on_progress: OnDelivery | None = None,
    ) -> Delivery:
        """Wait until every live subscriber has applied a position, or until the timeout."""
        deadline = self._client._deadline(timeout)
        return await wait_for_delivery(
            self._client._session, self.topic(key), position, deadline, on_progress
        )


def in_namespace[R: ActivityCalls](registry: R, namespace: str) -> R:
    """Return a client for another namespace that shares this one's session. Do not close it."""
    return registry._scoped(namespace, None)


def kept_with[T](registry: object, name: str, make: Callable[[], T]) -> T:
    """Return a capability's object for a client, asynchronous or blocking; make it on first use.

    The object is stored on the client, so that the two are garbage-collected together. Threads may
    call `make` at the same time, but all receive the same object.
    """
    kept, key = vars(registry), f"_kept_{name}"
    return cast("T", kept[key] if key in kept else kept.setdefault(key, make()))


class _Reader:
    """Sets an event when the watch changes or ends."""

    def __init__(self) -> None:
        self.changed = asyncio.Event()

    def on_change(self, _change: Change[ReceivedDocument]) -> None:
        """Wake the waiting task."""
        self.changed.set()

    def on_ended(self) -> None:
        """Wake the waiting task."""
        self.changed.set()
