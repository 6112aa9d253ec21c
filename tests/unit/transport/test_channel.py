"""The client end of a connection, tested against a scripted peer."""

from __future__ import annotations

import asyncio
import gc
from collections.abc import Awaitable, Callable

import pytest
from support.waiting import now, until

from ssgovern import limits
from ssgovern.errors import (
    ClosedError,
    DeadlineExceededError,
    LimitExceededError,
    NotFoundError,
    RemoteProtocolError,
    UnavailableError,
)
from ssgovern.transport.channel import Channel, ConnectionLostError, open_channel
from ssgovern.transport.connection import FrameConnection
from ssgovern.wire.codec import encode, error_to_wire
from ssgovern.wire.frames import FLAG_MORE, Frame, Kind, MessageType, encode_frame
from ssgovern_sim.world.runtime import SimRuntime
from ssgovern_sim.world.world import World

GET = MessageType.GET


class Peer(FrameConnection):
    """Records incoming frames and replies on demand."""

    def __init__(self, peers: list[Peer]) -> None:
        super().__init__()
        self.frames: list[Frame] = []
        self.echoes = False
        peers.append(self)

    def on_frame(self, frame: Frame) -> None:
        self.frames.append(frame)
        if self.echoes:
            self.answer(frame)

    def answer(self, frame: Frame, body: bytes | None = None) -> None:
        _, _, type_, request_id, asked = frame
        reply = asked if body is None else body
        self.send(encode_frame(Kind.RESPONSE, type_, request_id, reply))


Body = Callable[[Channel, Peer, list[bytes]], Awaitable[None]]


def play(body: Body) -> None:
    """Run a test between a channel and its peer in a simulated world."""
    with World(1) as world:

        async def ask(runtime: SimRuntime) -> None:
            peers: list[Peer] = []
            pushes: list[bytes] = []
            loop = asyncio.get_running_loop()
            await loop.create_server(lambda: Peer(peers), "127.0.0.1", 7420)
            channel = await open_channel(
                "127.0.0.1", 7420, lambda type_, id_, body: pushes.append(body), deadline=now() + 3
            )
            await until(lambda: bool(peers))
            await body(channel, peers[0], pushes)

        asker = world.process("asker", ask)
        asker.start()
        assert world.run_until(lambda: not asker.alive, 60.0), "the test was stuck"
        cause = world.exits[-1].cause
        if cause is not None:
            raise cause
        assert not world.errors, [str(error) for error in world.errors]


def test_answers_find_their_requests_in_any_order() -> None:
    """Requests are pipelined and each gets the answer with its own id."""

    async def body(channel: Channel, peer: Peer, pushes: list[bytes]) -> None:
        asked = [channel.send_request(GET, b"%d" % n, now() + 5) for n in range(10)]
        await until(lambda: len(peer.frames) == 10)
        for frame in reversed(peer.frames):
            peer.answer(frame)
        assert [await answer for answer in asked] == [b"%d" % n for n in range(10)]
        assert channel.in_flight == 0

    play(body)


def test_an_answer_may_come_in_several_frames() -> None:
    """Frames flagged MORE are reassembled, even with other responses in between."""

    async def body(channel: Channel, peer: Peer, pushes: list[bytes]) -> None:
        long = channel.send_request(GET, b"long", now() + 5)
        short = channel.send_request(GET, b"short", now() + 5)
        await until(lambda: len(peer.frames) == 2)
        long_id = peer.frames[0][3]
        peer.send(encode_frame(Kind.RESPONSE, GET, long_id, b"abc", FLAG_MORE))
        peer.answer(peer.frames[1])
        peer.send(encode_frame(Kind.RESPONSE, GET, long_id, b"def"))
        assert await short == b"short"
        assert await long == b"abcdef"

    play(body)


def test_a_response_to_a_cancelled_request_is_ignored() -> None:
    """A response that races with cancellation does not reach the loop's exception handler."""

    async def body(channel: Channel, peer: Peer, pushes: list[bytes]) -> None:
        told: list[object] = []
        asyncio.get_running_loop().set_exception_handler(lambda _, context: told.append(context))
        for kind, said in (
            (Kind.ERROR, encode(error_to_wire(NotFoundError("x")))),
            (Kind.RESPONSE, b""),
        ):
            asked = channel.send_request(GET, b"", now() + 5)
            await until(lambda: bool(peer.frames))
            asked.cancel()
            channel.data_received(encode_frame(kind, GET, peer.frames.pop()[3], said))
            del asked
            gc.collect()
        assert not told
        assert channel.in_flight == 0

    play(body)


