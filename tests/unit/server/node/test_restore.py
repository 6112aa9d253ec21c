"""A restored node has the backup's data, under a new cluster id and new epochs."""

from __future__ import annotations

import random
from dataclasses import replace
from pathlib import Path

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
from ssgovern.core.controller.access import AccessChange, AccessState, Grant, Role, Token, User
from ssgovern.core.controller.standalone import decide_shard_map
from ssgovern.core.storage.backup import Backup, BackupWriter, Manifest
from ssgovern.core.storage.format import epoch_promise
from ssgovern.errors import ConfigError, CorruptionError
from ssgovern.model import LogPosition, NodeId
from ssgovern.model.restores import RESTORE_LEASE
from ssgovern.sdk.client.subscriptions.documents import read_instances
from ssgovern.server.node.access import store as access_store
from ssgovern.server.node.membership import identity as identities
from ssgovern.server.node.offline import markers
from ssgovern.server.node.offline.backup import BestCopies, longest_of, read_directory, write_states
from ssgovern.server.node.offline.backup_access import latest_of, read_access
from ssgovern.server.node.offline.restore import restore_backup, state_of
from ssgovern_sim.world.disk import PowerCut

GOLDEN = Path(__file__).parents[2] / "core/storage/golden"
NEW = "/new"
BACKUPS = "/backups"
NAME = "b.ssgb"
EPOCH = 5 + limits.EPOCH_JUMP
ACCESS = AccessState(
    {"ann": User("ann", "$argon2id$of ann", ("admin",))},
    {"t1": Token("t1", b"h" * 32, roles=("shop",), note="ci")},
    {"shop": Role("shop", (Grant("prod", "*", ("read",)),))},
)


def nobody(*_: object) -> None:
    """Ignore progress reports."""


async def read(machine: StoppedMachine, *paths: str) -> BestCopies:
    return longest_of(
        [
            await read_directory(
                machine.open_disk(path),
                machine.open_disk(f"{path}/wal"),
                machine.open_disk(f"{path}/snapshots"),
                nobody,
            )
            for path in paths
        ]
    )


async def back_up(machine: StoppedMachine, *paths: str) -> Manifest:
    writer = BackupWriter(machine.open_disk(BACKUPS), NAME, b"b" * 16)
    access = latest_of([await read_access(machine.open_disk, path) for path in paths])
    return await write_states(writer, await read(machine, *paths), access, 1, nobody)


async def restore(machine: StoppedMachine, name: str = NAME) -> None:
    backup = Backup(machine.open_disk(BACKUPS), name)
    await restore_backup(backup, machine.open_disk, NEW, NodeId(3), machine, nobody)


def node() -> StoppedMachine:
    machine = StoppedMachine()
    log = [start_of(SHARD), *entries(SHARD, ["a", "b"]), start_of(OTHER), *entries(OTHER, ["c"])]
    run(make_node(machine, [*log, epoch_promise(OTHER, 5)]))
    run(access_store.save(machine.open_disk(DATA), ACCESS))
    return machine


def backed_up() -> StoppedMachine:
    machine = node()
    run(back_up(machine, DATA))
    return machine


def test_a_backup_of_a_directory_changes_nothing_in_it() -> None:
    """Taking a backup does not modify the data directory."""
    machine = node()
    before = {path: files for path, files in machine.content().items() if files}
    manifest = run(back_up(machine, DATA))
    after = machine.content()
    assert {path: after[path] for path in before} == before
    assert [saved.shard for saved in manifest.shards] == [SHARD, OTHER]
    assert [saved.position for saved in manifest.shards] == [LogPosition(1, 3), LogPosition(1, 2)]
    assert (manifest.instances, manifest.epoch_max) == (3, 5)


def test_a_restore_keeps_the_data_under_new_epochs() -> None:
    """A restore keeps all instances, as unclaimed, with a new cluster id and higher epochs."""
    machine = backed_up()
    old = run(recovered(machine))
    run(restore(machine))
    new = run(recovered(machine, NEW))
    for before, after in zip(old.states, new.states, strict=True):
        after.validate()
        was, now = (
            list(read_instances(entry.encoded for entry in s.entries())) for s in (before, after)
        )
        revisions = [before.services[entry.key].revision for entry in before.entries()]
        assert now == [
            replace(instance, healthy=False, lease_ms=limits.RESTORE_GRACE_MS, revision=revision)
            for instance, revision in zip(was, revisions, strict=True)
        ]
    assert list(new.states[SHARD].owned) == [RESTORE_LEASE]
    assert new.states[SHARD].position == LogPosition(EPOCH, 4)
    identity = identities.read(machine.open_disk(NEW))
    assert identity.cluster_id != b"c" * 16
    assert (identity.node_id, identity.clustered) == (3, False)
    tails = [state.position for state in new.states]
    rows = decide_shard_map(NodeId(3), tails, new.wal.promises).shards
    assert {row.epoch for row in rows} == {EPOCH + 1}


def access_at(machine: StoppedMachine, path: str) -> AccessChange:
    return access_store.load(machine.open_disk(path)).whole()


def assert_access_is_restored(machine: StoppedMachine) -> None:
    restored = access_at(machine, NEW)
    *roles, mark = restored.roles
    assert (mark.name.startswith("unconfirmed-restore-"), mark.grants) == (True, ())
    assert replace(restored, roles=tuple(roles)) == ACCESS.whole()


def test_access_state_is_restored() -> None:
    """Users, tokens and roles are restored unchanged."""
    machine = backed_up()
    run(restore(machine))
    assert_access_is_restored(machine)


