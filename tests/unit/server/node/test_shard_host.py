"""Role changes of hosted shards, including changes that overlap."""

from __future__ import annotations

import asyncio
import weakref

import pytest
from hosting import (
    OTHER,
    PEER,
    SHARD,
    Hosting,
    body_of,
    lead,
    member,
    row,
    settle,
    simulate,
    state_with,
)

from ssgovern import limits
from ssgovern.core.controller.state import NodeRegistered
from ssgovern.core.replication.messages import Appended, AppendEntries, Fenced, ShardEntry
from ssgovern.core.storage.format import COMMITTED, CUT, ENTRY, EPOCH, committed_record
from ssgovern.errors import DiskFullError, OutcomeUnknownError, ShardUnavailableError
from ssgovern.model import ORIGIN, LogPosition
from ssgovern.wire.frames import MessageType

# --- epochs ----------------------------------------------------------------------------------


def test_an_epoch_older_than_what_is_promised_is_not_led() -> None:
    """A node ignores a late promotion to an epoch below the one it has promised."""

    async def body(node: Hosting) -> None:
        node.found()
        node.agree(s0=row(1, 2, 3, primary=3))
        await settle()
        # Epoch 2 was assigned to this node, but the row arrives after epoch 3 has begun.
        node.append(3, ORIGIN, "", "a")
        await settle()
        node.agree(s0=row(1, 2, 3, primary=1, epoch=2, version=2))
        await settle()
        assert node[SHARD].primary is None
        assert node[SHARD].led == 0
        node.append(3, LogPosition(3, 2), "b")
        await settle()
        assert [said.held for said in node.said(Appended)] == [2, 3]

    simulate(body)


def test_an_epoch_is_led_only_once() -> None:
    """A primary that stepped down resigns, and leads again only in a new epoch."""

    async def body(node: Hosting) -> None:
        await lead(node)
        node.tell(Fenced(SHARD, PEER, 2))
        await settle()
        assert node[SHARD].primary is None
        await asyncio.sleep(1)
        assert node[SHARD].primary is None
        assert node.asked[-1][0] == MessageType.SHARD_RESIGNED
        node.agree(s0=row(1, 2, epoch=3, version=2))
        await settle()
        assert node[SHARD].primary is not None
        assert node.host.promotions == 2

    simulate(body)


def test_a_promise_outlives_the_shard() -> None:
    """A promised epoch still fences after the shard moves away and back."""

    async def body(node: Hosting) -> None:
        node.found()
        node.agree(s0=row(1, 2, primary=2))
        await settle()
        node.append(5, ORIGIN, "", "a")
        await settle()
        node.agree(s0=row(2, 3, primary=2, version=2))
        await settle()
        assert node.host.shards.is_gone(SHARD)
        node.agree(s0=row(1, 2, 3, primary=2, version=3, in_sync=(2, 3)))
        await settle()
        node.said(Appended)
        node.append(4, ORIGIN, "", "x")
        await settle()
        assert [said.epoch for said in node.said(Fenced)] == [5]

    simulate(body)


def test_a_shard_that_left_while_the_node_was_away_is_not_kept() -> None:
    """A shard that moved away is dropped once the metadata includes the node's new session."""

    async def body(node: Hosting) -> None:
        node.found()
        node.agree(s0=row(1, 2, primary=2))
        await settle()
        node.append(1, ORIGIN, "", "a")
        await settle()
        node.host.on_session(0)
        node.agree(s0=row(2, 3, primary=2, version=2))
        node.host.on_session(2)
        await settle()
        assert not node.host.shards.is_gone(SHARD), "it may be of a time before the shard was here"
        node.agree(NodeRegistered(member(1, session=2)))
        await settle()
        assert node.host.shards.is_gone(SHARD)

    simulate(body)


# --- retention -------------------------------------------------------------------------------


def test_the_log_keeps_no_answered_waiters() -> None:
    """Retained log entries keep no reference to waiters that were answered."""

    async def body(node: Hosting) -> None:
        await lead(node)
        committed = weakref.ref(node.propose("a"))
        await settle()
        node.held(2)
        await settle()
        deposed = weakref.ref(node.propose("b"))
        await settle()
        node.tell(Fenced(SHARD, PEER, 2))
        await settle()
        assert node[SHARD].log.tail == LogPosition(1, 3)
        assert (committed(), deposed()) == (None, None)

    simulate(body)


