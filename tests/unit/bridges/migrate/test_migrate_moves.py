"""The bridge's planner between models of Nacos and of ss-govern, in virtual time."""

from __future__ import annotations

import math
from dataclasses import dataclass, replace

import pytest

from ssgovern.bridges.migrate.copies import ServiceAddress, copy_of
from ssgovern.bridges.migrate.mirror import PutCopy
from ssgovern.bridges.migrate.nacos.planner import CycleLists, CyclePlanner
from ssgovern.bridges.migrate.nacos.switches import (
    CarryChanges,
    HandOver,
    SwitchTracker,
)
from ssgovern.bridges.migrate.nacos.values import Lifespan, PlacedInstance, as_placed
from ssgovern.bridges.migrate.nacos.way_back import WayBack
from ssgovern.model import Instance, ServiceKey

CONNECTION, HEARTBEATS = Lifespan.CONNECTION, Lifespan.HEARTBEATS
HOLD_S, KEEP_S, TICK_S = 45.0, 400.0, 0.25


@dataclass
class Entry:
    listed: PlacedInstance
    beat_s: float = math.inf
    """The last heartbeat; infinite if the entry needs none."""
    ends_s: float = math.inf


@dataclass
class Client:
    port: int
    lifespan: Lifespan
    delay_s: float
    """The time from a cut to its next registration or heartbeat."""
    next_s: float = 0.0
    grace_s: float = 5.0
    """How long our nodes keep its instance after the loss of its connection."""
    connections: int = 0

    @property
    def connection(self) -> str:
        return f"{self.port}-{self.connections}"

    def listed(self, *, in_nacos: bool) -> PlacedInstance:
        name = f"s{self.port}"
        return PlacedInstance(
            name,
            Instance(f"h:{self.port}", "h", self.port),
            place=ServiceKey("default", "default", name),
            lifespan=CONNECTION if in_nacos else self.lifespan,
            ip="h",
            connection="" if in_nacos or self.lifespan is HEARTBEATS else self.connection,
        )


