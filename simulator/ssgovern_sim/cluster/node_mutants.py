"""Planted bugs in durability, sessions and pushes, which scenarios with one node must find.

As in `mutants`, each replaces methods of production classes for the duration of one world.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence

from ssgovern.core.registry.protection import Protection
from ssgovern.core.registry.sessions import Connection, ServerSession, SessionCounts, SessionTable
from ssgovern.core.registry.snapshot import CapturedShard, capture
from ssgovern.core.registry.state import ShardState
from ssgovern.core.registry.topics import CatchUp, TopicChange
from ssgovern.core.replication.proposals import NO_WAITER, Waiter
from ssgovern.core.replication.replicated import ReplicatedPrimary
from ssgovern.core.storage.wal import Wal
from ssgovern.model import LogPosition, Outcome, ServiceKey, shard_of
from ssgovern.sdk.client.registrations.owned_instances import OwnedInstances
from ssgovern.server.node.node import Node
from ssgovern.server.node.shards import snapshot_driver
from ssgovern.server.service import validation
from ssgovern.server.service.push import PushService
from ssgovern.server.service.receiver import PushReceiver
from ssgovern.server.service.registry import RegistryService
from ssgovern.wire.frames import Kind, MessageType, encode_message
from ssgovern.wire.pb import log_pb2, native_pb2, raw_pb2
from ssgovern_sim.cluster.mutants import (
    ClusterMutant,
    acknowledges_before_sync,
    lease_taken_for_a_session,
    no_full_ttl_after_promotion,
)
from ssgovern_sim.taps import Taps
from ssgovern_sim.world.passing_disk import RetrySyncDisk
from ssgovern_sim.world.process import Process

# --- durability ----------------------------------------------------------------------------


def retry_failed_sync(taps: Taps) -> None:
    """A failed sync is retried, and the second result is trusted (fsyncgate)."""
    open_disk = Node._open_disk
    taps.replace(Node, "_open_disk", lambda _: lambda *args: RetrySyncDisk(open_disk(*args)))


def snapshot_misses_newest(taps: Taps) -> None:
    """A snapshot lacks the instance that was added last to each service."""

    def lagging(state: ShardState) -> CapturedShard:
        captured = capture(state)
        services = (service._replace(entries=service.entries[:-1]) for service in captured.services)
        return captured._replace(services=tuple(services))

    taps.replace(snapshot_driver, "capture", lambda _: lagging)


def disk_full_keeps_proposals(taps: Taps) -> None:
    """Proposals that a full disk rejected stay in the primary's memory."""
    taps.replace(
        ReplicatedPrimary, "on_append_failed", lambda _: lambda self, _node: list(self._waiting)
    )


def refused_batch_stays(taps: Taps) -> None:
    """When a full disk rejects a batch, the part that was already written stays in the log."""

    async def leave(*_: object) -> None:
        pass

    taps.replace(Wal, "_take_back", lambda _: leave)


def deregister_acked_early(taps: Taps) -> None:
    """A deregistration is acknowledged when it is proposed."""

    def deregister(
        registry: RegistryService,
        session: ServerSession,
        request: native_pb2.DeregisterRequest,
        waiter: Waiter,
        _author: str = "",
    ) -> None:
        key = validation.service_key(request.service)
        record = log_pb2.Record()
        record.deregistered.service.CopyFrom(request.service)
        record.deregistered.instance_id = request.instance_id
        record.deregistered.session_id = session.id
        proposal = registry._proposer.propose(shard_of(*key), record, NO_WAITER)
        waiter.on_outcome(proposal, Outcome(removed=True))

    taps.replace(RegistryService, "deregister", lambda _: deregister)


# --- sessions ------------------------------------------------------------------------------


def expiry_ignores_stall(taps: Taps) -> None:
    """Time during which the node is stalled is deducted from the TTL of sessions."""

    def forget(_process: Process, table: SessionTable, _now_ms: float) -> None:
        table._last_tick_ms = None

    taps.before(SessionTable, "tick", forget)


def sessions_restored_early(taps: Taps) -> None:
    """Startup time is deducted from the TTL of recovered sessions."""

    def restore(_process: Process, node: Node, _shards: object) -> None:
        now_ms = asyncio.get_running_loop().time() * 1000.0
        node.registry.sessions.start(now_ms)
        node.registry.become_primary([state.shard for state in node.states], now_ms)
        node.registry.sessions.mark_all_incomplete()
        node.registry.sessions._last_tick_ms = None

    taps.after(Node, "_assemble_host", restore)
    taps.replace(Node, "_restore_sessions", lambda _: lambda _self: None)


def no_grace_after_close(taps: Taps) -> None:
    """A session ends as soon as its connection closes."""
    detach = SessionTable.detach

    def backdated(
        table: SessionTable,
        session: ServerSession,
        connection: Connection,
        now_ms: float,
        by_peer: bool = False,
    ) -> None:
        detach(table, session, connection, now_ms - 10_000.0, by_peer)

    taps.replace(SessionTable, "detach", lambda _: backdated)


