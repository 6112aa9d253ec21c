"""Forced recovery of one candidate, into a state newer than any other node's."""

from __future__ import annotations

import pytest
from stopped import DATA, SHARD, StoppedMachine, crash_everywhere, make_node, run, start_of

from ssgovern import limits
from ssgovern.core.controller.access import AccessChange, AccessState, User
from ssgovern.core.controller.codec import decode_snapshot, encode_entry
from ssgovern.core.controller.controller import Controller
from ssgovern.core.controller.nodes import NodeRegistration
from ssgovern.core.controller.rows import NOBODY, PlacementRow
from ssgovern.core.controller.state import (
    AccessChanged,
    ClusterSettings,
    Founded,
    NodeRegistered,
    NodeRow,
    Record,
    RowsChanged,
)
from ssgovern.core.raft import HardState, RaftConfig, RaftEntry, Ready, Snapshot
from ssgovern.errors import ConfigError
from ssgovern.model import LogPosition, NodeId
from ssgovern.server.node.candidate.raft_storage import RaftStorage, Recovered
from ssgovern.server.node.membership import identity as identities
from ssgovern.server.node.membership.metadata import Metadata
from ssgovern.server.node.offline.backup_access import AccessFound, latest_of, read_access
from ssgovern.server.node.offline.raft_recovery import inspect_candidate, recover_alone
from ssgovern_sim.cores.controller_scale import decide_one

ONE, TWO, THREE = NodeId(1), NodeId(2), NodeId(3)
JUMP = limits.EPOCH_JUMP


def node(number: int) -> NodeRow:
    return NodeRow(
        NodeId(number),
        f"n{number}",
        f"10.0.0.{number}:7420",
        "",
        bytes([number]) * 16,
        b"boot",
        session=5,
        candidate=True,
    )


RECORDS = [
    Record("", Founded(b"c" * 16, ClusterSettings(copies=3, min_in_sync=2))),
    *(Record("", NodeRegistered(node(number))) for number in (1, 2, 3)),
    Record(
        "",
        RowsChanged(),
        ((SHARD, PlacementRow(9, 20, TWO, (ONE, TWO, THREE), (ONE, TWO), ())),),
    ),
]


async def make_candidate(machine: StoppedMachine) -> None:
    identity = await make_node(machine, [start_of(SHARD)], clustered=True)
    root = machine.open_disk(DATA)
    await identities.change(root, identity, identity._replace(candidate=True))
    storage, _ = await open_storage(machine, first=Snapshot(config=RaftConfig((ONE, TWO, THREE))))
    written = (RaftEntry(1, 4, None), RaftEntry(2, 4, encode_entry(RECORDS)))
    await storage.write(Ready(None, HardState(4, TWO), written, (), (0, 0), (), (), ()))
    await storage.mark()


async def open_storage(
    machine: StoppedMachine, first: Snapshot | None = None
) -> tuple[RaftStorage, Recovered]:
    log = machine.open_disk(f"{DATA}/metadata")
    snapshots = machine.open_disk(f"{DATA}/metadata-snapshots")
    return await RaftStorage.open(log, snapshots, b"\1" * 16, first=first)


def candidate() -> StoppedMachine:
    machine = StoppedMachine()
    run(make_candidate(machine))
    return machine


async def recover(machine: StoppedMachine, *voters: NodeId) -> None:
    await recover_alone(machine.open_disk, DATA, machine, voters or (ONE,))


def test_all_counters_jump() -> None:
    """Recovery advances the term, index, versions, epochs and sessions by `EPOCH_JUMP`."""
    machine = candidate()
    run(recover(machine))
    _, found = run(open_storage(machine))
    assert found.hard_state == HardState(4 + JUMP)
    assert found.snapshot.config == RaftConfig((ONE,))
    assert (found.snapshot.index, found.snapshot.term) == (2 + JUMP, 4 + JUMP)
    assert not found.entries
    state, index = decode_snapshot(found.snapshot.payload)
    assert index == found.snapshot.index
    assert (state.cluster_id, state.settings.copies) == (b"c" * 16, 3)
    assert state.map_version == 1 + JUMP
    assert [node_row.session for node_row in state.sorted_nodes()] == [5 + JUMP] * 3
    assert [node_row.candidate for node_row in state.sorted_nodes()] == [True, False, False]
    row = state.rows[SHARD]
    assert (row.epoch, row.primary, row.in_sync, row.eligible) == (9 + JUMP, NOBODY, (), (ONE, TWO))
    assert row.version == 20 + JUMP


def test_the_cluster_resumes_after_recovery() -> None:
    """After recovery, a node can register without a restart and becomes primary again."""
    machine = candidate()
    run(recover(machine))
    _, found = run(open_storage(machine))
    state, _ = decode_snapshot(found.snapshot.payload)
    controller = Controller(state, 0.0)
    two = node(2)
    asked = NodeRegistration(TWO, two.name, two.address, "", two.directory_id, two.boot_id)
    for record in decide_one(controller, asked, 0.0).records:
        state.replay(record)
        controller.notice(record, 0.0)
    controller.record_heartbeat(TWO, 6 + JUMP, 0.0, {SHARD: LogPosition(9, 100)})
    for record in controller.decide_pass(1.0).records:
        state.replay(record)
        controller.notice(record, 1.0)
    assert (state.rows[SHARD].primary, state.rows[SHARD].epoch) == (TWO, 10 + JUMP)
    state.validate()


