"""Measures how the controller core scales: metadata size, decision time and move counts.

The model nodes follow the shard map instantly. Times are process CPU time, so other load on the
machine does not distort them.

    python -m ssgovern_sim.cores.controller_scale [--nodes 100] [--zones 4]
"""

from __future__ import annotations

import argparse
import time
from collections import Counter
from collections.abc import Iterable

from ssgovern.core.controller.codec import decode_snapshot, encode_record, encode_snapshot
from ssgovern.core.controller.controller import Controller, decide_founding
from ssgovern.core.controller.nodes import NodeRegistration
from ssgovern.core.controller.replicas import InSyncRequest, Resigned
from ssgovern.core.controller.requests import Request
from ssgovern.core.controller.rows import NOBODY
from ssgovern.core.controller.safety import Decision
from ssgovern.core.controller.state import ClusterSettings, ClusterState
from ssgovern.errors import SsGovernError
from ssgovern.model import SHARDS, NodeId, ShardId

CLUSTER = b"a tame cluster.."


def decide_one(controller: Controller, request: Request, now_ms: float) -> Decision:
    """Decide a batch of one request, and raise its error if it is rejected."""
    (outcome,) = controller.decide([request], now_ms).outcomes
    if isinstance(outcome, SsGovernError):
        raise outcome
    return outcome


class TameCluster:
    """A controller with model nodes that follow its decisions instantly."""

    def __init__(self, settings: ClusterSettings, shards: int = SHARDS) -> None:
        state = ClusterState(shards)
        for record in decide_founding(state, CLUSTER, settings).records:
            state.replay(record)
        self.now_ms = 0.0
        self.controller = Controller(state, 0.0)
        self.away: dict[NodeId, None] = {}
        self.stuck: dict[NodeId, None] = {}
        """Nodes that never catch up as replicas, and never hand over the shards that they lead."""
        self.passes = 0
        self.records = 0
        self.log_bytes = 0
        self.moves = 0
        self.handovers = 0
        self.longest_s = 0.0
        self.spent_s = 0.0
        self.sentences: list[str] = []

    @property
    def state(self) -> ClusterState:
        return self.controller.state

    def decide(self, request: Request) -> Decision:
        """Decide one request now, without committing it. Raises if it is rejected."""
        return decide_one(self.controller, request, self.now_ms)

    def commit(self, decision: Decision) -> None:
        """Replay a decision's records and update the counters."""
        if decision.sentence:
            self.sentences.append(decision.sentence)
        for record in decision.records:
            for shard, row in record.rows:
                old = self.state.rows[shard]
                self.moves += row.incoming not in (NOBODY, old.incoming)
                self.handovers += row.successor not in (NOBODY, old.successor)
            self.records += 1
            self.log_bytes += len(encode_record(record))
            self.state.replay(record)
            self.controller.notice(record, self.now_ms)

    def join(self, number: int, zone: str = "", boot: bytes = b"1", machine: str = "") -> None:
        """Start a node."""
        request = NodeRegistration(
            NodeId(number),
            f"node-{number}",
            f"node-{number}.example.internal:7420",
            zone,
            b"%016d" % number,
            boot.rjust(16, b"0"),
            machine=machine,
        )
        self.away.pop(NodeId(number), None)
        self.commit(self.decide(request))

    def kill(self, numbers: Iterable[int]) -> None:
        """Stop the nodes' heartbeats for long enough that they will be fenced."""
        self.away |= dict.fromkeys(NodeId(number) for number in numbers)
        self.wait(self.state.settings.fence_after_ms)

    def wait(self, ms: float) -> None:
        """Advance time, and deliver a heartbeat from every running node."""
        self.now_ms += ms
        for node in self.state.sorted_nodes():
            if node.live and node.id not in self.away:
                self.controller.record_heartbeat(node.id, node.session, self.now_ms)

    def run_pass(self) -> Decision:
        """Run and time one controller pass."""
        began = time.process_time()
        decision = self.controller.decide_pass(self.now_ms)
        spent = time.process_time() - began
        self.longest_s = max(self.longest_s, spent)
        self.spent_s += spent
        self.passes += 1
        self.commit(decision)
        return decision

    def begin(self) -> None:
        """Reset the counters."""
        self.passes = self.records = self.log_bytes = self.moves = self.handovers = 0
        self.longest_s = self.spent_s = 0.0
        self.sentences.clear()

    def settle(self, passes_max: int = 1000) -> None:
        """Run controller passes until nothing changes."""
        for _ in range(passes_max):
            decided = bool(self.run_pass().records)
            if not self._follow_map() and not decided:
                return
        raise AssertionError(f"not stable after {passes_max} passes: {self.sentences[-3:]}")

    def _follow_map(self) -> bool:
        busy = False
        for number in range(len(self.state.rows)):
            shard, row = ShardId(number), self.state.rows[number]
            if row.primary == NOBODY:
                continue
            session = self.state.nodes[row.primary].session
            wanted = tuple(
                node
                for node in row.holders
                if self.state.is_live(node) and (node in row.in_sync or node not in self.stuck)
            )
            if wanted != row.in_sync:
                busy = True
                members = tuple((node, self.state.nodes[node].session) for node in wanted)
                request = InSyncRequest(
                    shard, row.primary, session, row.epoch, row.version, members
                )
                self.commit(self.decide(request))
                row = self.state.rows[number]
            if row.successor != NOBODY and row.primary not in self.stuck:
                busy = True
                resigned = Resigned(shard, row.primary, session, row.epoch, row.version)
                self.commit(self.decide(resigned))
        return busy

    def loads(self) -> tuple[Counter[NodeId], Counter[NodeId]]:
        """Return how many copies and how many primaries each node has."""
        copies = Counter(node for row in self.state.rows for node in row.holders)
        return copies, Counter(row.primary for row in self.state.rows)


