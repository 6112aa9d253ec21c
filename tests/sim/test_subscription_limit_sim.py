"""The limit on a client's subscriptions holds in a cluster, where no node sees all of them."""

from __future__ import annotations

import pytest
from support.homes import Program
from support.pollers import PolledCluster, Poller, with_polled_cluster

from ssgovern import limits
from ssgovern.errors import LimitExceededError


def test_a_client_is_refused_beyond_the_limit(monkeypatch: pytest.MonkeyPatch) -> None:
    """The refusal names the limit, closing a subscription makes room, and relays are exempt."""
    monkeypatch.setattr(limits, "SUBSCRIPTIONS_PER_SESSION_MAX", 12)

    async def body(cluster: PolledCluster) -> None:
        registry = (await Program(cluster).start()).registry
        registry._session._nodes.ranking.uses_home = False
        services = [f"svc-{number}" for number in range(12)]
        subscriptions = [registry.subscribe(service) for service in services]
        for subscription in subscriptions:
            await subscription.open()
        assert max(node.push.subscriptions.count for node in cluster.nodes.values()) < 12
        with pytest.raises(LimitExceededError, match="at most 12 subscriptions"):
            await registry.subscribe("another").open()
        await registry.subscribe(services[0]).open()
        subscriptions[1].close()
        await registry.subscribe("another").open()
        await Poller("web", 1, *services).catch_up()

    with_polled_cluster(body, 4, {"cluster.copies": "2", "cluster.min_in_sync": "1"}, shards=16)