def test_a_backup_reads_access_from_the_newest_candidate() -> None:
    """A backup reads access state from the newest metadata log, without modifying it."""
    machine = candidate()
    storage, _ = run(open_storage(machine))
    ann = AccessChange(users=(User("ann", "$argon2id$", ("admin",)),))
    written = (RaftEntry(3, 4, encode_entry([Record("", AccessChanged(ann))])),)
    run(storage.write(Ready(None, None, written, (), (0, 0), (), (), ())))
    run(storage.mark())
    run(make_node(machine, [start_of(SHARD)], path="/other", clustered=True, node_id=2))
    before = machine.content()
    found = [run(read_access(machine.open_disk, path)) for path in ("/other", DATA)]
    assert machine.content() == before
    assert found[0].state is None
    assert "candidates" in found[0].missing
    state = latest_of(found).state
    assert state is not None
    assert state.whole() == ann
    behind = AccessFound(AccessState(), position=(3, 99))
    assert latest_of([behind, *found]).state is state


def test_a_crash_leaves_the_old_log_or_the_new_one() -> None:
    """A crash at any step of recovery leaves either the old or the new metadata log."""

    def check(machine: StoppedMachine) -> None:
        known = run(inspect_candidate(machine.open_disk, DATA))
        voters = [voter.node for voter in known.voters]
        assert known.state.cluster_id == b"c" * 16
        if voters == [ONE, TWO, THREE]:
            assert known.index == 2
            assert known.term in (4, 4 + JUMP)
            run(recover(machine))
            known = run(inspect_candidate(machine.open_disk, DATA))
            voters = [voter.node for voter in known.voters]
        assert voters == [ONE]
        assert known.index == 2 + JUMP

    assert crash_everywhere(candidate, recover, check) > 10


def test_the_old_log_is_set_aside() -> None:
    """Recovery keeps the old log in a separate directory."""
    machine = candidate()
    before = machine.image(f"{DATA}/metadata").read("wal-0000000000000001.log").rstrip(b"\0")
    run(recover(machine))
    aside = next(path for path in machine.images if path.startswith(f"{DATA}/set-aside-"))
    kept = machine.image(aside).read("metadata.wal-0000000000000001.log").rstrip(b"\0")
    assert len(kept) == len(before)


@pytest.mark.parametrize(
    ("voters", "why"),
    [((TWO,), "has to be a candidate"), ((ONE, NodeId(9)), "was no candidate")],
)
def test_only_former_candidates_can_be_voters(voters: tuple[NodeId, ...], why: str) -> None:
    """The new voters must be former candidates and include this node."""
    machine = candidate()
    with pytest.raises(ConfigError, match=why):
        run(recover(machine, *voters))
    assert run(inspect_candidate(machine.open_disk, DATA)).term == 4


def test_only_a_candidate_can_be_recovered() -> None:
    """Recovery rejects the data directory of a node that is not a candidate."""
    machine = StoppedMachine()
    run(make_node(machine, [start_of(SHARD)], clustered=True))
    with pytest.raises(ConfigError, match="not the data directory of a candidate"):
        run(recover(machine))


def test_a_snapshot_ahead_of_its_index_is_not_rolled_back() -> None:
    """Older entries are not replayed over a snapshot whose state is ahead of its Raft index.

    A candidate without a leader gets such a state by fetching metadata from other nodes.
    """
    machine = candidate()
    _, known = run(open_storage(machine))
    metadata = Metadata()
    for entry in known.entries:
        metadata.apply(entry.index, entry.payload if isinstance(entry.payload, bytes) else b"")
    before = PlacementRow(9, 21, TWO, (ONE, TWO, THREE), (ONE, TWO, THREE))
    after = PlacementRow(10, 22, THREE, (ONE, TWO, THREE), (THREE,))
    bodies = [encode_entry([Record("", RowsChanged(), ((SHARD, row),))]) for row in (before, after)]
    for index, body in enumerate(bodies, 3):
        metadata.apply(index, body)

    async def compact_and_recover() -> None:
        storage, _ = await open_storage(machine)
        third = (RaftEntry(3, 4, bodies[0]),)
        await storage.write(Ready(None, HardState(4, TWO), third, (), (0, 0), (), (), ()))
        members = RaftConfig((ONE, TWO, THREE))
        await storage.compact(Snapshot(2, 4, members, metadata.snapshot()))
        await recover(machine)

    run(compact_and_recover())
    _, found = run(open_storage(machine))
    state, index = decode_snapshot(found.snapshot.payload)
    assert (state.rows[SHARD].version, state.rows[SHARD].eligible) == (22 + JUMP, (THREE,))
    assert index == 4 + JUMP
