"""Mass disconnects: distinguishing dead clients from a network failure."""

from __future__ import annotations

from collections.abc import Iterable

import pytest
from support.builders import session_of

from ssgovern.core.registry.protection import Protection, ProtectionPolicy
from ssgovern.core.registry.sessions import ServerSession, SessionTable, SessionTiming
from ssgovern.errors import SsGovernError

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
    """A session table whose connected clients send a heartbeat on every tick."""

    def __init__(self, share: float = 0.5, sessions_min: int = 32) -> None:
        policy = ProtectionPolicy(share=share, sessions_min=sessions_min, hold_ms=HOLD)
        self.table = SessionTable(SessionTiming(TTL, GRACE, TICK), Protection(policy))
        self.table.start(0.0)
        self.now = 0.0
        self.silent: dict[ServerSession, None] = {}
        self.ended: dict[ServerSession, float] = {}

    def add(self, count: int, shards: int = 1, source: str = "") -> list[ServerSession]:
        """Connect clients that own something in these shards."""
        added = []
        for _ in range(count):
            name = str(len(self.table) + len(self.ended))
            added.append(self.table.open(session_of(name), self.now, shards))
            added[-1].source = source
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
        """Advance the clock and return how many sessions ended."""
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
    """Disconnects within the protection share end their sessions after the grace period."""
    clients = Clients()
    gone = clients.add(100)[:50]
    clients.close(gone)
    assert clients.run(GRACE - TICK) == 0
    assert clients.run(3 * TICK) == 50


def test_many_that_close_end_after_a_time_to_live() -> None:
    """If enough clients stay connected, a mass disconnect is held for only one TTL."""
    clients = Clients()
    clients.close(clients.add(100)[:80])
    assert clients.run(TTL - TICK) == 0
    assert clients.table.held == 80
    assert clients.run(2 * TICK) == 80


@pytest.mark.parametrize(("staying", "held"), [(12, True), (13, False)])
def test_an_eighth_has_to_stay(staying: int, held: bool) -> None:
    """If less than an eighth of the clients stay connected, the rest get the full hold time."""
    clients = Clients()
    clients.close(clients.add(100)[staying:])
    assert clients.run(GRACE + HOLD - 2 * TICK) == (0 if held else 100 - staying)
    assert clients.run(4 * TICK) == (100 - staying if held else 0)


def test_callers_do_not_prove_that_others_are_dead() -> None:
    """Connected sessions that own no instances are no evidence that the network works."""
    clients = Clients()
    clients.add(1000, shards=0)
    clients.close(clients.add(50))
    assert clients.run(GRACE + HOLD - 2 * TICK) == 0


def test_connected_and_silent_clients_prove_nothing() -> None:
    """Silent connections are no evidence that the network works, as they may be half open."""
    clients = Clients()
    everybody = clients.add(100)
    clients.silent = dict.fromkeys(everybody)
    clients.close(everybody[:60])
    assert clients.run(GRACE + HOLD - 2 * TICK) == 0


def test_the_first_reconnects_start_a_full_ttl() -> None:
    """Once clients start to reconnect, the remaining ones get a full TTL to follow."""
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


def test_the_last_clients_to_reconnect_stay_protected() -> None:
    """Stragglers of a mass disconnect stay protected after most clients have reconnected."""
    clients = Clients()
    everybody = clients.add(100)
    clients.close(everybody)
    clients.run(GRACE / 2)
    clients.connect(everybody[20:])
    assert clients.run(TTL - GRACE) == 0
    clients.connect(everybody[:20])
    assert clients.run(2 * HOLD) == 0


def test_a_gradual_mass_disconnect_counts_as_one() -> None:
    """Disconnects spread over several ticks count as one mass disconnect."""
    clients = Clients()
    everybody = clients.add(100)
    for number in range(0, 100, 25):
        clients.close(everybody[number : number + 25])
        assert clients.run(TICK) == 0
    assert clients.run(10_000) == 0


def test_a_mass_disconnect_is_detected_across_shards() -> None:
    """A mass disconnect is detected even if each shard has only a few clients."""
    clients = Clients()
    everybody = [*(client for shard in range(100) for client in clients.add(2, 1 << shard))]
    clients.close(everybody)
    assert clients.run(10_000) == 0
    clients.connect(everybody)
    assert clients.run(10_000) == 0


def test_a_thousand_are_many_whatever_their_share() -> None:
    """Over a thousand disconnects are held for one TTL, even below the protection share."""
    clients = Clients()
    clients.add(3000)
    gone = clients.add(1100)
    clients.close(gone)
    assert clients.run(TTL - TICK) == 0
    assert clients.run(2 * TICK) == 1100


def test_connections_closed_by_the_node_are_no_evidence() -> None:
    """If the node closes many connections, their sessions get the full hold; a few do not."""
    clients = Clients()
    everybody = clients.add(100)
    clients.close(everybody[:20], by_peer=False)
    assert clients.run(GRACE + TICK) == 20
    clients.run(10_000)
    clients.close(everybody[20:80], by_peer=False)
    assert clients.run(GRACE + HOLD - 2 * TICK) == 0
    assert clients.run(4 * TICK) == 60


def test_a_balancer_is_recognized_however_many_clients_bypass_it() -> None:
    """Its clients are held until it is back, and then have a TTL; other clients are not held."""
    clients = Clients()
    direct, proxied = clients.add(300), clients.add(40, source="10.0.0.9")
    clients.close([*proxied, direct[0]])
    assert clients.run(20_000) == 1
    clients.connect(proxied[:30])
    assert clients.run(TTL - 2 * TICK) == 0
    assert clients.run(4 * TICK) == 10


def test_a_balancer_that_stays_down_holds_its_clients_for_a_limited_time() -> None:
    """They may really have exited."""
    clients = Clients()
    clients.add(300)
    clients.close(clients.add(40, source="10.0.0.9"))
    assert clients.run(GRACE + HOLD - 2 * TICK) == 0
    assert clients.run(4 * TICK) == 40


@pytest.mark.parametrize(("closed", "staying", "share"), [(40, 6, 0.5), (31, 0, 0.5), (40, 0, 1.0)])
def test_exits_behind_a_balancer_end_after_the_grace(
    closed: int, staying: int, share: float
) -> None:
    """That holds if an eighth of its clients stay, if it has few, and without protection."""
    clients = Clients(share)
    clients.add(300)
    clients.close(clients.add(closed + staying, source="10.0.0.9")[:closed])
    assert clients.run(GRACE + 2 * TICK) == closed


def test_without_protection_all_end_after_the_grace() -> None:
    """A protection share of 1 disables protection against mass disconnects."""
    clients = Clients(share=1.0)
    clients.close(clients.add(3000))
    assert clients.run(GRACE + 2 * TICK) == 3000