def test_the_commit_position_is_logged() -> None:
    """Primaries and replicas write a commit marker only when the commit position has moved."""

    async def body(node: Hosting) -> None:
        await lead(node)
        node.agree(s1=row(1, 2, primary=2))
        await settle()
        node.tell(AppendEntries(OTHER, PEER, 1, ORIGIN, [ShardEntry(1, 1, body_of(""))], 1))
        node.propose("a")
        node.propose("b")
        await settle()
        node.held(2)
        await asyncio.sleep(1)
        noted = [
            (entry.shard, entry.epoch, entry.revision)
            for entry in node.wal.written
            if entry.kind == COMMITTED
        ]
        assert noted == [(SHARD, 1, 2), (OTHER, 1, 1)]
        written = len(node.wal.written)
        await asyncio.sleep(2)
        assert len(node.wal.written) == written
        node.held(3)
        await asyncio.sleep(1)
        assert node.wal.written[-1] == committed_record(SHARD, LogPosition(1, 3))

    simulate(body)


# --- session ownership -----------------------------------------------------------------------


def test_a_deposed_primary_releases_its_sessions() -> None:
    """A deposed primary releases the shard's sessions even if its epoch never committed."""

    async def body(node: Hosting) -> None:
        node.found()
        node.agree(s0=row(1, 2))
        await settle()
        asked = node.propose("a")
        node.tell(Fenced(SHARD, PEER, 2))
        await settle()
        assert isinstance(asked.error, OutcomeUnknownError)
        assert (node.began, node.ended) == ([], [SHARD])

    simulate(body)


# --- shutdown --------------------------------------------------------------------------------


def test_a_surrendered_lease_cannot_be_renewed() -> None:
    """After surrendering its lease, a node serves only replica reads, despite a late renewal."""

    async def body(node: Hosting) -> None:
        await lead(node)
        node.placement.check_read(SHARD, replica_too=False)
        node.host.give_up_lease()
        node.lease()
        with pytest.raises(ShardUnavailableError):
            node.placement.check_read(SHARD, replica_too=False)
        node.placement.check_read(SHARD, replica_too=True)
        with pytest.raises(ShardUnavailableError):
            node.placement.check_write(SHARD)

    simulate(body)


def test_shutdown_ignores_entries_that_cannot_commit() -> None:
    """Shutdown does not wait for entries of a shard that is below `min_in_sync`."""

    async def body(node: Hosting) -> None:
        node.found(min_in_sync=2)
        node.agree(s0=row(1, 2))
        await settle()
        node.held(1)
        asked = node.propose("a")
        await settle()
        assert node.host.uncommitted() == 1
        node.agree(s0=row(1, 2, version=2, in_sync=(1,)))
        await settle()
        assert asked.outcome is None
        assert node.host.uncommitted() == 0

    simulate(body)


def test_the_log_drains_while_peers_keep_sending() -> None:
    """The log drains at shutdown even while peers keep sending entries."""

    async def body(node: Hosting) -> None:
        node.found()
        node.agree(s0=row(1, 2, primary=2))
        await settle()

        async def load() -> None:
            revision = 0
            while True:
                node.append(1, LogPosition(1 if revision else 0, revision), f"i{revision}")
                revision += 1
                await asyncio.sleep(0.0003)

        loading = asyncio.get_running_loop().create_task(load())
        await settle()
        node.host.receiving = False
        async with asyncio.timeout(1):
            await node.driver.drain()
        loading.cancel()

    simulate(body)


# --- a full disk -----------------------------------------------------------------------------


def test_an_epoch_that_found_no_space_begins_when_there_is_some() -> None:
    """An epoch start is retried on a full disk, and writes are rejected until it is written."""

    async def body(node: Hosting) -> None:
        node.found(1)
        node.wal.full = True
        node.agree(s0=row(1))
        await settle()
        with pytest.raises(ShardUnavailableError):
            node.propose("too early")
        await asyncio.sleep(1)
        assert node.began == []
        node.wal.full = False
        await asyncio.sleep(1)
        assert node.began == [SHARD]
        assert node.states[SHARD].epoch_starts == [LogPosition(1, 1)]
        asked = node.propose("a")
        await settle()
        assert asked.error is None
        assert node.states[SHARD].position == LogPosition(1, 2)

    simulate(body)


def test_a_sole_primary_survives_a_full_disk() -> None:
    """A primary without replicas rejects writes on a full disk but remains primary."""

    async def body(node: Hosting) -> None:
        node.found(1)
        node.agree(s0=row(1))
        await settle()
        node.wal.full = True
        asked = [node.propose("a"), node.propose("b")]
        await settle()
        assert all(isinstance(waiter.error, DiskFullError) for waiter in asked)
        node.wal.full = False
        again = node.propose("a")
        await settle()
        assert again.error is None
        assert node.states[SHARD].position == LogPosition(1, 2)
        assert node.driver._uncommitted == node.driver._uncommitted_bytes == 0

    simulate(body)


