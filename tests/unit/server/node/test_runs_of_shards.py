"""Many shards in one message with one answer, and the way back to the general path."""

from __future__ import annotations

import asyncio

import pytest
from hosting import ME, OTHER, PEER, SHARD, THIRD, Hosting, body_of, row, settle, simulate

from ssgovern import limits
from ssgovern.core.replication.codec import PeerBatch, decode_batch, encode_short_batch
from ssgovern.core.replication.messages import Appended, AppendEntries, Fenced, Mismatch, ShardEntry
from ssgovern.core.replication.runs import Run, RunAck, encode_run, encode_run_acks
from ssgovern.model import ORIGIN, LogPosition, NodeId, ShardId
from ssgovern.server.node.shards.replication_sender import Outbox

BOTH = (SHARD, OTHER)


def run(shard: ShardId, after: int, *names: str, committed: int = 0, epoch: int = 1) -> Run:
    entries = [ShardEntry(epoch, after + at, body_of(name)) for at, name in enumerate(names, 1)]
    return shard, epoch, after, committed, entries


def tell(node: Hosting, *runs: Run) -> None:
    node.host.on_replication(PEER, encode_short_batch(1, b"".join(map(encode_run, runs)), b""))
    node.host.flush()


def answer(node: Hosting, source: NodeId, *held: RunAck, session: int = 1) -> None:
    node.host.on_replication(source, encode_short_batch(session, b"", encode_run_acks(held)))
    node.host.flush()


def batches(node: Hosting, target: NodeId = PEER) -> list[PeerBatch]:
    """Return and clear the batches sent to a node."""
    found = [decode_batch(ME, body) for to, _, body in node.links.sent if to == target]
    node.links.sent = [sent for sent in node.links.sent if sent[0] != target]
    return found


def applied(node: Hosting) -> list[int]:
    return [node.states[shard].position.revision for shard in BOTH]


async def follow(node: Hosting) -> None:
    """Make this node a replica of two shards that hold their first entry."""
    node.found()
    node.agree(s0=row(1, 2, primary=2), s1=row(1, 2, primary=2))
    for shard in BOTH:
        node.tell(AppendEntries(shard, PEER, 1, ORIGIN, [ShardEntry(1, 1, body_of(""))], 1))
    await settle()
    node.links.sent.clear()


async def lead(node: Hosting) -> None:
    """Make this node the primary of two shards; only one of their replicas accepts runs."""
    node.found()
    node.agree(s0=row(1, 2, 3), s1=row(1, 2, 3))
    for _ in range(2):
        await settle()
        for source in (PEER, THIRD):
            node.tell(*(Appended(shard, source, 1, 1, 1, 1) for shard in BOTH))
    await settle()
    node.links.sent.clear()


def test_a_batch_is_one_message_for_each_node() -> None:
    """Each replica gets one message for all shards."""

    async def body(node: Hosting) -> None:
        await lead(node)
        asked = [node.propose("a", shard) for shard in BOTH]
        await settle()
        [first], [second] = batches(node), batches(node, THIRD)
        assert [entry[:4] for entry in first.runs] == [(SHARD, 1, 1, 1), (OTHER, 1, 1, 1)]
        assert (first.messages, second.runs) == ([], first.runs)
        answer(node, PEER, *((shard, 1, 2, 1) for shard in BOTH))
        assert applied(node) == [1, 1]
        node.tell(*(Appended(shard, THIRD, 1, 1, 2, 1) for shard in BOTH))
        assert [waiter.error for waiter in asked] == [None, None]
        await settle()
        [news] = batches(node)
        assert news.runs == [(shard, 1, 2, 2, []) for shard in BOTH]

    simulate(body)


@pytest.mark.parametrize(
    ("epoch", "held", "session"), [(0, 2, 1), (1, 3, 1), (1, 2, 0), (1, 2, 2)], ids=str
)
def test_a_foreign_answer_commits_nothing(epoch: int, held: int, session: int) -> None:
    """An answer counts only for this epoch, the member's session, and entries that were sent."""

    async def body(node: Hosting) -> None:
        await lead(node)
        asked = node.propose("a")
        await settle()
        node.tell(Appended(SHARD, THIRD, 1, 1, 2, 1))
        answer(node, PEER, (SHARD, epoch, held, 1), session=session)
        assert asked.outcome is None

    simulate(body)


