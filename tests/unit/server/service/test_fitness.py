"""Which clients an unfit node sends away, and which refused clients it names."""

from __future__ import annotations

import pytest

from ssgovern.errors import UnauthenticatedError
from ssgovern.server.health.checklist import _refused_clients
from ssgovern.server.service.audit import Audit
from ssgovern.server.service.fitness import Dismissals, Fitness
from ssgovern.wire.pb.health_pb2 import NodeFacts


def test_a_client_that_returns_is_sent_away_at_growing_intervals() -> None:
    """Its neighbour's older connection is no return, and a new fault starts the count again."""
    now_s = 0
    fitness = Fitness(lambda: now_s)
    dismissals, sent_s = Dismissals(fitness), []
    for now_s in range(2_000):
        fitness.on_checked("" if now_s == 1_900 else "is slow")
        if dismissals.is_due("host"):
            sent_s.append(now_s)
    assert sent_s == [2, 62, 124, 248, 496, 992, 1_592, 1_903, 1_963]
    assert dismissals.is_due("host", connected_s=1_950)
    assert not dismissals.is_due("host", connected_s=1_964)


def test_neighbours_that_poll_together_both_have_their_retry_failed() -> None:
    """Regression: of two Eureka clients on one host, one stayed at the unfit node for a minute."""
    now_s = 0
    fitness = Fitness(lambda: now_s)
    fitness.on_checked("is slow")
    dismissals, now_s = Dismissals(fitness, twice=True), 5
    assert [dismissals.is_due("host", since_s) for since_s in (0, 0, 5, 5)] == [True] * 4
    assert not dismissals.is_due("host", 5)


def test_only_lasting_refusals_are_named(caplog: pytest.LogCaptureFixture) -> None:
    """The log names such a client once, and `doctor` until its refusals have ended."""
    now_ms = 0
    audit, error = Audit(lambda: now_ms), UnauthenticatedError("the token is wrong")
    audit.note(None, "10.0.0.8", "eureka", "get", error=error)
    for now_ms in range(0, 30_000, 5_000):
        for way in ("eureka", "console"):
            audit.note(None, f"10.0.0.7:{now_ms}", way, "get", error=error)
    [finding] = _refused_clients({1: NodeFacts(refused_clients=audit.refused.facts())})
    assert finding.detail == "a client at 10.0.0.7: the token is wrong"
    assert caplog.messages == [f"the eureka port keeps refusing {finding.detail}"]
    now_ms += 400_000
    assert not list(audit.refused.facts())
