"""Which absent subscribers a wait counts, and for how long."""

from __future__ import annotations

import pytest
from support.builders import BILLING, ORDERS, session_of

from ssgovern import limits
from ssgovern.model import LogPosition, Pattern, ServiceKey
from ssgovern.server.service.offline_subscribers import Cause, OfflineSubscribers
from ssgovern.server.service.receiver import SubscriberIdentity

CHANGE = LogPosition(1, 5)


def who(name: str) -> SubscriberIdentity:
    return SubscriberIdentity(session_of(name), name, f"{name}:1")


def lacking(
    offline_subscribers: OfflineSubscribers, now_s: float, key: ServiceKey = ORDERS
) -> list[str]:
    return [
        offline_subscriber.who.client_name
        for offline_subscriber in offline_subscribers.lacking(key, CHANGE, now_s)
    ]


@pytest.mark.parametrize(("cause", "lasts_s"), [("moving", 6), ("full", 15), ("overloaded", 15)])
def test_a_refused_subscriber_counts_for_the_stated_time(cause: Cause, lasts_s: int) -> None:
    """It needs no session, and holds up only the waits for its own topics."""
    offline_subscribers = OfflineSubscribers(lambda _: False)
    offline_subscribers.add(who("web"), [ORDERS], cause, 0.0)
    assert (lacking(offline_subscribers, lasts_s - 0.1), lacking(offline_subscribers, lasts_s)) == (
        ["web"],
        [],
    )
    assert (lacking(offline_subscribers, 0.0, BILLING), offline_subscribers.doubts(0.0)) == ([], [])


def test_a_refusal_does_not_prolong_that_of_another_topic() -> None:
    """A client that is refused again and again may have stopped following the first topic."""
    offline_subscribers = OfflineSubscribers(lambda _: True)
    offline_subscribers.add(who("web"), [ORDERS], "moving", 0.0)
    offline_subscribers.add(who("web"), [BILLING], "moving", 5.0)
    assert (lacking(offline_subscribers, 7.0), lacking(offline_subscribers, 7.0, BILLING)) == (
        [],
        ["web"],
    )


@pytest.mark.parametrize(("is_unfit", "counted"), [(False, []), (True, ["web"])])
def test_only_a_client_that_was_sent_away_outlasts_its_session(
    is_unfit: bool, counted: list[str]
) -> None:
    """A killed program delays no drain beyond its session, but an evicted one is running."""
    sessions = {session_of("web")}
    offline_subscribers = OfflineSubscribers(sessions.__contains__)
    offline_subscribers.is_unfit = lambda: is_unfit
    offline_subscribers.on_closed(
        who("web"), [Pattern(ORDERS.namespace, ORDERS.group, "")], {}, 0.0
    )
    assert lacking(offline_subscribers, 0.5) == ["web"]
    sessions.clear()
    assert lacking(offline_subscribers, 2.0) == counted


def test_a_goodbye_ends_an_earlier_refusal() -> None:
    """A client that closes on purpose delays no wait."""
    offline_subscribers = OfflineSubscribers(lambda _: False)
    offline_subscribers.add(who("web"), [ORDERS], "moving", 0.0)
    offline_subscribers.on_closed(who("web"), [], {}, 1.0)
    assert (lacking(offline_subscribers, 1.0), len(offline_subscribers)) == ([], 0)


def test_a_short_doubt_does_not_end_a_longer_one() -> None:
    """Two nodes fail one after the other, and the first one's starters need longer."""
    offline_subscribers = OfflineSubscribers(lambda _: True)
    offline_subscribers.doubt("node_lost", 0.0, 4_500)
    offline_subscribers.doubt("node_lost", 1.0, 1_500)
    assert (offline_subscribers.doubts(4.0), offline_subscribers.doubts(4.5)) == (["node_lost"], [])


def test_an_absentee_beyond_the_bound_becomes_a_doubt(monkeypatch: pytest.MonkeyPatch) -> None:
    """Memory is bounded, and forgetting a subscriber never lets a wait succeed early."""
    monkeypatch.setattr(limits, "CONNECTIONS_MAX", 2)
    offline_subscribers = OfflineSubscribers(lambda _: True)
    for name in "abc":
        offline_subscribers.add(who(name), [ORDERS], "full", 0.0)
    assert (
        len(offline_subscribers),
        offline_subscribers.doubts(14.0),
        offline_subscribers.doubts(15.0),
    ) == (2, ["overloaded"], [])
