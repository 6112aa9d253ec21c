"""Listeners, faults and reading options of live values, through the SDK and a node."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from typing import Any

import pytest
from support.nodes import config_of, run_world, serving
from support.waiting import until

import ssgovern
from ssgovern import Registry
from ssgovern_sim.world.runtime import SimRuntime

ITEM = "app.yaml"


@dataclass
class Settings:
    size: int

    def __post_init__(self) -> None:
        if self.size < 1:
            raise ValueError(f"size must be positive, not {self.size}")


async def follow(way: str, program: Registry, **options: Any) -> Any:
    if way == "item":
        return await program.config(ITEM, Settings, **options)
    if way == "prefix":
        return await program.config_prefix("app", Settings, **options)
    return await program.config_layers(["base.toml", ITEM], Settings, **options)


def size_of(live: Any) -> int:
    return int((live.values[ITEM] if hasattr(live, "values") else live.value).size)


def fault_of(live: Any) -> str:
    return str(live.faults.get(ITEM, "") if hasattr(live, "faults") else live.fault)


def with_program(body: Callable[[Registry], Awaitable[None]]) -> None:
    async def life(runtime: SimRuntime) -> None:
        async with (
            serving(config_of(config={"keys": "ab" * 32}), runtime) as stage,
            ssgovern.connect(f"127.0.0.1:{stage.ready.port}", runtime=runtime) as program,
        ):
            await program.configuration.publish(ITEM, "size: 1")
            await body(program)

    run_world(0, life)


every_way = pytest.mark.parametrize("way", ["item", "prefix", "layers"])


@every_way
def test_an_asynchronous_listener_gets_the_changes_in_order(way: str) -> None:
    """A coroutine finishes one change before the next, and its exception stops nothing."""

    async def body(program: Registry) -> None:
        live = await follow(way, program)
        steps: list[object] = []
        failures: list[dict[str, Any]] = []
        asyncio.get_running_loop().set_exception_handler(
            lambda _, failure: failures.append(failure)
        )
        gate = asyncio.Event()

        async def listener(*change: Any) -> None:
            steps.append((change[0].changed[ITEM] if way == "prefix" else change[1]).size)
            await gate.wait()
            steps.append("done")
            raise RuntimeError("the listener's own")

        live.on_change(listener)
        for size in (2, 3):
            await program.configuration.publish(ITEM, f"size: {size}")
            await live.changed()
        gate.set()
        await until(lambda: len(failures) == 2, 1.0)
        assert steps == [2, "done", 3, "done"]
        assert str(failures[0]["exception"]) == "the listener's own"
        assert "size" not in failures[0]["message"]

    with_program(body)


@every_way
@pytest.mark.parametrize("closed", ["subscription", "client"])
def test_closing_cancels_a_running_listener(way: str, closed: str) -> None:
    async def body(program: Registry) -> None:
        live = await follow(way, program)
        tasks: list[Any] = []

        async def listener(*_change: Any) -> None:
            tasks.append(asyncio.current_task())
            await asyncio.Event().wait()

        live.on_change(listener)
        await program.configuration.publish(ITEM, "size: 2")
        await until(lambda: bool(tasks), 1.0)
        if closed == "client":
            await program.close()
        else:
            live.close()
        await until(tasks[0].cancelled, 1.0)

    with_program(body)


@every_way
@pytest.mark.parametrize("secret", [False, True], ids=["public", "secret"])
def test_a_models_own_check_rejects_one_version(
    way: str, secret: bool, caplog: pytest.LogCaptureFixture
) -> None:
    """The last value stays, the next version arrives, and a secret reaches no fault or log."""

    async def body(program: Registry) -> None:
        live = await follow(way, program)
        await program.configuration.publish(ITEM, "size: -4711", secret=secret)
        await until(lambda: bool(fault_of(live)), 1.0)
        assert size_of(live) == 1
        assert ("must be positive, not -4711" in fault_of(live)) is not secret
        assert ("-4711" in caplog.text) is not secret

        await program.configuration.publish(ITEM, "size: 2")
        await live.changed()
        assert (size_of(live), fault_of(live)) == (2, "")

    with_program(body)


@every_way
def test_variables_and_profiles_apply_to_every_version(way: str) -> None:
    async def body(program: Registry) -> None:
        live = await follow(way, program, variables={"SIZE": "7"}, profiles=["prod"])
        text = "size: 2\n---\nspring.config.activate.on-profile: prod\nsize: ${SIZE:3}\n"
        await program.configuration.publish(ITEM, text)
        await live.changed()
        assert size_of(live) == 7

    with_program(body)


def test_explain_finds_a_key_in_any_spelling() -> None:
    """A dotted key is the origin of a nested value, and an empty section is the origin of none."""

    async def body(program: Registry) -> None:
        items = {"a.yaml": "pool: {size: 1}", "b.properties": "pool.size=2", "c.yaml": "pool:"}
        for name, text in items.items():
            await program.configuration.publish(name, text)
        live = await program.config_layers(list(items), dict[str, Settings])
        assert live.value == {"pool": Settings(2)}
        assert live.explain("pool.size") == live.explain("pool") == ("b.properties", 1)

    with_program(body)
