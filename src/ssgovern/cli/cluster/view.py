"""Formats a cluster's status: health summary, advice, and tables of nodes and shards.

Pure. The status comes from a single node, so the output names that node and shows whether it is in
contact with a controller.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Iterable, Sequence
from typing import NamedTuple

from ssgovern.cli.output import Cell, counted
from ssgovern.sdk.client.values import ClusterNode, ClusterStatus, ShardRow
from ssgovern.server.health.findings import Health
from ssgovern.server.health.placement import copies_text

NODE_COLUMNS = ("ID", "NAME", "ADDRESS", "ZONE", "ROLE", "STATE", "PRIMARIES", "REPLICAS")
NODE_NUMBERS = ("ID", "PRIMARIES", "REPLICAS")
SHARD_COLUMNS = ("COUNT", "STATE", "PRIMARY", "REPLICAS", "IN SYNC", "SHARDS")
_TONES = {"good": "good", "degraded": "warn", "bad": "bad"}


def health_cell(health: Health) -> Cell:
    """Return the health rating and its reasons as a coloured table cell."""
    return Cell(f"{health.word.upper()}: {health.sentence}", _TONES[health.word])


def advice_of(health: Health) -> list[str]:
    """Return one line for each finding."""
    return [
        f"{finding.problem}{f' ({finding.detail})' if finding.detail else ''}: {finding.remedy}"
        for finding in health.findings
    ]


# --- summary ---------------------------------------------------------------------------------


def facts_of(status: ClusterStatus, health: Health) -> dict[str, str | Cell]:
    """Return the summary printed above the node table."""
    controller = next((n for n in status.nodes if n.node_id == status.controller_id), None)
    if not status.controller_heard:
        who = Cell("unreachable", "bad")
    elif controller is None:
        who = Cell(f"node {status.controller_id}, term {status.term}")
    else:
        who = Cell(f"node {controller.node_id} ({controller.name}), term {status.term}")
    votes = ", ".join(map(str, status.candidates)) or "-"
    return {
        "cluster": status.cluster_id.hex(),
        "health": health_cell(health),
        "controller": who,
        "candidates": votes,
        "shards": (
            f"{status.shards_total}, each in {copies_text(status)};"
            f" writes need {status.min_in_sync} of them"
        ),
        "under way": _moves(status),
        "seen by": f"node {status.node_id}, shard map {status.map_version}",
    }


def _moves(status: ClusterStatus) -> str | Cell:
    leaving = [node for node in status.nodes if node.leaving]
    parts = [counted(status.moves, "move")] if status.moves else []
    parts += [f"node {n.node_id} is leaving, {n.holds} shards to go" for n in leaving]
    return Cell(", ".join(parts), "warn") if parts else "nothing"


def node_rows(status: ClusterStatus) -> list[list[str | Cell]]:
    """Return the table of nodes."""
    return _node_rows(status, status.nodes)


def node_rows_with_versions(status: ClusterStatus, health: Health) -> list[list[str | Cell]]:
    """Return the table of nodes, with a last column for each node's version."""
    ids = sorted(node.node_id for node in status.nodes)
    explained = (finding for finding in health.findings if finding.cause)
    rejected = [finding.nodes[0] for finding in explained if finding.check == "node-away"]
    rows = zip(ids, _node_rows(status, status.nodes, rejected), strict=True)
    return [[*row, health.versions.get(node, "-")] for node, row in rows]


def candidate_rows(status: ClusterStatus) -> list[list[str | Cell]]:
    """Return the node table for the candidates only."""
    return _node_rows(status, [n for n in status.nodes if n.node_id in status.candidates])


def _node_rows(
    status: ClusterStatus, nodes: Sequence[ClusterNode], rejected: Sequence[int] = ()
) -> list[list[str | Cell]]:
    return [
        [
            str(node.node_id),
            Cell(node.name, "strong"),
            node.address,
            node.zone or "-",
            _role(node, status),
            Cell("rejected", "bad") if node.node_id in rejected else node_state(node),
            str(node.primaries),
            str(max(0, node.holds - node.primaries)),
        ]
        for node in sorted(nodes, key=lambda found: found.node_id)
    ]


def _role(node: ClusterNode, status: ClusterStatus) -> Cell:
    if node.node_id == status.controller_id and status.controller_heard:
        return Cell("controller", "strong")
    return Cell("candidate" if node.candidate else "node")


