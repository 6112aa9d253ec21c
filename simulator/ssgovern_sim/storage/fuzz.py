"""Crash fuzzing of the WAL and snapshots in isolation, modelled on ALICE (OSDI 2014).

There is no event loop: the fuzzer steps a few coroutines itself, and at every await the process may
die or the disk may fail. A run is one machine that crashes and recovers several times; its seed
reproduces it exactly.

Half of the runs behave like a replica: entries are replaced (even by entries of an older epoch),
the log is truncated, and snapshots from other nodes are installed.

In half of the runs, shards temporarily cannot commit. Their entries after the snapshot are
rewritten at the end of the log so that old segments can be deleted, as the snapshot driver does.

Invariants after each recovery (checked by `sim.storage.truth`):

- each shard's snapshot and log equal a prefix of its changes that includes the last durable change;
  if only the process was killed, the prefix also includes the last append that returned;
- a batch rejected for lack of space never reappears;
- the highest promised epoch survives;
- bit rot below an offset proven durable is reported, and there are no false reports.

The fuzz must find each planted bug in `sim.storage.mutants`.

    python -m ssgovern_sim.storage.fuzz --walks 1000 [--seed 0] [--mutant NAME]
"""

from __future__ import annotations

import random
import zlib
from collections import deque
from collections.abc import Coroutine
from typing import Final, NamedTuple

from ssgovern.core.storage import (
    EPOCH,
    LogEntry,
    RecoveryProgress,
    Wal,
    WalRecord,
    committed_record,
    cut_record,
    epoch_promise,
    write_snapshot,
)
from ssgovern.core.storage.format import SEGMENT_HEADER_BYTES
from ssgovern.core.storage.reader import find_segments
from ssgovern.core.storage.recovery import WalRecovery
from ssgovern.errors import CorruptionError, DiskFullError, StorageFailedError
from ssgovern.model import ORIGIN, LogPosition
from ssgovern.runtime import Disk
from ssgovern_sim.cores.walks import ViolationError, WalkReport, Walks
from ssgovern_sim.storage.mutants import HONEST, MUTANTS, StorageMutant
from ssgovern_sim.storage.pauses import pause
from ssgovern_sim.storage.truth import Fact, ShardTruth, StorageTruth, chunks_of, facts_of
from ssgovern_sim.world.disk import UNLIMITED, DiskImage, PowerCut, SimDisk

IDENTITY: Final = b"crash-fuzz-node!"
LIVES_PER_RUN: Final = 10
SHARDS: Final = 4


_DEADLY_MOMENTS: Final = (
    None,
    ("append", "sync"),
    ("truncate", "sync"),
    ("rename", "sync_directory"),
    ("sync_directory", "remove"),
    ("remove", "sync_directory"),
)
"""Pairs of disk operations. Each run picks a pair and crashes more often between the two."""


class _Task:
    """A coroutine and the disk operation that it will perform next."""

    __slots__ = ("coroutine", "operation")

    def __init__(self, coroutine: Coroutine[str, None, None]) -> None:
        self.coroutine = coroutine
        self.operation = ""

    def step(self) -> tuple[str, str]:
        """Run to the next await; return the operation just done and the one to come."""
        done, self.operation = self.operation, self.coroutine.send(None)
        return done, self.operation


class _SmallChunkRecovery(WalRecovery):
    chunk_bytes = 200
    rewrite_bytes_max = 700


class _SmallChunkWal(Wal):
    """Reads the log in tiny chunks during recovery, so that records cross chunk boundaries.

    It also sets a low limit on the bytes that recovery rewrites, which forces recovery to continue
    in a new segment.
    """

    recovery = _SmallChunkRecovery


class _Batch(NamedTuple):
    """A batch to append.

    `before` is used to undo the batch. For each shard that the batch changes, it holds the shard's
    state before the batch: its number of changes so far, and its log.
    """

    entries: list[LogEntry]
    before: dict[int, tuple[int, list[Fact]]]
    promises: dict[int, int]


