"""The cluster's invariant checker, tested with hand-written events."""

from __future__ import annotations

from collections.abc import Iterator
from types import SimpleNamespace

import pytest
from support.builders import sole_primary

from ssgovern.core.raft.core import Raft
from ssgovern.core.raft.membership import RaftConfig
from ssgovern.core.raft.messages import HardState, Snapshot
from ssgovern.core.registry.protection import Protection, ProtectionPolicy
from ssgovern.core.registry.sessions import ServerSession, SessionTable, SessionTiming
from ssgovern.core.registry.state import ShardState
from ssgovern.model import LogPosition, NodeId, ServiceKey, SessionId, ShardId, shard_of
from ssgovern.server.components import make_part
from ssgovern.server.node.node import Node
from ssgovern.wire.codec import key_to_wire
from ssgovern.wire.pb import log_pb2, native_pb2
from ssgovern.wire.records import decode_record, encode_record
from ssgovern_sim.cluster.checkers import ClusterChecker, NodeWatch
from ssgovern_sim.cluster.scenario import draw_cluster
from ssgovern_sim.cluster.taps import ClusterTaps
from ssgovern_sim.taps import Taps
from ssgovern_sim.world.runtime import SimRuntime
from ssgovern_sim.world.world import World

KEY = ServiceKey("default", "default", "orders")
SHARD = ShardId(shard_of(*KEY))
ME = SessionId(b"s" * 16)


async def _idle(runtime: SimRuntime) -> None:
    """Keep the process alive."""


class Cluster:
    """Three nodes of which only the watchers exist."""

    def __init__(self, world: World) -> None:
        self.world = world
        self.checker = ClusterChecker(world, draw_cluster(0))
        plan = self.checker.scenario.nodes[0]
        self.nodes: list[NodeWatch] = []
        for number in (1, 2, 3):
            process = world.process(f"n{number}", _idle)
            watch = self.checker.watches[process.name] = NodeWatch(plan, process, self.checker)
            self.nodes.append(watch)
            watch.on_started()
            process.start()

    def epoch(self, node: int, epoch: int) -> None:
        self.checker.on_primary(self.nodes[node], SHARD, epoch)

    def apply(self, node: int, epoch: int, revision: int, record: log_pb2.Record) -> None:
        body = encode_record(record)
        self.checker.on_applied(self.nodes[node], SHARD, epoch, revision, decode_record(body))

    def start(self, node: int, epoch: int, revision: int) -> None:
        record = log_pb2.Record()
        record.epoch_started.node_id = node + 1
        self.apply(node, epoch, revision, record)

    def register(self, node: int, epoch: int, revision: int, weight: float = 1.0) -> None:
        self.apply(node, epoch, revision, registered(weight))

    def violation(self) -> str:
        """The invariant that was broken first; empty if none was."""
        return self.checker.violations[0].split(" ")[1] if self.checker.violations else ""


def registered(weight: float) -> log_pb2.Record:
    record = log_pb2.Record(time_ms=1)
    record.registered.service.CopyFrom(key_to_wire(KEY))
    record.registered.instance.id = "i"
    record.registered.instance.host = "h"
    record.registered.instance.port = 1
    record.registered.instance.weight = weight
    record.registered.instance.metadata["a"] = "1"
    record.registered.instance.metadata["b"] = "2"
    record.registered.session_id = ME
    return record


@pytest.fixture
def cluster() -> Iterator[Cluster]:
    with World(1) as world:
        made = Cluster(world)
        made.checker.may_register(KEY, "i", ME)
        yield made


def test_nodes_that_apply_the_same_are_right(cluster: Cluster) -> None:
    """A failover that loses nothing violates no invariant."""
    cluster.epoch(0, 1)
    cluster.start(0, 1, 1)
    cluster.register(0, 1, 2)
    for node in (1, 2):
        record = log_pb2.Record()
        record.epoch_started.node_id = 1
        cluster.apply(node, 1, 1, record)
        cluster.register(node, 1, 2)
    cluster.epoch(1, 2)
    cluster.start(1, 2, 3)
    assert not cluster.checker.violations
    assert cluster.checker.committed == 3
    assert cluster.checker.counts["promotion"] == 1


def test_a_committed_entry_that_is_replaced_is_found(cluster: Cluster) -> None:
    """Another body, or another epoch, at a committed revision is a lost write."""
    cluster.epoch(0, 1)
    cluster.start(0, 1, 1)
    cluster.register(0, 1, 2)
    cluster.register(1, 1, 2, weight=2.0)
    assert cluster.violation() == "P5:"


