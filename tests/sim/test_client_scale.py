"""The SDK's choice of nodes, on shard maps that the controller has placed."""

from __future__ import annotations

from itertools import islice

from ssgovern.sim.cores.client_scale import (
    client_map,
    count_loads,
    count_moves,
    measure,
    model_clients,
    placed_cluster,
)

_CLIENTS = 500


def test_a_client_of_three_nodes_needs_one_connection() -> None:
    """The primary of a client's instance serves all its subscriptions if it has every shard."""
    loads = count_loads(model_clients(_CLIENTS), client_map(placed_cluster(3)))
    assert loads.connections.total() == _CLIENTS


def test_heartbeats_hardly_grow_with_the_cluster() -> None:
    """With 16 nodes a client needs under five connections, and no node serves twice its share."""
    clients = islice(model_clients(100_000), _CLIENTS)
    loads = count_loads(clients, client_map(placed_cluster(16)))
    assert loads.connections.total() < 5 * _CLIENTS
    assert sum(loads.beats_per_s().values()) < 1.2 * _CLIENTS
    assert max(loads.subscriptions.values()) < 2 * loads.subscriptions.total() / 16


def test_equal_clients_use_several_copies() -> None:
    """Clients that all follow the same ten services do not all choose the same nodes."""
    loads = count_loads(model_clients(_CLIENTS), client_map(placed_cluster(16)))
    assert loads.busiest_copy_share() < 0.6


def test_feeds_move_only_when_the_map_gives_a_reason() -> None:
    """An unchanged map moves no feed, and a new node about its share of them."""
    cluster = placed_cluster(16)
    before = client_map(cluster)
    clients = list(islice(model_clients(100_000), _CLIENTS))
    assert count_moves(iter(clients), before, before) == (0.0, 0.0)
    cluster.join(17, "machine-1")
    cluster.settle()
    forced, chosen = count_moves(iter(clients), before, client_map(cluster))
    assert 0.0 < forced + chosen < 3 / 17


def test_the_command_reports_every_figure() -> None:
    """The measurement runs from placement to the loss of a node."""
    figures = dict(measure(clients=100, nodes=4, skew=1.0))
    assert 1.0 < float(figures["connections per client"]) <= 2.0
    assert "must move" in figures["one node lost"]
