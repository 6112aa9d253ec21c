"""Connections that close in masses: who is dead, and who is only cut off."""

from __future__ import annotations

from collections.abc import Iterable

import pytest
from builders import session_of

from ssgovern.errors import SsGovernError
from ssgovern.registry.protection import Protection, ProtectionPolicy
from ssgovern.registry.sessions import ServerSession, SessionTable, SessionTiming

TICK = 250.0
TTL = 5000.0
GRACE = 1000.0
HOLD = 30_000.0


class Wire:
    """A connection."""

    def refuse(self, error: SsGovernError) -> None:
        raise AssertionError("the table closes no connection")

    def flush(self) -> None: ...

    def send_push(self, frame: bytes) -> None: ...


class Clients:
    """A table and its clients: who is connected is heard with every tick."""

    def __init__(self, share: float = 0.5, sessions_min: int = 32) -> None:
        policy = ProtectionPolicy(share=share, sessions_min=sessions_min, hold_ms=HOLD)
        self.table = SessionTable(SessionTiming(TTL, GRACE, TICK), Protection(policy))
        self.table.start(0.0)
        self.now = 0.0
        self.silent: dict[ServerSession, None] = {}
        self.ended: dict[ServerSession, float] = {}

    def add(self, count: int, shards: int = 1) -> list[ServerSession]:
        """Connect clients that own something in these shards."""
        added = []
        for _ in range(count):
            name = str(len(self.table) + len(self.ended))
            added.append(self.table.open(session_of(name), self.now, shards))
        self.connect(added)
        return added

    def connect(self, sessions: Iterable[ServerSession]) -> None:
        for session in sessions:
            self.table.attach(session, Wire(), self.now)

    def close(self, sessions: Iterable[ServerSession], *, by_peer: bool = True) -> None:
        for session in sessions:
            assert session.connection is not None
            self.table.detach(session, session.connection, self.now, by_peer)

    def run(self, milliseconds: float) -> int:
        """Let time pass; return how many ended in it."""
        before, until = len(self.ended), self.now + milliseconds
        while self.now + TICK <= until:
            self.now += TICK
            for session in self.table._sessions.values():
                if session.connection is not None and session not in self.silent:
                    self.table.touch(session, self.now)
            for session in self.table.tick(self.now):
                self.table.end(session)
                self.ended[session] = self.now
            self.table.validate()
        return len(self.ended) - before


def test_few_that_close_end_after_the_grace() -> None:
    """Up to protection's share, a closed connection is noticed as fast as ever."""
    clients = Clients()
    gone = clients.add(100)[:50]
    clients.close(gone)
    assert clients.run(GRACE - TICK) == 0
    assert clients.run(3 * TICK) == 50


def test_many_that_close_end_after_a_time_to_live() -> None:
    """If other clients stay connected, they are dead, and not held any longer."""
    clients = Clients()
    clients.close(clients.add(100)[:80])
    assert clients.run(TTL - TICK) == 0
    assert clients.table.held == 80
    assert clients.run(2 * TICK) == 80


@pytest.mark.parametrize(("staying", "held"), [(12, True), (13, False)])
def test_an_eighth_has_to_stay(staying: int, held: bool) -> None:
    """Fewer may be those that do not need what broke: then the others are held to the cap."""
    clients = Clients()
    clients.close(clients.add(100)[staying:])
    assert clients.run(GRACE + HOLD - 2 * TICK) == (0 if held else 100 - staying)
    assert clients.run(4 * TICK) == (100 - staying if held else 0)


def test_callers_do_not_prove_that_others_are_dead() -> None:
    """Sessions that own nothing do not count: the node's own clients are connected always."""
    clients = Clients()
    clients.add(1000, shards=0)
    clients.close(clients.add(50))
    assert clients.run(GRACE + HOLD - 2 * TICK) == 0


def test_connected_and_silent_clients_prove_nothing() -> None:
    """A broken network closes some connections and leaves others half open."""
    clients = Clients()
    everybody = clients.add(100)
    clients.silent = dict.fromkeys(everybody)
    clients.close(everybody[:60])
    assert clients.run(GRACE + HOLD - 2 * TICK) == 0


def test_who_comes_back_first_leaves_the_others_their_time() -> None:
    """As soon as there is a way back, everybody has a full time to live to find it."""
    clients = Clients()
    everybody = clients.add(100)
    clients.close(everybody)
    assert clients.run(10_000) == 0
    clients.connect(everybody[:90])
    assert clients.run(TTL - 2 * TICK) == 0
    clients.connect(everybody[90:95])
    assert clients.run(4 * TICK) == 5
    assert clients.run(2 * HOLD) == 0
    assert clients.table.held == 0


def test_the_last_to_come_back_are_not_taken_for_few() -> None:
    """Most may be back when the first are due; the others closed with them all the same."""
    clients = Clients()
    everybody = clients.add(100)
    clients.close(everybody)
    clients.run(GRACE / 2)
    clients.connect(everybody[20:])
    assert clients.run(TTL - GRACE) == 0
    clients.connect(everybody[:20])
    assert clients.run(2 * HOLD) == 0


def test_a_close_that_takes_a_while_is_one() -> None:
    """The first to be closed do not end before the last are known."""
    clients = Clients()
    everybody = clients.add(100)
    for number in range(0, 100, 25):
        clients.close(everybody[number : number + 25])
        assert clients.run(TICK) == 0
    assert clients.run(10_000) == 0


def test_many_small_services_are_many() -> None:
    """A node whose clients are spread over all shards loses them as well, if all close."""
    clients = Clients()
    everybody = [*(client for shard in range(100) for client in clients.add(2, 1 << shard))]
    clients.close(everybody)
    assert clients.run(10_000) == 0
    clients.connect(everybody)
    assert clients.run(10_000) == 0


def test_a_thousand_are_many_whatever_their_share() -> None:
    """A node needs longer than the grace to take so many back."""
    clients = Clients()
    clients.add(3000)
    gone = clients.add(1100)
    clients.close(gone)
    assert clients.run(TTL - TICK) == 0
    assert clients.run(2 * TICK) == 1100


def test_what_this_node_closed_is_no_evidence() -> None:
    """Many of whom nothing else is known are held like the silent; few end after the grace."""
    clients = Clients()
    everybody = clients.add(100)
    clients.close(everybody[:20], by_peer=False)
    assert clients.run(GRACE + TICK) == 20
    clients.run(10_000)
    clients.close(everybody[20:80], by_peer=False)
    assert clients.run(GRACE + HOLD - 2 * TICK) == 0
    assert clients.run(4 * TICK) == 60


def test_without_protection_all_end_after_the_grace() -> None:
    """A share of 1 turns all of it off."""
    clients = Clients(share=1.0)
    clients.close(clients.add(3000))
    assert clients.run(GRACE + 2 * TICK) == 3000