class World:
    """Nacos keeps one HTTP registration for each address, whoever has written it."""

    def __init__(self, *kinds: tuple[Lifespan, float]) -> None:
        self.now_s, self.is_at_nacos = 0.0, True
        self.clients = [Client(port, *kind) for port, kind in enumerate(kinds, 8000)]
        self.nacos: dict[tuple[int, str], Entry] = {}
        self.ours: dict[tuple[int, str], Entry] = {}
        self.missed: dict[str, set[int]] = {"nacos": set(), "ours": set()}
        self.stale_until_s: dict[int, float] = {}
        """For each port, the time until which Nacos's catalogue shows no change of it."""
        self._catalogue: list[PlacedInstance] = []
        self.writes_to_nacos = 0
        self.nacos_fault = ""
        """With any fault, Nacos accepts no client. If `down` or `slow`, it has no list either."""
        self.restart_bridge()
        self.run(10)
        for missed in self.missed.values():
            missed.clear()

    def restart_bridge(self) -> None:
        self.planner = CyclePlanner(("nacos/n", "ss-govern"), HOLD_S, KEEP_S)

    def switch(self) -> None:
        for client in self.clients:
            client.next_s = self.now_s + client.delay_s
            client.connections += 1
            if client.lifespan is CONNECTION and self.is_at_nacos:
                self.nacos.pop((client.port, "grpc"), None)
            elif client.lifespan is CONNECTION:
                self.ours[client.port, "own"].ends_s = self.now_s + client.grace_s
        self.is_at_nacos = not self.is_at_nacos

    def stop(self, client: Client) -> None:
        self.clients.remove(client)
        slot = (
            "own" if not self.is_at_nacos else "grpc" if client.lifespan is CONNECTION else "http"
        )
        del (self.nacos if self.is_at_nacos else self.ours)[client.port, slot]

    def serving(self, side: str) -> list[int]:
        entries = self.nacos if side == "nacos" else self.ours
        return sorted(
            placed.instance.port for placed in self._listed(entries) if placed.instance.available
        )

    def originals(self, side: str) -> list[int]:
        entries = self.nacos if side == "nacos" else self.ours
        return sorted(placed.instance.port for placed in self._listed(entries) if not placed.origin)

    def run(self, seconds: float) -> None:
        for _ in range(round(seconds / TICK_S)):
            self.now_s += TICK_S
            for client in self.clients:
                if self.now_s >= client.next_s and not (self.is_at_nacos and self.nacos_fault):
                    self._report(client)
            for entries in (self.nacos, self.ours):
                for key, entry in list(entries.items()):
                    if self.now_s >= min(entry.ends_s, entry.beat_s + 30):
                        del entries[key]
            if self.now_s % 1 == 0:
                self._step()
            for side, missed in self.missed.items():
                missed |= {client.port for client in self.clients} - {*self.serving(side)}

    def _report(self, client: Client) -> None:
        beats, listed = client.lifespan is HEARTBEATS, client.listed(in_nacos=self.is_at_nacos)
        client.next_s = self.now_s + 5 if beats else math.inf
        slot = "own" if not self.is_at_nacos else "http" if beats else "grpc"
        entries = self.nacos if self.is_at_nacos else self.ours
        if not beats:
            entries[client.port, slot] = Entry(listed)
        elif not (entry := entries.setdefault((client.port, slot), Entry(listed))).listed.origin:
            entry.beat_s = self.now_s

    def _listed(self, entries: dict[tuple[int, str], Entry]) -> list[PlacedInstance]:
        return [
            replace(entry.listed, instance=replace(entry.listed.instance, healthy=False))
            if self.now_s >= entry.beat_s + 15
            else entry.listed
            for entry in entries.values()
        ]

    def _step(self) -> None:
        stale = {port for port, until_s in self.stale_until_s.items() if self.now_s < until_s}
        self._catalogue = [placed for placed in self._catalogue if placed.instance.port in stale]
        self._catalogue += [
            placed for placed in self._listed(self.nacos) if placed.instance.port not in stale
        ]
        planner, now_s, ours = self.planner, self.now_s, self._listed(self.ours)
        theirs = None if self.nacos_fault in ("down", "slow") else self._catalogue
        planner.inward.on_listed(ours, now_s)
        planner.outward.on_listed(self._catalogue, now_s)
        lost = {entry.listed.connection for entry in self.ours.values() if entry.ends_s < math.inf}
        lost = lost if self.is_at_nacos else set()
        lists = CycleLists(theirs, ours, lost, {}, is_nacos_awaited=self.nacos_fault == "slow")
        inward, outward = planner.decide(lists, now_s)
        for address, write in () if theirs is None else outward.updates.items():
            assert isinstance(write, HandOver)
            instance = write.original.instance
            plain = replace(write.original, instance=replace(instance, healthy=True))
            beat_s = now_s if instance.healthy else now_s - 15
            self.nacos[instance.port, "http"] = Entry(replace(plain, lifespan=CONNECTION), beat_s)
            planner.on_updated(address, write, now_s)
        for mirror, plan, entries, slot in (
            (planner.inward, inward, self.ours, "copy"),
            (planner.outward, outward, self.nacos, "http"),
        ):
            for change in plan.copies:
                assert change.why
                key = change.copy.instance.port, slot
                self.writes_to_nacos += mirror is planner.outward
                if isinstance(change, PutCopy):
                    entries[key] = Entry(as_placed(change.copy))
                elif key in entries and entries[key].listed.origin:
                    del entries[key]
                mirror.on_applied(change, now_s)


def mixed_fleet() -> World:
    """Java's clients 2 and 1.4 at all their phases, and one slow client of Python's."""
    java = [(CONNECTION, index / 4) for index in range(1, 13)]
    return World(*java, *[(HEARTBEATS, float(index)) for index in range(1, 6)], (CONNECTION, 30.0))


