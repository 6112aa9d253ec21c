"""The crash fuzzer's reference model: all writes, and which of them must survive a crash.

It is independent of the code under test. A shard's log is modelled as a sequence of changes. Each
change keeps the entries up to some revision and appends new ones, which covers appends,
replacements, truncations and snapshot installs. A recovered log must be the result of the first N
changes, where N is large enough to include every acknowledged change.
"""

from __future__ import annotations

import struct
from collections.abc import Iterator
from random import Random
from typing import Final, NamedTuple

from ssgovern.core.storage import SnapshotFile
from ssgovern.model import ORIGIN, LogPosition
from ssgovern_sim.cores.walks import ViolationError

_FACT: Final = struct.Struct(">IQI")


class Fact(NamedTuple):
    """An entry as the checker remembers it."""

    epoch: int
    revision: int
    checksum: int


class LogChange(NamedTuple):
    """One change of a log: keep the first `keep` entries, then append `added`."""

    keep: int
    added: tuple[Fact, ...]


class ShardTruth:
    """All changes of one shard's log, and how many of them must survive a kill or a power cut."""

    __slots__ = (
        "_durable_count",
        "_spare",
        "changes",
        "committed",
        "durable",
        "epoch",
        "epoch_max",
        "facts",
        "noted",
        "promised",
        "returned",
        "returned_count",
    )

    def __init__(self) -> None:
        self.facts: list[Fact] = []
        """The log after all changes."""
        self.changes: list[LogChange] = []
        self.returned = 0
        """Number of changes whose append has returned."""
        self.returned_count = 0
        """The length of the log, counting only the changes whose append call has returned."""
        self.durable = 0
        """Number of durable changes."""
        self._durable_count = 0
        """The length of the log, counting only the durable changes."""
        self.committed = 0
        """Highest revision in a snapshot or commit record, even one that is still being written.

        The log is never truncated below this revision.
        """
        self.noted: dict[LogPosition, None] = {}
        """Positions for which a commit record was submitted."""
        self.epoch = 1
        self.epoch_max = 1
        self.promised = 0
        """The highest epoch whose promise is durable."""
        self._spare: list[int] = []
        """Unused epochs below `epoch_max`."""

    def change(self, keep: int, *added: Fact) -> None:
        self.changes.append(LogChange(keep, added))
        self.facts[keep:] = added

    def take_back(self, count: int, facts: list[Fact]) -> None:
        """Roll back to the first `count` changes, which produce `facts`."""
        del self.changes[count:]
        self.facts = facts

    def note_returned(self) -> None:
        self.returned = len(self.changes)
        self.returned_count = len(self.facts)

    def note_durable(self) -> None:
        """Mark every change whose append has returned as durable.

        Call only when no change is in flight.
        """
        self.durable = self.returned
        self._durable_count = len(self.facts)

    def settled(self) -> int:
        """Return the highest revision that is durable and that no pending change will remove."""
        return min([self._durable_count, *(change.keep for change in self.changes[self.durable :])])

    def written(self) -> int:
        """Return the highest revision that is written and that no pending change will remove."""
        return min(
            [self.returned_count, *(change.keep for change in self.changes[self.returned :])]
        )

    def epoch_of(self, keep: int) -> int:
        return self.facts[keep - 1].epoch if keep else 0

    def begin_epoch(self, rng: Random) -> int:
        """Begin an epoch above all earlier ones, and return it. Some numbers may be skipped."""
        skipped = rng.choice((0, 0, 1, 2))
        self._spare += range(self.epoch_max + 1, self.epoch_max + 1 + skipped)
        self.epoch_max += skipped + 1
        self.epoch = self.epoch_max
        return self.epoch

    def branch_epoch(self, keep: int, rng: Random) -> int:
        """Return an epoch for a log that diverges after `keep` entries.

        The epoch must be one that has never been used, because two logs that share a position must
        be identical up to that position. It may be older than the epoch of the replaced entries, as
        happens when the new entries come from an earlier primary.
        """
        older = [epoch for epoch in self._spare if epoch >= self.epoch_of(keep)]
        epoch = rng.choice(older) if older and rng.random() < 0.5 else self.begin_epoch(rng)
        if epoch in self._spare:
            self._spare.remove(epoch)
        self.begin_epoch(rng)
        return epoch

    def survivors(self, facts: list[Fact]) -> int | None:
        """Return the largest N for which the first N changes produce the log `facts`, or None."""
        summed: list[Fact] = []
        found = None if facts else 0
        for number, change in enumerate(self.changes, 1):
            summed[change.keep :] = change.added
            if summed == facts:
                found = number
        return found

    def adopt(self, facts: list[Fact], count: int, promised: int, committed: int) -> None:
        """Adopt a recovered log as the durable state, discarding the lost changes."""
        del self.changes[count:]
        self.facts = facts
        self.note_returned()
        self.note_durable()
        self.promised = promised
        self.committed = committed
        self.epoch = max(promised, facts[-1].epoch if facts else 1)
        self.epoch_max = max(self.epoch_max, self.epoch)


class StorageTruth:
    """The reference model of all shards; checks each recovery against it."""

    def __init__(self, shards: int) -> None:
        self.shards = {shard: ShardTruth() for shard in range(shards)}
        self.only_killed = False
        """True if no written data can have been lost since the last recovery."""
        self.bit_rotted_anywhere = False

    def check_and_adopt(
        self,
        found: dict[int, list[Fact]],
        promises: dict[int, int],
        snapshotted: dict[int, LogPosition],
        committed: dict[int, int],
    ) -> None:
        for shard, truth in self.shards.items():
            facts = found[shard]
            count = truth.survivors(facts)
            if count is None:
                raise ViolationError(
                    f"shard {shard}: recovered entries that were never appended, out of order or "
                    f"already removed: {facts[-3:]}"
                )
            at_least = truth.returned if self.only_killed else truth.durable
            if count < at_least and not self.bit_rotted_anywhere:
                raise ViolationError(
                    f"shard {shard}: {count} changes recovered, {at_least} were acknowledged"
                )
            known = max(promises[shard], facts[-1].epoch if facts else 0)
            if known < truth.promised and not self.bit_rotted_anywhere:
                raise ViolationError(
                    f"shard {shard}: promise {truth.promised} forgotten, {known} known"
                )
            revision = committed[shard]
            position = LogPosition(facts[revision - 1].epoch, revision) if revision else ORIGIN
            if position not in truth.noted and position != snapshotted.get(shard, ORIGIN):
                raise ViolationError(f"shard {shard}: {position!r} wrongly recovered as committed")
            truth.adopt(facts, count, promises[shard], revision)


def chunks_of(facts: list[Fact]) -> Iterator[bytes]:
    """Yield facts as the chunks of a snapshot."""
    for start in range(0, len(facts), 16):
        yield b"".join(_FACT.pack(*fact) for fact in facts[start : start + 16])


def facts_of(snapshot: SnapshotFile) -> list[Fact]:
    """Return the facts in a snapshot."""
    facts = [Fact(*fields) for chunk in snapshot.chunks() for fields in _FACT.iter_unpack(chunk)]
    last = LogPosition(facts[-1].epoch, facts[-1].revision) if facts else None
    if last != snapshot.position:
        raise ViolationError(f"{snapshot!r} ends at {last!r}")
    return facts
