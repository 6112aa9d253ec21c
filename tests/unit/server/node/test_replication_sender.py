"""Outgoing replication messages are batched into frames within the receiver's limits."""

from __future__ import annotations

import asyncio

from hosting import FakeLinks

from ssgovern import limits
from ssgovern.core.replication.codec import decode_batch
from ssgovern.core.replication.messages import Appended, AppendEntries, Message, ShardEntry
from ssgovern.errors import FencedError, SsGovernError
from ssgovern.model import LogPosition, NodeId, ShardId
from ssgovern.server.node.shards.replication_sender import ControllerRequests, Outbox

ME, PEER, THIRD = NodeId(1), NodeId(2), NodeId(3)
SHARD = ShardId(7)


def sent(*messages: Message) -> list[list[Message]]:
    """Send messages to a peer in one flush, and return the decoded frames."""
    links = FakeLinks()
    outbox = Outbox(ME, links, lambda: 9)
    for message in messages:
        outbox.add(PEER, message)
    outbox.flush()
    return [decode_batch(ME, body).messages for _, _, body in links.sent]


def test_no_frame_holds_more_messages_than_are_accepted() -> None:
    """Many short messages are split so that no frame exceeds the message count limit."""
    count = limits.REPLICATION_BATCH_MESSAGES_MAX + 1
    frames = sent(*(Appended(SHARD, ME, 9, 1, held) for held in range(count)))
    assert sum(map(len, frames)) == count
    assert len(frames) > 1


def test_frames_end_at_their_size_and_keep_the_order() -> None:
    """Frames are split by size and keep the order; an oversized message gets its own frame."""
    long = b"x" * (limits.REPLICATION_BATCH_BYTES // 3)
    appends = [
        AppendEntries(SHARD, ME, 1, LogPosition(1, n), [ShardEntry(1, n + 1, long)], 0)
        for n in range(1, 6)
    ]
    entries = [ShardEntry(1, 7 + n, long) for n in range(4)]
    appends.append(AppendEntries(SHARD, ME, 1, LogPosition(1, 6), entries, 0))
    frames = sent(*appends)
    assert [len(frame) for frame in frames] == [2, 2, 1, 1]
    decoded = [message for frame in frames for message in frame]
    assert [m.prev.revision for m in decoded if isinstance(m, AppendEntries)] == [1, 2, 3, 4, 5, 6]


def test_all_replicas_get_the_same_bytes() -> None:
    """An append sent to several replicas has the same bytes for each."""
    links = FakeLinks()
    outbox = Outbox(ME, links, lambda: 9)
    append = AppendEntries(SHARD, ME, 1, LogPosition(1, 1), [ShardEntry(1, 2, b"body")], 1)
    for node in (PEER, THIRD):
        outbox.add(node, append)
    outbox.flush()
    (first, _, to_peer), (second, _, to_third) = links.sent
    assert (first, second) == (PEER, THIRD)
    assert to_peer == to_third


def test_a_newer_request_follows_the_one_in_flight() -> None:
    """A newer request is sent after the one in flight, and a duplicate is not sent."""
    asked: list[bytes] = []
    refused: list[SsGovernError] = []

    async def ask(_type: int, body: bytes, _deadline: float) -> bytes:
        asked.append(body)
        await asyncio.sleep(0)
        if body == b"old":
            raise FencedError("there is a newer version")
        return b""

    async def main() -> None:
        requests = ControllerRequests(ask, 1.0)
        async with asyncio.TaskGroup() as group:
            requests.ask(group, 1, SHARD, b"old", refused.append)
            await asyncio.sleep(0)
            assert asked == [b"old"]
            requests.ask(group, 1, SHARD, b"old", refused.append)
            requests.ask(group, 1, SHARD, b"new", refused.append)

    asyncio.run(main())
    assert asked == [b"old", b"new"]
    assert len(refused) == 1
