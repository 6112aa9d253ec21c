"""Random walks over the control path: node sessions, leases and controller failover.

Each walk has three candidates and a few other nodes. Processes are killed, paused and partitioned,
clocks run at different rates, and the controller is replaced at random.

Invariants: once a node's session is fenced, its lease has expired by the node's own clock; the
records satisfy `controller_judge`; a fault-free cluster fences no node. After the faults stop,
every node must have a session and the latest metadata, and the shards must be balanced.

The planted bugs are in `sim.control.mutants`.

    python -m ssgovern_sim.control.walk --walks 200 [--seed 0] [--mutant NAME]
"""

from __future__ import annotations

import logging
import random
from collections import Counter
from typing import Final, Self

from ssgovern.core.controller.state import ClusterSettings, NodeRow, NodesFenced, Record
from ssgovern.model import NodeId
from ssgovern_sim.control.agreement import Agreement
from ssgovern_sim.control.mutants import MUTANTS
from ssgovern_sim.control.nodes import ControlNode, MessageBus
from ssgovern_sim.cores.controller_judge import ControllerJudge, must
from ssgovern_sim.cores.walks import ViolationError, WalkReport, Walks
from ssgovern_sim.world.process import Process
from ssgovern_sim.world.runtime import SimRuntime
from ssgovern_sim.world.world import World

SHARDS: Final = 12
CANDIDATES: Final = 3
NODES: Final = 5
FAULTS_S: Final = 60.0
REST_S: Final = 60.0
FAULTS: Final = (
    *("kill", "start", "start", "pause", "resume", "resume", "cut", "cut one way", "isolate"),
    *("heal", "heal", "elect", "join", "nothing"),
)
CLOCK_RATES: Final = (0.98, 1.0, 1.02)


class ControlWorld:
    """A cluster's control path in one world. Use as a context manager."""

    def __init__(
        self,
        seed: int,
        *,
        settings: ClusterSettings | None = None,
        clock_rates: bool = False,
        node_type: type[ControlNode] = ControlNode,
    ) -> None:
        self.world = World(seed)
        self.rng = random.Random(f"control-walk-{seed}")
        self.settings = settings or ClusterSettings(
            copies=3, min_in_sync=2, nodes_initial=CANDIDATES, lost_after_ms=15_000
        )
        self.counts: Counter[str] = Counter()
        ids = [NodeId(number) for number in range(1, CANDIDATES + 1)]
        self.agreement = Agreement(self.world, ids, SHARDS)
        self.bus = MessageBus(self.world)
        self.seeds = {node: address_of(node) for node in ids}
        self.lives: dict[NodeId, ControlNode] = {}
        self.processes: dict[NodeId, Process] = {}
        self._judge = ControllerJudge(self.counts)
        self._clock_rates = clock_rates
        self._node_type = node_type
        state = self.agreement.reference.state
        self._rows, self._version, self._nodes = tuple(state.rows), 0, dict(state.nodes)
        self.agreement.reference.record_listeners.append(self._on_records)
        self.fenced: list[tuple[float, NodeId]] = []

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_exception: object) -> None:
        self.world.close()

    def add(
        self,
        number: int,
        *,
        name: str = "",
        directory: bytes = b"",
        address: str = "",
        directory_cluster_id: bytes = b"",
    ) -> Process:
        """Start a node for the first time."""
        node = NodeId(number)
        name = name or f"n{number}"

        async def main(runtime: SimRuntime) -> None:
            running = self._node_type(
                self.bus,
                self.agreement,
                process,
                runtime,
                node,
                address=address or address_of(node),
                directory=directory or b"directory%07d" % number,
                shards=SHARDS,
                settings=self.settings,
                seeds=self.seeds,
                directory_cluster_id=directory_cluster_id,
            )
            running.on_lease = self._on_lease
            self.lives[node] = running
            await running.run()

        rate = self.rng.choice(CLOCK_RATES) if self._clock_rates else 1.0
        process = self.world.process(name, main, clock_rate=rate)
        if not directory:
            self.processes[node] = process
        process.start()
        return process

    def run(self, seconds: float) -> None:
        """Advance time; raise ViolationError if any process failed or exited."""
        self.world.run(self.world.now + seconds)
        for error in self.world.errors:
            raise ViolationError(str(error))
        for ended in self.world.exits:
            raise ViolationError(f"{ended.process} ended: {ended.cause!r}")

    # --- invariants ------------------------------------------------------------------------

    def _on_records(self, records: object) -> None:
        assert isinstance(records, list), "the records of one entry"
        state = self.agreement.reference.state
        for record in records:
            assert isinstance(record, Record), "an entry holds records"
            if isinstance(record.change, NodesFenced):
                self.counts["fenced"] += len(record.change.nodes)
                self.fenced.extend((self.world.now, node) for node in record.change.nodes)
        # A retired node has no shards, so its lease does not matter.
        fenced = [
            node
            for node in self._nodes.values()
            if not state.is_live(node.id) and node.id not in state.retired
        ]
        replaced = [
            node
            for node in self._nodes.values()
            if node.id in state.nodes and state.nodes[node.id].session != node.session
        ]
        for node in (*fenced, *replaced):
            self._must_hold_no_lease(node)
        if len(records) == 1:
            self._judge.after(state, records[0], self._rows, self._version)
        else:
            state.validate()
        self._rows, self._version = tuple(state.rows), state.map_version
        self._nodes = dict(state.nodes)

    def _must_hold_no_lease(self, node: NodeRow) -> None:
        running = self.lives.get(node.id)
        if running is None or not running.process.alive or running.member.session != node.session:
            return
        must(
            not running.has_lease(),
            f"at {self.world.now:.3f} node {node.id} has a lease under session {node.session}, "
            f"which is fenced: {running.member!r}",
        )

    def _on_lease(self, running: ControlNode) -> None:
        known = self.agreement.reference.state.nodes.get(running.node)
        session = running.member.session
        self.counts["lease"] += 1
        current = known is not None and known.live and known.session == session
        must(
            current
            or running.node in self.agreement.reference.state.retired
            or not running.has_lease(),
            f"at {self.world.now:.3f} node {running.node} got a lease for session {session}, "
            f"and is {known}",
        )

    def at_rest(self) -> None:
        """Check that the cluster has converged after a fault-free period."""
        state = self.agreement.reference.state
        for node, process in self.processes.items():
            if node in state.retired:
                continue
            running, known = self.lives[node], state.nodes.get(node)
            must(process.alive, f"node {node} is down")
            must(known is not None and known.live, f"node {node} is not live: {known}")
            assert known is not None, "checked above"
            must(
                running.member.session == known.session, f"node {node}: {running.member!r} {known}"
            )
            must(running.has_lease(), f"node {node} has no lease: {running.member!r}")
            must(
                running.metadata.index == self.agreement.reference.index,
                f"node {node} replayed only {running.metadata!r} of {self.agreement.reference!r}",
            )
            must(
                running.metadata.snapshot() == self.agreement.reference.snapshot(),
                f"node {node} has different metadata",
            )
        must(not any(row.in_flight for row in state.rows), f"moves under way: {state.rows}")
        self._judge.at_rest(state, 0)