def protection_never_ends(taps: Taps) -> None:
    """Mass-expiry protection delays a session's expiry indefinitely, as in Eureka."""
    judge = Protection.judge

    def endless(
        self: Protection, due: Sequence[ServerSession], counts: SessionCounts, now_ms: float
    ) -> tuple[list[ServerSession], list[ServerSession]]:
        ending, holding = judge(self, due, counts, now_ms)
        held = [session for session in ending if session.held_since_ms is not None]
        return [session for session in ending if session not in held], holding + held

    taps.replace(Protection, "judge", lambda _: endless)


def ended_session_still_writes(taps: Taps) -> None:
    """A connection keeps writing for a session that has ended."""
    end = RegistryService.end_session

    def keeping(
        self: RegistryService, session: ServerSession, reason: log_pb2.SessionEnd, waiter: Waiter
    ) -> int:
        connection = session.connection
        count = end(self, session, reason, waiter)
        session.connection = connection
        return count

    taps.replace(RegistryService, "end_session", lambda _: keeping)


# --- subscribers and clients ---------------------------------------------------------------


def resume_skips_change(taps: Taps) -> None:
    """The delta for a returning subscriber lacks its oldest change."""
    catch_up = ShardState.catch_up

    def skipping(state: ShardState, key: ServiceKey, known: LogPosition) -> CatchUp:
        found = catch_up(state, key, known)
        return found._replace(upserted=found.upserted[1:]) if found.kind == "delta" else found

    taps.replace(ShardState, "catch_up", lambda _: skipping)


def trusts_trimmed_history(taps: Taps) -> None:
    """A subscriber is resumed from a position that the history no longer covers."""
    catch_up = ShardState.catch_up

    def trusting(state: ShardState, key: ServiceKey, known: LogPosition) -> CatchUp:
        floor, state.history_floor = state.history_floor, 0
        found = catch_up(state, key, known)
        state.history_floor = floor
        return found

    taps.replace(ShardState, "catch_up", lambda _: trusting)


def empty_list_at_start(taps: Taps) -> None:
    """The first three subscribers after a start receive an empty list."""
    encode = PushService._encode_catch_up
    sent: dict[PushService, int] = {}

    def empty_first(push: PushService, key: ServiceKey, known: LogPosition) -> list[bytes]:
        sent[push] = sent.get(push, 0) + 1
        if sent[push] > 3:
            return encode(push, key, known)
        position = push._registry.state_of(key).position
        empty = raw_pb2.RawSnapshot(epoch=position.epoch, revision=position.revision)
        empty.service.namespace, empty.service.group, empty.service.service = key
        body = empty.SerializeToString()
        return encode_message(Kind.PUSH, MessageType.SNAPSHOT, 0, body)

    taps.replace(PushService, "_encode_catch_up", lambda _: empty_first)


def slow_subscriber_skips(taps: Taps) -> None:
    """A change for a congested subscriber is dropped, and not recorded as pending."""
    deliver = PushService.deliver

    def dropping(
        push: PushService, subscriber: PushReceiver, change: TopicChange, frames: list[bytes]
    ) -> None:
        if subscriber.can_push:
            deliver(push, subscriber, change, frames)

    taps.replace(PushService, "deliver", lambda _: dropping)


def client_holds_for_ever(taps: Taps) -> None:
    """A client re-registers instances that the application has deregistered."""
    taps.replace(OwnedInstances, "drop", lambda _: lambda _self, _key, _instance_id: None)


NODE_MUTANTS: dict[str, ClusterMutant] = {
    "ack_before_sync": ClusterMutant(acknowledges_before_sync),
    "retry_failed_sync": ClusterMutant(retry_failed_sync),
    "snapshot_misses_newest": ClusterMutant(snapshot_misses_newest),
    "disk_full_keeps_proposals": ClusterMutant(disk_full_keeps_proposals),
    "refused_batch_stays": ClusterMutant(refused_batch_stays),
    "deregister_acked_early": ClusterMutant(deregister_acked_early),
    "expiry_ignores_stall": ClusterMutant(expiry_ignores_stall),
    "no_full_ttl_after_restart": ClusterMutant(no_full_ttl_after_promotion),
    "sessions_restored_early": ClusterMutant(sessions_restored_early),
    "leases_restored_as_sessions": ClusterMutant(lease_taken_for_a_session),
    "no_grace_after_close": ClusterMutant(no_grace_after_close),
    "protection_never_ends": ClusterMutant(protection_never_ends),
    "ended_session_still_writes": ClusterMutant(ended_session_still_writes),
    "resume_skips_change": ClusterMutant(resume_skips_change),
    "trusts_trimmed_history": ClusterMutant(trusts_trimmed_history),
    "empty_list_at_start": ClusterMutant(empty_list_at_start),
    "slow_subscriber_skips": ClusterMutant(slow_subscriber_skips),
    "client_holds_for_ever": ClusterMutant(client_holds_for_ever),
}
