"""What of a shard is followed: topics, their documents, and what changed of them lately.

Pure. Every capability keeps its own topics in a shard; a service is one of the registry's. What a
document says is not looked at here: it is encoded, ready to be sent. Invariant: changes behind
`history_floor` are in the history, in their order.
"""

from __future__ import annotations

from bisect import bisect_right
from collections import deque
from typing import Any, Generic, Literal, NamedTuple, Protocol, TypeVar

from ssgovern import limits
from ssgovern.model import ServiceKey


class Document(Protocol):
    """Something that followers of a topic are told."""

    @property
    def encoded(self) -> bytes:
        """As it is sent."""


D = TypeVar("D", bound=Document)

HistoryItem = tuple[int, str, bytes | None]
"""One change of one document: revision, id, and what it became (None: removed)."""


class Topic(Generic[D]):
    """Something that is followed as a whole."""

    __slots__ = ("documents", "history", "key", "revision")

    def __init__(self, key: ServiceKey) -> None:
        self.key = key
        self.documents: dict[str, D] = {}
        self.revision = 0
        """Of its last change."""
        self.history: list[HistoryItem] = []

    @property
    def is_needed(self) -> bool:
        """Whether anything is to be remembered of it."""
        return bool(self.documents or self.history)


class TopicChange:
    """What became of a topic between two revisions, for those who follow it.

    `since` is the revision of the topic's change before these. `whole` says that the topic was
    empty before, so that `upserted` is all there is.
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
        """When its first part was ready to be told, by the clock of who tells it."""

    def note(self, revision: int, document_id: str, encoded: bytes | None) -> None:
        """Take in one more change; the last of a document counts."""
        self.revision = revision
        if encoded is None:
            self.upserted.pop(document_id, None)
            self.removed[document_id] = None
        else:
            self.removed.pop(document_id, None)
            self.upserted[document_id] = encoded

    def merge(self, later: TopicChange) -> None:
        """Take in a change of the same topic that follows this one."""
        for document_id in later.removed:
            self.note(later.revision, document_id, None)
        for document_id, encoded in later.upserted.items():
            self.note(later.revision, document_id, encoded)


class CatchUp(NamedTuple):
    """What a subscriber at some position lacks."""

    kind: Literal["current", "delta", "snapshot"]
    since: int
    revision: int
    upserted: list[bytes]
    removed: list[str]


T = TypeVar("T", bound=Topic[Any])


class Topics(Generic[T]):
    """The topics that a capability keeps in one shard."""

    def __init__(self) -> None:
        self.topics: dict[ServiceKey, T] = {}
        self.history_floor = 0
        """Changes up to this revision are not in the history."""
        self._history: deque[T] = deque()
        self._changed: dict[T, TopicChange] = {}

    def take_changes(self) -> list[TopicChange]:
        """Return what changed since the last call, one item per topic, oldest first."""
        changes = list(self._changed.values())
        self._changed.clear()
        return changes

    def note(self, topic: T, revision: int, document_id: str, encoded: bytes | None) -> None:
        """Remember a change for followers and for those who resume; before it is made."""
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
            if not oldest.is_needed:
                self.topics.pop(oldest.key, None)

    def missing(self, key: ServiceKey, known: int, now: int) -> CatchUp:
        """Return what a subscriber must be told that knows a topic as of a revision of this log.

        `known` 0: it knows none. `now`: the revision that the shard has reached.
        """
        topic = self.topics.get(key)
        if known and topic is not None:
            # History items of an empty topic may be gone, so it is told as a snapshot.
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
        return CatchUp("snapshot", 0, now, [each.encoded for each in documents], [])

    def changed_behind(self, known: int) -> list[T]:
        """Return the topics that changed behind a revision that is in the history."""
        return list(dict.fromkeys(each for each in self._history if each.revision > known))

    def validate(self, now: int) -> None:
        """Assert every invariant. For tests and the simulator."""
        for key, topic in self.topics.items():
            assert topic.key == key
            assert topic.is_needed, topic
            assert topic.revision <= now, topic
        assert len(self._history) == sum(len(each.history) for each in self.topics.values())
        assert len(self._history) <= limits.HISTORY_CHANGES_PER_SHARD


def _revision_of(item: HistoryItem) -> int:
    return item[0]
