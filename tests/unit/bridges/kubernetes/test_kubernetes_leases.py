"""The leases of imported instances, at a real node."""

from __future__ import annotations

import asyncio
from dataclasses import replace
from pathlib import Path
from typing import Any

from support.foreign import Served, with_protocols

from ssgovern import Instance, Status
from ssgovern.bridges.kubernetes.importing import ImportMirror
from ssgovern.bridges.kubernetes.syncing import EVERY_SERVICE, PersistentSide
from ssgovern.bridges.migrate.copies import SideInstance, copy_of
from ssgovern.bridges.migrate.mirror import PutCopy
from ssgovern.model import ServiceKey
from ssgovern.sdk.client.registrations.registrar import LeaseRegistrar
from ssgovern.server.api.cluster_client import ClusterClient
from ssgovern.wire.codec import instance_to_wire


def test_a_copy_is_unhealthy_without_its_sync(tmp_path: Path) -> None:
    """It recovers with a mark that no other pod gets. A copy without a lease follows its pod."""
    pod = SideInstance("orders", Instance("p", "127.0.0.1", 80))
    stored = replace(copy_of(pod, "k").instance, ephemeral=False)

    async def body(served: Served) -> None:
        client: ClusterClient = served.node.cluster_client
        ours = PersistentSide(client, "default", "default", ttl_s=2, timeout_s=30)
        key = ServiceKey("default", "default", "orders")
        await LeaseRegistrar(client, timeout_ms=30_000).register(
            key, instance_to_wire(stored), None
        )

        async def sync(**changes: Any) -> tuple[bool, float]:
            original = replace(pod, instance=replace(pod.instance, **changes))
            [change] = ImportMirror("k").plan([original], await ours.read(EVERY_SERVICE), 0)
            assert isinstance(change, PutCopy)
            await ours.put(change.copy, change.previous)
            [copy] = await served.registry.get("orders")
            return copy.available, copy.weight

        assert await sync(status=Status.STOPPING) == (False, 100)
        assert await sync(id="second") == (True, 100)
        assert await ours.renew(await ours.read(EVERY_SERVICE)) == []
        await served.registry.update("orders", stored.id, weight=7, any_owner=True)
        while (await served.registry.get("orders"))[0].healthy:
            await asyncio.sleep(0.1)
        assert await sync(id="second") == (True, 7)
        assert await sync(id="third") == (True, 100)

    with_protocols(tmp_path, "", body)
