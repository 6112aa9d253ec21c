"""The interface through which other capabilities store state in a shard.

Pure. A part is a deterministic state machine over one capability's log entries, so it is identical
on every replica.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any, NamedTuple, Protocol

from ssgovern.core.registry.topics import Topic, Topics
from ssgovern.model import LogPosition, Outcome, ServiceKey


class Frozen(Protocol):
    """A point-in-time view of a part, unaffected by later entries."""

    def pieces(self) -> Iterator[bytes]:
        """Yield the encoded snapshot, in pieces not much larger than a chunk."""

    def in_order(self) -> Frozen:
        """Return a copy in canonical order, for comparing replicas."""


class EntryDescription(NamedTuple):
    """A human-readable description of a log entry."""

    key: ServiceKey
    """The affected key, without the capability prefix in its group."""
    story: str
    """A short description of what the entry does, without the key."""


class Part(Topics[Topic[Any]]):
    """One capability's state in one shard."""

    def __init__(self) -> None:
        super().__init__()
        self.companions: dict[ServiceKey, dict[ServiceKey, None]] = {}
        """Links each service with the topics that clients use together with it, such as its rules.

        Both directions are stored: a service maps to its topics, and each topic to its service.
        """

    def accompany(self, service: ServiceKey, topic: ServiceKey) -> None:
        """Link a service and a topic, so that each push of one carries the other's revision."""
        self.companions.setdefault(service, {})[topic] = None
        self.companions[topic] = {service: None}

    def update_companion(self, topic: Topic[Any]) -> None:
        """Update `companions` after a topic has changed. A service lists a linked topic only while
        that topic has documents.

        When the topic becomes empty, its own link to the service is kept, and so is the service's
        entry, even if it lists no topic. A client that was disconnected needs both to apply the
        deletion in the right order.
        """
        for service in self.companions.get(topic.key, ()):
            if topic.documents:
                self.companions[service][topic.key] = None
            else:
                self.companions[service].pop(topic.key, None)

    def apply(self, at: LogPosition, time_ms: int, body: bytes) -> Outcome:
        """Apply the next entry of the capability. Reads no clock and no randomness."""
        raise NotImplementedError

    @staticmethod
    def describe(body: bytes) -> EntryDescription:
        """Describe an entry for an operator."""
        raise NotImplementedError

    def freeze(self) -> Frozen:
        """Return a point-in-time view. Must be fast: copy references, not contents."""
        raise NotImplementedError

    def restore(self, piece: bytes) -> None:
        """Load one piece of a snapshot, as yielded by `Frozen.pieces`, into this part."""
        raise NotImplementedError

    def on_backup_restored(self) -> int:
        """Adjust a state that came from a backup. The original cluster may have moved on since.

        Returns how many things are now held until an operator releases them.
        """
        return 0
