"""Leases in the session table: individual TTLs, and separate protection."""

from __future__ import annotations

import pytest
from support.builders import Shard, ended, registered, session_of

from ssgovern.core.registry.protection import Protection, ProtectionPolicy
from ssgovern.core.registry.sessions import ServerSession, SessionTable, SessionTiming
from ssgovern.core.registry.snapshot import capture, encode_chunks, restore
from ssgovern.core.registry.state import ShardState
from ssgovern.model import ShardId
from ssgovern.server.components import make_part
from ssgovern.wire.pb import model_pb2

TICK = 250.0


def run(table: SessionTable, start: float, until: float) -> list[tuple[float, ServerSession]]:
    """Tick until `until`, and return the sessions that ended with their end times."""
    ended: list[tuple[float, ServerSession]] = []
    now = start
    while now + TICK <= until:
        now += TICK
        for session in table.tick(now):
            table.end(session)
            ended.append((now, session))
    return ended


def protected(**policy: float) -> SessionTable:
    return SessionTable(
        SessionTiming(ttl_ms=5000, close_grace_ms=1000, tick_ms=TICK),
        Protection(
            ProtectionPolicy(
                share=0.5,
                sessions_min=int(policy.get("sessions_min", 4)),
                hold_ms=policy.get("hold_ms", 10_000),
                window_ms=5_000,
            )
        ),
    )


@pytest.mark.parametrize("ttl_ms", [2_000, 5_000, 15_000, 3_600_000])
def test_a_lease_has_its_own_time_to_live(table: SessionTable, ttl_ms: float) -> None:
    """A lease expires no earlier than its own TTL and at most two ticks later."""
    lease = table.open_lease(session_of("l"), 0.0, ttl_ms)
    table.tick(0.0)
    assert run(table, 0.0, ttl_ms - TICK) == []
    [(when, ended_lease)] = run(table, ttl_ms - TICK, ttl_ms + 3 * TICK)
    assert ended_lease is lease
    assert when <= ttl_ms + 2 * TICK


def test_a_renewal_resets_the_ttl(table: SessionTable) -> None:
    """A lease renewed in time never expires, while other sessions expire as usual."""
    lease = table.open_lease(session_of("l"), 0.0, 15_000)
    session = table.open(session_of("s"), 0.0)
    table.tick(0.0)
    now, gone = 0.0, []
    for _ in range(8):
        gone += run(table, now, now + 14_000)
        now += 14_000
        table.renew(lease, now)
    assert [server_session for _, server_session in gone] == [session]


def test_time_to_live_only_grows(table: SessionTable) -> None:
    """Extending a lease's TTL applies immediately, and a shorter TTL is ignored."""
    lease = table.open_lease(session_of("l"), 0.0, 2_000)
    table.tick(0.0)
    table.extend(lease, 10_000)
    table.extend(lease, 3_000)
    assert lease.ttl_ms == 10_000
    table.validate()
    assert run(table, 0.0, 10_000 - TICK) == []
    assert len(run(table, 10_000 - TICK, 11_000)) == 1


def test_a_stall_of_the_node_is_not_held_against_a_lease(table: SessionTable) -> None:
    """Time during which the node stalled does not count towards a lease's TTL."""
    table.open_lease(session_of("l"), 0.0, 10_000)
    table.tick(0.0)
    run(table, 0.0, 1_000)
    assert table.tick(61_000.0) == []
    assert run(table, 61_000.0, 61_000 + 8_500) == []
    assert len(run(table, 69_500.0, 71_000)) == 1


def test_leases_are_counted_among_the_sessions_of_a_shard(table: SessionTable) -> None:
    """The counts of sessions and leases follow claims, releases and expiry."""
    lease = table.open_lease(session_of("l"), 0.0, 10_000)
    other = table.open_lease(session_of("m"), 0.0, 10_000)
    session = table.open(session_of("s"), 0.0)
    for server_session in (lease, other, session):
        table.add_shards(server_session, 0b1)
    assert (table.counts.per_shard[0], table.counts.leases) == (3, 2)
    table.end(other)
    assert (table.counts.per_shard[0], table.counts.leases) == (2, 1)
    assert table.remove_shards_from_all(0b1) == 2
    assert (table.counts.per_shard[0], table.counts.leases) == (0, 0)


# --- protection ---------------------------------------------------------------------------


