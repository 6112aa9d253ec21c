"""Formats a cluster's status: health summary, advice, and tables of nodes and shards.

Pure. The status comes from a single node, so the output names that node and shows whether it is in
contact with a controller.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Iterable, Sequence
from typing import NamedTuple

from ssgovern.cli.output import Cell, counted
from ssgovern.client.values import ClusterNode, ClusterStatus, ShardRow

NODE_COLUMNS = ("ID", "NAME", "ADDRESS", "ZONE", "ROLE", "STATE", "PRIMARIES", "REPLICAS")
NODE_NUMBERS = ("ID", "PRIMARIES", "REPLICAS")
SHARD_COLUMNS = ("COUNT", "STATE", "PRIMARY", "REPLICAS", "IN SYNC", "SHARDS")


class HealthSummary(NamedTuple):
    """A cluster's health: a stable keyword, a readable summary, and advice."""

    word: str
    sentence: str
    advice: tuple[str, ...] = ()

    @property
    def cell(self) -> Cell:
        """The keyword and summary as a coloured table cell."""
        tones = {"good": "good", "degraded": "warn", "bad": "bad"}
        return Cell(f"{self.word.upper()}: {self.sentence}", tones[self.word])


def health_of(status: ClusterStatus) -> HealthSummary:
    """Rate a cluster's health as good, degraded or bad.

    Bad means that the cluster rejects requests. Degraded means that one more failure could make it
    reject requests. Rejected writes are detected only if `status` was fetched with `shards=True`.
    """
    missing = [node for node in status.awaited if not node.live]
    if missing:
        return _not_founded(missing)
    away = [node for node in status.nodes if not node.live]
    bad, degraded, advice = [], [], []
    if not status.controller_heard:
        bad.append(f"node {status.node_id} hears no controller")
        advice.append(_advice_without_controller(status))
    if not status.map_version:
        bad.append("no shard has been placed yet")
        advice.append("shards are placed shortly after the founding, once all candidates are up.")
    if status.shards_unavailable:
        bad.append(f"{_shards(status.shards_unavailable)} served by nobody")
        advice.append(_advice_unavailable(away))
    refusing = [row for row in status.shards if 0 < len(row.in_sync) < status.min_in_sync]
    if refusing:
        bad.append(f"{_shards(len(refusing))} below the {status.min_in_sync} copies writes need")
    if away:
        degraded.append(f"{counted(len(away), 'node')} away")
        advice.extend(_advice_away(node) for node in away)
    if status.shards_below_copies:
        degraded.append(f"{_shards(status.shards_below_copies)} below {status.copies} copies")
        advice.append(_advice_below(status))
    staying = _staying(status)
    if staying < status.copies and not status.shards_below_copies:
        degraded.append(
            f"{_copies(status)} are wanted, {counted(staying, _unit(status))} can take them"
        )
        advice.append(_advice_below(status))
    if few := _too_few_candidates(status):
        degraded.append(f"{counted(len(status.candidates), 'candidate')}")
        advice.append(few)
    if bad:
        return HealthSummary("bad", ", ".join([*bad, *degraded]), tuple(advice))
    if degraded:
        return HealthSummary("degraded", ", ".join(degraded), tuple(advice))
    return HealthSummary(
        "good", f"all {status.shards_total} shards are served, in {_copies(status)}"
    )


def _not_founded(missing: Sequence[ClusterNode]) -> HealthSummary:
    """Return the health of a cluster that cannot form until the `missing` candidates are up."""
    names = ", ".join(f"{node.node_id} ({node.address})" for node in missing)
    noun = "candidate" if len(missing) == 1 else "candidates"
    advice = (
        f"start {noun} {', '.join(str(node.node_id) for node in missing)}, with the same"
        " cluster.candidates and cluster.secret: a cluster is founded by all its candidates"
        " together. If they are up, check their logs: can all of them reach each other?"
    )
    return HealthSummary("bad", f"not founded yet, {noun} {names} missing", (advice,))


def _too_few_candidates(status: ClusterStatus) -> str:
    """Return advice if a different number of candidates would tolerate more failures, else "".

    Candidates are the nodes that elect the controller. In a cluster of two nodes one candidate is
    best, because two candidates would both have to be up.
    """
    count = len(status.candidates)
    voting = {n.machine or n.node_id for n in status.nodes if n.candidate}
    able = [
        n.node_id
        for n in status.nodes
        if n.live and not n.leaving and (n.machine or n.node_id) not in voting
    ]
    add = f"`ss-govern cluster candidates add {able[0] if able else 'NODE'}`"
    if count and count % 2 == 0:
        return f"an even number of candidates adds no fault tolerance: {add}, or remove one."
    if count == 1 and _staying(status) > 2:
        alone = status.candidates[0]
        return (
            f"node {alone} is the only candidate, a single point of failure: {add}, and one "
            "more: three candidates survive the loss of one."
        )
    return ""


