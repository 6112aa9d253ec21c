"""Waiting for a signal, with and without a timeout."""

from __future__ import annotations

import asyncio

from ssgovern.transport.signal import Signal
from ssgovern_sim.world.runtime import SimRuntime
from ssgovern_sim.world.world import World


def test_a_waiter_is_woken_or_times_out() -> None:
    """`set` wakes all waiters, and a wait that times out first returns False."""
    answers: list[tuple[str, bool, float]] = []

    async def main(runtime: SimRuntime) -> None:
        loop, signal = asyncio.get_running_loop(), Signal()
        began = loop.time()

        async def wait(name: str, timeout_s: float | None) -> None:
            answers.append((name, await signal.wait(timeout_s), round(loop.time() - began, 2)))

        async with asyncio.TaskGroup() as group:
            for name, timeout_s in (("short", 1.0), ("long", 3.0), ("patient", None)):
                group.create_task(wait(name, timeout_s))
            await asyncio.sleep(2.0)
            signal.set()
            signal.clear()
        assert not signal.is_set()
        signal.set()
        await wait("late", 0.0)

    with World(1) as world:
        world.process("n1", main).start()
        world.run(10.0)
        assert not world.errors
    assert answers == [
        ("short", False, 1.0),
        ("long", True, 2.0),
        ("patient", True, 2.0),
        ("late", True, 2.0),
    ]


def test_a_cancelled_waiter_is_removed() -> None:
    """A task that is cancelled while it waits leaves nothing behind in the signal."""

    async def main(runtime: SimRuntime) -> None:
        signal = Signal()
        task = asyncio.create_task(signal.wait(5.0))
        await asyncio.sleep(0.1)
        assert "waiters=1" in repr(signal)
        task.cancel()
        await asyncio.sleep(0.1)
        assert task.cancelled()
        assert repr(signal) == "<Signal unset waiters=0>"

    with World(1) as world:
        world.process("n1", main).start()
        world.run(10.0)
        assert not world.errors
