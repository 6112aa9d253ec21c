"""Keeping a program's instance in step with its lifecycle."""

from __future__ import annotations

import asyncio
import inspect

import pytest
from stage import Stage, connect, key
from support.waiting import until

from ssgovern.model import Instance, Status
from ssgovern.sdk.client.registrations import stop_pause
from ssgovern.sdk.client.registrations.auto_registration import AutoRegistration, Place
from ssgovern.sdk.client.registrations.stop_pause import GRACE_PERIOD
from ssgovern.sdk.client.registry import Registry
from ssgovern.wire.frames import MessageType
from ssgovern.wire.pb import model_pb2
from ssgovern_sim.world.runtime import SimRuntime


def test_a_place_has_every_argument_of_register() -> None:
    """A place accepts the same options as `register`."""
    said_elsewhere = {"self", "service", "port", "status", "wait", "timeout"}
    taken = set(inspect.signature(Registry.register).parameters) - said_elsewhere
    assert set(Place.__annotations__) == taken


def test_a_server_that_is_stopped_while_it_starts_leaves_nothing() -> None:
    """A worker cancelled during startup leaves no instance registered."""
    stage = Stage()
    orders = key("orders")

    async def listens_at(_host: str) -> bool:
        return True

    async def worker(registry: Registry) -> None:
        async with AutoRegistration(
            registry, "orders", 80, lambda *_: None, listens_at
        ) as auto_registration:
            auto_registration.want(Status.UP)
            await asyncio.Event().wait()

    async def program(runtime: SimRuntime) -> None:
        task = asyncio.create_task(worker(connect(runtime)))
        await until(lambda: bool(stage.node.services.get(orders)), 5.0)
        task.cancel()
        with pytest.raises(asyncio.CancelledError):
            await task
        assert not stage.node.services.get(orders)

    stage.play(program)


def test_a_program_that_is_stopped_while_it_is_registered_is_drained() -> None:
    """A program stopped while its registration reply is in flight is still drained."""
    stage = Stage()
    stage.node.late_s[MessageType.REGISTER] = 1.0
    stage.node.has_subscribers_that_know = True
    orders = key("orders")

    async def listens_at(_host: str) -> bool:
        return True

    async def program(runtime: SimRuntime) -> None:
        registry = connect(runtime)
        async with AutoRegistration(
            registry, "orders", 80, lambda *_: None, listens_at
        ) as auto_registration:
            auto_registration.want(Status.UP)
            await until(lambda: bool(stage.node.services.get(orders)), 5.0)
            await auto_registration.drain()
            [instance] = stage.node.services[orders].values()
            assert instance.status == model_pb2.STATUS_STOPPING

    stage.play(program)


@pytest.mark.parametrize(
    ("ports", "variables", "options", "pause_s", "is_warned"),
    [
        ([], {}, {}, 1, False),
        (["nacos"], {}, {}, 40, False),
        (["eureka", "nacos"], {}, {}, 70, False),
        (["nacos"], {}, {"grace": 3}, 3, False),
        (["nacos"], {}, {"killed_s": 30}, 20, True),
        (["nacos"], {"KUBERNETES_SERVICE_HOST": "k"}, {}, 20, True),
        (["eureka"], {"KUBERNETES_SERVICE_HOST": "k", GRACE_PERIOD: "90"}, {}, 70, False),
        (["nacos"], {"KUBERNETES_SERVICE_HOST": "k", "SUPERVISOR_ENABLED": "1"}, {}, 1, True),
        (["nacos"], {GRACE_PERIOD: "5s"}, {}, 1, True),
    ],
)
def test_a_stop_outlasts_the_caches_of_other_registries_clients(
    ports: list[str],
    variables: dict[str, str],
    options: dict[str, float],
    pause_s: int,
    is_warned: bool,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Regression: it left after 1 s. The pause ends before a kill, and then the log says so."""
    monkeypatch.delenv("KUBERNETES_SERVICE_HOST", raising=False)
    monkeypatch.delenv("SUPERVISOR_ENABLED", raising=False)
    monkeypatch.setattr(stop_pause, "_CONTAINER_MARKS", ())
    for name, value in variables.items():
        monkeypatch.setenv(name, value)
    stage, said = Stage(), []
    stage.node.has_subscribers_that_know, stage.node.unconfirmed_ports = True, ports

    async def listens_at(_host: str) -> bool:
        return True

    async def program(runtime: SimRuntime) -> None:
        registry, loop = connect(runtime), asyncio.get_running_loop()
        async with AutoRegistration(
            registry, "orders", 80, lambda *args: said.append(args), listens_at
        ) as own:
            own.want(Status.UP)
            await until(lambda: own.registration is not None, 5.0)
            # The loop's time is virtual.
            before_s = loop.time()
            await own.drain(**options)
            assert round(loop.time() - before_s) == pause_s

    stage.play(program)
    assert any(GRACE_PERIOD in text for _, text in said) == is_warned


def test_a_shared_client_keeps_no_instance_whose_reply_was_in_flight() -> None:
    """Leaving removes an instance that the node has registered but not yet acknowledged."""
    stage = Stage()
    stage.node.late_s[MessageType.REGISTER] = 1.0
    orders = key("orders")

    async def listens_at(_host: str) -> bool:
        return True

    async def program(runtime: SimRuntime) -> None:
        async with connect(runtime) as registry:
            async with AutoRegistration(
                registry, "orders", 80, lambda *_: None, listens_at, owns_registry=False
            ) as auto_registration:
                auto_registration.want(Status.UP)
                await until(lambda: bool(stage.node.services.get(orders)), 5.0)
            await until(lambda: not stage.node.services.get(orders), 30.0)

    stage.play(program)


@pytest.mark.parametrize(
    ("disabled_after_s", "endings"),
    [
        (0.0, ["VERSION -n test`"]),
        (1.0, ["takes calls", "VERSION -n test`"]),
        (3600.0, ["takes calls"]),
    ],
)
def test_a_program_learns_that_it_is_disabled(
    monkeypatch: pytest.MonkeyPatch, disabled_after_s: float, endings: list[str]
) -> None:
    """Regression: a version that a rollout kept out said only that it took calls."""
    said: list[str] = []

    async def listens_at(_host: str) -> bool:
        return True

    async def program(runtime: SimRuntime) -> None:
        loop = asyncio.get_running_loop()
        disabled_s = loop.time() + disabled_after_s

        async def get(*_arguments: object, **_options: object) -> tuple[Instance, ...]:
            own = Instance(id="own", host="h", port=80, enabled=loop.time() < disabled_s)
            return Instance(id="other", host="h", port=81, enabled=False), own

        monkeypatch.setattr(Registry, "get", get)
        async with AutoRegistration(
            connect(runtime),
            "orders",
            80,
            lambda _, sentence: said.append(sentence),
            listens_at,
            instance_id="own",
        ) as auto_registration:
            auto_registration.want(Status.UP)
            await asyncio.sleep(10.0)

    Stage().play(program)
    assert len(said) == len(endings)
    assert all(map(str.endswith, said, endings, strict=False))
