"""The session table: heartbeats, expiry, reconnects and protection."""

from __future__ import annotations

import pytest
from support.builders import session_of

from ssgovern import limits
from ssgovern.core.registry import sessions as sessions_module
from ssgovern.core.registry.protection import Protection, ProtectionPolicy
from ssgovern.core.registry.sessions import ServerSession, SessionTable, SessionTiming, shards_of
from ssgovern.errors import SsGovernError

TICK = 250.0


class Wire:
    """A connection that remembers why it was closed."""

    def __init__(self) -> None:
        self.refused: list[SsGovernError] = []

    def refuse(self, error: SsGovernError) -> None:
        self.refused.append(error)


class Clock:
    """Ticks a table as the driver does, and ends expired sessions."""

    def __init__(self, table: SessionTable) -> None:
        self.table = table
        self.now = 0.0
        self.ended: list[tuple[float, ServerSession]] = []

    def run(self, until: float, *, step: float = TICK) -> list[ServerSession]:
        """Tick every `step` up to `until`, and return the sessions that ended."""
        ended: list[ServerSession] = []
        while self.now + step <= until:
            self.now += step
            for session in self.table.tick(self.now):
                self.table.end(session)
                self.ended.append((self.now, session))
                ended.append(session)
        return ended


@pytest.fixture
def clock(table: SessionTable) -> Clock:
    clock = Clock(table)
    table.tick(0.0)
    return clock


def protected(share: float = 0.5, sessions_min: int = 4, hold_ms: float = 10_000) -> SessionTable:
    return SessionTable(
        SessionTiming(ttl_ms=5000, close_grace_ms=1000, tick_ms=TICK),
        Protection(ProtectionPolicy(share=share, sessions_min=sessions_min, hold_ms=hold_ms)),
    )


def test_a_silent_session_expires_after_its_ttl_and_not_before(
    table: SessionTable, clock: Clock
) -> None:
    """A session without heartbeats expires within two ticks after its TTL."""
    table.open(session_of("a"), 0.0)
    assert clock.run(5000 - TICK) == []
    assert len(clock.run(5000 + 2 * TICK)) == 1
    assert len(table) == 0


def test_heartbeats_keep_a_session_alive(table: SessionTable, clock: Clock) -> None:
    """A session with a heartbeat every second never expires."""
    session = table.open(session_of("a"), 0.0)
    for second in range(1, 60):
        assert clock.run(second * 1000.0) == []
        table.touch(session, clock.now)


def test_a_heartbeat_moves_nothing(table: SessionTable) -> None:
    """A heartbeat does not move its session in the timer wheel."""
    sessions = [table.open(session_of(str(n)), 0.0) for n in range(50)]
    before = {slot: list(waiting) for slot, waiting in table._wheel.items()}
    for session in sessions:
        table.touch(session, 1234.0)
    assert {slot: list(waiting) for slot, waiting in table._wheel.items()} == before


def test_a_closed_connection_leaves_a_grace(table: SessionTable, clock: Clock) -> None:
    """A session whose connection closed ends after the grace, long before its time to live."""
    session = table.open(session_of("a"), 0.0)
    wire = Wire()
    table.attach(session, wire, 0.0)
    clock.run(1000)
    table.touch(session, 1000)
    table.detach(session, wire, 1000)
    assert clock.run(2000 - TICK) == []
    assert clock.run(2000 + 2 * TICK) == [session]


def test_coming_back_within_the_grace_keeps_the_session(table: SessionTable, clock: Clock) -> None:
    """A new connection within the grace gives a full time to live again."""
    session = table.open(session_of("a"), 0.0)
    first, second = Wire(), Wire()
    table.attach(session, first, 0.0)
    clock.run(1000)
    table.detach(session, first, 1000)
    assert table.attach(session, second, 1500) is None
    assert clock.run(6500 - TICK) == []
    assert clock.run(6500 + 2 * TICK) == [session]


def test_attach_returns_the_superseded_connection(table: SessionTable) -> None:
    """A second connection supersedes the first, whose later close is ignored."""
    session = table.open(session_of("a"), 0.0)
    first, second = Wire(), Wire()
    table.attach(session, first, 0.0)
    assert table.attach(session, second, 10.0) is first
    table.detach(session, first, 20.0)
    assert session.connection is second
    assert session.closed_at_ms is None


def test_time_of_a_stall_does_not_count(table: SessionTable, clock: Clock) -> None:
    """Time during which the loop stalled does not count towards a session's TTL."""
    session = table.open(session_of("a"), 0.0)
    clock.run(1000)
    table.touch(session, 1000)
    clock.now = 60_000.0
    assert table.tick(clock.now) == []
    assert clock.run(60_000 + 4000) == []
    assert clock.run(60_000 + 5000 + 2 * TICK) == [session]


def test_a_heartbeat_after_a_stall_gives_only_one_ttl(table: SessionTable, clock: Clock) -> None:
    """Activity between a stall and the next tick does not get the stall added to its deadline."""
    heard = table.open(session_of("a"), 0.0)
    closed = table.open(session_of("b"), 0.0)
    wire = Wire()
    table.attach(closed, wire, 0.0)
    clock.run(1000)
    clock.now = 60_000.0
    table.touch(heard, clock.now)
    table.detach(closed, wire, clock.now)
    late = table.open(session_of("c"), clock.now)
    assert table.tick(clock.now) == []
    assert clock.run(60_000 + 1000 - 2 * TICK) == []
    assert clock.run(60_000 + 1000 + 2 * TICK) == [closed]
    assert clock.run(60_000 + 5000 - 2 * TICK) == []
    assert set(clock.run(60_000 + 5000 + 3 * TICK)) == {heard, late}


