"""Runs a fault script: waits for conditions, and injects faults.

Fault scripts refer only to conditions and virtual durations, never to log positions or message
counts, so they survive changes to the protocol.

The director controls processes and reads node memory. Invariants are left to the checkers, as for
any other seed.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import suppress
from typing import NamedTuple

from ssgovern.core.controller.rows import NOBODY, PlacementRow
from ssgovern.errors import SsGovernError
from ssgovern.model import SessionId, ShardId, shard_of
from ssgovern.server.node.offline.repair import METADATA
from ssgovern.wire.pb import native_pb2
from ssgovern_sim.clients.recorder import RECORDED
from ssgovern_sim.clients.workload import Stage, key_of
from ssgovern_sim.cluster.checkers import ClusterChecker, NodeWatch
from ssgovern_sim.cluster.judge import ClusterJudge
from ssgovern_sim.cluster.nemesis import ClusterNemesis, start
from ssgovern_sim.world.disk import DiskImage, PowerCut
from ssgovern_sim.world.process import Process
from ssgovern_sim.world.world import World

_POLL_S = 0.0005
"""How often a fault script checks its condition.

The interval is no longer than the network latency. So a fault script notices a change on one node
before the news can reach another node.
"""


class UnsuitableError(Exception):
    """The seed assigned the roles to nodes in a way that this fault script cannot use."""


class Until(NamedTuple):
    """A step that waits for a condition. If `required` is set, a timeout is a violation."""

    holds: Callable[[], bool]
    within_s: float
    required: bool = True


Steps = Iterator[float | Until]


def until(holds: Callable[[], bool], within_s: float = 20.0) -> Until:
    return Until(holds, within_s)


def if_ever(holds: Callable[[], bool], within_s: float) -> Until:
    """Wait for a condition that may never hold, such as one that only a planted bug causes."""
    return Until(holds, within_s, required=False)


class Director:
    """The actions and queries available to a fault script."""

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
        # The shard that the fault scripts are about. It cannot be a module constant, because each
        # world may have a different number of shards.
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
            self._poll(steps, wanted, self._world.now + wanted.within_s)
        else:
            self._world.after(wanted, self._next, steps)

    def _poll(self, steps: Steps, wanted: Until, end: float) -> None:
        if wanted.holds():
            self._next(steps)
        elif self._world.now < end:
            self._world.after(_POLL_S, self._poll, steps, wanted, end)
        elif wanted.required:
            self._checker.fail(f"L1: the plot's condition did not hold by {end:.3f}")
        else:
            self._next(steps)

    # --- queries -----------------------------------------------------------------------------

    def is_founded(self) -> bool:
        """Whether every shard is served and fully replicated."""
        return next(self._judge.incomplete(), None) is None

    def _row(self) -> PlacementRow:
        """Return the shard's row in the newest metadata that any running node has."""
        state = self._judge.newest()
        return PlacementRow() if state is None else state.rows[self.shard]

    def in_sync(self, node: Process) -> bool:
        return self.number(node) in self._row().in_sync

    def leads(self, node: Process) -> bool:
        return self._row().primary == self.number(node)

    def leads_any(self, node: Process) -> bool:
        """Whether a node leads any shard, according to the newest metadata on any running node."""
        state = self._judge.newest()
        return state is not None and any(row.primary == self.number(node) for row in state.rows)

    def has_active_primary(self, node: Process) -> bool:
        """Whether a node still acts as a primary, in which case writes may be waiting on it."""
        running = self._watches[node.name].node
        assert running is not None, "the node is running"
        return any(not primary.deposed for primary in running.host.primaries.values())

    def is_replaced(self, node: Process) -> bool:
        """Whether another node leads the shard."""
        return self._row().primary not in (NOBODY, self.number(node))

    def is_member(self, node: Process) -> bool:
        """Whether the metadata lists a node as live."""
        state = self._judge.newest()
        found = None if state is None else state.nodes.get(self._watches[node.name].plan.number)
        return found is not None and found.live

    def number(self, node: Process) -> int:
        return int(self._watches[node.name].plan.number)

    def applied(self, node: Process) -> int:
        """Return a node's applied revision of the shard, or 0 if it is down."""
        running = self._watches[node.name].node
        return 0 if running is None else running.states[self.shard].position.revision

    def primary(self) -> Process:
        found = self._judge.primary_of(self.shard)
        assert found is not None, "the shard has a primary"
        return found

    def controller(self) -> Process:
        found = self._judge.controller()
        assert found is not None, "the cluster has a controller"
        return found

    def others(self, *nodes: Process) -> list[Process]:
        return [node for node in self.nodes if node not in nodes]

    def is_quiet_at(self, client: Process, node: Process) -> bool:
        """Whether a node has granted slow heartbeats to a client."""
        running, life = self._watches[node.name].node, self.stage.lives.get(client.name)
        if running is None or life is None:
            return False
        session = running.registry.sessions.find(SessionId(life.session_id))
        return session is not None and session.quiet_ms > 0

    def relies_on(self, client: Process, node: Process) -> bool:
        """Whether a client believes that one of its subscriptions at this node is up to date."""
        watches = [
            subscription._watch for subscription, _ in self.stage.lives[client.name].subscriptions
        ]
        feeds = [feed for watch in watches if watch is not None for feed in watch.serving.values()]
        return any(
            feed.is_current and feed.watch_stream.node_id == self.number(node) for feed in feeds
        )

    def is_current(self, client: Process) -> bool:
        """Whether all lists of a client are current."""
        return all(
            subscription.is_current
            for subscription, _ in self.stage.lives[client.name].subscriptions
        )

    def copies_for(self, client: Process) -> list[Process]:
        """Return the in-sync nodes of the shard that holds a client's instance, primary first.

        The client must have exactly one instance.
        """
        state = self._judge.newest()
        assert state is not None, "the cluster is founded"
        [(key, _)] = self.stage.lives[client.name].registrations
        row = state.rows[shard_of(*key)]
        copies = [node for node in self.nodes if self.number(node) in row.in_sync]
        return sorted(copies, key=lambda node: self.number(node) != row.primary)

    def keeps_all_instances(self) -> bool:
        """Whether every client has kept its instances so far.

        It is False once a session has ended while its client believed an instance to be registered.
        """
        return not self._checker.ended

    # --- actions -----------------------------------------------------------------------------

    def cut(self, node: Process, others: Sequence[Process]) -> None:
        for other in others:
            self._world.network.cut(node.machine.name, other.machine.name)

    def restore(self, node: Process, others: Sequence[Process]) -> None:
        for other in others:
            self._world.network.restore(node.machine.name, other.machine.name)

    def kill(self, node: Process, *, power: bool = False) -> None:
        """Kill a node. It stays down until `start` or the final healing."""
        if power:
            node.machine.power_cut = PowerCut.ALL_LOST
        node.kill(power=power)
        self._watches[node.name].on_down()

    def start(self, node: Process) -> None:
        self._nemesis.start_node(node)

    def mute(self, node: Process) -> None:
        """Kill a node, and replace it with a listener that never responds."""
        self.kill(node)
        self._nemesis.stand_ins.begin_mute(node)

    def slow_disk(self, node: Process, least_s: float, most_s: float) -> None:
        node.machine.disk_timing.sync = (least_s, most_s)

    def fill_disks(self, node: Process) -> None:
        """Fill a node's disks, including metadata directories that it has yet to create."""
        disks = node.machine.disks
        for disk in disks.values():
            disk.capacity_bytes = disk.used_bytes
        data_dir = min(disks, key=len)
        for directory in METADATA:
            disks.setdefault(f"{data_dir}/{directory}", DiskImage(capacity_bytes=0))

    def add_candidate(self, node: Process) -> None:
        """Request that a node becomes a voter."""
        change = native_pb2.CandidateChange(add=self.number(node))
        self._order(native_pb2.ClusterCommandRequest(candidates=change))

    def transfer(self, node: Process) -> None:
        """Request that the shard is transferred to a node."""
        transfer = native_pb2.TransferShard(shard=self.shard, to=self.number(node))
        self._order(native_pb2.ClusterCommandRequest(transfer=transfer))

    def _order(self, request: native_pb2.ClusterCommandRequest) -> None:
        """Send a command to the controller without waiting for the response."""
        controller = self.controller()
        running = self._watches[controller.name].node
        assert running is not None, "the controller is ready"
        assert controller.loop is not None, "the controller is running"
        assert running.cluster is not None, "a controller has peers"
        self._ordered = controller.loop.create_task(_send(running.cluster.command(request)))

    def slow_link(self, source: Process, target: Process, bytes_per_second: float) -> None:
        self._world.network.set_link(
            source.machine.name, target.machine.name, bytes_per_second=bytes_per_second
        )

    def clients_of(self, kind: str) -> list[Process]:
        plans = self._checker.scenario.clients
        return [self.clients[plan.name] for plan in plans if plan.kind == kind]

    def kill_clients(self, clients: Sequence[Process]) -> None:
        for client in clients:
            client.kill()

    def restart_clients(self, clients: Sequence[Process]) -> None:
        """Restart clients, which drops their state and connections."""
        for client in clients:
            client.kill()
            start(client)


async def _send(ordered: Awaitable[object]) -> None:
    with suppress(SsGovernError):
        await ordered
