"""Read-your-writes: a subscription's first list includes the client's earlier changes."""

from __future__ import annotations

import math

import pytest
from fake_cluster import ClusterStage, led_by
from stage import ids, key
from support.waiting import now

import ssgovern
from ssgovern.model import NodeId
from ssgovern_sim.world.runtime import SimRuntime

ORDERS = key("orders")


async def led_elsewhere(stage: ClusterStage, registry: ssgovern.Registry) -> tuple[int, str]:
    """Return the node serving a client's subscriptions, and a service with another primary."""
    async with registry.subscribe("orders"):
        [told_by] = stage.cluster.followers_of(ORDERS)
    [service] = led_by(stage, told_by % 3 + 1)
    # Otherwise the client would follow the service on the primary of its instance.
    registry._session._nodes.ranking.avoid(NodeId(told_by % 3 + 1), now(), math.inf)
    return told_by, service.service


@pytest.mark.parametrize("prefix", [False, True])
@pytest.mark.parametrize("is_followed", [False, True])
def test_a_first_list_has_what_this_client_changed_before(prefix: bool, is_followed: bool) -> None:
    """The first list includes the client's own writes, even on a lagging node or shared
    subscription."""
    stage = ClusterStage()

    async def program(runtime: SimRuntime) -> None:
        async with stage.connect(runtime) as registry:
            told_by, service = await led_elsewhere(stage, registry)
            node = stage.cluster.nodes[told_by]
            subscribe = registry.subscribe_prefix if prefix else registry.subscribe
            follower = subscribe(service)
            if is_followed:
                await follower.open()
            for is_registered in (True, False):
                node.lag()
                if is_registered:
                    await registry.register(service, port=1, instance_id="mine")
                else:
                    await registry.deregister(service, "mine")
                caught_up_at = now() + 1.0
                stage.world.after(1.0, node.catch_up)
                async with subscribe(service) as found:
                    instances = found.instances(service) if prefix else found.instances
                    assert ids(instances) == (["mine"] if is_registered else [])
                    assert found.is_current
                    assert caught_up_at <= now() < caught_up_at + 2.5
            follower.close()

    stage.play(program)


def test_a_node_that_never_catches_up_does_not_keep_a_subscriber_waiting() -> None:
    """If the node never catches up, the subscriber gets a list marked stale after the timeout."""
    stage = ClusterStage()

    async def program(runtime: SimRuntime) -> None:
        async with stage.connect(runtime) as registry:
            told_by, service = await led_elsewhere(stage, registry)
            stage.cluster.nodes[told_by].lag()
            await registry.register(service, port=1)
            started = now()
            async with registry.subscribe(service, timeout=3) as found:
                assert (found.instances, found.is_current) == ((), False)
                assert 2.9 < now() - started < 3.1

    stage.play(program)


def test_a_change_acknowledged_before_a_failover_is_in_the_first_list_after_it() -> None:
    """A position in a newer epoch satisfies read-your-writes, even with a lower revision."""
    stage = ClusterStage()

    async def program(runtime: SimRuntime) -> None:
        async with stage.connect(runtime) as registry:
            await registry.register("orders", port=1, instance_id="mine")
            primary = stage.cluster.row(ORDERS).primary
            stage.kill(primary)
            stage.cluster.fail_over(primary)
            async with registry.subscribe("orders") as orders:
                assert ids(orders.instances) == ["mine"]
                assert orders.is_current

    stage.play(program)
