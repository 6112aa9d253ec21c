"""A node's copy of one topic, which all its kinds of clients read.

The documents stay encoded, with the fields that only a foreign protocol knows. The SDK's rules for
lagging nodes, gaps and epochs decide what a copy holds.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Any, ClassVar

from google.protobuf.message import Message

from ssgovern.core.registry.topics import TopicChange
from ssgovern.model import Instance, LogPosition, ServiceKey
from ssgovern.model.topics import is_service, topic_of
from ssgovern.sdk.client.subscriptions.documents import ReceivedDocument, read_instances
from ssgovern.sdk.client.subscriptions.view import DocumentView, Gap, TopicView
from ssgovern.sdk.client.values import Change
from ssgovern.server.service.relayed_topic import RelayedTopic
from ssgovern.wire.pb import configuration_pb2, model_pb2

type OnRelayed = Callable[[TopicChange], None]


class TopicCopy[M: Message](DocumentView):
    """This node's up-to-date copy of one topic. Each kind of topic is a subclass."""

    __slots__ = ("_on_relayed", "_pushed_revision", "is_settled", "relayed", "rendered", "revision")

    message: type[M]
    capability: ClassVar[str]
    """The capability that owns the topics; empty for services."""
    plural: ClassVar[str]
    """The word for the topics in an error message."""

    def __init__(self, key: ServiceKey, on_relayed: OnRelayed | None = None) -> None:
        """With `on_relayed`, the copy can be passed on to native clients."""
        super().__init__(key)
        self.revision = 0
        """The shard revision of the last change, which is the same on every node.

        If the topic has been empty for a long time, this revision may be later than its last
        change.
        """
        self.rendered: dict[object, Any] = {}
        """A cache of encoded responses, cleared on every change. Callers must limit its size."""
        self.is_settled = False
        """Whether the list has been fit for clients once; see `PortTopics.withholds`."""
        self.relayed = None if on_relayed is None else RelayedTopic(key)
        self._on_relayed = on_relayed
        self._pushed_revision = 0

    @classmethod
    def topic(cls, key: ServiceKey) -> ServiceKey:
        """Return the topic that holds the documents of a key."""
        return topic_of(cls.capability, key) if cls.capability else key

    @classmethod
    def decoded(cls, documents: Iterable[ReceivedDocument]) -> list[M]:
        """Decode documents of this kind."""
        return [cls.message.FromString(document.encoded) for document in documents]

    def messages(self) -> list[M]:
        """Decode the documents, in the order of their ids."""
        return self.decoded(self.documents)

    def find(self, document_id: str) -> M | None:
        """Decode one document, if it exists."""
        found = self._by_id.get(document_id)
        return None if found is None else self.message.FromString(found.encoded)

    # --- pushes ----------------------------------------------------------------------------

    def read(self, encoded: Iterable[bytes], service_revision: int) -> list[ReceivedDocument]:
        """Note the topic's revision from a push, and pair each document with its id."""
        self._pushed_revision = service_revision
        return list(super().read(encoded, service_revision))

    def on_snapshot(
        self, position: LogPosition, documents: Iterable[ReceivedDocument]
    ) -> Change[ReceivedDocument] | None:
        """Replace the list and return the difference. An older snapshot is ignored."""
        outcome = super().on_snapshot(position, documents)
        if self.relayed is not None and self.position == position:
            encoded = dict(self._by_id.values())
            self._relay(self.relayed.on_snapshot(position, encoded, self._pushed_revision))
        return outcome

    def on_delta(
        self,
        since: int,
        position: LogPosition,
        upserted: Iterable[ReceivedDocument],
        removed_ids: Iterable[str],
    ) -> Change[ReceivedDocument] | Gap | None:
        """Apply a delta; return the difference, or GAP if an earlier change is missing."""
        before, upserted, removed_ids = self.position, list(upserted), list(removed_ids)
        outcome = super().on_delta(since, position, upserted, removed_ids)
        if self.relayed is not None and self.position != before:
            changed_at = self._pushed_revision
            self._relay(self.relayed.on_delta(position, dict(upserted), removed_ids, changed_at))
        return outcome

    def on_companions(self, position: LogPosition, changed_at: Iterable[tuple[str, int]]) -> None:
        """Record the companions of the push at `position`, if that push was applied."""
        changed_at = list(changed_at)
        super().on_companions(position, changed_at)
        if self.relayed is not None and position == self.relayed.position:
            self.relayed.on_companions(changed_at)

    def _relay(self, change: TopicChange | None) -> None:
        if change is not None and self._on_relayed is not None:
            self._on_relayed(change)

    def _moved(
        self,
        position: LogPosition,
        added: list[ReceivedDocument],
        changed: list[ReceivedDocument],
        removed: list[ReceivedDocument],
    ) -> Change[ReceivedDocument] | None:
        self.revision = max(self.revision, self._pushed_revision or position.revision)
        self.rendered.clear()
        return super()._moved(position, added, changed, removed)


class ServiceCopy(TopicCopy[model_pb2.Instance]):
    """The instances of a service."""

    __slots__ = ("_decoded_from", "_instances")
    message, capability, plural = model_pb2.Instance, "", "services"

    def __init__(self, key: ServiceKey, on_relayed: OnRelayed | None = None) -> None:
        super().__init__(key, on_relayed)
        self._decoded_from: tuple[ReceivedDocument, ...] = ()
        self._instances: tuple[Instance, ...] = ()

    def instances(self) -> tuple[Instance, ...]:
        """Return the decoded list. It and each instance are the same objects until they change."""
        if (documents := self.documents) is not self._decoded_from:
            known = dict(zip(self._decoded_from, self._instances, strict=True))
            new = read_instances(
                document.encoded for document in documents if document not in known
            )
            self._instances = tuple([known.get(document) or next(new) for document in documents])
            self._decoded_from = documents
        return self._instances


class ItemCopy(TopicCopy[configuration_pb2.ConfigVersion]):
    """The pushed versions of a configuration item. They lack long and secret contents."""

    __slots__ = ()
    message, capability, plural = configuration_pb2.ConfigVersion, "config", "items"


def empty_copy(key: ServiceKey, on_relayed: OnRelayed | None) -> ServiceCopy | ItemCopy:
    """Return a topic's copy before its first push. Only the ports decode what is no service."""
    return (ServiceCopy if is_service(key.group) else ItemCopy)(key, on_relayed)


def served_position_of(view: TopicView[Any]) -> LogPosition:
    """Return the position at which a copy is passed on, which can be older than its own."""
    relayed = view.relayed if isinstance(view, TopicCopy) else None
    return view.position if relayed is None else relayed.position