def test_a_new_primary_that_lacks_what_was_committed_is_found(cluster: Cluster) -> None:
    """A primary that starts its epoch at an already committed revision is a violation."""
    cluster.epoch(0, 1)
    cluster.start(0, 1, 1)
    cluster.register(0, 1, 2)
    cluster.epoch(1, 2)
    assert not cluster.violation()
    cluster.start(1, 2, 2)
    assert cluster.violation() == "P5:"


def test_a_gap_is_found(cluster: Cluster) -> None:
    """A gap in the revisions is a violation."""
    cluster.epoch(0, 1)
    cluster.start(0, 1, 1)
    cluster.register(0, 1, 3)
    assert cluster.violation() == "P5:"


def test_two_primaries_of_one_epoch_are_found(cluster: Cluster) -> None:
    """Two primaries in the same epoch are a violation."""
    cluster.epoch(0, 1)
    cluster.epoch(0, 1)
    assert not cluster.violation()
    cluster.epoch(1, 1)
    assert cluster.violation() == "P1:"


def test_leading_a_superseded_epoch_is_found(cluster: Cluster) -> None:
    """Becoming primary of a superseded epoch is a violation."""
    cluster.epoch(0, 2)
    cluster.start(0, 2, 1)
    cluster.epoch(1, 1)
    assert cluster.violation() == "P1:"


def test_replaying_an_old_promotion_without_a_lease_is_allowed(cluster: Cluster) -> None:
    """A node without a lease may replay an outdated promotion."""
    cluster.epoch(0, 2)
    cluster.start(0, 2, 1)
    cluster.nodes[1].node = _Unheard()
    cluster.epoch(1, 1)
    assert not cluster.violation()


def test_an_unrequested_registration_is_found(cluster: Cluster) -> None:
    """D2: a withdrawn registration must not reappear."""
    cluster.checker._may_register[KEY, "i", ME] = False
    cluster.epoch(0, 1)
    cluster.start(0, 1, 1)
    cluster.register(0, 1, 2)
    assert cluster.violation() == "D2:"


def test_states_are_compared_at_their_own_revision(cluster: Cluster) -> None:
    """A lagging replica is accepted, but a diverged one is a violation."""
    state = ShardState(SHARD, make_part)
    cluster.epoch(0, 1)
    first = log_pb2.Record()
    first.epoch_started.node_id = 1
    for revision, record in enumerate((first, registered(1.0), registered(2.0)), start=1):
        cluster.apply(0, 1, revision, record)
        if revision < 3:
            state.apply(1, revision, decode_record(encode_record(record)))
    cluster.checker.check_state(state, "n2")
    assert not cluster.violation()
    state.services[KEY].instances.clear()
    cluster.checker.check_state(state, "n2")
    assert cluster.violation() == "D1:"


@pytest.mark.parametrize("condition", [{"none": True}, {"any": True}, {"revision": 1}])
def test_a_registration_changes_nothing_unless_its_condition_holds(
    cluster: Cluster, condition: dict[str, int]
) -> None:
    """The checker evaluates conditional registrations as nodes do."""
    state = ShardState(SHARD, make_part)
    changed, conditional = registered(2.0), registered(3.0)
    conditional.registered.condition.CopyFrom(native_pb2.Condition(**condition))
    cluster.epoch(0, 1)
    for revision, record in enumerate((conditional, changed, conditional, conditional), 1):
        state.apply(1, revision, decode_record(encode_record(record)))
        cluster.apply(0, 1, revision, record)
        cluster.checker.check_state(state, "n1")
    assert not cluster.checker.violations


def test_a_state_at_an_unknown_position_is_found(cluster: Cluster) -> None:
    """A state at a position that the log never had is a violation."""
    cluster.epoch(0, 1)
    cluster.start(0, 1, 1)
    state = ShardState(SHARD, make_part)
    state.position = LogPosition(7, 1)
    cluster.checker.check_state(state, "n2")
    assert cluster.violation() == "P5:"


def test_terms_have_one_leader_and_do_not_fall(cluster: Cluster) -> None:
    """C1: a second leader in the same term is a violation."""
    checker, [one, two, _] = cluster.checker, cluster.nodes
    checker.on_raft_persisted(one, 3)
    checker.on_elected(one, 3)
    checker.on_elected(one, 3)
    checker.on_raft_started(one, 3)
    assert not cluster.violation()
    assert checker.leader() is one.process
    checker.on_elected(two, 3)
    assert cluster.violation() == "C1:"


def test_a_forgotten_term_is_found(cluster: Cluster) -> None:
    """Restarting in an older term is a violation, since the candidate could vote twice."""
    cluster.checker.on_raft_persisted(cluster.nodes[0], 3)
    cluster.checker.on_raft_started(cluster.nodes[0], 2)
    assert cluster.violation() == "C1:"


