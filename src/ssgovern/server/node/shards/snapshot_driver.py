"""The task that takes snapshots and releases the log segments they cover.

When the log has grown enough, each changed shard gets a new snapshot, encoded a chunk at a time
between writes; then the covered segments are removed. The threshold scales with the size of the
snapshots, to bound write amplification, and with free space, so that obsolete entries never fill
the disk.

Snapshots exclude uncommitted entries. If a shard cannot commit because too many of its nodes are
down, its uncommitted entries are copied to the end of the log. Otherwise they would keep their
segment, and every later one, from being released.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Iterable, Sequence

from ssgovern import limits
from ssgovern.core.registry.snapshot import capture, encode_chunks
from ssgovern.core.registry.state import ShardState
from ssgovern.core.storage.format import LogEntry
from ssgovern.core.storage.snapshot import list_shards, remove_snapshots, write_snapshot
from ssgovern.errors import DiskFullError
from ssgovern.model import LogPosition, ShardId
from ssgovern.runtime import Disk
from ssgovern.runtime.hourly_warnings import HourlyWarnings
from ssgovern.server.node.shards.log_driver import LogDriver

log = logging.getLogger("ssgovern.snapshots")

_CHECK_INTERVAL_S = 1.0
_AFTER_FULL_S = 10.0
_EVERYTHING = LogPosition(1 << 32, 1 << 64)
"""A position after every possible entry."""


class SnapshotDriver:
    """Takes and stores shard snapshots, and releases the log segments that they cover."""

    def __init__(
        self,
        disk: Disk,
        identity: bytes,
        states: Sequence[ShardState],
        snapshotted: dict[int, LogPosition],
        log_driver: LogDriver,
        *,
        wal_bytes: int,
        is_gone: Callable[[int], bool] | None = None,
        uncommitted: Callable[[int], Sequence[LogEntry] | None] | None = None,
    ) -> None:
        """Set up the driver.

        `is_gone` returns whether a shard has left this node, and so needs no log or snapshot.
        `uncommitted` returns a shard's entries that are on disk but not applied, or None if they
        are not known now.
        """
        self._disk = disk
        self._identity = identity
        self._states = states
        self._snapshotted = snapshotted
        self._listed: list[int] | None = None
        """The shards in the snapshot list on disk; None if unknown."""
        self._incoming: dict[int, LogPosition] = {}
        """Received snapshots that have not replaced the local state yet."""
        self._sizes: dict[int, int] = {}
        self._log = log_driver
        self._wal_bytes = wal_bytes
        self._gone = is_gone
        self._uncommitted = uncommitted
        self._left_bytes = 0
        """The bytes of log that the last snapshot pass could not release, e.g. the last segment."""
        self._pass_lock = asyncio.Lock()
        """Held during a whole snapshot pass, which goes through all shards in turn."""
        self._lock = asyncio.Lock()
        """Held while one snapshot is written or segments are released.

        Separate from `_pass_lock`, so that a received snapshot need not wait for a whole pass.
        """
        self.taken = 0
        self.last_s: float | None = None
        """Loop time of the last snapshot."""
        self._faults = HourlyWarnings(log)

    @property
    def kept(self) -> int:
        """The number of shards with a snapshot on disk that covers part of their log."""
        return len(self._snapshotted)

    async def run(self) -> None:
        """Take snapshots whenever the log has grown enough. Runs until cancelled."""
        while True:
            await asyncio.sleep(_CHECK_INTERVAL_S)
            size_bytes, _ = self._log.wal_size
            grown_bytes = size_bytes - self._left_bytes
            state_bytes = sum(self._sizes.values())
            # Take snapshots once the log has grown by a quarter of the state's size. The threshold
            # is that low because replaying a byte of the log is several times slower than loading a
            # byte of a snapshot.
            usual_bytes = max(self._wal_bytes, state_bytes // 4)
            # When disk space is short, snapshots are taken earlier, but never before the log has
            # grown by `least_bytes`, because each pass rewrites every changed shard.
            least_bytes = max(limits.WAL_RESERVE_BYTES, state_bytes // 8)
            if grown_bytes < min(usual_bytes, max(self._log.free_bytes // 2, least_bytes)):
                continue
            try:
                if grown_bytes < usual_bytes:
                    # Disk space is short. Start a new segment so that the active one, which may
                    # hold most of the log, can be released too.
                    await self._log.begin_segment()
                await self.snapshot_all()
            except DiskFullError as error:
                # Count the whole log as growth since the last snapshots, so that the next check
                # retries even if the log does not grow further.
                self._left_bytes = 0
                text = "not all snapshots taken, the log keeps growing: %s"
                self._faults.fault(text, text, error, level=logging.ERROR)
                await asyncio.sleep(_AFTER_FULL_S)

    async def snapshot_all(self, *, empty_too: bool = True) -> int:
        """Bring the snapshots of all shards up to date; return how many were taken.

        If `empty_too` is false, shards that hold no data get no snapshot. Their log entries then
        keep old segments from being released, but are quick to replay. If a snapshot does not fit
        on the disk, the remaining shards are still processed, and then DiskFullError is raised.
        """
        async with self._pass_lock:
            before_bytes, _ = self._log.wal_size
            taken = 0
            refused: DiskFullError | None = None
            for shard in range(len(self._states)):
                async with self._lock:
                    # Look up the state while holding the lock, because it may have been replaced
                    # during the wait.
                    try:
                        taken += await self._snapshot(self._states[shard], empty_too=empty_too)
                    except DiskFullError as error:
                        # Go on with the other shards. Their snapshots may be small enough to fit,
                        # and may then free enough of the log to make room.
                        refused = error
            async with self._lock:
                await self._list()
                freed_bytes = await self._log.release(self._covered())
                freed_bytes += await self._release_held()
            # Measure future growth from the log's size before this pass, less the freed bytes.
            # Bytes appended during the pass count as growth, because the new snapshots cover few of
            # them.
            self._left_bytes = max(0, min(self._log.wal_size[0], before_bytes - freed_bytes))
            log.info("%d snapshots taken, %d bytes of log removed", taken, freed_bytes)
            if refused is not None:
                raise refused
            return taken

    async def _release_held(self) -> int:
        """Free the WAL segments that are kept only for entries that cannot be committed now.

        Those entries are written again at the end of the log, so that their old segments can go.
        """
        uncommitted = self._uncommitted
        if uncommitted is None or not self._log.holding(self._covered()):
            return 0
        again: dict[int, LogPosition] = {}

        def entries() -> list[LogEntry]:
            found: list[LogEntry] = []
            for shard in sorted(self._log.holding(self._covered())):
                # Copy entries only for a shard that has not advanced since its snapshot. A shard
                # that is making progress will get a newer snapshot in the next pass, which frees
                # its segments.
                if self._states[shard].position == self._snapshotted.get(shard):
                    behind = uncommitted(shard)
                    if behind is not None:
                        found += behind
                        again[shard] = _EVERYTHING
            return found

        sequence = await self._log.write_again(entries)
        return await self._log.release({**self._covered(), **again}, before=sequence)

    async def _snapshot(self, state: ShardState, *, empty_too: bool) -> bool:
        """Bring the snapshot of a shard up to date; return whether one was taken."""
        if state.position > self._incoming.get(state.shard, _EVERYTHING):
            # A snapshot received from another node is being installed, and a local snapshot taken
            # now would supersede it.
            return False
        if self._is_gone(state.shard):
            await self._remove(state.shard)
            return False
        if state.position == self._snapshotted.get(state.shard):
            return False
        if not state.services and not state.parts and not empty_too:
            return False
        captured = capture(state)
        # Sync the log first, so that the snapshot holds no entry that the log could still lose.
        await self._log.sync()
        self._sizes[state.shard] = await write_snapshot(
            self._disk, self._identity, state.shard, captured.position, encode_chunks(captured)
        )
        self._snapshotted[state.shard] = captured.position
        self.taken += 1
        self.last_s = asyncio.get_running_loop().time()
        await asyncio.sleep(0)
        return True

    async def keep(self, shard: ShardId, position: LogPosition, chunks: Iterable[bytes]) -> None:
        """Durably store a snapshot received from another node.

        The log segments that the snapshot covers are kept until the log has recorded that the
        snapshot is installed. Raises DiskFullError (nothing changed), StorageFailedError.
        """
        async with self._lock:
            self._sizes[shard] = await write_snapshot(
                self._disk, self._identity, shard, position, chunks
            )
            self._snapshotted.pop(shard, None)
            self._incoming[shard] = position

    async def settle(self, shard: ShardId, position: LogPosition) -> None:
        """Remove all of a shard's snapshots except the received one, which is at `position`.

        Call this once the log has recorded that snapshot. Even snapshots at a higher position are
        removed, because they belong to a discarded log. The caller must switch to the received
        state before its next await. Raises StorageFailedError.
        """
        async with self._lock:
            await remove_snapshots(self._disk, shard, but=position)
            del self._incoming[shard]

    def _is_gone(self, shard: int) -> bool:
        return self._gone is not None and self._gone(shard)

    def _covered(self) -> dict[int, LogPosition]:
        covered = dict(self._snapshotted)
        for state in self._states:
            if self._is_gone(state.shard):
                covered[state.shard] = _EVERYTHING
        return covered

    async def _remove(self, shard: ShardId) -> None:
        # Check both dicts, because a snapshot received from a peer is in `_sizes` but not in
        # `_snapshotted`.
        if self._snapshotted.pop(shard, None) is not None or shard in self._sizes:
            # Keep the shard in `_sizes` until its files are gone, so that the removal is retried if
            # a full disk rejects the new snapshot list.
            self._sizes.setdefault(shard, 0)
            await self._list()
            await remove_snapshots(self._disk, shard)
            del self._sizes[shard]

    async def _list(self) -> None:
        shards = sorted(self._snapshotted)
        if shards != self._listed:
            await list_shards(self._disk, self._identity, shards)
            self._listed = shards
