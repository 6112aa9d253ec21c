"""All watches of a client, the views they share, and the choice of nodes that feed them.

A view is the client's copy of one service, and is shared by all watches that cover the service. A
feed is a subscription at one node that supplies a watch with updates; it is current once it has
caught up. Dialling and the session are handled elsewhere.

Invariants:
- A view outlives every connection and never goes back (`TopicView`).
- A shard's feed is replaced only by a current one, so readers do not notice a move.
- Feeds leave a node immediately if it is lost, falls out of sync, or neither holds nor relays their
  shard; to save connections or balance load they move only after a random delay.
- A watch is current while each of its shards has a current feed.
- A new reader never sees a list as current that lacks this client's acknowledged writes.
"""

from __future__ import annotations

import asyncio
import logging
import math
from collections.abc import Callable, Collection, Container, Iterable, Iterator, Mapping
from typing import Any, Protocol

from ssgovern import limits
from ssgovern.errors import ClosedError, ErrorCode, LimitExceededError, SsGovernError
from ssgovern.model import (
    ORIGIN,
    LogPosition,
    NodeId,
    Pattern,
    ServiceKey,
    ShardId,
    shard_of,
)
from ssgovern.runtime import Runtime
from ssgovern.sdk.client.connections.node_ranking import NodeRanking
from ssgovern.sdk.client.connections.shard_map import NOBODY, ClientMap
from ssgovern.sdk.client.subscriptions.cache import Cache, CachedList
from ssgovern.sdk.client.subscriptions.documents import ReceivedDocument
from ssgovern.sdk.client.subscriptions.feeds import WatchStream
from ssgovern.sdk.client.subscriptions.view import GAP, Gap, TopicView, view_of
from ssgovern.sdk.client.subscriptions.watch import (
    Feed,
    FeedSource,
    Reader,
    ShardPattern,
    Target,
    Watch,
)
from ssgovern.sdk.client.subscriptions.write_positions import WritePositions
from ssgovern.sdk.client.values import Change, ConnectionState, TopicDocument
from ssgovern.wire.codec import decode, key_from_wire, key_to_wire
from ssgovern.wire.frames import MessageType
from ssgovern.wire.pb import model_pb2, native_pb2, raw_pb2

_logger = logging.getLogger("ssgovern.client")

KNOWN_BYTES_MAX = 512 << 10
"""A subscription request lists the log position from which each service resumes. This is the most
bytes that the list may take. The services that do not fit are fetched one by one.
"""
EMPTY_KEPT_S = 600.0
"""Pattern watches evict a service after it has been empty this long.

The time is chosen to be longer than any replica can lag behind its primary.
"""
_REFUSALS_KEPT_S = 600.0
REBALANCE_FIRST_S = 5.0
REBALANCE_LAST_S = 30.0
"""The longest delay before healthy feeds are moved to nodes that suit them better.

The actual delay is random, so that clients do not all move at once.
"""
FALL_BACK_S = 2.0
"""The longest random delay before a client that has lists, but no home, dials their holders."""
HOME_WATCHES_MAX = 2_000
"""A client with more watches follows at the holders, because few others would share its topics."""


class WatchStreamHost(Protocol):
    """Provides the shard map and the connections to nodes; implemented by `Nodes`."""

    @property
    def map(self) -> ClientMap:
        """The shard map."""

    @property
    def ranking(self) -> NodeRanking:
        """Which nodes to read from."""

    def watch_stream_of(self, node: NodeId) -> WatchStream:
        """Return the watch stream for `node`, and start connecting to that node if necessary."""

    def feeding(self) -> list[NodeId]:
        """Return the nodes that have a feed."""

    @property
    def state(self) -> ConnectionState:
        """The current connection state."""

    def want_map(self) -> None:
        """Schedule a refresh of the shard map."""

    def send_reports(self) -> None:
        """Send all nodes the applied positions that they have not been sent."""


class _Entry:
    """The client's state for one service: its view, the watches that cover it, and the id of the
    cluster from which the view's position came.
    """

    __slots__ = ("cluster_id", "kept", "shard", "view", "watches")

    def __init__(self, view: TopicView[Any], cluster_id: bytes) -> None:
        self.view = view
        self.shard = shard_of(*view.key)
        self.cluster_id = cluster_id
        self.watches: list[Watch[Any]] = []
        self.kept = False
        """Whether some version of the list is cached on disk, or scheduled to be written."""


