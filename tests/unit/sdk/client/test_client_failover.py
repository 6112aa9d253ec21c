"""The SDK during failover, in virtual time: latency, claims and unknown outcomes."""

from __future__ import annotations

import asyncio

import pytest
from fake_cluster import ClusterStage, Row, led_by
from fake_node import FakeConnection
from stage import instance
from support.waiting import now, until

from ssgovern.errors import (
    OutcomeUnknownError,
    OverloadedError,
    PermissionDeniedError,
    ShardUnavailableError,
    SsGovernError,
    UnavailableError,
)
from ssgovern.model import shard_of
from ssgovern.wire.codec import key_to_wire
from ssgovern.wire.frames import Frame, MessageType
from ssgovern.wire.pb import native_pb2
from ssgovern_sim.world.runtime import SimRuntime


def test_a_dead_primary_is_latency_and_no_error() -> None:
    """Requests for a shard whose primary died wait for the next one, within their deadline."""
    stage = ClusterStage()
    [service] = led_by(stage, 2)

    async def program(runtime: SimRuntime) -> None:
        async with stage.connect(runtime) as registry:
            await registry.register(service.service, port=1)
            stage.kill(2)
            stage.world.after(5.5, lambda: stage.cluster.fail_over(2, tell=False))
            started = now()
            await registry.register(service.service, port=2)
            assert 5.5 <= now() - started < 6.5
            # Other primaries are not affected.
            [other] = led_by(stage, 1)
            started = now()
            await registry.register(other.service, port=2)
            assert now() - started < 0.1

    stage.play(program)


def test_a_silent_primary_is_latency_and_no_error() -> None:
    """A request to a stalled primary is retried on its successor after the silence timeout."""
    stage = ClusterStage()
    [service] = led_by(stage, 2)

    async def program(runtime: SimRuntime) -> None:
        async with stage.connect(runtime) as registry:
            await registry.register(service.service, port=1)
            stage.cluster.nodes[2].ignores_all = True
            stage.world.after(5.0, lambda: stage.cluster.fail_over(2))
            started = now()
            await registry.register(service.service, port=2)
            assert now() - started < 6.0

    stage.play(program)


def test_a_shard_without_primary_is_refused_at_the_deadline() -> None:
    """A request for a leaderless shard fails with the reason at its deadline, not earlier."""
    stage = ClusterStage()
    [service] = led_by(stage, 2)

    async def program(runtime: SimRuntime) -> None:
        async with stage.connect(runtime) as registry:
            await registry.wait_connected()
            await registry.get(service.service)
            stage.cluster.nodes[2].unavailable[shard_of(*service)] = None
            started = now()
            with pytest.raises(ShardUnavailableError, match="lease"):
                await registry.register(service.service, port=1, timeout=3.0)
            assert 2.0 < now() - started <= 3.0
            maps = stage.cluster.count(MessageType.SHARD_MAP)
            assert maps < 3.0 / 0.2 + 5

            def orphan(shard: int, row: Row) -> bool:
                row.primary = 0 if row.primary == 2 else row.primary
                return True

            stage.cluster.change(orphan)
            await asyncio.sleep(0.1)
            started = now()
            with pytest.raises(UnavailableError, match="no node is primary"):
                await registry.get(service.service, timeout=2.0)
            assert 2.0 <= now() - started <= 2.1

    stage.play(program)


def test_an_unknown_outcome_is_retried_only_if_safe() -> None:
    """An unknown outcome is retried if the request is idempotent, and raised otherwise."""
    stage = ClusterStage()
    [service] = led_by(stage, 2)

    async def program(runtime: SimRuntime) -> None:
        async with stage.connect(runtime) as registry:
            node = stage.cluster.nodes[2]
            node.in_doubt = 1
            handle = await registry.register(service.service, port=1)
            assert node.count(MessageType.REGISTER) == 2
            node.in_doubt = 1
            with pytest.raises(OutcomeUnknownError):
                await registry.deregister(
                    service.service, handle.instance.id, if_revision=handle.revision
                )
            assert node.count(MessageType.DEREGISTER) == 1

    stage.play(program)