def test_a_replicated_write_on_a_full_disk_has_unknown_outcome() -> None:
    """A primary that cannot persist an entry it sent steps down with an unknown outcome."""

    async def body(node: Hosting) -> None:
        await lead(node)
        node.wal.full = True
        asked = node.propose("a")
        await settle()
        assert isinstance(asked.error, OutcomeUnknownError)
        assert node[SHARD].primary is None
        assert node[SHARD].log.tail == LogPosition(1, 1)
        await asyncio.sleep(1)
        assert MessageType.SHARD_RESIGNED in [type_ for type_, _ in node.asked]
        # Once there is space, the node follows the next primary.
        node.wal.full = False
        node.agree(s0=row(1, 2, primary=2, epoch=2, version=2))
        node.append(2, LogPosition(1, 1), "", "b", committed=3)
        await settle()
        assert node.states[SHARD].position == LogPosition(2, 3)
        assert node.driver._uncommitted == node.driver._uncommitted_bytes == 0

    simulate(body)


# --- overlapping role changes ----------------------------------------------------------------


def test_a_deposed_primary_finishes_its_writes_first() -> None:
    """A deposed primary queues the new primary's messages until its own writes finish."""

    async def body(node: Hosting) -> None:
        await lead(node)
        node.wal.takes_s = 0.02
        asked = node.propose("a")
        await asyncio.sleep(0.005)
        node.agree(s0=row(1, 2, primary=2, epoch=2, version=2))
        assert isinstance(asked.error, OutcomeUnknownError)
        node.append(2, LogPosition(1, 1), "", "x", committed=3)
        assert node[SHARD].switching
        assert len(node[SHARD].backlog) == 1
        await asyncio.sleep(0.2)
        # Its own entry was written and then truncated.
        assert node.wal.of(SHARD)[1:] == [
            (ENTRY, 1, 2),
            (EPOCH, 2, 0),
            (CUT, 1, 1),
            (ENTRY, 2, 2),
            (ENTRY, 2, 3),
        ]
        assert node.states[SHARD].position == LogPosition(2, 3)
        assert node.driver._uncommitted == node.driver._uncommitted_bytes == 0

    simulate(body)


def test_a_new_primarys_append_is_accepted_before_the_map() -> None:
    """An append from a newer epoch deposes the primary and is accepted before the map arrives."""

    async def body(node: Hosting) -> None:
        await lead(node)
        node.append(2, LogPosition(1, 1), "", "x")
        await settle()
        assert node[SHARD].primary is None
        assert [said.held for said in node.said(Appended)] == [3]

    simulate(body)


def test_an_acknowledgement_is_resent_on_a_new_link() -> None:
    """A replica repeats its last acknowledgement when the link to the primary reconnects."""

    async def body(node: Hosting) -> None:
        node.found()
        node.agree(s0=row(1, 2, primary=2))
        await settle()
        node.links.open = False
        node.append(1, ORIGIN, "", "a")
        await settle()
        assert node.said(Appended) == []
        node.links.open = True
        node.host.on_link(PEER)
        assert [said.held for said in node.said(Appended)] == [2]

    simulate(body)


def test_a_revoked_promotion_has_no_effect() -> None:
    """A promotion that is revoked while it waits for the disk never takes effect."""

    async def body(node: Hosting) -> None:
        node.found()
        node.agree(s0=row(1, 2, primary=2))
        await settle()
        node.wal.takes_s = 0.02
        node.append(1, ORIGIN, "", "a")
        await asyncio.sleep(0.005)
        node.agree(s0=row(1, 2, epoch=2, version=2))
        assert node[SHARD].switching
        node.agree(s0=row(1, 2, primary=2, epoch=3, version=3))
        await asyncio.sleep(0.2)
        assert node[SHARD].primary is None
        assert node.host.promotions == 0
        node.append(3, LogPosition(1, 2), "", committed=3)
        await asyncio.sleep(0.2)
        assert node.states[SHARD].position == LogPosition(3, 3)

    simulate(body)


