"""Models shards that cannot commit, and the rewrites that free their old WAL segments.

A snapshot covers only committed entries, so a shard that cannot commit would keep old segments from
ever being deleted. To free them, the shard's entries after its snapshot are written again at the
end of the log. As in a real node, the snapshot task requests this rewrite, and the writer performs
it between two writes, when other changes may already be queued.
"""

from __future__ import annotations

import random
from collections.abc import Callable
from typing import Final

from ssgovern.core.storage import LogEntry, Wal
from ssgovern.errors import DiskFullError
from ssgovern.model import ORIGIN, LogPosition
from ssgovern_sim.storage.pauses import pause
from ssgovern_sim.storage.truth import ShardTruth, StorageTruth

_EVERYTHING: Final = LogPosition(1 << 32, 1 << 64)


class Repeating:
    """Chooses which entries commit, and rewrites the uncommitted ones at the end of the WAL."""

    def __init__(
        self,
        seed: int,
        truth: StorageTruth,
        busy: dict[int, None],
        trace: Callable[[str, object], None],
    ) -> None:
        """Set up a run. `busy` holds the shards whose log a snapshot may soon replace."""
        self._rng = random.Random(f"storage repetitions {seed}")
        self._chance = self._rng.choice((0.0, 0.0, 0.3, 1.0))
        self._truth = truth
        self._busy = busy
        self._trace = trace
        self._bodies: dict[tuple[int, int, int], bytes] = {}
        self._stuck: dict[int, bool] = {}
        self._wal: Wal | None = None
        self._snapshotted: dict[int, LogPosition] = {}
        self._requested = False
        self._covered: dict[int, LogPosition] = {}
        """The shards that the latest rewrite covered.

        That rewrite copied their entries to the end of the WAL, starting in segment number
        `_before`, so these shards need no older segment.
        """
        self._before = 0

    def begin(self, wal: Wal, snapshotted: dict[int, LogPosition]) -> None:
        """Attach to the recovered WAL after a restart."""
        self._wal = wal
        self._snapshotted = snapshotted
        self._requested = False

    def on_entry(self, entry: LogEntry) -> None:
        self._bodies[entry.shard, entry.epoch, entry.revision] = entry.body

    def committed(self, shard: int, settled: int) -> int:
        """Choose a shard's commit revision, at most `settled`."""
        if not self._chance:
            return settled
        rng = self._rng
        if rng.random() < 0.2:
            self._stuck[shard] = not self._stuck.get(shard)
        if self._stuck.get(shard):
            return 0
        return rng.choice((settled, rng.randint(self._truth.shards[shard].committed, settled)))

    async def release(self) -> None:
        """Free the segments that are kept only because they hold uncommitted entries."""
        wal = self._wal
        assert wal is not None, "there is nothing to release before the recovery"
        if self._rng.random() >= self._chance or not wal.holding(self._snapshotted):
            return
        self._request()
        while self._requested:
            await pause("idle")
        covered = {**self._snapshotted, **self._covered}
        if freed_bytes := await wal.release(covered, before=self._before):
            self._trace("release of what was held", f"{freed_bytes} bytes")

    async def write(self) -> None:
        """Write the uncommitted entries again at the end of the WAL, if that was requested.

        Call it only when no write is in flight. It postpones the work at random.
        """
        wal = self._wal
        if not self._requested or wal is None or self._rng.random() < 0.5:
            return
        gathered = self._gather()
        self._covered = dict.fromkeys(gathered, _EVERYTHING)
        entries = [entry for behind in gathered.values() for entry in behind]
        self._trace("written again", {shard: len(behind) for shard, behind in gathered.items()})
        try:
            self._before = await wal.write_again(entries)
        except DiskFullError:
            self._trace("repetition refused", "")
            self._covered = {}
        self._requested = False

    def _request(self) -> None:
        self._requested = True

    def _gather(self) -> dict[int, list[LogEntry]]:
        """For each shard that keeps old segments in use, return its entries after the snapshot.

        Only entries that have already been written are included.
        """
        assert self._wal is not None, "rewrites are requested only after recovery"
        gathered: dict[int, list[LogEntry]] = {}
        for shard in sorted(self._wal.holding(self._snapshotted)):
            truth = self._truth.shards[shard]
            if shard in self._busy or self._is_cut(truth):
                continue
            after = self._snapshotted.get(shard, ORIGIN).revision
            gathered[shard] = [
                LogEntry(shard, epoch, revision, self._bodies[shard, epoch, revision])
                for epoch, revision, _ in truth.facts[after : truth.written()]
            ]
        return gathered

    def _is_cut(self, truth: ShardTruth) -> bool:
        """Return whether a pending change truncates entries that are already written."""
        return truth.written() < truth.returned_count
