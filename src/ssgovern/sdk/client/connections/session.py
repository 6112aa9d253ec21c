"""The client's session with the cluster: routing, retries and deadlines.

`Nodes` owns the connections and the map. Invariants: a request goes to the primary of its shard
unless the caller accepts stale data; no request outlives its deadline; a request is never retried
if it could take effect twice.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Collection, Sequence
from typing import TypeVar

from google.protobuf.message import Message

from ssgovern import limits
from ssgovern.errors import (
    ClosedError,
    DeadlineExceededError,
    ErrorCode,
    Retry,
    ShardMovedError,
    ShardUnavailableError,
    SsGovernError,
    UnauthenticatedError,
    UnavailableError,
    in_doubt,
)
from ssgovern.model import (
    Instance,
    LogPosition,
    NodeId,
    ServiceKey,
    ShardId,
    session_id_of,
    shard_of,
)
from ssgovern.runtime import Runtime
from ssgovern.sdk.client.connections.addresses import Address
from ssgovern.sdk.client.connections.credentials import Credential, TokenSource
from ssgovern.sdk.client.connections.links import NodeLink, decode_or_fail
from ssgovern.sdk.client.connections.nodes import Nodes
from ssgovern.sdk.client.connections.retries import RetrySchedule
from ssgovern.sdk.client.connections.shard_map import NOBODY
from ssgovern.sdk.client.registrations.owned_instances import OwnedInstances
from ssgovern.sdk.client.subscriptions.watches import Watches
from ssgovern.sdk.client.values import ConnectionState
from ssgovern.transport.channel import Channel, ConnectionLostError
from ssgovern.transport.tls import TlsDialler
from ssgovern.wire.codec import encode
from ssgovern.wire.frames import PROTOCOL_VERSION_MAX, PROTOCOL_VERSION_MIN
from ssgovern.wire.pb import native_pb2

_logger = logging.getLogger("ssgovern.client")

M = TypeVar("M", bound=Message)

STALE_READ_S = 1.0
"""Timeout per node for a stale read, before another copy is tried."""
_REFRESH_MAP = (
    ErrorCode.SHARD_MOVED,
    ErrorCode.SHARD_UNAVAILABLE,
    ErrorCode.OUTCOME_UNKNOWN,
    ErrorCode.NOT_CONTROLLER,
)
_IN_DOUBT = (ErrorCode.UNAVAILABLE, ErrorCode.OUTCOME_UNKNOWN)
_REFRESH_MAP_IN_CLUSTER = (ErrorCode.SHUTTING_DOWN, ErrorCode.FENCED, ErrorCode.UNAVAILABLE)


class ClientSession:
    """One session with the cluster. One task runs `run`; `call` may be used concurrently."""

    def __init__(
        self,
        addresses: Sequence[Address],
        *,
        runtime: Runtime,
        client_name: str,
        owned_instances: OwnedInstances,
        watches: Watches,
        on_state: Callable[[ConnectionState], None],
        on_moved: Callable[[str, str], None],
        tls: TlsDialler | None = None,
        token: TokenSource | None = "",
    ) -> None:
        assert addresses, "checked where addresses are parsed"
        self._addresses = tuple(addresses)
        self.runtime = runtime
        self.before_call: Callable[[Message], None] | None = None
        """Set in a node's own client. It may edit a request, or raise."""
        self._addresses_held = owned_instances.addresses
        self._owned_instances = owned_instances
        secret = runtime.random_bytes(16)
        self._session_id = session_id_of(secret)
        hello = self.hello = native_pb2.HelloRequest(
            version_min=PROTOCOL_VERSION_MIN,
            version_max=PROTOCOL_VERSION_MAX,
            role=native_pb2.ROLE_CLIENT,
            client_name=client_name,
            session_id=self._session_id,
            session_secret=secret,
        )
        self.tls = tls
        # Validates the token, so that a bad one fails early.
        self.credential = Credential(token, self._session_id)
        self._nodes = Nodes(
            addresses,
            hello,
            runtime=runtime,
            # A callable, because the simulator replaces `_owned_instances` after construction.
            owned_instances=lambda: self._owned_instances,
            watches=watches,
            on_state=on_state,
            on_moved=on_moved,
            tls=tls,
            credential=self.credential,
        )
        self.map = self._nodes.map
        self._links = self._nodes.links
        self._in_flight = asyncio.Semaphore(limits.CLIENT_IN_FLIGHT_MAX)
        self._loop: asyncio.AbstractEventLoop | None = None
        self._closed: SsGovernError | None = None

    def __repr__(self) -> str:
        state = f"connected to {self.state.address}" if self.state.connected else "disconnected"
        return f"<Session {self._session_id.hex()} {state} held={len(self._owned_instances)}>"

    @property
    def id(self) -> bytes:
        """The session id. Not a secret."""
        return self._session_id

    @property
    def principal(self) -> str:
        """This client's authenticated identity; empty if access control is off."""
        return self._nodes.principal

    @property
    def refusal(self) -> str:
        """Why a node rejects the token; empty if none does, or if another node is connected."""
        return self._nodes.refusal if self._nodes.home is None else ""

    @property
    def held_instances(self) -> Collection[Instance]:
        """The instances that this session has registered."""
        return self._owned_instances.instances

    def introduce(self, *, service: ServiceKey | None = None, roles: str = "") -> None:
        """Send the nodes this program's service, or its part in enforcing rules."""
        name, ranking = "" if service is None else service.service, self._nodes.ranking
        if name and not self._owned_instances.shards():
            ranking.service = service
        self._links.introduce(name, roles)

    def passing_on(self, nodes: Collection[NodeId]) -> tuple[NodeId, list[NodeId]]:
        """Return a node that passes waits on, and those of `nodes` that need it; or 0 and none."""
        home, ready = self._nodes.home, [link.node_id for link in self._links.ready()]
        if home is None or not (home.relays and self._nodes.ranking.uses_home):
            return NOBODY, []
        return home.node_id, [node for node in nodes if node not in ready]

    # --- requests --------------------------------------------------------------------------

    async def call(
        self,
        type_: int,
        request: Message,
        answer: type[M],
        deadline: float,
        *,
        repeatable: bool,
        key: ServiceKey | None = None,
    ) -> M:
        """Send a request and return the response, retrying across reconnects and failovers.

        It goes to the primary of the key's shard, or to any node if there is no key. A request that
        is not `repeatable` is retried only if it certainly had no effect. Raises the node's error,
        UnavailableError if no node was reached in time, or DeadlineExceededError if a node was
        reached but did not respond. An error that ends the retries is one of these two, too, if an
        earlier attempt may have taken effect.
        """
        if self.before_call is not None:
            self.before_call(request)
        body = encode(request)
        tries = self.tries(deadline)
        may_have_run = False
        if self._in_flight.locked():
            await self._wait_for_slot(deadline)
        else:
            await self._in_flight.acquire()
        try:
            while True:
                link = self._route(key) or await self._reach(key, deadline)
                channel = link.ready
                assert channel is not None, "the link was ready, with no await since"
                try:
                    reply = await channel.request(type_, body, deadline)
                    return decode_or_fail(channel, answer, reply)
                except ConnectionLostError as error:
                    if error.sent and not repeatable:
                        raise UnavailableError(
                            f"{error.message}; whether the request took effect is not known",
                            sent="yes",
                        ) from None
                    last: SsGovernError = error
                    may_have_run |= error.sent
                    self._nodes.want_map()
                except DeadlineExceededError:
                    # The deadline has passed, here or on the node, so do not retry.
                    raise
                except SsGovernError as error:
                    if error.retry is Retry.NEVER or (error.code in _IN_DOUBT and not repeatable):
                        raise
                    self._refresh(link, channel, error)
                    last = error
                    may_have_run |= error.code in _IN_DOUBT
                    if (
                        key is None
                        and isinstance(error, ShardMovedError)
                        and not self.map.is_single
                    ):
                        # The request was meant for a single node, which has since become a cluster.
                        # Do not retry it here: the caller must now send a request to each primary.
                        raise
                if not await tries.pause(last):
                    raise in_doubt(last) if may_have_run else last
        finally:
            self._in_flight.release()

    async def read_stale(
        self, type_: int, request: Message, answer: type[M], deadline: float, key: ServiceKey
    ) -> M:
        """Read from any copy of the key's shard; try another if the copy does not respond soon."""
        loop = asyncio.get_running_loop()
        tries = self.tries(deadline)
        skip = NOBODY
        while not self.map.is_single:
            node = self._holder_of(key, skip)
            limit = min(deadline, loop.time() + STALE_READ_S)
            try:
                return await self.ask(node, type_, request, answer, limit)
            except SsGovernError as error:
                if error.retry is Retry.NEVER:
                    raise
                last = error
            skip = node
            if not await tries.pause(last):
                raise last
        return await self.call(type_, request, answer, deadline, repeatable=True, key=key)

    async def ask(
        self, node: NodeId, type_: int, request: Message, answer: type[M], deadline: float
    ) -> M:
        """Send a request to one particular node, without retrying.

        If the node answers with an error, raise that error. Raise ConnectionLostError if the
        connection breaks, or if the shard map changes while the client is connecting. Raise
        UnavailableError if there is no connection by the deadline.
        """
        body = encode(request)
        if self._in_flight.locked():
            await self._wait_for_slot(deadline)
        else:
            await self._in_flight.acquire()
        try:
            link = self._links.by_node.get(node)
            if link is None or link.channel is None:
                link = await self._reach_node(node, deadline)
            link.used = True
            channel = link.ready
            assert channel is not None, "the link was ready, with no await since"
            try:
                return decode_or_fail(channel, answer, await channel.request(type_, body, deadline))
            except SsGovernError as error:
                self._refresh(link, channel, error)
                raise
        finally:
            self._in_flight.release()

    def primary_of(self, key: ServiceKey) -> NodeId:
        """Return the primary of a service's shard, or 0 if it currently has none."""
        return self.primary_of_shard(shard_of(*key))

    def primary_of_shard(self, shard: ShardId) -> NodeId:
        """Return the primary of a shard, or 0 if it currently has none."""
        home = self._nodes.home
        if self.map.is_single and home is not None:
            return home.node_id
        return self.map.primary_of(shard)

    def is_own_address(self, address: str) -> bool:
        """Whether this process connects from an IP address, or has registered a `host:port`."""
        home = self._nodes.home
        return address in self._addresses_held or (home is not None and address == home.local_host)

    def tries(self, deadline: float) -> RetrySchedule:
        """Return the retry schedule for a new call."""
        return RetrySchedule(lambda: self._nodes.map_changed, self.runtime.rng, deadline)

    async def connected(self, deadline: float) -> Channel:
        """Return a connection to any node, waiting for one until the deadline."""
        link = self._route(None) or await self._reach(None, deadline)
        channel = link.ready
        assert channel is not None, "the link was ready, with no await since"
        return channel

    def start(self) -> None:
        """Bind the session to the running loop; from now on requests wait for connections."""
        self._loop = asyncio.get_running_loop()

    def check_started(self) -> None:
        """Raise ClosedError unless the session was started on the caller's event loop."""
        if self._loop is None:
            raise ClosedError("the client is not open; use it with `async with`")
        if self._loop is not asyncio.get_running_loop():
            raise ClosedError(
                "the client belongs to another event loop, as its connections do: connect again "
                "in this one, or use ssgovern.blocking, which has a loop of its own"
            )

    def refresh_after(self, node: NodeId, outcomes: Sequence[object]) -> None:
        """Refresh the map or redial if any item of a batch response requires it."""
        for outcome in outcomes:
            if isinstance(outcome, SsGovernError) and outcome.retry is Retry.AFTER_REFRESH:
                link = self._links.of(node)
                if link.ready is not None:
                    self._refresh(link, link.ready, outcome)
                return

    def _refresh(self, link: NodeLink, channel: Channel, error: SsGovernError) -> None:
        """Refresh the map or drop the connection, as the error requires before a retry."""
        if error.retry is not Retry.AFTER_REFRESH or isinstance(error, DeadlineExceededError):
            return
        many = not self.map.is_single
        if error.code in _REFRESH_MAP or (many and error.code in _REFRESH_MAP_IN_CLUSTER):
            reported = error.fields.get("map_version", "")
            if reported.isdecimal():
                link.map_version = max(link.map_version, int(reported))
            self._nodes.want_map()
        elif link.open is channel:
            channel.fail(error)

    async def _wait_for_slot(self, deadline: float) -> None:
        try:
            async with asyncio.timeout_at(deadline):
                await self._in_flight.acquire()
        except TimeoutError:
            raise DeadlineExceededError(
                "too many requests in flight: the time ran out", sent="no"
            ) from None

    # --- routes ----------------------------------------------------------------------------

    def _target_of(self, key: ServiceKey | None) -> NodeId | None:
        """Return the node that must serve a request.

        The result is 0 if the key's shard has no primary. It is None if the request goes to the
        home node, which is the node that this client uses for requests without a key.

        With a single node, requests always use the home connection and not the map: the node's
        advertised address may be unreachable from here, and it may restart with another id.
        """
        if key is None or self.map.is_single:
            return None
        return self.map.primary_of(shard_of(*key))

    def _route(self, key: ServiceKey | None) -> NodeLink | None:
        """Return the link for a request if it is ready."""
        target = self._target_of(key)
        link = self._nodes.home if target is None else self._links.by_node.get(target)
        if link is None or link.channel is None:
            return None
        link.used = True
        return link

    def _holder_of(self, key: ServiceKey, skip: NodeId) -> NodeId:
        """Return a node that has a copy of the shard, preferring connected nodes."""
        shard = shard_of(*key)
        row = self.map.rows.get(shard)
        holders = [node for node in (() if row is None else row.holders) if node != skip]
        links = self._links.by_node
        ready = [node for node in holders if node in links and links[node].channel is not None]
        if ready:
            return self._nodes.ranking.best(ready)
        best = self._nodes.ranking.holder(shard, asyncio.get_running_loop().time())
        return best if best != skip or not holders else self._nodes.ranking.best(holders)

    async def _reach(self, key: ServiceKey | None, deadline: float) -> NodeLink:
        """Wait until the connection that a request needs is ready, and return its link."""
        while True:
            self._check_open()
            link = self._route(key)
            if link is not None:
                return link
            target = self._target_of(key)
            if target == NOBODY:
                self._nodes.want_map()
            node = target or NOBODY
            if not await self._wait_for(node, deadline):
                raise self._unavailable(key, node)

    async def _reach_node(self, node: NodeId, deadline: float) -> NodeLink:
        if not node:
            self._nodes.want_map()
            raise ShardUnavailableError("the shard is currently unavailable")
        map_changed = self._nodes.map_changed
        while True:
            self._check_open()
            link = self._links.of(node)
            if link.channel is not None:
                return link
            if map_changed is not self._nodes.map_changed:
                raise ConnectionLostError(f"node {node}: {link.reason}", sent=False)
            if not await self._wait_for(node, deadline):
                raise self._unavailable(None, node)

    def _check_open(self) -> None:
        self.check_started()
        if self._closed is not None:
            # Create a new exception: re-raising one object would accumulate tracebacks.
            raise ClosedError(self._closed.message)
        if self._nodes.home is None:
            if self._nodes.is_refused:
                raise UnauthenticatedError(self._nodes.refusal)
            if self._nodes.is_wrong_protocol:
                raise self._unavailable(None, NOBODY)

    async def _wait_for(self, node: NodeId, deadline: float) -> bool:
        """Start connecting to a node, and wait for any change of connections or the map.

        Returns False if the time runs out first.
        """
        link = self._links.of(node) if node else None
        if link is not None:
            link.waiting += 1
            link.urgent.set()
            self._links.ensure(link)
        self._nodes.changed.clear()
        try:
            async with asyncio.timeout_at(deadline):
                await self._nodes.changed.wait()
        except TimeoutError:
            return False
        finally:
            if link is not None:
                link.waiting -= 1
        return True

    def _unavailable(self, key: ServiceKey | None, node: NodeId) -> UnavailableError:
        reason = self._unavailable_reason(key, node)
        if node and not self.map.is_single:
            return UnavailableError(reason, unreached_node=node)
        return UnavailableError(reason)

    def _unavailable_reason(self, key: ServiceKey | None, node: NodeId) -> str:
        if node and not self.map.is_single:
            link = self._links.of(node)
            at = ", ".join(map(str, self._nodes.addresses_of(link)))
            what = "" if key is None else f", which has shard {shard_of(*key)}"
            return f"node {node} at {at}{what}: {link.reason}"
        if key is not None and self._target_of(key) is not None:
            return f"no node is primary of shard {shard_of(*key)} at present"
        addresses = ", ".join(map(str, self._addresses))
        reasons = dict.fromkeys([self.state.reason or "no answer yet", self._nodes.refusal])
        return f"no node at {addresses}: {'; '.join(filter(None, reasons))}"

    # --- lifecycle -------------------------------------------------------------------------

    @property
    def is_connected(self) -> bool:
        """Whether a node is connected, which implies that the map is known."""
        return self._nodes.home is not None

    @property
    def state(self) -> ConnectionState:
        """The current connection state."""
        return self._nodes.state

    def on_acknowledged(self, key: ServiceKey, epoch: int, revision: int) -> None:
        """Record a committed write, so that new subscriptions wait for a list that includes it."""
        self._nodes.on_acknowledged(key, LogPosition(epoch, revision))

    async def run(self) -> None:
        """Maintain connections until `close`."""
        await self._nodes.run()

    async def send_goodbye(self) -> None:
        """End the session on all nodes, which removes its ephemeral instances. Never raises."""
        await self._nodes.send_goodbye()

    def close(self, error: SsGovernError) -> None:
        """Fail pending and future requests; `run` then returns, or may be cancelled."""
        if self._closed is None:
            self._closed = error
        self._nodes.close(error)
