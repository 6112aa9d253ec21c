"""SDK misuse: cancellation, unopened and closed clients, and invalid arguments."""

from __future__ import annotations

import asyncio
from typing import Any

import pytest
from stage import Stage, connect, ids, instance

import ssgovern
from ssgovern.errors import (
    ClosedError,
    InvalidArgumentError,
    OverloadedError,
    SsGovernError,
    UnavailableError,
)
from ssgovern.wire.frames import MessageType
from ssgovern_sim.world.runtime import SimRuntime


def test_a_cancelled_close_leaves_nobody_waiting() -> None:
    """A close completes even after earlier closes were cancelled at any point."""
    for turns in range(1, 8):
        stage = Stage()

        async def program(runtime: SimRuntime, stage: Stage = stage, turns: int = turns) -> None:
            registry = connect(runtime, cache_dir="lists")
            await registry.open()
            await registry.wait_connected()
            stage.node.ignores_all = True
            closing = asyncio.ensure_future(registry.close())
            await asyncio.sleep(0.5)
            for _ in range(2):
                closing.cancel()
                for _ in range(turns):
                    await asyncio.sleep(0)
            async with asyncio.timeout(10):
                await registry.close()

        stage.play(program)


def test_a_client_that_was_not_entered_says_so_at_once() -> None:
    """A request on a client that was never entered fails immediately."""
    stage = Stage()

    async def program(runtime: SimRuntime) -> None:
        registry = connect(runtime)
        with pytest.raises(ClosedError, match="async with"):
            await registry.get("orders")
        with pytest.raises(ClosedError, match="async with"):
            registry.subscribe("orders")
        with pytest.raises(ClosedError, match="async with"):
            registry.subscribe_prefix("or")

    stage.play(program)


def test_calls_on_a_closed_client_leak_no_memory() -> None:
    """A closed client raises a new error each time, since a reused one accumulates tracebacks."""
    stage = Stage()

    async def program(runtime: SimRuntime) -> None:
        async with connect(runtime) as registry, registry.subscribe("orders") as orders:
            pass
        for attempt in (registry.get("orders"), registry.get("orders")):
            with pytest.raises(ClosedError) as refused:
                await attempt
            assert len(refused.traceback) < 8
        for _ in range(2):
            with pytest.raises(ClosedError) as refused:
                await registry.subscribe("orders").open()
            assert len(refused.traceback) < 5
        assert orders.instances == ()

    stage.play(program)


def test_a_deregistration_during_session_recovery_holds() -> None:
    """A deregistration abandoned during session recovery still takes effect."""
    stage = Stage()

    async def program(runtime: SimRuntime) -> None:
        async with connect(runtime) as registry:
            await registry.register("orders", port=1, host="h", instance_id="gone")
            await registry.register("orders", port=2, host="h", instance_id="stays")
            refusals: list[SsGovernError] = [OverloadedError("later") for _ in range(3)]
            stage.node.refusals[MessageType.REGISTER] = refusals
            stage.restart_node(lossy=True)
            async with asyncio.timeout(10):
                while len(refusals) > 1:
                    await asyncio.sleep(0.01)
            with pytest.raises(SsGovernError):
                await registry.deregister("orders", "gone", timeout=0.01)
            assert ids(await registry.get("orders")) == ["stays"]

    stage.play(program)


def test_a_deregistration_during_a_split_retry_holds() -> None:
    """An instance deregistered while a denied batch is retried in parts is not registered again."""
    stage = Stage()

    async def program(runtime: SimRuntime) -> None:
        async with connect(runtime) as registry:
            await registry.register_all([(f"s{number}", instance(1)) for number in range(4)])
            stage.node.forbidden = {"s0": None}
            stage.restart_node(lossy=True)
            async with asyncio.timeout(10):
                while stage.node.count(MessageType.REGISTER) < 2:
                    await asyncio.sleep(0.0001)
            with pytest.raises(SsGovernError):
                await registry.deregister("s3", "i1", timeout=0.0001)
            assert len(await registry.get("s2")) == 1
            assert not await registry.get("s3")

    stage.play(program)


@pytest.mark.parametrize("pairs", [{"a": 1}, {1: "a"}, {"a": None}, {"a": "\udcff"}])
def test_non_text_metadata_is_rejected(pairs: dict[Any, Any]) -> None:
    """Numbers and invalid Unicode in metadata raise an argument error, not an encoder error."""
    stage = Stage()

    async def program(runtime: SimRuntime) -> None:
        async with connect(runtime) as registry:
            with pytest.raises(InvalidArgumentError, match="text"):
                await registry.register("orders", port=1, metadata=pairs)
            with pytest.raises(InvalidArgumentError, match="text"):
                await registry.update("orders", "i1", metadata_set=pairs)

    stage.play(program)


@pytest.mark.parametrize("revision", [-1, 1 << 64])
def test_an_out_of_range_revision_is_rejected(revision: int) -> None:
    """A revision that does not fit its wire field is rejected."""
    stage = Stage()

    async def program(runtime: SimRuntime) -> None:
        async with connect(runtime) as registry:
            with pytest.raises(InvalidArgumentError, match="revision"):
                await registry.deregister("orders", "i1", if_revision=revision)
            with pytest.raises(InvalidArgumentError, match="revision"):
                await registry.update("orders", "i1", weight=1, if_revision=revision)

    stage.play(program)


def test_a_name_that_cannot_be_a_host_is_unavailable() -> None:
    """A host name that the resolver rejects counts as unavailable and does not stop the client."""

    async def program() -> None:
        async with ssgovern.connect("a..b:1", timeout=0.2) as registry:
            for _ in range(2):
                with pytest.raises(UnavailableError, match="not the name of a host"):
                    await registry.get("orders")

    asyncio.run(program())