def test_a_claim_after_failover_registers_only_what_is_missing() -> None:
    """After a failover the client registers only the instances that the new primary lacks."""
    stage = ClusterStage()
    services = led_by(stage, 2, 5)

    async def program(runtime: SimRuntime) -> None:
        cluster = stage.cluster
        async with stage.connect(runtime) as registry:
            await registry.register_all([(service.service, instance(1)) for service in services])
            before = cluster.count(MessageType.REGISTER)
            # The next primaries know the session already, as they do from the shard's log.
            for node in cluster.nodes.values():
                node.sessions.setdefault(bytes.fromhex(registry.session_id), {})
            stage.kill(2)
            lost = services[3]
            del cluster.services[lost]["i1"]
            cluster.fail_over(2)
            await until(lambda: bool(cluster.services[lost]), 3.0)
            await asyncio.sleep(3.0)
            assert cluster.count(MessageType.REGISTER) == before + 1
            [request] = [
                message
                for node in cluster.nodes.values()
                for type_, message in node.requests[-20:]
                if type_ is MessageType.REGISTER and node.number != 2
            ]
            assert isinstance(request, native_pb2.RegisterRequest)
            assert [item.service.service for item in request.registrations] == [lost.service]
            claimed = [
                item.service.service
                for node in cluster.nodes.values()
                for type_, message in node.requests
                if type_ is MessageType.CLAIM and isinstance(message, native_pb2.ClaimRequest)
                for item in message.claimed
            ]
            assert sorted(claimed) == sorted(service.service for service in services)

    stage.play(program)


def test_an_instance_removed_by_another_client_stays_removed() -> None:
    """A client notified of an instance's removal does not claim it after a failover."""
    stage = ClusterStage()
    [service] = led_by(stage, 2)

    async def program(runtime: SimRuntime) -> None:
        cluster = stage.cluster
        async with stage.connect(runtime) as registry:
            handle = await registry.register(service.service, port=1, instance_id="i1")
            [connection] = cluster.nodes[2].connections
            cluster.nodes[2].take(service, "i1")
            removed = native_pb2.DeregisterRequest(service=key_to_wire(service), instance_id="i1")
            stage.at_node(connection.push, MessageType.DEREGISTER, removed)
            await asyncio.sleep(0.5)
            stage.kill(2)
            cluster.fail_over(2)
            await asyncio.sleep(5.0)
            assert not await registry.get(service.service)
            assert not await handle.deregister()

    stage.play(program)


def test_a_rejected_claim_is_retried() -> None:
    """A claim rejected for one shard proceeds for the others and is retried for that shard."""
    stage = ClusterStage()
    services = led_by(stage, 2, 6)

    async def program(runtime: SimRuntime) -> None:
        cluster = stage.cluster
        async with stage.connect(runtime) as registry:
            await registry.register_all([(service.service, instance(1)) for service in services])
            for node in cluster.nodes.values():
                node.sessions.setdefault(bytes.fromhex(registry.session_id), {})
                node.unavailable[shard_of(*services[0])] = None
            for service in services:
                del cluster.services[service]["i1"]
            stage.kill(2)
            cluster.fail_over(2)
            await until(lambda: all(cluster.services[service] for service in services[1:]), 3.0)
            assert not cluster.services[services[0]]
            for node in cluster.nodes.values():
                node.unavailable.clear()
            await until(lambda: bool(cluster.services[services[0]]), 3.0)

    stage.play(program)


def test_a_claim_without_an_answer_ends_no_connection() -> None:
    """An unanswered claim is retried on the same connection."""
    stage = ClusterStage()
    [service] = led_by(stage, 2)

    async def program(runtime: SimRuntime) -> None:
        cluster = stage.cluster
        async with stage.connect(runtime) as registry:
            await registry.register(service.service, port=1)
            for node in cluster.nodes.values():
                node.sessions.setdefault(bytes.fromhex(registry.session_id), {})
                node.mute[MessageType.CLAIM] = 1
            stage.kill(2)
            cluster.fail_over(2)
            node = cluster.primary_of(service)
            await until(lambda: node.count(MessageType.CLAIM) == 1, 5.0)
            hellos = node.hellos
            await until(lambda: node.count(MessageType.CLAIM) == 2, 15.0)
            assert node.hellos == hellos

    stage.play(program, within_s=60)


def test_a_rejected_reregistration_is_retried() -> None:
    """If a primary answers a claim but cannot write yet, the missing instance is registered
    later."""
    stage = ClusterStage()
    [service] = led_by(stage, 2)

    async def program(runtime: SimRuntime) -> None:
        cluster = stage.cluster
        async with stage.connect(runtime) as registry:
            await registry.register(service.service, port=1)
            for node in cluster.nodes.values():
                node.sessions.setdefault(bytes.fromhex(registry.session_id), {})
                node.refusals[MessageType.REGISTER] = [ShardUnavailableError("1 node in sync")]
            cluster.services[service].clear()
            stage.kill(2)
            cluster.fail_over(2)
            await until(lambda: bool(cluster.services[service]), 5.0)

    stage.play(program)