def test_leases_cut_off_at_one_moment_are_held() -> None:
    """If all leases stop renewing at staggered times, none expires."""
    table = protected(hold_ms=60_000)
    table.tick(0.0)
    for number in range(40):
        lease = table.open_lease(session_of(f"l{number}"), 500.0 * number, 30_000)
        table.add_shards(lease, 0b1)
    ended_leases = run(table, 0.0, 60_000)
    assert (ended_leases, table.held) == ([], 40)
    table.validate()


def test_healthy_sessions_do_not_mask_mass_lease_expiry() -> None:
    """Mass expiry of leases is held even if many client sessions are healthy."""
    table = protected()
    table.tick(0.0)
    for number in range(10):
        table.add_shards(table.open_lease(session_of(f"l{number}"), 0.0, 5_000), 0b1)
    sessions = [table.open(session_of(f"s{number}"), 0.0, 0b1) for number in range(100)]
    now = 0.0
    while now < 8_000:
        now += TICK
        for session in sessions:
            table.touch(session, now)
        assert table.tick(now) == []
    assert table.held == 10


def test_held_leases_do_not_delay_a_sessions_expiry() -> None:
    """A dead client's session expires on time while leases are being held."""
    table = protected()
    table.tick(0.0)
    for number in range(20):
        table.add_shards(table.open_lease(session_of(f"l{number}"), 0.0, 5_000), 0b1)
    dying = table.open(session_of("dying"), 0.0, 0b1)
    living = [table.open(session_of(f"s{number}"), 0.0, 0b1) for number in range(9)]
    now, gone = 0.0, []
    while now < 8_000:
        now += TICK
        for session in living:
            table.touch(session, now)
        for session in table.tick(now):
            table.end(session)
            gone.append(session)
    assert gone == [dying]
    assert table.held == 20


def test_few_of_either_kind_are_judged_together() -> None:
    """Leases and sessions are counted together if each kind alone is below the minimum."""
    table = protected(sessions_min=8)
    table.tick(0.0)
    for number in range(6):
        table.add_shards(table.open_lease(session_of(f"l{number}"), 0.0, 5_000), 0b1)
        table.open(session_of(f"s{number}"), 0.0, 0b1)
    assert run(table, 0.0, 8_000) == []
    assert table.held == 12


def test_a_held_lease_expires_after_the_hold_time() -> None:
    """Held leases expire when the hold time runs out."""
    table = protected(hold_ms=3_000)
    table.tick(0.0)
    for number in range(10):
        table.add_shards(table.open_lease(session_of(f"l{number}"), 0.0, 5_000), 0b1)
    assert len(run(table, 0.0, 8_000 + 3 * TICK)) == 10
    assert table.held == 0


# --- leases in the shard state --------------------------------------------------------------


def test_a_shard_knows_the_time_to_live_of_each_lease(shard: Shard) -> None:
    """A lease's TTL is the longest among its instances; a client session has none."""
    shard.apply(
        registered("lease", "a", lease_ms=4_000),
        registered("lease", "b", lease_ms=9_000),
        registered("client", "c"),
    )
    assert shard.state.lease_ms(session_of("lease")) == 9_000
    assert shard.state.lease_ms(session_of("client")) == 0


def test_a_snapshot_keeps_times_to_live(shard: Shard) -> None:
    """Lease TTLs survive a snapshot and restore."""
    shard.apply(registered("lease", "a", lease_ms=4_000))
    copy = ShardState(ShardId(7), make_part)
    restore(copy, shard.state.position, encode_chunks(capture(shard.state)))
    assert copy.lease_ms(session_of("lease")) == 4_000


def test_a_persistent_instance_without_its_lease_is_unhealthy(shard: Shard) -> None:
    """When its lease ends, a persistent instance becomes unhealthy and has no TTL."""
    shard.apply(registered("lease", "a", lease_ms=4_000, persistent=True), ended("lease"))
    [entry] = shard.state.entries()
    instance = model_pb2.Instance.FromString(entry.encoded)
    assert (entry.lease_ms, instance.lease_ms, instance.unhealthy) == (0, 0, True)


def test_a_shard_reports_sessions_without_instances(shard: Shard) -> None:
    """A session that lost its last instance is reported once."""
    shard.apply(registered("a", "x"), registered("b", "y"), registered("b", "x"))
    assert list(shard.state.emptied) == [session_of("a")]
    shard.state.take_changes()
    assert not shard.state.emptied
