"""The Raft driver of one candidate, on a simulated machine with scripted peers."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence

import pytest

from ssgovern import limits
from ssgovern.core.controller.log import MetadataEntry
from ssgovern.core.raft import Message, Raft, RaftConfig, RaftEntry, SafetyViolationError, Snapshot
from ssgovern.core.raft.messages import (
    Append,
    AppendAnswer,
    Heartbeat,
    HeartbeatAnswer,
    PreVote,
    PreVoteAnswer,
    SnapshotPiece,
    TimeoutNow,
    Vote,
    VoteAnswer,
)
from ssgovern.errors import (
    FencedError,
    InvalidArgumentError,
    LimitExceededError,
    NotControllerError,
    OverloadedError,
    RemoteProtocolError,
    UnavailableError,
)
from ssgovern.model import NodeId
from ssgovern.server.node.candidate.raft_codec import decode_messages, encode_messages
from ssgovern.server.node.candidate.raft_driver import SETTINGS, RaftDriver
from ssgovern.server.node.candidate.raft_storage import RaftStorage
from ssgovern_sim.world.runtime import SimRuntime
from ssgovern_sim.world.world import World

CLUSTER = b"test"
ME = NodeId(1)
PEER = NodeId(2)
THIRD = NodeId(3)


class Stage:
    """A driver, with the messages it sent and the callbacks it made."""

    def __init__(self, runtime: SimRuntime, voters: tuple[NodeId, ...]) -> None:
        self.runtime = runtime
        self.voters = voters
        self.said: list[Message] = []
        self.told: list[MetadataEntry | tuple[int, bool]] = []
        self.obedient = True
        """Whether the peers grant its votes and accept its appends."""
        self.driver: RaftDriver

    async def open(self) -> None:
        storage, recovered = await RaftStorage.open(
            self.runtime.open_disk("metadata"),
            self.runtime.open_disk("metadata-snapshots"),
            bytes(16),
            first=Snapshot(config=RaftConfig(self.voters)),
        )
        core = Raft(
            CLUSTER, ME, self.runtime.rng.randrange, **recovered._asdict(), settings=SETTINGS
        )
        self.driver = RaftDriver(
            core,
            storage,
            self.runtime,
            send=self._send,
            on_applied=self._on_applied,
            on_restored=self.told.append,
            on_role=lambda: self.told.append((self.driver.term, self.driver.is_leader)),
            snapshot=lambda: b"state at %d" % self.driver.applied_index,
        )

    def _on_applied(self, entries: Sequence[MetadataEntry]) -> None:
        self.told += entries

    def _send(self, node: NodeId, body: bytes) -> bool:
        messages = decode_messages(body)
        self.said += messages
        if self.obedient:
            for message in messages:
                answer = obey(message)
                if answer is not None:
                    # Reply later: a real peer never responds from within our send call.
                    asyncio.get_running_loop().call_later(0.001, self.hear, answer)
        return True

    def hear(self, *messages: Message) -> None:
        self.driver.receive(messages[0].source, encode_messages(messages))

    async def lead(self) -> int:
        """Wait until the driver is the leader, and return its applied index."""
        while not self.driver.is_leader:
            await asyncio.sleep(0.1)
        return self.driver.applied_index


def obey(message: Message) -> Message | None:
    """Return the reply of a follower that accepts everything."""
    ends = (message.cluster, message.target, message.source, message.term)
    match message:
        case PreVote():
            return PreVoteAnswer(*ends, granted=True)
        case Vote():
            return VoteAnswer(*ends, granted=True)
        case Append():
            last = message.prev_index + len(message.entries)
            return AppendAnswer(*ends, ok=True, index=last, hint_index=0, hint_term=0)
        case Heartbeat():
            return HeartbeatAnswer(*ends, round=message.round, tick=message.tick)
        case _:
            return None


Play = Callable[[Stage], Awaitable[None]]


def act(play: Play, *voters: NodeId, seconds: float = 60.0) -> World:
    """Run a scenario against a driver, and re-raise any error from either."""
    raised: list[BaseException] = []
    done: list[bool] = []

    async def main(runtime: SimRuntime) -> None:
        stage = Stage(runtime, voters or (ME,))
        await stage.open()

        async def played(serving: asyncio.Task[None]) -> None:
            try:
                await play(stage)
            finally:
                serving.cancel()

        try:
            async with asyncio.TaskGroup() as group:
                serving = group.create_task(stage.driver.run())
                group.create_task(played(serving))
        except BaseExceptionGroup as failures:
            raised.append(failures)
        done.append(True)

    with World(0) as world:
        process = world.process("node", main)
        process.start()
        assert world.run_until(lambda: bool(done), seconds), "the play did not end"
    assert world.errors == []
    if raised:
        raise raised[0]
    return world


def test_a_sole_voter_leads_and_appends() -> None:
    """A sole voter elects itself, and an append returns once the entry is applied."""

    async def play(stage: Stage) -> None:
        after = await stage.lead()
        assert stage.told[-1] == (stage.driver.term, True)
        index = await stage.driver.append(b"one", after=after)
        assert stage.told[-1] == MetadataEntry(index, b"one")
        assert stage.driver.read(0) == [MetadataEntry(1, b""), MetadataEntry(2, b"one")]

    act(play)


def test_only_one_append_succeeds_after_an_index() -> None:
    """Of two concurrent appends after the same index, the second is fenced."""

    async def play(stage: Stage) -> None:
        after = await stage.lead()
        async with asyncio.TaskGroup() as group:
            first = group.create_task(stage.driver.append(b"one", after=after))
            await asyncio.sleep(0)
            with pytest.raises(FencedError):
                await stage.driver.append(b"two", after=after)
        with pytest.raises(FencedError):
            await stage.driver.append(b"three", after=first.result() + 1)
        assert stage.driver.read(after) == [MetadataEntry(first.result(), b"one")]

    act(play)


def test_membership_entries_do_not_fence_an_append() -> None:
    """A membership change between two records does not fence the second."""

    async def play(stage: Stage) -> None:
        after = await stage.lead()
        changed = await stage.driver.change_members([ME], [PEER])
        assert await stage.driver.append(b"one", after=after) == changed + 1
        assert stage.driver.learners == (PEER,)

    act(play)


def test_limits_and_refusals_are_errors() -> None:
    """Each invalid request raises a specific error and appends nothing."""

    async def play(stage: Stage) -> None:
        with pytest.raises(FencedError):
            await stage.driver.append(b"early", after=0)
        with pytest.raises(NotControllerError):
            await stage.driver.confirm_read()
        after = await stage.lead()
        with pytest.raises(LimitExceededError):
            await stage.driver.append(bytes(limits.METADATA_ENTRY_BYTES_MAX + 1), after=after)
        with pytest.raises(InvalidArgumentError, match="voters"):
            await stage.driver.change_members([])
        with pytest.raises(InvalidArgumentError, match="caught up"):
            await stage.driver.change_members([ME, PEER])
        with pytest.raises(InvalidArgumentError, match="not a voter"):
            await stage.driver.transfer(PEER)
        assert stage.driver.applied_index == after

    act(play)


def test_heartbeats_are_sent_during_a_sync() -> None:
    """Heartbeats continue during a slow fsync, while the append waits for it."""

    async def play(stage: Stage) -> None:
        after = await stage.lead()
        stage.runtime.process.machine.disk_timing.sync = (3.0, 3.0)
        began = len(stage.said)
        begun_at = asyncio.get_running_loop().time()
        index = await stage.driver.append(b"one", after=after)
        beats = [message for message in stage.said[began:] if isinstance(message, Heartbeat)]
        took_s = asyncio.get_running_loop().time() - begun_at
        # A majority has the entry early, but it is applied only once it is on our own disk.
        assert took_s >= 2.9
        assert len(beats) >= 2 * 25
        assert stage.driver.read(after) == [MetadataEntry(index, b"one")]

    act(play, ME, PEER, THIRD)


def test_a_vote_is_sent_after_its_sync() -> None:
    """A vote is sent only after it is on disk."""

    async def play(stage: Stage) -> None:
        stage.obedient = False
        stage.runtime.process.machine.disk_timing.sync = (0.5, 0.5)
        stage.hear(Vote(CLUSTER, PEER, ME, 7, 0, 0, transfer=True))
        await asyncio.sleep(0.4)
        assert stage.said == []
        await asyncio.sleep(0.2)
        assert stage.said == [VoteAnswer(CLUSTER, ME, PEER, 7, granted=True)]

    act(play, ME, PEER, THIRD)


def test_a_stalled_loop_ticks_once() -> None:
    """A one-minute stall counts as a single tick and triggers no election."""

    async def play(stage: Stage) -> None:
        stage.obedient = False
        beat = Heartbeat(CLUSTER, PEER, ME, 1, 0, 0, 0)
        for _ in range(30):
            stage.hear(beat)
            await asyncio.sleep(0.3)
            if stage.runtime.process.world.now < 5.0:
                process = stage.runtime.process
                process.world.after(0.0, process.pause)
                process.world.after(60.0, process.resume)
                await asyncio.sleep(0.01)
        assert (stage.driver.term, stage.driver.leader_id) == (1, PEER)
        assert not [message for message in stage.said if isinstance(message, PreVote)]

    act(play, ME, PEER, THIRD, seconds=200.0)


def test_an_append_without_a_quorum_has_unknown_outcome() -> None:
    """A leader without a quorum steps down and reports its append's outcome as unknown."""

    async def play(stage: Stage) -> None:
        after = await stage.lead()
        stage.obedient = False
        with pytest.raises(UnavailableError, match="may or may not be committed"):
            await stage.driver.append(b"one", after=after)
        assert not stage.driver.is_leader

    act(play, ME, PEER, THIRD)


