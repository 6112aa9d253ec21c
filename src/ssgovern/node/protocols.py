"""Opens a port for each enabled protocol of another registry.

This module needs the HTTP libraries, so it is imported only if there is such a port. Invariant: the
ports are open only while the node serves, so that at other times clients move on to the next node.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable, Coroutine
from contextlib import AsyncExitStack, asynccontextmanager

from ssgovern.api.foreign.callers import Callers
from ssgovern.api.foreign.catalogue import Catalogue
from ssgovern.api.foreign.context import PortTls, ProtocolContext
from ssgovern.api.foreign.keeper import Keeper
from ssgovern.api.foreign.shortcut import Shortcut
from ssgovern.api.http.endpoints.leases import registrar_of
from ssgovern.api.http.port.proxies import ProxySettings
from ssgovern.capability import capabilities
from ssgovern.node.config.keys import ServerConfig
from ssgovern.node.http import NodeBackend, connections_max
from ssgovern.node.node import Node
from ssgovern.runtime import Runtime
from ssgovern.runtime.tasks import TaskGroup


@asynccontextmanager
async def serving(node: Node, config: ServerConfig, runtime: Runtime) -> AsyncIterator[None]:
    """Serve the protocols during the block. Raises ConfigError if a port cannot be bound."""
    catalogue = Catalogue(node.gateway, runtime.wall_ms)
    async with TaskGroup() as tasks, AsyncExitStack() as running, AsyncExitStack() as ports:

        def start(work: Coroutine[None, None, None], name: str) -> None:
            running.callback(tasks.create_task(work, name=name).cancel)

        start(catalogue.run(), "catalogue")
        for name, settings in config.protocols.items():
            context = _context(name, node, config, runtime, catalogue, start)
            node.protocol_responses[name] = context.responses
            capability = capabilities()[name]
            await ports.enter_async_context(capability.load(capability.serve)(context, settings))
        yield


def _context(
    name: str,
    node: Node,
    config: ServerConfig,
    runtime: Runtime,
    catalogue: Catalogue,
    start: Callable[[Coroutine[None, None, None], str], None],
) -> ProtocolContext:
    backend = NodeBackend(node, node.gateway, runtime)
    roles = config.protocols[name].anonymous_roles
    registrar, shortcut = registrar_of(backend), Shortcut(node.server)
    tls = None
    if node.tls is not None:
        files = config.tls
        is_mutual = files.client_auth == "required"
        tls = PortTls(node.tls.listener, files.cert, files.key, files.ca, is_mutual)
    return ProtocolContext(
        name,
        backend,
        node.access,
        node.audit,
        Callers(name, node.access, node.access_commands.passwords, runtime, roles),
        catalogue,
        Keeper(name, registrar, shortcut, catalogue, node.access, node.audit),
        ProxySettings("", config.http.trusted_proxies),
        connections_max(config, node.descriptors.most),
        node.descriptors,
        tls,
        start,
    )
