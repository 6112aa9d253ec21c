"""The state of one subscribed service or pattern, and of the feeds that supply it.

A feed is a subscription at one node. All readers of the same service or pattern in a client share
one watch; `watches.py` chooses the nodes for its feeds. Invariant: a watch is current while each of
its shards has a current feed.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any, Protocol

from ssgovern.errors import SsGovernError
from ssgovern.model import (
    ORIGIN,
    SHARDS,
    Instance,
    LogPosition,
    NodeId,
    Pattern,
    ServiceKey,
    ShardId,
    shard_of,
)
from ssgovern.sdk.client.subscriptions.applied import AppliedReports
from ssgovern.sdk.client.subscriptions.view import TopicView
from ssgovern.sdk.client.values import Change, TopicDocument
from ssgovern.transport.signal import Signal

type Target = ServiceKey | Pattern


@dataclass(frozen=True, slots=True)
class ShardPattern(Pattern):
    """A pattern of the form `@SERVICE/...`, which is followed only in the shard of SERVICE."""

    features: str = ""
    """The features that this client supports. They are sent to the node with the subscription."""


def _shards_of(target: Target) -> list[ShardId]:
    if isinstance(target, ShardPattern):
        return [shard_of(target.namespace, target.group, target.prefix)]
    if isinstance(target, Pattern):
        return [ShardId(number) for number in range(SHARDS)]
    return [shard_of(*target)]


class Reader[D: TopicDocument](Protocol):
    """A consumer of the changes of a watch."""

    def on_change(self, change: Change[D]) -> None:
        """Handle one change; changes arrive in order."""

    def on_ended(self) -> None:
        """Handle the end of the watch, because it failed or the client was closed."""


class Watch[D: TopicDocument = Instance]:
    """The client's subscription to one service or pattern, shared by all that read it."""

    __slots__ = (
        "coming",
        "error",
        "readers",
        "refused_by",
        "serving",
        "settled",
        "shards",
        "stale_since_ms",
        "target",
        "views",
        "was_whole",
    )

    def __init__(self, target: Target, now_ms: int) -> None:
        self.target = target
        self.views: dict[ServiceKey, TopicView[D]] = {}
        self.shards = _shards_of(target)
        self.serving: dict[ShardId, Feed] = {}
        """Per shard, the feed that currently supplies its updates."""
        self.coming: dict[ShardId, Feed] = {}
        """Per shard, a new feed that will replace the serving one once it has caught up."""
        self.readers: list[Reader[D]] = []
        self.refused_by: dict[NodeId, None] = {}
        """Nodes that denied permission since the watch was last fully current."""
        self.stale_since_ms: int | None = now_ms
        self.error: SsGovernError | None = None
        self.was_whole = False
        """For a pattern: whether all its services were ever loaded, from nodes or the cache."""
        self.settled = Signal()
        """Set while the watch is current, and permanently once it has failed."""

    def __repr__(self) -> str:
        state = "current" if self.is_current else f"stale since {self.stale_since_ms}"
        return f"<Watch {self.target} {state} readers={len(self.readers)}>"

    @property
    def is_current(self) -> bool:
        """Whether the watch is currently receiving updates, so that its views are not stale."""
        return self.stale_since_ms is None

    @property
    def is_relayable(self) -> bool:
        """Whether a node that lacks the watch's shard can serve it."""
        return isinstance(self.target, (ServiceKey, ShardPattern))

    @property
    def is_connected(self) -> bool:
        """Whether each of the watch's shards has a feed that is delivering updates."""
        fed = dict.fromkeys(self.serving.values())
        return len(self.serving) == len(self.shards) and all(feed.is_current for feed in fed)

    def feeds(self) -> list[Feed]:
        """Return all feeds, each once."""
        return list(dict.fromkeys([*self.serving.values(), *self.coming.values()]))

    def latest_feed(self, shard: ShardId) -> Feed | None:
        """Return a shard's newest feed: the one about to take over, else the serving one."""
        return self.coming.get(shard) or self.serving.get(shard)

    def feeds_of(self, shard: ShardId) -> list[Feed]:
        """Return a shard's serving feed and the feed about to replace it, as far as they exist."""
        found = (self.serving.get(shard), self.coming.get(shard))
        return [feed for feed in found if feed is not None]

    @property
    def is_loaded(self) -> bool:
        """Whether there is a list to show, current or not.

        A pattern counts as loaded only once all its services have been loaded. It is not enough
        that other watches happen to have loaded some of them.
        """
        if isinstance(self.target, Pattern):
            return self.was_whole
        return any(view.loaded for view in self.views.values())

    @property
    def may_forget(self) -> bool:
        """Whether the views of empty services may be evicted."""
        return isinstance(self.target, Pattern) and self.is_current and not self.coming

    def became_current(self) -> None:
        self.stale_since_ms = None
        self.was_whole = True
        self.settled.set()

    def became_stale(self, now_ms: int) -> None:
        if self.stale_since_ms is None:
            self.stale_since_ms = now_ms
            self.settled.clear()

    def fail(self, error: SsGovernError) -> None:
        self.error = error
        self.settled.set()
        for reader in self.readers:
            reader.on_ended()