def test_runs_get_one_answer_after_their_write() -> None:
    """A replica answers all runs of a message at once, and again after a reconnect."""

    async def body(node: Hosting) -> None:
        await follow(node)
        tell(node, run(SHARD, 1, "a", "b"), run(OTHER, 1, "c"))
        assert batches(node) == []
        await settle()
        expected = [PeerBatch(1, [], [], [(SHARD, 1, 3, 1), (OTHER, 1, 2, 1)])]
        assert batches(node) == expected
        node.host.on_link(PEER)
        assert batches(node) == expected
        assert applied(node) == [1, 1]
        tell(node, run(SHARD, 3, committed=9), run(OTHER, 2, committed=2))
        assert applied(node) == [3, 2]
        await settle()
        assert batches(node) == []

    simulate(body)


def test_a_commit_waits_for_the_write_before_it() -> None:
    """With reduced acks a commit may arrive before the local write; it is applied after it."""

    async def body(node: Hosting) -> None:
        await follow(node)
        tell(node, run(SHARD, 1, "a"))
        tell(node, run(SHARD, 2, committed=2))
        assert applied(node) == [1, 1]
        await settle()
        assert applied(node) == [2, 1]

    simulate(body)


def test_an_unusual_run_takes_the_general_path() -> None:
    """A gap, an old epoch and a tail of another epoch are rejected, each for its own shard."""

    async def body(node: Hosting) -> None:
        await follow(node)
        tell(node, run(SHARD, 5, "gap"), run(OTHER, 1, "a"))
        await settle()
        mismatch, held = batches(node)
        assert [type(message) for message in mismatch.messages] == [Mismatch]
        assert held.held == [(OTHER, 1, 2, 1)]
        node.agree(s0=row(1, 2, primary=2, epoch=2, version=2))
        await settle()
        tell(node, run(SHARD, 1, "old"), run(SHARD, 1, "new", epoch=2))
        await settle()
        [batch] = batches(node)
        assert [type(message) for message in batch.messages] == [Mismatch, Fenced]
        assert node[SHARD].log.tail == LogPosition(1, 1)

    simulate(body)


def test_a_full_disk_rolls_runs_back() -> None:
    """Runs that do not fit are neither answered nor applied, and are accepted when resent."""

    async def body(node: Hosting) -> None:
        await follow(node)
        runs = [run(shard, 1, "a", committed=2) for shard in BOTH]
        node.wal.full = True
        tell(node, *runs)
        await settle()
        assert (batches(node), applied(node)) == ([], [1, 1])
        node.wal.full = False
        tell(node, *runs)
        await settle()
        assert (len(batches(node)), applied(node)) == (1, [2, 2])

    simulate(body)


def test_a_hung_disk_queues_a_bounded_number_of_runs() -> None:
    """Runs beyond the backlog limit are dropped; the primary resends them."""

    async def body(node: Hosting) -> None:
        await follow(node)
        for after in range(1, 2 * limits.REPLICATION_BACKLOG_MAX):
            tell(node, run(SHARD, after, "a"))
        assert node[SHARD].log.tail_revision == 1 + limits.REPLICATION_BACKLOG_MAX
        await asyncio.sleep(0.1)

    simulate(body)


def test_long_runs_are_split_over_frames() -> None:
    """No frame of several runs exceeds the target size, and their order is kept."""

    async def body(node: Hosting) -> None:
        entries = [ShardEntry(1, 2, bytes(limits.REPLICATION_BATCH_BYTES // 3))]
        runs = [((ShardId(shard), 1, 1, 1, entries), [PEER]) for shard in range(7)]
        Outbox(ME, node.links, lambda: 1).flush(runs)
        assert max(len(sent[2]) for sent in node.links.sent) < limits.REPLICATION_BATCH_BYTES
        assert [entry[0] for batch in batches(node) for entry in batch.runs] == list(range(7))

    simulate(body)
