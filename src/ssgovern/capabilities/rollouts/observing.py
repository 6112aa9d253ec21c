"""A rollout's use of telemetry: the counts of both versions, the alarms, and the receivers."""

from __future__ import annotations

from collections import Counter
from typing import Protocol

from ssgovern.api.cluster_client import ClusterClient
from ssgovern.capabilities.rollouts import limits, wording
from ssgovern.capabilities.rollouts.judge import Calls, Interval
from ssgovern.capabilities.rollouts.ledger import item_of
from ssgovern.capabilities.rollouts.model import ALL, Rollout
from ssgovern.capabilities.rules.sdk.counts import CELLS_PER_DOUBLING
from ssgovern.capabilities.telemetry.alarms.ledger import Notice
from ssgovern.capabilities.telemetry.alarms.serving import AlarmOperations
from ssgovern.capabilities.telemetry.answers import CallPoint, CallsOverTime
from ssgovern.capabilities.telemetry.queries import CallSeriesQuery
from ssgovern.capabilities.telemetry.service import TelemetryService
from ssgovern.errors import UnavailableError

_SERIES_MAX = _POINTS_MAX = 1_000
_OTHER = "(other)"
"""The series that sums the instances for which the collector has no room."""


class Observer(Protocol):
    """What the driver needs of telemetry. Methods raise `SsGovernError`s."""

    async def counts(self, rollout: Rollout, since_ms: int, until_ms: int) -> list[Interval]:
        """Return every interval that begins in a range, empty ones too."""

    async def firing(self, rollout: Rollout) -> list[str]:
        """Return the alarms of `fail_on` that fire."""

    async def tell(self, rollout: Rollout) -> None:
        """Send the outcome to the receivers. Repeating this sends it once."""


class TelemetryObserver:
    """Implements `Observer` with the cluster's collectors."""

    def __init__(self, telemetry: TelemetryService, cluster: ClusterClient) -> None:
        self._telemetry = telemetry
        self._cluster = cluster

    async def counts(self, rollout: Rollout, since_ms: int, until_ms: int) -> list[Interval]:
        """Return every interval that begins in a range, empty ones too."""
        by_instance = bool(rollout.plan.config) and rollout.percent != ALL
        query = CallSeriesQuery(
            namespace=rollout.namespace,
            service=rollout.service,
            by="instance" if by_instance else "version",
            since=str(since_ms),
            until=str(until_ms),
            cells=True,
            top=_SERIES_MAX,
            points=_POINTS_MAX,
        )
        found = await self._telemetry.ask(self._cluster, query, None)
        if found.missing:
            raise UnavailableError(f"the collector {found.missing[0].id} does not answer")
        if found.step_ms != limits.ROLLOUT_INTERVAL_MS:
            raise UnavailableError(f"the collector counts in steps of {found.step_ms} ms")
        points: dict[tuple[int, bool], list[CallPoint]] = {}
        for series in found.series:
            if (is_new := _is_new(rollout, series)) is not None:
                for point in series.points:
                    points.setdefault((point.time_ms, is_new), []).append(point)
        return [
            Interval(each, _sum(points.get((each, True), [])), _sum(points.get((each, False), [])))
            for each in range(since_ms, until_ms, limits.ROLLOUT_INTERVAL_MS)
        ]

    async def firing(self, rollout: Rollout) -> list[str]:
        """Return the alarms of `fail_on` that fire."""
        alarms = AlarmOperations(self._telemetry, self._cluster, None)
        firing = {(each.service, each.name) for each in await alarms.firing(rollout.namespace)}
        return [
            each
            for each in rollout.plan.fail_on
            if not firing.isdisjoint(alarms_named(each, rollout.service))
        ]

    async def tell(self, rollout: Rollout) -> None:
        """Send the outcome to the receivers. Repeating this sends it once."""
        verdict = rollout.verdict
        assert verdict is not None, "only outcomes are told"
        english, chinese = (
            f"{rollout.service}: {wording.change(rollout, verdict, each)}" for each in (0, 1)
        )
        notice = Notice(
            id=f"rollout:{item_of(rollout.key)}:{rollout.number}",
            kind="rollouts",
            namespace=rollout.namespace,
            service=rollout.service,
            time_ms=verdict.time_ms,
            title=(english, chinese),
            lines=[(wording.outcome(rollout, 0), wording.outcome(rollout, 1))],
            path=wording.page_of(rollout.key),
        )
        await AlarmOperations(self._telemetry, self._cluster, None).notify(notice)


def alarms_named(name: str, service: str) -> list[tuple[str, str]]:
    """Return the (service, alarm) pairs that NAME or SERVICE/NAME can mean."""
    other, _, alarm = name.rpartition("/")
    return [(service, name), *([(other, alarm)] if other else [])]


def _is_new(rollout: Rollout, series: CallsOverTime) -> bool | None:
    """Whether a series is of the new or the old version; None if it is of neither."""
    if rollout.plan.config:
        is_all = rollout.percent == ALL
        return None if series.name == _OTHER else is_all or series.name in rollout.cohort
    if series.name == rollout.plan.to:
        return True
    return False if series.name in rollout.old_versions else None


def _sum(points: list[CallPoint]) -> Calls:
    latencies: Counter[float] = Counter()
    for point in points:
        for cell, count in (point.cells or {}).items():
            middle_ms = 1000 * 2 ** ((cell + 0.5) / CELLS_PER_DOUBLING)
            latencies[float(f"{middle_ms:.3g}")] += count
    return Calls(sum(e.calls for e in points), sum(e.errors for e in points), latencies)
