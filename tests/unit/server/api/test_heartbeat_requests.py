"""Heartbeats at a node: one-way beats, and the quiet time of connections that only follow."""

from __future__ import annotations

import asyncio

import pytest
from support.nodes import Raw, Stage, simulate
from support.waiting import now

from ssgovern.errors import ErrorCode
from ssgovern.wire.frames import HEARTBEAT_PUSH, Kind, MessageType, encode_frame
from ssgovern.wire.pb import native_pb2


async def quiet_ms(raw: Raw, *, only_follows: bool = True) -> int:
    request = native_pb2.HeartbeatRequest(only_follows=only_follows)
    answer = await raw.ask(MessageType.HEARTBEAT, request)
    return native_pb2.HeartbeatResponse.FromString(answer).quiet_ms


async def seconds_until_expiry(raw: Raw) -> int:
    began = now()
    assert await raw.closed() is ErrorCode.SESSION_UNKNOWN
    return int(now() - began + 0.1)


@pytest.mark.parametrize(
    "pieces", [[HEARTBEAT_PUSH], [HEARTBEAT_PUSH * 2], [HEARTBEAT_PUSH[:5], HEARTBEAT_PUSH[5:]]]
)
def test_one_way_beats_keep_a_session_alive(pieces: list[bytes]) -> None:
    """A one-way beat counts however it is split into reads."""

    async def body(stage: Stage) -> None:
        raw = await stage.client("a")
        await raw.register("i")
        for piece in pieces * 12:
            await raw.send(piece)
            await asyncio.sleep(1.0)
        assert await raw.ids() == ["i"]

    simulate(body)


def test_bytes_inside_a_request_are_not_a_beat() -> None:
    """A read that looks like a beat still belongs to the frame that it continues."""

    async def body(stage: Stage) -> None:
        raw = await stage.client("a")
        frame = encode_frame(Kind.REQUEST, 999, 77, HEARTBEAT_PUSH)
        await raw.send(frame.removesuffix(HEARTBEAT_PUSH))
        await asyncio.sleep(0.1)
        await raw.send(HEARTBEAT_PUSH)
        kind, _, _, request_id, _ = await raw.receive()
        assert (kind, request_id) == (Kind.ERROR, 77)

    simulate(body)


def test_a_quiet_session_expires_later() -> None:
    """A session that only follows has the follower interval on top of its time to live."""

    async def body(stage: Stage) -> None:
        raw = await stage.client("a")
        assert await quiet_ms(raw) == 20_000
        assert await seconds_until_expiry(raw) == 25

    simulate(body)


def test_a_plain_request_ends_the_quiet_time() -> None:
    """A client that resumes normal heartbeats has the normal time to live again."""

    async def body(stage: Stage) -> None:
        raw = await stage.client("a")
        await quiet_ms(raw)
        await asyncio.sleep(6.0)
        assert await quiet_ms(raw, only_follows=False) == 0
        assert await seconds_until_expiry(raw) == 5

    simulate(body)


def test_an_owner_is_never_quiet() -> None:
    """An instance ends the quiet time, the client is notified, and it cannot ask for another."""

    async def body(stage: Stage) -> None:
        raw = await stage.client("a")
        await quiet_ms(raw)
        await asyncio.sleep(6.0)
        await raw.register("i")
        kind, _, type_, _, _ = raw.pushes[0] if raw.pushes else await raw.receive()
        assert (kind, type_) == (Kind.PUSH, MessageType.HEARTBEAT)
        assert await quiet_ms(raw) == 0
        assert await seconds_until_expiry(raw) == 5

    simulate(body)
