"""Follows items over HTTP, by long poll or event stream.

Following a prefix works as it does for services. For a single item, the cluster client subscribes,
and rereads the item from the primary on each change. HTTP clients never take part in trials.
Invariant: a client that sends the last version number it saw always gets the newest version, but
may skip versions that were published in quick succession.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator, Iterable, Iterator
from contextlib import asynccontextmanager

from ssgovern import limits
from ssgovern.capabilities.configuration.http import bodies, items, parameters
from ssgovern.capabilities.configuration.item import CONFIG, PRESENT
from ssgovern.capabilities.configuration.items_for import ItemsFor
from ssgovern.errors import (
    InvalidArgumentError,
    NotFoundError,
    ShuttingDownError,
    SsGovernError,
)
from ssgovern.model import ServiceKey, shard_of
from ssgovern.model.topics import topic_of
from ssgovern.sdk.configuration import limits as config_limits
from ssgovern.server.api.http.answers import Answer, Stream
from ssgovern.server.api.http.context import ApiContext
from ssgovern.server.api.http.endpoints.pattern_watches import follow
from ssgovern.server.api.http.endpoints.service_watches import (
    BEAT,
    BEAT_S,
    CHECK_INTERVAL_S,
    seconds_of,
)
from ssgovern.server.api.http.request import EVENTS_MEDIA_TYPE, ApiRequest
from ssgovern.server.api.http.sse import event_bytes, failure
from ssgovern.server.api.remote_changes import RemoteChanges
from ssgovern.server.service.changes import ChangeBatch, TopicDelta
from ssgovern.wire.pb import configuration_pb2 as pb


async def changes(context: ApiContext, request: ApiRequest) -> Answer | Stream:
    """Return the changes to the items whose names have a given prefix: either those since a given
    position, or a continuous stream.
    """
    return await follow(context, request, CONFIG, _ItemFormat())


class _ItemFormat:
    """Formats item changes as a response or as stream events."""

    def answer(self, found: ChangeBatch, position: str, *, more: bool) -> bodies.ConfigChanges:
        return bodies.ConfigChanges(
            reset=[int(shard) for shard in found.whole],
            items=[
                config_change for change in found.services for config_change in _present_in(change)
            ],
            position=position,
            more=more,
        )

    def events(self, change: TopicDelta, id_: str) -> Iterable[bytes]:
        for config_change in _present_in(change):
            yield event_bytes("item", config_change.model_dump(), id_)


def _present_in(change: TopicDelta) -> Iterator[bodies.ConfigChange]:
    """Yield an item's change as a response body, unless only its trial version changed."""
    versions = (pb.ConfigVersion.FromString(document) for document in change.upserted)
    present = next((version for version in versions if version.id == PRESENT), None)
    if present is not None or not change.since or PRESENT in change.removed:
        yield _change_body(change.key, present)


def _change_body(topic: ServiceKey, present: pb.ConfigVersion | None) -> bodies.ConfigChange:
    name = topic.service
    version = None
    if present is not None:
        is_here = len(present.content) == present.size_bytes <= config_limits.CONFIG_PUSH_BYTES_MAX
        fields = items.version_body(name, present).model_dump()
        content = items.text_of(present) if is_here else None
        version = bodies.ConfigTold(**fields, content=content)
    return bodies.ConfigChange(name=name, shard=shard_of(*topic), present=version)


# --- one item -----------------------------------------------------------------------------


async def item(context: ApiContext, request: ApiRequest) -> Answer | Stream:
    """Return an item immediately, after a long poll, or as a stream."""
    query = request.query
    assert isinstance(query, parameters.ConfigQuery), "parsed as the operation declares"
    if EVENTS_MEDIA_TYPE in request.headers.get("accept", ""):
        if query.model_fields_set:
            raise InvalidArgumentError("a stream has no parameters", field="query")
        context.watches.check_capacity(request.caller)
        return Stream(_events(context, request, items.item_of(request)))
    if not query.wait:
        return await items.item(context, request)
    if query.after is None or query.version:
        raise InvalidArgumentError(
            "wait requires after=, the version that you have, and cannot be combined with version=",
            field="after",
        )
    wait_s = seconds_of(query.wait)
    request.give_time(int(wait_s * 1000) + limits.HTTP_REQUEST_MS)
    until_s = asyncio.get_running_loop().time() + wait_s
    key = items.item_of(request)
    async with _subscribed(context, request, key) as notifications:
        if await _other_than(context, request, key, query.after, notifications, until_s) is None:
            return Answer(b"", str(query.after), status=304)
    return await items.item(context, request)


@asynccontextmanager
async def _subscribed(
    context: ApiContext, request: ApiRequest, key: ServiceKey
) -> AsyncIterator[RemoteChanges]:
    topic = topic_of(CONFIG, key)
    with context.watches.one_more(asyncio.Event(), request.caller):
        notifications = await context.backend.cluster_client.notifications(topic)
        try:
            yield notifications
        finally:
            # Keep the subscription for a while, so that the next poll does not fetch the item
            # again.
            context.lingering.keep(topic, notifications)


async def _other_than(
    context: ApiContext,
    request: ApiRequest,
    key: ServiceKey,
    known: int,
    notifications: RemoteChanges,
    until_s: float,
) -> int | None:
    """Wait until an item's current version number differs from `known`.

    Returns the new number, 0 if the item does not exist, or None on timeout or shutdown.
    """
    stored = ItemsFor.request(context, request.scope)
    while True:
        # Discard pending notifications before reading: the read includes those changes, and any
        # later change triggers a new notification.
        notifications.take()
        try:
            number = (await stored.read(key, before=1)).present
        except NotFoundError:
            number = 0
        if number != known:
            return number
        while not notifications.has_any:
            left_s = until_s - asyncio.get_running_loop().time()
            if context.watches.stopping or left_s <= 0:
                return None
            await notifications.woken(min(left_s, CHECK_INTERVAL_S))


async def _events(
    context: ApiContext, request: ApiRequest, key: ServiceKey
) -> AsyncGenerator[bytes]:
    last = request.headers.get("last-event-id", "")
    known = int(last) if last.isascii() and last.isdigit() and len(last) < 20 else -1
    loop = asyncio.get_running_loop()
    stored = ItemsFor.request(context, request.scope)
    try:
        async with _subscribed(context, request, key) as notifications:
            while not context.watches.stopping:
                request.give_time(limits.HTTP_REQUEST_MS)
                number = await _other_than(
                    context, request, key, known, notifications, loop.time() + BEAT_S
                )
                if number is None:
                    yield BEAT
                    continue
                present = await stored.version(key, number) if number else None
                known = number
                body = _change_body(topic_of(CONFIG, key), present)
                yield event_bytes("item", body.model_dump(), str(known))
    except SsGovernError as error:
        # The HTTP status was already sent, so send the error as an event; the client reconnects.
        yield failure(error)
    if context.watches.stopping:
        yield failure(ShuttingDownError("this node is stopping: try another"))
