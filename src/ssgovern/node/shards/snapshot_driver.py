"""The one task that takes snapshots and lets go of the log before them.

When the log has grown enough, every shard that moved since its last snapshot gets a new one,
one after the other, encoded a chunk at a time between writes; then the segments that only held
what is in snapshots are removed. Growth is measured against what the snapshots weigh, so that
the bytes written twice stay a fixed share of those written once; and against the room that is
left, so that a log never fills a disk with what nobody needs.

What a shard has that is not committed is in no snapshot. While it cannot be committed, because
too many of its nodes are gone, it is written again at the end of the log: else all that every
other shard wrote since would be kept for it.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Iterable, Sequence

from ssgovern import limits
from ssgovern.errors import DiskFullError
from ssgovern.model import LogPosition, ShardId
from ssgovern.node.shards.log_driver import LogDriver
from ssgovern.registry.snapshot import capture, encode_chunks
from ssgovern.registry.state import ShardState
from ssgovern.runtime import Disk
from ssgovern.storage.format import LogEntry
from ssgovern.storage.snapshot import list_shards, remove_snapshots, write_snapshot

log = logging.getLogger("ssgovern.snapshots")

_LOOK_EVERY_S = 1.0
_AFTER_FULL_S = 10.0
_EVERYTHING = LogPosition(1 << 32, 1 << 64)
"""Behind every entry there can be."""


class SnapshotDriver:
    """Owner of the snapshot directory."""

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
        """`is_gone` tells of shards that left this node, which need no log and no snapshot.

        `uncommitted` returns what the disk has of a shard behind its state; None: not now.
        """
        self._disk = disk
        self._identity = identity
        self._states = states
        self._snapshotted = snapshotted
        self._listed: list[int] | None = None
        """Shards of which the disk says that there is a snapshot; None: that is not known."""
        self._coming: dict[int, LogPosition] = {}
        """Snapshots from elsewhere that have yet to take the place of what is here."""
        self._sizes: dict[int, int] = {}
        self._log = log_driver
        self._wal_bytes = wal_bytes
        self._gone = is_gone
        self._uncommitted = uncommitted
        self._left_bytes = 0
        """Log that the last snapshots could not make superfluous: its newest segment."""
        self._pass = asyncio.Lock()
        """Of who brings all snapshots up to date."""
        self._turn = asyncio.Lock()
        """Of who writes one, or lets go of the log: a shard that comes waits for one other."""
        self.taken = 0
        self.last_s: float | None = None
        """When the last one was written, by the loop's clock."""

    @property
    def kept(self) -> int:
        """How many shards have a snapshot on disk that stands for their log."""
        return len(self._snapshotted)

    async def run(self) -> None:
        """Take snapshots when it is time, for ever."""
        while True:
            await asyncio.sleep(_LOOK_EVERY_S)
            size_bytes, _ = self._log.wal_size
            grown_bytes = size_bytes - self._left_bytes
            state_bytes = sum(self._sizes.values())
            # A byte of log takes several times as long to replay as a byte of snapshot to load.
            usual_bytes = max(self._wal_bytes, state_bytes // 4)
            # For less than this it is not worth to write all that changed again.
            least_bytes = max(limits.WAL_RESERVE_BYTES, state_bytes // 8)
            if grown_bytes < min(usual_bytes, max(self._log.free_bytes // 2, least_bytes)):
                continue
            try:
                if grown_bytes < usual_bytes:
                    # The segment in use may be all there is, or most of it.
                    await self._log.begin_segment()
                await self.snapshot_all()
            except DiskFullError as error:
                # What is left of the log has to be looked at again, grown or not.
                self._left_bytes = 0
                log.error("not all snapshots taken, the log keeps growing: %s", error)
                await asyncio.sleep(_AFTER_FULL_S)

    async def snapshot_all(self, *, empty_too: bool = True) -> int:
        """Bring the snapshots of all shards up to date; return how many were taken.

        Shards with nothing in them hold old segments in place, but replay in no time.
        Raises DiskFullError if one did not fit, when all others are done.
        """
        async with self._pass:
            before_bytes, _ = self._log.wal_size
            taken = 0
            refused: DiskFullError | None = None
            for shard in range(len(self._states)):
                async with self._turn:
                    # Looked up when it is our turn: another state may have taken its place.
                    try:
                        taken += await self._snapshot(self._states[shard], empty_too=empty_too)
                    except DiskFullError as error:
                        # The log that smaller ones let go of may make room for it.
                        refused = error
            async with self._turn:
                await self._list()
                freed_bytes = await self._log.release(self._covered())
                freed_bytes += await self._release_held()
            # Log written during a long pass counts as growth: most of it is in no snapshot.
            self._left_bytes = max(0, min(self._log.wal_size[0], before_bytes - freed_bytes))
            log.info("%d snapshots taken, %d bytes of log removed", taken, freed_bytes)
            if refused is not None:
                raise refused
            return taken

    async def _release_held(self) -> int:
        """Let go of segments that are only kept for what cannot be committed."""
        uncommitted = self._uncommitted
        if uncommitted is None or not self._log.holding(self._covered()):
            return 0
        again: dict[int, LogPosition] = {}

        def entries() -> list[LogEntry]:
            found: list[LogEntry] = []
            for shard in sorted(self._log.holding(self._covered())):
                # One that moves is in the next snapshots.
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
        if state.position > self._coming.get(state.shard, _EVERYTHING):
            # It would take the place of the one that comes.
            return False
        if self._is_gone(state.shard):
            await self._remove(state.shard)
            return False
        if state.position == self._snapshotted.get(state.shard):
            return False
        if not state.services and not state.parts and not empty_too:
            return False
        captured = capture(state)
        # A snapshot must not be ahead of the log it stands for.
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
        """Keep the snapshot of a shard that came from elsewhere, durable on return.

        It stands for no part of the log before the log itself says so: none is removed for it.
        Raises DiskFullError (nothing changed), StorageFailedError.
        """
        async with self._turn:
            self._sizes[shard] = await write_snapshot(
                self._disk, self._identity, shard, position, chunks
            )
            self._snapshotted.pop(shard, None)
            self._coming[shard] = position

    async def settle(self, shard: ShardId, position: LogPosition) -> None:
        """Let a snapshot that was kept be the only one: the log says by now that it counts.

        Another may lie higher, if what it has was given up. The caller puts the state in place
        before anything else is done. Raises StorageFailedError.
        """
        async with self._turn:
            await remove_snapshots(self._disk, shard, but=position)
            del self._coming[shard]

    def _is_gone(self, shard: int) -> bool:
        return self._gone is not None and self._gone(shard)

    def _covered(self) -> dict[int, LogPosition]:
        covered = dict(self._snapshotted)
        for state in self._states:
            if self._is_gone(state.shard):
                covered[state.shard] = _EVERYTHING
        return covered

    async def _remove(self, shard: ShardId) -> None:
        # One that came from elsewhere has a size and stands for no part of the log.
        if self._snapshotted.pop(shard, None) is not None or shard in self._sizes:
            # Known until it is gone: there may be no space now for the list that is without it.
            self._sizes.setdefault(shard, 0)
            await self._list()
            await remove_snapshots(self._disk, shard)
            del self._sizes[shard]

    async def _list(self) -> None:
        shards = sorted(self._snapshotted)
        if shards != self._listed:
            await list_shards(self._disk, self._identity, shards)
            self._listed = shards
