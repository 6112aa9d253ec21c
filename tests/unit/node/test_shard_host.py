"""What a node makes of its rows: roles that follow each other, however they meet."""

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

from ssgovern.controller.state import NodeRegistered
from ssgovern.errors import DiskFullError, OutcomeUnknownError, ShardUnavailableError
from ssgovern.model import ORIGIN, LogPosition
from ssgovern.replication.messages import Appended, AppendEntries, Fenced, ShardEntry
from ssgovern.storage.format import COMMITTED, CUT, ENTRY, EPOCH, committed_record
from ssgovern.wire.frames import MessageType

# --- epochs ----------------------------------------------------------------------------------


def test_an_epoch_older_than_what_is_promised_is_not_led() -> None:
    """A row that comes late names an epoch that others have left behind, as this node knows."""

    async def body(node: Hosting) -> None:
        node.found()
        node.agree(s0=row(1, 2, 3, primary=3))
        await settle()
        # Epoch 2 was to be this node's, but it did not hear of it before epoch 3 began.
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


def test_an_epoch_is_led_once_in_a_life() -> None:
    """Who stepped down says so until the row names another epoch, and never leads it again."""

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
    """A shard that left and comes back finds the node obeying what it obeyed before."""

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
    """The answer with its new session comes before the metadata that shows it."""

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


# --- what is kept ----------------------------------------------------------------------------


def test_who_was_answered_is_not_kept_with_the_log() -> None:
    """Entries stay for replicas that are behind, of an idle shard for ever. Connections do not."""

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


def test_the_log_says_how_far_it_is_committed() -> None:
    """Once after it moved: an idle node writes nothing. In either role."""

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
        noted = [(e.shard, e.epoch, e.revision) for e in node.wal.written if e.kind == COMMITTED]
        assert noted == [(SHARD, 1, 2), (OTHER, 1, 1)]
        written = len(node.wal.written)
        await asyncio.sleep(2)
        assert len(node.wal.written) == written
        node.held(3)
        await asyncio.sleep(1)
        assert node.wal.written[-1] == committed_record(SHARD, LogPosition(1, 3))

    simulate(body)


# --- who ends sessions -----------------------------------------------------------------------


def test_sessions_of_a_shard_are_left_to_others_even_if_it_never_served() -> None:
    """They may have registered since the promotion, and are not this node's to end."""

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


# --- the end ---------------------------------------------------------------------------------


def test_who_gave_up_its_lease_answers_no_reads() -> None:
    """Others may be promoted at once, so not even a heartbeat's late answer lets it go on."""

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


def test_who_stops_does_not_wait_for_what_cannot_be_committed() -> None:
    """All its shards would wait with it for a node that may be away for long."""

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


def test_the_log_ends_although_peers_go_on() -> None:
    """Those who were not told yet send to the last moment; their entries are not waited for."""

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
    """Its first record comes before all that clients write, which wait for it."""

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


def test_what_nobody_else_may_have_is_refused_and_nothing_more() -> None:
    """A primary alone with a full disk says so, stays primary, and takes the next write."""

    async def body(node: Hosting) -> None:
        node.found(1)
        node.agree(s0=row(1))
        await settle()
        node.wal.full = True
        asked = [node.propose("a"), node.propose("b")]
        await settle()
        assert all(isinstance(each.error, DiskFullError) for each in asked)
        node.wal.full = False
        again = node.propose("a")
        await settle()
        assert again.error is None
        assert node.states[SHARD].position == LogPosition(1, 2)
        assert node.driver._uncommitted == node.driver._uncommitted_bytes == 0

    simulate(body)


def test_what_replicas_may_have_is_of_unknown_outcome() -> None:
    """A primary whose disk refuses what it has sent stops leading, and never says "not done"."""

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
        # The next primary has it, and sends it back when there is space.
        node.wal.full = False
        node.agree(s0=row(1, 2, primary=2, epoch=2, version=2))
        node.append(2, LogPosition(1, 1), "", "b", committed=3)
        await settle()
        assert node.states[SHARD].position == LogPosition(2, 3)
        assert node.driver._uncommitted == node.driver._uncommitted_bytes == 0

    simulate(body)


# --- roles that meet each other --------------------------------------------------------------


def test_a_deposed_primary_writes_what_it_took_before_it_obeys_another() -> None:
    """Nothing is fed to a core meanwhile; what came waits, and is taken by the new role."""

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
        # Its own entry reached the disk, and was cut there.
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


def test_what_the_next_primary_says_is_taken_though_the_map_is_late() -> None:
    """Nothing has to be sent again: the writes that came with it would wait for that."""

    async def body(node: Hosting) -> None:
        await lead(node)
        node.append(2, LogPosition(1, 1), "", "x")
        await settle()
        assert node[SHARD].primary is None
        assert [said.held for said in node.said(Appended)] == [3]

    simulate(body)


def test_what_a_primary_may_not_have_heard_is_said_again_over_a_new_link() -> None:
    """It waits for that, and would ask again only when it misses it."""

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


def test_a_promotion_that_is_taken_back_in_time_does_not_happen() -> None:
    """The row of the moment decides when the disk is done, not the one that began it."""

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
    """What an earlier primary left is counted, committed with the new epoch, and applied."""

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
    """Counted once when taken over and once when given up, whoever commits them in the end."""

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


def test_a_shard_that_leaves_during_an_installation_is_dropped_behind_it() -> None:
    """And comes back from nothing: its log on disk begins anew before anything follows."""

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


def test_a_shard_that_cannot_be_dropped_yet_stays_in_the_way() -> None:
    """Without space to write that it begins anew, nothing of it is removed or taken."""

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
