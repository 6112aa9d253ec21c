"""The conditions under which a node's feed counts as current."""

from __future__ import annotations

import asyncio
from typing import Any, cast

from google.protobuf.message import Message

from ssgovern.model import SHARDS, LogPosition, NodeId, Pattern, ServiceKey, ShardId
from ssgovern.runtime.real import RealRuntime
from ssgovern.sdk.client.subscriptions.feeds import WatchStream
from ssgovern.sdk.client.subscriptions.watch import Feed, Watch
from ssgovern.wire.codec import encode
from ssgovern.wire.frames import MessageType
from ssgovern.wire.pb import native_pb2

LEAST, MOST = (ServiceKey("test", "default", name) for name in ("least", "most"))
SHARD = ShardId(7)


def test_a_node_must_reach_the_highest_known_position() -> None:
    """A node must reach the highest position known for any of a prefix's services in the shard."""
    watch = Watch(Pattern("test", "default", ""), 0)
    feed = Feed(watch, WatchStream(NodeId(1), cast("Any", None), cast("Any", None)), [SHARD])
    feed.awaited = {LEAST: None, MOST: None}
    feed.on_received(LEAST, SHARD, LogPosition(1, 40), LogPosition(1, 50))
    feed.on_received(MOST, SHARD, LogPosition(1, 40), LogPosition(1, 100))
    feed.on_received(LEAST, SHARD, LogPosition(1, 60), LogPosition(1, 60))
    assert not feed.is_settled
    feed.on_received(LEAST, SHARD, LogPosition(1, 100), LogPosition(1, 100))
    assert feed.is_settled


class _Owner:
    """Holds the given lists and records settlements."""

    is_single = True

    def __init__(self) -> None:
        self.loaded: list[ServiceKey] = []
        self.settled = asyncio.Event()

    def known_of(self, feed: Feed) -> tuple[list[native_pb2.KnownService], list[ServiceKey]]:
        return [], []

    def loaded_of(self, feed: Feed) -> list[ServiceKey]:
        return self.loaded

    def on_read(
        self, watch_stream: WatchStream, key: ServiceKey, answer: native_pb2.GetResponse
    ) -> None:
        at = LogPosition(answer.epoch, answer.revision)
        for feed in watch_stream.feeds:
            feed.on_received(key, SHARD, at, at)

    def on_settled(self, feed: Feed) -> None:
        self.settled.set()


class _Channel:
    """A channel to an empty node; another node reports an empty service before the listing
    returns."""

    def __init__(self, owner: _Owner) -> None:
        self.owner = owner

    def send_request(self, type_: int, body: bytes, deadline: float) -> asyncio.Future[bytes]:
        answer = asyncio.get_running_loop().create_future()
        answer.set_result(encode(native_pb2.SubscribeResponse(subscription_id=1)))
        return answer

    async def request(self, type_: int, body: bytes, deadline: float) -> bytes:
        self.owner.loaded = [LEAST]
        is_list = type_ == MessageType.LIST_SERVICES
        answer: Message = native_pb2.GetResponse(epoch=1, revision=5)
        return encode(native_pb2.ListServicesResponse() if is_list else answer)


def test_an_empty_service_from_another_node_is_not_awaited() -> None:
    """A feed does not wait for an empty service that another node reported after it subscribed."""

    async def body() -> None:
        owner = _Owner()
        watch_stream = WatchStream(NodeId(1), cast("Any", owner), RealRuntime())
        watch_stream.on_connected()
        watch = Watch(Pattern("test", "default", ""), 0)
        watch_stream.add(Feed(watch, watch_stream, [ShardId(number) for number in range(SHARDS)]))
        running = asyncio.create_task(watch_stream.run(cast("Any", _Channel(owner))))
        async with asyncio.timeout(1.0):
            await owner.settled.wait()
        running.cancel()

    asyncio.run(body())