def test_an_append_that_was_replaced_is_fenced() -> None:
    """An append fails with `FencedError` if the next leader overwrites its entry."""

    async def play(stage: Stage) -> None:
        after = await stage.lead()
        term = stage.driver.term
        stage.obedient = False
        async with asyncio.TaskGroup() as group:
            appending = group.create_task(refused(stage.driver.append(b"one", after=after)))
            await asyncio.sleep(0.05)
            theirs = RaftEntry(after + 1, term + 1, b"other")
            stage.hear(
                Append(CLUSTER, PEER, ME, term + 1, after, term, (theirs,), commit=after + 1)
            )
        assert appending.result() is FencedError
        assert stage.driver.read(after) == [MetadataEntry(after + 1, b"other")]

    act(play, ME, PEER, THIRD)


def test_a_reelected_leader_reuses_lost_indexes() -> None:
    """A re-elected leader can append at an index where its earlier append was lost."""

    async def play(stage: Stage) -> None:
        after = await stage.lead()
        term = stage.driver.term
        stage.obedient = False
        async with asyncio.TaskGroup() as group:
            lost = [
                group.create_task(
                    refused(stage.driver.append(b"%d" % number, after=after + number))
                )
                for number in range(3)
            ]
            await asyncio.sleep(0.05)
            theirs = RaftEntry(after + 1, term + 1, b"other")
            stage.hear(Append(CLUSTER, PEER, ME, term + 1, after, term, (theirs,), commit=after))
            stage.obedient = True
            again = await stage.lead()
            assert again == after + 2
            assert await stage.driver.append(b"next", after=again) == after + 3
        assert [task.result() for task in lost] == [FencedError] * 3
        assert stage.driver.read(again) == [MetadataEntry(after + 3, b"next")]

    act(play, ME, PEER, THIRD)