def test_metadata_is_the_same_everywhere(cluster: Cluster) -> None:
    """C2: all nodes have the same metadata entry at each index."""
    for watch in cluster.nodes:
        cluster.checker.on_metadata(watch, 1, b"one")
    assert not cluster.violation()
    cluster.checker.on_metadata(cluster.nodes[0], 1, b"two")
    assert cluster.violation() == "C2:"


def _promote(cluster: Cluster) -> ServerSession:
    """Give the session an instance, then make node 2 the shard's primary."""
    cluster.epoch(0, 1)
    cluster.start(0, 1, 1)
    cluster.register(0, 1, 2)
    session = ServerSession(ME, 0.0, 5_000.0)
    session.shards = 1 << SHARD
    cluster.nodes[1].judge.on_heard(session)
    cluster.world.run(30.0)
    cluster.epoch(1, 2)
    cluster.start(1, 2, 3)
    cluster.world.run(31.0)
    return session


def test_a_session_that_ends_right_after_a_promotion_is_found(cluster: Cluster) -> None:
    """S1: a new primary must give every session a full TTL, however long it was silent."""
    session = _promote(cluster)
    cluster.checker.on_session_end(cluster.nodes[1], session, expired=True)
    assert cluster.violation() == "S1:"


def test_a_session_that_ends_in_time_after_a_promotion_is_right(cluster: Cluster) -> None:
    """A session may expire once a full TTL has passed since the promotion."""
    session = _promote(cluster)
    cluster.world.run(31.0 + cluster.nodes[1].plan.server.session.ttl_ms / 1000.0)
    cluster.checker.on_session_end(cluster.nodes[1], session, expired=True)
    assert not cluster.violation()


class _Unheard(Node):
    """A node that has no lease."""

    def __init__(self) -> None:
        self.membership = SimpleNamespace(has_lease=False)  # type: ignore[assignment]


def test_an_expiry_without_a_lease_is_found(cluster: Cluster) -> None:
    """S3: a node without a lease must not expire sessions."""
    session = _promote(cluster)
    cluster.world.run(31.0 + cluster.nodes[1].plan.server.session.ttl_ms / 1000.0)
    cluster.nodes[1].node = _Unheard()
    cluster.checker.on_session_end(cluster.nodes[1], session, expired=False)
    assert not cluster.violation()
    cluster.checker.on_session_end(cluster.nodes[1], session, expired=True)
    assert cluster.violation() == "S3:"


@pytest.mark.parametrize("is_held", [True, False])
def test_a_session_end_counts_only_for_acknowledged_instances(
    cluster: Cluster, *, is_held: bool
) -> None:
    """The checker counts a session's end only if its registration was acknowledged."""
    cluster.checker.is_held = lambda *_: is_held
    _promote(cluster)
    record = log_pb2.Record(time_ms=1)
    record.session_ended.session_id = ME
    record.session_ended.reason = log_pb2.SESSION_END_EXPIRED
    cluster.apply(1, 2, 4, record)
    assert not cluster.violation()
    assert list(cluster.checker.ended) == [ME] * is_held


def test_taps_report_real_cores_to_the_checker() -> None:
    """Real cores, driven inside simulated processes, reach the checker through the taps."""
    with World(2) as world, Taps() as taps:
        cluster = Cluster(world)
        ClusterTaps(cluster.checker).listen(taps)

        async def main(runtime: SimRuntime) -> None:
            log = sole_primary(SHARD)
            assert log.epoch == 1
            state = ShardState(SHARD, make_part)
            record = log_pb2.Record()
            record.epoch_started.node_id = 1
            state.apply(1, 1, record)
            table = SessionTable(SessionTiming(), Protection(ProtectionPolicy(1.0, 9, 0.0, 1.0)))
            table.touch(table.open(ME, 0.0), 0.0)
            config = RaftConfig((NodeId(1),))
            raft = Raft(
                b"c",
                NodeId(1),
                lambda limit: 0,
                hard_state=HardState(4),
                snapshot=Snapshot(config=config),
            )
            raft.campaign()
            for _ in range(3):
                batch = raft.ready()
                if batch is not None:
                    raft.persisted(batch)

        # Replace the idle process of n1: the checker identifies a node by its process name.
        del world.processes["n1"]
        process = world.process("n1", main)
        process.start()
        world.run(1.0)
        checker = cluster.checker
        assert not world.errors
        assert not checker.violations
        assert checker.counts["primary began"] == 1
        assert checker.ledger.shards[SHARD].position == LogPosition(1, 1)
        assert checker.counts["election"] == 1
        assert checker.watches["n1"].term == 5
        assert checker.watches["n1"].judge._last_seen.keys() == {ME}
