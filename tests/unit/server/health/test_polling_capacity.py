"""`doctor` warns while the survivors of one failure still have room for the polling programs."""

import pytest

from ssgovern.server.health.polling import check_polling_room, check_polling_spread
from ssgovern.wire.pb.health_pb2 import NodeFacts, PollingFacts


def _node(programs: int, machine: str = "", bound: str = "setting") -> NodeFacts:
    polling = PollingFacts(programs=programs, programs_max=1000, bound=bound)
    return NodeFacts(polling=polling, settings={"node.machine": machine})


@pytest.mark.parametrize(
    ("machines", "most"),
    [("a", 800), ("aa", 1600), ("abc", 1600), ("aabbcc", 3200), ("aaab", 800)],
)
def test_the_largest_machine_counts_as_lost_unless_it_is_alone(machines: str, most: int) -> None:
    def problems(programs: int) -> list[str]:
        facts = {at: _node(0, machine) for at, machine in enumerate(machines, 1)}
        facts[1].polling.programs = programs
        return [finding.problem for finding in check_polling_room(facts)]

    assert problems(most) == []
    [problem] = problems(most + 1)
    assert f"{most + 1} Spring starters" in problem
    assert ("if one machine fails" in problem) == (len(set(machines)) > 1)


def test_the_remedy_names_open_files_if_they_are_the_lowest_bound() -> None:
    facts = {1: _node(600), 2: _node(600), 3: _node(300, bound="descriptors")}
    facts[3].polling.programs_max = 400
    [finding] = check_polling_room(facts)
    assert "LimitNOFILE" in finding.remedy


def test_nodes_of_earlier_releases_report_nothing() -> None:
    assert list(check_polling_room({1: NodeFacts(), 2: NodeFacts()})) == []


@pytest.mark.parametrize(
    ("programs", "uptime_ms", "unused"),
    [(500, 600_000, [(3,)]), (500, 30_000, []), (10, 600_000, [])],
)
def test_a_node_that_a_fleet_does_not_use_is_named(
    programs: int, uptime_ms: int, unused: list[tuple[int]]
) -> None:
    """Regression: an added node was in no application's addresses, and `doctor` said nothing."""
    facts = {1: _node(programs), 2: _node(programs), 3: _node(0), 4: NodeFacts()}
    for node in facts.values():
        node.status.uptime_ms = uptime_ms
    assert [finding.nodes for finding in check_polling_spread(facts)] == unused
