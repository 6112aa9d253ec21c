"""Subscribers that a node serves from its own copies of topics, such as polling programs (ADR 99).

The node follows each topic once, through a client of its own: its *relay*. The holder of the topic
neither lists a relay nor waits for it. Instead, each node answers for the subscribers of its relay,
and a wait asks every node anyway.

Invariant: a wait succeeds only if the node's copies include the change, so that a subscriber that
arrives afterwards cannot get an older state.
"""

from __future__ import annotations

from collections.abc import Collection
from typing import NamedTuple, Protocol

from ssgovern.model import ORIGIN, LogPosition, ServiceKey
from ssgovern.model.topics import UNVERSIONED, Usage
from ssgovern.server.service.receiver import SubscriberIdentity

RELAY_ROLE = "relay"
"""The role that a node's relay reports to the holders of its topics."""


class Confirmation(NamedTuple):
    """How far a subscriber has applied one topic."""

    position: LogPosition
    usage: Usage = UNVERSIONED


UNCONFIRMED = Confirmation(ORIGIN)


class RelayedSubscriber(Protocol):
    """One program's subscriptions to services, or to configuration items."""

    lagging_since_s: float | None
    """When the oldest change arrived that the program has not confirmed."""

    @property
    def who(self) -> SubscriberIdentity:
        """The program's identity."""

    def topics(self) -> Collection[ServiceKey]:
        """Return the services or items that the program follows, without their rules."""

    def confirmation(self, topic: ServiceKey) -> Confirmation | None:
        """Return what the program has confirmed of a topic, or None if it does not follow that."""


class Relay(Protocol):
    """A node's shared copies of topics, and their subscribers."""

    def subscribers(self) -> Collection[RelayedSubscriber]:
        """Return all subscribers."""

    def subscribers_of(self, topic: ServiceKey) -> Collection[RelayedSubscriber]:
        """Return the subscribers of one topic."""

    def target(self, topic: ServiceKey, position: LogPosition) -> LogPosition | None:
        """Return the position that a subscriber must confirm to satisfy a wait for `position`.

        Returns None until the copies are known to include every change up to `position`.
        """


class Relays(list[Relay]):
    """The `Relay` of a whole node: that of its polling programs, and that of its ports."""

    def subscribers(self) -> Collection[RelayedSubscriber]:
        """Return all subscribers."""
        return [subscriber for relay in self for subscriber in relay.subscribers()]

    def subscribers_of(self, topic: ServiceKey) -> Collection[RelayedSubscriber]:
        """Return the subscribers of one topic."""
        return [subscriber for relay in self for subscriber in relay.subscribers_of(topic)]

    def target(self, topic: ServiceKey, position: LogPosition) -> LogPosition | None:
        """Return the position, or None until all copies include it."""
        return None if any(relay.target(topic, position) is None for relay in self) else position


class RelayedWait:
    """The part of a wait that concerns the relay's subscribers."""

    __slots__ = ("_key", "_laggards", "target")

    def __init__(self, key: ServiceKey) -> None:
        self._key = key
        self._laggards: dict[RelayedSubscriber, None] = {}
        self.target: LogPosition | None = None
        """The last result of `Relay.target`."""

    def lags(self, confirmed: Confirmation | None) -> bool:
        """Whether a subscriber with this confirmation keeps the wait from succeeding."""
        return confirmed is not None and (self.target is None or confirmed.position < self.target)

    def is_held_up(self, relay: Relay, position: LogPosition) -> bool:
        """Whether the copies, or a subscriber that lagged earlier, still lack a position.

        Unlike `is_applied`, this does not look at all subscribers.
        """
        self.target = relay.target(self._key, position)
        while self.target is not None and self._laggards:
            if self.lags(next(reversed(self._laggards)).confirmation(self._key)):
                return True
            self._laggards.popitem()
        return self.target is None

    def is_applied(self, relay: Relay) -> bool:
        """Whether all subscribers have confirmed the target. Call `is_held_up` first."""
        key = self._key
        found = (
            subscriber
            for subscriber in relay.subscribers_of(key)
            if self.lags(subscriber.confirmation(key))
        )
        self._laggards = dict.fromkeys(found)
        return not self._laggards

    def on_progress(self, subscriber: RelayedSubscriber) -> bool:
        """Note that a subscriber has confirmed something, or left. Return whether it was last."""
        if subscriber not in self._laggards or self.lags(subscriber.confirmation(self._key)):
            return False
        del self._laggards[subscriber]
        return not self._laggards
