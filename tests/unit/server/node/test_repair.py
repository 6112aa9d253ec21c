"""Repair makes a directory startable, reports the loss, and keeps the damaged files."""

from __future__ import annotations

import pytest
from stopped import (
    DATA,
    OTHER,
    SHARD,
    StoppedMachine,
    crash_everywhere,
    entries,
    instances_of,
    make_node,
    recovered,
    run,
    start_of,
)

from ssgovern import limits
from ssgovern.core.raft import HardState, RaftConfig, RaftEntry, Ready, Snapshot
from ssgovern.core.registry.state import ShardState
from ssgovern.core.storage.format import RECORD_HEADER_BYTES, SEGMENT_HEADER_BYTES, epoch_promise
from ssgovern.core.storage.salvage import Salvage
from ssgovern.core.storage.snapshot import LIST, list_shards
from ssgovern.core.storage.wal import Wal
from ssgovern.errors import ConfigError, CorruptionError
from ssgovern.model import SHARDS, LogPosition, NodeId, ShardId
from ssgovern.server.components import make_part
from ssgovern.server.node.access import store as access_store
from ssgovern.server.node.candidate.raft_storage import RaftStorage
from ssgovern.server.node.membership import identity as identities
from ssgovern.server.node.offline import markers
from ssgovern.server.node.offline.fsck import Report, check
from ssgovern.server.node.offline.markers import Damaged, read_damaged
from ssgovern.server.node.offline.repair import Repaired, finish_repair, forget_votes, repair
from ssgovern.server.node.shards.recovery import RecoveredShards, recover
from ssgovern.wire.pb import log_pb2


def nobody(*_: object) -> None:
    """Ignore progress reports."""


def look(machine: StoppedMachine) -> Report:
    return run(check(lambda name: machine.open_disk(f"{DATA}/{name}" if name else DATA), nobody))


async def mend(machine: StoppedMachine, *, accept_loss: bool = False) -> Repaired | str:
    report = await check(lambda name: machine.open_disk(f"{DATA}/{name}" if name else DATA), nobody)
    if report.unfinished:
        return await finish_repair(machine.open_disk, DATA)
    assert report.left is not None
    return await repair(
        machine.open_disk,
        DATA,
        machine,
        report.left,
        accept_loss=accept_loss,
        metadata_damaged=report.metadata_damaged,
    )


def node(*, clustered: bool) -> StoppedMachine:
    """Return an intact node with two shards, one of which has a snapshot."""
    machine = StoppedMachine()
    whole = [start_of(OTHER), *entries(OTHER, ["x", "y"]), epoch_promise(SHARD, 4)]
    log = [start_of(SHARD), *entries(SHARD, ["a", "b", "c"]), *whole]
    log += entries(OTHER, ["z"], first=4)
    run(make_node(machine, log, snapshots=[state_of(OTHER, 3)], clustered=clustered))
    return machine


def state_of(shard: ShardId, revision: int) -> ShardState:
    state = ShardState(shard, make_part)
    for record in [start_of(shard), *entries(shard, ["x", "y"])][:revision]:
        state.apply(record.epoch, record.revision, log_pb2.Record.FromString(record.body))
    return state


def damaged(*, clustered: bool) -> StoppedMachine:
    machine = node(clustered=clustered)
    first = len(start_of(SHARD).body)
    second = len(entries(SHARD, ["a"])[0].body)
    # In the body of the third record, which registers "b".
    offset = SEGMENT_HEADER_BYTES + 3 * RECORD_HEADER_BYTES + first + second + 5
    machine.image(f"{DATA}/wal").flip_bit("wal-0000000000000001.log", offset, 2)
    return machine


def test_an_intact_directory_is_not_touched() -> None:
    """Checking an intact directory finds no damage and changes nothing."""
    machine = node(clustered=False)
    before = machine.content()
    report = look(machine)
    assert not report.is_damaged
    assert not report.can_be_repaired
    after = machine.content()
    assert {path: files for path, files in after.items() if files} == {
        path: files for path, files in before.items() if files
    }


def test_damage_is_reported_with_advice() -> None:
    """The report names the affected shards, with advice for a cluster or a standalone node."""
    report = look(damaged(clustered=True))
    assert report.is_damaged
    assert "shard 7" in str(report.findings) or "shards" in str(report.findings)
    assert any("fetches these shards anew" in finding.todo for finding in report.findings)
    report = look(damaged(clustered=False))
    assert any("--accept-loss" in finding.todo for finding in report.findings)
    # OTHER is intact: its entries after the damage continue from its snapshot.
    doubted = [shard.shard for shard in report.in_doubt]
    assert SHARD in doubted
    assert OTHER not in doubted


def test_a_damaged_access_file_is_reported() -> None:
    """A corrupt access file is reported as damage that cannot be repaired."""
    machine = node(clustered=False)
    root = machine.open_disk(DATA)
    run(root.append(access_store.FILE, [b"ss-govern access 1\n00000000\nbody"], sync=True))
    with pytest.raises(CorruptionError):
        access_store.load(root)
    report = look(machine)
    assert [finding.where for finding in report.findings if finding.is_damage] == ["access"]
    assert not report.can_be_repaired


