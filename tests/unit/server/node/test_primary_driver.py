"""A primary's snapshots, controller requests and messages: deduplicated and bounded."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterable

from hosting import (
    ME,
    OTHER,
    PEER,
    SHARD,
    SHARDS,
    Asked,
    FakeLinks,
    Hosting,
    row,
    settle,
    simulate,
)
from support.builders import registered
from support.nodes import run_world

from ssgovern import limits
from ssgovern.core.replication.codec import SnapshotAssembler, decode_batch
from ssgovern.core.replication.messages import (
    Appended,
    AppendEntries,
    Message,
    Mismatch,
    ShardEntry,
)
from ssgovern.errors import FencedError, SsGovernError
from ssgovern.model import LogPosition, NodeId, ServiceKey, ShardId
from ssgovern.server.node.shards.replication_sender import ControllerRequests, Outbox
from ssgovern.wire.frames import MessageType
from ssgovern.wire.pb import peer_pb2


async def primary(node: Hosting) -> None:
    """Let this node be primary of the first shard, with node 2 as its replica."""
    node.found()
    node.agree(s0=row(1, 2))
    await settle()
    node.held(1)
    await settle()


# --- snapshots -------------------------------------------------------------------------------


def wants_snapshot(node: Hosting, epoch: int = 1) -> None:
    """Make the peer report a log that ends before this node's retained entries."""
    # A reconnected peer is probed again, and its reply must refer to that probe.
    asked = node.said(AppendEntries)[-1].prev
    node.tell(Mismatch(SHARD, PEER, 1, epoch, asked, LogPosition(0, 0), LogPosition(0, 0)))


async def forgetful(node: Hosting) -> None:
    """Make this node a primary with a compacted log, then reconnect its replica."""
    await primary(node)
    node.propose("a")
    await settle()
    node.held(2)
    await settle()
    node[SHARD].log.release(2)
    node.links.gate.clear()
    node.said(AppendEntries)
    node.host.on_link(PEER)


def test_one_snapshot_per_replica_at_a_time() -> None:
    """A replica is not sent a second snapshot while the first is still in transit."""

    async def body(node: Hosting) -> None:
        await forgetful(node)
        for _ in range(8):
            wants_snapshot(node)
            # The primary assumes that the snapshot was lost and probes the replica again.
            for _ in range(40):
                await asyncio.sleep(0.5)
                node.lease()
        leading = node[SHARD].primary
        assert leading is not None
        assert leading.story().count("node 2 needs a snapshot") > 2
        tasks = [task for task in asyncio.all_tasks() if task.get_name() == "send-shard-0"]
        assert len(tasks) == 1
        node.links.gate.set()
        await settle()
        assert [found.position for found in node.received()] == [LogPosition(1, 2)]

    simulate(body)


def test_no_snapshot_of_an_older_epoch_is_sent() -> None:
    """A queued snapshot is dropped if the primary is deposed before it is sent."""

    async def body(node: Hosting) -> None:
        await forgetful(node)
        node.host._outgoing._sending = asyncio.Semaphore(0)
        wants_snapshot(node)
        await settle()
        node.agree(s0=row(1, 2, primary=2, epoch=2, version=2))
        await settle()
        node.host._outgoing._sending.release()
        node.links.gate.set()
        await settle()
        assert not node.links.paced
        assert not [task for task in asyncio.all_tasks() if task.get_name() == "send-shard-0"]

    simulate(body)


def test_a_snapshot_to_a_removed_replica_is_aborted() -> None:
    """A snapshot transfer to a removed replica is aborted, and the receiver discards it."""

    class SlowLinks(FakeLinks):
        async def send_paced(self, node: NodeId, type_: int, bodies: Iterable[bytes]) -> bool:
            for body in bodies:
                self.paced.append((node, [body]))
                await asyncio.sleep(1.0)
            return True

    async def body(node: Hosting) -> None:
        await primary(node)
        for number in range(8):
            key = ServiceKey("prod", "g", f"service {number}")
            record = registered("s", "x" * limits.SNAPSHOT_CHUNK_BYTES, key=key)
            node.driver.propose(SHARD, record, Asked())
        await settle()
        node.held(9)
        await settle()
        node[SHARD].log.release(9)
        node.host._outgoing._links = links = SlowLinks()
        node.host.on_link(PEER)
        wants_snapshot(node)
        await asyncio.sleep(1.5)
        assert len(links.paced) == 2
        node.agree(s0=row(1, version=2))
        await asyncio.sleep(3.0)
        assert len(links.paced) == 3
        assert not [task for task in asyncio.all_tasks() if task.get_name() == "send-shard-0"]
        assembler = SnapshotAssembler(ME)
        assert [assembler.add(piece) for _, [piece] in links.paced] == [None] * 3
        assert repr(assembler) == "<SnapshotAssembler source=1 arriving=[] bytes=0>"

    simulate(body)


# --- requests to the controller --------------------------------------------------------------


def asking(body: Callable[[], Awaitable[None]]) -> None:
    async def main(_runtime: object) -> None:
        await body()

    run_world(0, main)