async def refused(append: Awaitable[int]) -> type[Exception]:
    try:
        await append
    except (FencedError, UnavailableError) as error:
        return type(error)
    raise AssertionError("it was appended")


def test_a_restart_begins_from_the_snapshot() -> None:
    """A long log is compacted into a snapshot, which is restored first after a restart."""

    async def play(stage: Stage) -> None:
        after = await stage.lead()
        for _ in range(limits.METADATA_LOG_ENTRIES_MAX + 5):
            after = await stage.driver.append(b"x", after=after)
        await asyncio.sleep(1.0)
        assert stage.driver.read(0) is None
        assert stage.driver.read(after - 1) == [MetadataEntry(after, b"x")]
        again = Stage(stage.runtime, (ME,))
        await again.open()
        serving = asyncio.get_running_loop().create_task(again.driver.run())
        await again.lead()
        serving.cancel()
        snapshot, *entries = [event for event in again.told if isinstance(event, MetadataEntry)]
        assert snapshot.body == b"state at %d" % snapshot.index
        assert [entry.index for entry in entries[:2]] == [snapshot.index + 1, snapshot.index + 2]

    act(play)


def test_an_installed_snapshot_is_handed_out() -> None:
    """An installed snapshot is delivered to the owner before the entries that follow it."""

    async def play(stage: Stage) -> None:
        stage.obedient = False
        ends = (CLUSTER, PEER, ME, 3)
        config = RaftConfig((ME, PEER, THIRD))
        stage.hear(SnapshotPiece(*ends, 50, 2, config, 0, b"their state", done=True))
        theirs = RaftEntry(51, 3, b"more")
        stage.hear(Append(*ends, 50, 2, (theirs,), commit=51))
        await asyncio.sleep(0.2)
        told = [event for event in stage.told if isinstance(event, MetadataEntry)]
        assert told == [MetadataEntry(50, b"their state"), MetadataEntry(51, b"more")]
        assert stage.driver.applied_index == 51

    act(play, ME, PEER, THIRD)