def address_of(node: NodeId) -> str:
    """Return a node's listen address."""
    return f"n{node}:7420"


class ControlWalk(ControlWorld):
    """A walk that injects random faults, and then lets the cluster converge without faults."""

    def __init__(self, seed: int, node_type: type[ControlNode] = ControlNode) -> None:
        super().__init__(seed, clock_rates=True, node_type=node_type)

    def walk(self) -> None:
        """Run the whole walk. Raise ViolationError if an invariant does not hold."""
        for number in range(1, NODES + 1):
            self.world.after(self.rng.uniform(0.0, 1.0), self.add, number)
        self.run(self.rng.uniform(1.0, 8.0))
        until = self.world.now + FAULTS_S
        while self.world.now < until:
            self._fault()
            self.run(self.rng.choice((0.05, 0.3, 1.0, 3.0)))
        self.world.network.heal()
        for process in self.processes.values():
            process.resume()
            if not process.alive:
                process.start()
        self.run(REST_S)
        self.at_rest()

    def _fault(self) -> None:
        node = self.rng.choice(sorted(self.processes))
        process = self.processes[node]
        if self.rng.random() < 0.3 and self.agreement.leader in self.processes:
            process = self.processes[self.agreement.leader]
        kind = self.rng.choice(FAULTS)
        self.counts[kind] += 1
        others = sorted(name for name in self.world.machines if name != process.machine.name)
        match kind:
            case "kill":
                process.kill()
            case "start" if not process.alive:
                process.start()
            case "pause":
                process.pause()
            case "resume":
                process.resume()
            case "cut" | "cut one way":
                other = self.rng.choice(others)
                self.world.network.cut(process.machine.name, other, both=kind == "cut")
            case "isolate":
                self.world.network.isolate(process.machine.name)
            case "heal":
                self.world.network.heal()
            case "elect":
                self.agreement.transfer(self.rng.choice(self.agreement.candidates))
            case "join" if len(self.processes) < NODES + 2:
                self.add(len(self.processes) + 1)
            case _:
                pass


def _walk(seed: int, node_type: type[ControlNode]) -> WalkReport:
    walk = ControlWalk(seed, node_type)
    report = WalkReport(seed, walk.counts)
    with walk:
        try:
            walk.walk()
        except AssertionError as error:
            report.violation = str(error)
    walk.counts["election"] += walk.agreement.elections
    return report


WALKS: Walks[type[ControlNode]] = Walks(
    "ssgovern_sim.control.walk", _walk, ControlNode, MUTANTS, count=100
)

if __name__ == "__main__":
    logging.disable(logging.WARNING)
    WALKS.run()
