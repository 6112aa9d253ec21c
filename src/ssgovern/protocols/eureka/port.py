"""Assembles the Eureka port."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from ssgovern.protocols.eureka.routes import EurekaRoutes
from ssgovern.protocols.eureka.settings import EurekaSettings
from ssgovern.protocols.eureka.views import Views
from ssgovern.server.node.lifecycle import RunContext


@asynccontextmanager
async def run(node: RunContext[None, EurekaSettings]) -> AsyncIterator[None]:
    """Serve Eureka clients during the block."""
    context, settings = await node.protocol(), node.settings
    views = Views(context.service_cache, context.backend.runtime.wall_ms)
    context.start(views.run(), "views")
    dialect = EurekaRoutes(context, views, settings.namespace).dialect()
    async with context.serving_http(settings.host, settings.port, dialect):
        yield
