"""The directories of a stopped node, on a machine that can crash at any step."""

from __future__ import annotations

import contextlib
import random
from collections.abc import Callable, Coroutine
from typing import Any

from support.builders import epoch_started, registered

from ssgovern.core.registry.snapshot import capture, digest_chunks, encode_chunks
from ssgovern.core.registry.state import ShardState
from ssgovern.core.storage.format import LogEntry
from ssgovern.core.storage.snapshot import write_snapshot
from ssgovern.core.storage.wal import Wal
from ssgovern.model import SHARDS, NodeId, ShardId
from ssgovern.server.node.membership import identity as identities
from ssgovern.server.node.membership.identity import Identity
from ssgovern.server.node.shards.recovery import RecoveredShards, recover
from ssgovern.wire.codec import encode
from ssgovern_sim.world.disk import DiskImage, PowerCut, SimDisk

DATA = "/data"
SHARD = ShardId(7)
OTHER = ShardId(9)
_SEGMENT_BYTES = 1 << 16


class CrashError(Exception):
    """A simulated machine crash."""


def run[T](coroutine: Coroutine[Any, Any, T]) -> T:
    """Run a coroutine that never blocks, without an event loop, and return its result."""
    while True:
        try:
            coroutine.send(None)
        except StopIteration as stop:
            result: T = stop.value
            return result


class StoppedMachine:
    """Simulated disks by path, and the runtime for a command that uses them."""

    def __init__(self) -> None:
        self.images: dict[str, DiskImage] = {}
        self.steps = 0
        self.crash_at = -1
        self._bytes = random.Random(7)

    async def _step(self, operation: str) -> None:
        self.steps += 1
        if self.steps == self.crash_at:
            raise CrashError(operation)

    # --- runtime.Runtime -------------------------------------------------------------------

    @property
    def rng(self) -> random.Random:
        return self._bytes

    def open_disk(self, path: str, *, read_only: bool = False) -> SimDisk:
        return SimDisk(self.image(path), self._step)

    def wall_ms(self) -> int:
        return 1_700_000_000_000

    def random_bytes(self, count: int) -> bytes:
        return self._bytes.randbytes(count)

    def failpoint(self, name: str) -> None:
        """Do nothing: crashes are injected at disk operations instead."""

    # --- for tests -------------------------------------------------------------------------

    def image(self, path: str) -> DiskImage:
        return self.images.setdefault(path, DiskImage())

    def cut_power(self, rng: random.Random, mode: PowerCut) -> None:
        for image in self.images.values():
            image.cut_power(rng, mode)

    def content(self) -> dict[str, dict[str, bytes]]:
        """Return the content of all directories, without preallocated zeros."""
        return {
            path: {name: image.read(name).rstrip(b"\0") for name in image.names()}
            for path, image in self.images.items()
        }


def crash_everywhere(
    prepared: Callable[[], StoppedMachine],
    work: Callable[[StoppedMachine], Coroutine[Any, Any, Any]],
    check: Callable[[StoppedMachine], None],
) -> int:
    """Cut the power at each step of `work` in turn, and check the result.

    Returns the number of steps.
    """
    whole = prepared()
    before = whole.steps
    run(work(whole))
    steps = whole.steps - before
    check(whole)
    modes = list(PowerCut)
    for step in range(1, steps + 1):
        machine = prepared()
        machine.crash_at = machine.steps + step
        with contextlib.suppress(CrashError):
            run(work(machine))
        machine.crash_at = -1
        machine.cut_power(random.Random(step), modes[step % len(modes)])
        check(machine)
    return steps


def entries(shard: ShardId, names: list[str], *, epoch: int = 1, first: int = 2) -> list[LogEntry]:
    """Return entries that register instances of session "s", one each."""
    return [
        LogEntry(shard, epoch, first + number, encode(registered("s", name)))
        for number, name in enumerate(names)
    ]


def start_of(shard: ShardId, epoch: int = 1, revision: int = 1) -> LogEntry:
    """Return the first entry of an epoch."""
    return LogEntry(shard, epoch, revision, encode(epoch_started(1)))


async def make_node(
    machine: StoppedMachine,
    records: list[LogEntry],
    *,
    snapshots: list[ShardState] | None = None,
    clustered: bool = False,
    segment_bytes: int = _SEGMENT_BYTES,
    path: str = DATA,
    cluster_id: bytes = b"c" * 16,
    node_id: int = 1,
) -> Identity:
    """Make the directory of a node that wrote these records and snapshots."""
    root = machine.open_disk(path)
    uuid = bytes([node_id]) * 16
    identity = Identity(cluster_id, NodeId(node_id), uuid, clustered=clustered)
    await identities.create(root, identity)
    for state in snapshots or []:
        disk = machine.open_disk(f"{path}/snapshots")
        chunks = encode_chunks(capture(state))
        await write_snapshot(disk, identity.node_uuid, state.shard, state.position, chunks)
    wal = await Wal.recover(
        machine.open_disk(f"{path}/wal"),
        identity=identity.node_uuid,
        on_record=lambda record: None,
        segment_bytes=segment_bytes,
    )
    for record in records:
        # Append separately: each record proves that the previous ones were durable.
        await wal.append([record])
    await wal.mark()
    await wal.sync()
    return identity


async def recovered(machine: StoppedMachine, path: str = DATA) -> RecoveredShards:
    """Return the shards that a standalone node recovers from the directory."""
    identity = identities.read(machine.open_disk(path))
    return await recover(
        machine.open_disk(f"{path}/wal"),
        machine.open_disk(f"{path}/snapshots"),
        identity.node_uuid,
        _SEGMENT_BYTES,
        lambda progress: None,
        apply_all=True,
    )


def instances_of(state: ShardState) -> list[str]:
    return [name for service in state.services.values() for name in service.instances]


def digests(states: list[ShardState]) -> dict[int, list[bytes]]:
    """Return a digest of each non-empty shard, ignoring its epoch history."""
    return {
        state.shard: digest_chunks(without_history(state)) for state in states if state.instances
    }


def without_history(state: ShardState) -> ShardState:
    state.epoch_starts.clear()
    return state


assert SHARD < OTHER < SHARDS
