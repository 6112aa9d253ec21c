"""The first entry of every shard's epoch, which stands before all others of it (ADR 4).

Only of a node by itself: in a cluster each primary writes its own. Refuses to know what else there
is to write. Invariant: nothing reaches the log in an epoch whose first entry is not durable; on
a disk that is full when the node starts, all is refused until they are, as by a full log.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable

from ssgovern.errors import DiskFullError
from ssgovern.model import SHARDS, NodeId, Outcome, ShardId
from ssgovern.node.shards.log_driver import LogDriver
from ssgovern.replication.primary import Proposal, Waiter
from ssgovern.wire.pb import log_pb2
from ssgovern.wire.records import Record


class Epochs:
    """The `Proposer` of a node by itself."""

    def __init__(
        self,
        driver: LogDriver,
        node_id: NodeId,
        *,
        wall_ms: Callable[[], int],
        on_refused: Callable[[], None],
    ) -> None:
        """`on_refused` sends the answers to what was refused here."""
        self._driver = driver
        self._node_id = node_id
        self._wall_ms = wall_ms
        self._on_refused = on_refused
        self._loop = asyncio.get_running_loop()
        self._why_not = ""
        """Why nothing is taken yet; empty as long as no disk was full."""

    async def begin(self) -> None:
        """Write the first entry of this life's epoch into every shard.

        Raises DiskFullError: none is written, and it is to be called again.
        """
        started = EpochWaiter(SHARDS)
        for shard in range(SHARDS):
            record = log_pb2.Record(time_ms=self._wall_ms())
            record.epoch_started.node_id = self._node_id
            self._driver.propose(ShardId(shard), record, started)
        try:
            await started.done
        except DiskFullError as error:
            self._why_not = error.message
            raise
        # Positions of an epoch that a power cut could take back would be given out a second time.
        await self._driver.sync()
        self._why_not = ""

    # --- Proposer --------------------------------------------------------------------------

    def check_room(self, entries: int, size_bytes: int) -> None:
        """Raise unless so much may be proposed now."""
        self._driver.check_room(entries, size_bytes)
        if self._why_not:
            raise DiskFullError(self._why_not)

    def propose(self, shard: ShardId, record: Record, waiter: Waiter) -> Proposal:
        """Queue a record, or refuse it a moment later."""
        if not self._why_not:
            return self._driver.propose(shard, record, waiter)
        refused = Proposal(shard, 0, 0, b"", record, waiter)
        self._loop.call_soon(self._refuse, refused, DiskFullError(self._why_not))
        return refused

    def _refuse(self, proposal: Proposal, error: DiskFullError) -> None:
        proposal.answer(Outcome(error=error))
        self._on_refused()


class EpochWaiter:
    """Waits until every shard has begun its epoch."""

    def __init__(self, shards: int) -> None:
        self._open = shards
        self.done: asyncio.Future[None] = asyncio.get_running_loop().create_future()

    def on_outcome(self, proposal: Proposal, outcome: Outcome) -> None:
        self._open -= 1
        if self.done.done():
            return
        if outcome.error is not None:
            self.done.set_exception(outcome.error)
        elif not self._open:
            self.done.set_result(None)
