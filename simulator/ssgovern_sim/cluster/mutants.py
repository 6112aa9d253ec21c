"""Planted bugs that the cluster simulation must find.

Production code has no switches for them: a mutant patches production classes for the duration of
one world. Bugs of a single core are found by that core's random walk. The bugs here must be found
in a whole cluster, where nodes, clients and leases interact.

Each bug names a scripted sequence of faults that triggers it (see
`ssgovern_sim.cluster.fault_scripts`). A bug that every random seed triggers needs none. Random
seeds find some of the other bugs quickly, and some hardly ever.

These bugs are left out, because another mechanism masks them in a full cluster:
- A primary *writes* past its lease (replicas reject its epoch), or expires sessions past it.
- A replica ignores epochs. The next append tells it which entries are committed, and it never
  truncates those. Its response also deposes the old primary. The replication walk can delay that
  append, and so finds the bug (`test_planted_bugs_are_found[replica-ignores-epoch]`).
- An in-sync set is accepted without checking its members' node epochs. A restarted node still has
  the entries it acknowledged, unless it has dropped the shard, and a node that lost its disk is
  rejected. The walks, whose disks can lose data, find it
  (`test_planted_bugs_are_found[rejoin-without-node-epoch]`).
- A client accepts old maps. It sends its map version, and no node responds with an older map
  (`tests/unit/sdk/client/test_shard_map.py` tests the map in isolation).
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable, Sequence
from dataclasses import replace
from typing import NamedTuple, cast

from ssgovern import limits
from ssgovern.core.controller.rows import PlacementRow
from ssgovern.core.controller.safety import SafetyRules
from ssgovern.core.controller.state import ClusterState
from ssgovern.core.registry.sessions import ServerSession, SessionTable
from ssgovern.core.replication.messages import AppendEntries, Effect, Send
from ssgovern.core.replication.replica import ReplicaLog
from ssgovern.core.replication.replicated import ReplicatedPrimary
from ssgovern.core.storage.format import LogEntry
from ssgovern.core.storage.wal import Wal
from ssgovern.model import ORIGIN, ShardId
from ssgovern.sdk.client.connections.heartbeats import HeartbeatKind, HeartbeatSchedule
from ssgovern.sdk.client.connections.nodes import Nodes
from ssgovern.sdk.client.connections.shard_map import NOTHING, ClientMap, MapChange
from ssgovern.sdk.client.registrations.reregistration import ShardClaims
from ssgovern.sdk.client.subscriptions.write_positions import WritePositions
from ssgovern.server.node.membership.member_driver import MemberDriver, _Target
from ssgovern.server.node.shards.host import ShardHost
from ssgovern.server.node.shards.hosted import HostedShard
from ssgovern.server.node.shards.replica_driver import ReplicaDriver, _RunsWork
from ssgovern.server.service.registry import RegistryService
from ssgovern.wire.pb import native_pb2
from ssgovern_sim.taps import Method, Taps


def _nothing(taps: Taps) -> None:
    """Plant nothing."""


class ClusterMutant(NamedTuple):
    """A planted bug, and the fault script that must find it."""

    plant: Callable[[Taps], None] = _nothing
    fault_script: str = ""


HONEST = ClusterMutant()


# --- leases and epochs -----------------------------------------------------------------------


def reads_past_lease(taps: Taps) -> None:
    """A primary ignores its lease and serves reads until it is deposed."""
    taps.replace(ReplicatedPrimary, "may_read", lambda _: lambda self, _now: self.serving)


def serves_before_epoch_start(taps: Taps) -> None:
    """A new primary serves reads before the first entry of its epoch has committed."""

    def leads(hosted: HostedShard, _now_ms: int) -> bool:
        return hosted.primary is not None and not hosted.primary.deposed

    taps.replace(HostedShard, "may_read", lambda _: leads)


def lease_outlasts_fence(taps: Taps) -> None:
    """A node's lease lasts long after the controller has promoted another node."""

    def make(lease_end: Method) -> object:
        def longer(self: MemberDriver, sent_ms: float, lease_ms: int) -> object:
            return cast("float", lease_end(self, sent_ms, lease_ms)) + 10_000.0

        return longer

    taps.replace(MemberDriver, "_lease_end", make)


