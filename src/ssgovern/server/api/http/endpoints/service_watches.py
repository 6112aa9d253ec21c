"""Waits for changes of one service, by long poll or as an event stream.

For a local shard, a change wakes the request, which then reads the difference from the state.
Nothing is buffered: a slow reader receives several changes merged into one. Other shards are
followed through the node's own client.

Invariants: the first event of a stream brings the reader up to date or confirms that the reader is
up to date; each delta builds on the previous event; an event's id is the position to resume from,
and is sent only after all changes up to that position; a stream ends when its shard leaves this
node, and a reader that resumes on another node misses nothing.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, Iterable
from contextlib import suppress

from ssgovern import limits
from ssgovern.errors import (
    InvalidArgumentError,
    ShuttingDownError,
    SsGovernError,
    UnavailableError,
)
from ssgovern.model import ORIGIN, Instance, LogPosition, Reach, ServiceKey, SessionId, shard_of
from ssgovern.server.api.http import bodies, parameters
from ssgovern.server.api.http.answers import Answer, Stream
from ssgovern.server.api.http.context import ApiContext
from ssgovern.server.api.http.endpoints import reads
from ssgovern.server.api.http.endpoints.reads import instance_body, is_here, key_of, position_here
from ssgovern.server.api.http.request import EVENTS_MEDIA_TYPE, ApiRequest
from ssgovern.server.api.http.sse import event_bytes, failure
from ssgovern.server.service.receiver import SubscriberIdentity
from ssgovern.wire.codec import instance_to_wire
from ssgovern.wire.pb import model_pb2

CHECK_INTERVAL_S = limits.HTTP_WATCH_POLL_MS / 1000.0
BEAT_S = limits.HTTP_STREAM_BEAT_MS / 1000.0
_PAUSE_S = 0.02
BEAT = b": still here\n\n"


async def service(context: ApiContext, request: ApiRequest) -> Answer | Stream:
    """Return the instances of a service: immediately, by long poll, or as a stream."""
    query = request.query
    assert isinstance(query, parameters.InstancesQuery), "the operation declares this type"
    if EVENTS_MEDIA_TYPE in request.headers.get("accept", ""):
        return _stream(context, request, query)
    if not query.wait:
        return await reads.instances(context, request)
    if not query.after:
        raise InvalidArgumentError(
            "wait requires after=, the epoch.revision of the list that you have",
            field="after",
        )
    wait_s = seconds_of(query.wait)
    request.give_time(int(wait_s * 1000) + limits.HTTP_REQUEST_MS)
    return await _wait(context, request, query, wait_s)


def seconds_of(wait: str) -> float:
    """Return how long a request is to wait. Raises InvalidArgumentError if that is too long."""
    digits = wait.removesuffix("ms").removesuffix("s")
    ms = int(digits) * (1 if wait.endswith("ms") else 1000)
    if ms > limits.HTTP_WAIT_MS:
        raise InvalidArgumentError(
            f"wait {wait}: at most {limits.HTTP_WAIT_MS // 1000}s", field="wait"
        )
    return ms / 1000.0


def position_in(text: str) -> LogPosition:
    """Parse an already validated `epoch.revision`."""
    epoch, _, revision = text.partition(".")
    return LogPosition(int(epoch), int(revision))


class Waker:
    """Wakes a waiting HTTP request when the service that it watches has changed.

    It subscribes to pushes on the request's behalf (see `service.push.PushReceiver`), but discards
    the pushed frames. The woken request reads the state itself.
    """

    def __init__(self, context: ApiContext, request: ApiRequest) -> None:
        client = request.scope.get("client") or ("?", 0)
        # An HTTP request has no session, so a random id identifies it in subscriber lists.
        name = SessionId(context.backend.runtime.random_bytes(16))
        self.who = SubscriberIdentity(name, "http", f"{client[0]}:{client[1]}")
        self.wakeup = asyncio.Event()
        self.behind: dict[ServiceKey, LogPosition] = {}
        self.applied: dict[ServiceKey, LogPosition] | None = None

    @property
    def can_push(self) -> bool:
        return True

    def send_push(self, frame: bytes) -> None:
        self.wakeup.set()

    def schedule_catch_up(self) -> None:
        self.behind.clear()
        self.wakeup.set()

    async def woken(self, seconds: float) -> None:
        """Wait for a wakeup, at most `seconds`."""
        with suppress(TimeoutError):
            async with asyncio.timeout(seconds):
                await self.wakeup.wait()
                self.wakeup.clear()


# --- long poll -----------------------------------------------------------------------------


async def _wait(
    context: ApiContext, request: ApiRequest, query: parameters.InstancesQuery, wait_s: float
) -> Answer:
    """Return the instances once their position is newer than `after`, or 304 on timeout."""
    key = key_of(request)
    known = position_in(query.after)
    until_s = asyncio.get_running_loop().time() + wait_s
    waker = Waker(context, request)
    with context.watches.one_more(waker.wakeup, request.caller):
        if is_here(context.backend, key, fresh=query.fresh) and _has_reached(context, key, known):
            has_changed = await _changed_here(context, key, known, waker, until_s)
        else:
            has_changed = await _changed_there(context, key, known, until_s)
    answer = await reads.instances(context, request)
    if has_changed or _position_of(answer) > known:
        return answer
    return Answer(b"", answer.tag, status=304)


def _position_of(answer: Answer) -> LogPosition:
    return position_in(".".join(answer.tag.split(".")[:2]))


def _has_reached(context: ApiContext, key: ServiceKey, known: LogPosition) -> bool:
    """Return whether this node's copy of a service is recent enough for a reader at `known`.

    It is if this node is the primary, or if it is a replica that has reached that position.
    """
    reached = context.backend.registry.state_of(key).position
    return known <= reached or is_here(context.backend, key, fresh=True)


def _is_newer(position: LogPosition, known: LogPosition, reached: LogPosition) -> bool:
    """Return whether a service changed after `known`, the position that the reader has.

    The other two positions come from an up-to-date node: `position` is the service's last change,
    and `reached` is the end of its shard's log.

    Besides `position > known`, two cases count as a change. If `known` is beyond `reached`, the
    reader got its position from an earlier cluster. If `known` has a revision but `position` has
    none, the service lost its last instance and the node has since forgotten it.
    """
    if known > reached:
        return True
    return position > known or (not position.revision and known.revision > 0)


async def _changed_here(
    context: ApiContext, key: ServiceKey, known: LogPosition, waker: Waker, until_s: float
) -> bool:
    """Wait for a change after `known`; return False on timeout or if the shard moves away."""
    loop = asyncio.get_running_loop()
    push = context.backend.push
    push.subscribe(waker, key, {key: known})
    waker.behind.clear()
    try:
        while (
            not context.watches.stopping
            and is_here(context.backend, key)
            and _has_reached(context, key, known)
        ):
            reached = context.backend.registry.state_of(key).position
            if _is_newer(position_here(context, key), known, reached):
                return True
            left_s = until_s - loop.time()
            if left_s <= 0:
                break
            await waker.woken(min(left_s, CHECK_INTERVAL_S))
        return False
    finally:
        push.forget(waker, [key])


async def _changed_there(
    context: ApiContext, key: ServiceKey, known: LogPosition, until_s: float
) -> bool:
    """Return whether a service held by other nodes changes, waiting at most until `until_s`.

    `_changed_here` does the same for a service that this node holds.
    """
    loop = asyncio.get_running_loop()
    notifications = await context.backend.cluster_client.notifications(key)
    try:
        while True:
            # Discard pending notifications: the position fetched next includes those changes.
            notifications.take()
            position, reached = await reads.positions_there(context, key)
            if _is_newer(position, known, reached):
                return True
            while not notifications.has_any:
                left_s = until_s - loop.time()
                if context.watches.stopping or left_s <= 0:
                    return False
                await notifications.woken(min(left_s, CHECK_INTERVAL_S))
    finally:
        # Keep the subscription, so that the next long poll need not fetch everything again.
        context.lingering.keep(key, notifications)


# --- a stream -----------------------------------------------------------------------------


def _stream(context: ApiContext, request: ApiRequest, query: parameters.InstancesQuery) -> Stream:
    if query.model_fields_set - {"after"}:
        raise InvalidArgumentError(
            "a stream does not accept filters or paging parameters", field="query"
        )
    key = key_of(request)
    known = _resume_from(request, query)
    waker = Waker(context, request)
    # Check the limit now: once the stream has begun, its HTTP status cannot be changed.
    context.watches.check_capacity(request.caller)
    return Stream(_events(context, request, key, known, waker))


def _resume_from(request: ApiRequest, query: parameters.InstancesQuery) -> LogPosition:
    last = request.headers.get("last-event-id", "") or query.after
    parts = last.split(".")
    if len(parts) == 2 and all(p.isascii() and p.isdigit() and len(p) <= 19 for p in parts):
        return LogPosition(int(parts[0]), int(parts[1]))
    return ORIGIN


async def _events(
    context: ApiContext, request: ApiRequest, key: ServiceKey, known: LogPosition, waker: Waker
) -> AsyncGenerator[bytes]:
    with context.watches.one_more(waker.wakeup, request.caller):
        here = is_here(context.backend, key)
        source = _here(context, key, known, waker) if here else _there(context, key, known)
        try:
            async for event in source:
                request.give_time(limits.HTTP_REQUEST_MS)
                yield event
        except SsGovernError as error:
            # The HTTP status is already sent, so report the error as an event. The client
            # reconnects.
            yield failure(error)
    if context.watches.stopping:
        yield failure(ShuttingDownError("this node is stopping: ask another"))


async def _here(
    context: ApiContext, key: ServiceKey, known: LogPosition, waker: Waker
) -> AsyncGenerator[bytes]:
    """Yield the events of a service in a local shard."""
    await _reached(context, key, known)
    push = context.backend.push
    push.subscribe(waker, key, {key: known})
    waker.behind.clear()
    position = position_here(context, key)
    if known == position and known.revision:
        # The reader is up to date, but `known` may not be a real log position: it combines the
        # shard's current epoch with the service's last revision, which may be from an older epoch.
        # So continue from the shard's position instead.
        known = context.backend.registry.state_of(key).position
    first, has_none, quiet_s = True, False, 0.0
    try:
        while not context.watches.stopping and is_here(context.backend, key):
            state = context.backend.registry.state_of(key)
            missing = state.catch_up(key, known)
            has_changed = missing.kind == "delta" and bool(missing.upserted or missing.removed)
            if missing.kind == "snapshot" and not first:
                # `catch_up` returns a snapshot for an empty service even if nothing changed. So an
                # empty snapshot counts as a change only if the reader's list is not yet empty.
                has_changed = bool(missing.upserted) or not has_none
            if first or has_changed:
                quiet_s = 0.0
                now = state.position
                for event in service_events(
                    missing.kind, key, known, now, missing.upserted, missing.removed
                ):
                    yield event
                known = now
                has_none = missing.kind == "snapshot" and not missing.upserted
            elif quiet_s >= BEAT_S:
                quiet_s = 0.0
                yield BEAT
            first = False
            await waker.woken(CHECK_INTERVAL_S)
            quiet_s += CHECK_INTERVAL_S
    finally:
        push.forget(waker, [key])


async def _reached(context: ApiContext, key: ServiceKey, known: LogPosition) -> None:
    """Wait briefly for this replica to reach the position that a reader got from another node.

    Otherwise a reader that switches nodes could briefly see an older list.
    """
    loop = asyncio.get_running_loop()
    until_s = loop.time() + CHECK_INTERVAL_S
    while not _has_reached(context, key, known) and loop.time() < until_s:
        await asyncio.sleep(_PAUSE_S)


async def _there(context: ApiContext, key: ServiceKey, known: LogPosition) -> AsyncGenerator[bytes]:
    """Yield the stream events of a service whose shard is held only by other nodes."""
    registry = await context.backend.cluster_client.registry(key.namespace)
    async with registry.subscribe(key.service, group=key.group) as subscription:
        position = subscription.position
        kind = "current" if known == position and position != ORIGIN else "snapshot"
        for event in service_events(
            kind, key, known, position, _encoded(subscription.instances), ()
        ):
            yield event
        quiet_s = 0.0
        while not context.watches.stopping:
            try:
                async with asyncio.timeout(CHECK_INTERVAL_S):
                    change = await subscription.next_change()
            except TimeoutError:
                quiet_s += CHECK_INTERVAL_S
                if quiet_s >= BEAT_S:
                    quiet_s = 0.0
                    yield BEAT
                continue
            if change is None:
                return
            quiet_s = 0.0
            now = LogPosition(subscription.position.epoch, change.revision)
            upserted = _encoded([*change.added, *change.changed])
            removed = [gone.id for gone in change.removed]
            for event in service_events("delta", key, position, now, upserted, removed):
                yield event
            position = now


def _encoded(instances: Iterable[Instance]) -> list[bytes]:
    return [instance_to_wire(instance).SerializeToString() for instance in instances]


def service_events(
    kind: str,
    key: ServiceKey,
    since: LogPosition,
    now: LogPosition,
    upserted: list[bytes],
    removed: Iterable[str],
    id_: str | None = None,
) -> Iterable[bytes]:
    """Yield the events for one update of a service; only the last carries the id.

    The id defaults to `epoch.revision`. A stream of several services passes its own `id_`, because
    one position cannot describe several shards.
    """
    base: dict[str, object] = {
        "namespace": key.namespace,
        "group": key.group,
        "service": key.service,
        "shard": shard_of(*key),
        "epoch": now.epoch,
        "revision": now.revision,
    }
    position = f"{now.epoch}.{now.revision}" if id_ is None else id_
    if kind == "current":
        yield event_bytes("current", base, position)
        return
    most = limits.HTTP_EVENT_INSTANCES_MAX
    parts = max(1, -(-len(upserted) // most))
    for part in range(parts):
        of_part = upserted[part * most : (part + 1) * most]
        found: list[bodies.Instance] = [
            instance_body(model_pb2.Instance.FromString(encoded)) for encoded in of_part
        ]
        is_last = part == parts - 1
        event = {**base, "part": part + 1, "parts": parts}
        if kind == "snapshot":
            event["instances"] = found
        else:
            event["since"] = since.revision
            event["upserted"] = found
            event["removed"] = list(removed) if is_last else []
        yield event_bytes(kind, event, position if is_last else "")


def check_reach(request: ApiRequest, reach: Reach | None) -> None:
    """Raise if the set of services that the caller may read is no longer `reach`."""
    if request.reach != reach:
        raise UnavailableError("your read permissions have changed: begin again")
