"""The path of a replicated registration through three nodes, without sockets and disks.

Cores, drivers and codecs are real; links are in-process, and logs encode and discard their batches.
Client handling is excluded (see `benchmarks.micro.registration`). Measures CPU time, so that runs
on a busy machine can be compared: `python -m benchmarks.micro.replication`.
"""

import asyncio
import gc
import sys
import time
from collections.abc import Iterable, Sequence
from typing import cast

from benchmarks.micro.registration import NoDiskWal, reference_us
from ssgovern.core.controller.codec import encode_entry
from ssgovern.core.controller.rows import PlacementRow
from ssgovern.core.controller.state import (
    Change,
    ClusterSettings,
    Founded,
    NodeRegistered,
    NodeRow,
    RowsChanged,
)
from ssgovern.core.controller.state import Record as Decision
from ssgovern.core.registry.protection import Protection, ProtectionPolicy
from ssgovern.core.registry.sessions import SessionTable, SessionTiming
from ssgovern.core.registry.state import ShardState
from ssgovern.core.replication.proposals import Proposal
from ssgovern.core.replication.shard_log import ShardLog
from ssgovern.core.storage.format import LogEntry
from ssgovern.core.storage.wal import Wal
from ssgovern.model import ORIGIN, SHARDS, NodeId, Outcome, ServiceKey, SessionId, ShardId, shard_of
from ssgovern.server.components import make_part
from ssgovern.server.node.membership.metadata import Metadata
from ssgovern.server.node.push_driver import PushDriver
from ssgovern.server.node.shards.applier import Applier
from ssgovern.server.node.shards.host import ShardHost
from ssgovern.server.node.shards.hosted import HostedShards
from ssgovern.server.node.shards.log_driver import LogDriver
from ssgovern.server.node.shards.placement import ShardPlacement
from ssgovern.server.node.shards.replica_driver import Snapshots
from ssgovern.server.service.push import PushService
from ssgovern.server.service.registry import RegistryService
from ssgovern.wire.pb import model_pb2
from ssgovern.wire.records import InstanceToRegister

NODES = tuple(NodeId(number) for number in (1, 2, 3))
SESSION = SessionId(b"a session's id..")
LEASE_MS = 1e12


class SlowWal(NoDiskWal):
    """A log that yields to the event loop on each write, as real disk I/O does."""

    async def append(self, entries: Sequence[LogEntry], *, sync: bool = True) -> None:
        await super().append(entries, sync=sync)
        await asyncio.sleep(0)


class Counting:
    """A waiter that counts completed proposals."""

    def __init__(self) -> None:
        self.done = 0

    def on_outcome(self, proposal: Proposal, outcome: Outcome) -> None:
        assert outcome.error is None, outcome.error
        self.done += 1


class Member:
    """One node's shards: primary of a third of them, replica of all others."""

    def __init__(self, node: NodeId, members: dict[NodeId, Member]) -> None:
        self.node = node
        self._members = members
        self.inbox: list[tuple[NodeId, bytes]] = []
        self.metadata = Metadata()
        states = [ShardState(ShardId(shard), make_part) for shard in range(SHARDS)]
        logs = [ShardLog(ShardId(shard), ORIGIN) for shard in range(SHARDS)]
        shards = HostedShards(node, self.metadata, states, logs, {})
        self.log = LogDriver(
            cast("Wal", SlowWal()), shards.primaries, node, failpoint=lambda _name: None
        )
        table = SessionTable(SessionTiming(), Protection(ProtectionPolicy()))
        self.registry = RegistryService(states, table, self.log, lambda: 0, ShardPlacement(shards))
        self.host = ShardHost(
            shards,
            self.log,
            Applier(shards, self.registry, PushDriver(PushService(self.registry)).offer),
            cast("Snapshots", None),  # No replica falls behind.
            links=self,
            ask_controller=self._ask,
            flush_replies=lambda: None,
            wall_ms=lambda: 0,
        )
        self.metadata.listeners.append(lambda change: self.host.on_rows_changed(change.shards))

    async def _ask(self, _type: int, _body: bytes, _deadline: float) -> bytes:
        return b""

    # --- node.replication_sender.Links -----------------------------------------------------

    def accepts_runs(self, node: NodeId) -> bool:
        del node
        return True

    def send(self, node: NodeId, type_: int, body: bytes) -> bool:
        del type_
        self._members[node].inbox.append((self.node, body))
        return True

    async def send_paced(self, node: NodeId, type_: int, bodies: Iterable[bytes]) -> bool:
        raise AssertionError("nobody needs a snapshot")

    def take(self) -> None:
        """Process the inbox, treating each message as one socket read."""
        inbox, self.inbox = self.inbox, []
        for source, body in inbox:
            self.host.on_replication(source, body)
            self.host.flush()


