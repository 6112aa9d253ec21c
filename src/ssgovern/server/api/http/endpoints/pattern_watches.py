"""Follows all topics of a pattern, by long poll or as an event stream.

A reader's only state is its position token (see `positions`). For each shard, the reader receives
the changes since that position, or all matching topics if the shard's history is too short. A node
that holds all shards reads locally; any other node queries the primaries when its cluster client
reports a change.

Invariants: if a reader applies all events up to an id and then resumes from that id, it receives
every change that it is allowed to read; changes in quick succession are batched.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator, Iterable, Iterator
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from typing import Protocol

from pydantic import BaseModel

from ssgovern import limits
from ssgovern.core.registry.subscriptions import within
from ssgovern.errors import Retry, ShardUnavailableError, ShuttingDownError, SsGovernError
from ssgovern.model import (
    LogPosition,
    NodeId,
    Pattern,
    Reach,
    ServiceKey,
    ShardId,
    check_name,
    check_prefix,
    shard_of,
)
from ssgovern.model.topics import topic_of
from ssgovern.sdk.client.admin.all_nodes import ask_nodes
from ssgovern.server.api.http import bodies, parameters
from ssgovern.server.api.http.answers import Answer, Stream
from ssgovern.server.api.http.context import ApiContext
from ssgovern.server.api.http.endpoints.listing import held_shards
from ssgovern.server.api.http.endpoints.positions import Known, known_at, position_of
from ssgovern.server.api.http.endpoints.reads import instance_body
from ssgovern.server.api.http.endpoints.service_watches import (
    BEAT_S,
    CHECK_INTERVAL_S,
    Waker,
    check_reach,
    seconds_of,
    service_events,
)
from ssgovern.server.api.http.request import EVENTS_MEDIA_TYPE, ApiRequest
from ssgovern.server.api.http.sse import event_bytes, failure
from ssgovern.server.api.remote_changes import RemoteChanges
from ssgovern.server.service.changes import ChangeBatch, TopicDelta, read_changes
from ssgovern.server.service.placement import ALL_SHARDS
from ssgovern.wire.codec import key_from_wire, pattern_to_wire, reach_to_wire
from ssgovern.wire.frames import MessageType
from ssgovern.wire.pb import model_pb2, native_pb2, raw_pb2

_PAUSE_S = limits.HTTP_CHANGES_PAUSE_MS / 1000.0
_REFRESH_S = limits.HTTP_STREAM_BEAT_MS / 1000.0
_NODES_AT_ONCE = 4
"""How many nodes are asked for their changes at the same time.

