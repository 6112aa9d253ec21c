"""The length of a lost majority, from the nodes' periods without a controller."""

from __future__ import annotations

import pytest

from ssgovern.capabilities.telemetry.alarms.findings.outages import check_outage
from ssgovern.wire.pb.health_pb2 import NodeFacts, NoticeFacts


@pytest.mark.parametrize(
    ("periods_s", "lasted"),
    [
        ([(700, 1_000), (1, 1_002)], ["5 min"]),
        ([(700, 1_000), (0, 0), (0, 0)], []),
        ([(910, 940), (950, 980), (990, 1_020)], []),
        ([(100, 400)] * 3, []),
    ],
    ids=["one was down for longer", "one node", "a rolling restart", "long ago"],
)
def test_an_outage_is_what_a_majority_has_in_common(
    periods_s: list[tuple[int, int]], lasted: list[str]
) -> None:
    """The absence of single nodes neither counts as an outage nor makes one longer."""
    facts = {
        node: NodeFacts(
            notices=NoticeFacts(controller_lost_ms=1000 * lost, controller_found_ms=1000 * found)
        )
        for node, (lost, found) in enumerate(periods_s, 1)
    }
    problems = [finding.problem for finding in check_outage(facts, (1, 2, 3), 900_000)]
    assert [problem.partition(" for ")[2].partition(",")[0] for problem in problems] == lasted
