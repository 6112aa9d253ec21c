"""Recovers all shards from a data directory by loading snapshots and then replaying the log.

Entries that are known to be committed are applied; the rest stay in the shards' logs, where a later
primary may still truncate them. On a node without peers, every entry on disk is committed. Such a
node applies each entry as it reads it, and never holds the whole log in memory.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import NamedTuple

from ssgovern import limits
from ssgovern.core.registry.snapshot import restore
from ssgovern.core.registry.state import ShardState
from ssgovern.core.replication.messages import ShardEntry
from ssgovern.core.replication.shard_log import ShardLog
from ssgovern.core.storage.format import CUT, ENTRY, LogEntry, WalRecord
from ssgovern.core.storage.reader import find_segments
from ssgovern.core.storage.recovery import OnRecord, RecoveryProgress
from ssgovern.core.storage.replay import ShardReplay
from ssgovern.core.storage.snapshot import has_snapshots, load_snapshots
from ssgovern.core.storage.wal import Wal
from ssgovern.errors import ConfigError, CorruptionError
from ssgovern.model import ORIGIN, SHARDS, LogPosition, ShardId
from ssgovern.runtime import Disk
from ssgovern.server.components import make_part
from ssgovern.wire.pb import log_pb2
from ssgovern.wire.records import Record, decode_record


def _decode(epoch: int, revision: int, shard: int, body: bytes) -> Record:
    decoded = decode_record(body)
    if isinstance(decoded, log_pb2.Record) and decoded.WhichOneof("change") is None:
        raise ConfigError(
            f"entry {epoch}/{revision} of shard {shard} is of a kind this "
            "version does not know: the data directory was written by a newer version"
        )
    return decoded


_ENTRIES_AT_ONCE = 1_000


class RecoveredShards(NamedTuple):
    """The content of a data directory; all of it is durable."""

    wal: Wal
    states: list[ShardState]
    """Each shard's state, up to its known commit point."""
    logs: list[ShardLog]
    """Each shard's uncommitted entries, plus some committed ones for lagging replicas."""
    promises: dict[int, int]
    """The highest epoch promised on disk, for each shard that has one."""
    snapshotted: dict[int, LogPosition]
    entries_found: int


class StartProgress(NamedTuple):
    """The progress of recovery. `total` is 0 until it is known."""

    what: str
    done: int
    total: int


OnRecovered = Callable[[StartProgress], None]


class _RewrittenError(Exception):
    """Signals that the log has truncations or replaced entries.

    Such a log must be read to its end before any entry is applied.
    """


async def recover(
    wal_disk: Disk,
    snapshot_disk: Disk,
    identity: bytes,
    segment_bytes: int,
    on_progress: OnRecovered,
    *,
    apply_all: bool = False,
    is_member: bool = False,
) -> RecoveredShards:
    """Rebuild every shard, yielding to the event loop between chunks.

    If `apply_all` is true, every entry is treated as committed. If `is_member` is true, the node
    belongs to a cluster, so it must have a log. An entry is left out if it was later replaced or
    truncated, or if it contradicts the snapshot.

    Raises CorruptionError (also for a gap between a snapshot and its log), ConfigError,
    DiskFullError, StorageFailedError.
    """
    if is_member and not find_segments(wal_disk):
        # Do not create an empty log. It would look complete, so this node could become primary
        # without its data.
        raise CorruptionError(
            "the log of a node that belongs to a cluster is gone: is its disk mounted?",
            segment="wal",
            offset=0,
            shard=None,
        )
    streaming = apply_all
    while True:
        states, snapshotted = await _load_states(snapshot_disk, identity, on_progress)
        replay = _LogReplay(states)
        try:
            wal = await _recover_wal(
                wal_disk,
                identity,
                segment_bytes,
                replay.apply if streaming else replay.collect,
                states,
                on_progress,
                has_snapshots=has_snapshots(snapshot_disk),
            )
            break
        except _RewrittenError:
            streaming = False

    logs: list[ShardLog] = []
    promises = dict(wal.promises)
    for state in states:
        log = await replay.finish(state, apply_all=apply_all)
        logs.append(log)
        if log.tail.epoch > promises.get(state.shard, 0):
            promises[state.shard] = log.tail.epoch
        if not streaming:
            on_progress(StartProgress("shards", state.shard + 1, SHARDS))
            await asyncio.sleep(0)
    await wal.append_first(replay.missing_cuts())
    return RecoveredShards(wal, states, logs, promises, snapshotted, replay.found)