The number is small because the changes from one node may already fill the whole response.
"""


class _Source(Protocol):
    """A source of changes: this node, or the primaries."""

    @property
    def is_good(self) -> bool:
        """Whether this source is still usable."""

    @property
    def is_behind(self) -> bool:
        """Whether reading some shards failed. Those shards are retried later."""

    @property
    def has_more(self) -> bool:
        """Whether more changes remain than the last `read` returned."""

    async def read(self, known: Known) -> ChangeBatch:
        """Return the changes since `known`. Raises if all shards stay unreadable for too long."""

    def following(self) -> AbstractAsyncContextManager[None]:
        """Enable change notifications for the duration of the block.

        Changes made before the block cause no notification, so call `read` after entering it.
        """

    async def woken(self, seconds: float) -> None:
        """Wait for a change notification, at most `seconds`."""


class _LocalChanges:
    """Reads changes locally, on a node that holds all shards."""

    is_behind = False
    has_more = False

    def __init__(
        self, context: ApiContext, pattern: Pattern, reach: Reach | None, waker: Waker
    ) -> None:
        self._backend = context.backend
        self._pattern = pattern
        self._reach = reach
        self._waker = waker

    @property
    def is_good(self) -> bool:
        return held_shards(self._backend.registry.placement) == ALL_SHARDS

    async def read(self, known: Known) -> ChangeBatch:
        found = read_changes(self._backend.registry, self._pattern, known, self._reach)
        self.has_more = len(found.covered) < len(known)
        return found

    @asynccontextmanager
    async def following(self) -> AsyncIterator[None]:
        push = self._backend.push
        target = within(self._pattern, self._reach)
        push.subscribe(self._waker, target, {})
        self._waker.behind.clear()
        try:
            yield
        finally:
            push.forget(self._waker, [target])

    async def woken(self, seconds: float) -> None:
        await self._waker.woken(seconds)


class _PrimaryChanges:
    """Reads changes from the primaries, for the shards in which the cluster client reports a
    change.

    An unavailable shard never blocks the changes of other shards.
    """

    is_good = True

    def __init__(self, context: ApiContext, pattern: Pattern, reach: Reach | None) -> None:
        self._context = context
        self._cluster_client = context.backend.cluster_client
        self._pattern = pattern
        self._reach = reach
        self._notifications: RemoteChanges | None = None
        self._loop = asyncio.get_running_loop()
        self._unread: dict[ShardId, None] = {}
        self._failing: dict[ShardId, None] = {}
        """Shards that could not be read the last time."""
        self._all_read_s = -_REFRESH_S
        self._behind_since_s: float | None = None
        self._was_current = False
        """Whether change notifications were active for all shards at the last read."""

    @property
    def is_behind(self) -> bool:
        return bool(self._failing)

    @property
    def has_more(self) -> bool:
        return not self._unread.keys() <= self._failing.keys()

    async def read(self, known: Known) -> ChangeBatch:
        now_s = self._loop.time()
        is_current = self._notifications is not None and self._notifications.is_current
        if now_s - self._all_read_s >= _REFRESH_S or (is_current and not self._was_current):
            # Read all shards, even those with no notification. This keeps the reader's position
            # recent, so that little is resent when it resumes. It also finds changes that were made
            # while the cluster client's subscription was out of date, which caused no notification.
            self._unread = dict.fromkeys(known)
            self._all_read_s = now_s
        self._was_current = is_current
        found = ChangeBatch({}, [], [])
        failed = await self._ask_nodes(known, found)
        self._unread = {shard: None for shard in self._unread if shard not in found.covered}
        if not self._failing:
            self._behind_since_s = None
        elif self._behind_since_s is None:
            self._behind_since_s = now_s
        elif now_s - self._behind_since_s >= limits.HTTP_FORWARD_MS / 1000.0:
            if failed is not None and len(self._failing) == len(known):
                raise failed
            # From now on, retry the failing shards only during the periodic read of all shards.
            self._unread = {shard: None for shard in self._unread if shard not in self._failing}
        return found

    async def _ask_nodes(self, known: Known, found: ChangeBatch) -> SsGovernError | None:
        """Add the changes of unread shards to `found` until it is full.

        Return the last retryable error from a node, if any.
        """
        failed: SsGovernError | None = None
        by_node = await self._cluster_client.primaries_of(self._unread)
        # Query previously failing nodes last, so that they do not delay healthy ones.
        left = sorted(by_node, key=lambda node: not self._failing.keys().isdisjoint(by_node[node]))
        while left and _size_of(found) < limits.CHANGES_INSTANCES_MAX:
            some, left = left[:_NODES_AT_ONCE], left[_NODES_AT_ONCE:]
            outcomes = await ask_nodes(
                some, lambda node: self._ask(node, {shard: known[shard] for shard in by_node[node]})
            )
            for node, answer in outcomes.items():
                shards = by_node[node]
                if not isinstance(answer, SsGovernError):
                    _add(found, answer)
                    self._failing = {shard: None for shard in self._failing if shard not in shards}
                elif answer.retry is Retry.NEVER:
                    raise answer
                else:
                    failed = answer
                    self._failing.update(dict.fromkeys(shards))
        return failed

    async def _ask(self, node: NodeId, known: Known) -> raw_pb2.RawChangesResponse:
        """Fetch the changes of some shards from their primary."""
        if not node:
            raise ShardUnavailableError(f"shard {next(iter(known))} currently has no primary")
        request = native_pb2.ChangesRequest(
            pattern=pattern_to_wire(self._pattern),
            known=[
                native_pb2.KnownShard(shard=shard, epoch=at.epoch, revision=at.revision)
                for shard, at in known.items()
            ],
            reach=reach_to_wire(self._reach),
        )
        return await self._cluster_client.ask(
            node,
            MessageType.CHANGES,
            request,
            raw_pb2.RawChangesResponse,
            timeout_ms=limits.HTTP_CHANGES_TIMEOUT_MS,
        )

    @asynccontextmanager
    async def following(self) -> AsyncIterator[None]:
        # Do not wait for the subscription to catch up: one unavailable shard would block it.
        self._notifications = await self._cluster_client.notifications(self._pattern, self._reach)
        self._all_read_s = -_REFRESH_S
        try:
            yield
        finally:
            # Keep the subscription, so that the next long poll need not fetch everything again.
            self._context.lingering.keep(self._pattern, self._notifications)

    async def woken(self, seconds: float) -> None:
        assert self._notifications is not None, "called only inside `following`"
        if not self._unread:
            await self._notifications.woken(seconds)
            self._unread |= self._notifications.take()
        if self._unread:
            # Pause briefly, so that a burst of changes is read in one batch.
            await asyncio.sleep(_PAUSE_S)
            self._unread |= self._notifications.take()


def _size_of(found: ChangeBatch) -> int:
    return sum(len(delta.upserted) for delta in found.services)


def _add(found: ChangeBatch, answer: raw_pb2.RawChangesResponse) -> None:
    found.covered.update(
        (ShardId(at.shard), LogPosition(at.epoch, at.revision)) for at in answer.told
    )
    found.whole.extend(ShardId(shard) for shard in answer.whole)
    for encoded in answer.services:
        delta = raw_pb2.RawDelta.FromString(encoded)
        found.services.append(
            TopicDelta(
                key_from_wire(delta.service),
                LogPosition(delta.epoch, delta.revision),
                delta.since,
                list(delta.upserted),
                list(delta.removed),
            )
        )


class ChangeRenderer(Protocol):
    """Renders the changes of a capability's topics."""

    def answer(self, found: ChangeBatch, position: str, *, more: bool) -> BaseModel:
        """Return the response body for a set of changes."""

    def events(self, change: TopicDelta, id_: str) -> Iterable[bytes]:
        """Yield the events for one change; only the last carries the id."""


