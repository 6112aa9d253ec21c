"""Checks that subscribers really have a change once it is reported as delivered to all.

Runs when a waiting client learns that all live subscribers have applied a position. P1 judges the
subscribers that a queried node lists, under any fault. P2 does not look at the nodes at all: it
judges every running client that had contact with a node within the time that waits allow for.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Any, NamedTuple, Protocol

from ssgovern import limits
from ssgovern.sdk.client.admin.delivery import queried_nodes
from ssgovern.sdk.client.admin.subscribers import Delivery
from ssgovern.sdk.client.registry import Registry
from ssgovern.sdk.client.subscriptions.subscription import PrefixSubscription, Subscription
from ssgovern.sdk.client.subscriptions.view import TopicView
from ssgovern.server.node.node import Node
from ssgovern_sim.judges.claims import Claims
from ssgovern_sim.judges.followers import SubscriptionJudge
from ssgovern_sim.world.runtime import SimRuntime


class SubscribingClient(Protocol):
    """The parts of a simulated client that this check reads."""

    runtime: SimRuntime
    subscriptions: list[tuple[Subscription | PrefixSubscription, SubscriptionJudge]]

    @property
    def session_id(self) -> bytes: ...


class ClientState(NamedTuple):
    """One running client at the end of a wait, as the client itself knows it."""

    name: str
    has_change: bool
    absent_s: float
    """The time since a node last served or refused it."""


def missed_clients(clients: Iterable[ClientState], allowed_s: float) -> list[ClientState]:
    """P2: return the clients that make a successful wait untrue."""
    return [client for client in clients if not client.has_change and client.absent_s < allowed_s]


def check_no_client_missed(
    checker: Claims, delivery: Delivery, clients: Mapping[str, SubscribingClient]
) -> None:
    """Check P2 for SDK clients. It holds only while no client is paused or loses its network."""
    if not delivery.complete or checker.ledger.losses:
        return
    states = [
        ClientState(
            name,
            not _lacks(checker, view, delivery),
            0.0
            if watch.stale_since_ms is None
            else (client.runtime.wall_ms() - watch.stale_since_ms) / 1000.0,
        )
        for name, client in clients.items()
        if client.runtime.process.alive
        for subscription, _ in client.subscriptions
        if (watch := subscription._watch) is not None and watch.error is None
        if (view := watch.views.get(delivery.key)) is not None and view.loaded
    ]
    missed = missed_clients(states, limits.AWAIT_APPLIED_RETURN_MS / 1000.0)
    checker.expect(
        not missed,
        f"P2: delivery of {delivery.key} at {delivery.position!r} was reported complete, but "
        f"these clients lack it: {missed}",
    )


def _lacks(checker: Claims, view: TopicView[Any], delivery: Delivery) -> bool:
    history = checker.ledger.shard(delivery.key).services.get(delivery.key)
    if history is None or view.position >= delivery.position:
        return False
    return len(list(history.between(view.position.revision, delivery.position.revision))) > 1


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
                checker.expect(
                    not _lacks(checker, view, delivery),
                    f"P1: delivery of {delivery.key} at {delivery.position!r} was reported "
                    f"complete, but {client.runtime.process.name} has {view!r} from {node!r}",
                )
