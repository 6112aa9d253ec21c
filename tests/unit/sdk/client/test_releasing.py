"""Waiting for subscribers when nodes are old, unresponsive or unavailable."""

from __future__ import annotations

import asyncio
from dataclasses import replace

import pytest
from fake_cluster import ClusterStage, led_by
from stage import Stage, connect, instance, key

from ssgovern import Status
from ssgovern.errors import NotFoundError, NotOwnerError, UnavailableError
from ssgovern.wire.frames import MessageType
from ssgovern_sim.world.runtime import SimRuntime


def test_a_node_that_never_answers_costs_no_more_than_the_time_given() -> None:
    """A removal succeeds and its wait ends at the deadline, even if a node never responds."""
    stage = Stage()

    async def program(runtime: SimRuntime) -> None:
        async with connect(runtime) as registry:
            await registry.register("orders", host="10.0.0.1", port=1)
            stage.at_node(stage.node.mute.update, {MessageType.AWAIT_APPLIED: 1000})
            loop = asyncio.get_running_loop()
            began_s = loop.time()
            release = await registry.release("orders", "10.0.0.1:1", timeout=6.0)
            assert 3.0 < loop.time() - began_s <= 6.0
            assert release.removed
            assert not release.complete

    stage.play(program)


def test_waiting_fails_while_no_node_is_live() -> None:
    """With no node known to be live, the query fails with a transient error."""
    stage = ClusterStage()
    stage.cluster.live = dict.fromkeys(stage.cluster.live, False)

    async def program(runtime: SimRuntime) -> None:
        async with stage.connect(runtime) as registry:
            with pytest.raises(UnavailableError, match="live"):
                await registry.subscribers("orders", timeout=5.0)

    stage.play(program)


def test_a_rejected_removal_raises() -> None:
    """A rejected removal raises without waiting for subscribers."""
    stage = Stage()

    async def program(runtime: SimRuntime) -> None:
        async with connect(runtime) as registry:
            stage.node.refusals[MessageType.DEREGISTER] = [NotOwnerError("another's")]
            with pytest.raises(NotOwnerError):
                await registry.release("orders", "10.0.0.1:1")
            assert not stage.node.count(MessageType.AWAIT_APPLIED)

    stage.play(program)


@pytest.mark.parametrize("comes_again", [True, False])
def test_who_comes_while_an_instance_is_drained_stays(comes_again: bool) -> None:
    """An operator's drain removes an updated instance, but not a successor with its id."""
    stage = Stage()
    stage.node.has_subscribers_that_know = True
    orders, old = key("orders"), instance(1, registered_at_ms=5)
    stage.node.put(orders, old)
    left = replace(old, enabled=False, weight=3.0)
    came = replace(old, enabled=False, registered_at_ms=9)

    async def program(runtime: SimRuntime) -> None:
        async with connect(runtime) as registry:
            loop = asyncio.get_running_loop()
            loop.call_later(1.0, stage.node.put, orders, came if comes_again else left)
            release = await registry.drain("orders", "i1", any_owner=True, deregister=True, grace=2)
            assert release.complete
            assert release.removed is not comes_again
            assert bool(await registry.get("orders")) is comes_again

    stage.play(program)


@pytest.mark.parametrize("by_another", [True, False])
def test_an_owner_that_registers_again_while_it_drains_stays(by_another: bool) -> None:
    """An owner's drain leaves an instance that it or another process has registered again."""
    stage = Stage()
    stage.node.has_subscribers_that_know = True

    async def program(runtime: SimRuntime) -> None:
        async with connect(runtime) as registry, asyncio.TaskGroup() as tasks:
            registration = await registry.register("orders", host="10.0.0.1", port=1)
            draining = tasks.create_task(registration.drain(grace=2.0))
            await asyncio.sleep(1.0)
            if by_another:
                stage.node.refusals[MessageType.DEREGISTER] = [NotOwnerError("another's")]
            else:
                await registry.register("orders", host="10.0.0.1", port=1)
            release = await draining
            assert release.complete
            assert not release.removed
            [there] = await registry.get("orders")
            assert there.status is (Status.STOPPING if by_another else Status.UP)

    stage.play(program)


def test_a_drain_survives_a_lost_session() -> None:
    """A drain succeeds even if the session expired while the primary was unreachable."""
    stage = ClusterStage()
    [service] = led_by(stage, 2)
    for node in stage.cluster.nodes.values():
        node.has_subscribers_that_know = True

    async def program(runtime: SimRuntime) -> None:
        async with stage.connect(runtime) as registry:
            registration = await registry.register(service.service, host="10.0.0.1", port=1)
            stage.cluster.nodes[2].refusals[MessageType.UPDATE] = [NotFoundError("no such")]
            release = await registration.drain()
            assert release.complete
            assert release.removed

    stage.play(program)
