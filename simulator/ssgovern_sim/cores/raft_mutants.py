"""Planted bugs of Raft. Each has occurred in a real implementation.

Production code has no switches for them: a mutant overrides one well-named method.
"""

from __future__ import annotations

from typing import Final

from ssgovern.core.raft import HardState, Message, Raft, RaftConfig, RaftEntry, RaftLog, Ready
from ssgovern.core.raft.follower import RaftFollower
from ssgovern.core.raft.leader import Leader
from ssgovern.core.raft.messages import Heartbeat, HeartbeatAnswer, PreVote, Vote
from ssgovern.core.raft.progress import FollowerProgress
from ssgovern.core.raft.state import Accepted
from ssgovern.model import NodeId


class _VoteNotPersisted(Raft):
    """Grants a vote and forgets it in a crash."""

    def ready(self) -> Ready | None:
        batch = super().ready()
        if batch is None or batch.hard_state is None:
            return batch
        if batch.hard_state.vote not in (None, self.id):
            batch = batch._replace(hard_state=HardState(batch.hard_state.term, None))
            self._batch = batch
        return batch


class _AckBeforeSync(Raft):
    """Sends every message immediately, without waiting for the sync."""

    def urgent(self) -> list[Message]:
        messages = super().urgent() + self.state.after_sync
        self.state.after_sync.clear()
        return messages


class _OwnVoteBeforeSync(Raft):
    def _campaign(self, *, transfer: bool) -> None:
        super()._campaign(transfer=transfer)
        self._granted[self.id] = True
        self._count_votes()


class _VoteWithoutLogCheck(Raft):
    def _is_up_to_date(self, message: PreVote | Vote) -> bool:
        return True


class _CountsOldTerms(Leader):
    """Commits entries of older terms by counting replicas (Figure 8 of the Raft paper)."""

    def _may_count(self, index: int) -> bool:
        return True


class _CountsItselfEarly(Leader):
    def _own_match(self) -> int:
        return self._state.log.last_index


class _ReadsAtOnce(Leader):
    def read(self, context: object) -> None:
        self._state.reads.append((self._state.log.commit, context))


class _ReadsBeforeOwnCommit(Leader):
    """Answers reads with a stale commit index, before it has committed in its own term."""

    def read(self, context: object) -> None:
        self.reads.ask(self._state.log.commit, context)

    def _release_reads(self) -> None:
        term_start, self.term_start = self.term_start, 0
        super()._release_reads()
        self.term_start = term_start


class _ReadsByOlderRound(Leader):
    """Confirms a read with replies to heartbeats that were sent before the read."""

    def read(self, context: object) -> None:
        index = max(self._state.log.commit, self.term_start)
        self.reads._confirming.append((self.reads.round, index, context))
        self._release_reads()


class _ChangesWithoutJoint(Leader):
    """Changes the voters in one step, without joint consensus."""

    def _next_config(self, voters: list[NodeId], learners: set[NodeId]) -> RaftConfig:
        return RaftConfig(tuple(voters), (), tuple(sorted(learners)))


class _LeavesJointEarly(Leader):
    """Does not wait for the joint config to be committed."""

    def _append_config(self, config: RaftConfig) -> Accepted:
        accepted = super()._append_config(config)
        return super()._append_config(config.settled()) if config.is_joint else accepted


class _DoesNotRepair(Leader):
    """Never retries an unanswered append."""

    def on_heartbeat_answer(self, message: HeartbeatAnswer) -> None:
        super().on_heartbeat_answer(message)
        for peer in self.progress.values():
            peer.needs_probe = False


class _KeepsConflicts(RaftFollower):
    def _store(self, entries: tuple[RaftEntry, ...]) -> None:
        log = self._state.log
        for entry in entries:
            if entry.index > log.last_index and entry.term >= log.last_term:
                log.append(entry)


class _CutsOnEveryAppend(RaftFollower):
    """After storing an append, drops all later entries, even if the append was an old one."""

    def _store(self, entries: tuple[RaftEntry, ...]) -> None:
        super()._store(entries)
        log = self._state.log
        if entries and log.commit <= entries[-1].index < log.last_index:
            log.truncate(entries[-1].index + 1)


class _CommitsToOwnLast(RaftFollower):
    """Assumes that its own last entry matches the leader's log."""

    def _follow_commit(self, commit: int, last_new: int) -> None:
        log = self._state.log
        log.commit_to(min(commit, log.last_index))

    def on_heartbeat(self, message: Heartbeat) -> None:
        commit = min(message.commit, self._state.log.last_index)
        super().on_heartbeat(message._replace(commit=commit))


class _BeatsWithCommit(Leader):
    """Sends a follower the leader's commit index, even if the follower's log is behind it."""

    def _commit_within(self, peer: FollowerProgress) -> int:
        return self._state.log.commit


class _CommitsByOwnLast(Raft):
    leader_type = _BeatsWithCommit
    follower_type = _CommitsToOwnLast


class _KeepsConfigOfCutEntries(RaftLog):
    def truncate(self, first: int) -> None:
        configs = list(self._configs)
        super().truncate(first)
        self._configs = configs


def _with_leader(leader: type[Leader]) -> type[Raft]:
    return type(f"Raft{leader.__name__}", (Raft,), {"leader_type": leader})


def _with_follower(follower: type[RaftFollower]) -> type[Raft]:
    return type(f"Raft{follower.__name__}", (Raft,), {"follower_type": follower})


def _with_log(log: type[RaftLog]) -> type[Raft]:
    return type(f"Raft{log.__name__}", (Raft,), {"log_type": log})


MUTANTS: Final[dict[str, type[Raft]]] = {
    "ack-before-sync": _AckBeforeSync,
    "changes-without-joint": _with_leader(_ChangesWithoutJoint),
    "commits-to-own-last": _CommitsByOwnLast,
    "counts-itself-early": _with_leader(_CountsItselfEarly),
    "counts-old-terms": _with_leader(_CountsOldTerms),
    "cuts-on-every-append": _with_follower(_CutsOnEveryAppend),
    "does-not-repair": _with_leader(_DoesNotRepair),
    "keeps-config-of-cut-entries": _with_log(_KeepsConfigOfCutEntries),
    "keeps-conflicts": _with_follower(_KeepsConflicts),
    "leaves-joint-early": _with_leader(_LeavesJointEarly),
    "own-vote-before-sync": _OwnVoteBeforeSync,
    "reads-at-once": _with_leader(_ReadsAtOnce),
    "reads-before-own-commit": _with_leader(_ReadsBeforeOwnCommit),
    "reads-by-older-round": _with_leader(_ReadsByOlderRound),
    "vote-not-persisted": _VoteNotPersisted,
    "vote-without-log-check": _VoteWithoutLogCheck,
}