def test_the_newest_request_per_shard_is_sent() -> None:
    """Concurrent requests are limited, and only a shard's newest queued request is sent."""

    async def body() -> None:
        gate = asyncio.Event()
        asked: list[bytes] = []

        async def controller(type_: int, question: bytes, deadline: float) -> bytes:
            asked.append(question)
            await gate.wait()
            return b""

        requests = ControllerRequests(controller, 1.0)
        async with asyncio.TaskGroup() as group:
            for shard in range(limits.REPLICATION_REQUESTS_MAX + 1):
                requests.ask(group, 1, ShardId(shard), b"old %d" % shard, refused=_unexpected)
            await asyncio.sleep(0.1)
            assert len(asked) == limits.REPLICATION_REQUESTS_MAX
            for shard in range(limits.REPLICATION_REQUESTS_MAX + 1):
                requests.ask(group, 1, ShardId(shard), b"new %d" % shard, refused=_unexpected)
            gate.set()
        later = sorted(asked[limits.REPLICATION_REQUESTS_MAX :])
        assert later == [b"new %d" % n for n in range(limits.REPLICATION_REQUESTS_MAX + 1)]

    asking(body)


def test_a_rejected_request_can_be_retried() -> None:
    """A rejected request is reported to its caller and can be sent again."""

    async def body() -> None:
        refused: list[SsGovernError] = []

        async def controller(type_: int, question: bytes, deadline: float) -> bytes:
            raise FencedError("older")

        requests = ControllerRequests(controller, 1.0)
        for _ in range(2):
            async with asyncio.TaskGroup() as group:
                requests.ask(group, 1, SHARD, b"", refused=refused.append)
        assert len(refused) == 2

    asking(body)


def _unexpected(error: SsGovernError) -> None:
    raise AssertionError(error)


def test_a_caught_up_replica_is_proposed_as_in_sync() -> None:
    """The primary requests an in-sync change once a replica has the epoch's first entry."""

    async def body(node: Hosting) -> None:
        node.found()
        node.agree(s0=row(1, 2, in_sync=(1,)))
        await settle()
        node.held(1)
        await settle()
        ((type_, asked),) = node.asked
        assert type_ == MessageType.IN_SYNC_CHANGE
        request = peer_pb2.InSyncChangeRequest.FromString(asked)
        assert (request.shard, request.node_id, request.epoch) == (SHARD, ME, 1)

    simulate(body)


# --- messages --------------------------------------------------------------------------------


def test_messages_leave_in_their_order_in_frames_that_fit() -> None:
    """Messages too large for one frame are split over several, in order and without loss."""
    links = FakeLinks()
    outbox = Outbox(ME, links, lambda: 7)
    big = b"x" * (limits.REPLICATION_BATCH_BYTES // 3)
    for revision in range(1, 8):
        entries = [ShardEntry(1, revision, big)]
        before = LogPosition(1 if revision > 1 else 0, revision - 1)
        outbox.add(PEER, AppendEntries(SHARD, ME, 1, before, entries, 0))
    outbox.add(PEER, AppendEntries(OTHER, ME, 1, LogPosition(0, 0), [], 0))
    assert not links.sent
    outbox.flush()
    frames = [decode_batch(ME, body).messages for _, _, body in links.sent]
    assert [len(frame) for frame in frames] == [2, 2, 2, 2]
    appends = [message for frame in frames for message in frame if message.shard == SHARD]
    assert [m.prev.revision for m in appends if isinstance(m, AppendEntries)] == list(range(7))
    outbox.flush()
    assert len(links.sent) == 4


def test_unsendable_messages_are_dropped_and_counted() -> None:
    """Messages for a disconnected node are dropped and counted, since the cores resend."""
    links = FakeLinks()
    links.open = False
    outbox = Outbox(ME, links, lambda: 7)
    outbox.add(PEER, Appended(SHARD, ME, 1, 1, 1))
    outbox.flush()
    links.open = True
    outbox.flush()
    assert (outbox.dropped, links.sent) == (1, [])


def test_the_backlog_of_a_shard_without_a_role_is_bounded() -> None:
    """A shard without a role keeps only the newest messages, limited by count and bytes."""

    async def body(node: Hosting) -> None:
        big = b"x" * (limits.REPLICATION_BACKLOG_BYTES_MAX // 3)
        messages: list[Message] = [
            AppendEntries(
                SHARD, PEER, 1, LogPosition(1, number), [ShardEntry(1, number + 1, big)], 0
            )
            for number in range(1, 9)
        ]
        for message in messages:
            node.tell(message)
        kept = node[SHARD].backlog
        assert [m.prev.revision for m in kept if isinstance(m, AppendEntries)] == [7, 8]
        for _ in range(2 * limits.REPLICATION_BACKLOG_MAX):
            node.tell(Appended(SHARD, PEER, 1, 1, 1))
        assert len(kept) == limits.REPLICATION_BACKLOG_MAX

    simulate(body)


def test_messages_for_unhosted_shards_are_harmless() -> None:
    """Messages for shards that the node does not host do not prevent a later promotion."""

    async def body(node: Hosting) -> None:
        node.found()
        for shard in range(SHARDS):
            node.tell(Appended(ShardId(shard), PEER, 1, 1, 99))
        await settle()
        node.agree(s0=row(1, 2))
        await settle()
        assert node[SHARD].primary is not None

    simulate(body)
