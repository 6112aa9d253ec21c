"""Directs a small cluster: waits until it is as it has to be, and does something to it.

Only conditions and spans of virtual time are named, no positions and no message numbers, so that
what is directed survives changes of what it is done to.

Knows what may be done to processes and what nodes have in memory. Refuses to know verdicts: they
are the checkers', as for any other seed.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import suppress
from typing import NamedTuple

from ssgovern.controller.rows import NOBODY, ShardRow
from ssgovern.errors import SsGovernError
from ssgovern.model import ShardId, shard_of
from ssgovern.node.offline.repair import METADATA
from ssgovern.sim.clients.recorder import RECORDED
from ssgovern.sim.clients.workload import Stage, key_of
from ssgovern.sim.cluster.checkers import ClusterChecker, NodeWatch
from ssgovern.sim.cluster.judge import ClusterJudge
from ssgovern.sim.cluster.nemesis import ClusterNemesis, start
from ssgovern.sim.world.disk import DiskImage, PowerCut
from ssgovern.sim.world.process import Process
from ssgovern.sim.world.world import World
from ssgovern.wire.pb import native_pb2

_LOOK_S = 0.0005
"""Shorter than a wire is: what one node tells another is seen before it arrives."""


class UnsuitableError(Exception):
    """The roles fell to nodes with which this plot cannot be played."""


class Until(NamedTuple):
    """Wait until something holds. If it does not in time, that is a failure, or is taken."""

    holds: Callable[[], bool]
    within_s: float
    required: bool = True


Steps = Iterator[float | Until]


def until(holds: Callable[[], bool], within_s: float = 20.0) -> Until:
    return Until(holds, within_s)


def if_ever(holds: Callable[[], bool], within_s: float) -> Until:
    """Wait for something that a planted bug brings about, and nothing else does."""
    return Until(holds, within_s, required=False)


class Director:
    """What a plot may do, and see."""

    def __init__(
        self,
        world: World,
        checker: ClusterChecker,
        judge: ClusterJudge,
        nemesis: ClusterNemesis,
        watches: Sequence[NodeWatch],
        clients: Sequence[Process],
        stage: Stage,
    ) -> None:
        self.stage = stage
        self._world = world
        self._checker = checker
        self._judge = judge
        self._nemesis = nemesis
        self._watches = {watch.process.name: watch for watch in watches}
        self.nodes = [watch.process for watch in watches]
        self.clients = {client.name: client for client in clients}
        # Not before: a world may have another number of shards.
        self.shard: ShardId = shard_of(*key_of(RECORDED[0]))
        self.is_over = False
        self.is_unsuitable = False
        self._ordered: asyncio.Task[None] | None = None

    def begin(self, steps: Steps) -> None:
        self._next(steps)

    def _next(self, steps: Steps) -> None:
        try:
            wanted = next(steps)
        except StopIteration:
            self.is_over = True
            return
        except UnsuitableError:
            self.is_over = self.is_unsuitable = True
            return
        if isinstance(wanted, Until):
            self._look(steps, wanted, self._world.now + wanted.within_s)
        else:
            self._world.after(wanted, self._next, steps)

    def _look(self, steps: Steps, wanted: Until, end: float) -> None:
        if wanted.holds():
            self._next(steps)
        elif self._world.now < end:
            self._world.after(_LOOK_S, self._look, steps, wanted, end)
        elif wanted.required:
            self._checker.fail(f"L1: what the plot waits for did not happen until {end:.3f}")
        else:
            self._next(steps)

    # --- who is what -------------------------------------------------------------------------

    def is_founded(self) -> bool:
        """Whether every shard is served and fully copied."""
        return next(self._judge.incomplete(), None) is None

    def _row(self) -> ShardRow:
        """Return the shard's row in the newest metadata of a living node."""
        state = self._judge.newest()
        return ShardRow() if state is None else state.rows[self.shard]

    def in_sync(self, node: Process) -> bool:
        return self.number(node) in self._row().in_sync

    def leads(self, node: Process) -> bool:
        return self._row().primary == self.number(node)

    def leads_any(self, node: Process) -> bool:
        """Whether a node leads any shard, by the newest metadata of a living node."""
        state = self._judge.newest()
        return state is not None and any(row.primary == self.number(node) for row in state.rows)

    def keeps_callers(self, node: Process) -> bool:
        """Whether writes may wait at a node for which nobody commits them any more."""
        running = self._watches[node.name].node
        assert running is not None, "it runs"
        return any(not primary.deposed for primary in running.host.primaries.values())

    def is_followed(self, node: Process) -> bool:
        """Whether somebody else leads the shard."""
        return self._row().primary not in (NOBODY, self.number(node))

    def is_member(self, node: Process) -> bool:
        """Whether the cluster counts with a node."""
        state = self._judge.newest()
        found = None if state is None else state.nodes.get(self._watches[node.name].plan.number)
        return found is not None and found.live

    def number(self, node: Process) -> int:
        return int(self._watches[node.name].plan.number)

    def applied(self, node: Process) -> int:
        """Return up to where a node applied the shard; 0 if it does not run."""
        running = self._watches[node.name].node
        return 0 if running is None else running.states[self.shard].position.revision

    def primary(self) -> Process:
        found = self._judge.primary_of(self.shard)
        assert found is not None, "asked while there is one"
        return found

    def controller(self) -> Process:
        found = self._judge.controller()
        assert found is not None, "asked while there is one"
        return found

    def others(self, *nodes: Process) -> list[Process]:
        return [node for node in self.nodes if node not in nodes]

    # --- what is done ------------------------------------------------------------------------

    def cut(self, node: Process, others: Sequence[Process]) -> None:
        for other in others:
            self._world.network.cut(node.machine.name, other.machine.name)

    def restore(self, node: Process, others: Sequence[Process]) -> None:
        for other in others:
            self._world.network.restore(node.machine.name, other.machine.name)

    def kill(self, node: Process, *, power: bool = False) -> None:
        """Let a node die; it stays away until it is started, or all is healed."""
        if power:
            node.machine.power_cut = PowerCut.ALL_LOST
        node.kill(power=power)
        self._watches[node.name].on_down()

    def start(self, node: Process) -> None:
        self._nemesis.start_node(node)

    def mute(self, node: Process) -> None:
        """Kill a node, and have somebody take its connections and say nothing."""
        self.kill(node)
        self._nemesis.stand_ins.begin_mute(node)

    def slow_disk(self, node: Process, least_s: float, most_s: float) -> None:
        node.machine.disk_timing.sync = (least_s, most_s)

    def fill_disks(self, node: Process) -> None:
        """Leave no byte of space to a node, nor to what it may begin to write."""
        disks = node.machine.disks
        for disk in disks.values():
            disk.capacity_bytes = disk.used_bytes
        data_dir = min(disks, key=len)
        for directory in METADATA:
            disks.setdefault(f"{data_dir}/{directory}", DiskImage(capacity_bytes=0))

    def add_candidate(self, node: Process) -> None:
        """Order that a node is to vote."""
        change = native_pb2.CandidateChange(add=self.number(node))
        self._order(native_pb2.ClusterCommandRequest(candidates=change))

    def transfer(self, node: Process) -> None:
        """Order that a node is to lead the shard."""
        transfer = native_pb2.TransferShard(shard=self.shard, to=self.number(node))
        self._order(native_pb2.ClusterCommandRequest(transfer=transfer))

    def _order(self, request: native_pb2.ClusterCommandRequest) -> None:
        """Give a command to the controller; what is said to that is not waited for."""
        controller = self.controller()
        running = self._watches[controller.name].node
        assert running is not None, "it is the controller"
        assert controller.loop is not None, "it runs"
        assert running.cluster is not None, "a controller has peers"
        self._ordered = controller.loop.create_task(_say(running.cluster.command(request)))

    def slow_wire(self, source: Process, target: Process, bytes_per_second: float) -> None:
        self._world.network.set_link(
            source.machine.name, target.machine.name, bytes_per_second=bytes_per_second
        )

    def clients_of(self, kind: str) -> list[Process]:
        plans = self._checker.scenario.clients
        return [self.clients[plan.name] for plan in plans if plan.kind == kind]

    def dismiss(self, clients: Sequence[Process]) -> None:
        for client in clients:
            client.kill()

    def renew(self, clients: Sequence[Process]) -> None:
        """Have clients forget what they know and whom they talk to."""
        for client in clients:
            client.kill()
            start(client)


async def _say(ordered: Awaitable[object]) -> None:
    with suppress(SsGovernError):
        await ordered