def test_an_error_frame_raises_the_documented_error() -> None:
    """An error of the node is raised with its code and fields."""

    async def body(channel: Channel, peer: Peer, pushes: list[bytes]) -> None:
        answer = channel.send_request(GET, b"", now() + 5)
        await until(lambda: bool(peer.frames))
        error = encode(error_to_wire(NotFoundError("no such service", service="x")))
        peer.send(encode_frame(Kind.ERROR, GET, peer.frames[0][3], error))
        with pytest.raises(NotFoundError, match="no such service") as caught:
            await answer
        assert caught.value.fields == {"service": "x"}

    play(body)


def test_a_deadline_ends_a_request_and_its_late_answer_is_ignored() -> None:
    """A request times out at its deadline, and the connection remains usable."""

    async def body(channel: Channel, peer: Peer, pushes: list[bytes]) -> None:
        started = now()
        with pytest.raises(DeadlineExceededError):
            await channel.request(GET, b"", started + 2)
        assert 2 <= now() - started < 2.1
        peer.answer(peer.frames[0])
        peer.echoes = True
        assert await channel.request(GET, b"next", now() + 2) == b"next"

    play(body)


def test_a_cancelled_request_leaves_nothing_behind() -> None:
    """A cancelled request frees its slot, and its late response is ignored."""

    async def body(channel: Channel, peer: Peer, pushes: list[bytes]) -> None:
        task = asyncio.ensure_future(channel.request(GET, b"", now() + 50))
        await until(lambda: bool(peer.frames))
        task.cancel()
        with pytest.raises(asyncio.CancelledError):
            await task
        assert channel.in_flight == 0
        peer.answer(peer.frames[0])
        peer.echoes = True
        assert await channel.request(GET, b"x", now() + 2) == b"x"

    play(body)


def test_a_lost_connection_reports_whether_a_request_was_sent() -> None:
    """`ConnectionLostError.sent` shows whether the request was sent before the loss."""

    async def body(channel: Channel, peer: Peer, pushes: list[bytes]) -> None:
        answer = channel.send_request(GET, b"", now() + 50)
        await until(lambda: bool(peer.frames))
        peer.abort()
        with pytest.raises(ConnectionLostError) as caught:
            await answer
        assert caught.value.sent
        assert await channel.wait_lost(5)
        with pytest.raises(ConnectionLostError) as caught:
            await channel.request(GET, b"", now() + 5)
        assert not caught.value.sent

    play(body)


def test_closing_a_lost_connection_is_harmless() -> None:
    """Failing or aborting a lost connection is harmless and keeps the original cause."""

    async def body(channel: Channel, peer: Peer, pushes: list[bytes]) -> None:
        peer.abort()
        assert await channel.wait_lost(5)
        channel.fail(ClosedError("enough"))
        channel.abort()
        assert not channel.is_open
        assert channel.local_host == ""
        assert isinstance(channel.cause, UnavailableError)

    play(body)


def test_fail_passes_its_cause_to_pending_requests() -> None:
    """Pending requests raise the error passed to `fail`."""

    async def body(channel: Channel, peer: Peer, pushes: list[bytes]) -> None:
        answer = channel.send_request(GET, b"", now() + 50)
        channel.fail(ClosedError("enough"))
        with pytest.raises(ClosedError, match="enough"):
            await answer

    play(body)


def test_in_flight_is_bounded_and_waiting_has_the_deadline() -> None:
    """A request beyond the in-flight limit waits for a slot, or times out unsent."""

    async def body(channel: Channel, peer: Peer, pushes: list[bytes]) -> None:
        most = limits.IN_FLIGHT_PER_CONNECTION_MAX
        async with asyncio.TaskGroup() as group:
            tasks = [
                group.create_task(channel.request(GET, b"%d" % n, now() + 30)) for n in range(most)
            ]
            await until(lambda: len(peer.frames) == most)
            with pytest.raises(DeadlineExceededError) as caught:
                await channel.request(GET, b"late", now() + 1)
            assert caught.value.fields["sent"] == "no"
            extra = group.create_task(channel.request(GET, b"extra", now() + 30))
            await asyncio.sleep(0.1)
            assert len(peer.frames) == most
            peer.echoes = True
            peer.answer(peer.frames[0])
            assert await extra == b"extra"
            for frame in peer.frames[1:most]:
                peer.answer(frame)
        assert [task.result() for task in tasks] == [b"%d" % n for n in range(most)]

    play(body)


