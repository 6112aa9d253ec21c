"""The native requests that a client's home answers from its copies, or passes on to other nodes.

The guards of the native port have checked the client's rights before, and the relay's own rights
never reach a client. A refusal has no effect, and sends the client to other nodes.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Awaitable, Callable, Mapping
from functools import partial

from ssgovern import limits
from ssgovern.core.registry.subscriptions import MaskedPattern, Target
from ssgovern.errors import (
    InvalidArgumentError,
    ShardMovedError,
    ShardUnavailableError,
    SsGovernError,
    UnavailableError,
)
from ssgovern.model import ORIGIN, SHARDS, NodeId, Reach, ServiceKey, ShardId, shard_of
from ssgovern.sdk.client.admin.all_nodes import ask_nodes
from ssgovern.sdk.client.subscriptions.watch import ShardPattern
from ssgovern.server.api.home.subscriptions import RelayedSubscriptions, RelayTarget
from ssgovern.server.api.native.connection import NativeConnection
from ssgovern.server.api.topics.cache import CacheFullError
from ssgovern.server.service import validation
from ssgovern.server.service.min_positions import MinPosition
from ssgovern.server.service.placement import mask_from_wire
from ssgovern.server.service.serving_status import ServingStatus
from ssgovern.transport.shares import Shares
from ssgovern.wire.codec import encode, error_to_wire, key_from_wire, key_to_wire
from ssgovern.wire.frames import Kind, MessageType
from ssgovern.wire.pb import applied_pb2, native_pb2

_KNOWN_MAX = 256
"""Each known topic of a pattern can cost a read from a holder."""
_ANSWER_S = 1.5
"""The time for another node's answer to a wait. It is shorter than the client's time for ours."""


class Home:
    """The `ClientHome` of a node in a cluster."""

    def __init__(
        self,
        copies: RelayedSubscriptions,
        serving_status: ServingStatus,
        subscribed: Callable[[], list[NativeConnection]],
    ) -> None:
        self.copies = copies
        self._serving_status = serving_status
        self._subscribed = subscribed
        self._service_of: dict[NativeConnection, str] = {}
        """The clients that have chosen this node as the primary of their service."""
        self._clients: Counter[str] = Counter()
        self._waits: Shares[str] = Shares(limits.HTTP_DRAINS_MAX)

    async def run(self) -> None:
        """Keep the copies up until cancelled."""
        await self.copies.run(self._interrupt)

    # --- subscriptions ---------------------------------------------------------------------

    def admit(
        self, connection: NativeConnection, request_id: int, request: native_pb2.SubscribeRequest
    ) -> list[ServiceKey] | None:
        """Return the topics of a relayed subscription, or None if it is handled again later."""
        target, positions = validation.subscription(request, None)
        _note_absent(connection, target)
        relayed = _relay_target(target)
        if relayed is None or len(positions) > _KNOWN_MAX:
            raise ShardUnavailableError("only a holder can serve this subscription")
        self._check_capacity(connection, relayed, request.relay_for[: limits.CLIENT_NAME_BYTES_MAX])
        now_s = asyncio.get_running_loop().time()
        known = {key: MinPosition(position, now_s) for key, position in positions.items()}
        if (followed := self.copies.ready(relayed, known)) is not None:
            connection.host.push.applied.offline_subscribers.forget(
                connection.who.session_id, target
            )
            return [topic.key for topic in followed.topics()]
        held = partial(self._hold, connection, request_id, request, relayed, known)
        _answer_later(connection, MessageType.SUBSCRIBE, request_id, held)
        return None

    def _check_capacity(
        self, connection: NativeConnection, target: RelayTarget, service: str
    ) -> None:
        if self._serving_status.reason:
            raise ShardMovedError(self._serving_status.error().message)
        if self.copies.keeps(_shard_of(target)):
            raise ShardMovedError("this node holds the shard itself: refresh the shard map")
        try:
            self.copies.make_room(target)
        except CacheFullError as error:
            raise ShardMovedError(error.message) from error
        if service and connection not in self._service_of:
            if self._clients[service] >= limits.HOME_CLIENTS_PER_SERVICE_MAX:
                raise ShardMovedError(f"this node is home to enough of {service}", crowded="yes")
            self._service_of[connection] = service
            self._clients[service] += 1

    async def _hold(
        self,
        connection: NativeConnection,
        request_id: int,
        request: native_pb2.SubscribeRequest,
        target: RelayTarget,
        known: Mapping[ServiceKey, MinPosition],
    ) -> None:
        try:
            followed = await self.copies.until_ready(target, known)
        except SsGovernError:
            if connection.is_open:
                # The client's time to reach another node begins only now.
                _note_absent(connection, validation.subscription(request, None)[0])
            raise
        for service in request.known:
            key = key_from_wire(service.service)
            topic = followed.topic(key)
            if topic is not None and topic.position < known[key].position:
                # The holder lags too. The client notices that by itself, and asks again.
                service.epoch, service.revision = ORIGIN
        # From the beginning, because the client's rights may have changed meanwhile.
        connection.on_frame((Kind.REQUEST, 0, MessageType.SUBSCRIBE, request_id, encode(request)))

    def forget(self, connection: NativeConnection) -> None:
        """Handle a closed connection."""
        if (service := self._service_of.pop(connection, None)) is not None:
            self._clients[service] -= 1
            if not self._clients[service]:
                del self._clients[service]

    def _interrupt(self, unfed: list[RelayTarget]) -> None:
        targets = dict.fromkeys(unfed)
        for connection in self._subscribed():
            subscriptions = connection.subscriptions.items()
            if ids := [
                subscription_id
                for subscription_id, target in subscriptions
                if _relay_target(target) in targets
            ]:
                body = encode(native_pb2.Interrupted(subscription_ids=ids))
                connection.host.push.notify(connection, MessageType.INTERRUPTED, body)

    # --- reads -----------------------------------------------------------------------------

    def try_get(
        self, connection: NativeConnection, request_id: int, request: native_pb2.GetRequest
    ) -> bool:
        """Answer a subscriber's read of a relayed topic. Return False if it is no such read."""
        key, subscriptions = validation.topic(request.service), connection.host.push.subscriptions
        if not (self.copies.covers(key) and subscriptions.follows(connection, key)):
            return False

        async def read() -> None:
            outcome = await self.copies.min_positions.read(key)
            if isinstance(outcome, SsGovernError):
                raise ShardUnavailableError(outcome.message)
            connection.reply(MessageType.GET, request_id, outcome)

        _answer_later(connection, MessageType.GET, request_id, read)
        return True

    def maybe_list(
        self, request: native_pb2.ListServicesRequest, reach: Reach | None
    ) -> native_pb2.ListServicesResponse | None:
        """List the topics of a relayed pattern for its subscriber; None for other listings."""
        pattern = ShardPattern(request.namespace, request.group, request.prefix)
        followed = self.copies.get(pattern)
        if followed is None or mask_from_wire(request.shards) != 1 << _shard_of(pattern):
            return None
        response = native_pb2.ListServicesResponse()
        for topic in followed.topics():
            if topic.documents and (reach is None or reach.matches(topic.key)):
                response.services.add(service=key_to_wire(topic.key), revision=topic.revision)
        return response

    # --- waits -----------------------------------------------------------------------------

    def forward_wait(
        self,
        connection: NativeConnection,
        request_id: int,
        request: applied_pb2.AwaitAppliedRequest,
        redact: Callable[[applied_pb2.AwaitAppliedResponse], None],
    ) -> None:
        """Ask other nodes one round of a client's wait, over the relay's connections."""
        if len(request.nodes) > SHARDS:
            raise InvalidArgumentError(f"a cluster has at most {SHARDS} nodes", field="nodes")
        nodes, asker = dict.fromkeys(map(NodeId, request.nodes)), connection.asker
        del request.nodes[:]
        self._waits.check(asker, "waits are being passed on by this node")

        async def forward() -> None:
            try:
                outcomes = await ask_nodes(nodes, lambda node: self._ask(node, request))
            finally:
                self._waits.release(asker)
            response = applied_pb2.AwaitAppliedResponse()
            for node, outcome in outcomes.items():
                # The client asks a node that has not answered by itself, and gets its error then.
                if not isinstance(outcome, SsGovernError):
                    redact(outcome)
                    response.nodes[node].CopyFrom(outcome)
            connection.reply(MessageType.AWAIT_APPLIED, request_id, encode(response))

        _answer_later(connection, MessageType.AWAIT_APPLIED, request_id, forward)
        self._waits.acquire(asker)

    async def _ask(
        self, node: NodeId, request: applied_pb2.AwaitAppliedRequest
    ) -> applied_pb2.AwaitAppliedResponse:
        wait_s = min(request.timeout_ms, limits.AWAIT_APPLIED_MS_MAX) / 1000.0
        deadline = asyncio.get_running_loop().time() + wait_s + _ANSWER_S
        session = (await self.copies.cache.connect()).session
        await session.connected(deadline)
        if not session.map.is_live(node):
            raise UnavailableError(f"node {node} is not live")
        kind, answer = MessageType.AWAIT_APPLIED, applied_pb2.AwaitAppliedResponse
        return await session.ask(node, kind, request, answer, deadline)