def measure(nodes: int, zones: int) -> list[tuple[str, str]]:
    """Run the scenarios; return (label, result) pairs."""
    cluster = TameCluster(ClusterSettings(nodes_initial=nodes, min_in_sync=2))
    for number in range(1, nodes + 1):
        cluster.join(number, f"zone-{number % zones}")
    figures: list[tuple[str, str]] = []

    def note(what: str) -> None:
        copies, primaries = cluster.loads()
        figure = (
            f"first decision {first_s * 1000:.1f} ms, longest {cluster.longest_s * 1000:.1f} ms; "
            f"{cluster.passes} passes, {cluster.spent_s:.2f} s in all; {cluster.moves} moves, "
            f"{cluster.handovers} hand-overs, {cluster.records} records, "
            f"{cluster.log_bytes:,} bytes; copies {min(copies.values())} to "
            f"{max(copies.values())}, primaries {min(primaries.values())} to "
            f"{max(primaries.values())}"
        )
        figures.append((what, figure))

    def first() -> float:
        cluster.begin()
        cluster.run_pass()
        return cluster.spent_s

    first_s = first()
    cluster.settle()
    note("first placement")

    snapshot = encode_snapshot(cluster.state, 1)
    bare = ClusterState(0)
    bare.rows = cluster.state.rows
    figures.append(("all metadata", f"{len(snapshot):,} bytes"))
    figures.append(("the shard map alone", f"{len(encode_snapshot(bare, 0)):,} bytes"))
    began = time.process_time()
    decode_snapshot(snapshot)
    figures.append(("decoding it", f"{(time.process_time() - began) * 1000:.1f} ms"))

    cluster.run_pass()
    first_s = first()
    figures.append(("a pass with nothing to do", f"{first_s * 1000:.2f} ms"))

    lost_after_ms = cluster.state.settings.lost_after_ms
    cluster.kill([nodes])
    first_s = first()
    cluster.settle()
    note("one node silent: fenced, its shards promoted")
    cluster.wait(lost_after_ms)
    first_s = first()
    cluster.settle()
    note("the same node lost: copied elsewhere")
    cluster.join(nodes, f"zone-{nodes % zones}", b"2")
    first_s = first()
    cluster.settle()
    note("it comes back: takes its share")
    cluster.join(nodes + 1, "zone-1")
    first_s = first()
    cluster.settle()
    note("one node more")
    zone = [number for number in range(1, nodes + 1) if number % zones == 0]
    cluster.kill(zone)
    first_s = first()
    cluster.settle()
    note(f"a zone of {len(zone)} nodes silent: fenced, promoted")
    cluster.wait(lost_after_ms)
    first_s = first()
    cluster.settle()
    note("the same zone lost: copied elsewhere")
    for number in zone:
        cluster.join(number, "zone-0", b"3")
    first_s = first()
    cluster.settle()
    note("it comes back")
    return figures


def main() -> None:
    """Run the measurements and print their results."""
    parser = argparse.ArgumentParser(prog="python -m ssgovern_sim.cores.controller_scale")
    parser.add_argument("--nodes", type=int, default=100)
    parser.add_argument("--zones", type=int, default=4)
    options = parser.parse_args()
    for what, figure in measure(options.nodes, options.zones):
        print(f"{what}: {figure}")


if __name__ == "__main__":
    main()