class Watches:
    """All watches of a client."""

    def __init__(self, runtime: Runtime) -> None:
        self._runtime = runtime
        self.cache: Cache | None = None
        self.view_of: Callable[[ServiceKey], TopicView[Any]] = view_of
        """The factory of views. Set it before the first watch opens."""
        self.watches_max: float = limits.SUBSCRIPTIONS_PER_SESSION_MAX
        """Only the client can enforce this, because each node of a cluster sees only a part."""
        self._host: WatchStreamHost | None = None
        self._refusals: set[str] = set()
        self._refusals_until_s = 0.0
        self._watches: dict[Target, Watch[Any]] = {}
        self._patterns: dict[ShardId | None, dict[Pattern, Watch[Any]]] = {}
        """By their one shard, or under None. A node's relay has one for each service's rules."""
        self._entries: dict[ServiceKey, _Entry] = {}
        self._empty: dict[ServiceKey, float] = {}
        """Empty services, with the time each became empty; oldest first."""
        self._acknowledged = WritePositions()
        self._rebalancing: asyncio.TimerHandle | None = None
        self._falling_back: asyncio.TimerHandle | None = None
        self._keeping_old: dict[ServiceKey, asyncio.TimerHandle] = {}
        """For each view that keeps instances from before a restore, the timer that drops them."""
        self._cluster_id = self._cached_cluster_id = b""
        self._closed: SsGovernError | None = None

    def __repr__(self) -> str:
        return f"<Watches {len(self._watches)} services={len(self._entries)}>"

    def bind(self, host: WatchStreamHost) -> None:
        """Set the object that provides the shard map and the connections to nodes. Call once,
        before the first watch opens.
        """
        self._host = host

    def cluster_id(self) -> bytes:
        """Return the id that a node has sent, or else the disk cache's. Safe in any thread."""
        return self._cluster_id or self._cached_cluster_id

    @property
    def obstacle(self) -> str:
        """Why no node is connected; empty if one is, or if the reason is not known yet."""
        return "" if self._host is None else self._host.state.reason

    # --- readers ---------------------------------------------------------------------------

    def open[D: TopicDocument](self, target: Target, reader: Reader[D]) -> Watch[D]:
        """Add a reader to the watch of a target, and return the watch.

        The reader's type of document must be that of the target's views (`view_of`). Raises
        LimitExceededError if the watch would be one too many.
        """
        if self._closed is not None:
            raise ClosedError(self._closed.message)
        watch = self._watches.get(target)
        if watch is None:
            if len(self._watches) >= self.watches_max:
                raise LimitExceededError(
                    f"cannot subscribe to {target}: a client may have at most {self.watches_max}"
                    " subscriptions. Close unused ones, or subscribe to a prefix",
                    limit=int(self.watches_max),
                )
            watch = self._watches[target] = Watch(target, self._runtime.wall_ms())
            if isinstance(target, Pattern):
                shard = _only_shard(watch)
                self._patterns.setdefault(shard, {})[target] = watch
                for key, entry in self._entries.items():
                    if (shard is None or shard == entry.shard) and target.matches(key):
                        self._cover(entry, watch)
            else:
                self._cover(self._entry(target), watch)
            self._load(watch)
            self._expect_acknowledged(watch)
            self._place([watch])
            self.rebalance_later()
        else:
            self._expect_acknowledged(watch)
        watch.readers.append(reader)
        return watch

    def covering(self, key: ServiceKey) -> list[Watch[Any]]:
        """Return the watches of a topic, which need not exist."""
        entry = self._entries.get(key)
        return self._matching(key) if entry is None else entry.watches

    def is_outdated(self, watch: Watch[Any]) -> bool:
        """Return whether any list of a watch lacks one of this client's acknowledged writes."""
        return any(True for _ in self._outdated(watch))

    def _outdated(self, watch: Watch[Any]) -> Iterator[_Entry]:
        target, acknowledged = watch.target, self._acknowledged
        for key in acknowledged.within(target) if isinstance(target, Pattern) else [target]:
            # Create the entry now instead of waiting for a push to create it. A lagging node may
            # not know the service yet, and would then send no push for it.
            entry = self._entry(key)
            if entry.view.position < acknowledged.of(key):
                yield entry

    def _expect_acknowledged(self, watch: Watch[Any]) -> None:
        """Mark a watch as stale until its lists include this client's acknowledged writes."""
        for entry in self._outdated(watch):
            for feed in watch.feeds_of(entry.shard):
                feed.expect(entry.view.key)
                watch.became_stale(self._runtime.wall_ms())

    def release[D: TopicDocument](self, watch: Watch[D], reader: Reader[D]) -> None:
        """Remove a reader; removing the last one ends the watch."""
        watch.readers.remove(reader)
        if watch.readers or self._closed is not None or watch.error is not None:
            return
        self._drop(watch)
        self.rebalance_later()

    def complete(
        self, topic: ServiceKey, received: ReceivedDocument, whole: ReceivedDocument
    ) -> None:
        """Replace a document that was pushed without its content (`received`) by the complete one
        (`whole`), both in memory and in the disk cache.
        """
        entry = self._entries.get(topic)
        if entry is not None and entry.view.complete(received, whole) and self.cache is not None:
            self.cache.mark(entry.view, self._cluster_id)

    def preload(
        self, watch: Watch[Any], lists: Mapping[ServiceKey, raw_pb2.RawGetResponse]
    ) -> None:
        """Give a watch all its first lists from another source. It is stale until it has feeds."""
        for key, found in lists.items():
            entry = self._entry(key)
            if not entry.view.loaded:
                documents = entry.view.read(found.instances, found.service_revision)
                change = entry.view.on_snapshot(LogPosition(found.epoch, found.revision), documents)
                if change is not None:
                    for reader in [
                        reader for candidate in entry.watches for reader in candidate.readers
                    ]:
                        reader.on_change(change)
        watch.was_whole = True
        # A feed that was requested earlier would not report that one of these lists is now empty.
        for feed in watch.feeds() if isinstance(watch.target, Pattern) else ():
            feed.stop()
            feed.watch_stream.ask(feed)

    def report_again(self, topic: ServiceKey) -> None:
        """Tell the nodes again which version of a topic this client uses, because a reader has
        accepted or rejected a version.
        """
        entry = self._entries.get(topic)
        if entry is None:
            return
        for watch in entry.watches:
            for feed in watch.feeds_of(entry.shard):
                if feed.watch_stream.applied.is_wanted:
                    feed.watch_stream.applied.note(entry.view, asyncio.get_running_loop().time())

    def send_reports(self) -> None:
        """Report without waiting for a heartbeat. A node asks only once, so a reader that applies
        changes late calls this.
        """
        if self._host is not None:
            self._host.send_reports()

    def close(self, error: SsGovernError) -> None:
        """End all watches. Their lists stay readable."""
        self._closed = error
        for timer in (self._rebalancing, self._falling_back, *self._keeping_old.values()):
            if timer is not None:
                timer.cancel()
        now_ms = self._runtime.wall_ms()
        for watch in self._watches.values():
            watch.became_stale(now_ms)
            watch.fail(error)

    def _entry(self, key: ServiceKey) -> _Entry:
        entry = self._entries.get(key)
        if entry is None:
            entry = self._entries[key] = _Entry(self.view_of(key), self._cluster_id)
            for watch in self._matching(key):
                self._cover(entry, watch)
        return entry

    def _matching(self, key: ServiceKey) -> list[Watch[Any]]:
        """Return the watches of the patterns that cover a topic."""
        return [
            watch
            for shard in (None, shard_of(*key))
            for pattern, watch in self._patterns.get(shard, {}).items()
            if pattern.matches(key)
        ]

    def _cover(self, entry: _Entry, watch: Watch[Any]) -> None:
        entry.watches.append(watch)
        watch.views[entry.view.key] = entry.view

    def _drop(self, watch: Watch[Any]) -> None:
        for feed in watch.feeds():
            feed.watch_stream.remove(feed)
        # Feeds refer to their watch, and a node collects no cycles among old objects.
        watch.serving, watch.coming = {}, {}
        if self._watches.get(watch.target) is not watch:
            return
        del self._watches[watch.target]
        if isinstance(watch.target, Pattern):
            del self._patterns[_only_shard(watch)][watch.target]
        for key in watch.views:
            entry = self._entries[key]
            entry.watches.remove(watch)
            if not entry.watches:
                del self._entries[key]

    def _load(self, watch: Watch[Any]) -> None:
        if self.cache is None:
            return
        if isinstance(watch.target, ShardPattern):
            # `was_whole` says whether the disk cache holds every topic that matches the pattern.
            # The loop below sets it only if at least one topic matches, but a `ShardPattern` often
            # matches none. So set it here too: an empty result that is known to be complete can be
            # used without asking a node.
            watch.was_whole = self.cache.has_all(watch.target)
        if isinstance(watch.target, Pattern):
            for kept in self.cache.load_matching(watch.target):
                watch.was_whole = self.cache.has_all(watch.target)
                self._restore(kept, watch)
        elif not self._entries[watch.target].view.loaded:
            kept_one = self.cache.load(watch.target)
            if kept_one is not None:
                self._restore(kept_one, watch)

    def _restore(self, kept: CachedList, watch: Watch[Any]) -> None:
        entry = self._entry(kept.key)
        if not entry.view.loaded:
            same = not self._cluster_id or kept.cluster_id == self._cluster_id
            entry.view.restore(kept.position if same else ORIGIN, kept.documents)
            entry.cluster_id = kept.cluster_id
            self._cached_cluster_id = self._cached_cluster_id or kept.cluster_id
            entry.kept = True
            watch.stale_since_ms = min(kept.written_at_ms, watch.stale_since_ms or 0)

    # --- placing feeds ---------------------------------------------------------------------

    def on_acknowledged(self, key: ServiceKey, position: LogPosition) -> None:
        """Record the position at which a node committed a change that this client made."""
        self._acknowledged.note(key, position, asyncio.get_running_loop().time())

    def on_cluster(self, cluster_id: bytes) -> None:
        """Record the cluster id that a node reported; discard positions from other clusters."""
        if cluster_id == self._cluster_id:
            return
        self._cluster_id = cluster_id
        self._acknowledged.clear()
        for entry in self._entries.values():
            if entry.cluster_id and entry.cluster_id != cluster_id:
                entry.view.forget_position()
            entry.cluster_id = cluster_id

    def on_map(self, changed: Container[ShardId] | None) -> None:
        """Move feeds to suitable nodes after the shard map has changed.

        `changed` holds the shards whose rows changed. It is None if the list of nodes changed,
        which may affect every shard.
        """
        self._place(
            watch
            for watch in self._watches.values()
            if changed is None or any(shard in changed for shard in watch.shards)
        )
        self.rebalance_later()

    def on_node_lost(self, watch_stream: WatchStream) -> None:
        """Mark a lost node's feeds as stale, and move them to other nodes."""
        watch_stream.on_disconnected()
        watches = dict.fromkeys(feed.watch for feed in watch_stream.feeds)
        for watch in watches:
            self._refresh(watch, self._runtime.wall_ms())
        self._place(watches)
        self.rebalance_later()

    def rebalance(self) -> None:
        """Move feeds to fewer or preferred nodes, if there are such nodes."""
        self._rebalancing = None
        host = self._host
        if host is None or self._closed is not None:
            return
        now_s = asyncio.get_running_loop().time()
        home = self._home(host.ranking, now_s)
        watches = self._watches.values()
        direct = [watch for watch in watches if not _is_for_home(watch, host.ranking, home, now_s)]
        shards = {shard: None for watch in direct for shard in watch.shards}
        feeds = (watch.latest_feed(shard) for watch in direct for shard in watch.shards)
        in_use = {feed.watch_stream.node_id: None for feed in feeds if feed is not None}
        self._place(watches, host.ranking.improve(shards, in_use, now_s))
        if host.ranking.avoids_any(now_s):
            self.rebalance_later()

    def rebalance_later(self) -> None:
        """Schedule a rebalance, because the best choice of nodes may have changed."""
        host = self._host
        if host is None or host.map.is_single or not self._watches or self._closed is not None:
            return
        if self._rebalancing is None:
            pause_s = self._runtime.rng.uniform(REBALANCE_FIRST_S, REBALANCE_LAST_S)
            self._rebalancing = asyncio.get_running_loop().call_later(pause_s, self.rebalance)

    def _home(self, ranking: NodeRanking, now_s: float) -> NodeId:
        return ranking.home(now_s) if len(self._watches) <= HOME_WATCHES_MAX else NOBODY

    def _place(self, watches: Iterable[Watch[Any]], only: Collection[NodeId] | None = None) -> None:
        """Choose a node for each shard of these watches that has no usable feed. If `only` is
        given, also move the feeds that belong at the home, and the others that are outside of it.

        Old feeds serve until the new ones are current.
        """
        host = self._host
        if host is None or not host.map or self._closed is not None:
            return
        ranking, now_s = host.ranking, asyncio.get_running_loop().time()
        home = self._home(ranking, now_s)

        def may_stay(watch: Watch[Any], shard: ShardId) -> bool:
            feed = watch.latest_feed(shard)
            if feed is None or not feed.wanted:
                return False
            node = feed.watch_stream.node_id
            if ranking.is_good(shard, node, now_s):
                feed.is_relayed = False
            elif not (feed.is_relayed and ranking.is_usable(node, now_s)):
                return False
            if only is None:
                return True
            is_for_home = feed.is_relayed or _is_for_home(watch, ranking, home, now_s)
            return node == home if is_for_home else node in only

        unplaced: list[tuple[Watch[Any], ShardId]] = []
        for watch in [candidate for candidate in watches if candidate.error is None]:
            lacking = [shard for shard in watch.shards if not may_stay(watch, shard)]
            if lacking and _is_for_home(watch, ranking, home, now_s):
                self._move_home(
                    watch, host.watch_stream_of(home), ranking.relays(home, lacking[0], now_s)
                )
            else:
                unplaced += ((watch, shard) for shard in lacking)
        if not unplaced:
            return
        shards = {shard: None for _, shard in unplaced}
        assigned = ranking.assign(shards, host.feeding() if only is None else only, now_s)
        moves: dict[tuple[Watch[Any], NodeId], list[ShardId]] = {}
        for watch, shard in unplaced:
            node, feed = assigned[shard], watch.latest_feed(shard)
            if node and (feed is None or feed.watch_stream.node_id != node):
                moves.setdefault((watch, node), []).append(shard)
        for (watch, node), moved in moves.items():
            self._move(watch, host.watch_stream_of(node), moved)

    def _move_home(self, watch: Watch[Any], watch_stream: WatchStream, is_relayed: bool) -> None:
        """Follow a watch at the home. Its feed may be there already, if the shard has left."""
        [shard] = watch.shards
        feed = watch.latest_feed(shard)
        if feed is None or feed.watch_stream is not watch_stream:
            self._move(watch, watch_stream, [shard])
            feed = watch.latest_feed(shard)
        assert feed is not None, "`_move` leaves a feed at that node"
        if is_relayed and not feed.is_relayed:
            feed.is_relayed = True
            watch_stream.ask(feed)

    def _move(self, watch: Watch[Any], watch_stream: WatchStream, shards: list[ShardId]) -> None:
        moved: list[ShardId] = []
        for shard in shards:
            self._relieve(watch.coming.pop(shard, None), shard)
            serving = watch.serving.get(shard)
            if serving is None or serving.watch_stream is not watch_stream:
                moved.append(shard)
        if moved:
            feed = Feed(watch, watch_stream, moved)
            watch.coming.update(dict.fromkeys(moved, feed))
            watch_stream.add(feed)
        self._narrow(watch)

    def _relieve(self, feed: Feed | None, shard: ShardId) -> None:
        """Remove a shard from a feed, and end the feed if it has no shards left."""
        if feed is not None:
            feed.shards.pop(shard, None)
            if not feed.shards:
                feed.watch_stream.remove(feed)

    def _narrow(self, watch: Watch[Any]) -> None:
        """Recheck a watch's feeds after shards were taken away from them. A feed that was waiting
        only for those shards is now up to date, and is marked as current.
        """
        for feed in watch.feeds():
            if feed.narrow():
                self.on_settled(feed)

    def _refresh(self, watch: Watch[Any], now_ms: int) -> None:
        if watch.is_connected:
            watch.became_current()
            if self.cache is not None and isinstance(watch.target, Pattern):
                self.cache.mark_all(watch.target)
        else:
            watch.became_stale(now_ms)

    # --- FeedOwner -------------------------------------------------------------------------

    @property
    def is_single(self) -> bool:
        """Whether there is only one node, so that requests need no shard mask."""
        return self._host is None or self._host.map.is_single

    def on_settled(self, feed: Feed) -> None:
        """Mark a feed as current, and let it replace the previous feeds of its shards."""
        feed.is_current = True
        watch = feed.watch
        for shard in feed.shards:
            if watch.coming.get(shard) is feed:
                del watch.coming[shard]
                self._relieve(watch.serving.get(shard), shard)
                watch.serving[shard] = feed
        self._narrow(watch)
        if watch.is_connected and not watch.coming:
            watch.refused_by.clear()
        self._refresh(watch, self._runtime.wall_ms())

    def on_moved(self, feed: Feed, error: SsGovernError) -> None:
        """Request a new shard map, because a node has replied that it does not hold all the shards
        of this feed. If it has refused to relay them, move the feed.
        """
        self._refresh(feed.watch, self._runtime.wall_ms())
        if self._host is None:
            return
        self._host.want_map()
        if feed.is_relayed and feed.wanted:
            self._leave_home(self._host.ranking, feed, error)

    def _leave_home(self, ranking: NodeRanking, feed: Feed, error: SsGovernError) -> None:
        loop, rng, watch = asyncio.get_running_loop(), self._runtime.rng, feed.watch
        pause_s = rng.uniform(REBALANCE_FIRST_S, REBALANCE_LAST_S)
        until_s = math.inf if "crowded" in error.fields else loop.time() + pause_s
        shard = watch.shards[0] if error.code is ErrorCode.SHARD_UNAVAILABLE else None
        ranking.on_refused(feed.watch_stream.node_id, shard, until_s)
        feed.is_relayed = False
        self.rebalance_later()
        if ranking.home(loop.time()) or not watch.is_loaded:
            self._place([watch])
        elif self._falling_back is None:
            # All clients lose their homes together if the cluster has no majority.
            self._falling_back = loop.call_later(rng.uniform(0.0, FALL_BACK_S), self._fall_back)

    def _fall_back(self) -> None:
        self._falling_back = None
        self._place(self._watches.values())

    def on_interrupted(self, feed: Feed) -> None:
        """Mark a watch as stale, because the node of its relayed feed has lost the holders."""
        self._refresh(feed.watch, self._runtime.wall_ms())

    def service_at(self, home: NodeId) -> str:
        """Return the client's service if it has chosen its home for that, and else ""."""
        return "" if self._host is None else self._host.ranking.service_at(home)

    def on_refused(self, feed: Feed, error: SsGovernError) -> None:
        """Handle a rejected subscription by failing its watch.

        If the error is a denied permission, first try the other nodes that hold the shard.
        """
        watch = feed.watch
        if error.code is ErrorCode.PERMISSION_DENIED and self._ask_others(feed):
            self._refresh(watch, self._runtime.wall_ms())
            return
        # A feed of rules reports its own refusal, which often only follows that of the instances.
        is_of_rules = isinstance(watch.target, ShardPattern) and watch.target.features
        if not is_of_rules and self.note_refusal(error.message):
            _logger.warning("subscription to %s was refused: %s", watch.target, error)
        self._drop(watch)
        # Mark the watch as stale from now on. Until now another node may have kept it current.
        watch.became_stale(self._runtime.wall_ms())
        watch.fail(error)

    def note_refusal(self, reason: str) -> bool:
        """Return whether to log a refusal. One missing right fails several requests, repeatedly."""
        now_s = asyncio.get_running_loop().time()
        if now_s >= self._refusals_until_s:
            self._refusals, self._refusals_until_s = set(), now_s + _REFUSALS_KEPT_S
        is_new = reason not in self._refusals
        self._refusals.add(reason)
        return is_new

    def _ask_others(self, feed: Feed) -> bool:
        """Move the shards of a rejected feed to other nodes that hold them.

        Returns False if some shard has no such node left to try.
        """
        host = self._host
        if host is None:
            return False
        watch = feed.watch
        watch.refused_by[feed.watch_stream.node_id] = None
        now_s = asyncio.get_running_loop().time()
        wanted: dict[NodeId, list[ShardId]] = {}
        for shard in feed.shards:
            row = host.map.rows.get(shard)
            others = [
                node
                for node in (row.holders if row is not None else ())
                if node not in watch.refused_by and host.ranking.is_good(shard, node, now_s)
            ]
            if not others:
                return False
            wanted.setdefault(host.ranking.best(others), []).append(shard)
        for shard in list(feed.shards):
            for relied_on in (watch.serving, watch.coming):
                if relied_on.get(shard) is feed:
                    del relied_on[shard]
            self._relieve(feed, shard)
        for node, shards in wanted.items():
            self._move(watch, host.watch_stream_of(node), shards)
        return True

    def on_rejected_everywhere(self, error: SsGovernError) -> None:
        """Fail the watches that have no list yet, because all nodes reject this client."""
        for watch in [candidate for candidate in self._watches.values() if not candidate.is_loaded]:
            self._drop(watch)
            watch.fail(error)

    def on_read(
        self, watch_stream: FeedSource, key: ServiceKey, answer: raw_pb2.RawGetResponse
    ) -> None:
        """Apply a list that was fetched with a GET request."""
        position = LogPosition(answer.epoch, answer.revision)
        entry = self._wanted(key_to_wire(key))
        if entry is not None:
            instances = entry.view.read(answer.instances, answer.service_revision)
            outcome = entry.view.on_snapshot(position, instances)
            if answer.HasField("companions"):
                _note_companions(entry.view, position, answer.companions)
            self._after_update(watch_stream, entry, outcome, position)

    def loaded_of(self, feed: Feed) -> list[ServiceKey]:
        """Return the feed's services that are loaded, or that this client has written to."""
        return [
            key
            for key, view in feed.watch.views.items()
            if (view.loaded or self._acknowledged.of(key) != ORIGIN)
            and shard_of(*key) in feed.shards
        ]

    def known_of(self, feed: Feed) -> tuple[list[native_pb2.KnownService], list[ServiceKey]]:
        """Return the positions from which a feed's services resume, as many as fit into one
        subscription request. The second list has the services that did not fit.

        For a pattern, the first list also includes the services that have no position. Naming them
        makes the node send their instance lists, even if those lists have become empty.
        """
        named: list[native_pb2.KnownService] = []
        left_out: list[ServiceKey] = []
        named_bytes = 0
        for key in self.loaded_of(feed):
            position = feed.watch.views[key].known
            if position == ORIGIN and not isinstance(feed.watch.target, Pattern):
                continue
            known = native_pb2.KnownService(
                service=key_to_wire(key), epoch=position.epoch, revision=position.revision
            )
            named_bytes += known.ByteSize() + 4
            if named_bytes > KNOWN_BYTES_MAX:
                left_out.append(key)
            else:
                named.append(known)
        return named, left_out

    # --- pushes ----------------------------------------------------------------------------

    def on_push(self, watch_stream: WatchStream, type_: int, body: bytes) -> None:
        """Apply a push from a node. Unknown message types are ignored."""
        if type_ == MessageType.DELTA:
            self._on_delta(watch_stream, decode(raw_pb2.RawDelta, body))
        elif type_ == MessageType.SNAPSHOT:
            self._on_snapshot(watch_stream, decode(raw_pb2.RawSnapshot, body))
        elif type_ == MessageType.CURRENT:
            self._on_current(watch_stream, decode(native_pb2.Current, body))
        elif type_ == MessageType.INTERRUPTED:
            watch_stream.interrupt(decode(native_pb2.Interrupted, body).subscription_ids)

    def _on_snapshot(self, watch_stream: WatchStream, push: raw_pb2.RawSnapshot) -> None:
        entry = self._wanted(push.service)
        if entry is not None:
            position = LogPosition(push.epoch, push.revision)
            instances = entry.view.read(push.instances, push.service_revision)
            outcome = entry.view.on_snapshot(position, instances)
            if push.HasField("companions"):
                _note_companions(entry.view, position, push.companions)
            self._after_update(watch_stream, entry, outcome, position)

    def _on_delta(self, watch_stream: WatchStream, push: raw_pb2.RawDelta) -> None:
        entry = self._wanted(push.service)
        if entry is None:
            return
        position = LogPosition(push.epoch, push.revision)
        waiting = _waiting_for(watch_stream, entry)
        if waiting and (overtaken := [f for f in waiting if f.is_overtaken(entry.shard, position)]):
            for feed in overtaken:
                watch_stream.ask(feed)
            return
        # For speed, copy the protobuf containers to lists by slicing them. A loop directly over
        # such a container ends with an internal IndexError, which is slow.
        upserted = entry.view.read(push.upserted[:], push.service_revision)
        outcome = entry.view.on_delta(push.since, position, upserted, push.removed[:])
        if push.HasField("companions"):
            _note_companions(entry.view, position, push.companions)
        self._after_update(watch_stream, entry, outcome, position)

    def _on_current(self, watch_stream: WatchStream, push: native_pb2.Current) -> None:
        entry = self._wanted(push.service)
        if entry is not None:
            position = LogPosition(push.epoch, push.revision)
            self._after_update(watch_stream, entry, entry.view.on_current(position), position)

    def _wanted(self, wire_key: model_pb2.ServiceKey) -> _Entry | None:
        key = key_from_wire(wire_key)
        entry = self._entries.get(key)
        if entry is None and self._matching(key):
            entry = self._entry(key)
        # The entry is None if the push was sent before the node processed our unsubscribe.
        return entry

    def _after_update(
        self,
        watch_stream: FeedSource,
        entry: _Entry,
        outcome: Change[Any] | Gap | None,
        position: LogPosition,
    ) -> None:
        view = entry.view
        if watch_stream.applied.is_wanted:
            watch_stream.applied.note(view, asyncio.get_running_loop().time())
        if outcome is GAP:
            self._repair(entry)
        elif not view.has_gap:
            for feed in _waiting_for(watch_stream, entry):
                acknowledged = self._acknowledged.of(view.key)
                feed.on_received(view.key, entry.shard, position, view.position, acknowledged)
                if feed.is_settled:
                    self.on_settled(feed)
        if isinstance(outcome, Change):
            for watch in entry.watches:
                for reader in watch.readers:
                    reader.on_change(outcome)
        if (
            self.cache is not None
            and view.loaded
            and (isinstance(outcome, Change) or not entry.kept)
        ):
            entry.kept = True
            self.cache.mark(view, self._cluster_id)
        if view.keeps_old and view.key not in self._keeping_old:
            self._keeping_old[view.key] = asyncio.get_running_loop().call_later(
                limits.RESTORE_GRACE_MS / 1000.0, self._drop_old, view.key
            )
        if not view.is_empty:
            self._empty.pop(view.key, None)
        elif view.key not in self._empty:
            # Each new feed confirms the empty views, which must not postpone their eviction.
            self._on_empty(view.key)

    def _drop_old(self, key: ServiceKey) -> None:
        del self._keeping_old[key]
        entry = self._entries.get(key)
        if entry is not None and (change := entry.view.drop_old()) is not None:
            for reader in [reader for watch in entry.watches for reader in watch.readers]:
                reader.on_change(change)
            if self.cache is not None:
                self.cache.mark(entry.view, self._cluster_id)

    def _on_empty(self, key: ServiceKey) -> None:
        """Record that a service is empty, and evict services that have long been empty."""
        now_s = asyncio.get_running_loop().time()
        empty = self._empty
        empty[key] = now_s
        while now_s - empty[oldest := next(iter(empty))] > EMPTY_KEPT_S:
            del empty[oldest]
            entry = self._entries.get(oldest)
            if entry is None or not entry.view.is_empty:
                continue
            if not all(watch.may_forget for watch in entry.watches):
                empty[oldest] = now_s
                continue
            del self._entries[oldest]
            for watch in entry.watches:
                del watch.views[oldest]
            if self.cache is not None:
                self.cache.forget(oldest)

    def _repair(self, entry: _Entry) -> None:
        """Fetch a service's whole list again, by resubscribing its feeds, because a change was
        missed.
        """
        _logger.info("%s: a change is missing, asking for the whole list", entry.view.key)
        now_ms = self._runtime.wall_ms()
        for watch in entry.watches:
            for feed in watch.feeds_of(entry.shard):
                feed.stop()
                feed.watch_stream.ask(feed)
            watch.became_stale(now_ms)


def _is_for_home(watch: Watch[Any], ranking: NodeRanking, home: NodeId, now_s: float) -> bool:
    if not (home and watch.is_relayable):
        return False
    shard = watch.shards[0]
    return ranking.is_good(shard, home, now_s) or ranking.relays(home, shard, now_s)


def _only_shard(watch: Watch[Any]) -> ShardId | None:
    return watch.shards[0] if isinstance(watch.target, ShardPattern) else None


def _note_companions(view: TopicView[Any], at: LogPosition, sent: native_pb2.Companions) -> None:
    view.on_companions(at, ((companion.name, companion.revision) for companion in sent.topics))


def _waiting_for(watch_stream: FeedSource, entry: _Entry) -> list[Feed]:
    """Return the service's feeds on this node that are not current yet."""
    shard = entry.shard
    return [
        feed
        for watch in entry.watches
        for feed in (watch.serving.get(shard), watch.coming.get(shard))
        if feed is not None and feed.watch_stream is watch_stream and not feed.is_current
    ]
