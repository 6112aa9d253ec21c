"""When a node may serve its shards, depending on its session, lease and applied state."""

from __future__ import annotations

import asyncio
from dataclasses import replace

import pytest
from hosting import (
    LEASE_MS,
    ME,
    OTHER,
    PEER,
    SHARD,
    SHARDS,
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
from ssgovern.core.controller.state import (
    ClusterSettings,
    NodeRegistered,
    NodesFenced,
    SettingsChanged,
)
from ssgovern.core.replication.messages import Appended, ShardEntry
from ssgovern.core.replication.shard_log import ShardLog
from ssgovern.errors import ShardMovedError, ShardUnavailableError
from ssgovern.model import ORIGIN, LogPosition, ShardId
from ssgovern.wire.frames import MessageType


def test_a_new_session_keeps_local_data() -> None:
    """A replica keeps its data in a new session, but serves only once it is in sync again."""

    async def body(node: Hosting) -> None:
        node.found()
        node.agree(s0=row(1, 2, primary=2))
        await settle()
        node.append(1, ORIGIN, "", "a", committed=2)
        await settle()
        assert node.placement.holds(SHARD)
        node.agree(NodesFenced((ME,)), s0=row(1, 2, primary=2, version=2, in_sync=(2,)))
        node.host.on_session(0)
        node.agree(NodeRegistered(member(1, session=2)))
        node.host.on_session(2)
        assert not node.placement.holds(SHARD)
        node.said(Appended)
        node.append(1, LogPosition(1, 2), "b", committed=2)
        await settle()
        assert [said.node_epoch for said in node.said(Appended)] == [2]
        node.agree(s0=row(1, 2, primary=2, version=3))
        assert node.placement.holds(SHARD)
        assert node.registry.story[-1] == "resume 0"
        assert "drop 0" not in node.registry.story

    simulate(body)


def test_a_row_of_an_earlier_session_promotes_nobody() -> None:
    """A node ignores promotions until the metadata includes its current session."""

    async def body(node: Hosting) -> None:
        node.found()
        node.host.on_session(2)
        node.agree(s0=row(1, 2))
        await settle()
        assert node[SHARD].primary is None
        node.agree(NodesFenced((ME,)), s0=row(1, 2, primary=2, epoch=2, version=2, in_sync=(2,)))
        node.agree(NodeRegistered(member(1, session=2)))
        await settle()
        assert node[SHARD].primary is None
        assert node.host.promotions == 0

    simulate(body)


def test_no_lease_no_reads_and_no_writes() -> None:
    """A primary with an expired lease rejects reads and writes until it is renewed."""

    async def body(node: Hosting) -> None:
        await lead(node)
        node.placement.check_read(SHARD, replica_too=False)
        await asyncio.sleep(LEASE_MS / 1000.0)
        with pytest.raises(ShardUnavailableError):
            node.placement.check_write(SHARD)
        with pytest.raises(ShardUnavailableError):
            node.placement.check_read(SHARD, replica_too=False)
        node.lease()
        node.placement.check_write(SHARD)
        node.placement.check_read(SHARD, replica_too=False)

    simulate(body)


def test_the_end_of_the_session_ends_its_lease() -> None:
    """Losing the session revokes the lease immediately."""

    async def body(node: Hosting) -> None:
        await lead(node)
        node.host.on_session(0)
        with pytest.raises(ShardUnavailableError):
            node.placement.check_read(SHARD, replica_too=False)
        with pytest.raises(ShardUnavailableError):
            node.placement.check_write(SHARD)

    simulate(body)


def test_a_new_lease_does_not_revive_an_old_primary() -> None:
    """A lease in a new session does not let the primary of an earlier session serve.

    The lease can arrive before the metadata that shows another node's promotion.
    """

    async def body(node: Hosting) -> None:
        await lead(node)
        node.host.on_session(0)
        node.host.on_session(2)
        node.lease()
        with pytest.raises(ShardUnavailableError):
            node.placement.check_read(SHARD, replica_too=False)
        with pytest.raises(ShardUnavailableError):
            node.placement.check_write(SHARD)
        node.agree(NodesFenced((ME,)), s0=row(1, 2, primary=2, epoch=2, version=2, in_sync=(2,)))
        node.agree(NodeRegistered(member(1, session=2)))
        node.agree(s0=row(1, 2, epoch=3, version=3))
        await settle()
        node.held(2, epoch=3)
        await settle()
        node.placement.check_read(SHARD, replica_too=False)

    simulate(body)


def test_a_replica_redirects_to_the_primary() -> None:
    """A replica redirects writes to the primary, or reports unavailable if there is none."""

    async def body(node: Hosting) -> None:
        node.found()
        node.agree(s0=row(1, 2, primary=2), s1=row(1, 2, primary=0))
        await settle()
        with pytest.raises(ShardMovedError) as moved:
            node.placement.check_write(SHARD)
        assert moved.value.fields["node"] == "2"
        with pytest.raises(ShardUnavailableError):
            node.placement.check_write(OTHER)
        node.append(1, ORIGIN, "", committed=1)
        await settle()
        node.placement.check_read(SHARD, replica_too=True)

    simulate(body)


def test_a_primary_stops_for_its_successor_when_all_is_committed() -> None:
    """Once a successor is named, a primary rejects writes and resigns when all are committed."""

    async def body(node: Hosting) -> None:
        await lead(node)
        node.propose("a")
        await settle()
        node.agree(s0=row(1, 2, version=2, successor=2))
        with pytest.raises(ShardUnavailableError):
            node.placement.check_write(SHARD)
        await settle()
        assert not node.asked
        node.placement.check_read(SHARD, replica_too=False)
        node.held(2)
        await settle()
        assert [type_ for type_, _ in node.asked] == [MessageType.SHARD_RESIGNED]
        # The successor may be writing from now on, regardless of this node's lease.
        with pytest.raises(ShardUnavailableError):
            node.placement.check_read(SHARD, replica_too=False)
        node.agree(s0=row(1, 2, version=3))
        node.placement.check_read(SHARD, replica_too=False)

    simulate(body)


# --- settings of the cluster -----------------------------------------------------------------


def test_a_raised_minimum_applies_to_current_primaries() -> None:
    """Raising `min_in_sync` applies to existing primaries immediately.

    The controller may promote a dropped replica, so a commit below the minimum could be lost.
    """

    async def body(node: Hosting) -> None:
        await lead(node)
        node.agree(SettingsChanged(ClusterSettings(min_in_sync=2)))
        asked = node.propose("a")
        await settle()
        node.agree(s0=replace(row(1, 2, version=2, in_sync=(1,)), eligible=(PEER,)))
        await settle()
        assert asked.outcome is None
        assert node.states[SHARD].position.revision == 1
        with pytest.raises(ShardUnavailableError):
            node.placement.check_write(SHARD)
        node.agree(s0=row(1, 2, version=3))
        node.held(2)
        await settle()
        assert asked.error is None

    simulate(body)


def test_a_lowered_minimum_commits_pending_writes() -> None:
    """Lowering `min_in_sync` commits pending writes without any further event."""

    async def body(node: Hosting) -> None:
        node.found(min_in_sync=2)
        node.agree(s0=row(1, 2))
        await settle()
        node.held(1)
        asked = node.propose("a")
        await settle()
        node.agree(s0=row(1, 2, version=2, in_sync=(1,)))
        await settle()
        assert asked.outcome is None
        node.agree(SettingsChanged(ClusterSettings(min_in_sync=1)))
        await settle()
        assert asked.error is None

    simulate(body)


# --- when subscribers may be served ----------------------------------------------------------


def recovered() -> list[ShardLog]:
    """Return the unapplied logs of a node that restarted without a snapshot."""
    names = ("", "a", "b")
    entries = [ShardEntry(1, number, body_of(name)) for number, name in enumerate(names, 1)]
    return [ShardLog(ShardId(n), ORIGIN, entries if n == SHARD else ()) for n in range(SHARDS)]


def test_a_primary_serves_after_applying_its_epoch_start() -> None:
    """A restarted primary serves no reads until the start of its epoch is committed."""

    async def body(node: Hosting) -> None:
        node.found(min_in_sync=2)
        node.agree(s0=row(1, 2, epoch=2, in_sync=(1,)))
        await settle()
        assert node[SHARD].primary is not None
        assert not node.placement.holds(SHARD)
        with pytest.raises(ShardUnavailableError):
            node.placement.check_read(SHARD, replica_too=True)
        node.held(4, epoch=2)
        node.agree(s0=row(1, 2, epoch=2, version=2))
        await settle()
        assert node.states[SHARD].position == LogPosition(2, 4)
        assert node.placement.holds(SHARD)
        assert node.registry.story == ["resume 0"]

    simulate(body, logs=recovered, promises={SHARD: 1})


def test_a_replica_serves_after_applying_its_epoch_start() -> None:
    """An in-sync replica serves only after applying an entry of the current epoch."""

    async def body(node: Hosting) -> None:
        node.found(min_in_sync=2)
        node.agree(s0=row(1, 2, primary=2, epoch=2, in_sync=(2,)))
        await settle()
        node.append(2, LogPosition(1, 3), "", committed=1)
        await settle()
        node.agree(s0=row(1, 2, primary=2, epoch=2, version=2))
        await settle()
        assert node.states[SHARD].position == LogPosition(1, 1)
        assert not node.placement.holds(SHARD)
        node.append(2, LogPosition(2, 4), committed=4)
        await settle()
        assert node.placement.holds(SHARD)
        assert node.registry.story == ["resume 0"]

    simulate(body, logs=recovered, promises={SHARD: 1})


def test_many_sessions_are_taken_over_a_few_shards_at_a_time(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Sessions are claimed over several loop iterations; a shard is readable once claimed."""
    monkeypatch.setattr(limits, "SESSION_CLAIM_BATCH_MAX", 1)

    async def body(node: Hosting) -> None:
        node.found(1)
        for shard in range(SHARDS):
            node.states[shard] = state_with(2, shard=ShardId(shard))
        node.agree(s0=row(1, epoch=2), s1=row(1, epoch=2), s2=row(1, epoch=2))
        seen: list[int] = []
        while len(node.began) < 3:
            await asyncio.sleep(0)
            if len(node.began) not in seen:
                seen.append(len(node.began))
                for shard in range(3):
                    may_read = node[ShardId(shard)].may_read(0)
                    assert may_read == (shard in node.began)
        assert seen == [0, 1, 2, 3]

    simulate(
        body,
        logs=lambda: [ShardLog(ShardId(shard), LogPosition(1, 2)) for shard in range(SHARDS)],
    )
