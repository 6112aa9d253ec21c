"""What a rollout says while its callers have not acknowledged a change."""

from __future__ import annotations

from support.builders import ORDERS

from ssgovern import Delivery, Doubt
from ssgovern.capabilities.rollouts.round_reader import _laggards
from ssgovern.capabilities.rollouts.waits import Wait
from ssgovern.model import LogPosition


def test_a_rollout_says_why_callers_may_be_missing() -> None:
    """The reason names the nodes, and survives being stored."""
    doubts = Doubt(1, "restarted"), Doubt(3, "restarted")
    wait = _laggards(Delivery(ORDERS, LogPosition(1, 1), False, 0, (), 0, (), 0, (), doubts=doubts))
    assert wait.subject.startswith("node 1, 3 has just restarted")
    assert Wait.parse(wait.kind.category, wait.detail) == wait
