"""Counts what clients cost the nodes of a large cluster: connections, heartbeats, copies, pushes.

The controller core places the shards, and each client and each node's relay chooses its nodes with
the SDK's own code. There is no I/O, so the results are only counts. Every client registers in one
service, and follows ten others and one item that all share. Rules add nothing to these counts,
because they are in the shard of their service.

    python -m ssgovern_sim.cores.client_scale [--clients 1000000] [--nodes 100] [--skew 0]
"""

from __future__ import annotations

import argparse
import math
import random
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from itertools import accumulate, chain, repeat
from typing import NamedTuple

from ssgovern import limits
from ssgovern.core.controller.codec import encode_snapshot
from ssgovern.core.controller.state import ClusterSettings
from ssgovern.model import NodeId, ServiceKey, shard_of
from ssgovern.sdk.client.connections.addresses import Address
from ssgovern.sdk.client.connections.node_ranking import NodeRanking
from ssgovern.sdk.client.connections.shard_map import ClientMap
from ssgovern.server.node.config.keys import SessionConfig
from ssgovern.server.node.membership.metadata import Metadata
from ssgovern_sim.cores.controller_scale import TameCluster

FOLLOWED = 10
COMMON_ITEM = ServiceKey("prod", "config@@default", "common.yaml")
_NODES_PER_MACHINE = 5


class ModelClient(NamedTuple):
    """A client's identity, its own service, and the topics that it follows."""

    session_id: bytes
    own: ServiceKey
    followed: tuple[ServiceKey, ...]


@dataclass(slots=True)
class ClientLoads:
    """The load that the clients put on each node."""

    owners: Counter[NodeId] = field(default_factory=Counter)
    """Connections of clients that have an instance on the node."""
    homed: Counter[NodeId] = field(default_factory=Counter)
    """Connections of clients that their primary has refused, and that have their home here."""
    quiet: Counter[NodeId] = field(default_factory=Counter)
    """Connections of clients and of other nodes' relays that follow the node's own shards."""
    subscriptions: Counter[NodeId] = field(default_factory=Counter)
    common_pushes: Counter[NodeId] = field(default_factory=Counter)
    """The pushes that one change of the common item costs."""
    copies: dict[NodeId, dict[ServiceKey, None]] = field(default_factory=lambda: defaultdict(dict))

    @property
    def connections(self) -> Counter[NodeId]:
        return self.owners + self.homed + self.quiet

    def beats_per_s(self) -> dict[NodeId, float]:
        """Return each node's heartbeats per second, with the default intervals."""
        timing = SessionConfig()
        return {
            node: self.owners[node] * 1000 / timing.heartbeat_interval_ms
            + (self.homed[node] + self.quiet[node]) * 1000 / timing.follower_interval_ms
            for node in self.connections
        }

    def add_feeds(self, nodes: dict[ServiceKey, NodeId]) -> None:
        """Count the subscriptions of one client or relay."""
        self.subscriptions.update(nodes.values())
        if COMMON_ITEM in nodes:
            self.common_pushes[nodes[COMMON_ITEM]] += 1


def model_clients(
    count: int, *, per_service: int = 5, largest: int = 0, skew: float = 0.0
) -> Iterator[ModelClient]:
    """Yield clients that follow randomly chosen services. The first `largest` form one service.

    The service with popularity rank r is chosen with a weight of 1 / r ** skew.
    """
    rng, numbers = (
        random.Random(1),
        range(1 + max(math.ceil((count - largest) / per_service), FOLLOWED)),
    )
    services = [ServiceKey("prod", "default", f"service-{number}") for number in numbers]
    weights = list(accumulate(1.0 / (number + 1) ** skew for number in numbers))
    for own, size in zip(services, chain([largest], repeat(per_service)), strict=False):
        followed: dict[ServiceKey, None] = {}
        while len(followed) < FOLLOWED:
            drawn = rng.choices(services, cum_weights=weights, k=FOLLOWED - len(followed))
            followed.update(dict.fromkeys(drawn))
        topics = (*followed, COMMON_ITEM)
        yield from (ModelClient(rng.randbytes(16), own, topics) for _ in range(min(size, count)))
        count -= min(size, count)


