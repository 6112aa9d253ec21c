"""The state machine: each service has one note, and the last write wins.

Pure: every copy of a shard applies the same entries and must reach the same state.
"""

from __future__ import annotations

import json
from collections.abc import Iterator
from typing import NamedTuple

from ssgovern.core.registry.parts import EntryDescription, Part
from ssgovern.core.registry.topics import Topic
from ssgovern.model import LogPosition, Outcome, ServiceKey
from ssgovern.model.topics import topic_of
from ssgovern.wire.codec import encode
from ssgovern.wire.pb import model_pb2

NOTE = "note"
"""Id of the only document of a topic."""


class Note(NamedTuple):
    """An encoded document, as sent to the note's subscribers."""

    encoded: bytes


class Notes(Part):
    """All notes of one shard."""

    def apply(self, at: LogPosition, time_ms: int, body: bytes) -> Outcome:
        entry = json.loads(body)
        key = topic_of("notes", ServiceKey(*entry["service"]))
        topic = self.topics.setdefault(key, Topic(key))
        fields = {"text": entry["text"], "by": entry["by"], "at_ms": time_ms}
        self._put(topic, at.revision, json.dumps(fields).encode())
        return Outcome(encoded=topic.documents[NOTE].encoded)

    @staticmethod
    def describe(body: bytes) -> EntryDescription:
        entry = json.loads(body)
        return EntryDescription(
            ServiceKey(*entry["service"]), f"noted by {entry['by'] or 'somebody'}"
        )

    def _put(self, topic: Topic[Note], revision: int, body: bytes) -> None:
        note = Note(encode(model_pb2.Document(id=NOTE, body=body)))
        self.note(topic, revision, NOTE, note.encoded)
        topic.documents[NOTE] = note

    # --- snapshots: used to copy a shard and to compact its log ------------------------------

    def freeze(self) -> FrozenNotes:
        return FrozenNotes(
            tuple(
                (topic.key, topic.revision, topic.documents[NOTE]) for topic in self.topics.values()
            )
        )

    def restore(self, piece: bytes) -> None:
        names, revision, encoded = json.loads(piece)
        key = ServiceKey(*names)
        topic = self.topics[key] = Topic(key)
        topic.documents[NOTE] = Note(bytes.fromhex(encoded))
        topic.revision = revision


class FrozenNotes(NamedTuple):
    """An immutable snapshot of a shard's notes."""

    notes: tuple[tuple[ServiceKey, int, Note], ...]

    def pieces(self) -> Iterator[bytes]:
        """Yield one snapshot piece per note."""
        for key, revision, note in self.notes:
            yield json.dumps([key, revision, note.encoded.hex()]).encode()

    def in_order(self) -> FrozenNotes:
        """Return the notes in an order that is the same on every node."""
        return FrozenNotes(tuple(sorted(self.notes)))
