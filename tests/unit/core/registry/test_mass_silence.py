"""Mass silence on the pure core: session tables that exchange their clients, as nodes do."""

from __future__ import annotations

import itertools
import random
from collections.abc import Callable
from dataclasses import dataclass
from typing import cast

import pytest
from support.builders import session_of
from support.marks import slow

from ssgovern.capabilities.checks.scheduler import CheckScheduler, TimedCheck
from ssgovern.core.registry.protection import Protection, ProtectionPolicy
from ssgovern.core.registry.sessions import Connection, ServerSession, SessionTable, SessionTiming
from ssgovern.core.registry.silence import ClientOrigin
from ssgovern.model import ServiceKey
from ssgovern.wire.pb import model_pb2

TICK_MS = 250
TIMES_MS = {
    "sdk": (5_000, 1_000),
    "lease": (15_000, 5_000),
    "short lease": (4_000, 1_250),
    "shortest lease": (2_000, 750),
    "eureka": (120_000, 30_000),
    "rare renewals": (30_000, 20_000),
}
"""The TTL and the heartbeat interval of each kind of client."""


@dataclass(eq=False)
class Client:
    origin: ClientOrigin
    table: SessionTable
    session: ServerSession
    next_ms: float
    is_silent: bool = False


class Cluster:
    """Clients in three zones. A lease is renewed through any node, not only its primary."""

    def __init__(
        self, kinds: list[str], machines: list[int], nodes: int = 1, **policy: float
    ) -> None:
        self.rng = random.Random(len(machines))
        self.now_ms = 0.0
        self.tables = [
            SessionTable(SessionTiming(), Protection(ProtectionPolicy(**policy)))  # type: ignore[arg-type]
            for _ in range(nodes)
        ]
        self.clients: dict[ServerSession, Client] = {}
        self.expired_ms: dict[Client, float] = {}
        for table in self.tables:
            table.describe = lambda session: self.clients[session].origin
        for number, machine in enumerate(machines):
            self._add(number, kinds[number % len(kinds)], machine)
        self.run(2 * max(TIMES_MS[kind][1] for kind in kinds))

    def _add(self, number: int, kind: str, machine: int) -> None:
        (ttl_ms, interval_ms), nodes = TIMES_MS[kind], len(self.tables)
        via_node, session_id = number % nodes, session_of(str(number))
        table = self.tables[via_node if kind == "sdk" else self.rng.randrange(nodes)]
        if kind == "sdk":
            session = table.open(session_id, 0.0)
            table.attach(session, cast("Connection", object()), 0.0)
        else:
            session = table.open_lease(session_id, 0.0, ttl_ms)
        table.add_shards(session, 1 << number % 256)
        origin = ClientOrigin(f"m{machine}", str(number), f"z{machine // 2 % 3}", kind, via_node)
        self.clients[session] = Client(origin, table, session, self.rng.uniform(0, interval_ms))

    def where(self, holds: Callable[[ClientOrigin], bool] = lambda _: True) -> list[Client]:
        return [client for client in self.clients.values() if holds(client.origin)]

    def run(self, milliseconds: float) -> None:
        for _ in range(int(milliseconds // TICK_MS)):
            self.now_ms += TICK_MS
            for client in self.clients.values():
                if client.next_ms <= self.now_ms and not client.is_silent:
                    self._beat(client)
            for table in self.tables:
                for session in table.tick(self.now_ms):
                    table.end(session)
                    self.expired_ms[self.clients.pop(session)] = self.now_ms
                if table.hold.silence.has_late_clients and self.now_ms % 500 == 0:
                    for node, other in enumerate(self.tables):
                        if other is not table:
                            table.hold.silence.on_report(node, other.hold.silence.census(100))

    def _beat(self, client: Client) -> None:
        table, session = client.table, client.session
        client.next_ms = self.now_ms + TIMES_MS[client.origin.protocol][1]
        if session.is_lease:
            table.on_renewal(session, self.now_ms, client.origin.node, is_of_connection=False)
        elif session.connection is None:
            table.attach(session, cast("Connection", object()), self.now_ms)
        else:
            table.touch(session, self.now_ms)

    def silence(self, clients: list[Client]) -> None:
        for client in clients:
            client.is_silent = True

    def cut_off(self, clients: list[Client], milliseconds: float) -> None:
        """End an outage as TCP does: a last heartbeat and the close arrive, and redials later."""
        self.silence(clients)
        self.run(milliseconds)
        for client in clients:
            client.is_silent = False
            client.next_ms = self.now_ms + self.rng.uniform(0, 6_000)
            if client.session.is_lease and client.session.ttl_ms < 5_000:
                client.next_ms = self.now_ms + self.rng.uniform(0, 750)
            if (connection := client.session.connection) is not None:
                client.table.touch(client.session, self.now_ms)
                client.table.detach(client.session, connection, self.now_ms, by_peer=True)
        self.run(20_000)
        for table in self.tables:
            table.validate()


SCOPES: dict[str, Callable[[ClientOrigin], bool]] = {
    "all": lambda _: True,
    "node": lambda origin: origin.node == 0,
    "zone": lambda origin: origin.zone == "z0",
}


@pytest.mark.parametrize("scope", SCOPES)
@pytest.mark.parametrize("kind", ["sdk", "lease", "short lease"])
@pytest.mark.parametrize(
    "size", [*itertools.product((10, 120), (1, 3, 6)), *slow((5_000, 1), (5_000, 6))], ids=str
)
def test_an_outage_expires_nothing(size: tuple[int, int], kind: str, scope: str) -> None:
    """No session or lease expires in an outage of the cluster, of a node's clients or of a zone."""
    programs, nodes = size
    cluster = Cluster([kind], list(range(programs)), nodes)
    for milliseconds in (25_000, 2_500, 12_000):
        cluster.cut_off(cluster.where(SCOPES[scope]), milliseconds)
        assert not cluster.expired_ms
    assert not any(table.held for table in cluster.tables)


@pytest.mark.parametrize(
    "kinds", [["rare renewals"], ["shortest lease"], ["sdk", "eureka"], ["sdk", *["lease"] * 9]]
)
@pytest.mark.parametrize("programs", [10, 120])
def test_clients_that_are_not_late_yet_hide_no_outage(kinds: list[str], programs: int) -> None:
    """The first client to fall due is protected, although most have missed no heartbeat yet."""
    cluster = Cluster(kinds, list(range(programs)), 3)
    cluster.cut_off(cluster.where(), 25_000)
    assert not cluster.expired_ms


@pytest.mark.parametrize("kind", ["sdk", "lease", "eureka", "rare renewals"])
@pytest.mark.parametrize("nodes", [1, 3, 6])
@pytest.mark.parametrize("machines", [[0] * 9 + [1], [0] * 100 + [1, 2], list(range(120))], ids=len)
def test_one_dead_machine_expires_on_time(machines: list[int], nodes: int, kind: str) -> None:
    """One machine among several leaves after its TTL, however many programs it ran."""
    cluster = Cluster([kind], machines, nodes)
    dead = cluster.where(lambda origin: origin.host == "m0")
    cluster.silence(dead)
    cluster.run(TIMES_MS[kind][0] + 2 * TICK_MS)
    assert set(cluster.expired_ms) == set(dead)


@pytest.mark.parametrize(("dead", "expired"), [(1, 1), (5, 5), (6, 0)])
def test_programs_on_the_only_machine_count_singly(dead: int, expired: int) -> None:
    """If all programs share one address, more than half of them must be silent."""
    cluster = Cluster(["sdk"], [0] * 10)
    cluster.silence(cluster.where()[:dead])
    cluster.run(6_000)
    assert len(cluster.expired_ms) == expired


@pytest.mark.parametrize("nodes", [1, 3])
def test_a_small_scale_down_waits_only_for_the_grace(nodes: int) -> None:
    """Programs that exit are no mass silence, even if they are most of a small company."""
    cluster = Cluster(["sdk"], list(range(10)), nodes)
    leaving = cluster.where()[:9]
    cluster.silence(leaving)
    for client in leaving:
        assert client.session.connection is not None
        client.table.detach(client.session, client.session.connection, cluster.now_ms, by_peer=True)
    cluster.run(1_000 + TICK_MS)
    assert set(cluster.expired_ms) == set(leaving)


def test_another_zones_dead_program_expires_on_time() -> None:
    """The outage of one zone does not protect the clients of the others."""
    cluster = Cluster(["sdk"], list(range(60)))
    dead = cluster.where(lambda origin: origin.zone == "z1")[0]
    cluster.silence([dead, *cluster.where(SCOPES["zone"])])
    cluster.run(5_000 + TICK_MS)
    assert list(cluster.expired_ms) == [dead]


def test_a_program_that_died_in_an_outage_leaves_soon_after_it() -> None:
    """Protection ends 10 s after most clients are back."""
    cluster = Cluster(["sdk"], list(range(10)))
    dead, *others = cluster.where()
    cluster.silence([dead])
    end_ms = cluster.now_ms + 8_000
    cluster.cut_off(others, 8_000)
    assert list(cluster.expired_ms) == [dead]
    assert end_ms + 9_000 < cluster.expired_ms[dead] < end_ms + 16_000


@pytest.mark.parametrize(
    ("programs", "policy"), [(4, {}), (10, {"share": 1.0}), (10, {"hold_ms": 0})]
)
def test_without_protection_all_expire_on_time(programs: int, policy: dict[str, float]) -> None:
    """A cluster with fewer than five programs is not protected, and the settings turn it off."""
    cluster = Cluster(["sdk"], list(range(programs)), 1, **policy)
    cluster.silence(cluster.where())
    cluster.run(5_000 + TICK_MS)
    assert len(cluster.expired_ms) == programs


@pytest.mark.parametrize("others_move", [True, False])
def test_a_machine_that_dies_with_its_node_leaves_on_time(others_move: bool) -> None:
    """The node's other clients are silent for a while too. If they stay so, it is an outage."""
    cluster = Cluster(["lease"], [number // 6 for number in range(18)], nodes=3)
    for table in cluster.tables:
        table.hold.silence.is_live = lambda node: node != 1
    of_node = cluster.where(lambda origin: origin.node == 1)
    dead, began_ms = cluster.where(lambda origin: origin.host == "m0"), cluster.now_ms
    cluster.silence([*of_node, *dead])
    cluster.run(8_000)
    for client in of_node:
        if others_move and client not in dead:
            client.origin, client.is_silent = client.origin._replace(node=2), False
    cluster.run(12_000)
    assert set(cluster.expired_ms) == set(dead) - set(() if others_move else of_node)
    assert max(cluster.expired_ms.values()) - began_ms <= 15_000 + 2 * TICK_MS


def test_a_session_waits_only_for_its_own_nodes_queue() -> None:
    """Another port's overload keeps no dead session, and a blocked client's is kept."""
    cluster = Cluster(["sdk"], list(range(10)))
    [table], (dead, blocked, *_) = cluster.tables, cluster.where()
    cluster.silence([dead])
    table.hold.on_overload(cluster.now_ms)
    cluster.run(6_000)
    table.are_clients_blocked = lambda: True
    cluster.silence([blocked])
    cluster.run(60_000)
    assert list(cluster.expired_ms) == [dead]
    table.are_clients_blocked = lambda: False
    cluster.run(1_500)
    assert list(cluster.expired_ms) == [dead, blocked]


def test_a_probe_that_times_out_in_an_outage_is_discarded() -> None:
    """Only timeouts are excused, only during a mass silence, and only for the hold time."""
    cluster = Cluster(["sdk"], list(range(10)))
    checks = CheckScheduler(lambda: 0.5, cluster.tables[0].hold)
    passing = model_pb2.Check(state=model_pb2.CHECK_STATE_PASSING, interval_ms=1_000)
    timed = TimedCheck((ServiceKey("default", "default", "orders"), "a"), passing)
    assert not checks.excuses(timed, cluster.now_ms, has_timed_out=True)
    cluster.silence(cluster.where())
    cluster.run(3_000)
    assert not checks.excuses(timed, cluster.now_ms, has_timed_out=False)
    assert checks.excuses(timed, cluster.now_ms, has_timed_out=True)
    cluster.run(30_000)
    assert not checks.excuses(timed, cluster.now_ms, has_timed_out=True)
