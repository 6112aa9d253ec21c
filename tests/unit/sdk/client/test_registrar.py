"""Lease-based registration on behalf of other programs, with the SDK and a simulated node."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable, Coroutine
from contextlib import asynccontextmanager
from typing import Any

import pytest
from support.builders import BILLING, ORDERS, secret_of
from support.nodes import Stage, config_of, run_world, serving

import ssgovern
from ssgovern import limits
from ssgovern.errors import (
    InvalidArgumentError,
    NotOwnerError,
    SessionForeignError,
    ShardMovedError,
    UnavailableError,
)
from ssgovern.model import Instance, LogPosition, ServiceKey, shard_of
from ssgovern.sdk.client.registrations.registrar import InstanceRef, LeaseGrant, LeaseRegistrar
from ssgovern.server.api.cluster_client import ClusterClient
from ssgovern.wire.codec import error_to_wire, instance_to_wire, key_from_wire, key_to_wire
from ssgovern.wire.frames import MessageType
from ssgovern.wire.pb import model_pb2, native_pb2
from ssgovern_sim.world.runtime import SimRuntime

LEASE = LeaseGrant(secret_of("lease"), 4000)
OTHER = LeaseGrant(secret_of("other"), 4000)

Body = Callable[[Stage, ssgovern.Registry, LeaseRegistrar], Coroutine[Any, Any, None]]


def instance(name: str, **fields: Any) -> model_pb2.Instance:
    return instance_to_wire(Instance(id=name, host="10.0.0.1", port=80, **fields))


@asynccontextmanager
async def registrar_at(address: str, runtime: Any) -> AsyncIterator[LeaseRegistrar]:
    cluster_client = ClusterClient(lambda: ssgovern.connect(address, runtime=runtime))
    try:
        yield LeaseRegistrar(cluster_client)
    finally:
        await cluster_client.close()


def play(*bodies: Body) -> None:
    """Run each body with a node and a client, restarting the node in between."""

    def life(body: Body) -> Callable[[SimRuntime], Coroutine[Any, Any, None]]:
        async def run(runtime: SimRuntime) -> None:
            async with serving(config_of("/data"), runtime) as stage:
                address = f"127.0.0.1:{stage.ready.port}"
                async with (
                    ssgovern.connect(address, namespace="prod", runtime=runtime) as registry,
                    registrar_at(address, runtime) as registrar,
                ):
                    await body(stage, registry, registrar)

        return run

    run_world(1, *map(life, bodies))


async def ids(registry: ssgovern.Registry, key: ServiceKey = ORDERS) -> list[str]:
    found = await registry.get(key.service, group=key.group)
    return [member.id for member in found]


def test_a_lease_lives_as_long_as_it_is_renewed() -> None:
    """A leased instance remains while renewed and is removed one TTL after the last renewal."""

    async def body(stage: Stage, registry: ssgovern.Registry, registrar: LeaseRegistrar) -> None:
        kept = await registrar.register(ORDERS, instance("a"), LEASE)
        assert kept.instance_id == "a"
        for _ in range(5):
            await asyncio.sleep(3.0)
            assert await registrar.renew(ORDERS, LEASE) == 4000
        [found] = await registry.get(ORDERS.service, group=ORDERS.group)
        assert (found.lease_ms, found.revision) == (4000, kept.revision)
        await asyncio.sleep(3.5)
        assert await ids(registry) == ["a"]
        await asyncio.sleep(1.5)
        assert await ids(registry) == []
        assert await registrar.renew(ORDERS, LEASE) == 0

    play(body)


def test_a_lease_outlives_the_client() -> None:
    """A leased instance remains after the client that registered it closes."""

    async def body(stage: Stage, registry: ssgovern.Registry, registrar: LeaseRegistrar) -> None:
        async with registrar_at(
            f"127.0.0.1:{stage.ready.port}", runtime=registry._runtime
        ) as other:
            await other.register(ORDERS, instance("a"), LEASE)
        await asyncio.sleep(3.0)
        assert await ids(registry) == ["a"]
        assert await registrar.renew(ORDERS, LEASE) == 4000

    play(body)


def test_only_the_owner_may_change_it() -> None:
    """An operator can change a leased instance, but the holder of another lease cannot."""

    async def body(stage: Stage, registry: ssgovern.Registry, registrar: LeaseRegistrar) -> None:
        await registrar.register(ORDERS, instance("a"), LEASE)
        change = native_pb2.InstanceChange(weight=7.0)
        with pytest.raises(NotOwnerError):
            await registrar.update(InstanceRef(ORDERS, "a", OTHER), change)
        with pytest.raises(NotOwnerError):
            await registrar.deregister(InstanceRef(ORDERS, "a", OTHER))
        updated = await registrar.update(InstanceRef(ORDERS, "a", LEASE), change)
        assert (updated.instance.weight, updated.instance.lease_ms) == (7.0, 4000)
        change = native_pb2.InstanceChange(weight=8.0)
        assert (
            await registrar.update(InstanceRef(ORDERS, "a", None), change)
        ).instance.weight == 8.0
        gone = await registrar.deregister(InstanceRef(ORDERS, "a", LEASE))
        assert gone.removed
        assert gone.revision > updated.revision
        assert len(stage.node.registry.leases) == 0

    play(body)


def test_a_restart_gives_every_lease_its_own_time() -> None:
    """After a restart a lease gets its own full TTL, not the session TTL."""
    lease = LeaseGrant(secret_of("long"), 20_000)

    async def before(stage: Stage, registry: ssgovern.Registry, registrar: LeaseRegistrar) -> None:
        await registrar.register(ORDERS, instance("a"), lease)

    async def after(stage: Stage, registry: ssgovern.Registry, registrar: LeaseRegistrar) -> None:
        await asyncio.sleep(18.0)
        assert await ids(registry) == ["a"]
        await asyncio.sleep(3.0)
        assert await ids(registry) == []

    play(before, after)


def test_a_persistent_instance_needs_no_owner() -> None:
    """An instance registered without a lease stays registered and healthy without any client."""

    async def before(stage: Stage, registry: ssgovern.Registry, registrar: LeaseRegistrar) -> None:
        await registrar.register(ORDERS, instance("p", ephemeral=False), None)
        with pytest.raises(InvalidArgumentError):
            await registrar.register(ORDERS, instance("e"), None)

    async def after(stage: Stage, registry: ssgovern.Registry, registrar: LeaseRegistrar) -> None:
        await asyncio.sleep(30.0)
        [found] = await registry.get(ORDERS.service, group=ORDERS.group)
        assert (found.id, found.healthy, found.lease_ms) == ("p", True, 0)

    play(before, after)


def test_a_persistent_instance_of_a_lease_that_ended_is_unhealthy() -> None:
    """A persistent instance becomes unhealthy when its lease expires."""

    async def body(stage: Stage, registry: ssgovern.Registry, registrar: LeaseRegistrar) -> None:
        await registrar.register(ORDERS, instance("p", ephemeral=False), LEASE)
        await asyncio.sleep(5.0)
        [found] = await registry.get(ORDERS.service, group=ORDERS.group)
        assert (found.healthy, found.lease_ms) == (False, 0)

    play(body)


def test_renewals_need_one_request_for_each_primary() -> None:
    """If a primary fails under a request, the leases follow their shards to the new primaries."""
    keys = [ORDERS._replace(service=f"s{number}") for number in range(100)]

    class Cluster:
        nodes, next_nodes, requests = 3, 3, 0

        def known_primary(self, shard: int) -> int:
            return 1 + shard % self.nodes

        async def call(
            self, _: int, request: Any, answer: Any, *, key: ServiceKey, **__: Any
        ) -> Any:
            self.nodes, self.requests, response = self.next_nodes, self.requests + 1, answer()
            for renewal in request.renewals:
                shards = shard_of(*key), shard_of(*key_from_wire(renewal.service))
                if len(set(map(self.known_primary, shards))) == 1:
                    response.results.add(known=True, ttl_ms=4000)
                else:
                    response.results.add(error=error_to_wire(ShardMovedError("moved")))
            return response

    for next_nodes, requests_max in ((3, 3), (2, 5)):
        (cluster := Cluster()).next_nodes = next_nodes
        outcomes = asyncio.run(LeaseRegistrar(cluster).renew_all([(key, LEASE) for key in keys]))
        assert outcomes == [4000] * len(keys)
        assert cluster.requests <= requests_max


def test_many_are_renewed_at_once() -> None:
    """Each lease in a batch has its own outcome: renewed, unknown or rejected."""
    forged = native_pb2.Renewal(session_id=LEASE.id, session_secret=OTHER.secret)

    async def body(stage: Stage, registry: ssgovern.Registry, registrar: LeaseRegistrar) -> None:
        await registrar.register(ORDERS, instance("a"), LEASE)
        await registrar.register(BILLING, instance("b"), OTHER)
        wanted = [(ORDERS, LEASE), (ORDERS, OTHER), (BILLING, OTHER)]
        assert await registrar.renew_all(wanted) == [4000, 0, 4000]
        many = [(BILLING, OTHER)] * (2 * limits.RENEWALS_MAX + 1)
        assert await registrar.renew_all(many) == [4000] * len(many)
        raw = await stage.client("raw")
        forged.service.CopyFrom(key_to_wire(ORDERS))
        request = native_pb2.RenewRequest(renewals=[forged])
        answer = native_pb2.RenewResponse.FromString(await raw.ask(MessageType.RENEW, request))
        assert answer.results[0].error.code == SessionForeignError.code

    play(body)


def test_without_a_node_each_renewal_fails_by_its_deadline() -> None:
    """With no node reachable, a renewal fails by its deadline and is not reported as an unknown
    lease."""

    async def life(runtime: SimRuntime) -> None:
        async with registrar_at("127.0.0.1:1", runtime) as registrar:
            with pytest.raises(UnavailableError):
                await registrar.renew(ORDERS, LEASE)

    run_world(1, life)


def test_a_secret_is_not_shown() -> None:
    """A lease's secret never appears in its text form and must have the right length."""
    assert LEASE.secret.hex() not in repr(LEASE)
    assert repr(LEASE.secret) not in repr(LEASE)
    with pytest.raises(InvalidArgumentError):
        LeaseGrant(b"short")


@pytest.mark.parametrize("replaced", [False, True])
def test_a_drain_removes_the_instance_unless_it_was_replaced(replaced: bool) -> None:
    """The instance is out of traffic during the wait, and a successor with its id stays."""

    async def body(stage: Stage, registry: ssgovern.Registry, registrar: LeaseRegistrar) -> None:
        await registrar.register(ORDERS, instance("a"), LEASE)

        async def wait(position: LogPosition) -> ssgovern.Delivery:
            [found] = await registry.get(ORDERS.service)
            assert not found.available
            if replaced:
                await registrar.register(ORDERS, instance("a"), LEASE)
            return await registry.await_applied(ORDERS.service, position)

        delivery, removal = await registrar.drain(
            InstanceRef(ORDERS, "a", LEASE), wait, lambda _: asyncio.sleep(0), deregister=True
        )
        assert (delivery.complete, removal is None) == (True, replaced)
        assert await ids(registry) == (["a"] if replaced else [])

    play(body)
