"""Planted bugs of storage, each a mistake that a real system has made.

Production code has no switches for them: a mutant either overrides one method, or wraps the disk to
skip or alter an operation as a buggy caller would.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from typing import Final, NamedTuple

from ssgovern.core.storage import LogEntry, SnapshotFile, Wal, WalRecord, load_snapshots
from ssgovern.core.storage.files import storage_failed
from ssgovern.core.storage.format import SEGMENT_HEADER_BYTES
from ssgovern.core.storage.reader import SegmentReader
from ssgovern.core.storage.recovery import WalRecovery, WalSegment
from ssgovern.core.storage.replay import ShardReplay
from ssgovern.errors import CorruptionError
from ssgovern.model import LogPosition
from ssgovern.runtime import Disk
from ssgovern_sim.storage.repeating import Repeating
from ssgovern_sim.storage.truth import ShardTruth
from ssgovern_sim.world.passing_disk import AckBeforeSyncDisk, PassingDisk, RetrySyncDisk


class StorageMutant(NamedTuple):
    wal: type[Wal] = Wal
    disk: Callable[[Disk], Disk] = lambda disk: disk
    load_snapshots: Callable[[Disk, bytes], Awaitable[list[SnapshotFile]]] = load_snapshots
    replay: type[ShardReplay] = ShardReplay
    repeating: type[Repeating] = Repeating


HONEST: Final = StorageMutant()


class _RenameWithoutDirectorySync(PassingDisk):
    def __init__(self, disk: Disk) -> None:
        super().__init__(disk)
        self._renamed = False

    async def rename(self, source: str, target: str) -> None:
        await self._disk.rename(source, target)
        self._renamed = True

    async def sync_directory(self) -> None:
        if self._renamed:
            self._renamed = False
            return
        await self._disk.sync_directory()


class _TrustNamesInCache(PassingDisk):
    """Recovers without syncing the directory first."""

    def __init__(self, disk: Disk) -> None:
        super().__init__(disk)
        self._recovering = True

    async def sync_directory(self) -> None:
        if self._recovering:
            self._recovering = False
            return
        await self._disk.sync_directory()


class _SyncNoRemoval(PassingDisk):
    """Removes several segments without a directory sync between."""

    def __init__(self, disk: Disk) -> None:
        super().__init__(disk)
        self._removed = False

    async def remove(self, name: str) -> None:
        await self._disk.remove(name)
        self._removed = True

    async def sync_directory(self) -> None:
        if self._removed:
            self._removed = False
            return
        await self._disk.sync_directory()


class _TrustPagesInCache(PassingDisk):
    """Ignores `rewrite`. When the disk has no space for a copy of the log, recovery relies on that
    call to make the log durable in place.
    """

    async def rewrite(self, name: str, offset: int, chunks: Sequence[bytes]) -> None:
        pass


class _TailTrustingRecovery(WalRecovery):
    """Truncates the old segment at the last good record and keeps appending to it."""

    async def _settle_end(self) -> None:
        state = self._state
        if not state.segments:
            await super()._settle_end()
            return
        last = state.segments[-1]
        last.file_bytes = state.end_lsn - last.base_lsn + SEGMENT_HEADER_BYTES
        try:
            await self._disk.truncate(last.name, last.file_bytes)
            await self._disk.sync(last.name)
        except OSError as error:
            raise storage_failed("cutting the log", error) from error
        state.synced_lsn = state.end_lsn


class _ProvenEndTrustingRecovery(WalRecovery):
    """Reuses the old segment if all its records are known to be durable. Correct recovery continues
    in a new file even then.
    """

    async def _settle_end(self) -> None:
        state = self._state
        last = state.segments[-1] if state.segments else None
        if last is not None and last.file_bytes == (
            SEGMENT_HEADER_BYTES + state.proven_lsn - last.base_lsn
        ):
            state.synced_lsn = state.end_lsn
            return
        await super()._settle_end()


class _ProvenEndTrustingWal(Wal):
    recovery = _ProvenEndTrustingRecovery


class _TailTrustingWal(Wal):
    recovery = _TailTrustingRecovery


class _SilentRecovery(WalRecovery):
    """Treats all corruption as a torn write."""

    def _check_end(self, reader: SegmentReader) -> None:
        pass


class _SilentWal(Wal):
    recovery = _SilentRecovery


class _HalfTakingBackWal(Wal):
    """Removes a partly written batch when the disk is full, but does not sync that truncation."""

    async def _take_back(self, segment: WalSegment, cause: OSError) -> None:
        await self._disk.truncate(segment.name, segment.file_bytes)


class _NotTakingBackWal(Wal):
    """Leaves a partially written batch in the file when the disk is full."""

    async def _take_back(self, segment: WalSegment, cause: OSError) -> None:
        pass


async def _load_only_good_snapshots(disk: Disk, identity: bytes) -> list[SnapshotFile]:
    """Treat a damaged snapshot as an empty state."""
    good: list[SnapshotFile] = []
    for snapshot in await load_snapshots(disk, identity):
        try:
            snapshot.verify()
        except CorruptionError:
            continue
        good.append(snapshot)
    return good


class _CutIgnoringReplay(ShardReplay):
    """Ignores cut records."""

    def _on_cut(self, position: LogPosition) -> None:
        pass


class _FirstComeReplay(ShardReplay):
    """Ignores an entry that should replace an earlier one with the same revision, as if it were a
    duplicate.
    """

    def _truncate(self, keep: int) -> None:
        pass

    def _on_entry(self, record: WalRecord) -> None:
        if record.revision > self.tail.revision:
            super()._on_entry(record)


class _OneForOneReplay(ShardReplay):
    """When an entry is replaced, keeps the entries after it instead of truncating them."""

    def _on_entry(self, record: WalRecord) -> None:
        followed = [kept for kept in self._kept if kept.revision > record.revision]
        super()._on_entry(record)
        for other in followed:
            if self.tail.revision + 1 == other.revision and other.epoch >= self.tail.epoch:
                super()._on_entry(other)


class _LogTrustingReplay(ShardReplay):
    """Trusts a log that contradicts the shard's snapshot."""

    def entries(self) -> list[WalRecord]:
        return self._kept if self.tail.revision > self.snapshot.revision >= self._base else []