def test_an_update_during_reregistration_is_kept() -> None:
    """A retried re-registration sends the instance's current state."""
    stage = ClusterStage()
    [service] = led_by(stage, 2)

    async def program(runtime: SimRuntime) -> None:
        cluster = stage.cluster
        refusals: list[SsGovernError] = [OverloadedError("later") for _ in range(6)]
        async with stage.connect(runtime) as registry:
            await registry.register(service.service, port=1, instance_id="i1")
            for node in cluster.nodes.values():
                node.sessions.setdefault(bytes.fromhex(registry.session_id), {})
                node.refusals[MessageType.REGISTER] = refusals
            cluster.services[service].clear()
            stage.kill(2)
            cluster.fail_over(2)
            await until(lambda: not refusals, 10.0)
            before = cluster.count(MessageType.REGISTER)
            await registry.register(service.service, port=1, instance_id="i1", weight=5.0)
            await until(lambda: cluster.count(MessageType.REGISTER) == before + 2)
            [found] = await registry.get(service.service)
            assert found.weight == 5.0

    stage.play(program)


def test_an_update_during_a_claim_is_kept() -> None:
    """An update in flight during a claim is not overwritten by the older state."""
    stage = ClusterStage()
    [service] = led_by(stage, 2)

    async def program(runtime: SimRuntime) -> None:
        cluster = stage.cluster
        async with stage.connect(runtime) as registry:
            await registry.register(service.service, port=1, instance_id="i1")
            for node in cluster.nodes.values():
                node.sessions.setdefault(bytes.fromhex(registry.session_id), {})
                node.late_s = {MessageType.CLAIM: 1.0, MessageType.REGISTER: 0.8}
            cluster.services[service].clear()
            stage.kill(2)
            cluster.fail_over(2)
            await until(lambda: cluster.count(MessageType.CLAIM) > 0)
            await asyncio.sleep(0.5)
            await registry.register(service.service, port=1, instance_id="i1", weight=5.0)
            await asyncio.sleep(5.0)
            [found] = await registry.get(service.service)
            assert found.weight == 5.0

    stage.play(program)


def test_a_node_that_does_not_know_the_session_gets_its_own_shards_again() -> None:
    """If a node does not resume the session, only the instances in its shards are registered
    again."""
    stage = ClusterStage()
    mine, others = led_by(stage, 2, 3), led_by(stage, 3, 3)

    async def program(runtime: SimRuntime) -> None:
        cluster = stage.cluster
        async with stage.connect(runtime) as registry:
            held = [(service_key.service, instance(1)) for service_key in (*mine, *others)]
            await registry.register_all(held)
            cluster.nodes[2].end_session(bytes.fromhex(registry.session_id))
            assert not any(cluster.services[service_key] for service_key in mine)
            await until(lambda: all(cluster.services[service_key] for service_key in mine), 5.0)
            assert cluster.nodes[2].count(MessageType.REGISTER) == 2
            assert cluster.nodes[3].count(MessageType.REGISTER) == 1

    stage.play(program)


def test_an_acknowledgement_of_an_epoch_that_ended_is_claimed() -> None:
    """A registration acknowledged late by the old primary is claimed from the new one."""
    stage = ClusterStage()
    [service] = led_by(stage, 2)

    async def program(runtime: SimRuntime) -> None:
        cluster = stage.cluster
        async with stage.connect(runtime) as registry:
            await registry.get(service.service)

            def move(shard: int, row: Row) -> bool:
                if shard != shard_of(*service):
                    return False
                row.primary, row.epoch = 3, row.epoch + 1
                return True

            await registry.register(service.service, port=1)
            cluster.nodes[3].sessions[bytes.fromhex(registry.session_id)] = {}
            cluster.change(move)
            await until(lambda: cluster.nodes[3].count(MessageType.CLAIM) == 1, 3.0)
            # As if the answer of the old primary came only now.
            cluster.services[service].clear()
            registry._session.on_acknowledged(service, 2, 0)
            await asyncio.sleep(3.0)
            assert cluster.nodes[3].count(MessageType.CLAIM) == 1
            registry._session.on_acknowledged(service, 1, 0)
            await until(lambda: bool(cluster.services[service]), 3.0)

    stage.play(program)


