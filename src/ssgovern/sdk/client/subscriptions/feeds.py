"""Maintains this client's subscriptions on one node, across reconnects.

A feed is the part of a watch that one node supplies, and covers some of the watch's shards.
`Watches` chooses the node.

Invariants: a feed is current only after the node has sent, on this connection, the list of each of
the feed's services. Each of those lists must be at least as new as the client's view, and must
include the client's acknowledged writes. A lagging node is polled with backoff until it has caught
up.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterable
from typing import NamedTuple, Protocol

from ssgovern.errors import ErrorCode, Retry, SsGovernError
from ssgovern.model import NodeId, Pattern, ServiceKey, shard_of
from ssgovern.runtime import Runtime
from ssgovern.runtime.backoff import Backoff
from ssgovern.sdk.client.connections.shard_map import mask_of
from ssgovern.sdk.client.subscriptions.applied import AppliedReports
from ssgovern.sdk.client.subscriptions.watch import Feed, ShardPattern
from ssgovern.transport.channel import Channel
from ssgovern.wire.codec import decode, encode, key_from_wire, key_to_wire, pattern_to_wire
from ssgovern.wire.frames import MessageType
from ssgovern.wire.pb import native_pb2, raw_pb2

ANSWER_TIMEOUT_S = 10.0
PIPELINED_MAX = 64
"""Maximum subscribe requests in flight."""
PROBE_FIRST_S = 0.1
PROBE_MOST_S = 2.0
"""The longest pause between polls of a lagging node."""
MOVED = (ErrorCode.SHARD_MOVED, ErrorCode.SHARD_UNAVAILABLE)


class FeedOwner(Protocol):
    """Assigns feeds to nodes and holds their views; implemented by `Watches`."""

    def known_of(self, feed: Feed) -> tuple[list[native_pb2.KnownService], list[ServiceKey]]:
        """Return the position of each of the feed's lists, so that the node can resume from there.

        The first list holds as many positions as fit in one request. The second list names the
        services that did not fit.
        """

    def loaded_of(self, feed: Feed) -> list[ServiceKey]:
        """Return the feed's services that are loaded, or that this client has written to."""

    def on_read(
        self, watch_stream: WatchStream, key: ServiceKey, answer: raw_pb2.RawGetResponse
    ) -> None:
        """Apply a list that was fetched with a GET request."""

    def on_settled(self, feed: Feed) -> None:
        """Handle a feed whose lists are all up to date."""

    def on_moved(self, feed: Feed, error: SsGovernError) -> None:
        """Handle a node's answer that it does not hold all of the feed's shards, or relay them."""

    def on_interrupted(self, feed: Feed) -> None:
        """Handle a feed that has been stopped, because its node has lost the holders."""

    def service_at(self, home: NodeId) -> str:
        """Return the client's service if it has chosen its home for that, and else ""."""

    def on_refused(self, feed: Feed, error: SsGovernError) -> None:
        """Handle the permanent rejection of a feed."""

    @property
    def is_single(self) -> bool:
        """Whether there is only one node. Requests then need not say which shards they are for."""


class _PendingSubscription(NamedTuple):
    """A subscribe request in flight."""

    feed: Feed
    answer: asyncio.Future[bytes]
    loaded: dict[ServiceKey, None]
    """Services that already had a list when the request was sent."""
    left_out: list[ServiceKey]