class CrashRun:
    """One fuzz run, which repeatedly crashes and recovers a process on the same disks."""

    def __init__(self, seed: int, mutant: StorageMutant = HONEST) -> None:
        self._rng = rng = random.Random(f"storage {seed}")
        self._mutant = mutant
        self._truth = StorageTruth(SHARDS)
        self._branching = branching = random.Random(f"storage branches {seed}")
        self._branch_chance = branching.choice((0.0, 0.0, 0.1, 0.3))
        self._install_chance = branching.choice((0.02, 0.1)) if self._branch_chance else 0.0
        self._noting = random.Random(f"storage notes {seed}")
        self._busy: dict[int, None] = {}
        """Shards with a snapshot write in progress."""
        self._repeating = mutant.repeating(seed, self._truth, self._busy, self._trace)
        self._log_image = DiskImage()
        self._snapshot_image = DiskImage()
        self._power_cut = rng.choice(list(PowerCut))
        self._crash_chance = rng.choice((0.1, 0.03, 0.01, 0.005))
        self._deadly = rng.choice(_DEADLY_MOMENTS)
        self._at_deadly_moment = False
        self._shaken = False
        self._kill_chance = rng.choice((0.2, 0.5))
        self._failing_sync_chance = rng.choice((0.0, 0.0, 0.01, 0.03))
        self._disk_full_chance = rng.choice((0.0, 0.0, 0.05, 0.4))
        self._bit_rot_chance = rng.choice((0.0, 0.0, 0.0, 0.3))
        self._unsynced_chance = rng.choice((0.0, 0.0, 0.4, 0.9))
        self._segment_bytes = rng.choice((300, 2_000, 20_000))
        self._shards_used = rng.choice((1, 2, SHARDS))
        self._padding = rng.randbytes(4096)
        self._bodies = 0
        self._wal_class = mutant.wal
        if mutant.wal is Wal and rng.random() < 0.5:
            self._wal_class = _SmallChunkWal
        self._wal: Wal | None = None
        self._log_disk: Disk = SimDisk(self._log_image, pause)
        self._snapshot_disk: Disk = SimDisk(self._snapshot_image, pause)
        self._snapshotted: dict[int, LogPosition] = {}
        self._proven_lsn = 0
        """The log is provably durable up to this LSN, because a durable record or header says so.
        """
        self._must_refuse = False
        # A killed process runs no cleanup, so keep its tasks referenced until the run ends.
        # Dropping them would run their `finally` blocks.
        self._dead: list[_Task] = []
        self._story: deque[str] = deque(maxlen=60)
        self.report = WalkReport(seed)

    def run(self) -> WalkReport:
        try:
            for _ in range(LIVES_PER_RUN):
                if not self._run_process():
                    break
        except ViolationError as violation:
            self.report.violation = str(violation)
        finally:
            for task in self._dead:
                task.coroutine.close()
        self.report.story = list(self._story)
        return self.report

    # --- crashes ---------------------------------------------------------------------------

    def _run_process(self) -> bool:
        """Run one process until it dies. Return whether the run continues."""
        rng = self._rng
        self._log_disk = self._mutant.disk(SimDisk(self._log_image, pause))
        self._snapshot_disk = self._mutant.disk(SimDisk(self._snapshot_image, pause))
        self._wal = None
        self._busy.clear()
        self._at_deadly_moment = False
        tasks = [_Task(self._boot())]
        self._dead += tasks
        chance = self._crash_chance
        while rng.random() >= chance:
            self._maybe_fail_a_sync()
            task = tasks[rng.randrange(len(tasks))]
            try:
                chance = self._chance_to_die(task.step())
            except StopIteration:
                tasks = [_Task(self._write()), _Task(self._snapshot())]
                self._dead += tasks
            except CorruptionError as error:
                self._trace("corruption reported", error)
                if not (self._must_refuse or self._truth.bit_rotted_anywhere):
                    raise ViolationError(f"false report of corruption: {error}") from error
                return False
            except DiskFullError:
                self._trace("disk full at the first start")
                self._give_space()
                break
            except StorageFailedError as error:
                self._trace("storage failed", error)
                break
        self._die()
        return True

    def _chance_to_die(self, moment: tuple[str, str]) -> float:
        self._at_deadly_moment = moment == self._deadly
        if self._wal is None:
            # Keep the crash probability low during recovery; otherwise recovery would never finish.
            return 0.1 if self._at_deadly_moment else self._crash_chance
        # Each run picks one kind of moment at which crashes are most likely: its "deadly moment".
        # If the previous process was killed at such a moment, crash this one sooner. That exposes
        # any unsynced data that recovery has wrongly treated as durable.
        usual = 0.3 if self._shaken else self._crash_chance
        return 0.5 if self._at_deadly_moment else usual

    def _die(self) -> None:
        rng, truth = self._rng, self._truth
        self._log_image.fail_syncs = self._snapshot_image.fail_syncs = 0
        kill_chance = 0.1 if self._shaken else self._kill_chance
        self._shaken = False
        if rng.random() < kill_chance:
            self._trace("kill")
            self._shaken = self._at_deadly_moment
            if rng.random() < 0.3:
                self._trace("eviction of clean pages")
                self._log_image.evict_clean_pages()
                self._snapshot_image.evict_clean_pages()
                truth.only_killed = False
            return
        self._trace("power cut", self._power_cut.value)
        self._log_image.cut_power(rng, self._power_cut)
        self._snapshot_image.cut_power(rng, self._power_cut)
        truth.only_killed = False
        # Inject bit rot only after a power cut, when no unsynced data is left. At other times the
        # flipped bit could be in unsynced data, and a later power cut would erase it.
        rotten = self._must_refuse or truth.bit_rotted_anywhere
        if not rotten and rng.random() < self._bit_rot_chance:
            self._rot_a_bit()

    def _maybe_fail_a_sync(self) -> None:
        if self._rng.random() < self._failing_sync_chance:
            image = self._rng.choice((self._log_image, self._snapshot_image))
            image.fail_syncs = 1

    def _give_space(self) -> None:
        self._log_image.capacity_bytes = UNLIMITED
        self._snapshot_image.capacity_bytes = UNLIMITED

    def _rot_a_bit(self) -> None:
        """Flip a bit in data that is proven to be durable. Recovery must report that as corruption.

        The "anything" case is an exception: it may flip any bit of the log, durable or not.
        Recovery is then allowed to treat the damage as an incomplete write at the end of the log.
        """
        rng = self._rng
        what = rng.choice(("log", "log", "snapshot", "anything"))
        if what == "snapshot":
            newest = {name.split("-")[1]: name for name in self._snapshots()}
            if newest:
                self._flip(self._snapshot_image, rng.choice(sorted(newest.values())), 0, None)
                self._must_refuse = True
            return
        try:
            files = find_segments(self._log_disk)
        except CorruptionError:
            # This happens only with a planted bug, and the next recovery reports the corruption.
            return
        if not files:
            return
        file = rng.choice(files)
        base_lsn = file.header.base_lsn
        if what == "anything":
            self._truth.bit_rotted_anywhere = True
            self._flip(self._log_image, file.name, 0, None)
            return
        proven_lsn = self._proven_lsn if file.end_lsn is None else file.end_lsn
        self._must_refuse = True
        self._flip(
            self._log_image, file.name, 0, max(0, proven_lsn - base_lsn) + SEGMENT_HEADER_BYTES
        )

    def _flip(self, image: DiskImage, name: str, start: int, stop: int | None) -> None:
        end = image.size(name) if stop is None else min(stop, image.size(name))
        offset, bit = start + self._rng.randrange(end - start), self._rng.randrange(8)
        self._trace("bit rot", f"bit {bit} of {name} at {offset}")
        image.flip_bit(name, offset, bit)

    def _snapshots(self) -> list[str]:
        return [name for name in self._snapshot_image.names() if name.endswith(".snap")]

    def _trace(self, event: str, detail: object = "") -> None:
        self.report.counts[event] += 1
        self._story.append(f"{event} {detail}")

    # --- the process -----------------------------------------------------------------------

    async def _boot(self) -> None:
        found: dict[int, list[Fact]] = {shard: [] for shard in range(SHARDS)}
        promises = dict.fromkeys(range(SHARDS), 0)
        snapshotted: dict[int, LogPosition] = {}
        for snapshot in await self._mutant.load_snapshots(self._snapshot_disk, IDENTITY):
            found[snapshot.shard] = facts_of(snapshot)
            snapshotted[snapshot.shard] = snapshot.position
            promises[snapshot.shard] = snapshot.position.epoch
        replays = [
            self._mutant.replay(shard, snapshotted.get(shard, ORIGIN)) for shard in range(SHARDS)
        ]

        def on_record(record: WalRecord) -> None:
            if record.kind == EPOCH:
                promises[record.shard] = max(promises[record.shard], record.epoch)
            replays[record.shard].on_record(record)

        wal = await self._wal_class.recover(
            self._log_disk,
            identity=IDENTITY,
            on_record=on_record,
            on_progress=_on_progress,
            segment_bytes=self._segment_bytes,
        )
        for replay in replays:
            found[replay.shard] += [
                Fact(record.epoch, record.revision, zlib.crc32(record.body))
                for record in replay.entries()
            ]
        self._trace("recovery", f"{wal!r} {[len(facts) for facts in found.values()]}")
        if self._must_refuse:
            raise ViolationError("corruption of proven-durable data was not reported")
        committed = {replay.shard: replay.committed() for replay in replays}
        self._truth.check_and_adopt(found, promises, snapshotted, committed)
        cuts = [cut for replay in replays if (cut := replay.missing_cut()) is not None]
        if cuts:
            self._trace("missing cut")
            await wal.append_first(cuts)
        self._truth.only_killed = True
        self._truth.bit_rotted_anywhere = False
        self._wal = wal
        self._snapshotted = snapshotted
        self._proven_lsn = wal.proven_lsn
        if wal.proven_lsn < wal.last_synced_lsn:
            self._trace("disk full at recovery")
        self._repeating.begin(wal, snapshotted)

    async def _write(self) -> None:
        wal, rng = self._wal, self._rng
        assert wal is not None, "the writer starts after recovery"
        while True:
            if rng.random() < self._disk_full_chance:
                used = self._log_image.used_bytes
                self._log_image.capacity_bytes = used + rng.randrange(3000)
                used = self._snapshot_image.used_bytes
                self._snapshot_image.capacity_bytes = used + rng.randrange(3000)
            elif rng.random() < 0.5:
                self._give_space()
            if self._branching.random() < self._install_chance:
                await self._install(wal)
            await self._repeating.write()
            draw = rng.random()
            if draw < 0.1:
                await self._mark(wal)
            elif draw < 0.2:
                await self._sync(wal)
            else:
                await self._append(
                    wal, self._next_batch(), sync=rng.random() >= self._unsynced_chance
                )

    async def _append(self, wal: Wal, batch: _Batch, *, sync: bool) -> None:
        shards = self._truth.shards
        claimed_lsn = wal.last_synced_lsn
        # If a rewrite of old entries has been requested, run it before this batch. That models a
        # rewrite that overtakes a batch while the batch waits in the queue.
        await self._repeating.write()
        self._trace("append", f"{len(batch.entries)} at {wal.end_lsn} sync={sync}")
        try:
            await wal.append(batch.entries, sync=sync)
        except DiskFullError:
            self._trace("batch refused")
            for shard, before in batch.before.items():
                shards[shard].take_back(*before)
            return
        for shard in batch.before:
            shards[shard].note_returned()
        if sync:
            self._note_durable()
            for shard, epoch in batch.promises.items():
                shards[shard].promised = epoch
            self._proven_lsn = max(self._proven_lsn, claimed_lsn)

    async def _sync(self, wal: Wal) -> None:
        await wal.sync()
        self._note_durable()

    async def _mark(self, wal: Wal) -> None:
        try:
            await wal.mark()
        except DiskFullError:
            self._trace("mark refused")

    def _note_durable(self) -> None:
        for truth in self._truth.shards.values():
            truth.note_durable()

    def _next_batch(self) -> _Batch:
        rng = self._rng
        entries: list[LogEntry] = []
        before: dict[int, tuple[int, list[Fact]]] = {}
        promises: dict[int, int] = {}
        for _ in range(rng.choice((1, 1, 2, 8))):
            shard = rng.randrange(self._shards_used)
            truth = self._truth.shards[shard]
            if rng.random() < 0.1:
                epoch = truth.epoch + 1 if not self._branch_chance else self._new_epoch(truth)
                truth.epoch = truth.epoch_max = promises[shard] = epoch
                entries.append(epoch_promise(shard, epoch, len(truth.facts)))
                continue
            if shard not in before:
                before[shard] = len(truth.changes), truth.facts.copy()
            if self._branching.random() < self._branch_chance:
                entries += self._branch(shard, truth)
            else:
                entries.append(self._entry(shard, truth, len(truth.facts), truth.epoch))
        if self._branch_chance and self._noting.random() < 0.2:
            entries.append(self._committed(self._noting.randrange(self._shards_used)))
        return _Batch(entries, before, promises)

    def _new_epoch(self, truth: ShardTruth) -> int:
        return truth.begin_epoch(self._branching)

    def _entry(self, shard: int, truth: ShardTruth, keep: int, epoch: int) -> LogEntry:
        body = self._next_body()
        truth.change(keep, Fact(epoch, keep + 1, zlib.crc32(body)))
        entry = LogEntry(shard, epoch, keep + 1, body)
        self._repeating.on_entry(entry)
        return entry

    def _committed(self, shard: int) -> LogEntry:
        """Commit a random durable prefix of a shard's log, and return the commit record."""
        truth = self._truth.shards[shard]
        truth.committed = revision = self._noting.randint(truth.committed, truth.settled())
        position = LogPosition(truth.epoch_of(revision), revision)
        truth.noted[position] = None
        self._trace("committed", f"shard {shard} up to {position!r}")
        return committed_record(shard, position)

    def _branch(self, shard: int, truth: ShardTruth) -> list[LogEntry]:
        """Make the log diverge: by truncation, by a replacing entry, or both."""
        rng = self._branching
        keep = rng.randint(truth.committed, len(truth.facts))
        how = rng.choice(("cut", "replacement", "both"))
        self._trace(how, f"shard {shard} after {keep}")
        records: list[LogEntry] = []
        if how != "replacement":
            records.append(cut_record(shard, truth.epoch_of(keep), keep))
            truth.change(keep)
        if how == "cut":
            truth.begin_epoch(rng)
        else:
            records.append(self._entry(shard, truth, keep, truth.branch_epoch(keep, rng)))
        return records

    async def _install(self, wal: Wal) -> None:
        """Install another node's snapshot: write the snapshot, then a record that cuts the log.

        Between these two steps, the shard gets no other writes. The new snapshot is not used to
        release WAL segments until both steps are done.
        """
        rng = self._branching
        shard = rng.randrange(self._shards_used)
        if shard in self._busy:
            return
        truth = self._truth.shards[shard]
        before = len(truth.changes), truth.facts.copy()
        keep, epoch = truth.committed, truth.branch_epoch(truth.committed, rng)
        count = rng.choice((1, 2, 30))
        truth.change(
            keep, *(Fact(epoch, keep + 1 + number, rng.getrandbits(32)) for number in range(count))
        )
        position = LogPosition(epoch, keep + count)
        self._trace("install", f"shard {shard} at {position!r}")
        self._busy[shard] = None
        try:
            await write_snapshot(
                self._snapshot_disk, IDENTITY, shard, position, chunks_of(truth.facts)
            )
        except DiskFullError:
            self._trace("install refused")
            truth.take_back(*before)
            del self._busy[shard]
            return
        truth.note_returned()
        truth.note_durable()
        truth.committed = position.revision
        await self._repeating.write()
        while True:
            try:
                await wal.append([cut_record(shard, *position)])
            except DiskFullError:
                self._give_space()
                continue
            break
        self._note_durable()
        self._snapshotted[shard] = position
        del self._busy[shard]

    def _next_body(self) -> bytes:
        """Return a unique body, which occasionally embeds raw WAL records."""
        rng = self._rng
        self._bodies += 1
        length = rng.choice((0, 1, 10, 90, 600, 2500))
        names = self._log_image.names()
        if names and rng.random() < 0.05:
            source = self._log_image.read(rng.choice(names))
        else:
            source = self._padding
        start = rng.randrange(max(1, len(source) - length))
        return self._bodies.to_bytes(4, "big") + source[start : start + length]

    async def _snapshot(self) -> None:
        wal, rng = self._wal, self._rng
        assert wal is not None, "snapshots are taken after recovery"
        while True:
            for _ in range(rng.choice((1, 5, 20))):
                await pause("idle")
            shard = rng.randrange(self._shards_used)
            truth = self._truth.shards[shard]
            facts = truth.facts[: self._repeating.committed(shard, truth.settled())]
            if facts and shard not in self._busy:
                position = LogPosition(facts[-1].epoch, facts[-1].revision)
                self._trace("snapshot", f"shard {shard} at {position!r}")
                truth.committed = position.revision
                self._busy[shard] = None
                try:
                    await write_snapshot(
                        self._snapshot_disk, IDENTITY, shard, position, chunks_of(facts)
                    )
                except DiskFullError:
                    self._trace("snapshot refused")
                    continue
                finally:
                    self._busy.pop(shard, None)
                self._snapshotted[shard] = position
            if rng.random() < 0.3:
                continue
            if freed_bytes := await wal.release(self._snapshotted):
                self._trace("release", f"{freed_bytes} bytes")
            await self._repeating.release()


async def _on_progress(progress: RecoveryProgress) -> None:
    await pause(progress.segment)


WALKS = Walks(
    "ssgovern_sim.storage.fuzz",
    lambda seed, mutant: CrashRun(seed, mutant).run(),
    HONEST,
    MUTANTS,
    count=1000,
)

if __name__ == "__main__":
    WALKS.run()
