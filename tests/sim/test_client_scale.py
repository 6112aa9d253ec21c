"""The choice of nodes by clients and relays, on shard maps that the controller has placed."""

from __future__ import annotations

import pytest

from ssgovern_sim.cores.client_scale import (
    ClientLoads,
    client_map,
    count_loads,
    measure,
    model_clients,
    moved_share,
    placed_cluster,
)

_CLIENTS = 500
_CLIENTS_PER_NODE = 667


def _loads(nodes: int, order: int, largest: int) -> ClientLoads:
    clients = model_clients(_CLIENTS_PER_NODE * nodes, largest=largest)
    return count_loads(clients, client_map(placed_cluster(nodes, order)))


@pytest.mark.slow
@pytest.mark.parametrize("largest", [0, 2_000], ids=["small services", "one of 2,000"])
@pytest.mark.parametrize("order", [0, 1, 2], ids=["founded together", "order 1", "order 2"])
def test_a_nodes_load_hardly_grows_with_the_company(order: int, largest: int) -> None:
    """With as many clients for each node, the busiest of 100 has half as much more as that of 3."""
    few = _loads(3, order, largest)
    for nodes in (12, 100):
        many = _loads(nodes, order, largest)
        assert max(many.connections.values()) <= 1.5 * max(few.connections.values())
        assert max(many.common_pushes.values()) <= 1.5 * max(few.common_pushes.values())


def test_a_client_needs_one_connection() -> None:
    """Three nodes relay nothing, and 16 add only the connections of their relays."""
    three = count_loads(model_clients(_CLIENTS), client_map(placed_cluster(3)))
    assert (three.connections.total(), any(three.copies.values())) == (_CLIENTS, False)
    many = count_loads(model_clients(_CLIENTS), client_map(placed_cluster(16)))
    assert many.connections.total() < _CLIENTS + 16 * 15


def test_a_new_node_takes_about_its_share_of_the_clients() -> None:
    """The other clients keep their homes."""
    cluster = placed_cluster(16)
    before = client_map(cluster)
    cluster.join(17, "machine-1")
    cluster.settle()
    assert 0.0 < moved_share(model_clients(2_000), before, client_map(cluster)) < 3 / 17


def test_the_command_reports_every_figure() -> None:
    """The measurement runs from placement to the loss of a node."""
    figures = dict(measure(list(model_clients(100, skew=1.0)), nodes=4, order=1))
    assert 1.0 < float(figures["connections per client"]) < 1.2
    assert "of the clients move" in figures["one node lost"]