@pytest.mark.parametrize("pause_s", [35, 50, 90])
def test_no_instance_leaves_our_lists_in_any_switch(pause_s: float) -> None:
    """Nacos loses only instances whose connection is cut, and each side ends with one of each."""
    world = mixed_fleet()
    ports = [client.port for client in world.clients]
    for _ in range(4):
        world.missed["nacos"].clear()
        world.switch()
        world.run(pause_s)
        cut = {client.port for client in world.clients if client.lifespan is CONNECTION}
        assert world.missed["nacos"] <= (set() if world.is_at_nacos else cut)
        assert not world.missed["ours"]
        assert not world.planner.undone
        assert not world.planner.switches.remaining_s
        assert world.originals("nacos" if world.is_at_nacos else "ours") == ports
    world.run(HOLD_S)
    assert (world.serving("nacos"), world.serving("ours")) == (ports, ports)


@pytest.mark.parametrize("pause_s", range(32, 80, 4))
def test_a_lost_connection_is_no_arrival(pause_s: float) -> None:
    """Regression: a slow client's copy was removed, because its leftover was still listed."""
    world = mixed_fleet()
    world.clients[-1].grace_s = 60.0
    for _ in range(5):
        world.switch()
        world.run(pause_s)
        assert not world.missed["ours"]
    world.run(60.0 + HOLD_S)
    ports = [client.port for client in world.clients]
    assert (world.serving("nacos"), world.serving("ours")) == (ports, ports)


@pytest.mark.parametrize("grace_s", [40.5, 60.5, 150.5])
def test_a_copy_stays_beside_a_leftover_that_outlasts_the_hold(grace_s: float) -> None:
    """Regression: mass expiry protection kept the leftovers, which then ended without a copy."""
    world = mixed_fleet()
    for client in world.clients:
        client.grace_s = grace_s
    for _ in range(2):
        world.switch()
        world.run(4 * HOLD_S)
    assert not world.missed["ours"]
    assert world.serving("ours") == [client.port for client in world.clients]


def test_the_way_back_to_a_nacos_whose_lists_lag() -> None:
    """Regression: a busy Nacos listed clients and the bridge's writes up to 90 s late."""
    world = World(*[(CONNECTION, 1.0)] * 90, (HEARTBEATS, 1.0))
    ports = [client.port for client in world.clients]
    world.switch()
    world.run(90)
    world.missed["nacos"].clear()
    world.writes_to_nacos = 0
    world.stale_until_s = {port: world.now_s + late_s for late_s, port in enumerate(ports)}
    world.switch()
    world.run(1)
    world.stale_until_s[ports[0]] = world.now_s + 60
    world.run(240)
    assert world.missed == {"nacos": set(), "ours": set()}
    assert world.writes_to_nacos == 90
    assert (world.originals("nacos"), world.serving("ours")) == (ports, ports)


def test_copies_stay_while_clients_keep_arriving() -> None:
    """Regression: overloaded nodes admitted the last clients only after the hold had ended."""
    world = World(*[(CONNECTION, 1.0 + 20 * index) for index in range(7)])
    world.switch()
    world.run(130)
    assert not world.missed["ours"]


def test_clients_with_heartbeats_alone_stay_in_nacos_when_they_go_back() -> None:
    """They never register there again, so their copies must become their own registrations."""
    world = World(*[(HEARTBEATS, float(index)) for index in range(1, 6)])
    for _ in range(2):
        world.switch()
        world.run(60)
    assert world.originals("nacos") == world.serving("ours") == [*range(8000, 8005)]
    assert len(world.missed["nacos"]) <= 2