class _LogReplay:
    """Replays WAL records in order.

    Use it in one of two ways, never mixed: pass all records to `apply`, or all to `collect`.
    """

    def __init__(self, states: list[ShardState]) -> None:
        self._states = states
        self._shards = [ShardReplay(state.shard, state.position) for state in states]
        self.found = 0
        """The number of log entries found that are newer than their shard's snapshot."""

    def apply(self, record: WalRecord) -> None:
        """Apply an entry now. Raises _RewrittenError on a truncation, gap or replaced entry."""
        state = self._states[record.shard]
        epoch, revision = state.position
        if record.kind == ENTRY and record.revision > revision:
            if record.revision != revision + 1 or record.epoch < epoch:
                raise _RewrittenError
            state.apply(
                record.epoch,
                record.revision,
                _decode(record.epoch, record.revision, record.shard, record.body),
            )
            self.found += 1
        elif record.kind == CUT or (
            record.kind == ENTRY and revision > self._shards[record.shard].snapshot.revision
        ):
            raise _RewrittenError

    def collect(self, record: WalRecord) -> None:
        """Buffer a record until `finish`, because a later record may replace it."""
        self._shards[record.shard].on_record(record)

    async def finish(self, state: ShardState, *, apply_all: bool) -> ShardLog:
        """Apply a shard's collected entries up to its commit point, and return the shard's log."""
        replay = self._shards[state.shard]
        entries = [
            ShardEntry(record.epoch, record.revision, record.body) for record in replay.entries()
        ]
        self.found += len(entries)
        log = ShardLog(state.shard, state.position, entries)
        committed = log.tail_revision if apply_all else replay.committed()
        await _apply(state, log, committed)
        log.release(committed - limits.REPLICATION_ENTRIES_RETAINED)
        return log

    def missing_cuts(self) -> list[LogEntry]:
        """Return the truncation records that are missing from the WAL.

        Installing a snapshot ends with writing such a record, so a crash in between leaves it out.
        """
        return [cut for replay in self._shards if (cut := replay.missing_cut()) is not None]


async def _apply(state: ShardState, log: ShardLog, up_to: int) -> None:
    """Apply entries up to a revision, yielding to the event loop between chunks."""
    while (done := state.position.revision) < up_to:
        for entry in log.between(done, min(done + _ENTRIES_AT_ONCE, up_to)):
            record = _decode(entry.epoch, entry.revision, state.shard, entry.body)
            state.apply(entry.epoch, entry.revision, record)
        state.take_changes()
        await asyncio.sleep(0)


async def _load_states(
    snapshot_disk: Disk, identity: bytes, on_progress: OnRecovered
) -> tuple[list[ShardState], dict[int, LogPosition]]:
    states = [ShardState(ShardId(shard), make_part) for shard in range(SHARDS)]
    snapshotted: dict[int, LogPosition] = {}
    snapshots = await load_snapshots(snapshot_disk, identity)
    for number, snapshot in enumerate(snapshots):
        restore(states[snapshot.shard], snapshot.position, snapshot.chunks())
        snapshotted[snapshot.shard] = snapshot.position
        on_progress(StartProgress("snapshots", number + 1, len(snapshots)))
        await asyncio.sleep(0)
    return states, snapshotted


async def _recover_wal(
    wal_disk: Disk,
    identity: bytes,
    segment_bytes: int,
    on_record: OnRecord,
    states: list[ShardState],
    on_progress: OnRecovered,
    *,
    has_snapshots: bool,
) -> Wal:
    if any(state.position != ORIGIN for state in states) and not find_segments(wal_disk):
        # A snapshot is taken only after the log's first segment is on disk. So if there are
        # snapshots but no segments, the log has been lost.
        raise CorruptionError("there are snapshots and no log", segment="wal", offset=0, shard=None)
    if not has_snapshots and any(file.header.sequence > 1 for file in find_segments(wal_disk)[:1]):
        # The snapshot list, even an empty one, is written before any segment is released. This log
        # has released segments, so the list must have been lost.
        raise CorruptionError(
            "the log no longer has its first segment, and all snapshots are gone: "
            "is their disk mounted?",
            segment="snapshots",
            offset=0,
            shard=None,
        )

    async def on_chunk(progress: RecoveryProgress) -> None:
        on_progress(StartProgress("log", progress.bytes_done, progress.bytes_total))
        for state in states:
            state.take_changes()
        await asyncio.sleep(0)

    wal = await Wal.recover(
        wal_disk,
        identity=identity,
        on_record=on_record,
        on_progress=on_chunk,
        segment_bytes=segment_bytes,
    )
    for state in states:
        state.take_changes()
    return wal