def test_a_peer_that_does_not_read_holds_requests_back() -> None:
    """With the buffers full, a request waits within its deadline instead of piling up."""

    async def body(channel: Channel, peer: Peer, pushes: list[bytes]) -> None:
        assert peer.transport is not None
        peer.transport.pause_reading()
        big = b"x" * limits.FRAME_BODY_BYTES_MAX
        async with asyncio.TaskGroup() as group:
            tasks = [group.create_task(channel.request(GET, big, now() + 5)) for _ in range(6)]
            await asyncio.sleep(1)
            assert channel.outbound_bytes <= 2 * (limits.OUTBOUND_SOFT_BYTES + len(big))
            peer.echoes = True
            peer.transport.resume_reading()
            assert [await task == big for task in tasks] == [True] * 6

    play(body)


def test_too_long_a_request_is_refused_before_it_is_sent() -> None:
    """An oversized request fails locally, and the connection stays open."""

    async def body(channel: Channel, peer: Peer, pushes: list[bytes]) -> None:
        with pytest.raises(LimitExceededError):
            await channel.request(GET, bytes(limits.FRAME_BODY_BYTES_MAX + 1), now() + 5)
        assert channel.is_open

    play(body)


def test_pushes_are_handed_over_in_order() -> None:
    """Pushes are delivered in order, including those split over several frames."""

    async def body(channel: Channel, peer: Peer, pushes: list[bytes]) -> None:
        peer.send(encode_frame(Kind.PUSH, MessageType.DELTA, 0, b"1"))
        peer.send(encode_frame(Kind.PUSH, MessageType.SNAPSHOT, 0, b"2", FLAG_MORE))
        peer.send(encode_frame(Kind.PUSH, MessageType.SNAPSHOT, 0, b"3"))
        peer.send(encode_frame(Kind.PUSH, MessageType.DELTA, 0, b"4"))
        await until(lambda: len(pushes) == 3)
        assert pushes == [b"1", b"23", b"4"]

    play(body)


@pytest.mark.parametrize(
    "garbage",
    [
        b"HTTP/1.1 400 Bad Request\r\n\r\n",
        encode_frame(Kind.REQUEST, GET, 1, b""),
        encode_frame(Kind.RESPONSE, MessageType.HELLO, 1, b""),
        encode_frame(Kind.ERROR, GET, 1, b"\xff"),
    ],
    ids=["http", "a request", "another type", "unreadable error"],
)
def test_a_protocol_error_closes_the_connection(garbage: bytes) -> None:
    """A protocol error closes the connection and fails pending requests."""

    async def body(channel: Channel, peer: Peer, pushes: list[bytes]) -> None:
        answer = channel.send_request(GET, b"", now() + 50)
        await until(lambda: bool(peer.frames))
        peer.send(garbage)
        with pytest.raises(ConnectionLostError):
            await answer
        assert isinstance(channel.cause, RemoteProtocolError)
        assert not channel.is_open

    play(body)


def test_dialling_nobody_is_unavailable() -> None:
    """Dialling a closed port raises `UnavailableError`."""

    async def body(channel: Channel, peer: Peer, pushes: list[bytes]) -> None:
        with pytest.raises(UnavailableError):
            await open_channel("127.0.0.1", 1, lambda *push: None, deadline=now() + 2)

    play(body)


def test_requests_that_wait_until_they_can_be_sent_keep_their_order() -> None:
    """When writing resumes, a new request does not overtake those that were waiting."""

    async def body(channel: Channel, peer: Peer, pushes: list[bytes]) -> None:
        peer.echoes = True
        channel.pause_writing()
        async with asyncio.TaskGroup() as group:
            for number in range(3):
                group.create_task(channel.request(GET, b"%d" % number, now() + 5))
            await asyncio.sleep(0.1)
            assert not peer.frames
            channel.resume_writing()
            await channel.request(GET, b"last", now() + 5)
        assert [frame[4] for frame in peer.frames] == [b"0", b"1", b"2", b"last"]

    play(body)


def test_a_busy_channel_shares_writes_and_keeps_the_order(monkeypatch: pytest.MonkeyPatch) -> None:
    writes, send = [], FrameConnection.send

    def recording(connection: FrameConnection, data: bytes) -> None:
        writes.append(connection)
        send(connection, data)

    monkeypatch.setattr(FrameConnection, "send", recording)

    async def body(channel: Channel, peer: Peer, _pushes: list[bytes]) -> None:
        for number in range(100):
            channel.send_request(GET, bytes([number]), now() + 5)
        channel.send_all([encode_frame(Kind.PUSH, GET, 0, bytes([100]))])
        channel.send(encode_frame(Kind.PUSH, GET, 0, bytes([101])))
        channel.close()
        await until(lambda: len(peer.frames) == 102)
        assert b"".join(frame[-1] for frame in peer.frames) == bytes(range(102))
        assert writes.count(channel) < 20

    play(body)