@pytest.mark.parametrize("seed", range(1, 5))
def test_the_latest_owner_keeps_an_instance_after_failover(seed: int) -> None:
    """A replaced process neither reclaims its id nor removes its successor on exit."""
    stage = ClusterStage(seed)
    [service] = led_by(stage, 2)

    async def program(runtime: SimRuntime) -> None:
        async with stage.connect(runtime) as successor:
            async with stage.connect(runtime) as old:
                await old.register(service.service, port=1, instance_id="i1")
                await successor.register(service.service, port=1, instance_id="i1", version="2")
                stage.kill(2)
                stage.cluster.fail_over(2)
                await asyncio.sleep(5.0)
            await asyncio.sleep(1.0)
            [found] = await successor.get(service.service)
            assert found.version == "2"

    stage.play(program)


def test_an_instance_is_restored_after_its_dead_owner_expires() -> None:
    """If failover reverts an instance to a dead owner, it is registered again once that one
    expires."""
    stage = ClusterStage()
    [service] = led_by(stage, 2)

    async def program(runtime: SimRuntime) -> None:
        cluster = stage.cluster
        async with stage.connect(runtime) as registry:
            await registry.register(service.service, port=1, instance_id="i1", version="2")
            cluster.owners.clear()
            stage.kill(2)
            cluster.fail_over(2)
            await asyncio.sleep(6.0)
            cluster.nodes[3].take(service, "i1")
            await asyncio.sleep(2.0)
            [found] = await registry.get(service.service)
            assert found.version == "2"
            assert cluster.owners
            before = cluster.count(MessageType.CLAIM)
            await asyncio.sleep(3.0)
            assert cluster.count(MessageType.CLAIM) == before

    stage.play(program)


def test_a_claim_that_is_not_allowed_costs_no_connection() -> None:
    """A client whose claim is denied keeps its connection, subscriptions and instances."""
    stage = ClusterStage()
    [service] = led_by(stage, 2)

    async def program(runtime: SimRuntime) -> None:
        cluster = stage.cluster
        async with stage.connect(runtime) as registry:
            await registry.register(service.service, port=1)
            for node in cluster.nodes.values():
                node.sessions.setdefault(bytes.fromhex(registry.session_id), {})
                node.refusals[MessageType.CLAIM] = [PermissionDeniedError("no") for _ in range(99)]
            stage.kill(2)
            cluster.fail_over(2)
            await until(lambda: cluster.count(MessageType.CLAIM) > 0)
            hellos = cluster.count(MessageType.HELLO)
            await asyncio.sleep(10.0)
            assert cluster.count(MessageType.HELLO) == hellos
            assert cluster.count(MessageType.CLAIM) == 1

    stage.play(program)


def test_a_removal_that_comes_with_the_answer_to_the_registration_counts() -> None:
    """A removal that arrives in the same read as the registration's reply is applied."""
    stage = ClusterStage()
    [service] = led_by(stage, 2)

    async def program(runtime: SimRuntime) -> None:
        node = stage.cluster.nodes[2]
        async with stage.connect(runtime) as registry:
            await registry.get(service.service)
            [connection] = node.connections
            removed = native_pb2.DeregisterRequest(service=key_to_wire(service), instance_id="i1")

            def answer_and_remove(frame: Frame) -> None:
                del connection.on_frame
                connection.in_one_write(
                    lambda: (
                        connection.on_frame(frame),
                        connection.push(MessageType.DEREGISTER, removed),
                    )
                )

            connection.on_frame = answer_and_remove  # type: ignore[method-assign]
            await registry.register(service.service, port=1, instance_id="i1")
            await asyncio.sleep(0.1)
            assert registry._owned_instances.held(service, "i1") is None
            await registry.register(service.service, port=1, instance_id="i1")
            assert registry._owned_instances.held(service, "i1") is not None

    stage.play(program)


def test_a_dead_node_behind_a_shared_name_disrupts_no_other() -> None:
    """A dead node is not redialled repeatedly at an address where another node now responds."""
    stage = ClusterStage()
    cluster = stage.cluster
    behind = cluster.nodes[1]

    async def balance(runtime: SimRuntime) -> None:
        loop = asyncio.get_running_loop()
        server = await loop.create_server(lambda: FakeConnection(behind), "0.0.0.0", 7420)
        await server.serve_forever()

    async def program(runtime: SimRuntime) -> None:
        nonlocal behind
        async with stage.connect(runtime, "any:7420") as registry:
            for number in (1, 2):
                await registry.register(led_by(stage, number)[0].service, port=1)
            behind = cluster.nodes[2]
            for connection in list(cluster.nodes[1].connections):
                stage.at_node(connection.abort)
            stage.kill(1)
            before = behind.hellos
            await asyncio.sleep(20.0)
            # Each hello there would supersede the previous connection.
            assert behind.hellos - before == 1

    stage.world.process("any", balance).start()
    stage.play(program)
