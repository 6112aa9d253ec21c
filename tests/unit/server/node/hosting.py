"""One node's shards over an in-memory log; tests act as the peers and the controller.

Cores, drivers and metadata are real; the fake links and controller record their messages.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Callable, Coroutine, Iterable, Sequence
from contextlib import asynccontextmanager
from typing import Any, TypeVar, cast

from support.builders import epoch_started, registered
from support.nodes import run_world

from ssgovern.core.controller.codec import encode_entry
from ssgovern.core.controller.rows import PlacementRow
from ssgovern.core.controller.state import (
    Change,
    ClusterSettings,
    Founded,
    NodeRegistered,
    NodeRow,
    Record,
    RowsChanged,
)
from ssgovern.core.registry.snapshot import capture, encode_chunks
from ssgovern.core.registry.state import ShardState
from ssgovern.core.replication.codec import (
    SnapshotAssembler,
    decode_batch,
    encode_batch,
    encode_snapshot_pieces,
)
from ssgovern.core.replication.messages import (
    Appended,
    AppendEntries,
    InstallSnapshot,
    Message,
    ShardEntry,
)
from ssgovern.core.replication.proposals import Proposal
from ssgovern.core.replication.shard_log import ShardLog
from ssgovern.core.storage.format import COMMITTED, LogEntry
from ssgovern.core.storage.wal import Wal
from ssgovern.errors import DiskFullError, SsGovernError
from ssgovern.model import ORIGIN, LogPosition, NodeId, Outcome, ShardId
from ssgovern.server.components import make_part
from ssgovern.server.node.membership.metadata import Metadata, MetadataChange
from ssgovern.server.node.shards.applier import Applier
from ssgovern.server.node.shards.host import ShardHost
from ssgovern.server.node.shards.hosted import HostedShard, HostedShards
from ssgovern.server.node.shards.log_driver import LogDriver
from ssgovern.server.node.shards.placement import ShardPlacement
from ssgovern.wire.frames import MessageType
from ssgovern.wire.records import encode_record

ME = NodeId(1)
PEER = NodeId(2)
THIRD = NodeId(3)
SHARDS = 4
SHARD = ShardId(0)
OTHER = ShardId(1)
LEASE_MS = 3_000.0

M = TypeVar("M", bound=Message)


class FakeWal:
    """An in-memory log with latency that can simulate a full disk."""

    def __init__(self) -> None:
        self.written: list[LogEntry] = []
        self.full = False
        self.takes_s = 0.001
        self.refused = 0
        self.size_bytes = 0
        self.segments = (None,)

    async def append(self, entries: Sequence[LogEntry], *, sync: bool = True) -> None:
        await asyncio.sleep(self.takes_s)
        if self.full:
            self.refused += 1
            raise DiskFullError("full")
        self.written += entries

    async def mark(self) -> None:
        await asyncio.sleep(self.takes_s)

    def of(self, shard: ShardId) -> list[tuple[int, int, int]]:
        """Return kind, epoch and revision of a shard's records, except commit markers."""
        return [
            (entry.kind, entry.epoch, entry.revision)
            for entry in self.written
            if entry.shard == shard and entry.kind != COMMITTED
        ]


class FakeLinks:
    """Records sent messages; paced sends wait until the gate is open."""

    def __init__(self) -> None:
        self.sent: list[tuple[NodeId, int, bytes]] = []
        self.paced: list[tuple[NodeId, list[bytes]]] = []
        self.gate = asyncio.Event()
        self.gate.set()
        self.open = True

    def send(self, node: NodeId, type_: int, body: bytes) -> bool:
        if self.open:
            self.sent.append((node, type_, body))
        return self.open

    async def send_paced(self, node: NodeId, type_: int, bodies: Iterable[bytes]) -> bool:
        await self.gate.wait()
        self.paced.append((node, list(bodies)))
        return True


class FakeRegistry:
    """Records the shard events that the service layer receives, in order."""

    def __init__(self, states: list[ShardState]) -> None:
        self._states = states
        self.story: list[str] = []
        self.began: list[ShardId] = []
        self.ended: list[ShardId] = []
        self.applied: list[ShardId] = []

    def take_changes(self, shards: Iterable[ShardId]) -> list[Any]:
        self.applied += shards
        return []

    def become_primary(self, shards: Iterable[ShardId], now_ms: float) -> None:
        self.began += shards

    def lose_primary(self, shards: Iterable[ShardId]) -> None:
        self.ended += shards

    def adopt_shard(self, shard: ShardId, state: ShardState) -> None:
        self._states[shard] = state
        self.story.append(f"adopt {shard} at {state.position.revision}")

    def resume_shard(self, shard: ShardId) -> None:
        self.story.append(f"resume {shard}")

    def drop_shard(self, shard: ShardId) -> None:
        self._states[shard] = ShardState(shard, make_part)
        self.story.append(f"drop {shard}")


