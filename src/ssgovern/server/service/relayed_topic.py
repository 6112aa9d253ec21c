"""A node's copy of a topic whose shard it does not hold, as it is passed on to clients (ADR 100).

Pure. The copy has no history, so a subscriber that has missed a change gets a snapshot.

Invariants: documents and positions are the holder's, unchanged. A delta is passed on with all that
it touches, so it also applies to a subscriber that has a later state from another node.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import NamedTuple, Protocol

from ssgovern.core.registry.topics import Topic, TopicChange
from ssgovern.model import ORIGIN, LogPosition, ServiceKey
from ssgovern.server.service.push_frames import change_frames, current_frames, snapshot_frames
from ssgovern.wire.pb import native_pb2


class EncodedDocument(NamedTuple):
    """A document as the holder has sent it."""

    encoded: bytes


class RelayedTopic(Topic[EncodedDocument]):
    """The documents of a topic at `position`. They last changed at `revision`, or before."""

    __slots__ = ("_snapshot", "companions", "position")

    def __init__(self, key: ServiceKey) -> None:
        super().__init__(key)
        self.position = ORIGIN
        """That of the last message with documents, so that `companions` holds at it."""
        self.companions: native_pb2.Companions | None = None
        self._snapshot: list[bytes] | None = None

    def __repr__(self) -> str:
        return f"<RelayedTopic {self.key} {self.position!r} documents={len(self.documents)}>"

    @property
    def last_change(self) -> LogPosition:
        """The position from which on a subscriber has the present documents."""
        return LogPosition(self.position.epoch, self.revision)

    # --- from the holder -------------------------------------------------------------------

    def on_snapshot(
        self, position: LogPosition, encoded: Mapping[str, bytes], changed_at: int
    ) -> TopicChange | None:
        """Replace the documents. Return the change, unless subscribers need no push."""
        documents = {name: EncodedDocument(document) for name, document in encoded.items()}
        is_same = changed_at in (0, self.revision) and documents == self.documents
        before, self.position, self._snapshot = self.position, position, None
        if is_same and before.epoch == position.epoch:
            return None
        self.documents, self.revision = documents, changed_at or position.revision
        return TopicChange(self, 0, position.revision, whole=True)

    def on_delta(
        self,
        position: LogPosition,
        upserted: Mapping[str, bytes],
        removed: Iterable[str],
        changed_at: int,
    ) -> TopicChange:
        """Apply a delta that continues from the present documents."""
        # Subscribers may be at any position since the last change, which the holder cannot know.
        change = TopicChange(self, self.revision, position.revision, whole=False)
        for name in removed:
            self.documents.pop(name, None)
            change.note(position.revision, name, None)
        for name, encoded in upserted.items():
            self.documents[name] = EncodedDocument(encoded)
            change.note(position.revision, name, encoded)
        self.position, self._snapshot = position, None
        self.revision = changed_at or position.revision
        return change

    def on_companions(self, changed_at: Iterable[tuple[str, int]]) -> None:
        """Note the companions of the message that has just been applied."""
        self.companions, self._snapshot = native_pb2.Companions(), None
        for name, revision in changed_at:
            self.companions.topics.add(name=name, revision=revision)

    # --- to subscribers --------------------------------------------------------------------

    def frames_of(self, change: TopicChange) -> list[bytes]:
        """Encode a change into which all later ones have been merged."""
        if change.whole:
            return self.catch_up(ORIGIN)
        change.revision = self.position.revision
        return change_frames(change, self.position.epoch, self.companions)

    def catch_up(self, known: LogPosition) -> list[bytes]:
        """Encode what a subscriber at a position lacks."""
        if self.documents and self.last_change <= known <= self.position:
            return current_frames(self.key, *self.position)
        if self._snapshot is None:
            encoded = (document.encoded for document in self.documents.values())
            self._snapshot = snapshot_frames(
                self.key, *self.position, encoded, self.revision, self.companions
            )
        return self._snapshot


class RelayedTopics(Protocol):
    """The topics that a node passes on, as pushes and waits see them."""

    def covers(self, key: ServiceKey) -> bool:
        """Whether the topic's subscribers are served from a copy. The topic need not exist."""

    def topic(self, key: ServiceKey) -> RelayedTopic | None:
        """Return the copy of a topic that is passed on."""


class NoRelayedTopics:
    """The relayed topics of a node without peers."""

    def covers(self, key: ServiceKey) -> bool:
        """Return False."""
        return False

    def topic(self, key: ServiceKey) -> RelayedTopic | None:
        """Return None."""
        return None
