"""Which clients an unfit node sends away, and which refused clients it names."""

from __future__ import annotations

import pytest

from ssgovern.errors import UnauthenticatedError
from ssgovern.server.health.checklist import _refused_clients
from ssgovern.server.service.audit import Audit
from ssgovern.server.service.serving_status import ClientEvictions, ServingStatus
from ssgovern.wire.pb.health_pb2 import NodeFacts


def test_a_client_that_returns_is_sent_away_at_growing_intervals() -> None:
    """Its neighbour's older connection is no return, and a new fault starts the count again."""
    now_s = 0
    serving_status = ServingStatus(lambda: now_s)
    evictions, sent_s = ClientEvictions(serving_status), []
    for now_s in range(2_000):
        serving_status.on_checked("" if now_s == 1_900 else "is slow")
        if evictions.is_due("host"):
            sent_s.append(now_s)
    assert sent_s == [2, 13, 27, 55, 111, 223, 447, 895, 1_496, 1_903, 1_914, 1_928, 1_956]
    assert evictions.is_due("host", connected_s=1_950)
    assert not evictions.is_due("host", connected_s=1_957)


def test_neighbours_that_poll_together_both_have_their_retry_failed() -> None:
    """Regression: of two Eureka clients on one host, one stayed at the unfit node for a minute."""
    now_s = 0
    serving_status = ServingStatus(lambda: now_s)
    serving_status.on_checked("is slow")
    evictions, now_s = ClientEvictions(serving_status, with_retries=True), 5
    assert [evictions.is_due("host", since_s) for since_s in (0, 0, 5, 5)] == [True] * 4
    now_s = 7
    assert evictions.is_due("host", 7)
    now_s = 8
    assert not evictions.is_due("host", 8)


@pytest.mark.parametrize("interval_s", [5, 10, 30])
def test_a_client_with_one_address_never_loses_two_renewals_in_a_row(interval_s: int) -> None:
    """Its lease lasts for three intervals."""
    now_s = 0
    serving_status = ServingStatus(lambda: now_s)
    serving_status.on_checked("has a full disk")
    evictions, outcomes = ClientEvictions(serving_status, with_retries=True), ""
    for now_s in range(2, 2_000, interval_s):  # noqa: B007 (the clock reads it)
        outcomes += "x" if evictions.is_due("host") else "."
    assert outcomes.count("x") > 3
    assert "xx" not in outcomes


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
