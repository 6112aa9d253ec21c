"""A rollout's use of telemetry: the counts of both versions, the alarms, and the receivers."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Sequence
from functools import partial
from typing import Protocol

from ssgovern.api.cluster_client import ClusterClient
from ssgovern.capabilities.rollouts import limits, wording
from ssgovern.capabilities.rollouts.judge import Calls, Interval
from ssgovern.capabilities.rollouts.ledger import item_of
from ssgovern.capabilities.rollouts.model import ALL, Rollout
from ssgovern.capabilities.rollouts.steering import takes_part
from ssgovern.capabilities.rules.sdk.counts import CELLS_PER_DOUBLING
from ssgovern.capabilities.telemetry.alarms.ledger import Notice
from ssgovern.capabilities.telemetry.alarms.serving import AlarmOperations
from ssgovern.capabilities.telemetry.answers import CallPoint, CallsOverTime, SignCount
from ssgovern.capabilities.telemetry.ingest.batch import CallView
from ssgovern.capabilities.telemetry.queries import (
    NO_SUCH_QUERY,
    CallSeriesQuery,
    SignsQuery,
    TopologyQuery,
)
from ssgovern.capabilities.telemetry.service import TelemetryService
from ssgovern.errors import UnavailableError, UnsupportedTypeError
from ssgovern.model import Instance

_SERIES_MAX = _POINTS_MAX = 1_000
_Text = Callable[[int], str]
"""Returns a sentence in a language."""


class Roster:
    """The instances that take part in a rollout and those that do not, by id and by address.

    Callers name an instance by its id, and its own reports may name it by its address.
    """

    def __init__(self) -> None:
        self.ids: dict[str, str] = {}
        self.outsiders: dict[str, None] = {}
        """These include instances that have left, whose calls may still be read."""

    def update(self, instances: Sequence[Instance]) -> None:
        """Note the instances that are listed now."""
        names = [(name, each) for each in instances for name in (each.address, each.id)]
        self.ids = {name: each.id for name, each in names if takes_part(each)}
        outsiders = [*self.outsiders, *(name for name, _ in names)]
        kept = [name for name in outsiders if name not in self.ids]
        self.outsiders = dict.fromkeys(kept[-limits.ROLLOUT_OUTSIDERS_MAX :])


class Observer(Protocol):
    """What the driver needs of telemetry. Methods raise `SsGovernError`s."""

    async def counts(
        self, rollout: Rollout, roster: Roster, since_ms: int, until_ms: int
    ) -> list[Interval]:
        """Return every interval that begins in a range, empty ones too."""

    async def versions(self, rollout: Rollout) -> list[str]:
        """Return the versions that had calls outside of lanes in the last minutes."""

    async def firing(self, rollout: Rollout) -> list[str]:
        """Return the alarms of `fail_on` that fire."""

    async def tell(self, rollout: Rollout) -> None:
        """Send the outcome to the receivers. Repeating this sends it once."""

    async def tell_stall(self, rollout: Rollout, now_ms: int) -> None:
        """Send the receivers what the present step waits for. Repeating this sends it once."""


class TelemetryObserver:
    """Implements `Observer` with the cluster's collectors."""

    def __init__(self, telemetry: TelemetryService, cluster: ClusterClient) -> None:
        self._telemetry = telemetry
        self._cluster = cluster

    async def counts(
        self, rollout: Rollout, roster: Roster, since_ms: int, until_ms: int
    ) -> list[Interval]:
        """Return every interval that begins in a range, empty ones too."""
        scope = {"namespace": rollout.namespace, "service": rollout.service}
        scope |= {"since": str(since_ms), "until": str(until_ms)}
        detail = {"by": "instance", "cells": True, "top": _SERIES_MAX, "points": _POINTS_MAX}
        query = CallSeriesQuery.model_validate(scope | detail)
        found = await self._telemetry.ask(self._cluster, query, None)
        if found.missing:
            raise UnavailableError(f"the collector {found.missing[0].id} does not answer")
        if found.step_ms != limits.ROLLOUT_INTERVAL_MS:
            raise UnavailableError(f"the collector counts in steps of {found.step_ms} ms")
        signs = await self._signs(SignsQuery.model_validate(scope))
        starts_ms = range(since_ms, until_ms, limits.ROLLOUT_INTERVAL_MS)
        return intervals_of(rollout, roster, starts_ms, found.series, signs)

    async def versions(self, rollout: Rollout) -> list[str]:
        """Return the versions that had calls outside of lanes in the last minutes."""
        query = TopologyQuery(namespace=rollout.namespace, around=rollout.service, layers=True)
        edges = (await self._telemetry.ask(self._cluster, query, None)).edges
        layers = (each for edge in edges if edge.callee == rollout.service for each in edge.layers)
        return sorted({each.version for each in layers if not each.lane} - {""})

    async def _signs(self, query: SignsQuery) -> list[SignCount] | None:
        """Return None if a collector is too old, since those of the others would be one-sided."""
        try:
            found = await self._telemetry.ask(self._cluster, query, None)
        except UnsupportedTypeError:
            return None
        for each in found.missing:
            if NO_SUCH_QUERY not in each.reason:
                raise UnavailableError(f"the collector {each.id} does not answer")
        return None if found.missing else found.signs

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
        title, line = partial(wording.change, rollout, verdict), partial(wording.outcome, rollout)
        await self._notify(rollout, "", verdict.time_ms, title, line)

    async def tell_stall(self, rollout: Rollout, now_ms: int) -> None:
        """Send the receivers what the present step waits for. Repeating this sends it once."""
        title, line = partial(wording.stall, rollout), partial(wording.waiting, rollout)
        await self._notify(rollout, f":{stalled_step(rollout)}", now_ms, title, line)

    async def _notify(
        self, rollout: Rollout, suffix: str, time_ms: int, title: _Text, line: _Text
    ) -> None:
        notice = Notice(
            id=f"rollout:{item_of(rollout.key)}:{rollout.number}{suffix}",
            kind="rollouts",
            namespace=rollout.namespace,
            service=rollout.service,
            time_ms=time_ms,
            title=(f"{rollout.service}: {title(0)}", f"{rollout.service}: {title(1)}"),
            lines=[(line(0), line(1))],
            path=wording.page_of(rollout.key),
        )
        await AlarmOperations(self._telemetry, self._cluster, None).notify(notice)