@pytest.mark.parametrize("switches", [0, 1, 2])
@pytest.mark.parametrize("number", [0, 12])
def test_a_stop_outside_a_switch_shows_within_5_s(switches: int, number: int) -> None:
    """Its copy is removed on the other side, and does not come back."""
    world = mixed_fleet()
    for _ in range(switches):
        world.switch()
        world.run(60)
    world.stop(client := world.clients[number])
    world.run(4)
    for _ in range(60):
        assert client.port not in world.serving("nacos") + world.serving("ours")
        world.run(1)


@pytest.mark.parametrize("switches", [0, 1])
@pytest.mark.parametrize("number", [0, 12])
def test_a_crash_in_a_switch_leaves_nothing_behind(switches: int, number: int) -> None:
    """No copy keeps another one alive."""
    world = mixed_fleet()
    for _ in range(switches):
        world.switch()
        world.run(60)
    world.switch()
    client = world.clients.pop(number)
    world.run(max(member.delay_s for member in world.clients) + HOLD_S + 10)
    assert client.port not in [port for port, _ in (*world.nacos, *world.ours)]


def test_a_crash_of_a_client_with_heartbeats_is_not_taken_for_a_move() -> None:
    """Once it is unhealthy here, neither side serves it again."""
    world = mixed_fleet()
    world.switch()
    world.run(60)
    client = world.clients.pop(12)
    world.run(16)
    for _ in range(60):
        assert client.port not in world.serving("nacos") + world.serving("ours")
        world.run(1)


def test_clients_that_stay_while_others_go_back_get_their_copies_again() -> None:
    """A stand-in and a handed-over copy end by themselves."""
    world = mixed_fleet()
    world.switch()
    world.run(60)
    for client in world.clients[:3]:
        world.nacos[client.port, "grpc"] = Entry(client.listed(in_nacos=True))
        world.ours[client.port, "own"].ends_s = world.now_s + 5
    world.run(2 * HOLD_S + 5)
    ports = [client.port for client in world.clients]
    assert (world.originals("nacos"), world.originals("ours")) == (ports[:3], ports[3:])
    assert (world.serving("nacos"), world.serving("ours")) == (ports, ports)
    assert not world.missed["ours"]


def test_a_bridge_that_starts_in_a_switch_keeps_the_copies() -> None:
    """It cannot know since when their originals are gone."""
    world = mixed_fleet()
    world.switch()
    world.restart_bridge()
    world.run(60)
    assert not world.missed["ours"]


def test_an_instance_that_came_while_no_bridge_ran_stays_disabled() -> None:
    """Its copy shows what an operator had made of it, and gives it none of its marks."""
    new = Client(8000, CONNECTION, 0).listed(in_nacos=False)
    old = replace(new, instance=replace(new.instance, enabled=False, weight=300.0))
    moves = SwitchTracker(HOLD_S, KEEP_S)
    moves.on_listed([], [new, as_placed(copy_of(old, "nacos/n"))], 0.0)
    assert list(moves.updates(to_nacos=False).values()) == [
        CarryChanges(is_to_nacos=False, arrived=new, wanted=old)
    ]


def test_only_the_answer_to_the_newest_write_ends_it() -> None:
    """A late answer to an earlier write for the same address must not cancel the newer one."""
    new = Client(8000, CONNECTION, 0).listed(in_nacos=False)
    old = replace(new, instance=replace(new.instance, enabled=False))
    moves = SwitchTracker(HOLD_S, KEEP_S)
    moves.on_listed([], [new, as_placed(copy_of(old, "nacos/n"))], 0.0)
    [(key, due)] = moves.updates(to_nacos=False).items()
    moves.on_updated(key, HandOver(old))
    assert moves.updates(to_nacos=False) == {key: due}
    moves.on_updated(key, due)
    assert not moves.updates(to_nacos=False)


def test_the_state_of_an_instance_ends_after_its_move() -> None:
    """Otherwise a bridge would grow with every address that it has ever seen."""
    world = mixed_fleet()
    for _ in range(2):
        world.switch()
        world.run(10)
        assert world.planner.switches._states
        world.run(300)
        assert not world.planner.switches._states