def agree(members: Iterable[Member], change: Change, rows: dict[ShardId, PlacementRow]) -> None:
    """Let all nodes replay a decision of the controller."""
    body = encode_entry([Decision("benchmark", change, tuple(rows.items()))])
    for member in members:
        assert member.metadata.apply(member.metadata.index + 1, body)


def found(members: dict[NodeId, Member]) -> None:
    """Give every node a session, a lease and a third of the shards."""
    nodes = members.values()
    agree(nodes, Founded(b"a cluster's id..", ClusterSettings()), {})
    for number in NODES:
        address = f"10.0.0.{number}:7420"
        node = NodeRow(number, f"n{number}", address, "", b"directory", b"boot", 1)
        agree(nodes, NodeRegistered(node), {})
    for node_ in nodes:
        node_.host.on_session(1)
        node_.host.on_lease(LEASE_MS)
    rows = {
        ShardId(shard): PlacementRow(1, 1, NODES[shard % len(NODES)], NODES, NODES)
        for shard in range(SHARDS)
    }
    agree(nodes, RowsChanged(), rows)


def registration(service: str, number: int) -> tuple[ShardId, InstanceToRegister]:
    """Return a registration and the shard that it is for."""
    instance = model_pb2.Instance(
        id=f"i{number}",
        host="10.0.0.1",
        port=1000 + number,
        weight=100,
        metadata={"region": "eu", "lane": "gray"},
    )
    key = ServiceKey("default", "default", service)
    request = InstanceToRegister(
        key,
        instance.id,
        instance.SerializeToString(),
        SESSION,
        1_700_000_000_000,
        persistent=False,
        in_traffic=True,
    )
    return shard_of(*key), request


async def settle(members: dict[NodeId, Member], waiting: Counting, until: int) -> None:
    """Deliver messages until `until` proposals are answered and all inboxes are empty."""
    while True:
        for member in members.values():
            member.take()
        await asyncio.sleep(0)
        if waiting.done >= until and not any(member.inbox for member in members.values()):
            return


async def replicated_us(count: int, *, services: int, depth: int) -> float:
    """Return microseconds of CPU of one registration in all three nodes together.

    Each node cycles through `services` services, with `depth` registrations in flight.
    """
    members: dict[NodeId, Member] = {}
    for node in NODES:
        members[node] = Member(node, members)
    async with asyncio.TaskGroup() as group:
        tasks = [group.create_task(member.host.run_log()) for member in members.values()]
        tasks += [group.create_task(member.host.run()) for member in members.values()]
        await asyncio.sleep(0)
        found(members)
        while not all(
            len(member.host.primaries) >= SHARDS // len(NODES)
            and all(primary.serving for primary in member.host.primaries.values())
            for member in members.values()
        ):
            await settle(members, Counting(), 0)
        spent = await load(members, count, services, depth)
        for task in tasks:
            task.cancel()
    return spent / count * 1e6


async def load(members: dict[NodeId, Member], count: int, services: int, depth: int) -> float:
    """Propose `count` registrations and return the seconds of CPU that they took."""
    own: dict[NodeId, list[list[tuple[ShardId, InstanceToRegister]]]] = {node: [] for node in NODES}
    number = 0
    while any(len(found) < services for found in own.values()):
        name, number = f"service-{number}", number + 1
        primary = NODES[shard_of("default", "default", name) % len(NODES)]
        if len(own[primary]) < services:
            own[primary].append([registration(name, index) for index in range(10)])
    waiting = Counting()
    proposed = 0
    gc.collect()
    gc.freeze()
    gc.set_threshold(20_000, 50, 1_000_000)
    began = time.process_time()
    while proposed < count:
        for node, member in members.items():
            for index in range(proposed // 3, proposed // 3 + depth):
                instances = own[node][index % services]
                shard, request = instances[index // services % len(instances)]
                member.log.propose(shard, request, waiting)
        proposed += depth * len(NODES)
        await settle(members, waiting, proposed)
    spent = time.process_time() - began
    gc.unfreeze()
    return spent


def main() -> None:
    runs = int(sys.argv[1]) if len(sys.argv) > 1 else 5
    for services, depth in ((1, 64), (200, 64), (200, 384)):
        costs = [
            asyncio.run(replicated_us(60_000, services=services, depth=depth)) for _ in range(runs)
        ]
        print(
            f"{services} services a node, {depth} waiting at each: best {min(costs):.1f} us of CPU "
            f"in three nodes ({' '.join(f'{cost:.1f}' for cost in costs)}); "
            f"yardstick {min(reference_us() for _ in range(5)):.2f} us"
        )


if __name__ == "__main__":
    main()
