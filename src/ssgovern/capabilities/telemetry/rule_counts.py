"""The answer about the calls that rules, and Sentinel's resources, have passed and refused."""

from __future__ import annotations

from collections.abc import Iterable
from typing import NamedTuple

from pydantic import Field

from ssgovern.capabilities.telemetry.answers import TelemetryAnswer, TelemetryBody

SENTINEL = "sentinel"
INBOUND = "__total_inbound_traffic__"
"""Sentinel's sum of the resources that an application serves. System rules apply to it."""
OTHER_RESOURCES = "(other)"


class RulePoint(NamedTuple):
    """The calls of one step. Only Sentinel counts the last three."""

    time_ms: int
    passed: int
    refused: int
    failed: int
    completed: int
    completed_ms: int
    """The sum of the durations of the completed calls."""

    @property
    def mean_ms(self) -> float | None:
        """The mean duration, or None if no call was completed."""
        return self.completed_ms / self.completed if self.completed else None


def summed(points: Iterable[RulePoint], time_ms: int = 0) -> RulePoint:
    """Add up points."""
    columns = list(zip(*points, strict=True))[1:] or [()] * 5
    return RulePoint(time_ms, *map(sum, columns))


def by_step(points: Iterable[RulePoint], step_ms: int = 1) -> list[RulePoint]:
    """Add up the points of each step, and return the sums in the order of time."""
    steps: dict[int, list[RulePoint]] = {}
    for point in points:
        steps.setdefault(point.time_ms // step_ms * step_ms, []).append(point)
    return [summed(steps[time_ms], time_ms) for time_ms in sorted(steps)]


class RuleCounts(TelemetryBody):
    """What the processes of one service counted for one rule, or for one resource of Sentinel."""

    service: str = Field(description="the service to which the calls were made")
    counted_by: str = Field(description="the service whose processes counted")
    at: str = Field(description="caller or callee")
    source: str = Field(description="sdk, proxy (also the gateway) or sentinel")
    rule: str = Field(description="such as `orders.limit#per user`; empty for Sentinel")
    resource: str = Field(description="only for Sentinel, which does not name the refusing rule")
    resource_type: str = Field(description="web, rpc, gateway, sql or empty")
    points: list[RulePoint] = Field(
        description="time_ms, passed, refused, and from Sentinel: failed, completed, and the sum "
        "of the completed calls' milliseconds. Steps without calls have no point"
    )

    @property
    def total(self) -> RulePoint:
        """The sum of the points."""
        return summed(self.points)


class RuleCountsList(TelemetryAnswer):
    """Counts, those with the most refusals first."""

    step_ms: int
    counts: list[RuleCounts]
