"""Assembles the ZooKeeper port."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from functools import partial

from ssgovern.protocols.zookeeper import limits
from ssgovern.protocols.zookeeper.connection import ZooKeeperConnection, ZooKeeperServer
from ssgovern.protocols.zookeeper.settings import ZooKeeperSettings
from ssgovern.server.node.lifecycle import RunContext


@asynccontextmanager
async def run(node: RunContext[None, ZooKeeperSettings]) -> AsyncIterator[None]:
    """Serve ZooKeeper clients during the block."""
    context, settings = await node.protocol(), node.settings
    server, tick_s = ZooKeeperServer(context, settings), limits.TICK_MS / 1000.0
    connection = partial(ZooKeeperConnection, server)
    async with context.serving_tcp(settings.host, settings.port, connection) as port:
        port.start(server.close_silent())
        port.start(server.leases.renew(tick_s))
        port.start(server.leases.remove_lost(tick_s))
        yield
