"""Recognizes why a connection to a node failed, so that the remedy fits the cause.

Nodes report a failure as text. A text that is not recognized keeps the general remedy.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace

from ssgovern.health.findings import Finding
from ssgovern.health.wording import WORDING

_SIGNS = {
    "its certificate has expired": "expired",
    "set the same cluster.secret": "secret",
    "belongs to cluster": "stranger",
}


def cause_of(failure: str) -> str:
    """Return the suffix of the wording that fits a failure, such as `.secret`, or nothing."""
    return next((f".{cause}" for sign, cause in _SIGNS.items() if sign in failure), "")


def remedy_for(failure: str) -> str:
    """Return the English remedy for a failure, or nothing if its cause is not recognized."""
    cause = cause_of(failure)
    return WORDING[f"unreachable{cause}"][1] if cause else ""


def with_causes(findings: Sequence[Finding]) -> Iterator[Finding]:
    """Give a node that is away, but runs, the remedy for its cause instead of "replace it"."""
    remedies = {
        each.nodes: each.remedy
        for each in findings
        if each.check == "other-cluster" or (each.check == "unreachable" and cause_of(each.detail))
    }
    for each in findings:
        if each.check == "node-away" and each.nodes in remedies:
            remedy = f"node {each.nodes[0]} runs, but cannot take part: {remedies[each.nodes]}"
            yield replace(each, remedy=remedy, chinese=None)
        else:
            yield each
