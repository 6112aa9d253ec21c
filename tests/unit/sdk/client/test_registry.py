"""The SDK against a fake node with injected faults, in virtual time."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Any

import pytest
from stage import Stage, connect, ids, instance, key
from support.waiting import now

import ssgovern
from ssgovern import Change, Instance, Status
from ssgovern.errors import (
    ClosedError,
    DeadlineExceededError,
    InvalidArgumentError,
    LimitExceededError,
    NotFoundError,
    NotOwnerError,
    OutcomeUnknownError,
    OverloadedError,
    PermissionDeniedError,
    ShuttingDownError,
    SsGovernError,
    UnavailableError,
)
from ssgovern.wire.frames import MessageType
from ssgovern_sim.world.runtime import SimRuntime

ORDERS = key("orders")


# --- registering -------------------------------------------------------------------------------


def test_a_registration_carries_all_fields() -> None:
    """All fields reach the node, and the host defaults to the connection's local address."""
    stage = Stage()

    async def program(runtime: SimRuntime) -> None:
        async with connect(runtime, zone="z1") as registry:
            handle = await registry.register(
                "orders",
                port=8080,
                weight=3.0,
                version="2.1",
                metadata={"lane": "gray"},
                status=Status.STARTING,
            )
            [held] = await registry.get("orders")
            assert held.id == handle.instance.id == f"{held.host}:8080"
            assert held.host
            assert (held.weight, held.version, held.zone, held.status) == (
                3.0,
                "2.1",
                "z1",
                Status.STARTING,
            )
            assert dict(held.metadata) == {"lane": "gray"}
            assert held.ephemeral
            assert handle.revision == held.revision > 0

            updated = await handle.update(weight=9.0, metadata_set={"a": "b"})
            assert updated.weight == handle.instance.weight == 9.0
            assert dict(updated.metadata) == {"lane": "gray", "a": "b"}
            assert await handle.deregister()
            assert not await handle.deregister()
            assert await registry.get("orders") == ()

    stage.play(program)


def test_close_says_goodbye() -> None:
    """Leaving the context removes ephemeral instances immediately, even on an exception."""
    stage = Stage()

    async def program(runtime: SimRuntime) -> None:
        async def leave_by_an_error() -> None:
            async with connect(runtime) as registry:
                await registry.register("orders", port=1)
                assert stage.node.services[ORDERS]
                raise ZeroDivisionError

        with pytest.raises(ZeroDivisionError):
            await leave_by_an_error()
        assert not stage.node.services[ORDERS]
        assert not stage.node.sessions

    stage.play(program)


@pytest.mark.parametrize(
    ("call", "kind"),
    [
        (lambda r: r.register("orders", port=0, host="h"), InvalidArgumentError),
        (lambda r: r.register("or ders", port=1, host="h"), InvalidArgumentError),
        (lambda r: r.register("orders", port=1, host="h", weight=-1), InvalidArgumentError),
        (
            lambda r: r.register("orders", port=1, host="h", weight=float("nan")),
            InvalidArgumentError,
        ),
        (lambda r: r.register("x" * 600, port=1, host="h"), LimitExceededError),
        (
            lambda r: r.register(
                "orders", port=1, host="h", metadata={str(n): "v" * 4000 for n in range(132)}
            ),
            LimitExceededError,
        ),
        (lambda r: r.update("orders", "i1", weight=1e9), InvalidArgumentError),
        (lambda r: r.get(""), InvalidArgumentError),
        (lambda r: r.services("a*"), InvalidArgumentError),
        (lambda r: r.deregister("orders", ""), InvalidArgumentError),
    ],
)
def test_invalid_values_are_rejected_locally(
    call: Callable[[Any], Any], kind: type[SsGovernError]
) -> None:
    """A value outside the limits raises the node's error locally."""
    stage = Stage()
    stage.process.kill()

    async def program(runtime: SimRuntime) -> None:
        async with connect(runtime) as registry:
            with pytest.raises(kind):
                await call(registry)

    stage.play(program)


