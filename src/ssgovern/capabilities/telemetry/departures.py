"""Removes the collectors of nodes that have left the cluster.

A node's collector registers persistently, so that answers can name it while it is down. It may
also register after its node has left, so the removal is repeated instead of tied to that moment.
"""

from __future__ import annotations

import asyncio
import logging
import re
from collections.abc import Callable

from ssgovern.core.replication.proposals import NO_WAITER
from ssgovern.errors import SsGovernError
from ssgovern.sdk.telemetry.collectors import COLLECTORS
from ssgovern.server.service.registry import RegistryService
from ssgovern.wire.codec import key_to_wire
from ssgovern.wire.pb import native_pb2

log = logging.getLogger("ssgovern.telemetry")

_CHECK_S = 1.0
_CHILD_ID = re.compile(r"node-([0-9]{1,19})(\.[0-9]+)?")


def node_of(collector_id: str) -> int:
    """Return the node that runs a collector or one of its further processes; 0 if none does."""
    match = _CHILD_ID.fullmatch(collector_id)
    return int(match[1]) if match else 0


async def remove_departed(registry: RegistryService, has_left: Callable[[int], bool]) -> None:
    """Deregister those collectors while this node leads their shard, until cancelled."""
    while True:
        await asyncio.sleep(_CHECK_S)
        collectors = registry.state_of(COLLECTORS).services.get(COLLECTORS)
        for collector_id in list(collectors.instances) if collectors else ():
            if not has_left(node_of(collector_id)):
                continue
            request = native_pb2.DeregisterRequest(
                service=key_to_wire(COLLECTORS), instance_id=collector_id, any_owner=True
            )
            try:
                registry.deregister(None, request, NO_WAITER)
            except SsGovernError as error:
                log.debug("the collector %s is left to its primary: %s", collector_id, error)
