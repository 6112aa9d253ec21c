"""Finds which services subscribe to which. These edges are known before the first call.

Subscriptions are made by clients, so each client must be attributed to a service. A client named
after a service belongs to that service; governed servers name their clients this way. Any other
client belongs to the services that it registers. A client's subscriptions and instances may be on
different nodes.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Sequence
from itertools import islice
from typing import TYPE_CHECKING, NamedTuple

from ssgovern.capabilities.telemetry import limits
from ssgovern.core.registry.subscriptions import Target
from ssgovern.errors import SsGovernError
from ssgovern.model import SHARDS, NodeId, Reach, ServiceKey, ShardId
from ssgovern.model.topics import split_group
from ssgovern.server.api.cluster_client import ClusterClient
from ssgovern.server.service.receiver import SubscriberIdentity
from ssgovern.server.service.registry import RegistryService
from ssgovern.wire.capability import request_to
from ssgovern.wire.frames import MessageType
from ssgovern.wire.pb import telemetry_pb2 as pb

if TYPE_CHECKING:
    from ssgovern.capabilities.telemetry.answers import CallGraph


def clients_here(
    registry: RegistryService,
    subscribers: Iterable[tuple[SubscriberIdentity, Iterable[Target]]],
    namespace: str,
    reach: Reach | None,
    *,
    of_items: bool = False,
) -> pb.ServiceClientsResponse:
    """List this node's clients and, for each, the services that it follows or has registered.

    Only services within `reach` are included. With `of_items`, list the shared configuration items
    that a client follows instead of the services, in the form that `item_readers` reads.
    """

    def is_wanted(key: ServiceKey) -> bool:
        is_service = key.namespace == namespace and not split_group(key.group)[0]
        return is_service and (reach is None or reach.matches(key))

    most = limits.TELEMETRY_SUBSCRIPTIONS_MAX
    clients: defaultdict[bytes, pb.ServiceClient] = defaultdict(pb.ServiceClient)
    exact = (
        (who, key) for who, targets in subscribers for key in targets if isinstance(key, ServiceKey)
    )
    for who, key in islice(exact, most):
        if followed := _shared_item(key, namespace) if of_items else key.service * is_wanted(key):
            clients[who.session_id].client_name = who.client_name
            # Only a gRPC library that reads xDS itself has this gap; see `enforcers/grpc.py`.
            clients[who.session_id].is_xds = "is:grpc" in who.features.split()
            clients[who.session_id].follows.append(followed)
    owned = (
        (session_id, instance.key)
        for shard in map(ShardId, range(SHARDS))
        if registry.placement.holds(shard)
        for session_id, instances in registry.state_at(shard).owned.items()
        for instance in instances
    )
    for owner, key in dict.fromkeys(islice(owned, most)):
        if is_wanted(key):
            clients[owner].registers.append(key.service)
    for session_id, client in clients.items():
        client.session_id = session_id
    return pb.ServiceClientsResponse(clients=clients.values())


def _shared_item(topic: ServiceKey, namespace: str) -> str:
    capability, group = split_group(topic.group)
    is_shared = (topic.namespace, capability) == (namespace, "config") and topic.service[:1] != "@"
    return f"{group}\n{topic.service}" if is_shared else ""


def item_readers(
    clients: Sequence[pb.ServiceClient], services: Collection[str], namespace: str
) -> dict[ServiceKey, set[str]]:
    """Return, for each shared item that a client follows, the client's services."""
    readers: dict[ServiceKey, set[str]] = {}
    for service, item in _followed(clients, services):
        readers.setdefault(ServiceKey(namespace, *item.split("\n", 1)), set()).add(service)
    return readers


class Subscriptions(NamedTuple):
    """The (subscriber, followed service) pairs of a namespace."""

    pairs: set[tuple[str, str]]
    by_xds: set[tuple[str, str]]

    @classmethod
    def of(
        cls, answers: Collection[pb.ServiceClientsResponse], services: Collection[str]
    ) -> Subscriptions:
        """Find the pairs among `services` in the nodes' answers."""
        clients = [client for response in answers for client in response.clients]
        sessions = {client.session_id for client in clients if client.is_xds}
        by_xds = pb.ServiceClientsResponse(
            clients=(client for client in clients if client.session_id in sessions)
        )
        return cls(subscribed_pairs(answers, services), subscribed_pairs([by_xds], services))

    def unmeasured(self, graph: CallGraph) -> set[tuple[str, str]]:
        """Return the pairs that have no edge in a graph, and would have none despite calls."""
        reporting = {calls.service for calls in graph.services if calls.reports}
        blind = self.by_xds | {pair for pair in self.pairs if pair[0] not in reporting}
        return blind - {(edge.caller, edge.callee) for edge in graph.edges}


async def ask_clients(
    cluster_client: ClusterClient, namespace: str, timeout_ms: int
) -> dict[NodeId, pb.ServiceClientsResponse | SsGovernError]:
    """Ask all nodes which services their clients follow and register."""
    return await cluster_client.ask_all(
        MessageType.CAPABILITY,
        request_to("telemetry", "clients", pb.ServiceClientsRequest(namespace=namespace)),
        pb.ServiceClientsResponse,
        timeout_ms=timeout_ms,
    )


def subscribed_pairs(
    answers: Iterable[pb.ServiceClientsResponse], services: Collection[str]
) -> set[tuple[str, str]]:
    """Return the subscriptions among `services`, as (subscriber, followed service) pairs."""
    clients = [client for response in answers for client in response.clients]
    return {
        (caller, callee)
        for caller, callee in _followed(clients, services)
        if caller != callee and caller in services and callee in services
    }


def _followed(
    clients: Sequence[pb.ServiceClient], services: Collection[str]
) -> Iterator[tuple[str, str]]:
    registered: defaultdict[bytes, set[str]] = defaultdict(set)
    for client in clients:
        registered[client.session_id].update(client.registers)
    pairs = (
        (caller, callee)
        for client in clients
        # A name such as `orders (proxy)` begins with its service.
        for name in [client.client_name.partition(" (")[0]]
        for caller in ([name] if name in services else registered[client.session_id])
        for callee in client.follows
    )
    return islice(pairs, limits.TELEMETRY_SUBSCRIPTIONS_MAX)
