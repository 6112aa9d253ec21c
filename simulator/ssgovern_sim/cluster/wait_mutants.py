"""Planted bugs in waits, one for each rule about absent subscribers (ADR 107).

As in `mutants`, each patches production classes for the duration of one world.
"""

from __future__ import annotations

from collections.abc import Callable

from ssgovern.server.service.applied import AppliedPositions
from ssgovern.server.service.min_positions import MinPositions
from ssgovern.server.service.offline_subscribers import Cause, OfflineSubscribers
from ssgovern_sim.taps import Method, Taps


def _without_doubt(taps: Taps, ignored: Cause) -> None:
    doubts = OfflineSubscribers.doubts

    def others(offline_subscribers: OfflineSubscribers, now_s: float) -> list[Cause]:
        return [cause for cause in doubts(offline_subscribers, now_s) if cause != ignored]

    taps.replace(OfflineSubscribers, "doubts", lambda _: others)


def _without_offline_subscribers(taps: Taps, ignored: Cause) -> None:
    def make(counts: Method) -> object:
        return lambda offline_subscribers, offline_subscriber, now_s: (
            offline_subscriber.cause != ignored
            and counts(offline_subscribers, offline_subscriber, now_s)
        )

    taps.replace(OfflineSubscribers, "counts", make)


def forgets_the_restart(taps: Taps) -> None:
    """A node that has just restarted confirms a wait before its subscribers are back."""
    _without_doubt(taps, "restarted")


def forgets_the_lost_node(taps: Taps) -> None:
    """A wait succeeds as soon as it no longer asks a node, whose subscribers are still moving."""
    _without_doubt(taps, "node_lost")


def forgets_the_stop(taps: Taps) -> None:
    """A stopping node confirms a wait after it has ended the polls of its programs."""
    _without_doubt(taps, "moving")


def ignores_the_connection_limit(taps: Taps) -> None:
    """A wait succeeds while the native port refuses connections."""
    _without_doubt(taps, "full")


def ignores_overload(taps: Taps) -> None:
    """A wait succeeds while clients wait in the admission queue, or are turned away from it."""
    _without_doubt(taps, "overloaded")


def ignores_refused_programs(taps: Taps) -> None:
    """A wait does not count the polling programs for which a node has no room."""
    _without_offline_subscribers(taps, "full")


def ignores_moving_clients(taps: Taps) -> None:
    """A wait does not count the clients that a node has refused to relay for, or has sent away."""
    _without_offline_subscribers(taps, "moving")


def never_finds_elsewhere(taps: Taps) -> None:
    """A refused subscriber holds a wait up although it has confirmed to another node."""
    taps.replace(AppliedPositions, "_confirmed", lambda _: lambda _applied, _wait: ())


def serves_an_older_copy(taps: Taps) -> None:
    """After a wait, a new polling program gets a copy that a lagging replica has sent."""
    taps.replace(MinPositions, "is_complete", lambda _: lambda _positions, _covers: True)


WAIT_MUTANTS: tuple[Callable[[Taps], None], ...] = (
    forgets_the_restart,
    forgets_the_lost_node,
    forgets_the_stop,
    ignores_the_connection_limit,
    ignores_overload,
    ignores_refused_programs,
    ignores_moving_clients,
    never_finds_elsewhere,
    serves_an_older_copy,
)