class _PatternReader:
    """A client that follows a pattern, and the position it has reached."""

    def __init__(
        self,
        context: ApiContext,
        request: ApiRequest,
        pattern: Pattern,
        reach: Reach | None,
        position: str,
    ) -> None:
        self._request = request
        self._reach_then = request.reach
        self._reach = reach
        self._pattern = pattern
        self._cluster_id = context.backend.status().cluster_id
        self._known = known_at(self._cluster_id, reach, pattern, position)
        self.waker = Waker(context, request)
        here = held_shards(context.backend.registry.placement) == ALL_SHARDS
        self.source: _Source = (
            _LocalChanges(context, pattern, reach, self.waker)
            if here
            else _PrimaryChanges(context, pattern, reach)
        )

    @property
    def position(self) -> str:
        """The position token from which a later request can resume."""
        return position_of(self._cluster_id, self._reach, self._pattern, self._known)

    async def read(self) -> ChangeBatch:
        """Return new changes and advance the position. Raises if permissions have changed."""
        found = await self.source.read(self._known)
        check_reach(self._request, self._reach_then)
        self._known |= found.covered
        return found


async def services(context: ApiContext, request: ApiRequest) -> Answer | Stream:
    """Return the changes of services: immediately, by long poll, or as a stream."""
    return await follow(context, request, "", _Services())


async def follow(
    context: ApiContext, request: ApiRequest, capability: str, renderer: ChangeRenderer
) -> Answer | Stream:
    """Return the changes of a capability's topics: immediately, by long poll, or as a stream."""
    query = request.query
    assert isinstance(query, parameters.ChangesQuery), "the operation declares this type"
    plain = ServiceKey(request.path["namespace"], query.group, query.prefix)
    check_name("namespace", plain.namespace)
    check_name("group", plain.group)
    check_prefix("prefix", plain.service)
    reach = request.reach
    if capability:
        plain = topic_of(capability, plain)
        if reach is not None:
            reach = Reach(topic_of(capability, key) for key in reach.patterns)
    pattern = Pattern(*plain)
    if EVENTS_MEDIA_TYPE in request.headers.get("accept", ""):
        context.prefix_watches.check_capacity(request.caller)
        last = request.headers.get("last-event-id", "") or query.after
        return Stream(
            _events(
                context, request, _PatternReader(context, request, pattern, reach, last), renderer
            )
        )
    reader = _PatternReader(context, request, pattern, reach, query.after)
    wait_s = seconds_of(query.wait or "0")
    request.give_time(int(wait_s * 1000) + 2 * limits.HTTP_REQUEST_MS)
    source = reader.source
    found = await reader.read()
    while source.is_behind and not found.covered:
        await asyncio.sleep(_PAUSE_S)
        found = await reader.read()
    if wait_s and not (found.services or found.whole):
        found = await _next(context, reader, wait_s, request.caller)
    more = source.has_more or source.is_behind
    return Answer(renderer.answer(found, reader.position, more=more))


