"""Assembles the Seata port."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from functools import partial

from ssgovern.protocols.seata import discovery, limits
from ssgovern.protocols.seata.connection import SeataConnection, SeataServer
from ssgovern.protocols.seata.settings import SeataSettings
from ssgovern.sdk.transactions.client import Coordinator
from ssgovern.sdk.transactions.ids import TRANSACTIONS
from ssgovern.server.node.lifecycle import RunContext


@asynccontextmanager
async def run(node: RunContext[discovery.SeataCluster, SeataSettings]) -> AsyncIterator[None]:
    """Serve Seata clients during the block."""
    settings = node.settings
    node.service.name = settings.cluster
    context = await node.protocol()
    registry = await node.cluster.registry(settings.namespace)
    coordinator = Coordinator(registry.capability(TRANSACTIONS), timeout=limits.FAILOVER_S)
    address = discovery.advertised(settings, node.config.advertised(settings.port))
    server = SeataServer(context, settings, coordinator, str(address or ""))
    connection = partial(SeataConnection, server)
    async with (
        context.serving_tcp(settings.host, settings.port, connection, plain=True) as port,
        discovery.registered(registry, settings, address),
    ):
        port.start(server.close_silent())
        port.start(server.participants.serve())
        port.start(server.participants.offer())
        port.start(server.participants.clean())
        yield
