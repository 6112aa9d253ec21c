"""Looks up the default schemas of groups.

The item `.schema.json` applies to every item of its group that has no schema of its own. A node
that holds the shard of that item reads it directly; any other node fetches it and caches it
briefly. If a fetch fails, the expired copy stays in use.
"""

from __future__ import annotations

from ssgovern.capabilities.configuration.item import Item
from ssgovern.capabilities.configuration.validating.validation import Text
from ssgovern.errors import UnavailableError
from ssgovern.model import ServiceKey, shard_of
from ssgovern.model.topics import SCHEMA
from ssgovern.sdk.configuration import limits
from ssgovern.server.service.registry import RegistryService
from ssgovern.wire.pb import configuration_pb2 as pb


class NotCachedError(UnavailableError):
    """The group's schema must first be fetched from another node."""

    def __init__(self, topic: ServiceKey) -> None:
        super().__init__("the schema of the group is not cached")
        self.topic = topic


class GroupSchemas:
    """One node's access to group schemas, with a cache for remote ones."""

    def __init__(self, registry: RegistryService) -> None:
        self._registry = registry
        self._cache: dict[ServiceKey, tuple[Text | None, float]] = {}
        """The schemas fetched from other nodes, each with the time at which it expires.

        The key is the schema's topic. The entry that was refreshed longest ago comes first.
        """

    def __repr__(self) -> str:
        return f"<GroupSchemas cached={len(self._cache)}>"

    def of(self, key: ServiceKey, now_ms: float) -> Text | None:
        """Return the schema of a topic's group, if it has one. Raises NotCachedError."""
        topic = key._replace(service=SCHEMA)
        if self._registry.placement.holds(shard_of(*topic)):
            item = self._registry.state_of(topic).topic(topic)
            return text_of(topic, item.present) if isinstance(item, Item) else None
        text, until_ms = self._cache.get(topic, (None, 0.0))
        if now_ms >= until_ms:
            raise NotCachedError(topic)
        return text

    def put(self, topic: ServiceKey, version: pb.ConfigVersion | None, now_ms: float) -> None:
        """Cache a fetched schema. None records that the group has no schema."""
        self._store(topic, text_of(topic, version), now_ms)

    def extend(self, topic: ServiceKey, now_ms: float) -> bool:
        """Extend a cached entry after a failed fetch; return False if nothing is cached."""
        if topic not in self._cache:
            return False
        self._store(topic, self._cache[topic][0], now_ms)
        return True

    def _store(self, topic: ServiceKey, text: Text | None, now_ms: float) -> None:
        self._cache.pop(topic, None)
        self._cache[topic] = text, now_ms + limits.CONFIG_GROUP_SCHEMA_MS
        if len(self._cache) > limits.CONFIG_GROUP_SCHEMAS_MAX:
            del self._cache[next(iter(self._cache))]


def text_of(topic: ServiceKey, version: pb.ConfigVersion | None) -> Text | None:
    """Return the fields of a version that validation needs; None for a deletion."""
    if version is None or version.deleted:
        return None
    return Text(topic.service, version.type, version.content)