class FeedSource(Protocol):
    """The node that a feed is subscribed at; implemented by `feeds.WatchStream`."""

    applied: AppliedReports

    node_id: NodeId

    def ask(self, feed: Feed) -> None:
        """Send the feed's subscribe request again, and start over with its answer."""

    def lags(self, feed: Feed) -> None:
        """Start polling the feed's node, which is behind, until it has caught up."""

    def remove(self, feed: Feed) -> None:
        """Unsubscribe from a feed."""


class Feed:
    """One subscription at one node, which supplies a watch with the updates of some shards."""

    __slots__ = (
        "awaited",
        "behind",
        "is_current",
        "is_relayed",
        "outdated",
        "received",
        "shards",
        "subscription_id",
        "wanted",
        "watch",
        "watch_stream",
    )

    def __init__(self, watch: Watch[Any], watch_stream: FeedSource, shards: list[ShardId]) -> None:
        self.watch = watch
        self.watch_stream = watch_stream
        self.shards = dict.fromkeys(shards)
        """The shards that this feed supplies to the watch, or will supply once it has caught up."""
        self.subscription_id: int | None = None
        self.awaited: dict[ServiceKey, None] | None = None
        """The services that the node has yet to send, or None while it is unknown which they are.
        """
        self.received: dict[ServiceKey, None] | None = None
        """For a pattern: the services received so far, while it is unknown which ones to expect."""
        self.behind: dict[ShardId, tuple[LogPosition, ServiceKey]] = {}
        """The shards in which the node's copy is behind.

        Each value is the position that the node must reach, and a service that the client polls to
        learn the node's position.
        """
        self.outdated: dict[ServiceKey, None] = {}
        """Services for which the node's list lacks one of this client's acknowledged writes."""
        self.is_current = False
        self.is_relayed = False
        """Whether the node lacks the shard, and is asked to follow it at a holder."""
        self.wanted = True

    def __repr__(self) -> str:
        state = "current" if self.is_current else f"awaited={self.awaited} behind={self.behind}"
        state += f" outdated={list(self.outdated)}" if self.outdated else ""
        return f"<Feed {self.watch.target} node={self.watch_stream.node_id} {state}>"

    @property
    def is_settled(self) -> bool:
        """Whether the node has sent an up-to-date list of every service."""
        return self.awaited is not None and not (self.awaited or self.behind or self.outdated)

    def restart(self) -> None:
        """Reset progress for a new subscribe request."""
        self.is_current = False
        self.behind.clear()
        self.outdated.clear()
        if isinstance(self.watch.target, Pattern):
            self.awaited, self.received = None, {}
        else:
            self.awaited = {self.watch.target: None}

    def stop(self) -> None:
        """Mark the feed as unsubscribed.

        From then on the feed counts as stale, even if the node still pushes the same services
        because another feed subscribes to them.
        """
        self.is_current = False
        self.awaited = self.received = None

    def narrow(self) -> bool:
        """Stop waiting for services whose shards have been reassigned to other feeds.

        Return True if the feed was waiting and now has nothing left to wait for.
        """
        if self.is_current or not (self.awaited or self.behind or self.outdated):
            return False
        shards = self.shards
        self.outdated = {key: None for key in self.outdated if shard_of(*key) in shards}
        self.behind = {shard: at for shard, at in self.behind.items() if shard in shards}
        if self.awaited:
            self.awaited = {key: None for key in self.awaited if shard_of(*key) in shards}
        return self.is_settled

    def on_received(
        self,
        key: ServiceKey,
        shard: ShardId,
        at: LogPosition,
        known: LogPosition,
        acknowledged: LogPosition = ORIGIN,
    ) -> None:
        """Record that the node sent a service at position `at`.

        `known` is the view's position, and `acknowledged` is the position of this client's last
        write to the service.
        """
        if at < acknowledged:
            self.expect(key)
        else:
            self.outdated.pop(key, None)
        if self.received is not None:
            self.received[key] = None
        if self.awaited is not None:
            self.awaited.pop(key, None)
        target = self.behind.get(shard)
        if at < known and (target is None or target[0] < known):
            self.behind[shard] = known, key
            self.watch_stream.lags(self)
        elif self.is_overtaken(shard, at):
            # The shard has a new epoch, so our lists may include changes that the new primary has
            # discarded. Subscribe again to get correct lists.
            self.watch_stream.ask(self)
        elif target is not None and at >= target[0]:
            # All services of a shard share one sequence of revisions, so a push for any of them
            # shows that the node has caught up.
            del self.behind[shard]

    def expect(self, key: ServiceKey) -> None:
        """Note that this client has written to the service `key`.

        The feed counts as stale until the node sends a list that includes the write.
        """
        self.is_current = False
        self.outdated[key] = None
        self.watch_stream.lags(self)

    def is_overtaken(self, shard: ShardId, at: LogPosition) -> bool:
        """Whether a node that was behind our view has now reached a newer epoch than the view's.

        If so, the view may have applied entries that the new epoch's log lacks, and deltas would
        not undo those entries.
        """
        target = self.behind.get(shard)
        return target is not None and at.epoch > target[0].epoch
