"""Shards of the crash fuzz that cannot commit, and what lets go of the log before them.

What such a shard has behind its snapshot is written again at the end of the log, by the rules of
`SnapshotDriver` and `HostedShards.uncommitted_of`: the task that takes snapshots asks for
it,
and it is done between two writes, while other changes may wait for their turn.
"""

from __future__ import annotations

import random
from collections.abc import Callable
from typing import Final

from ssgovern.errors import DiskFullError
from ssgovern.model import ORIGIN, LogPosition
from ssgovern.sim.storage.pauses import pause
from ssgovern.sim.storage.truth import ShardTruth, Truth
from ssgovern.storage import LogEntry, Wal

_EVERYTHING: Final = LogPosition(1 << 32, 1 << 64)


class Repeating:
    """Says what commits, and writes again what does not."""

    def __init__(
        self, seed: int, truth: Truth, busy: dict[int, None], tell: Callable[[str, object], None]
    ) -> None:
        """`busy`: shards that a snapshot from elsewhere is about to replace."""
        self._rng = random.Random(f"storage repetitions {seed}")
        self._chance = self._rng.choice((0.0, 0.0, 0.3, 1.0))
        self._truth = truth
        self._busy = busy
        self._tell = tell
        self._bodies: dict[tuple[int, int, int], bytes] = {}
        self._stuck: dict[int, bool] = {}
        self._wal: Wal | None = None
        self._snapshotted: dict[int, LogPosition] = {}
        self._asked = False
        self._covered: dict[int, LogPosition] = {}
        """Of these shards nothing before the segment `_before` is needed."""
        self._before = 0

    def begin(self, wal: Wal, snapshotted: dict[int, LogPosition]) -> None:
        """Begin another life."""
        self._wal = wal
        self._snapshotted = snapshotted
        self._asked = False

    def on_entry(self, entry: LogEntry) -> None:
        self._bodies[entry.shard, entry.epoch, entry.revision] = entry.body

    def committed(self, shard: int, settled: int) -> int:
        """Return up to which revision a shard is committed now, if it could be up to `settled`."""
        if not self._chance:
            return settled
        rng = self._rng
        if rng.random() < 0.2:
            self._stuck[shard] = not self._stuck.get(shard)
        if self._stuck.get(shard):
            return 0
        return rng.choice((settled, rng.randint(self._truth.shards[shard].committed, settled)))

    async def release(self) -> None:
        """Let go of segments that are only kept for what cannot be committed."""
        wal = self._wal
        assert wal is not None, "there is nothing to release before the recovery"
        if self._rng.random() >= self._chance or not wal.holding(self._snapshotted):
            return
        self._ask()
        while self._asked:
            await pause("idle")
        covered = {**self._snapshotted, **self._covered}
        if freed_bytes := await wal.release(covered, before=self._before):
            self._tell("release of what was held", f"{freed_bytes} bytes")

    async def write(self) -> None:
        """Write again what was asked for. To be called when nothing is on its way to the disk."""
        wal = self._wal
        if not self._asked or wal is None or self._rng.random() < 0.5:
            return
        gathered = self._gather()
        self._covered = dict.fromkeys(gathered, _EVERYTHING)
        entries = [entry for behind in gathered.values() for entry in behind]
        self._tell("written again", {shard: len(behind) for shard, behind in gathered.items()})
        try:
            self._before = await wal.write_again(entries)
        except DiskFullError:
            self._tell("repetition refused", "")
            self._covered = {}
        self._asked = False

    def _ask(self) -> None:
        self._asked = True

    def _gather(self) -> dict[int, list[LogEntry]]:
        """Return, per shard that holds segments, all that the disk has behind its snapshot."""
        assert self._wal is not None, "nobody asks before the recovery"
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
        """Tell whether a change on its way cuts what the disk has."""
        return truth.written() < truth.returned_count
