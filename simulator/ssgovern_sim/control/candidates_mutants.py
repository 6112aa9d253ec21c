"""Planted bugs in the Raft driver and its storage.

Production code has no switches for them: a mutant overrides one method.
"""

from __future__ import annotations

import asyncio
import contextlib
from typing import Final, NamedTuple

from ssgovern.core.raft import HardState, Raft, Ready
from ssgovern.core.storage.format import LogEntry
from ssgovern.errors import DiskFullError
from ssgovern.server.node.candidate.raft_driver import RaftDriver
from ssgovern.server.node.candidate.raft_storage import RaftStorage


class CandidateMutant(NamedTuple):
    """A planted bug, and the number of seeds within which it must be found."""

    raft: type[Raft] = Raft
    storage: type[RaftStorage] = RaftStorage
    driver: type[RaftDriver] = RaftDriver
    seeds: int = 100


HONEST: Final = CandidateMutant()


class _StorageDropsVote(RaftStorage):
    """Persists the term but not the vote."""

    def _promise(self, hard: HardState) -> LogEntry:
        return super()._promise(HardState(hard.term))


class _DriverAcksBeforeSync(RaftDriver):
    """Sends a batch's messages before writing it."""

    async def _write(self, batch: Ready) -> None:
        self._send(batch.messages)
        await super()._write(batch)


class _PromiseLostAtRelease(RaftStorage):
    """Deletes WAL segments without first copying the term and vote in them to a newer segment."""

    async def _repeat_promise(self) -> None:
        # Only increment the counter, as if the term and vote had been written. The counter is read
        # only when segments are released.
        self._promises += 1


class _DropsWhatDoesNotFit(RaftStorage):
    """Treats a write to a full disk as successful."""

    async def write(self, batch: Ready) -> None:
        with contextlib.suppress(DiskFullError):
            await super().write(batch)


class _ForgetsThatTheLogBeginsAnew(RaftStorage):
    """Keeps its old log when it installs a snapshot from the leader."""

    async def write(self, batch: Ready) -> None:
        if batch.snapshot is not None:
            await self._write_snapshot(batch.snapshot)
        await super().write(batch._replace(snapshot=None))


class _AnswersBeforeApplying(RaftDriver):
    """Answers a confirmed read before its index is applied."""

    def _apply(self, batch: Ready) -> None:
        for index, context in batch.reads:
            if isinstance(context, asyncio.Future) and not context.done():
                context.set_result(min(index, self.applied_index))
        super()._apply(batch)


class _AppendsAnywhere(RaftDriver):
    """Skips the check for newer records in a conditional append."""

    def _has_records_after(self, after: int) -> bool:
        return False


MUTANTS: Final[dict[str, CandidateMutant]] = {
    "vote-not-persisted": CandidateMutant(storage=_StorageDropsVote),
    "ack-before-sync": CandidateMutant(driver=_DriverAcksBeforeSync),
    "answers-before-applying": CandidateMutant(driver=_AnswersBeforeApplying),
    "appends-anywhere": CandidateMutant(driver=_AppendsAnywhere),
    "drops-what-does-not-fit": CandidateMutant(storage=_DropsWhatDoesNotFit),
    "forgets-beginning": CandidateMutant(storage=_ForgetsThatTheLogBeginsAnew),
    "promise-lost-at-release": CandidateMutant(storage=_PromiseLostAtRelease),
}