def _note_absent(connection: NativeConnection, target: Target) -> None:
    """Let waits count a client, which uses an older state until some node serves it."""
    host = connection.host
    host.push.applied.offline_subscribers.add(
        connection.who, [target], "moving", host.now_ms() / 1000.0
    )


def _answer_later(
    connection: NativeConnection, type_: int, request_id: int, work: Callable[[], Awaitable[None]]
) -> None:
    """Run work that responds to a request, and send its error. Raises if it cannot begin."""

    async def answer() -> None:
        try:
            await work()
        except SsGovernError as error:
            connection.reply_error(type_, request_id, error_to_wire(error))
        finally:
            connection.in_flight -= 1
        connection.flush()

    connection.check_in_flight()
    connection.host.offloader.begin(answer())
    connection.in_flight += 1


def _shard_of(target: RelayTarget) -> ShardId:
    if isinstance(target, ServiceKey):
        return shard_of(*target)
    return shard_of(target.namespace, target.group, target.prefix)


def _relay_target(target: Target) -> RelayTarget | None:
    """Return what the relay follows for a topic, or for a pattern in its own shard."""
    if isinstance(target, MaskedPattern):
        pattern = ShardPattern(
            target.pattern.namespace, target.pattern.group, target.pattern.prefix
        )
        return pattern if target.shards == 1 << _shard_of(pattern) else None
    return target if isinstance(target, ServiceKey) else None
