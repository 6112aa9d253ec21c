"""Read rights limited to some services, on the native port.

Every response is filtered by the caller's current rights, wherever the shards are. Services that
the caller may not read have `hidden` in their names.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Any

import pytest
from support.access_site import HASH, SECRET
from support.nodes import Raw, RefusedError, Stage, config_of, run_world, serving, simulate
from support.waiting import until

import ssgovern
from ssgovern.core.controller.access import AccessState, Grant, Role, Token, User
from ssgovern.errors import ErrorCode
from ssgovern.model import ServiceKey
from ssgovern.server.service.access import Access
from ssgovern.wire.codec import key_to_wire
from ssgovern.wire.frames import MessageType
from ssgovern.wire.pb import native_pb2
from ssgovern_sim.world.runtime import SimRuntime

ALL = native_pb2.Pattern(namespace="prod", group="default")
MANY = {
    MessageType.LIST_SERVICES: native_pb2.ListServicesRequest(namespace="prod"),
    MessageType.NAMESPACES: native_pb2.NamespacesRequest(),
    MessageType.FIND_INSTANCES: native_pb2.FindInstancesRequest(text="1"),
    MessageType.CHANGES: native_pb2.ChangesRequest(
        pattern=ALL, known=[native_pb2.KnownShard(shard=shard) for shard in range(256)]
    ),
    MessageType.EVENTS: native_pb2.EventsRequest(newest=True, cluster=True),
}
"""What tells of many services, asked so that it tells of all."""
Told = native_pb2.Snapshot | native_pb2.Delta


def key_of(service: str, namespace: str = "prod") -> ServiceKey:
    return ServiceKey(namespace, "default", service)


def grant(access: Access, *patterns: str) -> None:
    """Let the token `some` read services of the namespace prod, and `admin` do everything."""
    roles = {"some": Role("some", tuple(Grant("prod", pattern, ("read",)) for pattern in patterns))}
    tokens = {name: Token(name, HASH, roles=(name,)) for name in ("some", "admin")}
    access.replace(AccessState({"zoe": User("zoe", "x", ("admin",))}, tokens, roles))


def shown(name: str) -> str:
    return f"ssg_{name}_{SECRET}"


async def both(stage: Stage) -> tuple[Raw, Raw]:
    """Register services, some readable by `some`; return that client and an admin."""
    grant(stage.node.access, "default/pay-*")
    some, admin = [await stage.connect(name) for name in ("some", "admin")]
    for raw in (some, admin):
        await raw.hello(token=shown(raw.name))
    for service in ("hidden-1", "pay-1", "hidden-2", "pay-2"):
        await admin.register("a", key=key_of(service), persistent=True)
    await admin.register("a", key=key_of("pay-1", "hidden"))
    return some, admin


@pytest.mark.parametrize("type_", MANY)
def test_lists_contain_only_readable_services(type_: MessageType) -> None:
    """No list request reveals the name of an unreadable service or namespace."""

    async def body(stage: Stage) -> None:
        some, admin = await both(stage)
        assert b"hidden" in await admin.ask(type_, MANY[type_])
        request = type(MANY[type_])()
        request.CopyFrom(MANY[type_])
        for _ in range(2):
            answer = await some.ask(type_, request)
            assert b"hidden" not in answer
            assert (b"prod" if type_ is MessageType.NAMESPACES else b"pay-2") in answer
            request.reach.append(key_to_wire(ServiceKey("*", "*", "*")))

    simulate(body)


def test_only_nodes_may_query_with_a_callers_scope() -> None:
    """A scope in a request is honoured only from nodes, since a client could make it expensive."""

    async def body(stage: Stage) -> None:
        _, admin = await both(stage)
        node = await stage.connect("node")
        assert stage.node.access.nodes is not None
        await node.hello(token=await node.answer_as_node(stage.node.access.nodes))
        for type_, request in MANY.items():
            request = type(request).FromString(request.SerializeToString())
            request.reach.append(key_to_wire(ServiceKey("prod", "*", "pay-*")))
            assert b"hidden" not in await node.ask(type_, request)
            assert b"hidden" in await admin.ask(type_, request)

    simulate(body)


def test_an_event_wait_uses_current_rights() -> None:
    """Events are filtered by the rights held when they occur, not when the wait began."""

    async def body(stage: Stage) -> None:
        some, admin = await both(stage)
        newest = native_pb2.EventsResponse.FromString(
            await some.ask(MessageType.EVENTS, native_pb2.EventsRequest(newest=True))
        )
        waiting = asyncio.ensure_future(
            some.ask(
                MessageType.EVENTS,
                native_pb2.EventsRequest(life=newest.life, after=newest.last, wait_ms=20_000),
            )
        )
        await until(lambda: stage.node.server.observing.waiting > 0)
        await admin.register("b", key=key_of("hidden-1"))
        await asyncio.sleep(0.5)
        assert not waiting.done()
        grant(stage.node.access, "default/hidden-1")
        await admin.register("b", key=key_of("pay-1"))
        await admin.register("c", key=key_of("hidden-1"))
        answer = native_pb2.EventsResponse.FromString(await waiting)
        assert [event.service.service for event in answer.events] == ["hidden-1"]
        grant(stage.node.access)
        with pytest.raises(RefusedError) as caught:
            await some.ask(MessageType.EVENTS, native_pb2.EventsRequest(newest=True))
        assert caught.value.code is ErrorCode.PERMISSION_DENIED

    simulate(body)


def test_a_rights_change_disconnects_pattern_subscribers() -> None:
    """A pattern subscriber is disconnected when its rights change, unless it may read
    everything."""

    async def body(stage: Stage) -> None:
        some, admin = await both(stage)
        for patterns in (("default/pay-*", "hidden-1"), ("default/pay-1",)):
            for raw in (some, admin):
                await raw.ask(MessageType.SUBSCRIBE, native_pb2.SubscribeRequest(pattern=ALL))
            grant(stage.node.access, *patterns)
            assert await some.closed() is ErrorCode.PERMISSION_DENIED
            await admin.heartbeat()
            some = await stage.connect("some")
            await some.hello(token=shown("some"))

    simulate(body)


def has(following: ssgovern.PrefixSubscription, *services: str) -> Callable[[], bool]:
    return lambda: following.services == services and following.is_current


def test_clients_see_services_come_and_go_with_their_rights() -> None:
    """A prefix subscription and listings both track the services the client may currently read."""

    async def program(runtime: SimRuntime) -> None:
        async with serving(config_of(), runtime) as stage:
            await both(stage)
            options: dict[str, Any] = {"namespace": "prod", "runtime": runtime}
            address = f"127.0.0.1:{stage.ready.port}"
            async with (
                ssgovern.connect(address, token=shown("some"), **options) as some,
                some.subscribe_prefix("") as following,
            ):
                for patterns, expected in (
                    (("default/pay-*",), ("pay-1", "pay-2")),
                    (("default/pay-*", "*-1"), ("hidden-1", "pay-1", "pay-2")),
                    (("*-2",), ("hidden-2", "pay-2")),
                    (("*",), ("hidden-1", "hidden-2", "pay-1", "pay-2")),
                    (("pay-1",), ("pay-1",)),
                ):
                    grant(stage.node.access, *patterns)
                    await until(has(following, *expected))
                    assert [service.service for service in await some.services()] == list(expected)

    run_world(0, program)
