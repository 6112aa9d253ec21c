"""Planted bugs in a client's home, one for each rule of relayed subscriptions and waits (ADR 100).

As in `mutants`, each patches production classes for the duration of one world.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from ssgovern.model import LogPosition, ServiceKey
from ssgovern.sdk.client.admin import delivery
from ssgovern.sdk.client.connections.node_ranking import NodeRanking
from ssgovern.sdk.client.subscriptions.feeds import WatchStream
from ssgovern.sdk.client.subscriptions.watch import Watch
from ssgovern.sdk.client.subscriptions.watches import Watches
from ssgovern.server.api.home.requests import Home
from ssgovern.server.node.node import Node
from ssgovern.server.service.applied import AppliedPositions
from ssgovern.server.service.min_positions import MinPositions
from ssgovern.server.service.offline_subscribers import OfflineSubscribers
from ssgovern.server.service.relayed_topic import RelayedTopic
from ssgovern.server.service.serving_status import ServingStatus
from ssgovern_sim.taps import Method, Taps


def _ignore(taps: Taps, owner: type, name: str, result: object = None) -> None:
    taps.replace(owner, name, lambda _: lambda *_arguments, **_named: result)


def never_interrupts(taps: Taps) -> None:
    """A home that has lost a topic's holders lets its subscribers take their lists for current."""
    _ignore(taps, Home, "_interrupt")


def wait_trusts_the_copy(taps: Taps) -> None:
    """A wait succeeds once subscribers have the home's copy, although that lags."""

    def make(target: Method) -> object:
        def trusting(applied: AppliedPositions, key: ServiceKey, position: LogPosition) -> object:
            copy = applied._push.relayed.topic(key)
            return target(applied, key, position) if copy is None else copy.last_change

        return trusting

    taps.replace(AppliedPositions, "_target", make)


def wait_ignores_held(taps: Taps) -> None:
    """A wait does not count a client whose subscription is waiting for its copy."""
    _ignore(taps, OfflineSubscribers, "add")


def wait_ends_at_the_fence(taps: Taps) -> None:
    """A wait succeeds as soon as a home is fenced, before its clients have reached other nodes."""
    _ignore(taps, Node, "_doubt_lost_nodes")


def forgets_waits(taps: Taps) -> None:
    """After it has confirmed a position, a home gives a new subscriber an older copy."""
    _ignore(taps, MinPositions, "require")


def never_reads(taps: Taps) -> None:
    """An idle copy never learns that its shard has advanced."""

    async def nothing(*_: object) -> bytes:
        return b""

    taps.replace(MinPositions, "_ask_holder", lambda _: nothing)


def passes_net_changes(taps: Taps) -> None:
    """A home leaves out the removal of an instance that its own copy never had."""

    def make(on_delta: Method) -> object:
        def net(topic: RelayedTopic, at: object, new: object, gone: list[str], last: int) -> object:
            return on_delta(
                topic,
                at,
                new,
                [document_id for document_id in gone if document_id in topic.documents],
                last,
            )

        return net

    taps.replace(RelayedTopic, "on_delta", make)


def stays_on_a_dropped_shard(taps: Taps) -> None:
    """A client does not ask its home to relay a shard that has left that node."""

    def make(move_home: Method) -> object:
        def lazy(
            watches: Watches, watch: Watch[Any], watch_stream: WatchStream, is_relayed: bool
        ) -> None:
            feed = watch.latest_feed(watch.shards[0])
            if feed is None or feed.watch_stream is not watch_stream:
                move_home(watches, watch, watch_stream, is_relayed)

        return lazy

    taps.replace(Watches, "_move_home", make)


def relays_while_unfit(taps: Taps) -> None:
    """A node without a majority accepts relayed subscriptions."""

    def make(check_capacity: Method) -> object:
        def careless(home: Home, *arguments: object) -> None:
            serving_status, home._serving_status = home._serving_status, ServingStatus(lambda: 0.0)
            try:
                check_capacity(home, *arguments)
            finally:
                home._serving_status = serving_status

        return careless

    taps.replace(Home, "_check_capacity", make)


def lists_beyond_rights(taps: Taps) -> None:
    """A home lists all topics of a relayed pattern, as its relay may read them."""
    taps.replace(Home, "maybe_list", lambda old: lambda home, request, _: old(home, request, None))


def crowd_stays(taps: Taps) -> None:
    """All clients of a large service keep its primary as their home."""
    _ignore(taps, NodeRanking, "service_at", result="")


def trusts_the_homes_path(taps: Taps) -> None:
    """A wait never asks a node directly, although the home cannot reach it."""

    def make(poll: Method) -> object:
        return lambda session, request, _direct, deadline: poll(session, request, (), deadline)

    taps.replace(delivery, "_poll", make)


HOME_MUTANTS: tuple[Callable[[Taps], None], ...] = (
    never_interrupts,
    wait_trusts_the_copy,
    wait_ignores_held,
    wait_ends_at_the_fence,
    forgets_waits,
    never_reads,
    passes_net_changes,
    stays_on_a_dropped_shard,
    relays_while_unfit,
    lists_beyond_rights,
    crowd_stays,
    trusts_the_homes_path,
)
