"""The push driver yields to the event loop and reaches every subscriber."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine, Iterator
from contextlib import contextmanager
from typing import Any, cast

import pytest
from support.builders import ORDERS, instance
from support.node_cores import Answer, Follower, Rig, Wire
from support.nodes import run_world

from ssgovern import limits
from ssgovern.model import LogPosition, Pattern, ServiceKey
from ssgovern.server.api.native.server import NativeServer
from ssgovern.server.node.push_driver import PushDriver
from ssgovern.server.service.applied import Wait
from ssgovern.wire.codec import key_to_wire
from ssgovern.wire.pb import native_pb2
from ssgovern_sim.world.runtime import SimRuntime


class FakeServer:
    """The part of a server that the driver uses."""

    def __init__(self) -> None:
        self.lacking: dict[Follower, None] = {}
        self.is_postponing = False

    @contextmanager
    def postpone_idle_reads(self) -> Iterator[None]:
        self.is_postponing = True
        yield
        self.is_postponing = False


class Turns:
    """Tracks the most pushes made in one loop iteration."""

    def __init__(self, rig: Rig) -> None:
        self._rig = rig
        self.most = 0

    async def run(self) -> None:
        before = self._rig.push.pushes
        while True:
            await asyncio.sleep(0)
            self.most = max(self.most, self._rig.push.pushes - before)
            before = self._rig.push.pushes


def driven(body: Callable[[Rig, PushDriver, FakeServer, Turns], Coroutine[Any, Any, None]]) -> None:
    """Run `body` beside a driver over the cores of a node, on the simulated loop."""

    async def main(runtime: SimRuntime) -> None:
        rig, server = Rig(), FakeServer()
        driver, turns = PushDriver(rig.push), Turns(rig)
        loop = asyncio.get_running_loop()
        tasks = [
            loop.create_task(driver.run(cast("NativeServer", server))),
            loop.create_task(turns.run()),
        ]
        await asyncio.sleep(0.001)
        await body(rig, driver, server, turns)
        for task in tasks:
            task.cancel()
        await asyncio.sleep(0)

    run_world(0, main)


def test_catch_up_yields_to_the_loop() -> None:
    """Catching up many subscribers makes a bounded number of pushes per loop iteration."""

    async def body(rig: Rig, driver: PushDriver, server: FakeServer, turns: Turns) -> None:
        known = {ServiceKey("prod", "default", f"s{n}"): LogPosition(1, 1) for n in range(100)}
        followers = [Follower(rig) for _ in range(40)]
        for follower in followers:
            follower.subscribe(Pattern("prod", "default", "s"), known)
            server.lacking[follower] = None
        driver.wake()
        while any(follower.behind for follower in followers):
            await asyncio.sleep(0)
        assert all(len(follower.lists) == 100 for follower in followers)
        await asyncio.sleep(0.001)
        assert turns.most <= 2 * limits.CATCH_UP_SLICE
        assert server.lacking == {}

    driven(body)


def test_a_wide_fan_out_yields_to_the_loop() -> None:
    """A change with many subscribers reaches all of them in slices, before parked reads."""

    async def body(rig: Rig, driver: PushDriver, server: FakeServer, turns: Turns) -> None:
        followers = [Follower(rig) for _ in range(2 * limits.FAN_OUT_SLICE + 10)]
        for follower in followers:
            follower.subscribe(ORDERS)
            follower.catch_up()
        await asyncio.sleep(0.001)
        turns.most = 0
        session = rig.hello("a", Wire("1"))[0]
        request = native_pb2.RegisterRequest()
        request.registrations.add(service=key_to_wire(ORDERS), instance=instance("x"))
        rig.register(session, request, Answer())
        rig.commit()
        driver.wake()
        while not all(follower.agrees(ORDERS) for follower in followers):
            if followers[0].agrees(ORDERS):
                assert server.is_postponing
            await asyncio.sleep(0)
        assert not server.is_postponing
        await asyncio.sleep(0.001)
        assert 0 < turns.most <= limits.FAN_OUT_SLICE

    driven(body)


def test_pushing_many_changes_yields_to_the_loop() -> None:
    """A batch that changes many services makes a bounded number of pushes per iteration."""

    async def body(rig: Rig, driver: PushDriver, server: FakeServer, turns: Turns) -> None:
        followers = [Follower(rig) for _ in range(10)]
        for follower in followers:
            follower.subscribe(Pattern("prod", "default", "s"))
        keys = [ServiceKey("prod", "default", f"s{number}") for number in range(200)]
        request = native_pb2.RegisterRequest()
        for key in keys:
            request.registrations.add(service=key_to_wire(key), instance=instance("x"))
        rig.register(rig.hello("a", Wire("1"))[0], request, Answer())
        rig.commit()
        driver.wake()
        while not all(follower.agrees(key) for follower in followers for key in keys):
            await asyncio.sleep(0)
        await asyncio.sleep(0.001)
        assert 0 < turns.most <= limits.FAN_OUT_SLICE

    driven(body)


def test_a_delivery_wait_times_out_under_load(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """A delivery wait ends at its deadline even if changes arrive faster than they are pushed."""
    monkeypatch.setattr(limits, "FAN_OUT_SLICE", 1)

    async def body(rig: Rig, driver: PushDriver, server: FakeServer, turns: Turns) -> None:
        followers = [Follower(rig) for _ in range(2)]
        for follower in followers:
            follower.subscribe(ORDERS)
            follower.catch_up()
        loop, session = asyncio.get_running_loop(), rig.hello("a", Wire("1"))[0]
        request = native_pb2.RegisterRequest()
        request.registrations.add(service=key_to_wire(ORDERS), instance=instance("x"))
        rig.register(session, request, Answer())
        rig.commit()
        driver.wake()
        answered: list[float] = []
        deadline_s = loop.time() + 0.01
        later = LogPosition(1, 1 << 40)
        rig.push.applied.wait(ORDERS, later, deadline_s, lambda _: answered.append(loop.time()))
        while loop.time() < deadline_s + 0.2 and not answered:
            rig.register(session, request, Answer())
            rig.commit()
            await asyncio.sleep(0)
        assert answered

    driven(body)


def test_delivery_waits_are_checked_one_at_a_time(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Only one delivery wait is checked per loop iteration, since each scans all subscribers."""

    async def body(rig: Rig, driver: PushDriver, server: FakeServer, turns: Turns) -> None:
        applied, looked, turn = rig.push.applied, [], 0
        is_applied = applied._is_applied

        def looked_at(wait: Wait, now_s: float) -> bool:
            looked.append(turn)
            return is_applied(wait, now_s)

        monkeypatch.setattr(applied, "_is_applied", looked_at)
        answers: list[object] = []
        deadline_s = asyncio.get_running_loop().time() + 1.0
        for number in range(limits.AWAIT_APPLIED_MAX):
            position, who = LogPosition(1, 1 << 40), f"{number}"
            applied.wait(ORDERS, position, deadline_s, answers.append, who)
        while len(looked) < limits.AWAIT_APPLIED_MAX:
            await asyncio.sleep(0)
            turn += 1
        assert len(set(looked)) == len(looked)
        await asyncio.sleep(1.2)
        assert len(answers) == limits.AWAIT_APPLIED_MAX

    driven(body)