def test_a_damaged_file_of_access_does_not_keep_the_instances_out_of_a_backup() -> None:
    """A backup succeeds without a corrupt access file, and its manifest records why."""
    machine = node()
    machine.image(DATA).flip_bit(access_store.FILE, 40, 1)
    manifest = run(back_up(machine, DATA))
    assert (manifest.instances, manifest.access) == (3, None)
    assert "checksum" in manifest.access_missing
    run(restore(machine))
    assert access_store.FILE not in machine.open_disk(NEW).names()


def test_access_state_of_an_interrupted_restore_is_removed() -> None:
    """A new restore removes the access file left by an interrupted one."""
    machine = backed_up()
    image = machine.image(BACKUPS)
    image.append("old.ssgb", [bytes.fromhex((GOLDEN / "backup_v1.hex").read_text())])
    run(markers.write_marker(machine.open_disk(NEW), markers.RESTORING, {}))
    run(access_store.save(machine.open_disk(NEW), ACCESS))
    with pytest.raises(CorruptionError, match="not the state of a shard"):
        run(restore(machine, "old.ssgb"))
    assert access_store.FILE not in machine.open_disk(NEW).names()


def test_positions_from_before_a_restore_are_not_trusted() -> None:
    """A subscriber with a position from before the restore gets a full snapshot."""
    machine = backed_up()
    run(restore(machine))
    state = run(recovered(machine, NEW)).states[SHARD]
    key = next(iter(state.services))
    for epoch in (1, 5, 6, EPOCH - 1):
        for revision in range(1, 9):
            assert state.catch_up(key, LogPosition(epoch, revision)).kind == "snapshot"


def test_a_restore_is_crash_safe() -> None:
    """After a crash at any step, a restore is either complete or can be run again."""

    def check(machine: StoppedMachine) -> None:
        root = machine.open_disk(NEW)
        if identities.FILE not in root.names():
            if markers.RESTORING in root.names():
                with pytest.raises(ConfigError, match="restore into the data directory was not"):
                    run(identities.load_or_create(root, NodeId(3), machine))
            run(restore(machine))
        found = run(recovered(machine, NEW))
        assert instances_of(found.states[SHARD]) == ["a", "b"]
        assert instances_of(found.states[OTHER]) == ["c"]
        assert found.wal.promises[0] == EPOCH
        assert_access_is_restored(machine)

    assert crash_everywhere(backed_up, restore, check) > 20


def test_a_restore_replaces_nothing() -> None:
    """Restoring into a non-empty directory is rejected."""
    machine = backed_up()
    run(restore(machine))
    before = machine.content()
    with pytest.raises(ConfigError, match="not empty"):
        run(restore(machine))
    assert machine.content() == before
    machine = backed_up()
    machine.image(f"{NEW}/wal").append("wal-0000000000000001.log", [b"precious"])
    with pytest.raises(ConfigError, match="not empty"):
        run(restore(machine))


def test_a_damaged_backup_begins_nothing() -> None:
    """A corrupt backup is rejected before anything is written."""
    machine = backed_up()
    machine.image(BACKUPS).flip_bit(NAME, 60, 1)
    with pytest.raises(CorruptionError):
        run(restore(machine))
    assert not machine.image(NEW).names()


def test_a_backup_uses_the_longest_logs() -> None:
    """A backup uses each shard's longest log, and rejects directories of different clusters."""
    machine = StoppedMachine()
    short = [start_of(SHARD), *entries(SHARD, ["a"]), start_of(OTHER), *entries(OTHER, ["x", "y"])]
    long = [start_of(SHARD), *entries(SHARD, ["a", "b"]), start_of(OTHER)]
    run(make_node(machine, short, path="/one", clustered=True))
    run(make_node(machine, long, path="/two", clustered=True, node_id=2))
    run(make_node(machine, long, path="/three", clustered=True, cluster_id=b"d" * 16, node_id=3))
    run(back_up(machine, "/one", "/two"))
    run(restore(machine))
    found = run(recovered(machine, NEW)).states
    assert (instances_of(found[SHARD]), instances_of(found[OTHER])) == (["a", "b"], ["x", "y"])
    with pytest.raises(ConfigError, match="not of nodes of one cluster"):
        run(read(machine, "/one", "/three"))


def test_a_torn_end_is_no_damage() -> None:
    """A directory whose WAL has a torn tail is backed up with all acknowledged writes."""
    machine = node()
    image = machine.image(f"{DATA}/wal")
    image.append(image.names()[-1], [b"torn"])
    machine.cut_power(random.Random(1), PowerCut.PREFIX)
    assert run(back_up(machine, DATA)).instances == 3


def test_a_renamed_segment_is_not_backed_up() -> None:
    """A log file under another segment's name is corruption, not a shorter history."""
    machine = node()
    image = machine.image(f"{DATA}/wal")
    [name] = [file_name for file_name in image.names() if file_name.endswith(".log")]
    image.rename(name, "wal-00000000000000ff.log")
    with pytest.raises(CorruptionError, match="the header says segment"):
        run(back_up(machine, DATA))


def test_a_shard_with_fewer_instances_than_its_manifest_is_refused() -> None:
    """Valid checksums do not make up for a missing instance."""
    backup = Backup(backed_up().open_disk(BACKUPS), NAME)
    saved, chunks = next(shard for shard in backup.shards() if shard[0].shard == SHARD)
    with pytest.raises(CorruptionError, match="2 instances, the manifest says 3"):
        state_of(saved._replace(instances=3), chunks)