def _shards(count: int) -> str:
    return f"{count} shard is" if count == 1 else f"{count} shards are"


def _copies(status: ClusterStatus) -> str:
    return "1 copy" if status.copies == 1 else f"{status.copies} copies"


def _staying(status: ClusterStatus) -> int:
    """Count the machines that can hold a copy: they have a live node that is not leaving."""
    return len({n.machine or n.node_id for n in status.nodes if n.live and not n.leaving})


def _unit(status: ClusterStatus) -> str:
    return "machine" if any(node.machine for node in status.nodes) else "node"


def _advice_without_controller(status: ClusterStatus) -> str:
    needed = len(status.candidates) // 2 + 1
    names = ", ".join(f"{node.node_id} ({node.address})" for node in status.nodes if node.candidate)
    return (
        f"{needed} of the {counted(len(status.candidates), 'candidate')} must run and reach each"
        f" other: {names or 'see cluster.candidates'}. Until then reads work, but no shard moves."
        f" If they do, only node {status.node_id} is cut off: ask another one with --server."
    )


def _advice_unavailable(away: Sequence[ClusterNode]) -> str:
    if not away:
        return "a shard without a primary gets one within seconds; `cluster shards` shows which"
    return (
        f"start {_named(away)} again: no other node has the latest acknowledged writes. If it is "
        "permanently lost, `ss-govern cluster unclean` shows the risk and promotes a remaining "
        "node."
    )


def _advice_away(node: ClusterNode) -> str:
    name = f"node {node.node_id} ({node.name}, {node.address})"
    lost = " Its shards are being copied to others." if node.lost else ""
    if not node.candidate:
        return (
            f"{name} may come back: it then resumes its shards.{lost} If it never does:"
            f" `ss-govern cluster leave {node.node_id}`."
        )
    return (
        f"{name} is a candidate, so the cluster tolerates one failure fewer while it is "
        f"down.{lost} If it never comes back, replace it: `ss-govern cluster candidates add "
        f"NODE` and `remove {node.node_id}`, then `ss-govern cluster leave {node.node_id}`."
    )


def _advice_below(status: ClusterStatus) -> str:
    staying = _staying(status)
    if staying < status.copies:
        fewer = f"--copies {staying}"
        if staying < status.min_in_sync:
            fewer += f" --min-in-sync {staying}"
        return (
            f"{_copies(status)} need as many {_unit(status)}s, {staying} available: start another"
            f" one (`ss-govern cluster join`), or `ss-govern cluster settings {fewer}`."
        )
    return "copies are being made; run `ss-govern cluster status` again in a moment."


def _named(nodes: Sequence[ClusterNode]) -> str:
    return " or ".join(f"node {node.node_id} ({node.name})" for node in nodes)


# --- summary ---------------------------------------------------------------------------------


def facts_of(status: ClusterStatus) -> dict[str, str | Cell]:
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
        "health": health_of(status).cell,
        "controller": who,
        "candidates": votes,
        "shards": (
            f"{status.shards_total}, each in {_copies(status)};"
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


def candidate_rows(status: ClusterStatus) -> list[list[str | Cell]]:
    """Return the node table for the candidates only."""
    return _node_rows(status, [n for n in status.nodes if n.node_id in status.candidates])


def _node_rows(status: ClusterStatus, nodes: Sequence[ClusterNode]) -> list[list[str | Cell]]:
    return [
        [
            str(node.node_id),
            Cell(node.name, "strong"),
            node.address,
            node.zone or "-",
            _role(node, status),
            node_state(node),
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


def status_document(status: ClusterStatus) -> dict[str, object]:
    """Return the status as a JSON object. Keys are stable."""
    health = health_of(status)
    document: dict[str, object] = dataclasses.asdict(status)
    document["cluster_id"] = status.cluster_id.hex()
    document["health"] = health.word
    document["sentence"] = health.sentence
    document["advice"] = list(health.advice)
    return document


def nodes_document(status: ClusterStatus) -> list[dict[str, object]]:
    """Return the nodes as JSON objects."""
    return [
        {**dataclasses.asdict(node), "controller": node.node_id == status.controller_id}
        for node in status.nodes
    ]
