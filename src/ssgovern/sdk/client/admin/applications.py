"""Lists the applications that use a service or an item, through any protocol and on all nodes.

This is the answer for people. Waits and rollouts use `delivery.py`, which also counts the nodes'
own subscriptions. Invariant: a name that comes only from a shared address is marked as a guess.
"""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import replace
from typing import TYPE_CHECKING

from ssgovern import limits
from ssgovern.model import NodeId, ServiceKey
from ssgovern.sdk.client.admin.all_nodes import ask_node, ask_nodes, split_errors
from ssgovern.sdk.client.admin.delivery import queried_nodes, subscribers_of
from ssgovern.sdk.client.admin.subscribers import (
    NODE_CLIENT_NAME,
    ServiceSubscribers,
    Subscriber,
)
from ssgovern.sdk.client.connections.session import ClientSession
from ssgovern.wire.capability import request_to
from ssgovern.wire.frames import MessageType
from ssgovern.wire.pb.clients_pb2 import NamesRequest, NamesResponse

if TYPE_CHECKING:
    from ssgovern.sdk.client.registry import Registry


async def applications_of(
    registry: Registry, topic: ServiceKey, timeout_s: float | None = None
) -> ServiceSubscribers:
    """Return a topic's subscribers, each with the address that it states."""
    session, deadline = registry._session, registry._deadline(timeout_s)
    found = await subscribers_of(session, topic, deadline, of_ports=True, with_readers=True)
    rows = [
        replace(subscriber, address=subscriber.stated_address or subscriber.address)
        for subscriber in found.subscribers
        if subscriber.client_name != NODE_CLIENT_NAME
    ]
    unnamed = (
        set()
        if found.unanswered
        else {subscriber.address for subscriber in rows if _is_unnamed(subscriber)}
    )
    names = await names_at(session, unnamed, deadline)

    def named(subscriber: Subscriber) -> Subscriber:
        if not (_is_unnamed(subscriber) and (name := names.get(subscriber.address))):
            return subscriber
        kind = subscriber.client_name.removesuffix(" client")
        return replace(subscriber, client_name=f"{name} ({kind})", is_name_guessed=True)

    return replace(found, subscribers=tuple(map(named, rows)))


def _is_unnamed(client: Subscriber) -> bool:
    """A port's client is called `orders (Nacos)`, or else `Nacos client`."""
    return bool(client.port) and client.service == client.client_name


async def names_at(
    session: ClientSession, addresses: Collection[str], deadline: float
) -> dict[str, str]:
    """Return the application that clients name at each address; "" if there may be several."""
    if not addresses:
        return {}
    asked = sorted(addresses)[: limits.USES_ASKED_MAX]
    request = request_to("clients", "names", NamesRequest(addresses=asked))

    async def ask(node: NodeId) -> NamesResponse:
        kind = MessageType.CAPABILITY
        return await ask_node(session, node, kind, request, NamesResponse, deadline)

    answers, failed = split_errors(await ask_nodes(queried_nodes(session), ask))
    names = dict.fromkeys(addresses if failed else (), "")
    for address, name in (pair for response in answers.values() for pair in response.names.items()):
        names[address] = name if names.get(address, name) == name else ""
    return names
