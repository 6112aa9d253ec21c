"""Queues the log records that end sessions, until their shard accepts writes. Pure.

A shard rejects writes while its primary has no lease or too few replicas are in sync. A session
that ends meanwhile is removed from the session table, so the record of its end waits here.

The queue also keeps too many instances from being removed at once. If a session has many instances,
its end waits here while too many instances of other large sessions are still being removed.

A shard's queue holds at most one entry for each session that owned instances there, and is dropped
when the shard moves away.
"""

from __future__ import annotations

from itertools import islice

from ssgovern.core.replication.proposals import Proposal
from ssgovern.model import Outcome, SessionId, ShardId
from ssgovern.wire.pb import log_pb2


class PendingSessionEnds:
    """The ends of sessions that have yet to be written to each shard's log.

    If the log rejects an end that was proposed, that end is queued again.
    """

    def __init__(self) -> None:
        self.by_shard: dict[ShardId, dict[SessionId, log_pb2.SessionEnd]] = {}
        """The non-empty queues. Public so that writes can check them cheaply; do not modify."""

    def __repr__(self) -> str:
        return f"<PendingSessionEnds {len(self)} in {len(self.by_shard)} shards>"

    def __len__(self) -> int:
        return sum(map(len, self.by_shard.values()))

    def add(self, session_id: SessionId, shard: ShardId, reason: log_pb2.SessionEnd) -> None:
        """Queue the end of a session in a shard."""
        self.by_shard.setdefault(shard, {})[session_id] = reason

    def shards(self) -> list[ShardId]:
        """Return the shards that have queued session ends."""
        return list(self.by_shard)

    def take(self, shard: ShardId, count: int) -> list[tuple[SessionId, log_pb2.SessionEnd]]:
        """Dequeue and return up to `count` of a shard's session ends, oldest first."""
        due = self.by_shard[shard]
        taken = list(islice(due.items(), count))
        for session_id, _ in taken:
            del due[session_id]
        if not due:
            del self.by_shard[shard]
        return taken

    def take_one(self, session_id: SessionId, shard: ShardId) -> log_pb2.SessionEnd | None:
        """Dequeue one session's end in a shard; return its reason, or None if none is queued."""
        due = self.by_shard.get(shard)
        reason = None if due is None else due.pop(session_id, None)
        if not due:
            self.by_shard.pop(shard, None)
        return reason

    def drop(self, shard: ShardId) -> None:
        """Drop the queued session ends of a shard that another node leads now."""
        self.by_shard.pop(shard, None)

    def on_outcome(self, proposal: Proposal, outcome: Outcome) -> None:
        """Queue the end again if the log rejected it."""
        if outcome.error is not None:
            record = proposal.record
            assert isinstance(record, log_pb2.Record), f"{proposal!r} ends a session"
            ended = record.session_ended
            self.add(SessionId(ended.session_id), proposal.shard, ended.reason)
