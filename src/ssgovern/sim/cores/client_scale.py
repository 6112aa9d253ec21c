"""Measures how clients spread over a large cluster: connections, heartbeats, moved subscriptions.

The controller core places the shards, and each client chooses its nodes with the SDK's own code.
There is no I/O, so the results are only counts. To estimate the load, multiply them by the costs
that `python -m benchmarks --only idle` measures. Every client registers one service and follows
ten; there is one service for 50 clients.

    python -m ssgovern.sim.cores.client_scale [--clients 1000000] [--nodes 100] [--skew 0]
"""

from __future__ import annotations

import argparse
import random
from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass, field
from itertools import accumulate, islice
from typing import NamedTuple

from ssgovern.core.controller.codec import encode_snapshot
from ssgovern.core.controller.state import ClusterSettings
from ssgovern.model import NodeId, ShardId, shard_of
from ssgovern.sdk.client.connecting.addresses import Address
from ssgovern.sdk.client.connecting.shard_map import ClientMap
from ssgovern.sdk.client.connecting.spread import Spread
from ssgovern.server.node.config.keys import SessionConfig
from ssgovern.server.node.membership.metadata import Metadata
from ssgovern.sim.cores.controller_scale import TameCluster

FOLLOWED = 10
CLIENTS_PER_SERVICE = 50
_NODES_PER_MACHINE = 5
_SAMPLE_MAX = 20_000
"""The maximum number of clients sampled to measure how a shard map change moves subscriptions."""


class ModelClient(NamedTuple):
    """A client's identity, and the shards of the services that it registers and follows."""

    session_id: bytes
    own: ShardId
    followed: tuple[ShardId, ...]

    def spread(self, shard_map: ClientMap) -> Spread:
        return Spread(self.session_id, shard_map, lambda: [self.own])


@dataclass(slots=True)
class ClientLoads:
    """The load that the clients put on each node."""

    owners: Counter[NodeId] = field(default_factory=Counter)
    """Connections of clients that have an instance on the node."""
    quiet: Counter[NodeId] = field(default_factory=Counter)
    """Connections of clients that only subscribe on the node."""
    subscriptions: Counter[NodeId] = field(default_factory=Counter)
    feeds: Counter[tuple[ShardId, NodeId]] = field(default_factory=Counter)

    @property
    def connections(self) -> Counter[NodeId]:
        return self.owners + self.quiet

    def beats_per_s(self) -> dict[NodeId, float]:
        """Return each node's heartbeats per second, with the default intervals."""
        timing = SessionConfig()
        return {
            node: self.owners[node] * 1000 / timing.heartbeat_interval_ms
            + self.quiet[node] * 1000 / timing.follower_interval_ms
            for node in self.connections
        }

    def busiest_copy_share(self) -> float:
        """Return how unevenly the most popular shard's subscriptions are spread: the fraction of
        them that its busiest copy serves.
        """
        per_shard: Counter[ShardId] = Counter()
        for (shard, _), count in self.feeds.items():
            per_shard[shard] += count
        [(busiest, total)] = per_shard.most_common(1)
        return max(count for (shard, _), count in self.feeds.items() if shard == busiest) / total