def check_clustered(machine: StoppedMachine) -> None:
    """Finish the repair if it was interrupted, then check that it is complete."""
    root = machine.open_disk(DATA)
    if markers.REPAIRING in root.names():
        with pytest.raises(ConfigError, match="repair of the data directory was not finished"):
            run(identities.load_or_create(root, NodeId(1), machine, clustered=True))
    if look(machine).is_damaged:
        run(mend(machine))
    assert not look(machine).is_damaged
    found = run(
        recover(
            machine.open_disk(f"{DATA}/wal"),
            machine.open_disk(f"{DATA}/snapshots"),
            b"\1" * 16,
            1 << 20,
            nobody,
        )
    )
    # If no other node has the shard, an operator can continue from this prefix.
    assert found.logs[SHARD].tail == LogPosition(1, 2)
    assert found.promises[SHARD] == 4
    assert found.logs[OTHER].tail == LogPosition(1, 4)
    assert instances_of(found.states[OTHER]) == ["x", "y"]
    lost = read_damaged(root)
    assert SHARD in lost.shards
    assert OTHER not in lost.shards
    assert identities.read(root).cluster_id == b"c" * 16
    assert_kept_aside(machine)


def assert_kept_aside(machine: StoppedMachine) -> None:
    aside = [path for path in machine.images if path.startswith(f"{DATA}/set-aside-")]
    assert len(aside) == 1
    kept = machine.image(aside[0])
    original = damaged(clustered=True).image(f"{DATA}/wal").read("wal-0000000000000001.log")
    found = kept.read("wal.wal-0000000000000001.log")
    assert found.rstrip(b"\0")[-40:] == original.rstrip(b"\0")[-40:]


def test_a_cluster_node_keeps_entries_before_the_damage() -> None:
    """Repair keeps the intact prefix and the damaged file, despite a crash at any step."""
    assert crash_everywhere(lambda: damaged(clustered=True), mend, check_clustered) > 15


def test_a_single_node_loses_nothing_without_being_asked() -> None:
    """Without `--accept-loss`, a lossy repair of a standalone node fails and changes nothing."""
    machine = damaged(clustered=False)
    before = machine.content()
    with pytest.raises(ConfigError, match="--accept-loss"):
        run(mend(machine))
    assert {path: files for path, files in machine.content().items() if files} == {
        path: files for path, files in before.items() if files
    }


def test_a_repaired_single_node_gets_a_new_cluster_id() -> None:
    """A repaired standalone node keeps the intact prefix, with new epochs and cluster id."""

    def check_single(machine: StoppedMachine) -> None:
        if look(machine).is_damaged:
            run(mend(machine, accept_loss=True))
        found = run(recovered(machine))
        assert instances_of(found.states[SHARD]) == ["a"]
        assert instances_of(found.states[OTHER]) == ["x", "y", "z"]
        assert found.wal.promises[SHARD] == 4 + limits.EPOCH_JUMP
        assert identities.read(machine.open_disk(DATA)).cluster_id != b"c" * 16
        assert not read_damaged(machine.open_disk(DATA))
        assert not look(machine).is_damaged

    async def work(machine: StoppedMachine) -> None:
        await mend(machine, accept_loss=True)

    assert crash_everywhere(lambda: damaged(clustered=False), work, check_single) > 15


def test_a_damaged_snapshot_empties_only_its_shard() -> None:
    """A corrupt snapshot marks only its own shard as damaged."""
    machine = node(clustered=True)
    image = machine.image(f"{DATA}/snapshots")
    # The shard's log no longer has the entries that the snapshot covers.
    wal = machine.image(f"{DATA}/wal")
    for name in wal.names():
        wal.remove(name)
    run(rewrite_log(machine, ["z"]))
    image.flip_bit(image.names()[0], image.size(image.names()[0]) - 30, 1)
    report = look(machine)
    assert [shard.shard for shard in report.in_doubt] == [OTHER]
    run(mend(machine))
    assert not look(machine).is_damaged
    assert read_damaged(machine.open_disk(DATA)) == Damaged((OTHER,))
    assert machine.image(f"{DATA}/snapshots").names() == [LIST]


def test_a_missing_snapshot_marks_its_shard_damaged() -> None:
    """A missing snapshot marks its shard as damaged, even if the log never mentions it."""
    machine = node(clustered=True)
    wal, image = machine.image(f"{DATA}/wal"), machine.image(f"{DATA}/snapshots")
    for name in wal.names():
        wal.remove(name)
    run(rewrite_log(machine, []))
    run(list_shards(machine.open_disk(f"{DATA}/snapshots"), b"\1" * 16, [OTHER]))
    assert not look(machine).is_damaged
    image.remove(image.names()[0])
    assert [shard.shard for shard in look(machine).in_doubt] == [OTHER]
    run(mend(machine))
    assert not look(machine).is_damaged
    assert read_damaged(machine.open_disk(DATA)) == Damaged((OTHER,))