class _LogBelowIgnoringReplay(ShardReplay):
    """Skips every entry at or below the snapshot's revision. This is a bug, because such an entry
    may have replaced an older one and thereby truncated the entries after it.
    """

    def _on_entry(self, record: WalRecord) -> None:
        if record.revision > self.snapshot.revision:
            super()._on_entry(record)


class _ForgetfulReplay(ShardReplay):
    """Fails to finish installing a snapshot after a crash: it omits the cut record that discards
    the shard's old log.
    """

    def missing_cut(self) -> LogEntry | None:
        return None


class _RepetitionCutsReplay(ShardReplay):
    """Mistakes a second copy of an entry (see `Wal.write_again`) for a different entry with the
    same revision, and so truncates the entries after it.
    """

    def _on_entry(self, record: WalRecord) -> None:
        if self._begun and self._base < record.revision <= self.tail.revision:
            self._truncate(record.revision - 1)
        super()._on_entry(record)


class _EarlyGathering(Repeating):
    """Collects the entries to be rewritten too early: when the rewrite is requested, instead of
    when it runs.
    """

    def _request(self) -> None:
        super()._request()
        self._early = super()._gather()

    def _gather(self) -> dict[int, list[LogEntry]]:
        return self._early


class _CutIgnoringRepeating(Repeating):
    """Rewrites a shard's entries while a truncation of its log is still pending."""

    def _is_cut(self, truth: ShardTruth) -> bool:
        return False


class _LazilyRepeatingWal(Wal):
    """Deletes old segments before the rewritten entries are durable."""

    async def write_again(self, entries: Sequence[LogEntry]) -> int:
        sequence = self.segments[-1].sequence
        await self.append(entries, sync=False)
        return sequence


MUTANTS: Final = {
    "ack-before-sync": StorageMutant(disk=AckBeforeSyncDisk),
    "retry-failed-sync": StorageMutant(disk=RetrySyncDisk),
    "rename-without-directory-sync": StorageMutant(disk=_RenameWithoutDirectorySync),
    "trust-names-in-cache": StorageMutant(disk=_TrustNamesInCache),
    "trust-pages-in-cache": StorageMutant(disk=_TrustPagesInCache),
    "remove-without-directory-sync": StorageMutant(disk=_SyncNoRemoval),
    "trust-old-tail": StorageMutant(wal=_TailTrustingWal),
    "trust-proven-end": StorageMutant(wal=_ProvenEndTrustingWal),
    "cut-proven-loss": StorageMutant(wal=_SilentWal),
    "refused-batch-half-cut": StorageMutant(wal=_HalfTakingBackWal),
    "refused-batch-not-cut": StorageMutant(wal=_NotTakingBackWal),
    "damaged-snapshot-is-empty": StorageMutant(load_snapshots=_load_only_good_snapshots),
    "cut-ignored": StorageMutant(replay=_CutIgnoringReplay),
    "replacement-ignored": StorageMutant(replay=_FirstComeReplay),
    "replaced-alone": StorageMutant(replay=_OneForOneReplay),
    "missing-cut-not-written": StorageMutant(replay=_ForgetfulReplay),
    "log-over-snapshot": StorageMutant(replay=_LogTrustingReplay),
    "replacement-below-snapshot-ignored": StorageMutant(replay=_LogBelowIgnoringReplay),
    "repetition-cuts": StorageMutant(replay=_RepetitionCutsReplay),
    "repetition-not-synced": StorageMutant(wal=_LazilyRepeatingWal),
    "replaced-written-again": StorageMutant(repeating=_EarlyGathering),
    "repetition-before-cut": StorageMutant(repeating=_CutIgnoringRepeating),
}
