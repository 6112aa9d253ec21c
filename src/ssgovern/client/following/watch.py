"""One standing question of a client: a service or a pattern, and how far it is answered.

Shared by all readers in this process that ask the same. Refuses to know nodes; `watches` decides
where its shards are subscribed to. Invariant: it is current while each of its shards has a
current feed.
"""

from __future__ import annotations

import asyncio
from typing import Protocol, TypeAlias

from ssgovern.client.following.feeds import Feed
from ssgovern.client.following.view import ServiceView
from ssgovern.client.values import Change
from ssgovern.errors import SsGovernError
from ssgovern.model import SHARDS, NodeId, Pattern, ServiceKey, ShardId, shard_of

Target: TypeAlias = ServiceKey | Pattern


class Reader(Protocol):
    """One who reads the changes of a watch."""

    def on_change(self, change: Change) -> None:
        """Take one change; called in their order."""

    def on_ended(self) -> None:
        """The watch failed or the client was closed."""


class Watch:
    """One standing question, shared by its readers."""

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
        self.views: dict[ServiceKey, ServiceView] = {}
        self.shards = (
            [ShardId(number) for number in range(SHARDS)]
            if isinstance(target, Pattern)
            else [shard_of(*target)]
        )
        self.serving: dict[ShardId, Feed] = {}
        """The feed each shard relies on."""
        self.coming: dict[ShardId, Feed] = {}
        """The feed that is to take over when it is current."""
        self.readers: list[Reader] = []
        self.refused_by: dict[NodeId, None] = {}
        """Nodes that denied the right to it since it was whole."""
        self.stale_since_ms: int | None = now_ms
        self.error: SsGovernError | None = None
        self.was_whole = False
        """Of a pattern: all its services were there once, in this life or an earlier one."""
        self.settled = asyncio.Event()
        """Set while the watch is current, and for good once it failed."""

    def __repr__(self) -> str:
        state = "current" if self.is_current else f"stale since {self.stale_since_ms}"
        return f"<Watch {self.target} {state} readers={len(self.readers)}>"

    @property
    def is_current(self) -> bool:
        """Whether nodes keep the views up to date at present."""
        return self.stale_since_ms is None

    @property
    def is_fed(self) -> bool:
        """Whether every shard has a current feed."""
        fed = dict.fromkeys(self.serving.values())
        return len(self.serving) == len(self.shards) and all(feed.is_current for feed in fed)

    def feeds(self) -> list[Feed]:
        """Return all feeds, each once."""
        return list(dict.fromkeys([*self.serving.values(), *self.coming.values()]))

    def feeds_of(self, shard: ShardId) -> list[Feed]:
        """Return the feeds of a shard: none, one or two."""
        found = (self.serving.get(shard), self.coming.get(shard))
        return [feed for feed in found if feed is not None]

    @property
    def is_loaded(self) -> bool:
        """Whether there is a list to show, current or not.

        Of a pattern: what other watches know of some of its services is not a list of all.
        """
        if isinstance(self.target, Pattern):
            return self.was_whole
        return any(view.loaded for view in self.views.values())

    @property
    def may_forget(self) -> bool:
        """Whether a service without instances is as good as one that was never heard of."""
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
