"""Assembles the Nacos ports."""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterable
from contextlib import asynccontextmanager
from itertools import chain

from ssgovern.model import ServiceKey
from ssgovern.protocols.nacos.grpc.server import GrpcPort
from ssgovern.protocols.nacos.http.routes import dialect_of
from ssgovern.protocols.nacos.items import NacosItems
from ssgovern.protocols.nacos.names import NacosNames
from ssgovern.protocols.nacos.naming import Naming
from ssgovern.protocols.nacos.old_logins import OldLogins
from ssgovern.protocols.nacos.service_settings import service_of
from ssgovern.protocols.nacos.settings import GRPC_PORT_OFFSET, NacosSettings
from ssgovern.protocols.nacos.shared import NacosParts
from ssgovern.server.node.lifecycle import RunContext
from ssgovern.wire.pb import applied_pb2


@asynccontextmanager
async def run(node: RunContext[None, NacosSettings]) -> AsyncIterator[None]:
    """Serve Nacos clients during the block."""
    context, settings = await node.protocol(), node.settings
    names = NacosNames(settings.namespace)
    naming = Naming(context, probes_persistent=settings.probe_persistent)
    old_logins = OldLogins(context)
    await old_logins.start()
    parts = NacosParts(context, names, naming, NacosItems(context, names), old_logins)
    grpc = GrpcPort(parts)

    def followers(item: ServiceKey) -> Iterable[applied_pb2.ServiceSubscriber]:
        # A service's settings take effect at its subscribers.
        if (service := service_of(item)) is not None:
            return grpc.subscriptions.subscribers(service)
        return chain(parts.items.followers.rows(item), parts.items.refused.rows(item))

    context.audit.refused.sources += (parts.items.refused.facts, grpc.inattentive)
    context.item_followers = followers
    context.service_subscribers = grpc.subscriptions.subscribers
    context.clients.subscribers = grpc.subscriptions.readers
    async with (
        context.serving_http(settings.host, settings.port, dialect_of(parts, node.config)),
        grpc.serving(settings.host, settings.port + GRPC_PORT_OFFSET),
    ):
        yield