def node_state(node: ClusterNode) -> Cell:
    """Return a node's state as a table cell."""
    if node.lost:
        state = Cell("lost", "bad")
    elif not node.live:
        state = Cell("away", "bad")
    elif node.leaving:
        state = Cell("live", "warn")
    else:
        state = Cell("live", "good")
    return Cell(f"{state.text}, leaving", state.tone) if node.leaving else state


# --- shards ----------------------------------------------------------------------------------


def shard_rows(status: ClusterStatus) -> list[list[str | Cell]]:
    """Return one row per group of shards with equal state and placement, most urgent first."""
    groups: dict[_RowKey, list[ShardRow]] = {}
    for shard in status.shards:
        groups.setdefault(_row_key(shard, status.copies), []).append(shard)
    ordered = sorted(groups.items(), key=lambda item: (item[0].urgency, item[1][0].shard))
    return [_shard_row(shards, status.copies) for _, shards in ordered]


class _RowKey(NamedTuple):
    """The state and placement shared by the shards in one table row."""

    urgency: int
    state: str
    primary: int
    holders: tuple[int, ...]
    in_sync: tuple[int, ...]


def _row_key(shard: ShardRow, copies: int) -> _RowKey:
    urgency, text, _ = _shard_state(shard, copies)
    holders, in_sync = tuple(sorted(shard.holders)), tuple(sorted(shard.in_sync))
    return _RowKey(urgency, text, shard.primary, holders, in_sync)


def _shard_state(shard: ShardRow, copies: int) -> tuple[int, str, str]:
    """Return a shard's urgency (0 is highest), state text and colour tone."""
    motion = []
    if shard.incoming or shard.outgoing:
        motion.append(f"moving {shard.outgoing or '+'} -> {shard.incoming or '-'}")
    if shard.successor:
        motion.append(f"handing over to {shard.successor}")
    if not shard.primary:
        who = ", ".join(map(str, sorted(shard.eligible))) or "nobody"
        return 0, "; ".join([f"UNAVAILABLE, waits for {who}", *motion]), "bad"
    if len(shard.in_sync) < copies:
        below = f"{len(shard.in_sync)} of {copies} in sync"
        return 1, "; ".join([below, *motion]), "warn"
    return (2, "; ".join(motion), "warn") if motion else (3, "in sync", "good")


def _shard_row(shards: Sequence[ShardRow], copies: int) -> list[str | Cell]:
    first = shards[0]
    _, text, tone = _shard_state(first, copies)
    replicas = sorted(node for node in first.holders if node != first.primary)
    return [
        str(len(shards)),
        Cell(text, tone),
        Cell(str(first.primary) if first.primary else "-", "strong"),
        ", ".join(map(str, replicas)) or "-",
        ", ".join(map(str, sorted(first.in_sync))) or "-",
        ranges(shard.shard for shard in shards),
    ]


def ranges(numbers: Iterable[int]) -> str:
    """Format numbers as ranges, such as `0-3 7 9-12`."""
    runs: list[tuple[int, int]] = []
    for number in sorted(numbers):
        if runs and runs[-1][1] == number - 1:
            runs[-1] = (runs[-1][0], number)
        else:
            runs.append((number, number))
    return " ".join(f"{low}" if low == high else f"{low}-{high}" for low, high in runs)


# --- JSON ------------------------------------------------------------------------------------


def status_document(status: ClusterStatus, health: Health) -> dict[str, object]:
    """Return the status as a JSON object. Keys are stable."""
    document: dict[str, object] = dataclasses.asdict(status)
    document["cluster_id"] = status.cluster_id.hex()
    document["health"] = health.word
    document["sentence"] = health.sentence
    document["advice"] = advice_of(health)
    document["findings"] = [finding.document() for finding in health.findings]
    document["nodes"] = [
        {**dataclasses.asdict(node), "version": health.versions.get(node.node_id, "")}
        for node in status.nodes
    ]
    return document


def nodes_document(status: ClusterStatus) -> list[dict[str, object]]:
    """Return the nodes as JSON objects."""
    return [
        {**dataclasses.asdict(node), "controller": node.node_id == status.controller_id}
        for node in status.nodes
    ]
