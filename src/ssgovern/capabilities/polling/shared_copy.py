"""What the node's shared copies of services and of items have in common."""

from __future__ import annotations

import asyncio
import math
from abc import abstractmethod
from collections.abc import Callable, Coroutine, Iterator
from typing import Any, NamedTuple

from ssgovern.capabilities.polling.subscriber import PollingSubscriber
from ssgovern.model import LogPosition, ServiceKey
from ssgovern.sdk.client.registry import Registry
from ssgovern.sdk.client.subscriptions.watch import Watch
from ssgovern.sdk.client.values import Change
from ssgovern.server.api.topics.cache import CacheEntry
from ssgovern.server.service.min_positions import MinPositions


class CopyContext(NamedTuple):
    """What a copy may use."""

    relay: Registry
    """The node's client through which it follows, in the copy's namespace."""
    start: Callable[[Coroutine[None, None, None]], asyncio.Task[None]]
    min_positions: MinPositions
    """A lagging replica may send a new copy that lacks a change which a wait has confirmed."""


class SharedCopy(CacheEntry):
    """One subscription of the node, for all programs that follow its topic."""

    def __init__(self, key: ServiceKey, context: CopyContext) -> None:
        super().__init__()
        self.key = key
        self.context = context
        self.is_loaded = False
        self.has_failed = False
        """Whether the subscription was rejected. The node then replaces the copy."""
        self.is_closed = False
        self.complete_s = -math.inf
        """The copy is known to have every change that was committed before this time."""

    def __repr__(self) -> str:
        return f"<{type(self).__name__} {self.key} loaded={self.is_loaded}>"

    @property
    def must_end(self) -> bool:
        return self.has_failed

    @abstractmethod
    def subscribers_of(self, topic: ServiceKey) -> Iterator[PollingSubscriber]:
        """Yield the programs that get a topic from this copy, some possibly twice."""

    @abstractmethod
    def watches(self) -> list[Watch[Any]]:
        """Return the subscriptions of a loaded copy."""

    @abstractmethod
    def covers(self, topic: ServiceKey) -> bool:
        """Whether the copy includes a topic, which need not exist."""

    @abstractmethod
    def standing(self, topic: ServiceKey) -> tuple[LogPosition, bool]:
        """Return the position at which programs get a topic now, and whether it exists there."""

    @abstractmethod
    def on_change(self, change: Change[Any]) -> None:
        """Handle a push."""

    def on_ended(self) -> None:
        """Handle the end of a subscription. Programs keep what they have."""
        self.has_failed = True

    @abstractmethod
    def close(self) -> None:
        """End the subscription, and wake the programs so that they follow a new copy."""