async def rewrite_log(machine: StoppedMachine, others: list[str]) -> None:
    wal = await Wal.recover(
        machine.open_disk(f"{DATA}/wal"), identity=b"\1" * 16, on_record=lambda record: None
    )
    await wal.append([start_of(SHARD), *entries(SHARD, ["a"]), *entries(OTHER, others, first=4)])
    await wal.mark()


# --- a candidate's metadata ------------------------------------------------------------------


async def make_candidate(machine: StoppedMachine) -> None:
    identity = await make_node(machine, [start_of(SHARD)], clustered=True)
    root = machine.open_disk(DATA)
    await identities.change(root, identity, identity._replace(candidate=True))
    storage, _ = await RaftStorage.open(
        machine.open_disk(f"{DATA}/metadata"),
        machine.open_disk(f"{DATA}/metadata-snapshots"),
        identity.node_uuid,
        first=Snapshot(config=RaftConfig((NodeId(1), NodeId(2), NodeId(3)))),
    )
    written = (RaftEntry(1, 2, None), RaftEntry(2, 2, b"what was agreed"))
    await storage.write(Ready(None, HardState(2, NodeId(1)), written, (), (0, 0), (), (), ()))
    await storage.mark()


def candidate() -> StoppedMachine:
    machine = StoppedMachine()
    run(make_candidate(machine))
    return machine


def test_a_candidate_that_forgot_its_votes_votes_no_more() -> None:
    """Repair sets damaged Raft metadata aside and makes the node a non-candidate."""
    machine = candidate()
    assert not look(machine).is_damaged
    image = machine.image(f"{DATA}/metadata")
    name = image.names()[0]
    image.flip_bit(name, SEGMENT_HEADER_BYTES + RECORD_HEADER_BYTES + 3, 1)
    report = look(machine)
    assert report.metadata_damaged
    assert report.left is None
    run(
        repair(
            machine.open_disk,
            DATA,
            machine,
            Salvage([]),
            accept_loss=False,
            metadata_damaged=True,
        )
    )
    root = machine.open_disk(DATA)
    assert read_damaged(root) == Damaged(votes=True)
    assert not identities.read(root).candidate
    assert not machine.image(f"{DATA}/metadata").names()
    assert not look(machine).is_damaged


def test_a_candidate_can_be_made_an_ordinary_node() -> None:
    """Demoting a candidate is atomic or resumable after a crash at any step."""

    def check_votes(machine: StoppedMachine) -> None:
        root = machine.open_disk(DATA)
        if markers.REPAIRING in root.names():
            run(finish_repair(machine.open_disk, DATA))
        if identities.read(root).candidate:
            storage = RaftStorage.open(
                machine.open_disk(f"{DATA}/metadata"),
                machine.open_disk(f"{DATA}/metadata-snapshots"),
                b"\1" * 16,
                first=None,
            )
            assert run(storage)[1].hard_state == HardState(2, NodeId(1))
        else:
            assert read_damaged(root) == Damaged(votes=True)
            assert not machine.image(f"{DATA}/metadata").names()
        assert run(recovered(machine)).states[SHARD].position == LogPosition(1, 1)

    async def work(machine: StoppedMachine) -> None:
        await forget_votes(machine.open_disk, DATA, machine)

    assert crash_everywhere(candidate, work, check_votes) > 15
    with pytest.raises(ConfigError, match="not the data directory of a candidate"):
        run(work(node(clustered=True)))


def test_a_member_without_its_log_refuses_to_start() -> None:
    """A member whose log is missing refuses to start, and repair marks all shards damaged.

    Its disk may be unmounted. As primary with an empty log, it would erase the other copies.
    """
    machine = StoppedMachine()
    run(make_node(machine, [start_of(SHARD)], clustered=True))
    machine.image(f"{DATA}/wal").remove("wal-0000000000000001.log")

    async def start() -> RecoveredShards:
        disks = (machine.open_disk(f"{DATA}/{name}") for name in ("wal", "snapshots"))
        return await recover(*disks, b"\1" * 16, 1 << 20, nobody, is_member=True)

    with pytest.raises(CorruptionError, match="is gone"):
        run(start())
    assert look(machine).is_damaged
    run(mend(machine))
    assert not look(machine).is_damaged
    assert run(start()).entries_found == 0
    assert len(markers.read_damaged(machine.open_disk(DATA)).shards) == SHARDS


def test_an_invalid_plan_of_a_repair_changes_nothing() -> None:
    """A repair that cannot read its own plan removes no file."""
    machine = StoppedMachine()
    run(make_node(machine, [start_of(SHARD), *entries(SHARD, ["a"])]))
    run(markers.write_marker(machine.open_disk(DATA), markers.REPAIRING, {"remove": "wal"}))
    names = machine.image(f"{DATA}/wal").names()
    with pytest.raises(CorruptionError, match="not a valid repair plan"):
        run(finish_repair(machine.open_disk, DATA))
    assert machine.image(f"{DATA}/wal").names() == names
