"""A ring buffer of recent instance changes, for operators.

Pure, and bounded by count and by bytes. An event only refers to the instance as it was before the
change and as it was after. The difference between the two is computed when the event is read,
because most events are never read.

Invariants: events are numbered from 1 without gaps, in the order this node applied them; the buffer
holds `first` to `last`.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterator
from itertools import islice
from typing import NamedTuple

from ssgovern import limits
from ssgovern.core.registry.entries import StoredInstance
from ssgovern.model import LogPosition
from ssgovern.model.names import LINK_REPORTS_GROUP


class InstanceEvent(NamedTuple):
    """One instance change. `before` is None for a new instance, `after` for a removed one."""

    time_ms: int
    position: LogPosition
    before: StoredInstance | None
    after: StoredInstance | None
    session_id: bytes
    """The session that made the request, or the session that ended."""
    cause: int
    """`REGISTERED`, `UPDATED`, `DEREGISTERED`, or a `log_pb2.SessionEnd`, as for any expiry."""

    @property
    def entry(self) -> StoredInstance:
        """The instance, as it is now or as it last was."""
        found = self.after or self.before
        assert found is not None, "an event has a before or an after"
        return found


REGISTERED = -1
UPDATED = -2
DEREGISTERED = -3

_Noted = tuple[int, LogPosition, StoredInstance | None, StoredInstance | None, bytes, int]


class RecentEvents:
    """The newest events of one node, over all its shards."""

    __slots__ = ("_authors", "_bytes", "_bytes_max", "_entries_max", "_events", "last")

    def __init__(
        self,
        entries_max: int = limits.EVENTS_MAX,
        bytes_max: int = limits.EVENTS_BYTES_MAX,
    ) -> None:
        # Events are stored as plain tuples and converted when read, which halves the cost of
        # recording one.
        self._events: deque[_Noted] = deque()
        self._authors: dict[int, str] = {}
        """By event number. Few events have an author."""
        self._bytes = 0
        self._entries_max = entries_max
        self._bytes_max = bytes_max
        self.last = 0
        """The sequence number of the newest event."""

    def __repr__(self) -> str:
        return f"<RecentEvents {self.first} to {self.last}, {self._bytes} bytes>"

    def __len__(self) -> int:
        return len(self._events)

    @property
    def first(self) -> int:
        """Number of the oldest retained event, or of the next event if the buffer is empty."""
        return self.last - len(self._events) + 1

    @property
    def size_bytes(self) -> int:
        """The encoded size of the instances that the events refer to.

        Most of this memory is not extra, because the registry holds the same objects.
        """
        return self._bytes

    def note(
        self,
        time_ms: int,
        position: LogPosition,
        before: StoredInstance | None,
        after: StoredInstance | None,
        session_id: bytes,
        cause: int,
    ) -> None:
        """Append an event. This runs for every registration, so it must be fast."""
        if before is not None and before.key.group == LINK_REPORTS_GROUP:
            return  # A link reports every few seconds, which would push out all other events.
        self.last += 1
        events = self._events
        events.append((time_ms, position, before, after, session_id, cause))
        size_bytes = self._bytes
        if before is not None:
            size_bytes += len(before.encoded)
        if after is not None:
            size_bytes += len(after.encoded)
        while len(events) > self._entries_max or size_bytes > self._bytes_max:
            _, _, before, after, _, _ = events.popleft()
            if before is not None:
                size_bytes -= len(before.encoded)
            if after is not None:
                size_bytes -= len(after.encoded)
        self._bytes = size_bytes

    def sign(self, position: LogPosition, author: str) -> None:
        """Name the author of the newest event, if the entry at `position` has caused one."""
        if author and self._events and self._events[-1][1] == position:
            self._authors[self.last] = author
            while (oldest := next(iter(self._authors))) < self.first:
                del self._authors[oldest]

    def author_of(self, number: int) -> str:
        """Return the operator who caused an event; empty if there is none."""
        return self._authors.get(number, "")

    def after(self, number: int) -> Iterator[tuple[int, InstanceEvent]]:
        """Yield (number, event) for the events after `number`, oldest first."""
        first = self.first
        skipped = max(0, number + 1 - first)
        events = map(InstanceEvent._make, islice(self._events, skipped, None))
        return enumerate(events, first + skipped)

    def newest(self) -> Iterator[tuple[int, InstanceEvent]]:
        """Yield events with their numbers, newest first."""
        events = map(InstanceEvent._make, reversed(self._events))
        return zip(range(self.last, 0, -1), events, strict=False)