def test_slow_ticks_are_no_stall(table: SessionTable, clock: Clock) -> None:
    """Slightly late ticks do not extend any session."""
    session = table.open(session_of("a"), 0.0)
    assert clock.run(5000 + 2 * TICK, step=TICK * 1.5) == [session]


def test_claims_are_counted_per_shard(table: SessionTable) -> None:
    """A session counts once in each shard it has claimed, until it ends."""
    session = table.open(session_of("a"), 0.0, shards=0b101)
    table.add_shards(session, 0b110)
    table.add_shards(session, 0b110)
    assert list(shards_of(session.shards)) == [0, 1, 2]
    assert table.counts.per_shard[:4] == [1, 1, 1, 0]
    table.end(session)
    assert table.counts.per_shard[:4] == [0, 0, 0, 0]


def test_protection_holds_back_and_ends() -> None:
    """Sessions that expire en masse are held and counted until the hold time runs out."""
    table = protected(hold_ms=3000)
    clock = Clock(table)
    table.tick(0.0)
    for n in range(8):
        table.open(session_of(str(n)), 0.0, shards=1)
    assert clock.run(8000) == []
    assert table.held == 8
    table.validate()
    assert len(clock.run(8000 + 3 * TICK)) == 8
    assert table.held == 0
    table.validate()


def test_many_held_sessions_are_checked_less_often(monkeypatch: pytest.MonkeyPatch) -> None:
    """Many held sessions are not rechecked on every tick, but still expire after the hold."""
    monkeypatch.setattr(sessions_module, "_HELD_PER_TICK", 2)
    table = protected(hold_ms=3000)
    clock = Clock(table)
    table.tick(0.0)
    sessions = [table.open(session_of(str(n)), 0.0, shards=1) for n in range(8)]
    clock.run(5000 + TICK)
    assert table.held == 8
    table.touch(sessions[0], clock.now)
    clock.run(clock.now + 4 * TICK)
    assert table.held == 8
    clock.run(clock.now + TICK)
    assert table.held == 7
    assert len(clock.run(8000 + 4 * TICK)) == 7


def test_a_node_that_loses_all_its_clients_ends_them_in_turns(
    table: SessionTable, clock: Clock
) -> None:
    """Each tick ends a limited number of sessions, and a heartbeat saves one still queued."""
    most = limits.SESSION_ENDS_PER_TICK // 2
    sessions = [table.open(session_of(str(n)), 0.0, shards=1) for n in range(2 * most + 2)]
    assert len(clock.run(5000 + TICK)) == most
    table.touch(sessions[-1], clock.now)
    assert len(clock.run(5000 + 2 * TICK)) == most
    assert clock.run(5000 + 3 * TICK) == [sessions[-2]]
    assert (table.held, len(table)) == (0, 1)


def test_a_heartbeat_saves_a_held_session() -> None:
    """A heartbeat releases a held session from protection and keeps it alive."""
    table = protected(hold_ms=30_000)
    clock = Clock(table)
    table.tick(0.0)
    sessions = [table.open(session_of(str(n)), 0.0, shards=1) for n in range(8)]
    clock.run(6000)
    assert table.held == 8
    for session in sessions:
        table.touch(session, clock.now)
    clock.run(7000)
    assert table.held == 0
    assert all(session.held_since_ms is None for session in sessions)
    table.validate()


def test_a_held_session_whose_connection_breaks_is_due_once() -> None:
    """A connection that closes while its session is held back does not make it due twice."""
    table = protected(hold_ms=1000)
    clock = Clock(table)
    table.tick(0.0)
    wires = []
    for n in range(8):
        session = table.open(session_of(str(n)), 0.0, shards=1)
        wires.append((session, Wire()))
        table.attach(*wires[-1], 0.0)
    clock.run(6000)
    assert table.held == 8
    for session, wire in wires:
        table.detach(session, wire, clock.now)
    table.validate()
    assert len(clock.run(8000)) == 8
    table.validate()


def test_few_sessions_are_not_protected() -> None:
    """Protection does not apply below `sessions_min` sessions."""
    table = protected(sessions_min=4)
    clock = Clock(table)
    table.tick(0.0)
    for n in range(3):
        table.open(session_of(str(n)), 0.0, shards=1)
    assert len(clock.run(5500)) == 3


def test_protection_covers_all_shards_but_only_owners() -> None:
    """A mass silence protects the owners of every shard, and no session that owns nothing."""
    table = protected()
    clock = Clock(table)
    table.tick(0.0)
    for shard in range(8):
        table.open(session_of(str(shard)), 0.0, shards=1 << shard)
    nothing = table.open(session_of("nothing"), 0.0)
    assert clock.run(5500) == [nothing]
    assert table.held == 8
    table.validate()


def test_protection_sees_through_the_spread_of_heartbeats() -> None:
    """Protection applies even if expiries are spread over a whole heartbeat interval."""
    table = protected(share=0.5, sessions_min=10)
    clock = Clock(table)
    table.tick(0.0)
    for n in range(100):
        table.open(session_of(str(n)), 10.0 * n, shards=1)
    clock.run(12_000)
    assert (clock.ended, table.held) == ([], 100)
    table.validate()
