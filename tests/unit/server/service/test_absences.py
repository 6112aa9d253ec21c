"""Which absent subscribers a wait counts, and for how long."""

from __future__ import annotations

import pytest
from support.builders import BILLING, ORDERS, session_of

from ssgovern import limits
from ssgovern.model import LogPosition, Pattern, ServiceKey
from ssgovern.server.service.absences import Absences, Cause
from ssgovern.server.service.receiver import SubscriberIdentity

CHANGE = LogPosition(1, 5)


def who(name: str) -> SubscriberIdentity:
    return SubscriberIdentity(session_of(name), name, f"{name}:1")


def lacking(absences: Absences, now_s: float, key: ServiceKey = ORDERS) -> list[str]:
    return [absentee.who.client_name for absentee in absences.lacking(key, CHANGE, now_s)]


@pytest.mark.parametrize(("cause", "lasts_s"), [("moving", 6), ("full", 15), ("overloaded", 15)])
def test_a_refused_subscriber_counts_for_the_stated_time(cause: Cause, lasts_s: int) -> None:
    """It needs no session, and holds up only the waits for its own topics."""
    absences = Absences(lambda _: False)
    absences.add(who("web"), [ORDERS], cause, 0.0)
    assert (lacking(absences, lasts_s - 0.1), lacking(absences, lasts_s)) == (["web"], [])
    assert (lacking(absences, 0.0, BILLING), absences.doubts(0.0)) == ([], [])


def test_a_refusal_does_not_prolong_that_of_another_topic() -> None:
    """A client that is refused again and again may have stopped following the first topic."""
    absences = Absences(lambda _: True)
    absences.add(who("web"), [ORDERS], "moving", 0.0)
    absences.add(who("web"), [BILLING], "moving", 5.0)
    assert (lacking(absences, 7.0), lacking(absences, 7.0, BILLING)) == ([], ["web"])


@pytest.mark.parametrize(("is_unfit", "counted"), [(False, []), (True, ["web"])])
def test_only_a_client_that_was_sent_away_outlasts_its_session(
    is_unfit: bool, counted: list[str]
) -> None:
    """A killed program delays no drain beyond its session, but a dismissed one is running."""
    sessions = {session_of("web")}
    absences = Absences(sessions.__contains__)
    absences.is_unfit = lambda: is_unfit
    absences.on_closed(who("web"), [Pattern(ORDERS.namespace, ORDERS.group, "")], {}, 0.0)
    assert lacking(absences, 0.5) == ["web"]
    sessions.clear()
    assert lacking(absences, 2.0) == counted


def test_a_goodbye_ends_an_earlier_refusal() -> None:
    """A client that closes on purpose delays no wait."""
    absences = Absences(lambda _: False)
    absences.add(who("web"), [ORDERS], "moving", 0.0)
    absences.on_closed(who("web"), [], {}, 1.0)
    assert (lacking(absences, 1.0), len(absences)) == ([], 0)


def test_a_short_doubt_does_not_end_a_longer_one() -> None:
    """Two nodes fail one after the other, and the first one's starters need longer."""
    absences = Absences(lambda _: True)
    absences.doubt("node_lost", 0.0, 4_500)
    absences.doubt("node_lost", 1.0, 1_500)
    assert (absences.doubts(4.0), absences.doubts(4.5)) == (["node_lost"], [])


def test_an_absentee_beyond_the_bound_becomes_a_doubt(monkeypatch: pytest.MonkeyPatch) -> None:
    """Memory is bounded, and forgetting a subscriber never lets a wait succeed early."""
    monkeypatch.setattr(limits, "CONNECTIONS_MAX", 2)
    absences = Absences(lambda _: True)
    for name in "abc":
        absences.add(who(name), [ORDERS], "full", 0.0)
    assert (len(absences), absences.doubts(14.0), absences.doubts(15.0)) == (2, ["overloaded"], [])
