"""Assembles the port for Spring Cloud Config's clients."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from ssgovern.capabilities.configuration.cached_items import CachedItems
from ssgovern.protocols.spring_config.environment_reader import EnvironmentReader
from ssgovern.protocols.spring_config.long_poll import Watchers
from ssgovern.protocols.spring_config.routes import SpringConfigRoutes
from ssgovern.protocols.spring_config.settings import SpringConfigSettings
from ssgovern.server.node.lifecycle import RunContext


@asynccontextmanager
async def run(node: RunContext[None, SpringConfigSettings]) -> AsyncIterator[None]:
    """Serve Spring Cloud Config's clients during the block."""
    context, settings = await node.protocol(), node.settings
    items = CachedItems(context)
    reader, watchers = EnvironmentReader(context, items), Watchers(context, items)
    context.item_followers = watchers.followers
    context.clients.subscribers = watchers.readers
    dialect = SpringConfigRoutes(context, reader, watchers, settings.namespace).dialect()
    async with context.serving_http(settings.host, settings.port, dialect):
        yield
