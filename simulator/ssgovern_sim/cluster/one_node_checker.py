"""The additional invariants of a node without peers, whose disk holds the only copy.

Recovery must find every committed entry (invariant C3) and no rejected entry (P5). A power cut may
lose writes only if `durability` is `interval(…)`, and then only the writes of the last interval.

Unlike a cluster node, this node does not depend on a lease from a controller. So its reads must
never be stale (R2), and its sessions must expire on time (S2, S3).
"""

from __future__ import annotations

from ssgovern import limits
from ssgovern.core.registry.state import ShardState
from ssgovern.model import ShardId
from ssgovern.server.node.node import Node
from ssgovern.server.node.shards.log_driver import LogBatch, LogDriver
from ssgovern.wire.records import Record, decode_record
from ssgovern_sim.cluster.checkers import ClusterChecker, NodeWatch
from ssgovern_sim.cluster.scenario import ClusterScenario
from ssgovern_sim.judges.ledger import LedgerEntry
from ssgovern_sim.taps import Taps
from ssgovern_sim.world.process import Process
from ssgovern_sim.world.world import World


class OneNodeChecker(ClusterChecker):
    """A cluster checker with the stricter invariants of a standalone node."""

    events_per_s_max = 100_000
    checks_per_full_check = 4

    def __init__(self, world: World, scenario: ClusterScenario, taps: Taps) -> None:
        super().__init__(world, scenario)
        self.lists_may_be_old = False
        taps.after(LogDriver, "propose", self._on_proposed)
        taps.before(LogDriver, "_refuse", self._on_refused)

    # --- the log ---------------------------------------------------------------------------

    def _on_proposed(self, _process: Process, driver: LogDriver, *_: object) -> None:
        proposal = driver._queue[-1]
        self.ledger.propose(proposal.shard, proposal.epoch, proposal.revision, proposal.body)

    def _on_refused(self, process: Process, driver: LogDriver, batch: LogBatch, *_: object) -> None:
        for proposal in (*batch.proposals, *driver._queue):
            self.ledger.withdraw(proposal.shard, proposal.epoch, proposal.revision)
        self.expect(
            self.watches[process.name].disk_full, "B1: a disk with free space rejected a write"
        )

    def on_applied(
        self, watch: NodeWatch, shard: ShardId, epoch: int, revision: int, record: Record
    ) -> None:
        # Entries applied during recovery are not durable yet; `on_recovered` checks them.
        if not watch.recovered:
            return
        if self.ledger.proposed(shard, epoch, revision) is None:
            self.fail(f"P5: {epoch}/{revision} of shard {shard} was rejected and then committed")
        super().on_applied(watch, shard, epoch, revision, record)

    def on_primary(self, watch: NodeWatch, shard: ShardId, epoch: int) -> None:
        """P1: a primary's epoch is higher than every epoch in which an entry was ever committed."""
        logs = (self.ledger.shards[shard], *self.ledger.branches[shard])
        newest = max(log.position.epoch for log in logs)
        self.expect(epoch > newest, f"P1: shard {shard} is led in epoch {epoch} after {newest}")

    # --- recovery --------------------------------------------------------------------------

    def on_recovered(self, watch: NodeWatch, node: Node) -> None:
        for state in node.states:
            self._settle(watch, state)
        super().on_recovered(watch, node)
        self.check_node(watch, node)

    def on_ready(self, watch: NodeWatch, node: Node) -> None:
        super().on_ready(watch, node)
        watch.judge.on_ready(node.registry.sessions)

    def _settle(self, watch: NodeWatch, state: ShardState) -> None:
        """Compare a recovered shard with the ledger, then adjust the ledger to match the shard."""
        shard, position = state.shard, state.position
        ledger = self.ledger.shards[shard]
        if position.revision < ledger.revision:
            lost = self.ledger.lose(shard, position.revision)
            if not _may_be_lost(watch, lost[0]):
                self.fail(
                    f"C3: shard {shard} came back at {position!r}, but {lost[-1].epoch}/"
                    f"{lost[-1].revision} was committed at {lost[-1].when:.6f}"
                )
            ledger = self.ledger.shards[shard]
        for revision in range(ledger.revision + 1, position.revision + 1):
            body = self.ledger.proposed(shard, position.epoch, revision)
            if body is None:
                self.fail(
                    f"P5: shard {shard} came back with {position.epoch}/{revision}, which "
                    "nobody proposed or which was refused"
                )
                return
            super().on_applied(watch, shard, position.epoch, revision, decode_record(body))
        self.expect(
            ledger.position == position,
            f"P5: shard {shard} came back at {position!r}, it was at {ledger.position!r}",
        )

    # --- periodic checks -------------------------------------------------------------------

    def check_node(self, watch: NodeWatch, node: Node) -> None:
        super().check_node(watch, node)
        for state, ledger in zip(node.states, self.ledger.shards, strict=True):
            if state.services and state.position != ledger.position:
                self.fail(f"P5: {state!r} is not at {ledger.position!r}")

    def _check_bounds(self, watch: NodeWatch, node: Node) -> None:
        super()._check_bounds(watch, node)
        if not (watch.disk_full or node.drivers.log.writes_refused or node.server.stopping):
            watch.judge.check(node.registry.sessions)
        services = sum(len(state.services) for state in node.states)
        waiting, _ = node.drivers.log.uncommitted
        # Entries that end a session or start an epoch are exempt from `UNCOMMITTED_ENTRIES_MAX`, so
        # allow a margin for them.
        allowed = limits.UNCOMMITTED_ENTRIES_MAX + 256 * (1 + len(self.scenario.clients))
        self.expect(waiting <= allowed, f"B1: {waiting} entries wait for the log")
        pending = len(node.push._pending)
        self.expect(pending <= services, f"B1: {pending} changes wait for {services} services")
        # Count the scenario's services too, because a client may subscribe to a service that has
        # never had an instance.
        known = len(self.ledger.names) + len(self.scenario.services)
        for connection in node.server._connections:
            self.expect(
                connection.in_flight <= limits.IN_FLIGHT_PER_CONNECTION_MAX + 1,
                f"B1: {connection.in_flight} requests of {connection!r} are in flight",
            )
            self.expect(
                len(connection.behind) <= known,
                f"B1: {connection!r} lacks {len(connection.behind)} of {known} services",
            )


def _may_be_lost(watch: NodeWatch, oldest: LedgerEntry) -> bool:
    interval_s = watch.plan.server.durability_interval_ms / 1000.0
    if not interval_s or not watch.lost_cache:
        return False
    window_s = interval_s + 4 * watch.plan.sync_s[1] + watch.sync_delay_s + 0.1
    return watch.down_at - oldest.when <= window_s
