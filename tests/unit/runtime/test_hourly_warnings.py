"""A lasting fault is logged once, and then once an hour."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable

import pytest

from ssgovern.runtime.hourly_warnings import HourlyWarnings
from ssgovern_sim.world.world import World


@pytest.fixture
def play(caplog: pytest.LogCaptureFixture) -> Callable[..., list[str]]:
    def played(story: Callable[[HourlyWarnings], Awaitable[None]]) -> list[str]:
        with World(0) as world:
            world.process("main", lambda _: story(HourlyWarnings(logging.getLogger("a")))).start()
            world.run(7_200.0)
        return caplog.messages

    return played


def test_alternating_faults_are_each_logged_once_an_hour(play: Callable[..., list[str]]) -> None:
    """The later line counts those that were left out."""

    async def story(faults: HourlyWarnings) -> None:
        for _ in range(70):
            for text in ("no route", "no answer"):
                faults.fault(text, "the peer: %s", text)
            await asyncio.sleep(60)

    later = " (and 59 like it in the last hour)"
    first = ["the peer: no route", "the peer: no answer"]
    assert play(story) == [*first, *(line + later for line in first)]


def test_a_fault_that_returns_is_logged_at_once(play: Callable[..., list[str]]) -> None:
    """It was over if its owner said so, or if it did not recur for some minutes."""

    async def story(faults: HourlyWarnings) -> None:
        faults.fault("down", "first")
        faults.fault("down", "left out")
        faults.clear()
        faults.fault("down", "second")
        await asyncio.sleep(600)
        faults.fault("down", "third")

    assert play(story) == ["first", "second", "third"]
