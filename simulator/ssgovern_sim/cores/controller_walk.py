"""Random walks over the controller core: nodes join, crash, hang, return and leave.

There is no event loop or network, and a seed reproduces its walk exactly. A shard's log is modelled
by its length, and the metadata log by a list of encoded records. The controller can be replaced at
any time, even in the middle of a decision; primaries' requests may be delayed or lost. Then faults
stop, some nodes stay dead, and the cluster must stabilize.

After every record:
- `ClusterState.validate` passes, versions and epochs rise, and a (shard, epoch) has one primary;
- in-sync, eligible and promoted nodes have every acknowledged write;
- a node is in sync only under its current session, and is not fenced while it sends heartbeats;
- concurrent moves stay within the limit;
- an in-sync copy is dropped only when all other copies are in sync.

Once stable: every shard has a primary unless no node qualifies; shards have as many copies and
zones as possible, no two copies on one machine; the numbers of copies, and of primaries, differ by
at most one between nodes; and few moves were needed.

`controller_mutants` holds planted bugs, each of which the walk has to find.

    python -m ssgovern_sim.cores.controller_walk --walks 1000 [--seed 0] [--mutant NAME]
"""

from __future__ import annotations

import random
from collections.abc import Callable
from dataclasses import dataclass, field, replace
from typing import Final

from ssgovern import limits
from ssgovern.core.controller.attempts import HANDOVER_PAUSE_MS
from ssgovern.core.controller.codec import (
    decode_record,
    decode_snapshot,
    encode_record,
    encode_snapshot,
)
from ssgovern.core.controller.controller import Controller, decide_founding
from ssgovern.core.controller.nodes import NodeRegistration
from ssgovern.core.controller.replicas import InSyncRequest, Resigned
from ssgovern.core.controller.requests import ChangeSettings, Leave, Request, Stay, Transfer
from ssgovern.core.controller.rows import NOBODY, PlacementRow
from ssgovern.core.controller.safety import Decision, SafetyRules
from ssgovern.core.controller.state import (
    ClusterSettings,
    ClusterState,
    NodesFenced,
)
from ssgovern.errors import FencedError, InvalidArgumentError
from ssgovern.model import LogPosition, NodeId, ShardId
from ssgovern_sim.cores.controller_judge import ControllerJudge, must
from ssgovern_sim.cores.controller_mutants import MUTANTS
from ssgovern_sim.cores.controller_scale import decide_one
from ssgovern_sim.cores.walks import ViolationError, WalkReport, Walks

SHARDS: Final = 12
STEPS: Final = 250
CLUSTER: Final = b"walk-over-nodes!"
REST_ROUNDS_MAX: Final = 600
LOST_AFTER_MS: Final = 20_000


@dataclass(slots=True)
class NodeProcess:
    """A node's actual state, as opposed to the controller's view of it."""

    id: NodeId
    zone: str
    machine: str = ""
    boot: int = 1
    up: bool = True
    reachable: bool = True
    session: int = 0
    """The session that the node believes it has, or 0 if it has none."""
    damaged: tuple[ShardId, ...] = ()
    """The shards whose log is damaged, until the node has reported them to the controller."""
    entries: list[int] = field(default_factory=lambda: [0] * SHARDS)

    @property
    def is_connected(self) -> bool:
        return self.up and self.reachable


