"""The node as a subscriber, in place of the clients of other products' ports.

These clients confirm nothing. A wait therefore ends once the copies that they read have the change.
"""

from __future__ import annotations

from collections.abc import Collection

from ssgovern.model import ORIGIN, LogPosition, ServiceKey, SessionId
from ssgovern.sdk.client.admin.subscribers import NODE_CLIENT_NAME
from ssgovern.server.api.foreign.port_topics import CachedTopic, ItemCache, ServiceCache
from ssgovern.server.api.topics.cache import TopicCache
from ssgovern.server.service.receiver import SubscriberIdentity
from ssgovern.server.service.relayed import Confirmation, RelayedSubscriber


class PortSubscriber:
    """The ports' `Relay`, and its only subscriber."""

    lagging_since_s: float | None = None

    def __init__(
        self, cache: TopicCache, services: ServiceCache, items: ItemCache, address: str
    ) -> None:
        self._cache, self._services, self._items = cache, services, items
        self._address = address

    @property
    def who(self) -> SubscriberIdentity:
        """The identity of the node's relay."""
        assert self._cache.relay is not None, "only a node that follows a topic is listed"
        session_id = SessionId(self._cache.relay.session.id)
        return SubscriberIdentity(session_id, NODE_CLIENT_NAME, self._address)

    def topics(self) -> Collection[ServiceKey]:
        """Return the services and items that the ports follow by name."""
        targets = [topic.watch.target for topic in self._services]
        targets += [topic.watch.target for topic in self._items]
        return [target for target in targets if isinstance(target, ServiceKey)]

    def confirmation(self, topic: ServiceKey) -> Confirmation | None:
        """Return the position of a topic's copy, or None if no port can read one."""
        for watch in () if self._cache.relay is None else self._cache.relay.watches.covering(topic):
            if watch.is_loaded and any(isinstance(reader, CachedTopic) for reader in watch.readers):
                view = watch.views.get(topic)
                return Confirmation(ORIGIN if view is None else view.position)
        return None

    def subscribers(self) -> Collection[RelayedSubscriber]:
        """Return the node, if a port follows anything."""
        return [self] if len(self._services) or len(self._items) else []

    def subscribers_of(self, topic: ServiceKey) -> Collection[RelayedSubscriber]:
        """Return the node, if a port follows a topic."""
        return [] if self.confirmation(topic) is None else [self]

    def target(self, topic: ServiceKey, position: LogPosition) -> LogPosition | None:
        """Return the position, or None while the ports' copy may lack a change up to it."""
        confirmed = self.confirmation(topic)
        return position if confirmed is None or confirmed.position >= position else None
