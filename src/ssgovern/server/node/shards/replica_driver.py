"""Performs replicas' effects, each after the writes that it depends on are durable.

A shard's effects run in order: immediately if the shard has no pending write, otherwise when their
`Write` completes. A snapshot is installed in the background and delays only its own shard. Entries
may also arrive in a compact form, called runs. All runs in one message are queued, acknowledged and
applied together.

If a full disk rejects a write, the replica's core rolls the write back, and only the effects that
depend on it are dropped. Installing a snapshot cannot be rolled back, because the core has already
discarded its old log. So the installation waits for free space instead, and the core receives no
events until it is done.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Iterable, Iterator, Sequence
from functools import partial
from typing import NamedTuple, Protocol, assert_never

from ssgovern import limits
from ssgovern.core.registry.snapshot import restore_chunk
from ssgovern.core.registry.state import ShardState
from ssgovern.core.replication.codec import chunks_of
from ssgovern.core.replication.messages import (
    Apply,
    Commit,
    Effect,
    Install,
    InstallSnapshot,
    LogItem,
    Persist,
    ProposeInSync,
    Send,
    SendSnapshot,
    StepDown,
)
from ssgovern.core.replication.replica import ReplicaLog
from ssgovern.core.replication.runs import ReceivedRun, RunAck
from ssgovern.core.storage.format import LogEntry, cut_record, epoch_promise
from ssgovern.errors import DiskFullError
from ssgovern.model import LogPosition, NodeId, ShardId
from ssgovern.runtime.hourly_warnings import HourlyWarnings
from ssgovern.server.components import make_part
from ssgovern.server.node.shards.applier import Applier
from ssgovern.server.node.shards.hosted import HostedShard
from ssgovern.server.node.shards.log_driver import LogDriver, Write
from ssgovern.server.node.shards.replication_sender import Outbox
from ssgovern.wire.pb import log_pb2

log = logging.getLogger("ssgovern.shards")


class Snapshots(Protocol):
    """Storage for snapshots received from other nodes."""

    async def keep(self, shard: ShardId, position: LogPosition, chunks: Sequence[bytes]) -> None:
        """Write a shard's snapshot, durable on return. Raises DiskFullError."""

    async def settle(self, shard: ShardId, position: LogPosition) -> None:
        """Remove all of the shard's snapshots except the one at `position`.

        Call this only after the shard's log has been restarted at that position.
        """


class _Work(NamedTuple):
    """Effects of one replica that wait for the disk."""

    group: asyncio.TaskGroup
    hosted: HostedShard
    replica: ReplicaLog
    mark: int
    """The number of the last disk write (`Persist`) that must finish before the effects run.

    That `Persist` may belong to an earlier `_Work`.
    """
    effects: list[Effect]


_AcceptedRun = tuple[HostedShard, ReplicaLog, int, RunAck | None, Sequence[LogItem]]
"""Consecutive entries (a run) that a replica has accepted but not yet written to disk.

The fields are the shard, its replica core, the number of the disk write to wait for (the core's
`write_number`), the acknowledgement to send (if any), and the entries to apply.
"""


class _RunsWork(NamedTuple):
    """The runs (short appends) that arrived in one message and are waiting for the disk."""

    group: asyncio.TaskGroup
    source: NodeId
    runs: list[_AcceptedRun]