class ControllerWalk:
    """One random walk over one cluster."""

    def __init__(self, seed: int, mutant: type[SafetyRules] = SafetyRules) -> None:
        self.rng = random.Random(f"controller-walk-{seed}")
        self.report = WalkReport(seed)
        self.rules = mutant()
        self.now_ms = 0.0
        self.log: list[bytes] = []
        self.processes: dict[NodeId, NodeProcess] = {}
        self.acked = [0] * SHARDS
        self.last_heartbeat: dict[NodeId, float] = {}
        self.late: list[InSyncRequest | Resigned] = []
        self.judge = ControllerJudge(self.report.counts)
        self.standby = ClusterState(SHARDS)
        self.standby_at = 0
        self.calm = False
        self.next_id = 1
        zones = self.rng.choice((1, 1, 2, 3, 3))
        self.zones = [f"z{number}" for number in range(zones)]
        copies = self.rng.choice((1, 2, 3, 3))
        self.machines_per_zone = self.rng.choice((0, 0, 0, 1, 2, 4))
        """The number of machines in each zone; 0 means that every node has a machine of its own."""
        settings = ClusterSettings(
            copies=copies,
            min_in_sync=self.rng.randint(1, min(copies, 2)),
            moves_max=self.rng.randint(1, 4),
            nodes_initial=self.rng.randint(1, 3),
            lost_after_ms=LOST_AFTER_MS,
        )
        state = ClusterState(SHARDS)
        for record in decide_founding(state, CLUSTER, settings).records:
            self.log.append(encode_record(record))
            state.replay(record)
        self.controller = Controller(state, self.now_ms, self.rules)

    # --- running ---------------------------------------------------------------------------

    def run(self) -> WalkReport:
        """Run the random steps, let the cluster stabilize, and return the report."""
        try:
            for _ in range(self.rng.randint(1, 6)):
                self.join()
            names = list(self.STEPS)
            weights = [self.STEPS[name] for name in names]
            for _ in range(STEPS):
                name = self.rng.choices(names, weights)[0]
                self.report.counts[name] += 1
                step: Callable[[], None] = getattr(self, name)
                step()
            self.rest()
        except AssertionError as error:
            self.report.violation = str(error)
        return self.report

    STEPS: Final = {
        "beat": 40,
        "run_pass": 25,
        "write": 30,
        "catch_up": 30,
        "deliver": 12,
        "resign": 12,
        "join": 2,
        "crash": 3,
        "restart": 6,
        "hide": 2,
        "show": 3,
        "leave": 1,
        "stay": 1,
        "transfer": 2,
        "take_over": 4,
        "settings": 1,
        "refused": 1,
    }

    @property
    def state(self) -> ClusterState:
        return self.controller.state

    def trace(self, line: str) -> None:
        self.report.story.append(f"{self.now_ms / 1000:7.1f} {line}")

    def pick(self, processes: list[NodeProcess]) -> NodeProcess | None:
        return self.rng.choice(processes) if processes else None

    def decide(self, request: Request) -> Decision:
        """Decide one request now, without committing it. Raises if it is rejected."""
        return decide_one(self.controller, request, self.now_ms)

    def commit(self, decision: Decision) -> bool:
        """Commit a decision's records; return False if a failover interrupted it."""
        if decision.sentence:
            self.trace(decision.sentence)
        for record in decision.records:
            if not self.calm and self.rng.random() < 0.03:
                self.report.counts["decision cut short"] += 1
                self.take_over()
                return False
            body = encode_record(record)
            must(decode_record(body) == record, "a record does not survive encoding and decoding")
            before = tuple(self.state.rows), self.state.map_version
            self.judge.before(self.state, record, self.now_ms)
            self.log.append(body)
            self.state.replay(record)
            self.controller.notice(record, self.now_ms)
            self.judge.after(self.state, record, *before)
            for shard, row in enumerate(self.state.rows):
                self._check_entries(ShardId(shard), row)
        return True

    def _check_entries(self, shard: ShardId, row: PlacementRow) -> None:
        for node in (*row.in_sync, *row.eligible):
            process = self.processes[node]
            must(
                shard in process.damaged or process.entries[shard] >= self.acked[shard],
                f"shard {shard}: node {node} has {process.entries[shard]} of {self.acked[shard]} "
                f"acknowledged entries and may be primary: {row}",
            )

    def check_standby(self) -> None:
        """Check that a standby controller derives the same shard maps by replaying the log."""
        while self.standby_at < len(self.log):
            self.standby.replay(decode_record(self.log[self.standby_at]))
            self.standby_at += 1
            known = self.judge.maps.get(self.standby.map_version, tuple(self.standby.rows))
            must(
                tuple(self.standby.rows) == known,
                f"two maps have version {self.standby.map_version}",
            )
        ours, theirs = encode_snapshot(self.state, 0), encode_snapshot(self.standby, 0)
        must(ours == theirs, "a standby differs from the controller")

    # --- steps -----------------------------------------------------------------------------

    def take_over(self) -> None:
        """Fail over to a new controller, which knows only what it can replay from the log."""
        self.check_standby()
        if self.rng.random() < 0.5:
            state, _ = decode_snapshot(encode_snapshot(self.standby, len(self.log)))
        else:
            state = ClusterState(SHARDS)
            for body in self.log:
                state.replay(decode_record(body))
        self.now_ms += self.rng.choice((0, 300, 2_000))
        self.controller = Controller(state, self.now_ms, self.rules)
        self.last_heartbeat = dict.fromkeys(self.last_heartbeat, self.now_ms)
        self.trace("another controller takes over")

    def join(self) -> None:
        if len(self.processes) >= 8:
            return
        process = NodeProcess(NodeId(self.next_id), self.rng.choice(self.zones))
        if self.machines_per_zone:
            process.machine = f"{process.zone}-m{self.rng.randrange(self.machines_per_zone)}"
        self.next_id += 1
        self.processes[process.id] = process
        self.register(process)

    def register(self, process: NodeProcess) -> None:
        request = self.registration(process)
        decision = self.decide(request)
        if any(isinstance(record.change, NodesFenced) for record in decision.records):
            self.report.counts["fenced at restart"] += 1
        if not self.commit(decision):
            return
        process.session = self.state.nodes[process.id].session
        process.damaged = ()
        self.last_heartbeat[process.id] = self.now_ms

    def registration(self, process: NodeProcess) -> NodeRegistration:
        return NodeRegistration(
            process.id,
            f"n{process.id}",
            f"10.0.0.{process.id}:7420",
            process.zone,
            b"directory%d" % process.id,
            b"boot%d" % process.boot,
            directory_cluster_id=CLUSTER,
            damaged=process.damaged,
            machine=process.machine,
        )

    def beat(self) -> None:
        """Advance time; reachable nodes send a heartbeat, or register if they have no session."""
        self.now_ms += self.rng.choice((200, 500, 1_000))
        for process in list(self.processes.values()):
            if process.is_connected and self.rng.random() < 0.9:
                self.heartbeat(process)
            if process.reachable:
                self.controller.note_gone(process.id, gone=not process.up)

    def heartbeat(self, process: NodeProcess) -> None:
        if process.session == 0:
            if self.retired(process):
                return
            self.register(process)
            return
        positions = {ShardId(shard): LogPosition(1, n) for shard, n in enumerate(process.entries)}
        try:
            self.controller.record_heartbeat(process.id, process.session, self.now_ms, positions)
            self.last_heartbeat[process.id] = self.now_ms
        except FencedError:
            process.session = 0

    def retired(self, process: NodeProcess) -> bool:
        if process.id in self.state.retired:
            try:
                self.decide(self.registration(process))
            except InvalidArgumentError:
                return True
            raise ViolationError("a node that left came back")
        return False

    def run_pass(self) -> None:
        decision = self.controller.decide_pass(self.now_ms)
        for record in decision.records:
            if isinstance(record.change, NodesFenced):
                self.report.counts["fenced for silence"] += 1
                for node in record.change.nodes:
                    silence_ms = self.now_ms - self.last_heartbeat[node]
                    least_ms = self.state.settings.fence_after_ms
                    if not self.current(node):
                        # The process that held this session has ended, so the controller may fence
                        # the node after a shorter timeout.
                        least_ms = limits.NODE_GONE_AFTER_MS
                    must(
                        silence_ms >= least_ms,
                        f"node {node} was fenced after {silence_ms} ms",
                    )
        self.commit(decision)

    def current(self, node: NodeId, session: int | None = None) -> bool:
        """Whether a node is live, is running, and holds `session`.

        `session` defaults to the one that the controller has recorded for the node.
        """
        known = self.state.nodes.get(node)
        process = self.processes[node]
        if known is None or not known.live or not process.up:
            return False
        return process.session == (known.session if session is None else session)

    def write(self) -> None:
        """Try a write to a random shard.

        The write succeeds only if every in-sync node can store it. That includes the nodes that a
        pending request would add to the in-sync set.
        """
        shard = ShardId(self.rng.randrange(SHARDS))
        row = self.state.rows[shard]
        if row.primary == NOBODY or len(row.in_sync) < self.state.settings.min_in_sync:
            return
        sessions = {node: self.processes[node].session for node in row.in_sync}
        for request in self.late:
            if (request.shard, request.epoch, request.version) != (shard, row.epoch, row.version):
                continue
            if isinstance(request, Resigned):
                return
            sessions |= dict(request.in_sync)
        if all(self.current(node, session) for node, session in sessions.items()):
            self.acked[shard] += 1
            self.report.counts["write acknowledged"] += 1
            for node in sessions:
                self.processes[node].entries[shard] = self.acked[shard]

    def catch_up(self) -> None:
        """Have a primary request that a replica join or leave the in-sync set."""
        shard = ShardId(self.rng.randrange(SHARDS))
        request = self.in_sync_request(shard, everybody=False)
        if request is not None:
            self.submit(request)

    def in_sync_request(self, shard: ShardId, *, everybody: bool) -> InSyncRequest | None:
        row = self.state.rows[shard]
        if row.primary == NOBODY or not self.current(row.primary):
            return None
        if any(
            (request.shard, request.epoch, request.version) == (shard, row.epoch, row.version)
            for request in self.late
        ):
            return None
        behind = [node for node in row.holders if node not in row.in_sync and self.current(node)]
        wanted = set(row.in_sync)
        if everybody or (behind and self.rng.random() < 0.8):
            for node in behind if everybody else [self.rng.choice(behind)]:
                self.processes[node].entries[shard] = self.processes[row.primary].entries[shard]
                wanted.add(node)
        elif len(row.in_sync) > 1:
            other = self.rng.choice([node for node in row.in_sync if node != row.primary])
            if self.current(other) and self.rng.random() < 0.9:
                return None
            wanted.discard(other)
        if wanted == set(row.in_sync):
            return None
        return InSyncRequest(
            shard,
            row.primary,
            self.processes[row.primary].session,
            row.epoch,
            row.version,
            tuple((node, self.processes[node].session) for node in sorted(wanted)),
        )

    def resign(self) -> None:
        """Have primaries with a pending hand-over resign."""
        for shard, row in enumerate(self.state.rows):
            if row.successor != NOBODY and self.current(row.primary) and self.rng.random() < 0.8:
                session = self.processes[row.primary].session
                self.submit(Resigned(ShardId(shard), row.primary, session, row.epoch, row.version))

    def submit(self, request: InSyncRequest | Resigned) -> None:
        if self.rng.random() < 0.4:
            self.late.append(request)
        else:
            self.answer(request)

    def deliver(self) -> None:
        """Deliver, or occasionally drop, a delayed request."""
        if self.late:
            request = self.late.pop(self.rng.randrange(len(self.late)))
            if self.rng.random() < 0.9:
                self.answer(request)

    def answer(self, request: InSyncRequest | Resigned) -> None:
        try:
            decision = self.decide(request)
        except FencedError:
            self.report.counts["request refused"] += 1
            return
        except InvalidArgumentError:
            self.report.counts["request impossible"] += 1
            return
        sessions = request.in_sync if isinstance(request, InSyncRequest) else ()
        for node, session in (*sessions, (request.node, request.session)):
            known = self.state.nodes[node].session
            must(session == known, f"node {node}: session {session} was accepted as {known}")
        self.commit(decision)

    def crash(self) -> None:
        process = self.pick([process for process in self.processes.values() if process.up])
        if process is not None:
            process.up = False
            self.trace(f"node {process.id} crashes")

    def restart(self) -> None:
        process = self.pick(list(self.processes.values()))
        if process is None:
            return
        process.up = True
        process.boot += 1
        process.session = 0
        if self.rng.random() < 0.08:
            damaged = [ShardId(s) for s in range(SHARDS) if self.rng.random() < 0.3]
            for shard in damaged:
                process.entries[shard] = 0
            process.damaged = tuple(sorted({*process.damaged, *damaged}))
            self.report.counts["damaged"] += 1
        self.trace(f"node {process.id} starts")

    def hide(self) -> None:
        process = self.pick(
            [process for process in self.processes.values() if process.is_connected]
        )
        if process is not None:
            process.reachable = False
            self.trace(f"node {process.id} is cut off")

    def show(self) -> None:
        process = self.pick([p for p in self.processes.values() if not p.reachable])
        if process is not None:
            process.reachable = True

    def leave(self) -> None:
        node = self.rng.choice(sorted(self.state.nodes)) if self.state.nodes else None
        if node is None:
            return
        try:
            self.commit(self.decide(Leave(node)))
        except InvalidArgumentError:
            self.report.counts["leave refused"] += 1

    def stay(self) -> None:
        leaving = [node.id for node in self.state.sorted_nodes() if node.leaving]
        if leaving:
            self.commit(self.decide(Stay(self.rng.choice(leaving))))

    def transfer(self) -> None:
        shard = ShardId(self.rng.randrange(SHARDS))
        row = self.state.rows[shard]
        if row.in_sync and self.controller.rules.room(self.state) > 0:
            try:
                to = self.rng.choice(row.in_sync)
                self.commit(self.decide(Transfer(shard, to)))
            except InvalidArgumentError:
                self.report.counts["transfer refused"] += 1

    def settings(self) -> None:
        copies = self.rng.randint(1, 3)
        wanted = ChangeSettings(
            copies=copies,
            min_in_sync=self.rng.randint(1, min(2, copies)),
            moves_max=self.rng.randint(1, 4),
        )
        self.commit(self.decide(wanted))

    def refused(self) -> None:
        """Check that invalid registrations are rejected."""
        known = self.pick([p for p in self.processes.values() if p.id in self.state.nodes])
        if known is None:
            return
        honest = self.registration(known)
        for bad in (
            replace(honest, cluster_id=b"another cluster!"),
            replace(honest, directory_cluster_id=b"another cluster!"),
            replace(honest, directory_id=b"another directory"),
            replace(honest, node=NodeId(999)),
        ):
            try:
                self.decide(bad)
            except InvalidArgumentError:
                continue
            raise ViolationError(f"was not refused: {bad}")

    # --- coming to rest --------------------------------------------------------------------

    def rest(self) -> None:
        """Stop the faults, leaving some nodes dead, and check that the cluster stabilizes."""
        for process in self.processes.values():
            process.reachable = True
            if self.rng.random() < 0.8 and not process.up:
                process.up = True
                process.boot += 1
                process.session = 0
        self.calm = True
        self.trace("faults stop")
        moves = self.judge.moves
        quiet = 0
        until_ms = self.now_ms + LOST_AFTER_MS + 3 * self.state.settings.fence_after_ms
        for _ in range(REST_ROUNDS_MAX):
            length = len(self.log)
            self.now_ms += 1_000
            for process in list(self.processes.values()):
                if process.is_connected:
                    self.heartbeat(process)
            while self.late:
                self.deliver()
            for shard in range(SHARDS):
                request = self.in_sync_request(ShardId(shard), everybody=True)
                if request is not None:
                    self.answer(request)
            self.resign()
            self.run_pass()
            quiet = quiet + 1 if len(self.log) == length and not self.late else 0
            if quiet * 1_000 > HANDOVER_PAUSE_MS and self.now_ms > until_ms:
                break
        else:
            raise ViolationError(f"not stable: {self.report.story[-4:]}")
        self.check_standby()
        self.judge.at_rest(self.state, self.judge.moves - moves)


WALKS: Walks[type[SafetyRules]] = Walks(
    "ssgovern_sim.cores.controller_walk",
    lambda seed, rules: ControllerWalk(seed, rules).run(),
    SafetyRules,
    MUTANTS,
    count=1000,
)

if __name__ == "__main__":
    WALKS.run()