def test_register_all_splits_batches_and_reports_each_outcome() -> None:
    """Instances are sent in batches within the limits, and a rejected one affects no other."""
    stage = Stage()

    async def program(runtime: SimRuntime) -> None:
        async with connect(runtime) as registry:
            many = [
                ("orders", Instance(id="", host="10.0.0.1", port=port, metadata={"p": "x" * 1500}))
                for port in range(1, 2001)
            ]
            outcomes = await registry.register_all(many)
            assert len(outcomes) == 2000
            assert all(isinstance(outcome, ssgovern.Registration) for outcome in outcomes)
            assert len(stage.node.services[ORDERS]) == 2000
            assert stage.node.count(MessageType.REGISTER) == 13

            refusal = NotOwnerError("not yours")
            stage.node.refusals[MessageType.REGISTER] = [refusal]
            [outcome] = await registry.register_all([("orders", instance(1))])
            assert isinstance(outcome, NotOwnerError)

    stage.play(program)


# --- requests and their deadlines --------------------------------------------------------------


def test_without_a_node_a_request_fails_at_its_deadline() -> None:
    """With no node reachable, a request fails at its deadline with the reason."""
    stage = Stage()
    stage.process.kill()

    async def program(runtime: SimRuntime) -> None:
        async with connect(runtime) as registry:
            started = now()
            with pytest.raises(UnavailableError, match="node:7420"):
                await registry.get("orders", timeout=2.5)
            assert 2.5 <= now() - started < 2.6

    stage.play(program)


def test_a_request_waits_for_a_node_that_comes() -> None:
    """A request made before the node starts succeeds once it is up."""
    stage = Stage()
    stage.process.kill()

    async def program(runtime: SimRuntime) -> None:
        stage.world.after(3.0, stage.process.start)
        async with connect(runtime) as registry:
            await registry.register("orders", port=1, timeout=10)

    stage.play(program)


@pytest.mark.parametrize("fault", ["cut", "mute"])
def test_a_request_whose_answer_is_lost_is_repeated(fault: str) -> None:
    """An idempotent request is retried on a new connection, or times out if never answered."""
    stage = Stage()

    async def program(runtime: SimRuntime) -> None:
        async with connect(runtime) as registry:
            await registry.wait_connected()
            getattr(stage.node, fault)[MessageType.REGISTER] = 2
            if fault == "cut":
                await registry.register("orders", port=1)
                assert stage.node.count(MessageType.REGISTER) == 3
            else:
                with pytest.raises(DeadlineExceededError):
                    await registry.register("orders", port=1)
            assert stage.node.services[ORDERS]

    stage.play(program)


@pytest.mark.parametrize("verb", ["deregister", "update"])
def test_a_conditional_request_is_never_repeated_blindly(verb: str) -> None:
    """With `if_revision` a lost answer is an unknown outcome, and the error says so."""
    stage = Stage()
    stage.node.put(ORDERS, instance(1))

    async def program(runtime: SimRuntime) -> None:
        async with connect(runtime) as registry:
            await registry.wait_connected()
            type_ = MessageType.DEREGISTER if verb == "deregister" else MessageType.UPDATE
            stage.node.cut[type_] = 1

            async def ask() -> None:
                if verb == "deregister":
                    await registry.deregister("orders", "i1", if_revision=stage.node.revision)
                else:
                    await registry.update("orders", "i1", weight=1, if_revision=stage.node.revision)

            with pytest.raises(UnavailableError, match="not known"):
                await ask()
            assert stage.node.count(type_) == 1
            # Rejected without effect, so a retry is safe.
            stage.node.put(ORDERS, instance(1))
            stage.node.refusals[type_] = [OverloadedError("later"), ShuttingDownError("bye")]
            await ask()
            assert stage.node.count(type_) == 4

    stage.play(program)


def test_an_overloaded_node_is_asked_again_with_pauses() -> None:
    """Overload errors are retried with growing backoff and raised at the deadline."""
    stage = Stage()

    async def program(runtime: SimRuntime) -> None:
        async with connect(runtime) as registry:
            await registry.wait_connected()
            stage.node.refusals[MessageType.GET] = [OverloadedError("later")] * 3
            await registry.get("orders")
            assert stage.node.count(MessageType.GET) == 4
            assert stage.node.hellos == 1

            stage.node.requests.clear()
            stage.node.refusals[MessageType.GET] = [OverloadedError("later")] * 1000
            started = now()
            with pytest.raises(OverloadedError):
                await registry.get("orders", timeout=20)
            assert 15 < now() - started <= 20
            assert stage.node.count(MessageType.GET) < 30

    stage.play(program)