class ReplicaDriver:
    """Performs the effects of all replicas of a node."""

    def __init__(
        self, driver: LogDriver, outbox: Outbox, applier: Applier, snapshots: Snapshots
    ) -> None:
        self._driver = driver
        self._outbox = outbox
        self._applier = applier
        self._snapshots = snapshots
        self._collecting: tuple[Write | None, list[_Work | _RunsWork]] = (None, [])
        """The write being collected for the next batch, and the effects that wait for it."""
        self.installed = 0
        self._faults = HourlyWarnings(log)

    def do(self, group: asyncio.TaskGroup, hosted: HostedShard, effects: list[Effect]) -> None:
        """Perform a replica's effects now, or queue them behind its pending writes."""
        if not effects:
            return
        if hosted.installing:
            hosted.held += effects
            return
        waits = hosted.writes > 0
        for effect in effects:
            if isinstance(effect, Persist):
                waits = True
            elif isinstance(effect, Install):
                hosted.installing = True
        if not waits:
            self._perform(group, hosted, effects)
            return
        replica = hosted.replica
        assert replica is not None, f"{hosted!r} has effects of a replica"
        self._queue(_Work(group, hosted, replica, replica.write_number, effects))

    def on_runs(
        self,
        group: asyncio.TaskGroup,
        source: NodeId,
        runs: Iterable[ReceivedRun],
        shards: Sequence[HostedShard],
    ) -> list[ReceivedRun]:
        """Accept each run of entries that continues its replica's log; return the other runs."""
        others: list[ReceivedRun] = []
        accepted: list[_AcceptedRun] = []
        records: list[LogEntry] = []
        due: list[tuple[ShardId, Sequence[LogItem]]] = []
        for run in runs:
            shard, epoch, after, committed, entries = run
            hosted = shards[shard]
            replica = hosted.replica
            if (
                replica is None
                or hosted.switching
                or hosted.installing
                or hosted.writes >= limits.REPLICATION_BACKLOG_MAX
                or (to_apply := replica.on_run(epoch, after, committed, entries)) is None
            ):
                others.append(run)
            elif entries:
                records += entries
                hosted.writes += 1
                ack = shard, epoch, after + len(entries), replica.version
                accepted.append((hosted, replica, replica.write_number, ack, to_apply))
            elif to_apply and hosted.writes:
                hosted.writes += 1
                accepted.append((hosted, replica, replica.write_number, None, to_apply))
            elif to_apply:
                due.append((shard, to_apply))
        if accepted:
            self._collect(_RunsWork(group, source, accepted)).add(records)
        if due:
            self._applier.apply_runs(due)
        return others

    def on_link(self, node: NodeId, shards: Iterable[HostedShard]) -> None:
        """Resend each replica's last message to a reconnected node, which may have missed it."""
        for hosted in shards:
            if hosted.last_sent is None:
                continue
            replica, target, message = hosted.last_sent
            if target != node or replica is not hosted.replica:
                continue
            if isinstance(message, tuple):
                self._outbox.add_run_acks(node, [message])
            else:
                self._outbox.add(node, message)

    def _queue(self, work: _Work) -> None:
        write = self._collect(work)
        for effect in work.effects:
            if isinstance(effect, Persist):
                write.add(_records_of(effect, work.replica))
        work.hosted.writes += 1

    def _collect(self, work: _Work | _RunsWork) -> Write:
        """Attach `work` to the last write in the queue, and return that write."""
        write, works = self._collecting
        if (
            write is None
            or not self._driver.is_last(write)
            or write.size_bytes > limits.BATCH_BYTES_MAX
        ):
            works = []
            write = Write([], partial(self._on_written, works), partial(self._on_refused, works))
            self._collecting = write, works
            self._driver.write(write)
        works.append(work)
        return write

    def _on_written(self, works: list[_Work | _RunsWork]) -> None:
        for work in works:
            if isinstance(work, _RunsWork):
                self._on_runs_written(work.source, work.runs)
                continue
            group, hosted, replica, mark, effects = work
            hosted.writes -= 1
            if hosted.replica is replica:
                replica.on_persisted(mark)
                self._perform(group, hosted, effects)

    def _on_runs_written(self, source: NodeId, runs: list[_AcceptedRun]) -> None:
        answer: list[RunAck] = []
        due: list[tuple[ShardId, Sequence[LogItem]]] = []
        for hosted, replica, mark, ack, to_apply in runs:
            hosted.writes -= 1
            if hosted.replica is not replica:
                continue
            if ack is not None:
                replica.on_persisted(mark)
                hosted.last_sent = replica, source, ack
                answer.append(ack)
            if to_apply:
                due.append((hosted.shard, to_apply))
        self._outbox.add_run_acks(source, answer)
        if due:
            self._applier.apply_runs(due)

    def _on_refused(self, works: list[_Work | _RunsWork]) -> None:
        for work in _one_by_one(works):
            group, hosted, replica, mark, effects = work
            hosted.writes -= 1
            if hosted.replica is not replica:
                continue
            if any(isinstance(effect, Install) for effect in effects):
                asyncio.get_running_loop().call_later(
                    limits.SHARD_INSTALL_RETRY_MS / 1000.0, self._queue, work
                )
            elif mark <= replica.persisted:
                # The failed write does not concern these effects: the writes that they depend on
                # are already on disk. They were queued only to keep their order.
                self._perform(group, hosted, effects)
            else:
                replica.on_append_failed()

    def _perform(
        self, group: asyncio.TaskGroup, hosted: HostedShard, effects: Sequence[Effect]
    ) -> None:
        for number, effect in enumerate(effects):
            match effect:
                case Persist():
                    pass
                case Send():
                    hosted.last_sent = hosted.replica, effect.target, effect.message
                    self._outbox.add(effect.target, effect.message)
                case Apply():
                    self._applier.apply_entries(effect.shard, effect.entries)
                case Install():
                    hosted.held.extendleft(reversed(effects[number + 1 :]))
                    group.create_task(
                        self._install(group, hosted, effect.snapshot),
                        name=f"install-{hosted.shard}",
                    )
                    return
                case SendSnapshot() | Commit() | StepDown() | ProposeInSync():
                    raise AssertionError(f"{hosted!r}: {effect} is a primary's")
                case _:
                    assert_never(effect)

    # --- snapshots -------------------------------------------------------------------------

    async def _install(
        self, group: asyncio.TaskGroup, hosted: HostedShard, snapshot: InstallSnapshot
    ) -> None:
        """Durably replace the shard's state and log by a snapshot.

        Then perform the effects that were waiting for the snapshot.
        """
        replica, shard, position = hosted.replica, hosted.shard, snapshot.position
        chunks = list(chunks_of(snapshot.state))
        state = ShardState(shard, make_part)
        for chunk in chunks:
            restore_chunk(state, log_pb2.SnapshotChunk.FromString(chunk))
            await asyncio.sleep(0)
        state.begin_at(position)
        while not await self._is_kept(shard, position, chunks):
            await asyncio.sleep(limits.SHARD_INSTALL_RETRY_MS / 1000.0)
        # Log a truncation record. Without it, recovery would replay the old entries on top of the
        # snapshot.
        while not await self._is_cut(shard, position):
            await asyncio.sleep(limits.SHARD_INSTALL_RETRY_MS / 1000.0)
        # `settle` must be the last await before the call of `adopt_shard` below.
        await self._snapshots.settle(shard, position)
        hosted.installing = False
        if hosted.replica is not replica:
            hosted.held.clear()
            return
        self.installed += 1
        self._applier.registry.adopt_shard(shard, state)
        held, hosted.held = list(hosted.held), type(hosted.held)()
        self.do(group, hosted, held)

    async def _is_kept(
        self, shard: ShardId, position: LogPosition, chunks: Sequence[bytes]
    ) -> bool:
        try:
            await self._snapshots.keep(shard, position, chunks)
        except DiskFullError as error:
            text = "no space for the snapshot of shard %d, trying again: %s"
            self._faults.fault(text, text, shard, error)
            return False
        return True

    async def _is_cut(self, shard: ShardId, position: LogPosition) -> bool:
        done: asyncio.Future[bool] = asyncio.get_running_loop().create_future()
        self._driver.write(
            Write(
                [cut_record(shard, position.epoch, position.revision)],
                lambda: done.set_result(True),
                lambda: done.set_result(False),
            )
        )
        return await done


def _one_by_one(works: Iterable[_Work | _RunsWork]) -> Iterator[_Work]:
    """Split the work that waited for a rejected write into one `_Work` per shard.

    For a run of entries, the result still applies the entries that were due, but sends no
    acknowledgement.
    """
    for work in works:
        if isinstance(work, _Work):
            yield work
            continue
        for hosted, replica, mark, _, to_apply in work.runs:
            yield _Work(work.group, hosted, replica, mark, [Apply(hosted.shard, to_apply)])


def _records_of(effect: Persist, replica: ReplicaLog) -> list[LogEntry]:
    """Return the WAL records for `effect`: its epoch promise, truncation and entries."""
    shard = effect.shard
    records = [epoch_promise(shard, effect.epoch)] if effect.epoch else []
    if effect.keep is not None:
        kept = replica.log.position_at(effect.keep)
        records.append(
            cut_record(shard, replica.epoch if kept is None else kept.epoch, effect.keep)
        )
    records += [
        LogEntry(shard, entry.epoch, entry.revision, entry.body) for entry in effect.entries
    ]
    return records