def previous_epoch_not_compared(taps: Taps) -> None:
    """A replica's log matching compares revisions but not epochs."""

    def make(on_append: Method) -> object:
        def trusting(self: ReplicaLog, event: AppendEntries) -> object:
            held = self.log.position_at(event.prev.revision)
            if held is not None and event.prev.revision > self.committed:
                event = replace(event, prev=held)
            return on_append(self, event)

        return trusting

    taps.replace(ReplicaLog, "on_append", make)


# --- acknowledgements ------------------------------------------------------------------------


def primary_alone_acknowledges(taps: Taps) -> None:
    """An entry commits as soon as it is on the primary's disk."""

    def reached(self: ReplicatedPrimary) -> int:
        return self.committed if self.deposed else self.on_disk

    taps.replace(ReplicatedPrimary, "_reached", lambda _: reached)


def majority_acknowledges(taps: Taps) -> None:
    """An entry commits once a majority of the in-sync set has it."""

    def reached(self: ReplicatedPrimary) -> int:
        if self.deposed or len(self.in_sync) < self._settings.min_in_sync:
            return self.committed
        own = self.on_disk
        held = sorted([own, *self._held()])
        return min(own, held[(len(held) - 1) // 2])

    taps.replace(ReplicatedPrimary, "_reached", lambda _: reached)


def minimum_ignored(taps: Taps) -> None:
    """A primary commits with fewer than `min_in_sync` copies.

    That breaks an assumption on which the controller relies.
    """

    def make(original: Method) -> object:
        def without_minimum(self: ReplicatedPrimary, *arguments: object) -> object:
            settings = self._settings
            self._settings = settings._replace(min_in_sync=0)
            result = original(self, *arguments)
            self._settings = settings
            return result

        return without_minimum

    taps.replace(ReplicatedPrimary, "_reached", make)
    taps.replace(ReplicatedPrimary, "refusal", make)


def replica_acknowledges_before_sync(taps: Taps) -> None:
    """A replica acknowledges entries before their fsync.

    Runs (compact appends) take the ordinary path, or they would bypass the patched code.
    """

    def make(do: Method) -> object:
        def early(
            self: ReplicaDriver, group: object, hosted: HostedShard, effects: list[Effect]
        ) -> None:
            if not hosted.installing:
                for effect in effects:
                    if isinstance(effect, Send):
                        self._outbox.add(effect.target, effect.message)
                effects = [effect for effect in effects if not isinstance(effect, Send)]
            do(self, group, hosted, effects)

        return early

    taps.replace(ReplicaDriver, "do", make)
    taps.replace(
        ReplicaDriver, "on_runs", lambda _: lambda _self, _group, _source, runs, _: [*runs]
    )


def runs_acknowledged_before_sync(taps: Taps) -> None:
    """A replica acknowledges runs (compact appends) as soon as it has queued their entries."""

    def make(collect: Method) -> object:
        def early(self: ReplicaDriver, work: object) -> object:
            if isinstance(work, _RunsWork):
                self._outbox.add_run_acks(work.source, [run[3] for run in work.runs if run[3]])
            return collect(self, work)

        return early

    taps.replace(ReplicaDriver, "_collect", make)


def acknowledges_before_sync(taps: Taps) -> None:
    """A node treats a batch in the page cache as durable."""

    def make(append: Method) -> object:
        async def unsynced(self: Wal, entries: Sequence[LogEntry], *, sync: bool = True) -> None:
            del sync
            await cast("Awaitable[None]", append(self, entries, sync=False))

        return unsynced

    taps.replace(Wal, "append", make)


# --- failover --------------------------------------------------------------------------------


def unclean_election(taps: Taps) -> None:
    """If no node is eligible, the controller promotes any live holder of the shard."""

    def make(candidates: Method) -> object:
        def anybody(self: SafetyRules, state: ClusterState, row: PlacementRow) -> object:
            return candidates(self, state, row) or tuple(
                node for node in row.holders if state.is_live(node)
            )

        return anybody

    taps.replace(SafetyRules, "candidates", make)


def promoted_forgets_tail(taps: Taps) -> None:
    """A new primary truncates the entries that it does not know to be committed."""

    def make(finish: Method) -> object:
        def forgetting(self: ShardHost, hosted: HostedShard) -> None:
            hosted.log.truncate(self._states[hosted.shard].position.revision)
            finish(self, hosted)

        return forgetting

    taps.replace(ShardHost, "_finish_promotion", make)


def joins_without_catching_up(taps: Taps) -> None:
    """Any replica that responds joins the in-sync set."""
    taps.replace(
        ReplicatedPrimary,
        "_may_join",
        lambda _: lambda _self, _progress: True,
    )


# --- sessions --------------------------------------------------------------------------------


def no_full_ttl_after_promotion(taps: Taps) -> None:
    """A new primary gives inherited sessions only a tenth of their TTL."""

    def make(become_primary: Method) -> object:
        def backdated(self: RegistryService, shards: Iterable[ShardId], now_ms: float) -> object:
            return become_primary(self, shards, now_ms - 0.9 * self.sessions.ttl_ms)

        return backdated

    taps.replace(RegistryService, "become_primary", make)


def lease_taken_for_a_session(taps: Taps) -> None:
    """A new primary gives each lease the TTL of a client session instead of the lease's own."""

    def make(become_primary: Method) -> object:
        def without_times(
            self: RegistryService, shards: Iterable[ShardId], now_ms: float
        ) -> object:
            result = become_primary(self, shards, now_ms)
            table = self.sessions
            for session in list(table._sessions.values()):
                if session.is_lease:
                    table._set_ttl(session, table.ttl_ms)
            return result

        return without_times

    taps.replace(RegistryService, "become_primary", make)


# --- clients ---------------------------------------------------------------------------------


def client_forgets_its_changes(taps: Taps) -> None:
    """After registering, a client accepts an older instance list from a lagging replica."""
    taps.replace(WritePositions, "of", lambda _: lambda _self, _key: ORIGIN)


def client_never_claims(taps: Taps) -> None:
    """A live client never claims its session at a new primary, so the session expires there."""
    taps.replace(ShardClaims, "on_led", lambda _: lambda _self, _shards: False)


def client_ignores_changes(taps: Taps) -> None:
    """A client keeps its first shard map and ignores all updates."""

    def make(apply: Method) -> object:
        def first_only(self: ClientMap, update: native_pb2.ShardMapUpdate, by: object) -> object:
            nothing: MapChange = NOTHING
            return nothing if self.version else apply(self, update, by)

        return first_only

    taps.replace(ClientMap, "apply", make)


def client_never_asks(taps: Taps) -> None:
    """A client sends only one-way heartbeats to nodes that hold its instances."""

    def make(next_beat: Method) -> object:
        def one_way(self: HeartbeatSchedule, now_s: float, **state: float) -> object:
            return (
                next_beat(self, now_s, **state) if state["only_follows"] else HeartbeatKind.ONE_WAY
            )

        return one_way

    taps.replace(HeartbeatSchedule, "next_beat", make)


def client_consults_no_other(taps: Taps) -> None:
    """When a client needs a newer shard map, it asks only nodes that it is connected to."""
    taps.replace(Nodes, "_consult_another", lambda _: lambda _self: None)


def quiet_time_not_granted(taps: Taps) -> None:
    """A node lets a client send heartbeats less often, but does not extend its TTL to match."""

    def make(deadline: Method) -> object:
        def usual(self: SessionTable, session: ServerSession) -> float:
            return min(
                cast("float", deadline(self, session)), session.last_heard_ms + session.ttl_ms
            )

        return usual

    taps.replace(SessionTable, "_deadline", make)


def owner_stays_quiet(taps: Taps) -> None:
    """A quiet session keeps its longer TTL after this node becomes primary of its instances."""

    def make(set_quiet: Method) -> object:
        def lenient(self: SessionTable, session: ServerSession, *, wanted: bool) -> object:
            return 0 if session.shards else set_quiet(self, session, wanted=wanted)

        return lenient

    taps.replace(SessionTable, "set_quiet", make)


# --- the controller --------------------------------------------------------------------------


def fences_early(taps: Taps) -> None:
    """The controller replaces a silent primary before its lease has expired."""
    taps.replace(
        SafetyRules,
        "must_fence",
        lambda _: lambda _self, silence_ms, _settings: silence_ms >= limits.NODE_LEASE_MS / 2,
    )


# --- finding the controller ------------------------------------------------------------------


def blames_the_next(taps: Taps) -> None:
    """After a timeout, a node deprioritizes the next candidate instead of the unresponsive one."""

    def make(let_wait: Method) -> object:
        def blaming(self: MemberDriver, target: _Target) -> None:
            let_wait(self, self._next_target({target: None}, None) or target)

        return blaming

    taps.replace(MemberDriver, "_deprioritize", make)


CLUSTER_MUTANTS: dict[str, ClusterMutant] = {
    "reads_past_lease": ClusterMutant(reads_past_lease, "primary_cut_off"),
    "serves_before_epoch_start": ClusterMutant(serves_before_epoch_start, "slow_beginning"),
    "lease_outlasts_fence": ClusterMutant(lease_outlasts_fence, "primary_cut_off"),
    "previous_epoch_not_compared": ClusterMutant(previous_epoch_not_compared, "tail_of_an_epoch"),
    "primary_alone_acknowledges": ClusterMutant(primary_alone_acknowledges, "tail_of_an_epoch"),
    "majority_acknowledges": ClusterMutant(majority_acknowledges, "one_behind"),
    "minimum_ignored": ClusterMutant(minimum_ignored, "minimum_not_reached"),
    "replica_acknowledges_before_sync": ClusterMutant(
        replica_acknowledges_before_sync, "power_cut_of_all"
    ),
    "runs_acknowledged_before_sync": ClusterMutant(
        runs_acknowledged_before_sync, "power_cut_of_all"
    ),
    "acknowledges_before_sync": ClusterMutant(acknowledges_before_sync, "power_cut_of_all"),
    "unclean_election": ClusterMutant(unclean_election, "only_copy"),
    "promoted_forgets_tail": ClusterMutant(promoted_forgets_tail, "slow_beginning"),
    "joins_without_catching_up": ClusterMutant(joins_without_catching_up, "late_replica"),
    "no_full_ttl_after_promotion": ClusterMutant(
        no_full_ttl_after_promotion, "sessions_change_hands"
    ),
    "lease_taken_for_a_session": ClusterMutant(lease_taken_for_a_session, "sessions_change_hands"),
    "client_forgets_its_changes": ClusterMutant(client_forgets_its_changes),
    "client_never_claims": ClusterMutant(client_never_claims, "session_lost_unnoticed"),
    "client_ignores_changes": ClusterMutant(client_ignores_changes, "session_lost_unnoticed"),
    "client_never_asks": ClusterMutant(client_never_asks, "vanishes_under_idlers"),
    "client_consults_no_other": ClusterMutant(client_consults_no_other, "cut_off_under_idlers"),
    "quiet_time_not_granted": ClusterMutant(quiet_time_not_granted, "vanishes_under_idlers"),
    "owner_stays_quiet": ClusterMutant(owner_stays_quiet, "quiet_owner_vanishes"),
    "fences_early": ClusterMutant(fences_early, "primary_cut_off"),
    "blames_the_next": ClusterMutant(blames_the_next, "mute_candidate"),
}
