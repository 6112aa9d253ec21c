"""The checks that need only one node's view of the metadata: controller, nodes and copies.

Rejected writes are detected only if the status has its shards.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import replace

from ssgovern.sdk.client.values import ClusterNode, ClusterStatus
from ssgovern.server.health.findings import Finding, Health, Level, found, rated


def health_of(
    status: ClusterStatus, others: Iterable[Finding] = (), versions: Mapping[int, str] | None = None
) -> Health:
    """Rate a cluster by its status, and by the `others` findings from its nodes' facts."""
    if_good = f"all {status.shards_total} shards are served, in {copies_text(status)}"
    # The facts may be older than the status, so the status decides which nodes are away.
    reported = list(others)
    rejected = {finding.nodes: finding for finding in reported if finding.check == "node-away"}
    findings = [
        rejected.get(finding.nodes, finding) if finding.check == "node-away" else finding
        for finding in _check(status)
    ]
    findings += [finding for finding in reported if finding.check != "node-away"]
    return rated(findings, versions or {}, if_good)


def copies_text(status: ClusterStatus) -> str:
    """Return `1 copy` or `3 copies`."""
    return "1 copy" if status.copies == 1 else f"{status.copies} copies"


def stands_alone(status: ClusterStatus) -> bool:
    """Whether the status is that of a node without a cluster configuration."""
    return len(status.nodes) == 1 and not status.controller_id and not status.term


def _check(status: ClusterStatus) -> Iterator[Finding]:
    if missing := [node for node in status.awaited if not node.live]:
        noun = "candidate" if len(missing) == 1 else "candidates"
        ids = [node.node_id for node in missing]
        listed = ", ".join(map(str, ids))
        yield found("not-founded", "bad", ids, noun=noun, names=_addresses(missing), listed=listed)
    elif not status.nodes:
        # The counts of an empty metadata state would give nonsense advice.
        yield found("no-metadata", "bad", [status.node_id])
    elif not stands_alone(status):
        yield from _serving(status)
        yield from _copies(status)
        yield from _candidates(status)


def _serving(status: ClusterStatus) -> Iterator[Finding]:
    away = [node for node in status.nodes if not node.live]
    if not status.controller_heard:
        yield found(
            "no-controller",
            "bad",
            [status.node_id],
            needed=len(status.candidates) // 2 + 1,
            candidates=_counted(len(status.candidates), "candidate"),
            n=len(status.candidates),
            names=_addresses([n for n in status.nodes if n.candidate]) or "cluster.candidates",
        )
    if not status.map_version:
        yield found("not-placed", "bad")
    if count := status.shards_unavailable:
        names = " or ".join(f"node {node.node_id} ({node.name})" for node in away)
        wording = "shards-unavailable.away" if away else "shards-unavailable"
        ids = [node.node_id for node in away]
        yield found(wording, "bad", ids, shards=_shards(count), n=count, names=names)
    if count := sum(0 < len(row.in_sync) < status.min_in_sync for row in status.shards):
        yield found(
            "writes-refused", "bad", shards=_shards(count), n=count, least=status.min_in_sync
        )
    has_room = _staying(status) >= status.copies
    for node in away:
        kind = ".candidate" if node.candidate else ".leaving" if node.leaving else ""
        finding = found(
            f"node-away{kind}",
            "degraded",
            [node.node_id],
            name=f"{node.name}, {node.address}",
            lost=" Its shards are being copied to others." if node.lost and has_room else "",
        )
        # The English sentence counts the nodes once; each remedy names its own.
        yield replace(finding, problem=f"{_counted(len(away), 'node')} away")


def _copies(status: ClusterStatus) -> Iterator[Finding]:
    staying, below = _staying(status), status.shards_below_copies
    unit = "machine" if any(node.machine for node in status.nodes) else "node"
    fewer = f"--copies {staying}"
    if staying < status.min_in_sync:
        fewer += f" --min-in-sync {staying}"

    def worded(wording: str, level: Level) -> Finding:
        return found(
            wording,
            level,
            shards=_shards(below),
            n=below,
            copies=status.copies,
            wanted=copies_text(status),
            staying=staying,
            unit=unit,
            able=_counted(staying, unit),
            fewer=fewer,
            more="--copies 3 --min-in-sync 2" if staying > 2 else "--copies 2",
        )

    if staying >= status.copies:
        if below:
            yield worded("copies-missing", "degraded")
    elif not staying:
        yield worded("copies-missing.no-node", "degraded")
    elif len({n.machine or n.node_id for n in status.nodes if not n.leaving}) >= status.copies:
        # Fewer copies would be bad advice for what may be a restart.
        yield worded("copies-missing.away" if below else "copies-missing.soon.away", "degraded")
    else:
        yield worded("copies-missing.few" if below else "copies-missing.soon", "degraded")
    if status.copies == 1 < staying:
        yield worded("one-copy", "warning")


def _candidates(status: ClusterStatus) -> Iterator[Finding]:
    """Of two nodes, one candidate is best, because two candidates would both have to be up."""
    count = len(status.candidates)
    voting = {n.machine or n.node_id for n in status.nodes if n.candidate}
    able = (
        n.node_id
        for n in status.nodes
        if n.live and not n.leaving and (n.machine or n.node_id) not in voting
    )
    add = f"`ss-govern cluster candidates add {next(able, 'NODE')}`"
    if count and count % 2 == 0:
        yield found("candidates.even", "degraded", n=count, add=add)
    if count == 1 and _staying(status) > 2:
        yield found("candidates.one", "degraded", status.candidates, add=add)


def _staying(status: ClusterStatus) -> int:
    """Count the machines that can hold a copy: they have a live node that is not leaving."""
    return len({n.machine or n.node_id for n in status.nodes if n.live and not n.leaving})


def _addresses(nodes: Sequence[ClusterNode]) -> str:
    return ", ".join(f"{node.node_id} ({node.address})" for node in nodes)


def _shards(count: int) -> str:
    return f"{count} shard is" if count == 1 else f"{count} shards are"


def _counted(count: int, noun: str) -> str:
    return f"{count} {noun}{'' if count == 1 else 's'}"
