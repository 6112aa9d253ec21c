"""A failed link is blamed on one node only if the evidence points at it."""

from __future__ import annotations

import pytest
from support.health_reports import sound

from ssgovern.errors import Cause
from ssgovern.server.health.causes import with_causes
from ssgovern.server.health.findings import Finding, found
from ssgovern.server.health.nodes import check_nodes


def findings_of(
    failed: list[tuple[int, int]], cause: str, live: tuple[int, ...] = (1, 2, 3)
) -> list[Finding]:
    reports = [node_report for node_report in sound() if node_report.node_id in live]
    for report in reports:
        for node in sorted({1, 2, 3} - {report.node_id}):
            link = report.facts.links.add(node_id=node)
            if (report.node_id, node) in failed:
                link.failure, link.cause = "any words", cause
    return list(check_nodes(reports, live))


@pytest.mark.parametrize("failed", [[(1, 2)], [(2, 1)], [(1, 2), (2, 1)]])
@pytest.mark.parametrize(
    ("cause", "words"), [(Cause.SILENT, "firewalls"), (Cause.LARGE_PACKETS, "MTU")]
)
def test_one_broken_link_is_one_finding_with_both_ends(
    failed: list[tuple[int, int]], cause: Cause, words: str
) -> None:
    """The direction in which it fails makes no difference."""
    (finding,) = findings_of(failed, cause)
    assert (finding.nodes, finding.level) == ((1, 2), "degraded")
    assert "nodes 1, 2" in finding.problem
    assert words in finding.remedy


def test_the_peers_of_a_node_with_a_wrong_mtu_are_not_blamed() -> None:
    """That node's own pings fail too."""
    (finding,) = findings_of([(1, 3), (2, 3), (3, 1), (3, 2)], Cause.LARGE_PACKETS)
    assert finding.nodes == (3,)


def test_a_controller_with_a_wrong_mtu_blames_itself_without_its_peers_reports() -> None:
    """Their reports are too large to reach it."""
    reports = sound()
    for report in reports[:2]:
        report.ClearField("facts")
        report.error = "no answer"
        link = reports[2].facts.links.add(node_id=report.node_id)
        link.failure, link.cause = "any words", Cause.LARGE_PACKETS
    (finding,) = check_nodes(reports, (1, 2, 3))
    assert finding.problem == "large packets to or from node 3 are lost"


@pytest.mark.parametrize(
    ("failed", "cause", "nodes", "words"),
    [
        ([(1, 3), (2, 3)], Cause.INBOUND, (3,), "firewall"),
        ([(1, 3), (2, 3)], Cause.OUTBOUND, (3,), "outgoing"),
        ([(1, 3), (2, 3)], Cause.LARGE_PACKETS, (3,), "MTU"),
        ([(1, 3)], Cause.OUTBOUND, (1, 3), "between them"),
    ],
)
def test_a_node_that_is_away_for_its_network_is_not_to_be_replaced(
    failed: list[tuple[int, int]], cause: Cause, nodes: tuple[int, ...], words: str
) -> None:
    """The finding that it is away gets the remedy for its network."""
    away = found("node-away.candidate", "degraded", [3], name="n3", lost="")
    first, second = with_causes([away, *findings_of(failed, cause, live=(1, 2))])
    assert second.nodes == nodes
    assert words in first.remedy


@pytest.mark.parametrize(
    ("lost", "nodes"),
    [
        ({(1, 3): 20, (2, 3): 9}, [(3,)]),
        ({(3, 1): 20, (3, 2): 9, (1, 3): 4}, [(3,)]),
        ({(1, 3): 20, (3, 1): 9}, [(1, 3)]),
        ({(1, 2): 5, (2, 3): 5, (3, 1): 5}, [(1, 2, 3)]),
        ({(1, 3): 2}, []),
    ],
)
def test_packet_loss_is_blamed_on_what_the_lossy_links_share(
    lost: dict[tuple[int, int], int], nodes: list[tuple[int, ...]]
) -> None:
    """A bad cable made writes take seconds, and no check reported it."""
    reports = sound()
    for (source, node), percent in lost.items():
        reports[source - 1].facts.links.add(node_id=node, lost_percent=percent)
    findings = check_nodes(reports, (1, 2, 3))
    assert [(finding.check, finding.nodes) for finding in findings] == [
        ("packet-loss", n) for n in nodes
    ]