class Asked:
    """A waiter that was answered at most once."""

    def __init__(self) -> None:
        self.outcome: Outcome | None = None

    def on_outcome(self, proposal: Proposal, outcome: Outcome) -> None:
        assert self.outcome is None, f"{proposal!r} was answered twice"
        self.outcome = outcome

    @property
    def error(self) -> SsGovernError | None:
        assert self.outcome is not None, "nobody answered"
        return self.outcome.error


class Hosting:
    """A node's shards. `run` with the body of a test."""

    def __init__(self, logs: Sequence[ShardLog] | None, promises: dict[int, int]) -> None:
        self.metadata = Metadata(SHARDS)
        self.states = [ShardState(ShardId(shard), make_part) for shard in range(SHARDS)]
        self.logs = list(logs or [ShardLog(ShardId(n), ORIGIN) for n in range(SHARDS)])
        self.wal = FakeWal()
        self.links = FakeLinks()
        self.registry = FakeRegistry(self.states)
        self.kept: list[tuple[ShardId, LogPosition]] = []
        self.snapshots_full = False
        self.asked: list[tuple[int, bytes]] = []
        self.answer: Callable[[int, bytes], Coroutine[Any, Any, bytes]] = self._granted
        self.began = self.registry.began
        self.ended = self.registry.ended
        self.applied = self.registry.applied
        self._assembler = SnapshotAssembler(ME)
        shards = HostedShards(ME, self.metadata, self.states, self.logs, promises)
        self.driver = LogDriver(
            cast("Wal", self.wal), shards.primaries, ME, failpoint=lambda _name: None
        )
        self.placement = ShardPlacement(shards)
        self.host = ShardHost(
            shards,
            self.driver,
            Applier(shards, self.registry, lambda _changes: None),
            self,
            links=self.links,
            ask_controller=self._ask,
            flush_replies=lambda: None,
            wall_ms=lambda: 1000,
        )
        self.metadata.listeners.append(self._on_metadata)

    def __getitem__(self, shard: ShardId) -> HostedShard:
        return self.host.hosted[shard]

    # --- injected dependencies -------------------------------------------------------------

    async def _ask(self, type_: int, body: bytes, deadline: float) -> bytes:
        self.asked.append((type_, body))
        return await self.answer(type_, body)

    async def _granted(self, type_: int, body: bytes) -> bytes:
        return b""

    async def keep(self, shard: ShardId, position: LogPosition, chunks: Sequence[bytes]) -> None:
        await asyncio.sleep(0.001)
        if self.snapshots_full:
            raise DiskFullError("full")
        self.kept.append((shard, position))

    async def settle(self, shard: ShardId, position: LogPosition) -> None:
        assert self.kept[-1] == (shard, position)

    def _on_metadata(self, change: MetadataChange) -> None:
        self.host.on_rows_changed(change.shards)

    # --- controller actions ----------------------------------------------------------------

    def agree(self, change: Change | None = None, **rows: PlacementRow) -> None:
        """Append a record to the metadata; `s3=row(...)` is a row of shard 3."""
        changed = tuple((ShardId(int(name[1:])), new) for name, new in rows.items())
        body = encode_entry([Record("why", change or RowsChanged(), changed)])
        assert self.metadata.apply(self.metadata.index + 1, body)

    def found(self, nodes: int = 3, *, min_in_sync: int = 1) -> None:
        """Found a cluster of nodes with session 1 each, this one with a lease."""
        self.agree(Founded(b"a cluster's id..", ClusterSettings(min_in_sync=min_in_sync)))
        for number in range(1, nodes + 1):
            self.agree(NodeRegistered(member(number)))
        self.host.on_session(1)
        self.lease()

    def lease(self) -> None:
        self.host.on_lease(asyncio.get_running_loop().time() * 1000.0 + LEASE_MS)

    # --- peer actions ----------------------------------------------------------------------

    def tell(self, *messages: Message) -> None:
        """Deliver messages from a peer, as one socket read."""
        source = cast("NodeId", getattr(messages[0], "source"))  # noqa: B009
        self.host.on_replication(source, encode_batch(1, messages))
        self.host.flush()

    def append(
        self, epoch: int, prev: LogPosition, *names: str, committed: int = 0, source: NodeId = PEER
    ) -> None:
        """Deliver registrations to append after `prev`; "" stands for an epoch start."""
        entries = [
            ShardEntry(epoch, prev.revision + number, body_of(name))
            for number, name in enumerate(names, 1)
        ]
        self.tell(AppendEntries(SHARD, source, epoch, prev, entries, committed))

    def snapshot(
        self,
        epoch: int,
        state: ShardState,
        source: NodeId = PEER,
        replaces: LogPosition | None = None,
    ) -> None:
        """Deliver a snapshot of the shard from a primary."""
        captured = capture(state)
        for piece in encode_snapshot_pieces(
            state.shard, epoch, captured.position, replaces, encode_chunks(captured), transfer=1
        ):
            self.host.on_snapshot_piece(source, piece)
        self.host.flush()

    def held(self, revision: int, *, epoch: int = 1, shard: ShardId = SHARD) -> None:
        """Deliver the peer's acknowledgement of a shard's log up to `revision`."""
        version = self.metadata.state.rows[shard].version
        self.tell(Appended(shard, PEER, 1, epoch, revision, version))

    def said(self, kind: type[M], target: NodeId = PEER) -> list[M]:
        """Return the messages of one kind sent to a node, and clear all sent to it."""
        found: list[M] = []
        for node, type_, body in self.links.sent:
            if node == target and type_ == MessageType.REPLICATION:
                found += [m for m in decode_batch(ME, body).messages if isinstance(m, kind)]
        self.links.sent = [sent for sent in self.links.sent if sent[0] != target]
        return found

    def propose(self, name: str, shard: ShardId = SHARD) -> Asked:
        asked = Asked()
        self.placement.check_write(shard)
        self.driver.propose(shard, registered("s", name), asked)
        return asked

    def received(self) -> list[InstallSnapshot]:
        """Reassemble the snapshots that were sent."""
        pieces = [piece for _, row in self.links.paced for piece in row]
        return [found for piece in pieces if (found := self._assembler.add(piece)) is not None]


