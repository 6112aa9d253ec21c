"""Network outages lose no running instance of any protocol, and dead programs leave on time."""

from __future__ import annotations

import logging

import pytest
from outage_company import CLIENTS, company_of
from support.marks import slow

KINDS = [*CLIENTS, "mixed"]
SILENT_LEAVES_S = {"sdk": 5, "nacos-grpc": 31, "zookeeper": 10.5}
"""How long a vanished client stays without protection; 15 s for the other kinds."""


def kinds_of(kind: str) -> list[str]:
    return list(CLIENTS) if kind == "mixed" else [kind]


@pytest.mark.parametrize("kind", ["sdk", "mixed", *slow(*KINDS[1:-1])])
@pytest.mark.parametrize("size", [(1, 10), *slow((3, 10), (6, 10), (3, 120))], ids=str)
def test_an_outage_of_all_clients_loses_nothing(kind: str, size: tuple[int, int]) -> None:
    """Callers lose no instance when all programs are cut off for 25 s."""
    nodes, programs = size
    with company_of(nodes) as company:
        company.start(kinds_of(kind), range(programs))
        company.cut_off(company.programs, company.names, 25)
        assert not company.lost
        assert not any(node.registry.sessions.held for node in company.nodes.values())


@pytest.mark.slow
@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize(("nodes", "machines"), [(1, 1), (3, 2)])
def test_an_outage_of_any_length_loses_nothing(kind: str, nodes: int, machines: int) -> None:
    """Short outages lose nothing either, although they end before most clients are due."""
    with company_of(nodes) as company:
        company.start(kinds_of(kind), [number % machines for number in range(10)])
        for seconds in (1.5, 2.1, 2.6, 3.2, 4, 4.7, 5.5, 7, 9, 11, 14, 19):
            company.cut_off(company.programs, company.names, seconds)
            assert not company.lost, f"after {seconds} s"


@pytest.mark.slow
@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize("programs", [10, 60])
def test_an_outage_of_one_nodes_clients_loses_nothing(kind: str, programs: int) -> None:
    """No instance is lost when no client reaches one node, whichever node is its primary."""
    with company_of(3) as company:
        company.start(kinds_of(kind), range(programs))
        company.cut_off(company.programs, ["n1"], 25)
        assert not company.lost


@pytest.mark.slow
@pytest.mark.parametrize("kind", [kind for kind in KINDS if kind not in ("zookeeper", "mixed")])
@pytest.mark.parametrize(("nodes", "programs"), [(1, 10), (3, 10), (6, 60)])
def test_an_outage_of_a_zone_loses_nothing(kind: str, nodes: int, programs: int) -> None:
    """No instance is lost when a third of the programs, those of one zone, are cut off."""
    with company_of(nodes) as company:
        company.start([kind], range(programs))
        zone = [program for program in company.programs if program.zone == "west"]
        company.cut_off(zone, company.names, 25)
        assert not company.lost


@pytest.mark.slow
@pytest.mark.parametrize("kind", KINDS)
def test_an_outage_between_all_machines_loses_nothing(kind: str) -> None:
    """No instance is lost when the nodes are also cut off from each other."""
    with company_of(3) as company:
        company.start(kinds_of(kind), range(10))
        company.world.network.partition(["n1"], ["n2", "n3"])
        company.world.network.cut("n2", "n3")
        company.cut_off(company.programs, company.names, 25)
        assert not company.lost


@pytest.mark.parametrize("kind", ["sdk", *slow(*KINDS[1:-1])])
@pytest.mark.parametrize("nodes", [1, *slow(3, 6)])
@pytest.mark.parametrize("on_it", [8, *slow(1)])
def test_a_dead_machine_leaves_on_time(kind: str, nodes: int, on_it: int) -> None:
    """A machine that loses power leaves after one TTL, even if it ran most of the programs."""
    with company_of(nodes) as company:
        company.start([kind], [0] * on_it + list(range(1, 11 - on_it)))
        company.machines[company.programs[0].host].kill(power=True)
        seconds = company.seconds_until_lost(company.programs[:on_it])
        assert seconds < SILENT_LEAVES_S.get(kind, 15) + 1


@pytest.mark.parametrize("kind", ["sdk", *slow("nacos-grpc", "zookeeper")])
@pytest.mark.parametrize("nodes", [1, *slow(3)])
def test_programs_that_exit_leave_on_time(kind: str, nodes: int) -> None:
    """Killed programs leave after the grace period of their connections, even if most exit."""
    with company_of(nodes) as company:
        company.start([kind], range(10))
        for program in company.programs[:8]:
            company.machines[program.host].kill()
        assert company.seconds_until_lost(company.programs[:8]) < (2 if kind == "sdk" else 6)


@pytest.mark.parametrize("kind", ["sdk", *slow(*KINDS[1:-1])])
def test_protection_is_bounded_and_logged(kind: str, caplog: pytest.LogCaptureFixture) -> None:
    """If most machines really die, their instances leave 30 s late, and the log says why."""
    with company_of(1) as company, caplog.at_level(logging.WARNING, "ssgovern.sessions"):
        company.start([kind], range(10))
        for machine in company.machines.values():
            machine.kill(power=True)
        company.run(30)
        assert not company.lost
        assert company.seconds_until_lost(company.programs) < SILENT_LEAVES_S.get(kind, 15) + 2
        company.run(6)
    started, ended = (message for message in caplog.messages if "protection" in message)
    assert "protection has started: many clients of the cluster fell silent" in started
    assert "protection has ended" in ended
