"""The views of a node's relay. Each also keeps its topic encoded, to pass it on to native clients.

So polling programs and native clients share one subscription at a holder, and the SDK's rules for
lagging nodes, gaps and epochs decide what both get.
"""

from __future__ import annotations

from abc import abstractmethod
from collections.abc import Callable, Iterable
from typing import Any

from ssgovern.core.registry.topics import TopicChange
from ssgovern.model import Instance, LogPosition, ServiceKey
from ssgovern.model.topics import is_service
from ssgovern.sdk.client.following.documents import ReceivedDocument
from ssgovern.sdk.client.following.view import DocumentView, Gap, ServiceView, TopicView
from ssgovern.sdk.client.values import Change, TopicDocument
from ssgovern.server.service.relayed_topic import RelayedTopic

OnChange = Callable[[TopicChange], None]


class RelayedView[D: TopicDocument](TopicView[D]):
    """Gives `topic` each message that the view accepts."""

    def __init__(self, key: ServiceKey, on_change: OnChange) -> None:
        super().__init__(key)
        self.topic = RelayedTopic(key)
        self._on_change = on_change
        self._received: tuple[dict[str, bytes], int] = {}, 0
        """The documents of the message that is being applied, and the topic's last change."""

    def read(self, encoded: Iterable[bytes], service_revision: int) -> Iterable[D]:
        """Decode the documents in a push, and keep their bytes."""
        encoded = list(encoded)
        documents = list(self._decode(encoded, service_revision))
        pairs = zip(documents, encoded, strict=True)
        self._received = {document.id: each for document, each in pairs}, service_revision
        return documents

    @abstractmethod
    def _decode(self, encoded: Iterable[bytes], service_revision: int) -> Iterable[D]:
        """Decode the documents as the view of this kind of topic does."""

    def on_snapshot(self, position: LogPosition, documents: Iterable[D]) -> Change[D] | None:
        """Replace the list and return the difference. An older snapshot is ignored."""
        outcome = super().on_snapshot(position, documents)
        (encoded, changed_at), self._received = self._received, ({}, 0)
        if self.position == position:
            change = self.topic.on_snapshot(position, encoded, changed_at)
            if change is not None:
                self._on_change(change)
        return outcome

    def on_delta(
        self, since: int, position: LogPosition, upserted: Iterable[D], removed_ids: Iterable[str]
    ) -> Change[D] | Gap | None:
        """Apply a delta; return the difference, or GAP if an earlier change is missing."""
        before, removed_ids = self.position, list(removed_ids)
        outcome = super().on_delta(since, position, upserted, removed_ids)
        (encoded, changed_at), self._received = self._received, ({}, 0)
        if self.position != before:
            self._on_change(self.topic.on_delta(position, encoded, removed_ids, changed_at))
        return outcome

    def on_companions(self, position: LogPosition, changed_at: Iterable[tuple[str, int]]) -> None:
        """Record the companions of the push at `position`, if that push was applied."""
        changed_at = list(changed_at)
        super().on_companions(position, changed_at)
        if position == self.topic.position:
            self.topic.on_companions(changed_at)


class _RelayedService(RelayedView[Instance], ServiceView):
    _decode = ServiceView.read


class _RelayedDocuments(RelayedView[ReceivedDocument], DocumentView):
    _decode = DocumentView.read


def relayed_position_of(view: TopicView[Any]) -> LogPosition:
    """Return the position at which a view is passed on, which can be older than the view's own."""
    return view.topic.position if isinstance(view, RelayedView) else view.position


def relayed_view_of(on_change: OnChange, key: ServiceKey) -> TopicView[Any]:
    """Return an empty view of a topic for a node's relay."""
    return (_RelayedService if is_service(key.group) else _RelayedDocuments)(key, on_change)
