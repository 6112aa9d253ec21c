"""Background registration for a program that starts before the registry."""

from __future__ import annotations

import asyncio
import logging

import pytest
from stage import Stage, connect, ids, key
from support.waiting import now, until

import ssgovern
from ssgovern.errors import (
    InvalidArgumentError,
    PermissionDeniedError,
    UnauthenticatedError,
    UnavailableError,
)
from ssgovern.wire.frames import MessageType
from ssgovern_sim.world.runtime import SimRuntime

ORDERS = key("orders")


def listed(stage: Stage) -> list[str]:
    return sorted(stage.node.services.get(ORDERS, {}))


def test_a_program_that_starts_first_is_registered_as_soon_as_a_node_answers() -> None:
    """Background registration returns immediately and gets host and id from the first
    connection."""
    stage = Stage()
    stage.process.kill()

    async def program(runtime: SimRuntime) -> None:
        async with connect(runtime) as registry:
            started = now()
            mine = await registry.register("orders", port=80, wait=False)
            assert now() == started
            assert (mine.is_registered, mine.error) == (False, None)
            with pytest.raises(UnavailableError, match="not registered yet"):
                await mine.wait_registered(timeout=2)
            await asyncio.sleep(100)
            stage.process.start()
            await mine.wait_registered(timeout=4)
            assert mine.is_registered
            assert (mine.instance.id, mine.revision) == ("program1:80", 1)
            assert (await mine.update(weight=5)).weight == 5
        assert listed(stage) == []

    stage.play(program, within_s=200)


def test_a_permanent_failure_appears_on_the_registration(
    caplog: pytest.LogCaptureFixture,
) -> None:
    """Access errors appear on the registration, while a bad argument raises immediately."""
    stage = Stage()
    stage.node.forbidden["orders"] = None

    async def program(runtime: SimRuntime) -> None:
        async with connect(runtime) as registry:
            with pytest.raises(InvalidArgumentError, match="port"):
                await registry.register("orders", port=0, wait=False)
            mine = await registry.register("orders", port=80, wait=False)
            with pytest.raises(PermissionDeniedError):
                await mine.wait_registered()
            assert isinstance(mine.error, PermissionDeniedError)
            assert not mine.is_registered
            assert await mine.deregister() is False
        stage.node.refusals[MessageType.HELLO] = [UnauthenticatedError("no such token")] * 9
        async with connect(runtime) as stranger:
            mine = await stranger.register("orders", port=80, wait=False)
            await until(lambda: isinstance(mine.error, UnauthenticatedError), 5.0)

    stage.play(program)
    assert "orders is not registered: no such token" in caplog.text


def test_a_program_that_ends_before_it_was_registered_ends_at_once() -> None:
    """A client whose background registration never reached a node closes immediately."""
    stage = Stage()
    stage.process.kill()

    async def program(runtime: SimRuntime) -> None:
        started = now()
        async with connect(runtime) as registry:
            async with await registry.register("orders", port=80, wait=False) as mine:
                pass
            assert isinstance(mine.error, ssgovern.ClosedError)
            other = await registry.register("orders", port=80, wait=False)
            assert not (await other.drain()).removed
            left = await registry.register("orders", port=80, wait=False)
        assert isinstance(left.error, ssgovern.ClosedError)
        assert now() - started < 0.1

    stage.play(program)


def test_an_abandoned_registration_in_flight_is_undone() -> None:
    """Abandoning a registration whose reply is in flight deregisters the instance."""
    stage = Stage()
    stage.node.late_s[MessageType.REGISTER] = 2.0

    async def program(runtime: SimRuntime) -> None:
        async with connect(runtime) as registry:
            mine = await registry.register("orders", port=80, wait=False)
            await until(lambda: listed(stage) != [], 1.0)
            assert not mine.is_registered
            await mine.deregister()
            assert listed(stage) == []
            assert ids(await registry.get("orders")) == []

    stage.play(program)


@pytest.mark.parametrize("wait", [True, False])
def test_a_client_without_a_registry_says_within_a_second_what_it_waits_for(
    wait: bool, caplog: pytest.LogCaptureFixture
) -> None:
    """A client that reaches no node logs a warning within a second."""
    stage = Stage()
    stage.process.kill()

    async def program(runtime: SimRuntime) -> None:
        async with connect(runtime) as registry:
            task = asyncio.create_task(registry.register("orders", port=80, wait=wait, timeout=5))
            await asyncio.sleep(1.0)
            [said] = [record for record in caplog.records if record.levelno >= logging.WARNING]
            assert "node:7420" in said.getMessage()
            assert "refused" in said.getMessage()
            if wait:
                with pytest.raises(UnavailableError):
                    await task

    stage.play(program)