def test_a_read_needs_a_fresh_quorum() -> None:
    """A read is confirmed only by a fresh quorum, and fails when the leader steps down."""

    async def play(stage: Stage) -> None:
        after = await stage.lead()
        assert await stage.driver.confirm_read() == after
        assert stage.driver.confirmed_at > 0.0
        stage.obedient = False
        with pytest.raises(NotControllerError):
            await stage.driver.confirm_read()
        assert stage.driver.confirmed_at == 0.0

    act(play, ME, PEER, THIRD)


def test_leadership_is_handed_over() -> None:
    """A transfer rejects appends and completes when the target becomes the leader."""

    async def play(stage: Stage) -> None:
        await stage.lead()
        async with asyncio.TaskGroup() as group:
            handing = group.create_task(stage.driver.transfer(THIRD))
            await asyncio.sleep(0.05)
            with pytest.raises(OverloadedError):
                await stage.driver.append(b"late", after=stage.driver.applied_index)
            term = stage.driver.term + 1
            stage.hear(Heartbeat(CLUSTER, THIRD, ME, term, 0, 0, 0))
        assert handing.result()
        assert stage.driver.leader_id == THIRD

    act(play, ME, PEER, THIRD)


def test_a_leader_whose_disk_is_stuck_lets_another_lead() -> None:
    """A leader with a stuck disk transfers leadership, even if a background write hung."""

    async def play(stage: Stage) -> None:
        after = await stage.lead()
        await asyncio.sleep(0.5)
        timing = stage.runtime.process.machine.disk_timing
        timing.slow_probability, timing.slow = 1.0, (20.0, 20.0)
        await asyncio.sleep(1.0)
        append = asyncio.create_task(refused(stage.driver.append(b"late", after=after)))
        await asyncio.sleep(limits.DISK_STUCK_MS / 1000.0 + 0.5)
        assert any(isinstance(message, TimeoutNow) for message in stage.said)
        append.cancel()

    act(play, ME, PEER, THIRD)


def test_a_timed_out_transfer_keeps_the_leader() -> None:
    """After a transfer times out, the leader accepts appends again."""

    async def play(stage: Stage) -> None:
        after = await stage.lead()
        assert not await stage.driver.transfer(THIRD)
        await stage.driver.append(b"on", after=after)

    act(play, ME, PEER, THIRD)


def test_messages_with_a_wrong_source_are_rejected() -> None:
    """A message that is malformed or not from the link's peer is a protocol error."""

    async def play(stage: Stage) -> None:
        beat = Heartbeat(CLUSTER, THIRD, ME, 1, 0, 0, 0)
        with pytest.raises(RemoteProtocolError):
            stage.driver.receive(PEER, encode_messages([beat]))
        with pytest.raises(RemoteProtocolError):
            stage.driver.receive(PEER, b"\xff")
        assert stage.driver.leader_id is None

    act(play, ME, PEER, THIRD)


def test_a_safety_violation_stops_the_driver() -> None:
    """A second leader in one term stops the driver with `SafetyViolationError`."""

    async def play(stage: Stage) -> None:
        stage.hear(Heartbeat(CLUSTER, PEER, ME, 1, 0, 0, 0))
        stage.hear(Heartbeat(CLUSTER, THIRD, ME, 1, 0, 0, 0))
        stage.said.clear()
        stage.hear(Heartbeat(CLUSTER, PEER, ME, 1, 0, 0, 0))
        await asyncio.sleep(5.0)
        assert stage.said == []

    with pytest.raises(BaseExceptionGroup) as caught:
        act(play, ME, PEER, THIRD)
    assert caught.group_contains(SafetyViolationError)


def test_messages_are_sent_in_frames_of_bounded_size() -> None:
    """Large batches are split into bounded frames, so heartbeats are not delayed for long."""

    async def play(stage: Stage) -> None:
        sizes: list[int] = []
        after = await stage.lead()
        stage.obedient = False
        send = stage.driver._send_body

        def measure(node: NodeId, body: bytes) -> bool:
            sizes.append(len(body))
            return send(node, body)

        stage.driver._send_body = measure
        async with asyncio.TaskGroup() as group:
            for number in range(20):
                body = bytes(60_000)
                group.create_task(refused(stage.driver.append(body, after=after + number)))
        assert max(sizes) <= limits.FRAME_CHUNK_BYTES + 1000
        assert sum(sizes) > 20 * 60_000

    act(play, ME, PEER, THIRD)
