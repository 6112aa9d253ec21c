"""The checks of the links between nodes: which node, or which pair of nodes, is at fault.

Invariant: if only one node fails to reach another, the finding names both, because the fault can be
at either end.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace

from ssgovern.errors import Cause
from ssgovern.server.health.causes import cause_among
from ssgovern.server.health.findings import Finding, by_node, found, named
from ssgovern.wire.pb.health_pb2 import LinkFacts, NodeFacts, NodeReport

_OF_A_PATH = ("", Cause.SILENT, Cause.INBOUND, Cause.OUTBOUND, Cause.LARGE_PACKETS)
"""The causes that can lie anywhere between two nodes."""
_LOST_PERCENT_MIN = 3


def check_links(
    reports: Sequence[NodeReport], facts: Mapping[int, NodeFacts], live: Sequence[int]
) -> Iterator[Finding]:
    """Check the nodes' attempts to dial each other."""
    failed: dict[int, dict[int, LinkFacts]] = {}
    reaching: dict[int, list[int]] = {}
    for source, node_facts in facts.items():
        for link in node_facts.links:
            if link.failure:
                failed.setdefault(link.node_id, {})[source] = link
            else:
                reaching.setdefault(link.node_id, []).append(source)
    if (alone := _alone_behind_small_mtu(facts)) is not None:
        detail = "; ".join(f"to node {node}: {failed[node][alone].failure}" for node in failed)
        yield _of_node(alone, {Cause.LARGE_PACKETS}, detail, is_live=True, is_reached=False)
        return
    pairs: dict[tuple[int, ...], dict[str, str]] = {}
    for node, links in sorted(failed.items()):
        detail = f"from {by_node({source: link.failure for source, link in links.items()})}"
        if node in reaching:
            detail += f"; it answers {named(reaching[node])}"
        (source, first), *more = links.items()
        if more or node not in reaching or first.cause not in _OF_A_PATH:
            causes = {link.cause for link in links.values()}
            yield _of_node(node, causes, detail, is_live=node in live, is_reached=node in reaching)
        elif len(failed.get(source, ())) < 2:
            # Otherwise several nodes fail to reach the source, which has a finding of its own.
            pair = pairs.setdefault(tuple(sorted((source, node))), {})
            pair[f"node {node} {detail}"] = first.cause
    for ends, details in pairs.items():
        is_large = Cause.LARGE_PACKETS in details.values()
        finding = found(
            "unreachable.link.large" if is_large else "unreachable.link",
            "degraded" if all(node in live for node in ends) else "warning",
            ends,
            ". ".join(details),
        )
        yield replace(finding, cause=Cause.LARGE_PACKETS if is_large else Cause.SILENT)
    for report in reports:
        if report.error and report.node_id in live and report.node_id not in failed:
            yield found("no-answer", "degraded", [report.node_id], report.error)


def _alone_behind_small_mtu(facts: Mapping[int, NodeFacts]) -> int | None:
    """Return the only node that has reported, if it loses large packets to all of its peers.

    The peers' reports are large too, so they cannot arrive to show that the peers are sound.
    """
    if len(facts) != 1:
        return None
    ((node, own),) = facts.items()
    lost = [link.failure and link.cause == Cause.LARGE_PACKETS for link in own.links]
    return node if len(lost) > 1 and all(lost) else None


def check_packet_loss(facts: Mapping[int, NodeFacts]) -> Iterator[Finding]:
    """Name the node that all lossy links have in common, or else all of their ends."""
    lossy = {
        (source, link.node_id): link.lost_percent
        for source, node in sorted(facts.items())
        for link in node.links
        if link.lost_percent >= _LOST_PERCENT_MIN
    }
    if not lossy:
        return
    ends = {node for path in lossy for node in path}
    common = [node for node in ends if all(node in path for path in lossy)]
    detail = "; ".join(f"{share}% from node {a} to node {b}" for (a, b), share in lossy.items())
    if len(common) == 1:
        yield found("packet-loss", "warning", common, detail)
    else:
        yield found("packet-loss.between", "warning", ends, detail)


def _of_node(
    node: int, causes: set[str], detail: str, *, is_live: bool, is_reached: bool
) -> Finding:
    cause = cause_among(causes)
    kind = cause and f".{cause}"
    if not is_live:
        return replace(found(f"unreachable.away{kind}", "warning", [node], detail), cause=cause)
    if is_reached and causes <= {Cause.SILENT, Cause.INBOUND}:
        kind = ".path"
    return replace(found(f"unreachable{kind}", "degraded", [node], detail), cause=cause)
