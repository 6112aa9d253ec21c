"""The topics of a shard, their documents, and their recent changes.

Pure. Each capability keeps its own topics; the registry's topics are services. Documents are opaque
here, already encoded for sending. Invariant: the history holds every change after `history_floor`,
in order.
"""

from __future__ import annotations

from bisect import bisect_right
from collections import deque
from typing import Any, Literal, NamedTuple, Protocol

from ssgovern import limits
from ssgovern.model import ServiceKey


class Document(Protocol):
    """One element of a topic, such as an instance of a service."""

    @property
    def encoded(self) -> bytes:
        """The bytes sent to subscribers."""


HistoryItem = tuple[int, str, bytes | None]
"""One change of one document: revision, id, and new bytes (None if removed)."""


class Topic[D: Document]:
    """A set of documents; the unit of subscription."""

    __slots__ = ("documents", "history", "key", "revision")

    def __init__(self, key: ServiceKey) -> None:
        self.key = key
        self.documents: dict[str, D] = {}
        self.revision = 0
        """Revision of the last change."""
        self.history: list[HistoryItem] = []

    @property
    def is_needed(self) -> bool:
        """Whether the topic has any state. If not, it can be dropped."""
        return bool(self.documents or self.history)


class TopicChange:
    """The net change of a topic between two revisions.

    `since` is the topic's revision before the change. `whole` means that the topic was empty before
    the change, so `upserted` is its full new state.
    """

    __slots__ = ("offered_s", "removed", "revision", "since", "topic", "upserted", "whole")

    def __init__(self, topic: Topic[Any], since: int, revision: int, *, whole: bool) -> None:
        self.topic = topic
        self.since = since
        self.revision = revision
        self.upserted: dict[str, bytes] = {}
        self.removed: dict[str, None] = {}
        self.whole = whole
        self.offered_s = 0.0
        """When this change was queued for pushing, by the push driver's clock.

        Merging later changes into it does not alter this time.
        """

    def note(self, revision: int, document_id: str, encoded: bytes | None) -> None:
        """Add a document's change, replacing any earlier one."""
        self.revision = revision
        if encoded is None:
            self.upserted.pop(document_id, None)
            self.removed[document_id] = None
        else:
            self.removed.pop(document_id, None)
            self.upserted[document_id] = encoded

    def merge(self, later: TopicChange) -> None:
        """Merge a later change of the same topic into this one."""
        for document_id in later.removed:
            self.note(later.revision, document_id, None)
        for document_id, encoded in later.upserted.items():
            self.note(later.revision, document_id, encoded)


class CatchUp(NamedTuple):
    """The update that brings a subscriber from its position to the present."""

    kind: Literal["current", "delta", "snapshot"]
    since: int
    revision: int
    upserted: list[bytes]
    removed: list[str]


class Topics[T: Topic[Any]]:
    """The topics that a capability keeps in one shard."""

    __slots__ = ("_changed", "_history", "history_floor", "topics")

    def __init__(self) -> None:
        self.topics: dict[ServiceKey, T] = {}
        self.history_floor = 0
        """Changes up to this revision are not in the history."""
        self._history: deque[T] = deque()
        self._changed: dict[T, TopicChange] = {}

    def take_changes(self) -> list[TopicChange]:
        """Return the changes since the last call, one per topic, oldest first."""
        changes = list(self._changed.values())
        self._changed.clear()
        return changes

    def note(self, topic: T, revision: int, document_id: str, encoded: bytes | None) -> None:
        """Record a change for pushes and the history. Call before changing the documents."""
        change = self._changed.get(topic)
        if change is None:
            change = TopicChange(topic, topic.revision, revision, whole=not topic.documents)
            self._changed[topic] = change
        change.note(revision, document_id, encoded)
        topic.revision = revision
        topic.history.append((revision, document_id, encoded))
        self._history.append(topic)
        if len(self._history) > limits.HISTORY_CHANGES_PER_SHARD:
            oldest = self._history.popleft()
            self.history_floor = oldest.history.pop(0)[0]
            if not oldest.history and not oldest.is_needed:
                self.topics.pop(oldest.key, None)

    def missing(self, key: ServiceKey, known: int, now: int) -> CatchUp:
        """Return the changes that bring a subscriber's copy of a topic up to date.

        The copy is at revision `known`, or 0 if there is none. `now` is the shard's revision.
        """
        topic = self.topics.get(key)
        if known and topic is not None:
            # Never tell a subscriber that its copy of an empty topic is up to date. The topic's
            # history may be gone, so send a snapshot instead.
            if topic.revision <= known and topic.documents:
                return CatchUp("current", known, now, [], [])
            if known >= self.history_floor:
                missed = TopicChange(topic, known, now, whole=False)
                first = bisect_right(topic.history, known, key=_revision_of)
                for revision, document_id, encoded in topic.history[first:]:
                    missed.note(revision, document_id, encoded)
                if len(missed.upserted) < len(topic.documents):
                    upserted = list(missed.upserted.values())
                    return CatchUp("delta", known, now, upserted, list(missed.removed))
        documents = () if topic is None else topic.documents.values()
        return CatchUp("snapshot", 0, now, [document.encoded for document in documents], [])

    def changed_after(self, known: int) -> list[T]:
        """Return the topics changed after revision `known`, which the history must cover."""
        return list(dict.fromkeys(change for change in self._history if change.revision > known))

    def validate(self, now: int) -> None:
        """Assert every invariant. For tests and the simulator."""
        for key, topic in self.topics.items():
            assert topic.key == key
            assert topic.is_needed, topic
            assert topic.revision <= now, topic
        assert len(self._history) == sum(
            len(stored_topic.history) for stored_topic in self.topics.values()
        )
        assert len(self._history) <= limits.HISTORY_CHANGES_PER_SHARD


def _revision_of(item: HistoryItem) -> int:
    return item[0]
