"""The schemas of groups, as one node knows them.

The item `.schema.json` holds for every item of its group that has no schema of its own. It lives in
one shard: a node that holds that one looks there, any other asks and keeps the answer for a moment.
While nobody answers, what was known last goes on to hold.
"""

from __future__ import annotations

from ssgovern import limits
from ssgovern.capabilities.configuration.item import Item
from ssgovern.capabilities.configuration.validation import Text
from ssgovern.errors import UnavailableError
from ssgovern.model import ServiceKey, shard_of
from ssgovern.model.topics import SCHEMA
from ssgovern.service.registry import RegistryService
from ssgovern.wire.pb import configuration_pb2 as pb


class NotKnownError(UnavailableError):
    """The schema of a group has to be asked for first."""

    def __init__(self, topic: ServiceKey) -> None:
        super().__init__("the schema of the group is not known here")
        self.topic = topic


class GroupSchemas:
    """See the module."""

    def __init__(self, registry: RegistryService) -> None:
        self._registry = registry
        self._kept: dict[ServiceKey, tuple[Text | None, float]] = {}
        """With when each has to be asked for again; the one that was asked for last is last."""

    def __repr__(self) -> str:
        return f"<GroupSchemas kept={len(self._kept)}>"

    def of(self, key: ServiceKey, now_ms: float) -> Text | None:
        """Return the schema of the group of a topic, if it has one. Raises NotKnownError."""
        topic = key._replace(service=SCHEMA)
        if self._registry.placement.holds(shard_of(*topic)):
            item = self._registry.state_of(topic).topic(topic)
            return text_of(topic, item.present) if isinstance(item, Item) else None
        text, until_ms = self._kept.get(topic, (None, 0.0))
        if now_ms >= until_ms:
            raise NotKnownError(topic)
        return text

    def learn(self, topic: ServiceKey, version: pb.ConfigVersion | None, now_ms: float) -> None:
        """Keep what another node answered; None: there is none."""
        self._keep(topic, text_of(topic, version), now_ms)

    def keep(self, topic: ServiceKey, now_ms: float) -> bool:
        """Go on with what was known last, as nobody answers; return whether there is that."""
        if topic not in self._kept:
            return False
        self._keep(topic, self._kept[topic][0], now_ms)
        return True

    def _keep(self, topic: ServiceKey, text: Text | None, now_ms: float) -> None:
        self._kept.pop(topic, None)
        self._kept[topic] = text, now_ms + limits.CONFIG_GROUP_SCHEMA_MS
        if len(self._kept) > limits.CONFIG_GROUP_SCHEMAS_MAX:
            del self._kept[next(iter(self._kept))]


def text_of(topic: ServiceKey, version: pb.ConfigVersion | None) -> Text | None:
    """Return as much of a version as is looked at."""
    if version is None or version.deleted:
        return None
    return Text(topic.service, version.type, version.content)
