"""Checks that subscribers really have a change once it is reported as delivered to all.

Runs when a waiting client learns that all live subscribers have applied a position. A subscriber
counts only if a queried node lists it, its connection is open at both ends, and it considers its
list current. Stale and disconnected subscribers are not covered by the guarantee.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Protocol

from ssgovern.sdk.client.following.subscription import PrefixSubscription, Subscription
from ssgovern.sdk.client.operating.delivery import queried_nodes
from ssgovern.sdk.client.operating.subscribers import Delivery
from ssgovern.sdk.client.registry import Registry
from ssgovern.server.node.node import Node
from ssgovern.sim.judges.claims import Claims
from ssgovern.sim.judges.followers import SubscriptionJudge
from ssgovern.sim.world.runtime import SimRuntime


class SubscribingClient(Protocol):
    """The parts of a simulated client that this check reads."""

    runtime: SimRuntime
    subscriptions: list[tuple[Subscription | PrefixSubscription, SubscriptionJudge]]

    @property
    def session_id(self) -> bytes: ...


def check_delivered(
    checker: Claims,
    registry: Registry,
    delivery: Delivery,
    nodes: Iterable[Node],
    clients: Mapping[str, SubscribingClient],
) -> None:
    """P1: once a position is reported as delivered, every live subscriber has reached it."""
    if not delivery.complete or checker.ledger.losses:
        return
    queried = queried_nodes(registry._session)
    by_session = {client.session_id: client for client in clients.values()}
    for node in nodes:
        if not node.listening or node.membership.identity.node_id not in queried:
            continue
        for subscriber in node.push.subscriptions.audience(delivery.key):
            client = by_session.get(subscriber.who.session_id)
            if client is None or not client.runtime.process.alive:
                continue
            for subscription, _ in client.subscriptions:
                watch = subscription._watch
                view = None if watch is None else watch.views.get(delivery.key)
                if watch is None or view is None or not watch.is_current:
                    continue
                history = checker.ledger.shard(delivery.key).services.get(delivery.key)
                revision = view.position.revision
                missed = (
                    []
                    if history is None or view.position >= delivery.position
                    else list(history.between(revision, delivery.position.revision))[1:]
                )
                checker.expect(
                    not missed,
                    f"P1: delivery of {delivery.key} at {delivery.position!r} was reported "
                    f"complete, but {client.runtime.process.name} has {view!r} from {node!r}",
                )
