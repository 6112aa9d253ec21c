"""The invariants of a cluster, checked continuously against node state and client results.

All nodes share one ledger: the first entry that any node applies at a position counts as committed,
and every other node must apply the same entry there. An invariant's label starts with its topic: C
(consensus), P (primaries and shards), D (data), R (reads and revisions), W (watches), S (sessions),
B (resource bounds and internal errors) or L (liveness). The first violation ends the run.

`cluster.taps` reports the calls to the cores; this module does not depend on how a node wires them
together.
"""

from __future__ import annotations

import math
import random
from collections import Counter
from collections.abc import Callable
from typing import TYPE_CHECKING

from ssgovern import limits
from ssgovern.core.registry.sessions import ServerSession, shards_of
from ssgovern.model import LogPosition, ServiceKey, ShardId
from ssgovern.server.node.node import Node
from ssgovern.wire.codec import instance_from_wire
from ssgovern.wire.pb import log_pb2, model_pb2
from ssgovern.wire.records import Record, encode_record
from ssgovern_sim.judges.claims import Claims, difference
from ssgovern_sim.judges.ledger import LedgerEntry, ShardLedger
from ssgovern_sim.judges.sessions import SessionsJudge

if TYPE_CHECKING:
    from ssgovern.core.registry.state import ShardState
    from ssgovern.sdk.client.connections.shard_map import ClientMap
    from ssgovern.server.node.membership.metadata import Metadata
    from ssgovern_sim.cluster.scenario import ClusterScenario, NodePlan
    from ssgovern_sim.world.process import Process
    from ssgovern_sim.world.world import World

_OUTBOUND_BYTES_MAX = limits.OUTBOUND_HARD_BYTES + (1 << 20)
_CLOCK_TOLERANCE_MS = 600.0
"""The allowed error when checking that a new primary gives existing sessions a full TTL.

The checker and the node start counting at slightly different times. The checker starts when the
first entry of the new epoch is applied. The node starts about one tick later, when it takes over
the sessions.
"""


class NodeWatch:
    """The checker's record of one node, across restarts."""

    def __init__(self, plan: NodePlan, process: Process, checker: ClusterChecker) -> None:
        self.plan = plan
        self.process = process
        self.node: Node | None = None
        """The running node, once it is ready."""
        self.judge = SessionsJudge(process, plan.server, checker.fail)
        self.metadata: Metadata | None = None
        """The metadata that the running process has replayed."""
        self.disk_failed = False
        """Whether a disk is failing or failed recently. If so, the node is allowed to stop."""
        self.disk_full = False
        """Whether a disk is full or was full recently. If so, the node may reject writes."""
        self.lost_cache = False
        """Whether the page cache has been lost since the last recovery."""
        self.sync_delay_s = 0.0
        """Upper bound on how long faults have delayed a periodic sync."""
        self.recovered = False
        """Whether the running process has finished its recovery."""
        self.down_at = 0.0
        """When the node's process last ended. A process that ended during recovery is ignored."""
        self.wrong_disk = False
        """Whether an empty disk is mounted in place of the node's own."""
        self.starts = 0
        self.term = 0
        """The highest persisted term."""
        self.map_version = 0
        """The map version of the running process."""
        self.promoted: dict[int, tuple[float, int]] = {}
        """For each shard, when this process became its primary, and the new epoch's first revision.

        The time is on the clock of `SessionsJudge.running_ms`.
        """

    def __repr__(self) -> str:
        return f"<NodeWatch {self.process.name} starts={self.starts} term={self.term}>"

    @property
    def has_lease(self) -> bool:
        """Whether the node's lease from the controller is valid, or the node is not ready yet."""
        node = self.node
        return node is None or node.membership.has_lease

    @property
    def may_lead(self) -> bool:
        """Whether the node may act as primary: it has a lease and has not released it."""
        node = self.node
        return self.has_lease and not (node is not None and node.host.lease_given_up)

    @property
    def is_down(self) -> bool:
        return not self.process.alive

    def on_started(self) -> None:
        self.starts += 1
        self.node = self.metadata = None
        self.map_version = 0
        self.promoted.clear()
        self.judge.on_started()

    def on_down(self) -> None:
        if self.recovered:
            self.recovered, self.down_at = False, self.process.world.now
        self.node = self.metadata = None


