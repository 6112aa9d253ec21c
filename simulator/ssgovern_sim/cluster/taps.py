"""Lets the cluster checker observe the cores of all nodes, by reporting their method calls."""

from __future__ import annotations

from collections.abc import Callable

from ssgovern.core.raft.core import Raft, Ready
from ssgovern.core.registry.sessions import Connection, ServerSession, SessionTable
from ssgovern.core.registry.state import ShardState
from ssgovern.core.replication.replica import ReplicaLog
from ssgovern.core.replication.replicated import ReplicatedPrimary
from ssgovern.model import SessionId
from ssgovern.sdk.client.connections.shard_map import ClientMap
from ssgovern.server.node.membership.metadata import Metadata
from ssgovern.server.service.registry import RegistryService
from ssgovern.wire.pb import log_pb2
from ssgovern.wire.records import Record
from ssgovern_sim.cluster.checkers import ClusterChecker, NodeWatch
from ssgovern_sim.taps import Taps
from ssgovern_sim.world.process import Process


class ClusterTaps:
    """Patches core methods to report each call, and the node that made it, to the checker."""

    def __init__(self, checker: ClusterChecker) -> None:
        self._checker = checker

    def listen(self, taps: Taps) -> None:
        taps.after(ShardState, "apply", self._applied)
        taps.after(ReplicatedPrimary, "__init__", self._primary)
        taps.after(Raft, "__init__", self._raft_started)
        taps.after(Raft, "persisted", self._raft_persisted)
        taps.after(Raft, "_become_leader", self._elected)
        taps.after(Metadata, "apply", self._metadata)
        taps.after(Metadata, "restore", self._metadata_restored)
        taps.after(SessionTable, "open", self._session_opened)
        taps.after(SessionTable, "touch", self._session_touched)
        taps.after(SessionTable, "set_quiet", self._session_quiet)
        taps.after(SessionTable, "request_heartbeat", self._heartbeat_requested)
        taps.before(SessionTable, "detach", self._session_detached)
        taps.before(RegistryService, "end_session", self._session_ends)
        taps.after(ClientMap, "apply", self._client_map)
        self._count(taps)

    def _count(self, taps: Taps) -> None:
        counts = self._checker.counts

        def count(name: str) -> Callable[..., None]:
            def note(*_: object, **__: object) -> None:
                counts[name] += 1

            return note

        for owner, method, name in (
            (ReplicatedPrimary, "_step_down", "primary stepped down"),
            (ReplicatedPrimary, "_send_snapshot", "shard snapshot needed"),
            (ReplicaLog, "_refuse", "old epoch refused"),
            (ReplicaLog, "on_snapshot", "shard snapshot received"),
            (Raft, "compact", "metadata compacted"),
        ):
            taps.after(owner, method, count(name))

    def _watch(self, process: Process) -> NodeWatch | None:
        """Return the checker's record of a node, or None if the process is a client."""
        return self._checker.watches.get(process.name)

    # --- shards ------------------------------------------------------------------------------

    def _applied(
        self, process: Process, state: ShardState, epoch: int, revision: int, record: Record
    ) -> None:
        watch = self._watch(process)
        if watch is not None:
            self._checker.on_applied(watch, state.shard, epoch, revision, record)

    def _primary(self, process: Process, primary: ReplicatedPrimary, *_: object) -> None:
        watch = self._watch(process)
        if watch is not None:
            self._checker.on_primary(watch, primary.shard, primary.epoch)

    # --- consensus ---------------------------------------------------------------------------

    def _raft_started(
        self, process: Process, raft: Raft, *arguments: object, **named: object
    ) -> None:
        watch = self._watch(process)
        if watch is not None:
            self._checker.on_raft_started(watch, raft.term)

    def _raft_persisted(self, process: Process, raft: Raft, batch: Ready) -> None:
        watch = self._watch(process)
        if watch is not None and batch.hard_state is not None:
            self._checker.on_raft_persisted(watch, batch.hard_state.term)

    def _elected(self, process: Process, raft: Raft) -> None:
        watch = self._watch(process)
        if watch is not None:
            self._checker.on_elected(watch, raft.term)

    def _metadata(self, process: Process, metadata: Metadata, index: int, body: bytes) -> None:
        watch = self._watch(process)
        if watch is not None:
            self._checker.on_metadata(watch, index, body)
            self._checker.on_map(watch, metadata)

    def _metadata_restored(self, process: Process, metadata: Metadata, snapshot: bytes) -> None:
        watch = self._watch(process)
        if watch is not None:
            self._checker.counts["metadata restored"] += 1
            self._checker.on_map(watch, metadata)

    def _client_map(self, process: Process, client_map: ClientMap, *_: object) -> None:
        self._checker.on_client_map(process, client_map)

    # --- sessions ----------------------------------------------------------------------------

    def _session_opened(
        self,
        process: Process,
        table: SessionTable,
        session_id: SessionId,
        now_ms: float,
        shards: int = 0,
    ) -> None:
        watch, session = self._watch(process), table.find(session_id)
        if watch is not None and session is not None:
            watch.judge.on_heard(session)

    def _session_touched(
        self, process: Process, table: SessionTable, session: ServerSession, now_ms: float
    ) -> None:
        watch = self._watch(process)
        if watch is not None:
            watch.judge.on_heard(session)

    def _session_quiet(
        self, process: Process, table: SessionTable, session: ServerSession, *, wanted: bool
    ) -> None:
        watch = self._watch(process)
        if watch is not None:
            watch.judge.on_quiet(session, wanted=wanted)
            self._checker.counts["quiet heartbeat"] += bool(session.quiet_ms)

    def _heartbeat_requested(
        self, process: Process, table: SessionTable, session: ServerSession, now_ms: float
    ) -> None:
        watch = self._watch(process)
        if watch is not None:
            watch.judge.on_heartbeat_requested(session)

    def _session_detached(
        self,
        process: Process,
        table: SessionTable,
        session: ServerSession,
        connection: Connection,
        now_ms: float,
        by_peer: bool = False,
    ) -> None:
        watch = self._watch(process)
        if watch is not None and session.connection is connection:
            watch.judge.on_detached(session)

    def _session_ends(
        self,
        process: Process,
        registry: RegistryService,
        session: ServerSession,
        reason: log_pb2.SessionEnd,
        *arguments: object,
    ) -> None:
        watch = self._watch(process)
        if watch is not None:
            expired = reason == log_pb2.SESSION_END_EXPIRED
            self._checker.on_session_end(watch, session, expired=expired)
