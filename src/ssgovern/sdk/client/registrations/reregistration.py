"""Restores this client's registrations after a lost session or a failover.

There are two paths. If a node has opened a new session, the client registers the missing instances
again before it sends any other request, unless the node's disk is full. If a shard has a new
primary, the client sends a claim: the node lists the missing instances, and only those are
registered.

Invariants: a shard stays due (in need of a claim) until its current primary has responded; an
instance that the caller removed, or that another client has since replaced, is never registered
again; the clients of a failed node send their claims after random delays.
"""

from __future__ import annotations

import asyncio
import logging
import math
from collections.abc import Callable, Iterable, Iterator

from ssgovern import limits
from ssgovern.errors import DeadlineExceededError, ErrorCode, Retry, SsGovernError
from ssgovern.model import Instance, ServiceKey, ShardId, shard_of
from ssgovern.runtime import Runtime
from ssgovern.runtime.backoff import Backoff
from ssgovern.sdk.client.connections.links import NodeLink, decode_or_fail
from ssgovern.sdk.client.connections.shard_map import ClientMap
from ssgovern.sdk.client.registrations.owned_instances import OwnedInstances, in_batches
from ssgovern.transport.channel import Channel, ConnectionLostError
from ssgovern.wire.codec import encode, error_from_message, key_from_wire, key_to_wire
from ssgovern.wire.frames import MessageType
from ssgovern.wire.pb import native_pb2

_logger = logging.getLogger("ssgovern.client")

type OwnedKey = tuple[ServiceKey, str]

ANSWER_TIMEOUT_S = 10.0
SPREAD_S = 1.0
"""After a failover, a client waits a random time of up to this long before it sends its claim. The
time is well below a session's time to live.
"""
RETRY_FIRST_S = 0.05
RETRY_MOST_S = 1.0
RESTORE_TIMEOUT_S = 2.0
"""How long re-registration is retried on a new connection before other requests may proceed."""
CONFLICT_RETRY_S = 30.0
"""How long to keep claiming an instance that another session owns.

If that session's client is dead, the session expires within this time.
"""
MOVED = (
    ErrorCode.SHARD_MOVED,
    ErrorCode.SHARD_UNAVAILABLE,
    ErrorCode.OUTCOME_UNKNOWN,
    ErrorCode.FENCED,
)
"""Errors that mean that our shard map is out of date."""
REFUSED = (
    ErrorCode.PERMISSION_DENIED,
    ErrorCode.INVALID_ARGUMENT,
    ErrorCode.LIMIT_EXCEEDED,
    ErrorCode.UNSUPPORTED_TYPE,
)
"""Errors that fail a whole batch even if only one of its items is at fault."""