async def _next(
    context: ApiContext, reader: _PatternReader, wait_s: float, caller: str
) -> ChangeBatch:
    """Wait for the next changes; the result is empty on timeout."""
    loop = asyncio.get_running_loop()
    until_s = loop.time() + wait_s
    source = reader.source
    with context.prefix_watches.one_more(reader.waker.wakeup, caller):
        async with source.following():
            while True:
                found = await reader.read()
                left_s = until_s - loop.time()
                is_over = left_s <= 0 or context.prefix_watches.stopping or not source.is_good
                if found.services or found.whole or is_over:
                    return found
                await source.woken(min(left_s, CHECK_INTERVAL_S))


class _Services:
    """Renders the changes of services."""

    def answer(self, found: ChangeBatch, position: str, *, more: bool) -> bodies.Changes:
        return bodies.Changes(
            reset=[int(shard) for shard in found.whole],
            services=[_change(delta) for delta in found.services],
            position=position,
            more=more,
        )

    def events(self, change: TopicDelta, id_: str) -> Iterable[bytes]:
        kind = "delta" if change.since else "snapshot"
        now = change.position
        since = LogPosition(now.epoch, change.since)
        return service_events(kind, change.key, since, now, change.upserted, change.removed, id_)


def _change(delta: TopicDelta) -> bodies.ServiceChange:
    return bodies.ServiceChange(
        namespace=delta.key.namespace,
        group=delta.key.group,
        service=delta.key.service,
        shard=shard_of(*delta.key),
        epoch=delta.position.epoch,
        revision=delta.position.revision,
        since=delta.since,
        upserted=[
            instance_body(model_pb2.Instance.FromString(document)) for document in delta.upserted
        ],
        removed=delta.removed,
    )


# --- a stream -----------------------------------------------------------------------------


async def _events(
    context: ApiContext, request: ApiRequest, reader: _PatternReader, renderer: ChangeRenderer
) -> AsyncGenerator[bytes]:
    source = reader.source
    is_complete = False
    quiet_s = 0.0
    try:
        with context.prefix_watches.one_more(reader.waker.wakeup, request.caller):
            async with source.following():
                while source.is_good and not context.prefix_watches.stopping:
                    request.give_time(limits.HTTP_REQUEST_MS)
                    found = await reader.read()
                    for event in _batch(found, reader, renderer):
                        quiet_s = 0.0
                        # The reader may disconnect between two events. It then receives the whole
                        # batch again, because only the last event of a batch has an id to resume
                        # from.
                        request.give_time(limits.HTTP_REQUEST_MS)
                        yield event
                    if source.has_more:
                        await asyncio.sleep(0)
                        continue
                    if not (is_complete or source.is_behind):
                        is_complete = True
                        yield event_bytes("current", {}, reader.position)
                    elif quiet_s >= BEAT_S:
                        # Send an id without data as a keep-alive. It fires no event in the client,
                        # but it advances the position from which the client would resume.
                        quiet_s = 0.0
                        yield f"id: {reader.position}\n\n".encode()
                    await source.woken(CHECK_INTERVAL_S)
                    await asyncio.sleep(_PAUSE_S)
                    quiet_s += CHECK_INTERVAL_S
    except SsGovernError as error:
        # The HTTP status is already sent, so report the error as an event. The client reconnects.
        yield failure(error)
    if context.prefix_watches.stopping:
        yield failure(ShuttingDownError("this node is stopping: ask another"))


def _batch(found: ChangeBatch, reader: _PatternReader, renderer: ChangeRenderer) -> Iterator[bytes]:
    """Yield the events for a set of changes. The last event's id is the position to resume from."""
    if found.whole:
        id_ = "" if found.services else reader.position
        yield event_bytes("reset", {"shards": found.whole}, id_)
    for number, delta in enumerate(found.services, start=1):
        id_ = reader.position if number == len(found.services) else ""
        yield from renderer.events(delta, id_)
