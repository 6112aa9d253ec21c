"""Found by seed 122: a node that stalled right after startup expired live sessions."""

from __future__ import annotations

from ssgovern.core.registry.protection import Protection, ProtectionPolicy
from ssgovern.core.registry.sessions import SessionTable, SessionTiming
from ssgovern.model import SessionId


def test_a_stall_before_the_first_tick_is_not_held_against_sessions() -> None:
    """A loop stall does not count toward a TTL, even before the session table's first tick."""
    table = SessionTable(SessionTiming(ttl_ms=5000, tick_ms=250), Protection(ProtectionPolicy()))
    table.start(1000.0)
    table.open(SessionId(bytes(16)), 1000.0)

    assert table.tick(1000.0 + 250.0 + 6000.0) == []
    assert [table.tick(7250.0 + 250.0 * number) for number in range(1, 19)] == [[]] * 18
    assert len(table.tick(7250.0 + 250.0 * 20)) == 1
