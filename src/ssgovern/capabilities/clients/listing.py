"""Collects the clients of all nodes, and groups them by application with the weakest first."""

from __future__ import annotations

import asyncio
from collections import defaultdict
from collections.abc import Iterable
from typing import NamedTuple

from ssgovern.model import NodeId
from ssgovern.sdk.client.admin.all_nodes import (
    ask_each,
    ask_node,
    ask_nodes,
    known_live_nodes,
    split_errors,
)
from ssgovern.server.api.cluster_client import ClusterClient
from ssgovern.wire.capability import request_to
from ssgovern.wire.frames import MessageType
from ssgovern.wire.pb.clients_pb2 import (
    LostConnectionsRequest,
    LostConnectionsResponse,
    PortClient,
    PortClientsRequest,
    PortClientsResponse,
)

NO_LOGIN, WEAK_PASSWORD, UNKNOWN_PASSWORD, NO_TLS = WEAKNESSES = (
    "no_login",
    "weak_password",
    "unknown_password",
    "no_tls",
)
"""The worst first."""


class ClientGroup(NamedTuple):
    """The clients of one application that are alike except for their addresses."""

    protocol: str
    application: str
    version: str
    user: str
    is_tls: bool
    weaknesses: tuple[str, ...]
    addresses: tuple[str, ...]
    """The addresses that the clients state, or else those from which they connect."""
    via: tuple[str, ...]
    """The addresses from which they connect, where these differ, as a load balancer's do."""
    idle_ms: int
    """The time since the latest request; 0 if a client is connected."""

    def matches(self, text: str) -> bool:
        """Whether one of the group's names or addresses contains a text, in any case."""
        names = (self.protocol, self.application, self.version, self.user, *self.addresses)
        return any(text.casefold() in name.casefold() for name in (*names, *self.via))


class ClientListing(NamedTuple):
    """The clients of a cluster, and the reasons why some may be missing."""

    groups: list[ClientGroup]
    failed: tuple[tuple[int, str], ...]
    """The nodes that did not answer, each with its error."""
    incomplete: list[str]
    """The protocols that had more clients than a node remembers."""


async def list_clients(cluster: ClusterClient, timeout_s: float) -> ClientListing:
    """Ask every live node. Raises the last node's error if none answers."""
    session, deadline = await cluster.session(), asyncio.get_running_loop().time() + timeout_s

    async def ask(node: NodeId) -> list[PortClientsResponse]:
        pages: list[PortClientsResponse] = []
        while not pages or pages[-1].next_after:
            after = pages[-1].next_after if pages else b""
            request = request_to("clients", "list", PortClientsRequest(after=after))
            kind = MessageType.CAPABILITY
            pages.append(
                await ask_node(session, node, kind, request, PortClientsResponse, deadline)
            )
        return pages

    answers, failed = await ask_each(session, ask, deadline)
    pages = [page for node_pages in answers.values() for page in node_pages]
    incomplete = sorted({name for page in pages for name in page.incomplete})
    return ClientListing(
        grouped(client for page in pages for client in page.clients), failed, incomplete
    )


async def lost_connections(cluster: ClusterClient, timeout_s: float = 2.0) -> set[str]:
    """Return the ids of the Nacos connections that were cut together, and still hold instances.

    A node that does not answer in time adds none.
    """
    session, deadline = await cluster.session(), asyncio.get_running_loop().time() + timeout_s
    kind, request = MessageType.CAPABILITY, request_to("clients", "lost", LostConnectionsRequest())
    outcomes = await ask_nodes(
        known_live_nodes(session),
        lambda node: ask_node(session, node, kind, request, LostConnectionsResponse, deadline),
    )
    return {id_ for response in split_errors(outcomes)[0].values() for id_ in response.ids}


def grouped(clients: Iterable[PortClient]) -> list[ClientGroup]:
    """Group and sort clients.

    A program names its application only in some requests, or on one of its connections. Its other
    requests count for the applications that are alike and have the same address.
    """
    named: defaultdict[tuple[str, str], set[str]] = defaultdict(set)
    alike: set[tuple[object, ...]] = set()
    rows = list(clients)
    for client in (port_client for port_client in rows if port_client.application):
        named[client.protocol, client.stated_address].add(client.application)
        alike.update(
            (*_traits(client), client.address, stated) for stated in ("", client.stated_address)
        )
    members: defaultdict[tuple[object, ...], list[PortClient]] = defaultdict(list)
    for client in rows:
        if not client.application:
            names = named[client.protocol, client.stated_address]
            if client.stated_address and len(names) == 1:
                [client.application] = names
            elif (*_traits(client), client.address, client.stated_address) in alike:
                continue
        members[client.application, *_traits(client)].append(client)
    return sorted(map(_group_of, members.values()), key=_urgency)


def _traits(client: PortClient) -> tuple[object, ...]:
    return client.protocol, client.version, client.user, client.is_tls


def _group_of(clients: list[PortClient]) -> ClientGroup:
    first = clients[0]
    # One node may have seen a password that another has not.
    judged = [
        client.has_weak_password for client in clients if client.HasField("has_weak_password")
    ]
    applies = not first.user, any(judged), bool(first.user) and not judged, not first.is_tls
    return ClientGroup(
        first.protocol,
        first.application,
        first.version,
        first.user,
        first.is_tls,
        tuple(name for name, has_it in zip(WEAKNESSES, applies, strict=True) if has_it),
        tuple(sorted({client.stated_address or client.address for client in clients})),
        tuple(
            sorted(
                {
                    client.address
                    for client in clients
                    if client.stated_address not in ("", client.address)
                }
            )
        ),
        min(client.idle_ms for client in clients),
    )


def _urgency(group: ClientGroup) -> tuple[object, ...]:
    return (
        [weakness not in group.weaknesses for weakness in WEAKNESSES],
        not group.application,
        group,
    )