def stalled_step(rollout: Rollout) -> int:
    """Return the step under which a stall is recorded. Leaving the loser follows the last."""
    return len(rollout.plan.steps) if rollout.is_decided else rollout.step


def alarms_named(name: str, service: str) -> list[tuple[str, str]]:
    """Return the (service, alarm) pairs that NAME or SERVICE/NAME can mean."""
    other, _, alarm = name.rpartition("/")
    return [(service, name), *([(other, alarm)] if other else [])]


def intervals_of(
    rollout: Rollout,
    roster: Roster,
    starts_ms: Iterable[int],
    series: Iterable[CallsOverTime],
    signs: Sequence[SignCount] | None,
) -> list[Interval]:
    """Divide the counts of instances between the new and the old version."""
    in_lanes = {each.instance for each in signs or () if each.sign == "in-lane"}

    def is_new(instance: str, version: str) -> bool | None:
        """Whether counts are of the new or the old version; None if they are of neither."""
        if instance in roster.outsiders or instance in in_lanes:
            return None
        if not rollout.plan.config:
            is_old = version in rollout.old_versions
            return version == rollout.plan.to or (False if is_old else None)
        if rollout.percent == ALL:
            return True
        return roster.ids[instance] in rollout.cohort if instance in roster.ids else None

    points: dict[tuple[int, bool | None], list[CallPoint]] = {}
    for each in series:
        for point in each.points:
            points.setdefault((point.time_ms, is_new(each.name, each.version)), []).append(point)
    counted: dict[tuple[int, bool | None], Counter[tuple[str, int]]] = defaultdict(Counter)
    for one in signs or ():
        counted[one.time_ms, is_new(one.instance, one.version)][one.sign, one.view] += one.times

    def calls(key: tuple[int, bool]) -> Calls:
        # Several views may have counted the same events, so the highest count stands.
        most = {sign: n for (sign, _), n in reversed(counted[key].most_common())}
        if counted[key]["dependencies", CallView.CALLER]:
            # The SDK's counts are of all calls, and not only of those with spans.
            most.pop("traced", None)
        return _sum(points.get(key, []), None if signs is None else most)

    return [Interval(each, calls((each, True)), calls((each, False))) for each in starts_ms]


def _sum(points: list[CallPoint], signs: dict[str, int] | None) -> Calls:
    latencies: Counter[float] = Counter()
    for point in points:
        for cell, count in (point.cells or {}).items():
            middle_ms = 1000 * 2 ** ((cell + 0.5) / CELLS_PER_DOUBLING)
            latencies[float(f"{middle_ms:.3g}")] += count
    return Calls(sum(e.calls for e in points), sum(e.errors for e in points), latencies, signs)
