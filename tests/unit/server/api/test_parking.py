"""Parking recognizes idle reads, and polls at a rate that follows the heartbeats."""

from __future__ import annotations

import asyncio

import pytest

from ssgovern import limits
from ssgovern.server.api.parking import Parking, is_idle_read
from ssgovern.wire.frames import HEARTBEAT_PUSH, Kind, MessageType, encode_frame

APPLIED = encode_frame(Kind.PUSH, MessageType.APPLIED, 0, b"body")
SUBSCRIBE = encode_frame(Kind.REQUEST, MessageType.SUBSCRIBE, 1, b"body")


def test_a_read_is_idle_only_if_all_its_frames_are_whole_and_idle() -> None:
    """A request behind a report counts, or a series of subscriptions would stay parked."""
    for idle in (HEARTBEAT_PUSH, APPLIED, APPLIED + HEARTBEAT_PUSH):
        assert is_idle_read(idle)
    for busy in (b"", SUBSCRIBE, APPLIED + SUBSCRIBE, APPLIED[:-1], 100 * HEARTBEAT_PUSH):
        assert not is_idle_read(busy)


def test_each_poll_finds_about_as_many_heartbeats_at_any_rate() -> None:
    """Outside the bounds of the period, the nearest bound applies; a short interval lowers it."""

    async def periods_ms(*rates: int, interval_ms: int = 1_000) -> list[float]:
        parking, total, found = Parking(interval_ms), 0, []
        now_s = asyncio.get_running_loop().time() + 1.0
        parking.measure_rate(total, now_s)
        for rate in rates:
            total, now_s = total + 2 * rate, now_s + 2.0
            parking.measure_rate(total, now_s)
            found.append(parking.poll_ms)
        return found

    batch = limits.PARKED_HEARTBEATS_PER_POLL
    assert asyncio.run(periods_ms(250, 1_000, 20_000, 0)) == pytest.approx(
        [4 * batch, batch, limits.PARKED_POLL_MS_MIN, limits.PARKED_POLL_MS_MAX]
    )
    assert asyncio.run(periods_ms(100, interval_ms=200)) == [20]