class WatchStream:
    """All feeds of one node."""

    def __init__(self, node_id: NodeId, owner: FeedOwner, runtime: Runtime) -> None:
        self.node_id = node_id
        self._owner = owner
        self._runtime = runtime
        self._feeds: dict[Feed, None] = {}
        self._dirty: dict[Feed, None] = {}
        """Feeds that need a subscribe or unsubscribe request."""
        self._lagging: dict[Feed, None] = {}
        self._interrupted: dict[int, None] = {}
        """The ids of interrupted subscriptions, whose responses may still have to be handled."""
        self._wakeup = asyncio.Event()
        self.is_connected = False
        self.applied = AppliedReports()
        """The positions that this client has applied but not yet reported to the node."""

    def __repr__(self) -> str:
        return f"<WatchStream node={self.node_id} feeds={len(self._feeds)}>"

    @property
    def is_wanted(self) -> bool:
        """Whether any feed needs this node."""
        return any(feed.wanted for feed in self._feeds)

    @property
    def feeds(self) -> list[Feed]:
        """The active and pending feeds."""
        return [feed for feed in self._feeds if feed.wanted]

    def add(self, feed: Feed) -> None:
        """Subscribe to a feed."""
        self._feeds[feed] = None
        self.ask(feed)

    def remove(self, feed: Feed) -> None:
        """End a feed."""
        feed.wanted = False
        feed.is_current = False
        if not self.is_connected or (feed.subscription_id is None and feed in self._dirty):
            # The node has no subscription to cancel.
            self._drop(feed)
        elif feed in self._feeds:
            self.ask(feed)

    def ask(self, feed: Feed) -> None:
        """Schedule a subscribe request, replacing the feed's subscription if it has one."""
        self._dirty[feed] = None
        self._wakeup.set()

    def lags(self, feed: Feed) -> None:
        """Start polling the node, which is behind for this feed, until it has caught up."""
        self._lagging[feed] = None
        self._wakeup.set()

    def interrupt(self, subscription_ids: Iterable[int]) -> None:
        """Subscribe again to relayed feeds whose changes the node no longer receives."""
        self._interrupted.update(dict.fromkeys(subscription_ids))
        self._wakeup.set()
        for feed in self.feeds:
            self._maybe_interrupt(feed)

    def _maybe_interrupt(self, feed: Feed) -> bool:
        if feed.subscription_id is None or feed.subscription_id not in self._interrupted:
            return False
        feed.stop()
        self.ask(feed)
        self._owner.on_interrupted(feed)
        return True

    def _drop(self, feed: Feed) -> None:
        for kept in (self._feeds, self._dirty, self._lagging):
            kept.pop(feed, None)

    # --- the connection --------------------------------------------------------------------

    def on_connected(self) -> None:
        """Schedule subscribe requests for all feeds."""
        self.is_connected = True
        for feed in self._feeds:
            self.ask(feed)

    def on_disconnected(self) -> None:
        """Mark all feeds as unsubscribed."""
        self.is_connected = False
        self.applied.end()
        self._lagging.clear()
        self._interrupted.clear()
        for feed in list(self._feeds):
            feed.subscription_id = None
            feed.stop()
            if not feed.wanted:
                self._drop(feed)
        self._dirty = dict.fromkeys(self._feeds)

    async def run(self, channel: Channel) -> None:
        """Keep the node's subscriptions in step with the feeds that the client wants.

        This method serves one connection. It runs until it is cancelled, or until it raises an
        error that makes the connection unusable.
        """
        refusals = Backoff(self._runtime.rng, first_s=0.1, most_s=5.0)
        probes = Backoff(self._runtime.rng, first_s=PROBE_FIRST_S, most_s=PROBE_MOST_S)
        loop = asyncio.get_running_loop()
        probe_at: float | None = None
        while True:
            if not self._lagging:
                probes.reset()
                probe_at = None
            elif probe_at is None:
                probe_at = loop.time() + probes.next_pause_s()
            await self._woken(probe_at)
            refused: list[Feed] = []
            while self._dirty:
                requested: list[_PendingSubscription] = []
                for feed in list(self._dirty)[:PIPELINED_MAX]:
                    del self._dirty[feed]
                    sent = self._ask(channel, feed)
                    requested += [] if sent is None else [sent]
                refused += await self._on_answers(channel, requested)
            self._interrupted.clear()
            if probe_at is not None and loop.time() >= probe_at:
                probe_at = None
                for feed in list(self._lagging):
                    await self._probe(channel, feed)
            if refused:
                loop.call_later(refusals.next_pause_s(), self._ask_again, refused)
            else:
                refusals.reset()

    async def _woken(self, until_s: float | None) -> None:
        """Wait until a request is scheduled or a lagging node is due to be polled."""
        try:
            async with asyncio.timeout_at(until_s):
                await self._wakeup.wait()
        except TimeoutError:
            return
        self._wakeup.clear()

    def _ask_again(self, feeds: list[Feed]) -> None:
        for feed in feeds:
            if feed in self._feeds and not feed.is_current:
                self.ask(feed)

    # --- requests --------------------------------------------------------------------------

    def _ask(self, channel: Channel, feed: Feed) -> _PendingSubscription | None:
        """Send the subscribe or unsubscribe requests that a feed needs.

        Return the pending subscription, or None if the feed is no longer wanted.
        """
        deadline = asyncio.get_running_loop().time() + ANSWER_TIMEOUT_S
        if feed.subscription_id is not None:
            # Cancel the old subscription first, whether resubscribing or removing the feed.
            gone = native_pb2.UnsubscribeRequest(subscription_id=feed.subscription_id)
            feed.subscription_id = None
            channel.send_request(MessageType.UNSUBSCRIBE, encode(gone), deadline)
        if not feed.wanted:
            self._drop(feed)
            return None
        feed.restart()
        target = feed.watch.target
        request = native_pb2.SubscribeRequest()
        if isinstance(target, Pattern):
            request.pattern.CopyFrom(pattern_to_wire(target))
            request.shards = self._mask(feed)
            request.features = target.features if isinstance(target, ShardPattern) else ""
        else:
            request.service.CopyFrom(key_to_wire(target))
        if feed.is_relayed:
            request.relay, request.relay_for = True, self._owner.service_at(self.node_id)
        loaded = dict.fromkeys(self._owner.loaded_of(feed))
        known, left_out = self._owner.known_of(feed)
        request.known.extend(known)
        answer = channel.send_request(MessageType.SUBSCRIBE, encode(request), deadline)
        return _PendingSubscription(feed, answer, loaded, left_out)

    def _mask(self, feed: Feed) -> bytes:
        return b"" if self._owner.is_single else mask_of(list(feed.shards))

    async def _on_answers(
        self, channel: Channel, requested: list[_PendingSubscription]
    ) -> list[Feed]:
        """Handle the responses to a batch; return the feeds that must be retried later."""
        refused: list[Feed] = []

        async def handle(pending: _PendingSubscription) -> None:
            if not await self._on_answer(channel, pending):
                refused.append(pending.feed)

        # A pattern needs a further round trip, and on a busy node those must not add up.
        async with asyncio.TaskGroup() as tasks:
            for pending in requested:
                if isinstance(pending.feed.watch.target, Pattern):
                    tasks.create_task(handle(pending))
            for pending in requested:
                if not isinstance(pending.feed.watch.target, Pattern):
                    await handle(pending)
        return refused

    async def _on_answer(self, channel: Channel, requested: _PendingSubscription) -> bool:
        """Handle a subscribe response; return False if the request must be retried later."""
        feed = requested.feed
        try:
            response = decode(native_pb2.SubscribeResponse, await requested.answer)
            feed.subscription_id = response.subscription_id
            if not feed.wanted:
                # The feed was removed while the request was in flight: schedule its unsubscribe.
                self.ask(feed)
                return True
            if self._maybe_interrupt(feed):
                return True
            for key in requested.left_out:
                await self._read(channel, key)
            if isinstance(feed.watch.target, Pattern):
                await self._await_listed(channel, feed, feed.watch.target, requested.loaded)
        except SsGovernError as error:
            feed.stop()
            if error.code in MOVED and self._owner.is_single:
                # The only node has just started and is not serving its shards yet.
                return False
            if error.code in MOVED:
                self._owner.on_moved(feed, error)
                return not feed.wanted
            if error.retry is Retry.SAME_NODE:
                return False
            if error.retry is Retry.AFTER_REFRESH:
                raise
            self._drop(feed)
            self._owner.on_refused(feed, error)
        return True

    async def _await_listed(
        self, channel: Channel, feed: Feed, pattern: Pattern, requested: dict[ServiceKey, None]
    ) -> None:
        """Determine which services of a pattern the node has yet to send.

        The node pushes services one by one and does not mark the last one. So this method asks the
        node for a list of the services, and the feed then waits for those that have not arrived.

        Some services must be fetched with a GET request instead. These are services that the client
        learned of from another node after it sent the subscribe request, and that are empty on this
        node. This node does not list an empty service, and pushes one only if the subscribe request
        named it.
        """
        listed = dict.fromkeys(await self._list(channel, pattern, self._mask(feed)))
        while feed.received is not None:
            seen = (requested, listed, feed.received)
            unrequested = [
                key
                for key in self._owner.loaded_of(feed)
                if not any(key in table for table in seen)
            ]
            if not unrequested:
                break
            requested.update(dict.fromkeys(unrequested))
            for key in unrequested:
                await self._read(channel, key)
        if feed.received is None:
            # The feed was stopped for a resubscription in the meantime.
            return
        # Keep only the services in this feed's shards. If there is only one node, the request does
        # not name any shards, so the response may also list the services of other feeds.
        mine = (key for key in listed if shard_of(*key) in feed.shards)
        expected = (*mine, *self._owner.loaded_of(feed))
        feed.awaited = {key: None for key in expected if key not in feed.received}
        feed.received = None
        if feed.is_settled:
            self._owner.on_settled(feed)

    async def _list(self, channel: Channel, pattern: Pattern, mask: bytes) -> list[ServiceKey]:
        """Ask which services of a pattern have instances."""
        found: list[ServiceKey] = []
        request = native_pb2.ListServicesRequest(
            namespace=pattern.namespace, group=pattern.group, prefix=pattern.prefix, shards=mask
        )
        while True:
            body = await self._request_with_retry(
                channel, MessageType.LIST_SERVICES, encode(request)
            )
            answer = decode(native_pb2.ListServicesResponse, body)
            found += [key_from_wire(line.service) for line in answer.services]
            if not answer.next_page_token:
                return found
            request.page_token = answer.next_page_token

    async def _probe(self, channel: Channel, feed: Feed) -> None:
        """Poll a lagging node for its position."""
        try:
            requested = [*(key for _, key in feed.behind.values()), *feed.outdated]
            for key in dict.fromkeys(requested):
                await self._read(channel, key)
        except SsGovernError as error:
            if error.code in MOVED:
                self._owner.on_moved(feed, error)
            elif error.retry is not Retry.SAME_NODE:
                raise
        if not (feed.behind or feed.outdated):
            self._lagging.pop(feed, None)

    async def _read(self, channel: Channel, key: ServiceKey) -> None:
        """Fetch a list that the node will not push."""
        request = native_pb2.GetRequest(service=key_to_wire(key), replica_too=True)
        body = await self._request_with_retry(channel, MessageType.GET, encode(request))
        self._owner.on_read(self, key, decode(raw_pb2.RawGetResponse, body))

    async def _request_with_retry(self, channel: Channel, type_: int, body: bytes) -> bytes:
        """Send a request, retrying as long as the node rejects it temporarily."""
        backoff = Backoff(self._runtime.rng, first_s=0.1, most_s=5.0)
        while True:
            deadline = asyncio.get_running_loop().time() + ANSWER_TIMEOUT_S
            try:
                return await channel.request(type_, body, deadline)
            except SsGovernError as error:
                if error.retry is not Retry.SAME_NODE:
                    raise
            await channel.wait_lost(backoff.next_pause_s())