class ShardClaims:
    """Tracks the shards that are due for a claim, and claims them on their primaries."""

    def __init__(
        self,
        owned_instances: Callable[[], OwnedInstances],
        shard_map: ClientMap,
        runtime: Runtime,
        want_map: Callable[[], None],
    ) -> None:
        self._owned_instances_of = owned_instances
        self._map = shard_map
        self._runtime = runtime
        self._want_map = want_map
        self._due: dict[ShardId, object] = {}
        """Shards that need a claim.

        The value is a marker object, which is replaced each time the shard needs a claim. If the
        marker changes while a claim is in progress, the shard needs a further claim.
        """
        self._conflicts: dict[ShardId, float] = {}
        """The shards in which another session owns one of our instances, each with the time at
        which we give up claiming it.
        """
        self._restored_in = b""
        """The id of the cluster in which the registrations were last restored."""

    def __repr__(self) -> str:
        return f"<ShardClaims due={list(self._due)}>"

    @property
    def _owned_instances(self) -> OwnedInstances:
        return self._owned_instances_of()

    def on_led(self, shards: Iterable[ShardId]) -> bool:
        """Record that shards changed primary or epoch; return whether any shard needs a claim."""
        found = [shard for shard in shards if self._owned_instances.has_shard(shard)]
        if not self._map.is_single:
            self._make_due(found)
        return bool(self._due)

    def due_at(self, link: NodeLink) -> list[ShardId]:
        """Return the shards that need a claim and whose primary is the given node."""
        return [shard for shard in self._due if self._map.primary_of(shard) == link.node_id]

    def _make_due(self, shards: Iterable[ShardId]) -> None:
        self._due.update(dict.fromkeys(shards, object()))

    def holds_at(self, link: NodeLink) -> bool:
        """Return whether the node of `link` is the primary of any shard in which this client has
        instances.
        """
        shards = self._owned_instances.shards()
        if self._map.is_single:
            return bool(shards) and (link.node_id in self._map.nodes or not self._map.nodes)
        return any(self._map.primary_of(shard) == link.node_id for shard in shards)

    # --- on a connection -------------------------------------------------------------------

    async def restore(self, link: NodeLink, channel: Channel, *, resumed: bool) -> None:
        """Restore the session's instances on a node, before other requests are sent to it."""
        shards = list(self._owned_instances.shards())
        if self._map.is_single:
            if link.unsure:
                same_cluster = self._map.cluster_id == self._restored_in
                await self._restore_shards(link, channel, shards, claim_first=same_cluster)
            return
        shards = [shard for shard in shards if self._map.primary_of(shard) == link.node_id]
        if resumed:
            # The session may have expired in some shards; a claim finds the missing instances.
            self._make_due(shards)
        else:
            await self._restore_shards(link, channel, shards, claim_first=False)

    async def _restore_shards(
        self, link: NodeLink, channel: Channel, shards: list[ShardId], *, claim_first: bool
    ) -> None:
        held = self._owned_instances.ids_in(shards)
        if held:
            _logger.info(
                "%s did not know this session: registering %d instances again", link.name, len(held)
            )
            for shard in shards:
                self._due.pop(shard, None)
                self._conflicts.pop(shard, None)
            # Limit the time spent on registering again, because other requests wait meanwhile. If
            # the node's disk is full, registering may fail for a long time, although the node could
            # still serve our reads.
            until_s = asyncio.get_running_loop().time() + RESTORE_TIMEOUT_S
            if claim_first:
                # Ask the node which instances it lacks, and register only those. Registering the
                # others again could overwrite updates that were made to them since.
                for claimed in _in_claims(held):
                    try:
                        await self._claim_batch(channel, claimed, until_s)
                    except ConnectionLostError:
                        raise
                    except SsGovernError:
                        # The node cannot tell us now which instances it lacks, so register the
                        # whole batch again.
                        await self._register(channel, claimed, until_s)
            else:
                await self._register(channel, held, until_s)
        self._restored_in = self._map.cluster_id

    async def run(self, link: NodeLink, channel: Channel) -> None:
        """For as long as the connection lasts, send a claim to this node whenever a shard that it
        leads needs one.
        """
        rng = self._runtime.rng
        backoff = Backoff(rng, first_s=RETRY_FIRST_S, most_s=RETRY_MOST_S)
        while True:
            if not self.due_at(link):
                link.claims_due.clear()
                await link.claims_due.wait()
                await channel.wait_lost(rng.uniform(0.0, SPREAD_S))
                backoff.reset()
            shards = self.due_at(link)
            if shards and not await self._claim(channel, shards):
                self._want_map()
                await channel.wait_lost(backoff.next_pause_s())

    async def _claim(self, channel: Channel, shards: list[ShardId]) -> bool:
        """Claim shards together, or one by one if the node rejects the combined request.

        Return True if none of them is still due.
        """
        due = {shard: self._due.get(shard) for shard in shards}
        try:
            for claimed in _in_claims(self._owned_instances.ids_in(shards)):
                await self._claim_batch(channel, claimed)
        except ConnectionLostError:
            raise
        except DeadlineExceededError as error:
            # Keep the connection: heartbeats detect whether it is dead.
            _logger.warning("%s did not answer a claim: %s", channel.peer, error)
            return False
        except SsGovernError as error:
            if error.code not in MOVED and error.retry is not Retry.SAME_NODE:
                raise
            if len(shards) == 1 or error.retry is Retry.SAME_NODE:
                return False
            settled = [await self._claim(channel, [shard]) for shard in shards]
            return all(settled)
        for shard, cause in due.items():
            # `_due` gets a new marker object each time a shard needs a claim. If the marker has
            # changed during this claim, the primary changed or a registration failed meanwhile, and
            # the shard needs another claim.
            if self._due.get(shard) is cause:
                self._due.pop(shard, None)
                self._conflicts.pop(shard, None)
        return not any(shard in self._due for shard in shards)

    async def _claim_batch(
        self, channel: Channel, claimed: list[OwnedKey], until_s: float = math.inf
    ) -> None:
        request = native_pb2.ClaimRequest()
        items: dict[ServiceKey, native_pb2.Claimed] = {}
        for key, instance_id in claimed:
            if key not in items:
                items[key] = request.claimed.add(service=key_to_wire(key))
            items[key].instance_ids.append(instance_id)
        deadline = asyncio.get_running_loop().time() + ANSWER_TIMEOUT_S
        try:
            body = await channel.request(MessageType.CLAIM, encode(request), deadline)
        except SsGovernError as error:
            if error.code is ErrorCode.PERMISSION_DENIED:
                # Do not retry. The existing instances stay registered, and registering missing ones
                # would be denied too.
                _logger.error("cannot claim the registered instances: %s", error)
                return
            if error.code is not ErrorCode.UNSUPPORTED_TYPE:
                raise
            missing = claimed
        else:
            answer = decode_or_fail(channel, native_pb2.ClaimResponse, body)
            missing = [
                (key_from_wire(item.service), instance_id)
                for item in answer.missing
                for instance_id in item.instance_ids
            ]
        if missing:
            _logger.info(
                "%s is missing %d of this client's instances: registering them again",
                channel.peer,
                len(missing),
            )
            await self._register(channel, missing, until_s)

    async def _register(
        self, channel: Channel, held: list[OwnedKey], until_s: float = math.inf
    ) -> None:
        """Re-register instances, retrying until `until_s`; leave failures to a later claim."""
        loop = asyncio.get_running_loop()
        backoff = Backoff(self._runtime.rng, first_s=RETRY_FIRST_S, most_s=RETRY_MOST_S)
        try:
            while (held := await self._register_once(channel, held)) and loop.time() < until_s:
                await channel.wait_lost(backoff.next_pause_s())
        except DeadlineExceededError as error:
            # Writes hang on this node, for example because its disk has stalled. Keep the
            # connection, because other requests may still succeed.
            _logger.warning("%d instances were not registered again yet: %s", len(held), error)
        self._make_due(shard_of(*key) for key, _ in held)

    async def _register_once(self, channel: Channel, held: list[OwnedKey]) -> list[OwnedKey]:
        """Register instances with their current values; return those to retry on this node."""
        again: dict[OwnedKey, None] = {}
        sent: dict[OwnedKey, Instance] = {}
        # Encode lazily, batch by batch, so that many instances do not delay heartbeats.
        for batch in in_batches(self._owned_instances.registrations(held, sent)):
            # Skip instances that the caller has deregistered in the meantime.
            wanted = [
                item for item in batch if self._owned_instances.held(*_held(item)) is not None
            ]
            if wanted:
                again.update(dict.fromkeys(await self._register_batch(channel, wanted)))
            for instance_key in map(_held, wanted):
                # If the application changed the instance while our request was in flight, the
                # request may have overwritten that change. Register the instance again with its new
                # value.
                if self._owned_instances.held(*instance_key) not in (None, sent[instance_key]):
                    again[instance_key] = None
        return list(again)

    async def _register_batch(
        self, channel: Channel, batch: list[native_pb2.Registration]
    ) -> list[OwnedKey]:
        for item in batch if self._restored_in == self._map.cluster_id else ():
            # Register only if the id is free or may be shared, because a process that replaces this
            # one may already have registered the same id. Persistent instances outlive their
            # session, so they get no condition.
            if not item.instance.persistent:
                item.condition.none = item.condition.or_joins = True
        request = native_pb2.RegisterRequest(registrations=batch)
        deadline = asyncio.get_running_loop().time() + ANSWER_TIMEOUT_S
        try:
            body = await channel.request(MessageType.REGISTER, encode(request), deadline)
        except SsGovernError as error:
            if self._is_moved(error):
                self._postpone(batch)
                return []
            held = [_held(item) for item in batch]
            if error.code in REFUSED:
                return await self._register_apart(channel, held, error)
            if error.retry is not Retry.SAME_NODE:
                raise
            return held
        response = decode_or_fail(channel, native_pb2.RegisterResponse, body)
        refused: list[OwnedKey] = []
        for item, result in zip(batch, response.results, strict=False):
            if not result.HasField("error"):
                continue
            failure = error_from_message(result.error)
            if failure.code is ErrorCode.REVISION_CONFLICT:
                self._on_conflict(shard_of(*_held(item)[0]))
            elif failure.retry is Retry.NEVER:
                _logger.error("cannot register %s again: %s", item.instance.id, failure)
            elif self._is_moved(failure):
                self._postpone([item])
            else:
                refused.append(_held(item))
        return refused

    async def _register_apart(
        self, channel: Channel, held: list[OwnedKey], refusal: SsGovernError
    ) -> list[OwnedKey]:
        """Bisect a rejected batch to register its valid part; return the instances to retry."""
        if len(held) == 1:
            _logger.error("cannot register %s again: %s", held[0][1], refusal)
            return []
        half = len(held) // 2
        again = await self._register_once(channel, held[:half])
        return again + await self._register_once(channel, held[half:])

    def _on_conflict(self, shard: ShardId) -> None:
        """Schedule another claim for a shard in which an instance's id was already taken.

        The id may be taken by this session itself, by a dead process whose session will expire, or
        by the process that replaced this one. Claims are repeated for up to `CONFLICT_RETRY_S`.
        """
        now_s = asyncio.get_running_loop().time()
        if now_s < self._conflicts.setdefault(shard, now_s + CONFLICT_RETRY_S):
            self._make_due([shard])

    def _is_moved(self, error: SsGovernError) -> bool:
        return error.code in MOVED and not self._map.is_single

    def _postpone(self, batch: list[native_pb2.Registration]) -> None:
        self._make_due(shard_of(*key_from_wire(item.service)) for item in batch)
        self._want_map()


def _held(item: native_pb2.Registration) -> OwnedKey:
    return key_from_wire(item.service), item.instance.id


def _in_claims(held: list[OwnedKey]) -> Iterator[list[OwnedKey]]:
    """Split claimed instances into requests within the count and size limits."""
    batch: list[OwnedKey] = []
    chars = 0
    for key, instance_id in held:
        item_chars = sum(map(len, key)) + len(instance_id)
        if batch and (
            len(batch) >= limits.REGISTER_BATCH_MAX or chars + item_chars > limits.NAMED_CHARS_MAX
        ):
            yield batch
            batch, chars = [], 0
        batch.append((key, instance_id))
        chars += item_chars
    if batch:
        yield batch
