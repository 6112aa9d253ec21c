"""Chooses the remedy for a failed connection to a node by the `Cause` of its error.

A failure without a cause, such as one that an older node reports, keeps the general remedy.
"""

from __future__ import annotations

from collections.abc import Container, Iterator, Sequence
from dataclasses import replace

from ssgovern.errors import Cause
from ssgovern.server.health.findings import Finding
from ssgovern.server.health.wording import WORDING

WITHDRAWALS = ("disk-full", "node-slow")
"""The checks of the faults for which a node gives up its roles, and which only it can report."""
_WITH_REMEDY = (
    *(Cause.EXPIRED, Cause.SECRET, Cause.STRANGER),
    *(Cause.LARGE_PACKETS, Cause.INBOUND, Cause.OUTBOUND),
)


def cause_among(causes: Container[str]) -> str:
    """Return the first of these causes that has a remedy of its own, or nothing."""
    return next((each.value for each in _WITH_REMEDY if each in causes), "")


def remedy_for(cause: str) -> str:
    """Return the English remedy for a cause, or nothing if it has none of its own."""
    return WORDING[f"unreachable.{cause}"][1].en if cause in _WITH_REMEDY else ""


def with_causes(findings: Sequence[Finding]) -> Iterator[Finding]:
    """Give a node that is away, but runs, the remedy for its cause instead of "replace it"."""
    remedies = {
        (node,): each.remedy
        for each in findings
        if each.check in ("other-cluster", *WITHDRAWALS)
        or (each.check == "unreachable" and each.cause)
        for node in each.nodes
    }
    for each in findings:
        if each.check == "node-away" and each.nodes in remedies:
            remedy = f"node {each.nodes[0]} runs, but cannot take part: {remedies[each.nodes]}"
            yield replace(each, remedy=remedy, chinese=None)
        else:
            yield each