def placed_cluster(nodes: int, order: int = 0) -> TameCluster:
    """Return a cluster whose shards the controller has placed.

    With `order` 0, all nodes found it together. Any other number chooses an order in which they
    join three founders, one by one.
    """
    numbers = list(range(1, nodes + 1))
    if order:
        random.Random(order).shuffle(numbers)
    founders = 3 if order else nodes
    cluster = TameCluster(ClusterSettings(nodes_initial=founders, min_in_sync=2))
    machines = max(nodes // _NODES_PER_MACHINE, 3)
    for joined, number in enumerate(numbers, 1):
        cluster.join(number, f"machine-{(joined if joined <= 3 else number) % machines}")
        if joined >= founders:
            cluster.settle()
    return cluster


def client_map(cluster: TameCluster) -> ClientMap:
    """Return the shard map as a client receives it."""
    metadata = Metadata()
    metadata.restore(encode_snapshot(cluster.state, 1))
    shard_map = ClientMap()
    shard_map.apply(metadata.map_update(0), Address("127.0.0.1", 7420))
    return shard_map


def count_loads(clients: Iterable[ModelClient], shard_map: ClientMap) -> ClientLoads:
    """Let every client and every relay choose its nodes."""
    loads, accepted = ClientLoads(), Counter[ServiceKey]()
    for client in clients:
        own_shards = [shard_of(*client.own)]
        spread = NodeRanking(client.session_id, shard_map, own_shards.copy)
        primary = shard_map.primary_of(own_shards[0])
        loads.owners[primary] += 1
        spread.on_hello(primary, relays=True)
        if any(spread.relays(primary, shard_of(*key), 0.0) for key in client.followed):
            accepted[client.own] += 1
            if accepted[client.own] > limits.HOME_CLIENTS_PER_SERVICE_MAX:
                spread.on_refused(primary, None, math.inf)
        if home := spread.home(0.0):
            loads.homed[home] += home != primary
            loads.add_feeds(dict.fromkeys(client.followed, home))
            lacking = (key for key in client.followed if spread.relays(home, shard_of(*key), 0.0))
            loads.copies[home].update(dict.fromkeys(lacking))
        else:
            _follow_at_holders(loads, spread, client.followed, primary)
    for node, topics in loads.copies.items():
        relay = NodeRanking(node.to_bytes(16), shard_map)
        relay.local = node
        _follow_at_holders(loads, relay, topics, node)
    return loads


def _follow_at_holders(
    loads: ClientLoads, spread: NodeRanking, topics: Iterable[ServiceKey], connected: NodeId
) -> None:
    shards = {key: shard_of(*key) for key in topics}
    assigned = spread.assign(shards.values(), (), 0.0)
    loads.add_feeds({topic: assigned[shard] for topic, shard in shards.items()})
    loads.quiet.update(node for node in dict.fromkeys(assigned.values()) if node != connected)


def moved_share(clients: Iterable[ModelClient], old: ClientMap, new: ClientMap) -> float:
    """Return the fraction of the clients whose service has another primary after a map change."""
    shards = [shard_of(*client.own) for client in clients]
    return sum(old.primary_of(shard) != new.primary_of(shard) for shard in shards) / len(shards)


def measure(clients: list[ModelClient], nodes: int, order: int = 0) -> Iterator[tuple[str, str]]:
    """Run the scenarios; yield (label, result) pairs."""
    cluster = placed_cluster(nodes, order)
    shard_map = client_map(cluster)
    loads = count_loads(clients, shard_map)
    beats = loads.beats_per_s()
    yield "connections per client", f"{loads.connections.total() / len(clients):.2f}"
    yield "heartbeats per client and second", f"{sum(beats.values()) / len(clients):.2f}"
    for what, per_node in (
        ("clients with instances", loads.owners),
        ("connections", loads.connections),
        ("subscriptions", loads.subscriptions),
        ("relayed services", {node: len(topics) for node, topics in loads.copies.items()}),
        ("heartbeats a second", beats),
        ("pushes of the common item", loads.common_pushes),
    ):
        mean, most = sum(per_node.values()) / nodes, max(per_node.values(), default=0)
        yield f"{what} per node", f"mean {mean:,.0f}, most {most:,.0f}"

    def moves(changed: TameCluster) -> str:
        changed.settle()
        return f"{moved_share(clients, shard_map, client_map(changed)):.1%} of the clients move"

    cluster.join(nodes + 1, "machine-1")
    yield "one node more", moves(cluster)
    cluster = placed_cluster(nodes, order)
    cluster.kill([nodes])
    yield "one node lost", moves(cluster)


def main() -> None:
    """Run the measurements and print their results."""
    parser = argparse.ArgumentParser(prog="python -m ssgovern_sim.cores.client_scale")
    add = parser.add_argument
    add("--clients", type=int, default=1_000_000)
    add("--nodes", type=int, default=100)
    add("--per-service", type=int, default=50, help="the instances of an ordinary service")
    add("--largest", type=int, default=0, help="the instances of one further service")
    add(
        "--skew", type=float, default=0.0, help="0: all services are equally popular; 1: Zipf's law"
    )
    add("--order", type=int, default=0, help="0: all nodes found it; else they join one by one")
    asked = parser.parse_args()
    clients = model_clients(
        asked.clients, per_service=asked.per_service, largest=asked.largest, skew=asked.skew
    )
    figures = measure(list(clients), asked.nodes, asked.order)
    for what, figure in figures:
        print(f"{what}: {figure}", flush=True)


if __name__ == "__main__":
    main()