def test_a_promoted_replica_commits_what_it_inherits() -> None:
    """A promoted replica commits inherited entries with its epoch start, then serves reads."""

    async def body(node: Hosting) -> None:
        node.found()
        node.agree(s0=row(1, 2, primary=2))
        await settle()
        node.append(1, ORIGIN, "", "a", "b", committed=1)
        await settle()
        node.agree(s0=row(1, 2, epoch=2, version=2))
        await settle()
        assert node.states[SHARD].position == LogPosition(1, 1)
        assert node.driver._uncommitted == 3
        with pytest.raises(ShardUnavailableError):
            node.placement.check_read(SHARD, replica_too=False)
        assert node.began == []
        node.held(4, epoch=2)
        await settle()
        assert node.states[SHARD].position == LogPosition(2, 4)
        assert node.began == [SHARD]
        assert node.driver._uncommitted == node.driver._uncommitted_bytes == 0
        node.placement.check_read(SHARD, replica_too=False)

    simulate(body)


def test_inherited_entries_are_forgotten_when_deposed() -> None:
    """Inherited entries stop counting as uncommitted when the primary is deposed."""

    async def body(node: Hosting) -> None:
        node.found()
        node.agree(s0=row(1, 2, primary=2))
        await settle()
        node.append(1, ORIGIN, "", "a", "b", committed=1)
        await settle()
        node.agree(s0=row(1, 2, epoch=2, version=2))
        await settle()
        node.agree(s0=row(1, 2, primary=2, epoch=3, version=3))
        await settle()
        assert node.driver._uncommitted == node.driver._uncommitted_bytes == 0
        node.append(3, LogPosition(1, 3), "", committed=4)
        await settle()
        assert node.states[SHARD].position == LogPosition(3, 4)

    simulate(body)


def test_a_drop_waits_for_an_installation() -> None:
    """A shard removed during an installation is dropped afterwards, and can return empty."""

    async def body(node: Hosting) -> None:
        node.found()
        node.agree(s0=row(1, 2, primary=2))
        await settle()
        node.snapshots_full = True
        node.snapshot(1, state_with(6))
        await settle()
        node.agree(s0=row(2, 3, primary=2, version=2))
        await asyncio.sleep(1)
        assert node.registry.story == []
        node.snapshots_full = False
        await asyncio.sleep(3)
        assert node.registry.story == ["adopt 0 at 6", "drop 0"]
        assert node.wal.of(SHARD)[-2:] == [(CUT, 1, 6), (CUT, 0, 0)]
        assert node.host.shards.is_gone(SHARD)
        assert not node.placement.holds(SHARD)
        node.agree(s0=row(1, 2, 3, primary=2, version=3, in_sync=(2, 3)))
        node.append(1, ORIGIN, "", "a", committed=2)
        await settle()
        assert node.states[SHARD].position == LogPosition(1, 2)

    simulate(body)


def test_dropping_a_shard_waits_for_disk_space() -> None:
    """A shard is neither dropped nor appended to until its cut record can be written."""

    async def body(node: Hosting) -> None:
        node.found()
        node.agree(s0=row(1, 2, primary=2))
        await settle()
        node.append(1, ORIGIN, "", "a", committed=2)
        await settle()
        node.wal.full = True
        node.agree(s0=row(2, 3, primary=2, version=2))
        await asyncio.sleep(3)
        assert not node.host.shards.is_gone(SHARD)
        node.agree(s0=row(1, 2, 3, primary=2, version=3, in_sync=(2, 3)))
        node.append(1, ORIGIN, "", "a", committed=2)
        node.wal.full = False
        await asyncio.sleep(3)
        node.append(1, ORIGIN, "", "a", committed=2)
        await settle()
        assert node.wal.of(SHARD)[3:] == [(CUT, 0, 0), (ENTRY, 1, 1), (ENTRY, 1, 2)]
        assert node.states[SHARD].position == LogPosition(1, 2)

    simulate(body)


# --- memory ----------------------------------------------------------------------------------

RETAINED_S = limits.REPLICATION_RETAINED_MS / 1000.0


def test_a_replica_releases_old_entries_of_a_quiet_shard() -> None:
    """Committed entries leave memory by age, however few they are; uncommitted ones stay."""

    async def body(node: Hosting) -> None:
        node.found()
        node.agree(s0=row(1, 2, primary=2))
        await settle()
        node.append(1, ORIGIN, "", "a", "b", committed=2)
        await asyncio.sleep(RETAINED_S - 1)
        assert node[SHARD].log.base == ORIGIN
        await asyncio.sleep(RETAINED_S + 3)
        assert (node[SHARD].log.base.revision, node[SHARD].log.tail_revision) == (2, 3)

    simulate(body)
