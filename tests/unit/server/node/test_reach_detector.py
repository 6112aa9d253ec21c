"""When a node takes itself for unreachable, and when it returns."""

from __future__ import annotations

from itertools import combinations

import pytest

from ssgovern.core.controller.state import ClusterState, NodeRow
from ssgovern.model import NodeId
from ssgovern.server.node.membership.reach import ReachDetector, is_at_fault, probers_of


def at_fault(count: int, broken: list[tuple[int, int]]) -> list[int]:
    """Return the nodes that blame themselves if these links are broken."""
    nodes = [NodeId(number) for number in range(1, count + 1)]
    reached = {a: [b for b in nodes if {(a, b), (b, a)}.isdisjoint(broken)] for a in nodes}
    return [
        me
        for me in nodes
        if is_at_fault(
            count - 1,
            [node for node in nodes if node not in reached[me]],
            {node: peers for node, peers in reached.items() if node != me},
        )
    ]


@pytest.mark.parametrize(
    ("count", "broken", "blamed"),
    [
        (2, [(1, 2)], []),
        (3, [(1, 2)], []),
        (3, [(1, 3), (2, 3)], [3]),
        (3, [(1, 2), (1, 3), (2, 3)], []),
        (4, [(1, 4), (2, 4)], [4]),
        (4, [(1, 3), (1, 4), (2, 3), (2, 4)], []),
        (5, [(1, 5), (2, 5)], []),
        (5, [(a, b) for a in (1, 2, 3) for b in (4, 5)], [4, 5]),
    ],
)
def test_only_the_odd_node_out_is_at_fault(
    count: int, broken: list[tuple[int, int]], blamed: list[int]
) -> None:
    """A single link, an even split and a fault of all links blame no node."""
    assert at_fault(count, broken) == blamed


@pytest.mark.parametrize("count", [3, 4, 5])
def test_a_majority_always_stays(count: int) -> None:
    """This holds for every set of broken links."""
    links = list(combinations(range(1, count + 1), 2))
    for size in range(len(links) + 1):
        for broken in combinations(links, size):
            assert 2 * len(at_fault(count, list(broken))) < count


def test_a_machine_is_one_witness() -> None:
    """Otherwise, one broken link between two machines would withdraw the nodes of both."""
    state = ClusterState(1)
    for number, machine in enumerate(["a", "a", "b", "b", ""], 1):
        node = NodeId(number)
        state.nodes[node] = NodeRow(node, "", "", "", b"", b"", 1, number != 4, machine=machine)
    assert probers_of(state, NodeId(1)) == [3, 5]


def test_only_consecutive_checks_withdraw_a_node() -> None:
    """One check that passes resets the count."""
    detector = ReachDetector()
    checks = [True, True, False, True, True, True]
    assert [detector.on_check(at_fault=check) for check in checks] == [False] * 5 + [True]


def test_the_probation_doubles_with_each_relapse() -> None:
    """A network that keeps failing moves the roles less and less often, until it has been calm."""
    detector, now_s, probations = ReachDetector(), 0, []
    for calm_s in (0, 5, 5, 5, 5, 700):
        now_s += calm_s
        detector.withdraw(now_s)
        assert not detector.on_probation_check(now_s, passed=True)
        assert not detector.on_probation_check(now_s + 100, passed=False)
        began_s = now_s = now_s + 101
        while not detector.on_probation_check(now_s, passed=True):
            now_s += 1
        detector.come_back(now_s)
        probations.append(now_s - began_s)
    assert probations == [10, 20, 40, 40, 40, 10]