def model_clients(count: int, *, skew: float = 0.0) -> Iterator[ModelClient]:
    """Yield clients that follow randomly chosen services.

    The service with popularity rank r is chosen with a weight of 1 / r ** skew.
    """
    rng = random.Random(1)
    services = range(max(count // CLIENTS_PER_SERVICE, FOLLOWED))
    shards = [shard_of("prod", "DEFAULT", f"service-{number}") for number in services]
    weights = list(accumulate(1.0 / (number + 1) ** skew for number in services))
    for number in range(count):
        followed: dict[int, None] = {}
        while len(followed) < FOLLOWED:
            drawn = rng.choices(services, cum_weights=weights, k=FOLLOWED - len(followed))
            followed.update(dict.fromkeys(drawn))
        own = shards[number % len(shards)]
        yield ModelClient(rng.randbytes(16), own, tuple(shards[each] for each in followed))


def placed_cluster(nodes: int) -> TameCluster:
    """Return a cluster whose shards the controller has placed."""
    cluster = TameCluster(ClusterSettings(nodes_initial=nodes, min_in_sync=2))
    machines = max(nodes // _NODES_PER_MACHINE, 3)
    for number in range(1, nodes + 1):
        cluster.join(number, f"machine-{number % machines}")
    cluster.settle()
    return cluster


def client_map(cluster: TameCluster) -> ClientMap:
    """Return the shard map as a client receives it."""
    metadata = Metadata()
    metadata.restore(encode_snapshot(cluster.state, 1))
    shard_map = ClientMap()
    shard_map.apply(metadata.map_update(0), Address("127.0.0.1", 7420))
    return shard_map


def count_loads(clients: Iterator[ModelClient], shard_map: ClientMap) -> ClientLoads:
    """Let every client choose its nodes."""
    loads = ClientLoads()
    for client in clients:
        assigned = client.spread(shard_map).assign(client.followed, (), 0.0)
        primary = shard_map.primary_of(client.own)
        loads.owners[primary] += 1
        loads.quiet.update(node for node in dict.fromkeys(assigned.values()) if node != primary)
        loads.feeds.update((shard, assigned[shard]) for shard in client.followed)
    for (_, node), count in loads.feeds.items():
        loads.subscriptions[node] += count
    return loads


def count_moves(
    clients: Iterator[ModelClient], old: ClientMap, new: ClientMap
) -> tuple[float, float]:
    """Return the fractions of the clients' feeds that move after a map change: (forced, chosen).

    A client has one feed for each shard that it follows. A forced move is necessary because of the
    map change. A chosen move comes later, when the client finds a better set of nodes.
    """
    feeds = forced = chosen = 0
    for client in clients:
        assigned = client.spread(old).assign(client.followed, (), 0.0)
        spread = client.spread(new)
        lost = [shard for shard, node in assigned.items() if not spread.is_good(shard, node, 0.0)]
        assigned |= spread.assign(lost, assigned.values(), 0.0)
        better = spread.improve(assigned, dict.fromkeys(assigned.values()), 0.0)
        feeds += len(assigned)
        forced += len(lost)
        chosen += sum(node not in better for node in assigned.values())
    return forced / feeds, chosen / feeds


def measure(clients: int, nodes: int, skew: float) -> Iterator[tuple[str, str]]:
    """Run the scenarios; yield (label, result) pairs."""
    cluster = placed_cluster(nodes)
    shard_map = client_map(cluster)
    loads = count_loads(model_clients(clients, skew=skew), shard_map)
    beats = loads.beats_per_s()
    yield "connections per client", f"{loads.connections.total() / clients:.2f}"
    yield "heartbeats per client and second", f"{sum(beats.values()) / clients:.2f}"
    for what, per_node in (
        ("clients with instances", loads.owners),
        ("connections", loads.connections),
        ("subscriptions", loads.subscriptions),
        ("heartbeats a second", beats),
    ):
        mean, most = sum(per_node.values()) / nodes, max(per_node.values())
        yield f"{what} per node", f"mean {mean:,.0f}, most {most:,.0f}"
    yield "the most followed shard", f"one copy serves {loads.busiest_copy_share():.0%}"

    def moves() -> str:
        cluster.settle()
        sample = islice(model_clients(clients, skew=skew), _SAMPLE_MAX)
        forced, chosen = count_moves(sample, shard_map, client_map(cluster))
        return f"{forced:.1%} of the subscriptions must move, {chosen:.1%} move later by choice"

    cluster.join(nodes + 1, "machine-1")
    yield "one node more", moves()
    cluster = placed_cluster(nodes)
    cluster.kill([nodes])
    yield "one node lost", moves()


def main() -> None:
    """Run the measurements and print their results."""
    parser = argparse.ArgumentParser(prog="python -m ssgovern.sim.cores.client_scale")
    parser.add_argument("--clients", type=int, default=1_000_000)
    parser.add_argument("--nodes", type=int, default=100)
    parser.add_argument(
        "--skew", type=float, default=0.0, help="0: all services are equally popular; 1: Zipf's law"
    )
    options = parser.parse_args()
    for what, figure in measure(options.clients, options.nodes, options.skew):
        print(f"{what}: {figure}", flush=True)


if __name__ == "__main__":
    main()
