"""Chooses the remedy for a failed connection to a node by the `Cause` of its error.

A failure without a cause keeps the general remedy.
"""

from __future__ import annotations

from collections.abc import Container, Iterator, Mapping, Sequence
from dataclasses import replace

from ssgovern.errors import Cause
from ssgovern.server.health.findings import Finding, found
from ssgovern.server.health.wording import WORDING
from ssgovern.wire.pb.health_pb2 import NodeFacts

WITHDRAWALS = ("disk-full", "node-slow")
"""The checks of the faults for which a node gives up its roles, and which only it can report."""
_WITH_REMEDY = (
    *(Cause.EXPIRED, Cause.SECRET, Cause.STRANGER),
    *(Cause.LARGE_PACKETS, Cause.INBOUND, Cause.OUTBOUND),
)


def cause_among(causes: Container[str]) -> str:
    """Return the first of these causes that has a remedy of its own, or nothing."""
    return next((cause.value for cause in _WITH_REMEDY if cause in causes), "")


def remedy_for(cause: str) -> str:
    """Return the English remedy for a cause, or nothing if it has none of its own."""
    return WORDING[f"unreachable.{cause}"][1].en if cause in _WITH_REMEDY else ""


def rejections(facts: Mapping[int, NodeFacts]) -> dict[int, Finding]:
    """Return a finding for each node id under which a process was lately rejected."""
    findings = {}
    for machine in (node_facts.machine for node_facts in facts.values()):
        for node, why in machine.rejected_nodes.items():
            cause = machine.rejected_causes.get(node, "")
            if (wording := f"node-away.rejected.{cause}") in WORDING:
                findings[node] = replace(found(wording, "degraded", [node], why), cause=cause)
    return findings


def with_causes(findings: Sequence[Finding]) -> Iterator[Finding]:
    """Give a node that is away, but runs, the remedy for its cause instead of "replace it"."""
    remedies = {
        (node,): finding.remedy
        for finding in findings
        if finding.check in ("other-cluster", *WITHDRAWALS)
        or (finding.check == "unreachable" and finding.cause)
        for node in finding.nodes
    }
    rejected = [away.nodes for away in findings if away.check == "node-away" and away.cause]
    for finding in findings:
        if finding.check == "rejected-node" and finding.nodes in rejected:
            continue
        if finding.check == "node-away" and not finding.cause and finding.nodes in remedies:
            remedy = (
                f"node {finding.nodes[0]} runs, but cannot take part: {remedies[finding.nodes]}"
            )
            yield replace(finding, remedy=remedy, chinese=None)
        else:
            yield finding
