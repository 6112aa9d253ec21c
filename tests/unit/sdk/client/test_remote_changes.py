"""A node's change notifications for services held by other nodes."""

from __future__ import annotations

import asyncio
import gc

import pytest
from fake_cluster import ClusterStage
from stage import instance, key
from support.waiting import until

from ssgovern.errors import ShuttingDownError
from ssgovern.model import Instance, Pattern, Reach, ServiceKey, shard_of
from ssgovern.server.api.cluster_client import ClusterClient
from ssgovern.server.api.remote_changes import RemoteChanges
from ssgovern_sim.world.runtime import SimRuntime

PAY = [key("pay-1"), key("pay-2")]
ALL = Pattern("test", "default", "")


def kept() -> int:
    """Return the number of decoded instances that a client retains."""
    gc.collect()
    return sum(
        isinstance(member, Instance) and member.zone == "told" for member in gc.get_objects()
    )


def test_watching_all_services_notifies_without_keeping_lists() -> None:
    """A watcher is notified of changes to readable services, even after node loss, and keeps no
    lists."""
    stage = ClusterStage()
    for service in PAY:
        for number in range(50):
            stage.cluster.nodes[1].put(service, instance(number, zone="told"))

    async def hears(notifications: RemoteChanges, *services: ServiceKey) -> None:
        await until(lambda: notifications.has_any)
        await asyncio.sleep(0.1)
        assert sorted(notifications.take()) == sorted(
            shard_of(*service_key) for service_key in services
        )

    async def program(runtime: SimRuntime) -> None:
        cluster_client = ClusterClient(lambda: stage.connect(runtime))
        notifications = await cluster_client.notifications(ALL, None)
        some = await cluster_client.notifications(ALL, Reach([PAY[1]]))
        one = await cluster_client.notifications(PAY[0])
        await until(lambda: notifications.is_current and one.is_current)
        await hears(notifications, *PAY)
        await hears(one, PAY[0])
        await hears(some, PAY[1])
        assert kept() == 0
        for dead in (0, 1):
            if dead:
                stage.kill(dead)
                stage.cluster.fail_over(dead)
                await until(lambda: notifications.is_current)
            there = stage.cluster.nodes[2]
            stage.at_node(there.put, PAY[0], instance(1, zone="told", weight=2.0 + dead))
            await hears(notifications, PAY[0])
            stage.at_node(there.take, PAY[1], f"i{dead}")
            await hears(notifications, PAY[1])
            await hears(some, PAY[1])
        assert kept() == 0
        await cluster_client.close()
        with pytest.raises(ShuttingDownError):
            notifications.take()
        with pytest.raises(ShuttingDownError):
            await cluster_client.notifications(ALL, None)

    stage.play(program)