class ClusterChecker(Claims):
    """Checks the state of all nodes and the results that their clients report."""

    events_per_s_max = 300_000
    checks_per_full_check = 8

    def __init__(self, world: World, scenario: ClusterScenario) -> None:
        super().__init__(world)
        self.scenario = scenario
        self.watches: dict[str, NodeWatch] = {}
        """The checker's record of each node, by process name."""
        self.counts: Counter[str] = Counter()
        """Event counters, for the coverage report."""
        self.lists_may_be_old = True
        self.term = 0
        """The highest term that has had a leader."""
        self.ended: dict[bytes, float] = {}
        """The time at which each session first ended unexpectedly, by session id.

        An end is unexpected if it removes an instance that the client believes to be registered.
        """
        self.is_held: Callable[[bytes, ServiceKey, str], bool] = lambda *_: False
        """Whether a session's client expects the given instance to be registered."""
        self._leaders: dict[int, str] = {}
        self._primaries: dict[tuple[int, int], str] = {}
        self._metadata: dict[int, bytes] = {}
        self._maps: dict[int, tuple[object, ...]] = {}
        self._client_maps: dict[ClientMap, int] = {}
        self._checks = 0
        self._rng = random.Random(f"{world.seed}/checker")

    def watch(self, plan: NodePlan, process: Process) -> NodeWatch:
        """Start checking a node, and return the checker's record of it."""
        watch = self.watches[process.name] = NodeWatch(plan, process, self)
        return watch

    def on_recovered(self, watch: NodeWatch, node: Node) -> None:
        """Record that a node has rebuilt its shards from disk, before it starts serving."""
        watch.recovered, watch.lost_cache = True, False

    def on_ready(self, watch: NodeWatch, node: Node) -> None:
        """Record that a node has started serving."""
        watch.node, watch.metadata = node, node.metadata

    # --- logs of shards ----------------------------------------------------------------------

    def on_applied(
        self, watch: NodeWatch, shard: ShardId, epoch: int, revision: int, record: Record
    ) -> None:
        """P5, C2: all nodes always apply the same entry at a position."""
        ledger = self.ledger.shards[shard]
        body = encode_record(record)
        known = ledger.entry(revision)
        if known is not None:
            if known.epoch != epoch or not _same(known.body, body):
                self.fail(
                    f"P5: {watch.process.name} applied {epoch}/{revision} of shard {shard}: "
                    f"{_short(body)}; at {known.when:.6f} {known.epoch}/{revision} was committed: "
                    f"{_short(known.body)}"
                )
            self._maybe_promoted(watch, shard, epoch, revision, record)
            return
        if revision != ledger.revision + 1 or epoch < ledger.position.epoch:
            self.fail(
                f"P5: {watch.process.name} applied {epoch}/{revision} of shard {shard} after "
                f"{ledger.position!r}"
            )
            return
        entry = LedgerEntry(epoch, revision, body, self.world.now)
        ended = entry.record.session_ended
        if ended.session_id:
            self._on_session_ended(shard, ended)
        self.check_registered(ledger.apply(entry), entry)
        self._maybe_promoted(watch, shard, epoch, revision, record)

    def _maybe_promoted(
        self, watch: NodeWatch, shard: ShardId, epoch: int, revision: int, record: Record
    ) -> None:
        if not isinstance(record, log_pb2.Record) or not record.HasField("epoch_started"):
            return
        if self._primaries.get((shard, epoch)) == _incarnation(watch):
            watch.promoted[shard] = watch.judge.running_ms(), revision

    def _on_session_ended(self, shard: ShardId, change: log_pb2.SessionEnded) -> None:
        # Record the session's end as unexpected only if it removes an instance that the client
        # knows to be registered. If a registration was never acknowledged, the client does not
        # claim it after a failover, so it is normal for that instance to expire.
        for key, history in self.ledger.shards[shard].services.items():
            for name, owned in history.now.items():
                mine = owned.session_id == change.session_id and owned.instance.ephemeral
                if mine and self.is_held(change.session_id, key, name):
                    self.ended.setdefault(change.session_id, self.world.now)
        if change.reason == log_pb2.SESSION_END_EXPIRED:
            self.counts["session ended"] += 1

    def on_primary(self, watch: NodeWatch, shard: ShardId, epoch: int) -> None:
        """P1: an epoch is led by one incarnation of one node."""
        incarnation = _incarnation(watch)
        before = self._primaries.setdefault((shard, epoch), incarnation)
        if before != incarnation:
            self.fail(
                f"P1: shard {shard} epoch {epoch}: {before} was primary, now {incarnation} is"
            )
        newest = self.ledger.shards[shard].position.epoch
        if epoch <= newest and watch.may_lead:
            # This is a violation only if the node has a lease (`may_lead`). A node without one may
            # take the role because of stale metadata, which is harmless: it can neither serve nor
            # commit.
            self.fail(f"P1: {incarnation} leads shard {shard} in epoch {epoch}, {newest} has begun")
        self.counts["primary began" if newest == 0 else "promotion"] += 1

    def check_state(self, state: ShardState, who: str) -> None:
        """D1, D3: a shard's state equals the result of replaying the log up to its position."""
        ledger = self.ledger.shards[state.shard]
        position = state.position
        if position.revision == 0:
            return
        entry = ledger.entry(position.revision)
        if entry is None or entry.epoch != position.epoch:
            self.fail(
                f"P5: {who}: shard {state.shard} is at {position!r}, which was never committed"
            )
            return
        newest = position.revision == ledger.revision
        for key, service in state.services.items():
            held = {
                instance.id: instance_from_wire(model_pb2.Instance.FromString(instance.encoded))
                for instance in service.instances.values()
            }
            if held != ledger.at(key, position.revision):
                self.fail(
                    f"D1: {who}: {key} at {position!r} "
                    f"{difference(dict(ledger.at(key, position.revision)), held)}"
                )
            if newest:
                owners = {
                    instance.id: instance.session_id for instance in service.instances.values()
                }
                now = ledger.services[key].now if key in ledger.services else {}
                right = {name: owned.session_id for name, owned in now.items()}
                self.expect(owners == right, f"D3: {who}: owners in {key} are wrong")
        if newest:
            self._check_decisions(state, who)
            self._check_catch_up(state)
        for name, part in ledger.parts.items():
            for fault in part.faults(state.parts.get(name), position.revision):
                self.fail(f"D1: {who}: at {position!r} {fault}")
        for key in ledger.services:
            if key not in state.services and ledger.at(key, position.revision):
                self.fail(f"D1: {who}: {key} is missing at {position!r}")

    def _check_decisions(self, state: ShardState, who: str) -> None:
        """D1: each instance's owners and operator decisions match the log."""
        for key, history in self.ledger.shards[state.shard].services.items():
            service = state.services.get(key)
            if service is None or service.instances.keys() != history.owners.keys():
                # `check_state` reports the missing instances.
                continue
            for name, owners in history.owners.items():
                held_by = [owner.session_id for owner in service.owners_of(service.instances[name])]
                if held_by != [owned.session_id for owned in owners]:
                    self.fail(f"D1: {who}: {key} {name}: owners {held_by}, not {owners}")
            out = sorted(
                name for name, decision in service.decisions.items() if decision.out_of_service
            )
            if out != sorted(name for name, decisions in history.decided.items() if decisions.out):
                self.fail(f"D1: {who}: {key}: out of service {out}, not {history.decided}")

    def _check_catch_up(self, state: ShardState) -> None:
        """W3: a subscriber that resumes from any position reaches the current state."""
        ledger = self.ledger.shards[state.shard]
        for key in state.services:
            entry = self._rng.choice(ledger.entries)
            known = LogPosition(entry.epoch, entry.revision)
            found = state.catch_up(key, known)
            now = ledger.at(key, ledger.revision)
            upserted = [
                instance_from_wire(model_pb2.Instance.FromString(encoded))
                for encoded in found.upserted
            ]
            resumed = {} if found.kind == "snapshot" else dict(ledger.at(key, known.revision))
            for name in found.removed:
                resumed.pop(name, None)
            resumed.update((instance.id, instance) for instance in upserted)
            if resumed != now:
                self.fail(
                    f"W3: {key}: resuming from {known!r} gives a wrong {found.kind}: "
                    f"{difference(now, resumed)}"
                )

    # --- consensus and metadata --------------------------------------------------------------

    def on_raft_started(self, watch: NodeWatch, term: int) -> None:
        self.expect(
            term >= watch.term or watch.wrong_disk,
            f"C1: {watch.process.name} came back in term {term}: {watch!r}",
        )

    def on_raft_persisted(self, watch: NodeWatch, term: int) -> None:
        if watch.wrong_disk:
            # The node was started on an empty disk, so its term may decrease. That is harmless,
            # because the other nodes must refuse to work with this node.
            return
        if term < watch.term:
            self.fail(f"C1: {watch.process.name} went back to term {term}: {watch!r}")
        watch.term = term

    def on_elected(self, watch: NodeWatch, term: int) -> None:
        """C1: a term has at most one leader."""
        before = self._leaders.setdefault(term, watch.process.name)
        if before != watch.process.name:
            self.fail(f"C1: {before} and {watch.process.name} both lead term {term}")
        self.term = max(self.term, term)
        self.counts["election"] += 1

    def on_metadata(self, watch: NodeWatch, index: int, body: bytes) -> None:
        """C2: all nodes have the same entry at an index of the metadata log."""
        before = self._metadata.setdefault(index, body)
        if before != body:
            self.fail(f"C2: {watch.process.name} has another entry at metadata index {index}")

    def leader(self) -> Process | None:
        """Return the leader of the highest term that has had one."""
        name = self._leaders.get(self.term)
        return None if name is None else self.watches[name].process

    def on_map(self, watch: NodeWatch, metadata: Metadata) -> None:
        """P3: equal map versions mean equal maps, and a node's version never decreases."""
        watch.metadata = metadata
        version = metadata.map_version
        if version < watch.map_version:
            self.fail(f"P3: {watch.process.name} has map {version} after {watch.map_version}")
        if version == watch.map_version:
            return
        watch.map_version = version
        rows = tuple(metadata.state.rows)
        if self._maps.setdefault(version, rows) != rows:
            self.fail(f"P3: {watch.process.name} has another map with version {version}")

    def on_client_map(self, process: Process, client_map: ClientMap) -> None:
        """P3: a client's map version never decreases. A node's process has several clients."""
        incarnation, version = f"{process.name}/{process.incarnation}", client_map.version
        before = self._client_maps.get(client_map, 0)
        if version < before:
            self.fail(f"P3: client {incarnation} has map {version} after {before}")
        self._client_maps[client_map] = version

    # --- sessions ----------------------------------------------------------------------------

    def on_session_end(self, watch: NodeWatch, session: ServerSession, *, expired: bool) -> None:
        """S1: no session expires early, even across a change of primary."""
        closed = watch.judge.closed_at(session.id)
        watch.judge.on_end(session, expired=expired)
        if not expired or session.ended:
            return
        if not watch.has_lease:
            self.fail(
                f"S3: {watch.process.name} lets session {session.id.hex()[:8]} expire, "
                "and has no lease itself"
            )
        now = watch.judge.running_ms()
        ttl_ms = session.ttl_ms if session.is_lease else watch.plan.server.session.ttl_ms
        for shard in shards_of(session.shards):
            since, first = watch.promoted.get(shard, (-math.inf, 0))
            if now - since >= ttl_ms - _CLOCK_TOLERANCE_MS:
                continue
            if closed is not None and closed >= since:
                # The client disconnected after the promotion, so its session may end before a full
                # TTL has passed.
                continue
            if self._owned_before(shard, session.id, first):
                self.fail(
                    f"S1: session {session.id.hex()[:8]} expired in shard {shard} "
                    f"{now - since:.0f} ms after {watch.process.name} became its primary"
                )

    def _owned_before(self, shard: ShardId, session_id: bytes, revision: int) -> bool:
        """Whether a session owns an instance that was last changed before `revision`.

        A new primary must give only these sessions a full TTL, counted from its promotion. Any
        other session may be a new lease whose first registration was waiting for the epoch to
        start. The TTL of such a lease counts from that request.
        """
        return any(
            owned.session_id == session_id and owned.instance.revision < revision
            for history in self.ledger.shards[shard].services.values()
            for owned in history.now.values()
        )

    # --- periodic checks ---------------------------------------------------------------------

    def check(self) -> None:
        """Run the periodic checks. Called between events, while no process runs."""
        if self.world.errors:
            self.fail(f"B1: unhandled: {self.world.errors[0]}")
        if self.world.events > self.events_per_s_max * (self.world.now + 10.0):
            self.fail(f"B1: {self.world.events} events: probably a livelock")
        self._checks += 1
        for watch in self.watches.values():
            if watch.node is not None:
                self._check_bounds(watch, watch.node)
                if self._checks % self.checks_per_full_check == 0:
                    self.check_node(watch, watch.node)

    def check_node(self, watch: NodeWatch, node: Node) -> None:
        """Validate every core of a node, and compare its state with the ledger."""
        try:
            node.validate()
        except (AssertionError, KeyError) as error:
            self.fail(f"B1: {watch.process.name}: an invariant of a core is broken: {error!r}")
            return
        for shard, ledger in enumerate(self.ledger.shards):
            if ledger.services or node.states[shard].services:
                self.check_state(node.states[shard], watch.process.name)
        listed = [
            key
            for state in node.states
            for key, service in state.services.items()
            if service.instances
        ]
        self.expect(
            node.registry.directory._keys == sorted(listed),
            "the directory does not list the services that have instances",
        )

    def _check_bounds(self, watch: NodeWatch, node: Node) -> None:
        for connection in node.server._connections:
            waiting = connection.outbound_bytes
            self.expect(
                waiting <= _OUTBOUND_BYTES_MAX,
                f"B1: {watch.process.name}: {waiting} bytes wait to be read",
            )

    @property
    def committed(self) -> int:
        return sum(shard.revision for shard in self.ledger.shards)

    def shards_used(self) -> list[tuple[int, ShardLedger]]:
        """Return the shards that ever held a service."""
        return [(n, shard) for n, shard in enumerate(self.ledger.shards) if shard.services]


def _incarnation(watch: NodeWatch) -> str:
    return f"{watch.process.name}/{watch.process.incarnation}"


def _same(known: bytes, body: bytes) -> bool:
    """Whether two encodings hold the same record; the order of map entries may differ."""
    return known == body or log_pb2.Record.FromString(known) == log_pb2.Record.FromString(body)


def _short(body: bytes) -> str:
    return " ".join(str(log_pb2.Record.FromString(body)).split())[:200]