def test_an_error_after_a_lost_answer_never_means_that_nothing_was_done() -> None:
    """It is an UnavailableError, and still the error of the last attempt."""
    stage = Stage()

    async def program(runtime: SimRuntime) -> None:
        async with connect(runtime) as registry:
            await registry.wait_connected()
            for lost in (OverloadedError("later"), OutcomeUnknownError("stepped down")):
                full = OverloadedError("full; nothing was done")
                stage.node.refusals[MessageType.UPDATE] = [lost, *[full] * 1000]
                with pytest.raises(OverloadedError) as raised:
                    await registry.update("orders", "i1", weight=1)
                is_in_doubt = isinstance(lost, OutcomeUnknownError)
                assert isinstance(raised.value, UnavailableError) == is_in_doubt
                assert ("nothing was done" in str(raised.value)) != is_in_doubt

    stage.play(program)


def test_a_permanent_error_is_raised_immediately() -> None:
    """An error marked NEVER is not retried."""
    stage = Stage()

    async def program(runtime: SimRuntime) -> None:
        async with connect(runtime) as registry:
            stage.node.refusals[MessageType.GET] = [NotFoundError("no")]
            with pytest.raises(NotFoundError):
                await registry.get("orders")
            assert stage.node.count(MessageType.GET) == 1

    stage.play(program)


def test_a_node_that_stops_is_left_and_found_again() -> None:
    """A shutting-down error makes the client reconnect and retry."""
    stage = Stage()

    async def program(runtime: SimRuntime) -> None:
        async with connect(runtime) as registry:
            await registry.wait_connected()
            stage.node.refusals[MessageType.REGISTER] = [ShuttingDownError("bye")]
            await registry.register("orders", port=1)
            assert stage.node.hellos == 2

    stage.play(program)


def test_services_are_read_page_by_page() -> None:
    """All pages of a listing are read, and prefix and group narrow it."""
    stage = Stage()
    for name in ("a1", "a2", "a3", "b1"):
        stage.node.put(key(name), instance(1))

    async def program(runtime: SimRuntime) -> None:
        async with connect(runtime) as registry:
            assert [s.service for s in await registry.services()] == ["a1", "a2", "a3", "b1"]
            found = await registry.services("a", group="default")
            assert [(s.service, s.group, s.instances) for s in found] == [
                ("a1", "default", 1),
                ("a2", "default", 1),
                ("a3", "default", 1),
            ]
            assert await registry.services("a", group="other") == []
            assert (await registry.status()).node_name == "fake"

    stage.play(program)


# --- closing -----------------------------------------------------------------------------------


def test_close_ends_whatever_waits() -> None:
    """Closing while disconnected is quick; waiting requests and iterations end."""
    stage = Stage()
    stage.node.put(ORDERS, instance(1))

    async def program(runtime: SimRuntime) -> None:
        registry = connect(runtime)
        await registry.open()
        orders = registry.subscribe("orders")
        await orders.open()

        async def read() -> list[Change]:
            return [change async for change in orders]

        async with asyncio.TaskGroup() as group:
            reading = group.create_task(read())
            await asyncio.sleep(1)
            stage.process.kill()
            await asyncio.sleep(1)

            async def ask() -> None:
                with pytest.raises(ClosedError):
                    await registry.get("orders", timeout=100)

            async def enter() -> None:
                with pytest.raises(ClosedError):
                    await registry.subscribe("others", timeout=100).open()

            group.create_task(ask())
            group.create_task(enter())
            await asyncio.sleep(1)
            started = now()
            await registry.close()
            await registry.close()
            assert now() - started < 1.1
            assert await reading == []
        assert ids(orders.instances) == ["i1"]
        assert orders.choose().id == "i1"
        assert not orders.is_current
        with pytest.raises(ClosedError):
            await registry.get("orders")
        left = [task for task in asyncio.all_tasks() if task is not asyncio.current_task()]
        assert left == []

    stage.play(program)


