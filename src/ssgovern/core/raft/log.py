"""One node's Raft log: its snapshot, entries, and commit, apply and durability indexes.

The log also determines the membership: the latest config entry applies, committed or not (thesis
4.1), and truncating that entry reverts it.

Invariants:
- Indexes are consecutive, terms never decrease, and committed entries are never truncated.
- `base_index <= snapshot.index <= applied <= commit <= last_index`, where `base_index` is the index
  just before the first entry that the log still holds.
- `durable <= handed <= last_index`, where `handed` is the last index that the driver was asked to
  write, and `durable` is the last index known to be on disk.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from ssgovern.core.raft.membership import RaftConfig
from ssgovern.core.raft.messages import RaftEntry, Snapshot
from ssgovern.model import NodeId


class RaftLog:
    __slots__ = (
        "_configs",
        "_entries",
        "_installed",
        "applied",
        "base_index",
        "base_term",
        "commit",
        "durable",
        "handed",
        "snapshot",
    )

    def __init__(self, snapshot: Snapshot, entries: Iterable[RaftEntry]) -> None:
        """Start from a persisted snapshot and entries, which may overlap it."""
        self.snapshot = snapshot
        self.base_index = snapshot.index
        """The index before the first retained entry; at most the snapshot's index."""
        self.base_term = snapshot.term
        self._entries = _after_snapshot(snapshot, entries)
        self.commit = snapshot.index
        self.applied = snapshot.index
        """The last index passed to the driver to apply."""
        self.durable = self.last_index
        """The last index known to be durable on this node."""
        self.handed = self.last_index
        """The last index passed to the driver to write."""
        self._installed: Snapshot | None = None
        """A snapshot from the leader that has not yet been passed to the driver."""
        self._configs: list[tuple[int, RaftConfig]] = [(snapshot.index, snapshot.config)]
        self._note_configs(self._entries)

    def __repr__(self) -> str:
        return (
            f"<RaftLog {self.base_term}/{self.base_index}..{self.last_term}/{self.last_index} "
            f"commit={self.commit} applied={self.applied} durable={self.durable}>"
        )

    # --- reading ---------------------------------------------------------------------------

    @property
    def last_index(self) -> int:
        return self.base_index + len(self._entries)

    @property
    def last_term(self) -> int:
        return self._entries[-1].term if self._entries else self.base_term

    @property
    def config(self) -> RaftConfig:
        """The current membership."""
        return self._configs[-1][1]

    @property
    def config_index(self) -> int:
        return self._configs[-1][0]

    def config_at(self, index: int) -> RaftConfig:
        """Return the membership at `index`, which must not precede the snapshot."""
        return next(config for at, config in reversed(self._configs) if at <= index)

    def may_campaign(self, node: NodeId) -> bool:
        """Whether a node may stand for election.

        It may if it is a voter in the last committed config or any later one. So a node that is
        being removed may campaign until its removal commits, because it may be the only electable
        node. That happens if the other nodes lack the removal entry: they still need this node's
        vote to win, but this node refuses it because their logs are behind its own (Raft thesis,
        4.2.2).
        """
        for at, config in reversed(self._configs):
            if config.is_voter(node):
                return True
            if at <= self.commit:
                return False
        return False

    def term_at(self, index: int) -> int | None:
        """Return the term of the entry at `index`, or None if it is absent or compacted."""
        offset = index - self.base_index
        if offset == 0:
            return self.base_term
        return self._entries[offset - 1].term if 0 < offset <= len(self._entries) else None

    def matches(self, index: int, term: int) -> bool:
        return self.term_at(index) == term

    def entries(self, first: int, last: int) -> Sequence[RaftEntry]:
        assert first > self.base_index, f"entry {first} was compacted away: {self!r}"
        return self._entries[first - self.base_index - 1 : last - self.base_index]

    def batch(self, first: int, bytes_max: int, count_max: int) -> tuple[RaftEntry, ...]:
        """Return entries from index `first` on, up to the size and count limits.

        The first entry is included even if it alone exceeds `bytes_max`.
        """
        found = self.entries(first, first + count_max - 1)
        size_bytes = 0
        for count, entry in enumerate(found):
            size_bytes += entry.size_bytes
            if count and size_bytes > bytes_max:
                return tuple(found[:count])
        return tuple(found)

    def is_up_to_date(self, last_index: int, last_term: int) -> bool:
        """Whether a log that ends at this position is at least as up to date as ours.

        See section 5.4.1 of the Raft paper.
        """
        return (last_term, last_index) >= (self.last_term, self.last_index)

    def last_not_after(self, index: int, term: int) -> int:
        """Return the last index at which our log could match a log that has `term` at `index`.

        That is the highest index, up to `index`, whose entry has a term of at most `term`.
        """
        index = min(index, self.last_index)
        while (found := self.term_at(index)) is not None and found > term:
            index -= 1
        return index

    # --- writing ---------------------------------------------------------------------------

    def append(self, entry: RaftEntry) -> None:
        assert entry.index == self.last_index + 1, f"a gap before {entry.index}: {self!r}"
        assert entry.term >= self.last_term, f"term {entry.term} after {self.last_term}"
        self._entries.append(entry)
        if isinstance(entry.payload, RaftConfig):
            self._configs.append((entry.index, entry.payload))

    def truncate(self, first: int) -> None:
        """Remove the entries from `first` on, reverting any membership changes among them."""
        assert first > self.commit, f"entry {first} is committed: {self!r}"
        del self._entries[first - self.base_index - 1 :]
        self.handed = min(self.handed, first - 1)
        self.durable = min(self.durable, first - 1)
        while self._configs[-1][0] >= first:
            self._configs.pop()

    def commit_to(self, index: int) -> bool:
        """Advance the commit index if `index` is higher. Return whether it changed."""
        assert index <= self.last_index, f"entry {index} is not here: {self!r}"
        if index <= self.commit:
            return False
        self.commit = index
        return True

    def persisted(self, index: int, term: int) -> None:
        """Mark the log durable up to an entry, unless that entry was replaced during the write."""
        if index > self.durable and self.matches(index, term):
            self.durable = index

    def take_committed(self) -> tuple[RaftEntry, ...]:
        """Return the newly committed entries and mark them applied."""
        found = tuple(self.entries(self.applied + 1, self.commit))
        self.applied = self.commit
        return found

    def take_installed(self) -> Snapshot | None:
        """Return and clear the pending snapshot from the leader."""
        found, self._installed = self._installed, None
        return found

    def compact(self, index: int, payload: bytes, keep: int) -> None:
        """Replace the log up to `index` with a snapshot.

        The last `keep` of those entries stay in memory for slightly lagging followers.
        """
        term = self.term_at(index)
        assert self.snapshot.index < index <= self.applied, f"no snapshot at {index}: {self!r}"
        assert term is not None, "entries after the snapshot are in the log"
        self.snapshot = Snapshot(index, term, self.config_at(index), payload)
        later = [(at, config) for at, config in self._configs if at > index]
        self._configs = [(index, self.snapshot.config), *later]
        base = max(self.base_index, index - keep)
        base_term = self.term_at(base)
        assert base_term is not None, "the new base is between the old one and the snapshot"
        del self._entries[: base - self.base_index]
        self.base_index, self.base_term = base, base_term

    def install(self, snapshot: Snapshot) -> None:
        """Replace the whole log with a snapshot from the leader.

        This is used when the snapshot ends with an entry that this log does not have.
        """
        assert snapshot.index > self.commit, f"{snapshot.index} is below: {self!r}"
        self.snapshot = self._installed = snapshot
        self._entries.clear()
        self.base_index, self.base_term = snapshot.index, snapshot.term
        self.commit = self.applied = self.handed = self.durable = snapshot.index
        self._configs = [(snapshot.index, snapshot.config)]

    def _note_configs(self, entries: Iterable[RaftEntry]) -> None:
        for entry in entries:
            if isinstance(entry.payload, RaftConfig):
                self._configs.append((entry.index, entry.payload))

    def validate(self) -> None:
        assert self.base_index <= self.snapshot.index <= self.applied, repr(self)
        assert self.applied <= self.commit <= self.last_index, repr(self)
        assert self.durable <= self.handed <= self.last_index, repr(self)
        assert self.term_at(self.snapshot.index) == self.snapshot.term, repr(self)
        index, term = self.base_index, self.base_term
        for entry in self._entries:
            assert entry.index == index + 1, f"{entry.index} after {index}"
            assert entry.term >= term, f"term {entry.term} after {term}"
            index, term = entry.index, entry.term
        expected = [(self.snapshot.index, self.snapshot.config)]
        expected += [
            (entry.index, entry.payload)
            for entry in self._entries
            if isinstance(entry.payload, RaftConfig) and entry.index > self.snapshot.index
        ]
        assert self._configs == expected, f"{self._configs} != {expected}"


def _after_snapshot(snapshot: Snapshot, entries: Iterable[RaftEntry]) -> list[RaftEntry]:
    """Return the entries that continue the snapshot.

    A crash after installing a snapshot can leave the old, conflicting log on disk. The log is kept
    only if it contains the snapshot's last entry or starts right after it.
    """
    kept: list[RaftEntry] = []
    continues = False
    for position, entry in enumerate(entries):
        if entry.index == snapshot.index:
            continues = entry.term == snapshot.term
        elif entry.index > snapshot.index:
            if position == 0 and entry.index == snapshot.index + 1:
                continues = True
            if not continues:
                return []
            kept.append(entry)
    return kept
