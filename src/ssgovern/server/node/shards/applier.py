"""Applies committed entries to shard states, and keeps the registry in step with the shards.

A new primary gives every session of a shard a full time to live. This work is spread over several
iterations of the event loop, so that taking over many shards does not stall the loop.

Invariant: a new primary serves no reads that require a primary until it has taken over the shard's
sessions.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Iterable, Sequence
from typing import Protocol

from ssgovern import limits
from ssgovern.compiled import twin
from ssgovern.core.registry.state import ShardState
from ssgovern.core.registry.topics import TopicChange
from ssgovern.core.replication.messages import LogItem
from ssgovern.core.replication.proposals import NO_WAITER, Proposal
from ssgovern.core.storage.format import LogEntry
from ssgovern.model import ShardId
from ssgovern.server.node.shards.hosted import HostedShard, HostedShards
from ssgovern.wire.records import decode_record

log = logging.getLogger("ssgovern.node")


class ShardRegistry(Protocol):
    """The methods of `service.registry.RegistryService` that are called when shards change."""

    def take_changes(self, shards: Iterable[ShardId]) -> list[TopicChange]: ...

    def become_primary(self, shards: Iterable[ShardId], now_ms: float) -> object: ...

    def lose_primary(self, shards: Iterable[ShardId]) -> None: ...

    def adopt_shard(self, shard: ShardId, state: ShardState) -> None: ...

    def resume_shard(self, shard: ShardId) -> None: ...

    def drop_shard(self, shard: ShardId) -> None: ...


class Applier:
    """Applies committed entries to shard states. `publish` sends the changes to subscribers."""

    def __init__(
        self,
        shards: HostedShards,
        registry: ShardRegistry,
        publish: Callable[[list[TopicChange]], None],
    ) -> None:
        self.registry = registry
        self._shards = shards
        self._states = shards.states
        self._publish = publish
        self._loop = asyncio.get_running_loop()
        self._changed: dict[ShardId, bool] = {}
        """Shards whose sessions are still to be taken over (True) or released (False)."""
        self._continues = False
        """Whether a callback is scheduled to handle the rest of `_changed`."""

    def apply_proposals(self, proposals: Sequence[Proposal]) -> dict[ShardId, None]:
        """Apply proposals, answer their waiters, publish the changes; return the changed shards.

        The proposals are applied before the waiters are answered, so that a client that has
        received its response can read its own write.
        """
        shards = _apply_and_answer(self._states, proposals)
        if changes := self.registry.take_changes(shards):
            self._publish(changes)
        return shards

    def apply_entries(self, shard: ShardId, entries: Sequence[LogItem]) -> None:
        """Apply entries that were committed while another node was the shard's primary."""
        self.apply_runs([(shard, entries)])

    def apply_runs(self, runs: Sequence[tuple[ShardId, Sequence[LogItem]]]) -> None:
        """Apply committed entries of several shards, and publish their changes together."""
        states, hosted = self._states, self._shards.hosted
        shards: list[ShardId] = []
        for shard, entries in runs:
            _apply_entries(states[shard], entries)
            shards.append(shard)
        if changes := self.registry.take_changes(shards):
            self._publish(changes)
        for shard in shards:
            if not hosted[shard].settled:
                self.maybe_settle(hosted[shard])

    def maybe_settle(self, hosted: HostedShard) -> None:
        """Mark the local copy as readable once it has every entry committed before this epoch.

        Being in sync is not enough. An in-sync replica has those entries in its log, but may not
        know that they are committed, and so may not have applied them.
        """
        if hosted.settled:
            return
        shards, shard = self._shards, hosted.shard
        row = shards.row(shard)
        if (
            shards.node in row.in_sync
            and shards.metadata_is_current
            and self._states[shard].position.epoch >= row.epoch
        ):
            hosted.settled = True
            self.registry.resume_shard(shard)

    # --- sessions --------------------------------------------------------------------------

    def begin_serving(self, hosted: HostedShard) -> None:
        """Note that this node leads the shard and has applied all its committed entries."""
        self._changed[hosted.shard] = True

    def end_serving(self, hosted: HostedShard) -> None:
        """Note that this node no longer leads the shard. This may happen before `begin_serving`."""
        hosted.serving = False
        self._changed[hosted.shard] = False

    def flush(self) -> None:
        """Take over or release the sessions of shards whose role changed.

        Handles one batch now, and the rest in later iterations of the event loop.
        """
        if self._changed and not self._continues:
            self._move_sessions()

    def _move_sessions(self) -> None:
        began: list[ShardId] = []
        ended = [shard for shard, serves in self._changed.items() if not serves]
        sessions = 0
        for shard, serves in self._changed.items():
            if serves and sessions < limits.SESSION_CLAIM_BATCH_MAX:
                began.append(shard)
                sessions += len(self._states[shard].owned)
        for shard in (*ended, *began):
            del self._changed[shard]
        log.info(
            "primary of %d shards now: %d gained, %d lost",
            len(self._shards.primaries),
            len(began),
            len(ended),
        )
        if ended:
            self.registry.lose_primary(ended)
        if began:
            self.registry.become_primary(began, self._loop.time() * 1000.0)
        for shard in began:
            self._shards.hosted[shard].serving = True
        self._continues = bool(self._changed)
        if self._continues:
            self._loop.call_soon(self._move_sessions)


@twin(Proposal, NO_WAITER=NO_WAITER)
def _apply_and_answer(
    states: Sequence[ShardState], proposals: Sequence[Proposal]
) -> dict[ShardId, None]:
    shards: dict[ShardId, None] = {}
    for proposal in proposals:
        shard = proposal.shard
        outcome = states[shard].apply(proposal.epoch, proposal.revision, proposal.record)
        proposal.answer(outcome)
        shards[shard] = None
    return shards


@twin(LogEntry, decode_record=decode_record)
def _apply_entries(state: ShardState, entries: Sequence[LogItem]) -> None:
    for entry in entries:
        record = entry.record if isinstance(entry, Proposal) else decode_record(entry.body)
        state.apply(entry.epoch, entry.revision, record)