def test_close_waits_a_second_for_an_unresponsive_node() -> None:
    """An unanswered goodbye delays closing by only about a second."""
    stage = Stage()

    async def program(runtime: SimRuntime) -> None:
        registry = connect(runtime)
        await registry.open()
        await registry.wait_connected()
        stage.node.ignores_all = True
        started = now()
        await registry.close()
        assert now() - started < 1.1
        assert len(asyncio.all_tasks()) == 1

    stage.play(program)


def test_nothing_follows_a_goodbye() -> None:
    """No heartbeat follows a goodbye, since its rejection would lose the goodbye's reply."""
    stage = Stage()

    async def program(runtime: SimRuntime) -> None:
        async with connect(runtime) as registry:
            await registry.wait_connected()
            await asyncio.sleep(1.5)
            stage.node.mute[MessageType.GOODBYE] = 1
        assert stage.node.count(MessageType.HEARTBEAT) > 0
        assert stage.node.requests[-1][0] is MessageType.GOODBYE

    stage.play(program)


def test_never_opened_and_never_connected_close_at_once() -> None:
    """Closing is safe in every state, also from within a cancelled program."""
    stage = Stage()
    stage.process.kill()

    async def program(runtime: SimRuntime) -> None:
        started = now()
        await connect(runtime).close()
        async with connect(runtime):
            pass
        with pytest.raises(TimeoutError):
            async with asyncio.timeout(2), connect(runtime) as registry:
                await registry.get("orders", timeout=100)
        assert now() - started < 2.1
        assert len(asyncio.all_tasks()) == 1

    stage.play(program)


def test_register_all_registers_the_allowed_services() -> None:
    """A denied service does not affect the others in a batch."""
    stage = Stage()
    stage.node.forbidden = {"s3": None, "s7": None}

    async def program(runtime: SimRuntime) -> None:
        async with connect(runtime) as registry:
            wanted = [(f"s{number}", instance(1)) for number in range(9)]
            outcomes = await registry.register_all(wanted)
            for (service, _), outcome in zip(wanted, outcomes, strict=True):
                refused = service in stage.node.forbidden
                assert isinstance(
                    outcome, PermissionDeniedError if refused else ssgovern.Registration
                )

    stage.play(program)


def test_register_all_keeps_the_last_duplicate() -> None:
    """Of duplicate instances in a batch the last is registered, along with the rest of the
    batch."""
    stage = Stage()

    async def program(runtime: SimRuntime) -> None:
        async with connect(runtime) as registry:
            wanted = [instance(1), instance(2), instance(1, version="2"), instance(3)]
            outcomes = await registry.register_all(
                [("orders", wanted_instance) for wanted_instance in wanted]
            )
            assert [type(outcome) for outcome in outcomes] == [ssgovern.Registration] * 4
            found = await registry.get("orders")
            assert [(listed.id, listed.version) for listed in found] == [
                ("i1", "2"),
                ("i2", ""),
                ("i3", ""),
            ]

    stage.play(program)


def test_leaving_a_registration_preserves_cancellation() -> None:
    """Cancelling a registration block is not masked by an error from an unreachable node."""
    stage = Stage()

    async def program(runtime: SimRuntime) -> None:
        async with connect(runtime) as registry:

            async def serve() -> None:
                async with await registry.register("orders", host="10.0.0.1", port=1):
                    stage.at_node(stage.process.kill)
                    await asyncio.sleep(60.0)

            with pytest.raises(TimeoutError):
                await asyncio.wait_for(serve(), 1.0)

    stage.play(program)


def test_a_replaced_process_exits_cleanly() -> None:
    """A process whose id was taken over exits without an error and leaves its successor
    registered."""
    stage = Stage()

    async def program(runtime: SimRuntime) -> None:
        async with connect(runtime) as registry:
            async with await registry.register("orders", host="10.0.0.1", port=1):
                stage.node.refusals[MessageType.DEREGISTER] = [NotOwnerError("another's")]
            assert not stage.node.refusals[MessageType.DEREGISTER]

    stage.play(program)
