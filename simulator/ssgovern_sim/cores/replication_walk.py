"""Random walks over the replication cores: one shard, every fault, no clock.

A seed reproduces its walk exactly. Messages are lost, duplicated and reordered. Nodes pause, crash
with unsynced writes, and sometimes lose synced ones. The controller fences any node at any time,
even twice in a row, and its messages arrive late or twice. After healing, all replicas must be
equal and in sync, and the shard must accept writes.

`replication_model` holds the checks. `replication_mutants` holds planted bugs, each of which these
walks have to find.

    python -m ssgovern_sim.cores.replication_walk --walks 1000 [--seed 0] [--mutant NAME]
"""

from __future__ import annotations

import random
from collections import deque
from typing import Final

from ssgovern.core.replication.messages import ACKS_ALL
from ssgovern.core.replication.replicated import ReplicatedPrimary, ReplicationSettings
from ssgovern.model import NodeId
from ssgovern_sim.cores.replication_controller import CONTROLLER
from ssgovern_sim.cores.replication_model import ModelCluster, ModelNode
from ssgovern_sim.cores.replication_mutants import HONEST, MUTANTS, ReplicationMutant
from ssgovern_sim.cores.walks import ViolationError, WalkReport, Walks

STEPS_PER_WALK: Final = 1_000
HEAL_ROUNDS_MAX: Final = 2_000
PARCELS_MAX: Final = 120
CALM_PARCELS_MAX: Final = 100
STORY_LINES: Final = 60