def member(number: int, session: int = 1) -> NodeRow:
    return NodeRow(
        NodeId(number),
        f"n{number}",
        f"10.0.0.{number}:7420",
        "",
        b"directory",
        b"boot",
        session,
    )


def row(
    *holders: int,
    primary: int = 1,
    epoch: int = 1,
    version: int = 1,
    in_sync: Sequence[int] | None = None,
    successor: int = 0,
) -> PlacementRow:
    """Return a placement row; by default all holders are in sync."""
    ids = tuple(NodeId(number) for number in holders)
    synced = ids if in_sync is None else tuple(NodeId(number) for number in in_sync)
    return PlacementRow(epoch, version, NodeId(primary), ids, synced, successor=NodeId(successor))


def body_of(name: str) -> bytes:
    """Return an encoded registration, or an epoch start if the name is empty."""
    return encode_record(registered("s", name) if name else epoch_started(2))


def state_with(revision: int, *, epoch: int = 1, shard: ShardId = SHARD) -> ShardState:
    """Return a state with `revision` entries: an epoch start, then registrations."""
    state = ShardState(shard, make_part)
    state.apply(epoch, 1, epoch_started(2))
    for number in range(2, revision + 1):
        state.apply(epoch, number, registered("s", f"i{number}"))
    return state


async def settle() -> None:
    """Wait for all local work to finish."""
    await asyncio.sleep(0.05)


async def lead(node: Hosting) -> None:
    """Let this node be the primary of the first shard, with node 2 as its replica."""
    node.found()
    node.agree(s0=row(1, 2))
    await settle()
    node.held(1)
    await settle()


@asynccontextmanager
async def hosting(
    logs: Sequence[ShardLog] | None = None, promises: dict[int, int] | None = None
) -> AsyncIterator[Hosting]:
    """Run the host and its log; an exception in either fails the test."""
    node = Hosting(logs, promises or {})
    loop = asyncio.get_running_loop()
    tasks = [loop.create_task(node.host.run_log()), loop.create_task(node.host.run())]
    await asyncio.sleep(0)
    try:
        yield node
        for task in tasks:
            if task.done():
                task.result()
        node.host.shards.validate()
    finally:
        for task in tasks:
            task.cancel()
        for task in tasks:
            with contextlib.suppress(asyncio.CancelledError):
                await task


def simulate(
    body: Callable[[Hosting], Coroutine[Any, Any, None]],
    *,
    logs: Callable[[], Sequence[ShardLog]] | None = None,
    promises: dict[int, int] | None = None,
) -> None:
    """Run `body` with the shards of a node, in virtual time."""

    async def main(_runtime: object) -> None:
        async with hosting(None if logs is None else logs(), promises) as node:
            await body(node)

    run_world(0, main)
