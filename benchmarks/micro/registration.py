"""The path of a registration without sockets and disk: decode, check, propose, commit, answer.

For profiling, and for separating our own cost from the kernel's and the disk's: `python -m
benchmarks.micro.registration`. A fixed pure-Python workload is timed too, so that runs on a noisy
machine can be compared.
"""

import asyncio
import time
from collections.abc import Sequence
from typing import cast

from benchmarks.harness.load import Tally
from benchmarks.harness.ours import Registering
from ssgovern.cli.bench.load import hello
from ssgovern.core.controller.access import EMPTY_ACCESS
from ssgovern.core.registry.protection import Protection, ProtectionPolicy
from ssgovern.core.registry.sessions import SessionTable, SessionTiming
from ssgovern.core.registry.state import ShardState
from ssgovern.core.replication.shard_log import ShardLog
from ssgovern.core.storage.format import LogEntry, encode_records
from ssgovern.core.storage.wal import Wal
from ssgovern.model import ORIGIN, SHARDS, NodeId, ShardId
from ssgovern.runtime import Disk
from ssgovern.runtime.real import RealRuntime
from ssgovern.server.api.native.connection import NativeConnection
from ssgovern.server.api.native.offloader import Offloader
from ssgovern.server.api.native.server import NativeServer
from ssgovern.server.components import make_part
from ssgovern.server.node.membership.identity import Identity
from ssgovern.server.node.membership.metadata import Metadata
from ssgovern.server.node.membership.standalone import StandaloneMembership
from ssgovern.server.node.push_driver import PushDriver
from ssgovern.server.node.session_driver import SessionDriver
from ssgovern.server.node.shards.applier import Applier
from ssgovern.server.node.shards.host import ShardHost
from ssgovern.server.node.shards.hosted import HostedShards
from ssgovern.server.node.shards.log_driver import LogDriver
from ssgovern.server.node.shards.placement import ShardPlacement
from ssgovern.server.node.shards.replica_driver import Snapshots
from ssgovern.server.service.push import PushService
from ssgovern.server.service.registry import RegistryService
from ssgovern.wire.pb import native_pb2


class NoDiskWal:
    """A log that encodes its batches and keeps nothing."""

    size_bytes = 0
    segments = ()

    async def append(self, entries: Sequence[LogEntry], *, sync: bool = True) -> None:
        del sync
        encode_records(entries, 0, 0, 0)

    async def mark(self) -> None: ...


class Sink(asyncio.Transport):
    """A transport that keeps only the last write."""

    def __init__(self) -> None:
        super().__init__()
        self.written = b""

    def write(self, data: bytes | bytearray | memoryview) -> None:
        self.written = bytes(data)

    def is_closing(self) -> bool:
        return False

    def get_write_buffer_size(self) -> int:
        return 0

    def set_write_buffer_limits(self, high: int | None = None, low: int | None = None) -> None: ...

    def close(self) -> None: ...


def _pass(name: str) -> None:
    """No failpoint is set."""


class Path:
    """A node's cores and drivers around one connection."""

    def __init__(self) -> None:
        states = [ShardState(ShardId(shard), make_part) for shard in range(SHARDS)]
        node = NodeId(1)
        logs = [ShardLog(ShardId(shard), ORIGIN) for shard in range(SHARDS)]
        shards = HostedShards(node, Metadata(), states, logs, {}, exclusive=True)
        identity = Identity(bytes(16), node, bytes(16))
        membership = StandaloneMembership("", identity, cast("Disk", None), shards, EMPTY_ACCESS)
        self.log = LogDriver(cast("Wal", NoDiskWal()), shards.primaries, node, failpoint=_pass)
        table = SessionTable(SessionTiming(), Protection(ProtectionPolicy()))
        self.registry = RegistryService(states, table, self.log, lambda: 0, ShardPlacement(shards))
        self.push = PushService(self.registry)
        driver = PushDriver(self.push)
        self.server = NativeServer(
            self.registry,
            self.push,
            hello=native_pb2.HelloResponse(),
            status=lambda _request: native_pb2.StatusResponse(),
            end_refused=SessionDriver(self.registry, 250.0),
            wake_push=driver.wake,
            offloader=Offloader(RealRuntime()),
        )
        self.host = ShardHost(
            shards,
            self.log,
            Applier(shards, self.registry, lambda _changes: None),
            cast("Snapshots", None),
            links=membership.links,
            ask_controller=membership.ask_controller,
            flush_replies=self.server.flush,
            wall_ms=lambda: 0,
        )
        self.connection = NativeConnection(self.server)
        self.connection.connection_made(Sink())
        self.connection.data_received(hello())


async def registrations_us(count: int, depth: int = 16) -> float:
    """Return the mean microseconds per registration over `count` of them."""
    path = Path()
    task = asyncio.create_task(path.host.run_log())
    await path.host.lead_all(1)
    sink = Sink()
    load = Registering([1], Tally(), depth)
    load.transport = sink
    requests = []
    for _ in range(count // depth):
        load.issue(depth)
        requests.append(sink.written)
    spent = 0.0
    for request in requests:
        before = time.process_time()
        path.connection.data_received(request)
        await asyncio.sleep(0)
        while path.connection.in_flight:
            await asyncio.sleep(0)
        spent += time.process_time() - before
    task.cancel()
    return spent / len(requests) / depth * 1e6


def reference_us() -> float:
    """Time a fixed Python workload in microseconds, to calibrate for the machine's speed."""
    before = time.process_time()
    table: dict[str, tuple[int, str]] = {}
    for number in range(20_000):
        name = f"instance-{number}"
        table[name] = (number, name.upper())
    return (time.process_time() - before) / 20_000 * 1e6


def main() -> None:
    for _ in range(3):
        yardstick = reference_us()
        cost = asyncio.run(registrations_us(64_000))
        print(
            f"registration {cost:.1f} us; yardstick {yardstick:.2f} us;"
            f" ratio {cost / yardstick:.1f}"
        )


if __name__ == "__main__":
    main()
