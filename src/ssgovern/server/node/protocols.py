"""Builds the context in which each enabled protocol of another registry opens its port.

This module needs the HTTP libraries, so it is imported only if there is such a port. Invariant: the
ports are open only while the node serves, so that at other times clients move on to the next node.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import AsyncIterator, Callable, Coroutine, Iterable, Iterator
from contextlib import AsyncExitStack, asynccontextmanager
from functools import partial

from ssgovern import limits
from ssgovern.errors import SsGovernError
from ssgovern.model import ServiceKey
from ssgovern.model.hosts import Address
from ssgovern.model.names import SYSTEM_NAMESPACE
from ssgovern.model.topics import split_group
from ssgovern.runtime import Runtime
from ssgovern.sdk.client.admin.listing import list_services
from ssgovern.server.api.foreign.callers import Callers
from ssgovern.server.api.foreign.context import PortTls, ProtocolContext
from ssgovern.server.api.foreign.instance_writer import InstanceWriter
from ssgovern.server.api.foreign.port_subscriber import PortSubscriber
from ssgovern.server.api.foreign.port_topics import ItemCache, PortTopics, ServiceCache
from ssgovern.server.api.foreign.tickets import Tickets
from ssgovern.server.api.http.endpoints.leases import registrar_of
from ssgovern.server.api.http.port.proxies import ProxySettings
from ssgovern.server.api.topics.copies import ItemCopy, ServiceCopy
from ssgovern.server.node.access.ticket_keys import TicketKeys
from ssgovern.server.node.config.keys import ServerConfig
from ssgovern.server.node.http import NodeBackend
from ssgovern.server.node.node import Node
from ssgovern.server.service.access import TOKEN
from ssgovern.transport.overload import Shortage
from ssgovern.wire.pb import applied_pb2

log = logging.getLogger("ssgovern.node")

_HAS_IMPORTED_USERS = "nacos"


class _PortBackend(NodeBackend):
    """A stopping node serves these ports until it has moved their clients away."""

    def _serving(self) -> Node:
        return self._node


@asynccontextmanager
async def serving(
    node: Node, config: ServerConfig, runtime: Runtime
) -> AsyncIterator[dict[str, ProtocolContext]]:
    """Yield the context of each protocol, by name, and run what they share during the block."""
    if config.is_clustered:
        await _until_shards_answer(node)
    own = _PortBackend(node, node.cluster_client, runtime)
    services = PortTopics(node.topics, ServiceCopy, runtime.wall_ms, own)
    items = PortTopics(node.topics, ItemCopy, runtime.wall_ms, own)
    address = str(Address(*node.server.address))
    node.push.applied.relay.append(PortSubscriber(node.topics, services, items, address))
    keys = TicketKeys(node.root, runtime, lambda: node.secrets.accepted)
    await keys.refresh()
    node.admission.queue_delays.append(node.access_commands.passwords.delay_s)
    async with asyncio.TaskGroup() as tasks, AsyncExitStack() as running:

        def start(work: Coroutine[None, None, None], name: str) -> None:
            running.callback(tasks.create_task(work, name=name).cancel)

        start(keys.run(), "ticket-keys")
        start(node.admission.run(), "admission")
        contexts = {
            name: _context(name, node, config, runtime, services, items, keys, start)
            for name in config.protocols
        }
        node.protocol_responses = {name: context.responses for name, context in contexts.items()}
        node.push.applied.unconfirmed_ports = partial(_reading_ports, services, items)
        node.push.applied.foreign_followers = partial(_followers, contexts.values())
        node.push.applied.foreign_readers = partial(_readers, contexts.values())
        node.access.uses.of_ports = partial(_token_users, config.node.id, contexts.values())
        yield contexts


def _reading_ports(services: ServiceCache, items: ItemCache, topic: ServiceKey) -> list[str]:
    capability, group = split_group(topic.group)
    return (items if capability else services).ports_of(topic._replace(group=group))


async def _until_shards_answer(node: Node) -> None:
    """Wait a while until the node is ready and every primary answers.

    Nacos's Python client stops listening for good if its first requests are held.
    """
    loop = asyncio.get_running_loop()
    until_s = loop.time() + limits.FOREIGN_OPEN_WAIT_MS / 1000.0
    while not node.is_stopping:
        if not (obstacle := node.membership.not_ready()):
            try:
                await list_services(
                    await node.cluster_client.session(), SYSTEM_NAMESPACE, "none", "", 1.0
                )
                return
            except SsGovernError as error:
                obstacle = error.message
        if loop.time() >= until_s:
            log.warning("opening the ports although the cluster does not answer: %s", obstacle)
            return
        await asyncio.sleep(0.1)


def _followers(
    contexts: Iterable[ProtocolContext], topic: ServiceKey
) -> Iterator[applied_pb2.ServiceSubscriber]:
    capability, group = split_group(topic.group)
    for context in contexts:
        if capability == ItemCopy.capability and context.item_followers is not None:
            yield from context.item_followers(topic._replace(group=group))
        elif not capability and context.service_subscribers is not None:
            yield from context.service_subscribers(topic)


def _readers(
    contexts: Iterable[ProtocolContext], topic: ServiceKey
) -> Iterator[applied_pb2.ServiceSubscriber]:
    return (row for context in contexts for row in context.clients.readers_of(topic, context.name))


def _token_users(node_id: int, contexts: Iterable[ProtocolContext]) -> Iterator[tuple[str, bytes]]:
    clients = (
        client for context in contexts for port in context.clients.connected for client in port()
    )
    for number, principal in enumerate(client.caller.principal for client in clients):
        if principal is not None and principal.credential.startswith(TOKEN):
            # The asker merges equal ids from all nodes, as those of one session.
            yield principal.credential.removeprefix(TOKEN), (node_id << 32 | number).to_bytes(8)


def _context(
    name: str,
    node: Node,
    config: ServerConfig,
    runtime: Runtime,
    services: ServiceCache,
    items: ItemCache,
    keys: TicketKeys,
    start: Callable[[Coroutine[None, None, None], str], None],
) -> ProtocolContext:
    backend = _PortBackend(node, node.cluster_client, runtime, config.node.id)
    roles = config.protocols[name].anonymous_roles
    tickets = Tickets(
        node.access,
        runtime.wall_ms,
        keys.current,
        keys.accepted,
        has_imported_users=name == _HAS_IMPORTED_USERS,
    )
    tls = None
    if (own := node.tls) is not None:
        files = config.tls
        is_mutual = files.client_auth == "required"
        tls = PortTls(
            own.listener,
            files.cert,
            files.key,
            files.ca,
            is_mutual,
            lambda: own.material.http2,
            config.protocols[name].accept_plain,
        )
    on_busy = partial(node.overload.on_turned_away, f"the {name} port", Shortage.CPU)
    return ProtocolContext(
        name,
        backend,
        node.access,
        node.audit,
        Callers(
            name,
            node.access,
            node.access_commands.passwords,
            tickets,
            runtime,
            roles,
            on_busy,
            has_plain_beside_tls=tls is not None and tls.accepts_plain,
        ),
        services.for_port(name),
        items.for_port(name),
        InstanceWriter(
            name, registrar_of(backend), services, node.access, node.audit, node.port_loads.hold
        ),
        ProxySettings("", config.http.trusted_proxies),
        node.descriptors.connections_max(config.limits.connections_max),
        node.descriptors,
        tls,
        start,
        node.admission,
        node.port_loads,
        shared_port=config.protocols[name].shared_port if node.is_supervised else 0,
        is_first_process=not node.is_supervised or config.node.id < limits.PROCESS_ID_STEP,
    )
