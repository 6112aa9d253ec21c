"""Subscribers acknowledge applied changes, over real frames: node, SDK and legacy clients."""

from __future__ import annotations

import asyncio
import sys

from support.builders import ORDERS
from support.nodes import Stage, simulate

import ssgovern
from ssgovern.errors import ErrorCode
from ssgovern.model import Status
from ssgovern.wire.codec import key_to_wire
from ssgovern.wire.frames import Kind, MessageType, encode_frame
from ssgovern.wire.pb import applied_pb2, native_pb2
from ssgovern_sim.world.runtime import SimRuntime


def connect(stage: Stage, name: str) -> ssgovern.Registry:
    runtime = stage.node._runtime
    assert isinstance(runtime, SimRuntime)
    return ssgovern.connect(
        f"127.0.0.1:{stage.ready.port}", namespace="prod", client_name=name, runtime=runtime
    )


def test_deregistering_waits_for_every_subscriber() -> None:
    """When a waiting deregistration returns, no subscriber still has the instance."""

    async def body(stage: Stage) -> None:
        async with connect(stage, "a") as a, connect(stage, "b") as b, connect(stage, "c") as c:
            registration = await a.register("orders", host="10.0.0.1", port=1)
            async with b.subscribe("orders") as one, c.subscribe_prefix("ord") as two:
                assert one.instances
                assert two.instances("orders")
                release = await registration.deregister(wait=True)
                assert release.complete
                assert release.removed
                assert release.gone is not None
                assert release.gone.subscribers == 2
                assert not one.instances
                assert not two.instances("orders")

    simulate(body)


def test_draining_goes_step_by_step() -> None:
    """A drained instance is out of traffic everywhere before it is removed everywhere."""

    async def body(stage: Stage) -> None:
        async with connect(stage, "a") as a, connect(stage, "b") as b:
            registration = await a.register("orders", host="10.0.0.1", port=1)
            async with b.subscribe("orders") as orders:
                seen = []

                async def follow() -> None:
                    seen.extend([(c.changed, c.removed) async for c in orders])

                following = asyncio.get_running_loop().create_task(follow())
                release = await registration.drain(grace=2.0)
                assert release.complete
                assert release.removed
            await following
            [(changed, _), (_, removed)] = seen
            assert [instance.status for instance in changed] == [Status.STOPPING]
            assert [instance.id for instance in removed] == ["10.0.0.1:1"]

    simulate(body)


def test_an_operator_drains_another_owners_instance() -> None:
    """An instance drained by an operator stays registered unless removal is requested."""

    async def body(stage: Stage) -> None:
        async with connect(stage, "a") as a, connect(stage, "b") as b:
            await a.register("orders", host="10.0.0.1", port=1)
            async with b.subscribe("orders") as orders:
                release = await b.drain("orders", "10.0.0.1:1", any_owner=True)
                assert release.complete
                assert not release.removed
                [instance] = orders.instances
                assert not instance.enabled

    simulate(body)


def test_a_legacy_subscriber_is_not_awaited() -> None:
    """A legacy client that sends no acknowledgements is listed as such and not waited for."""

    async def body(stage: Stage) -> None:
        old = await stage.client("old")
        await old.subscribe(ORDERS)
        async with connect(stage, "a") as a:
            registration = await a.register("orders", host="10.0.0.1", port=1)
            release = await registration.deregister(wait=True)
            assert release.complete
            assert release.gone is not None
            assert [subscriber.client_name for subscriber in release.gone.silent] == ["raw"]
            [row] = (await a.subscribers("orders")).subscribers
            assert not row.says
            assert row.position is None

    simulate(body)


def test_a_lagging_subscriber_is_reported_at_the_deadline() -> None:
    """A subscriber that does not acknowledge a change is reported at the deadline."""

    async def body(stage: Stage) -> None:
        stuck = await stage.client("stuck")
        await stuck.send(encode_frame(Kind.PUSH, MessageType.APPLIED, 0, b""))
        await stuck.subscribe(ORDERS)
        loop = asyncio.get_running_loop()
        async with connect(stage, "a") as a:
            registration = await a.register("orders", host="10.0.0.1", port=1)
            began_s = loop.time()
            release = await registration.deregister(wait=True, timeout=3.0)
            assert loop.time() - began_s <= 3.0
            assert release.removed
            assert not release.complete
            assert release.gone is not None
            assert [subscriber.client_name for subscriber in release.gone.lacking] == ["raw"]

    simulate(body)


def test_applied_positions_arrive_with_the_next_heartbeat() -> None:
    """A node learns its subscribers' positions by the next heartbeat, even if no caller waits."""

    async def body(stage: Stage) -> None:
        async with (
            connect(stage, "a") as a,
            connect(stage, "b") as b,
            b.subscribe("orders"),
        ):
            await a.register("orders", host="10.0.0.1", port=1)
            await asyncio.sleep(1.5)
            found = await a.subscribers("orders")
            [row] = found.subscribers
            assert row.says
            assert row.session_id == b.session_id
            assert found.position is not None
            assert row.position == found.position
            assert row.behind_s == 0.0
            assert not found.lacking(found.position)
            assert stage.node.drivers.push.applied_delays.count

    simulate(body)


def test_other_pushes_from_clients_close_the_connection() -> None:
    """Any push from a client other than an acknowledgement closes the connection."""

    async def body(stage: Stage) -> None:
        for type_, said in (
            (MessageType.DELTA, b""),
            (MessageType.APPLIED, b"\xff"),
        ):
            raw = await stage.client(f"raw {type_}")
            await raw.send(encode_frame(Kind.PUSH, type_, 0, said))
            assert await raw.closed() is ErrorCode.PROTOCOL

    simulate(body)


def test_too_many_services_at_once_close_the_connection() -> None:
    """An acknowledgement that names too many services closes the connection."""

    async def body(stage: Stage) -> None:
        raw = await stage.client("raw")
        said = applied_pb2.Applied()
        for _ in range(1001):
            said.services.add(service=key_to_wire(ORDERS), epoch=1, revision=1)
        await raw.send(encode_frame(Kind.PUSH, MessageType.APPLIED, 0, said.SerializeToString()))
        assert await raw.closed() is ErrorCode.PROTOCOL

    simulate(body)


def test_reported_features_are_shared_but_not_interned() -> None:
    """Clients choose the text, so the cache must be bounded."""
    request = native_pb2.SubscribeRequest(service=key_to_wire(ORDERS), features="route made-up")

    async def body(stage: Stage) -> None:
        for name in "ab":
            await (await stage.client(name)).ask(MessageType.SUBSCRIBE, request)
        first, second = (
            connection.features
            for connection in stage.node.server._connections
            if connection.features
        )
        assert first is second
        assert sys.intern(request.features) is not first

    simulate(body)


def test_two_instances_on_one_host_are_told_apart() -> None:
    """Each subscriber is listed with the instance that it has registered, if any."""

    async def body(stage: Stage) -> None:
        async with connect(stage, "a") as a, connect(stage, "b") as b, connect(stage, "c") as c:
            await a.register("web", host="10.0.0.1", port=1)
            await b.register("web", host="10.0.0.1", port=2)
            async with a.subscribe("orders"), b.subscribe("orders"), c.subscribe("orders"):
                listed = (await c.subscribers("orders")).subscribers
        found = {subscriber.client_name: subscriber.instance_id for subscriber in listed}
        assert found == {"a": "10.0.0.1:1", "b": "10.0.0.1:2", "c": ""}

    simulate(body)