class ReplicationWalk:
    """One random walk over a replicated shard, fully determined by its seed."""

    def __init__(self, seed: int, mutant: ReplicationMutant = HONEST) -> None:
        self._rng = rng = random.Random(seed)
        self.report = WalkReport(seed)
        self._story: deque[str] = deque(maxlen=STORY_LINES)
        self._count = rng.choice((2, 3, 3, 4))
        minimum = rng.choice((1, 2, 2)) if self._count > 2 else rng.choice((1, 2))
        lossy = mutant is HONEST and rng.random() < 0.15
        settings = ReplicationSettings(
            acks=rng.choice((1, 2)) if lossy else ACKS_ALL,
            min_in_sync=minimum,
            in_flight_max=rng.choice((1, 2, 4)),
            append_entries_max=rng.choice((1, 3, 8)),
            append_bytes_max=rng.choice((4, 64)),
            lag_ms_max=rng.choice((5, 40)),
            snapshot_ticks_max=2,
        )
        self._disk_speed = rng.choice((0.3, 0.7, 1.0))
        self._trouble_from = rng.choice((0.93, 0.98, 0.995))
        self._loses_disk = rng.random() < 0.3
        self._snapshots = rng.random() < 0.6
        self._written = 0
        self.cluster = ModelCluster(
            self._count,
            settings,
            cores=mutant.cores,
            controller=mutant.controller,
            choose=rng.choice,
            trace=self._story.append,
            runs=seed % 2 == 1 if mutant is HONEST else mutant.runs,
        )
        self._ids = list(self.cluster.nodes)
        self._paused: list[NodeId] = []

    def run(self) -> WalkReport:
        report = self.report
        try:
            for _ in range(STEPS_PER_WALK):
                self._step()
                report.counts["step"] += 1
            self._heal()
        except AssertionError as error:
            # A failed assertion inside a core counts as a violation too.
            report.violation = str(error) or repr(error)
        for node in self.cluster.nodes.values():
            if node.core is not None:
                for line in node.core.story():
                    report.counts[_kind_of(line)] += 1
        report.counts["entry committed"] += self.cluster.truth.committed.revision
        report.story = list(self._story)
        return report

    # --- one step --------------------------------------------------------------------------

    def _step(self) -> None:
        rng, cluster = self._rng, self.cluster
        chance = rng.random()
        if chance < 0.55 and cluster.parcels:
            self._deliver_one()
            cluster.check_reads()
            return
        node = cluster.nodes[rng.choice(self._ids)]
        if node.node in self._paused:
            return
        if chance < 0.66:
            self._maybe_write(node)
        elif chance < 0.84:
            node.run_queue(rng.choice((1, 2, 8)) if rng.random() < self._disk_speed else 0)
        elif chance < self._trouble_from:
            cluster.now_ms += rng.choice((0, 1, 5))
            node.tick()
        else:
            self._trouble(node)

    def _deliver_one(self) -> None:
        rng, parcels = self._rng, self.cluster.parcels
        if len(parcels) > PARCELS_MAX:
            del parcels[: PARCELS_MAX // 2]
        index = rng.randrange(len(parcels)) if rng.random() < 0.3 else 0
        chance = rng.random()
        parcel = parcels[index] if chance < 0.03 else parcels.pop(index)
        source, target, message = parcel
        if chance > 0.97:
            self._trace("loss", parcel)
            return
        if target in self._paused:
            parcels.append(parcel)
            return
        self._trace("delivery", parcel)
        self.cluster.deliver(source, target, message)

    def _maybe_write(self, node: ModelNode) -> None:
        core = node.core
        if isinstance(core, ReplicatedPrimary) and core.refusal(self.cluster.now_ms) is None:
            self._written += 1
            self._trace("write", node.node)
            node.propose(b"%d" % self._written)

    def _trouble(self, node: ModelNode) -> None:
        rng, controller = self._rng, self.cluster.controller
        what = rng.choices(_TROUBLES, _WEIGHTS)[0]
        self._trace(what, node.node)
        if what == "suspicion":
            controller.fence(node.node)
        elif what == "double failover":
            for _ in range(2):
                if controller.primary is not None:
                    controller.fence(controller.primary)
        elif what == "reprieve":
            controller.unfence(node.node)
        elif what == "transfer":
            controller.transfer(node.node)
        elif what == "crash":
            self._crash(node)
        elif what == "full disk":
            node.fill_disk()
        elif what == "snapshot":
            if self._snapshots:
                node.snapshot(rng.choice((0, 2, 10)))
        elif what == "pause":
            self._paused = [] if self._paused else [node.node]
        elif what == "repeat":
            controller.repeat()
            for model_node in self.cluster.nodes.values():
                model_node.register()
                model_node.on_link(node.node)
        else:
            self._cut()

    def _crash(self, node: ModelNode) -> None:
        rng = self._rng
        lost = rng.randint(1, 5) if self._loses_disk and rng.random() < 0.3 else 0
        if lost:
            self._trace("lost entries", node.node)
        node.crash(rng.randint(0, 3), lost)

    def _cut(self) -> None:
        rng = self._rng
        ends = [CONTROLLER, *self._ids]
        self.cluster.cut = []
        if rng.random() < 0.5:
            for _ in range(3):
                source, target = rng.sample(ends, 2)
                self.cluster.cut.append((source, target))

    def _trace(self, event: str, detail: object) -> None:
        self.report.counts[event] += 1
        self._story.append(f"{event} {detail}")

    # --- healing ---------------------------------------------------------------------------

    def _heal(self) -> None:
        """Stop all faults; check that all nodes end in sync and equal, and that a write commits."""
        cluster = self.cluster
        cluster.cut = []
        self._paused = []
        for node in cluster.nodes.values():
            for other in self._ids:
                node.on_link(other)
        for round_number in range(HEAL_ROUNDS_MAX):
            self._calm_round()
            if cluster.controller.primary is None and round_number > 5:
                self._check_hopeless()
                return
            if round_number > 20 and len(cluster.parcels) > CALM_PARCELS_MAX:
                raise ViolationError(f"{len(cluster.parcels)} messages in an idle cluster")
            if self._converged():
                self._trace("convergence", "")
                return
        raise ViolationError(
            f"no convergence after all healed: {cluster.controller.row()} "
            f"{[(node, node.core.story() if node.core else '') for node in cluster.nodes.values()]}"
        )

    def _calm_round(self) -> None:
        cluster = self.cluster
        cluster.now_ms += 1
        cluster.controller.repeat()
        for node in cluster.nodes.values():
            node.register()
            cluster.controller.unfence(node.node)
            node.tick()
        primary = cluster.controller.primary
        if primary is not None and self._rng.random() < 0.1:
            self._maybe_write(cluster.nodes[primary])
        parcels, cluster.parcels = cluster.parcels, []
        for parcel in parcels:
            cluster.deliver(*parcel)
        for node in cluster.nodes.values():
            node.run_queue(len(node.queue))
        cluster.check()

    def _converged(self) -> bool:
        cluster = self.cluster
        controller = cluster.controller
        if len(controller.in_sync) < self._count:
            return False
        nodes = [*cluster.nodes.values()]
        first = nodes[0]
        primary = nodes[self._ids.index(controller.primary)].core if controller.primary else None
        if not isinstance(primary, ReplicatedPrimary) or not primary.serving:
            return False
        if any(node.applied.revision != primary.tail for node in nodes):
            return False
        if any(node.digest != first.digest for node in nodes):
            raise ViolationError(f"different states at {first.applied}: {nodes}")
        return True

    def _check_hopeless(self) -> None:
        """Check a walk that ended without a primary. That is a violation, unless the walk's disks
        may lose synced data.
        """
        self._trace("nobody left", "")
        if not self._loses_disk:
            raise ViolationError("no primary, though no disk lost anything")


def _kind_of(line: str) -> str:
    """Return the event kind of a core's trace line: its first words, without names or numbers."""
    return " ".join(word for word in line.split()[:3] if word.isalpha())


_TROUBLE_WEIGHTS: Final = {
    "suspicion": 5,
    "double failover": 2,
    "reprieve": 6,
    "transfer": 2,
    "crash": 5,
    "full disk": 2,
    "snapshot": 3,
    "pause": 2,
    "repeat": 4,
    "cut": 3,
}
_TROUBLES: Final = tuple(_TROUBLE_WEIGHTS)
_WEIGHTS: Final = tuple(_TROUBLE_WEIGHTS.values())


WALKS = Walks(
    "ssgovern_sim.cores.replication_walk",
    lambda seed, mutant: ReplicationWalk(seed, mutant).run(),
    HONEST,
    MUTANTS,
    count=1000,
)

if __name__ == "__main__":
    WALKS.run()