def failing_way_back(fault: str, *, after_s: float = 0) -> World:
    world = mixed_fleet()
    world.switch()
    world.run(60)
    world.switch()
    world.run(after_s)
    world.nacos_fault = fault
    world.nacos = {key: entry for key, entry in world.nacos.items() if key[1] != "grpc"}
    return world


@pytest.mark.parametrize("fault", ["refusing", "down", "slow"])
@pytest.mark.parametrize("after_s", [0, 2, 100])
def test_a_failing_way_back_never_empties_our_side(fault: str, after_s: float) -> None:
    """Regression: both sides lost almost all instances. Switching forward recovers everything."""
    world = failing_way_back(fault, after_s=after_s)
    ports, switches = [client.port for client in world.clients], world.planner.switches
    world.run(250)
    assert (len(switches.stranded), switches.remaining_s > 0) == (len(ports), True)
    world.switch()
    world.run(90)
    assert (world.serving("ours"), switches.stranded) == (ports, [])
    world.nacos_fault = ""
    world.run(60)
    assert not world.missed["ours"]
    assert world.originals("ours") == world.serving("ours") == world.serving("nacos") == ports


def test_stranded_instances_outlast_a_restart_but_not_their_time() -> None:
    """The new bridge learns of them from the old one's report."""
    world = failing_way_back("refusing")
    world.run(60)
    world.restart_bridge()
    world.planner.resumes_way_back = True
    world.run(KEEP_S)
    assert not world.missed["ours"]
    world.run(2 * HOLD_S + 5)
    assert world.serving("ours") == []


def test_killed_clients_are_not_kept_beside_their_successors() -> None:
    """A service's lost instances stay only until as many new ones have registered."""
    way_back = WayBack(KEEP_S)
    clients = [Client(port, CONNECTION, 0).listed(in_nacos=False) for port in range(20)]
    way_back.expect(clients, 0)
    successors = [placed.key._replace(port=placed.key.port + 100) for placed in clients]

    def kept(here: list[ServiceAddress], now_s: float) -> int:
        return len(way_back.find_stranded(here.__contains__, lambda _: False, now_s, here))

    assert [kept([], 1), kept(successors[:1], 50), kept(successors, 60)] == [20, 19, 0]


def test_many_stops_at_our_side_are_no_failing_way_back() -> None:
    """Without a cut, and without arrivals at Nacos, no instance is kept."""
    world = mixed_fleet()
    world.switch()
    world.run(60)
    for client in list(world.clients):
        world.stop(client)
    world.run(2)
    assert world.serving("ours") == []


def test_a_gradual_way_back_does_not_count_as_failing() -> None:
    """Regression: some clients were always on their way, so the operator was told to switch."""
    way_back = WayBack(KEEP_S)
    clients = [Client(port, CONNECTION, 0).listed(in_nacos=False) for port in range(100)]
    for now_s in range(20, 100):
        way_back.expect(clients, now_s)
        here, there = (
            {placed.key for placed in part} for part in (clients[now_s:], clients[: now_s - 20])
        )
        assert len(way_back.find_stranded(here.__contains__, there.__contains__, now_s)) == 20
        assert not way_back.remaining_s


@pytest.mark.parametrize(("fault", "undone"), [("", 1), ("down", 0)])
def test_a_copy_that_a_recovering_nacos_loses_is_no_undone_change(fault: str, undone: int) -> None:
    """Regression: after an overload, `doctor` blamed colleagues for dozens of lost copies."""
    world = mixed_fleet()
    world.switch()
    for state in ("", fault, ""):
        world.nacos_fault = state
        world.run(50)
    del world.nacos[8000, "http"]
    world.run(2)
    assert (8000 in world.serving("nacos"), len(world.planner.undone)) == (True, undone)
