"""Reads the counts of rollouts from the collectors, with one query for all that a node drives.

Counts change once in each interval, so that is how often a driver asks. The first driver to ask
reads the counts of every service that has asked lately, and the others receive the same answer.

Invariant: a shared answer is used only within the interval in which it was read. So an interval
that a driver takes for complete was complete when it was read.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import Any, NamedTuple, TypeVar

from ssgovern.capabilities.rollouts import limits
from ssgovern.capabilities.rollouts.judging.intervals import aligned
from ssgovern.capabilities.telemetry.answers import (
    CallSeriesList,
    CallsOverTime,
    RouteCount,
    SignCount,
    TelemetryAnswer,
    VersionCounts,
)
from ssgovern.capabilities.telemetry.gaps import CountGaps
from ssgovern.capabilities.telemetry.queries import (
    CallSeriesQuery,
    TelemetryQuery,
    VersionsQuery,
)
from ssgovern.capabilities.telemetry.service import TelemetryService
from ssgovern.errors import SsGovernError, UnavailableError
from ssgovern.server.api.cluster_client import ClusterClient

A = TypeVar("A", bound=TelemetryAnswer)

_BY_INSTANCE = {"by": "instance", "cells": True, "top": 1_000, "points": 1_000}
_SHARED_MS = 2 * limits.ROLLOUT_INTERVAL_MS
"""How far a shared query looks back from the present interval: as far as a driver that keeps up."""
_ASKED_LATELY_MS = 3 * limits.ROLLOUT_INTERVAL_MS


class Counted(NamedTuple):
    """The counts of one service."""

    series: Sequence[CallsOverTime]
    signs: Sequence[SignCount]
    routes: Sequence[RouteCount]
    gaps: Sequence[tuple[int, int]] = ()
    """The periods in which a collector refused requests or was missing."""
    marked_routes: Sequence[RouteCount] = ()
    """The routes with marked failures again. Only here do those count as failed."""

    @property
    def is_proxied(self) -> bool:
        """Whether a gateway or a proxy has counted some of the calls."""
        return any(route.is_proxied for route in self.routes)


@dataclass(slots=True)
class _Shared:
    """The services of one namespace that have asked lately, and their last common answer."""

    lock: asyncio.Lock = field(default_factory=asyncio.Lock)
    asked_ms: dict[str, int] = field(default_factory=dict)
    read_ms: int = 0
    services: Sequence[str] = ()
    answer: VersionCounts | SsGovernError | None = None


def turn_of(time_ms: int) -> int:
    """Return a number that changes whenever the collectors have the counts of another interval."""
    return (time_ms - limits.ROLLOUT_REPORTED_MS) // limits.ROLLOUT_INTERVAL_MS


class CountReader:
    """Asks the collectors for one node's rollouts. Methods raise `SsGovernError`s."""

    def __init__(
        self, telemetry: TelemetryService, cluster: ClusterClient, wall_ms: Callable[[], int]
    ) -> None:
        self._telemetry = telemetry
        self._cluster = cluster
        self._wall_ms = wall_ms
        self._shared: dict[str, _Shared] = {}
        self._gaps = CountGaps()
        self._missing_ms = 0
        """Since when a collector has not answered; 0 if all answered the last query."""

    async def counts(self, namespace: str, service: str, since_ms: int, until_ms: int) -> Counted:
        """Return a service's counts in a range. They may include other intervals."""
        scope = _scope(namespace, since_ms, until_ms)
        if since_ms >= aligned(self._wall_ms()) - _SHARED_MS:
            found = await self._shared_counts(scope, service, since_ms)
        else:
            found = await self._versions(scope, [service])
        return Counted(
            [series for series in found.series if series.service == service],
            [count for count in found.signs if count.service == service],
            [route for route in found.routes if route.service == service],
            [*found.gaps, *self._gaps.periods],
            [route for route in found.marked_routes if route.service == service],
        )

    async def series(
        self, namespace: str, service: str, since_ms: int, until_ms: int, side: str = ""
    ) -> list[CallsOverTime]:
        """Return the calls to each instance of a service, as one side or the best one saw them."""
        fields = _scope(namespace, since_ms, until_ms) | {"service": service, "side": side}
        return (await self.ask(CallSeriesQuery.model_validate(fields | _BY_INSTANCE))).series

    async def _shared_counts(
        self, scope: dict[str, Any], service: str, since_ms: int
    ) -> VersionCounts:
        shared = self._joined(scope["namespace"], service)
        async with shared.lock:
            now_ms, read_ms = self._wall_ms(), shared.read_ms
            is_fresh = (turn_of(now_ms), aligned(now_ms)) == (turn_of(read_ms), aligned(read_ms))
            from_ms = aligned(now_ms) - _SHARED_MS
            if not is_fresh:
                services = [*shared.asked_ms][: limits.ROLLOUT_SHARING_MAX]
                common = _scope(scope["namespace"], from_ms, now_ms)
                try:
                    shared.answer = await self._versions(common, services)
                except SsGovernError as error:
                    shared.answer = error
                shared.read_ms, shared.services = now_ms, services
            answer, is_included = shared.answer, service in shared.services and since_ms >= from_ms
        if not is_included:
            return await self._versions(scope, [service])
        if isinstance(answer, SsGovernError):
            raise UnavailableError(answer.message)
        assert answer is not None, "a service is included only after a read"
        return answer

    def _joined(self, namespace: str, service: str) -> _Shared:
        """Note that a service asks, and forget those that have stopped asking."""
        now_ms = self._wall_ms()
        self._shared.setdefault(namespace, _Shared()).asked_ms[service] = now_ms
        for shared in self._shared.values():
            shared.asked_ms = {
                k: asked_ms
                for k, asked_ms in shared.asked_ms.items()
                if now_ms - asked_ms < _ASKED_LATELY_MS
            }
        self._shared = {name: shared for name, shared in self._shared.items() if shared.asked_ms}
        return self._shared[namespace]

    async def _versions(self, scope: dict[str, Any], names: Sequence[str]) -> VersionCounts:
        fields = scope | _BY_INSTANCE | {"services": "\n".join(names)}
        found = await self.ask(VersionsQuery.model_validate(fields))
        assert isinstance(found, VersionCounts), "the query declares this type"
        return found

    async def ask(self, query: TelemetryQuery[A]) -> A:
        """Return the answer of all collectors. A partial one would be one-sided, so it fails."""
        try:
            found = await self._telemetry.ask(self._cluster, query, None)
            # The judge knows of earlier outages from `gaps`.
            if missing := [collector for collector in found.missing if not collector.down_ms]:
                raise UnavailableError(f"the collector {missing[0].id} does not answer")
        except UnavailableError:
            self._missing_ms = self._missing_ms or self._wall_ms()
            raise
        if self._missing_ms:
            self._gaps.add(self._wall_ms(), self._wall_ms() - self._missing_ms)
            self._missing_ms = 0
        if isinstance(found, CallSeriesList) and found.step_ms != limits.ROLLOUT_INTERVAL_MS:
            raise UnavailableError(f"the collector counts in steps of {found.step_ms} ms")
        return found


def _scope(namespace: str, since_ms: int, until_ms: int) -> dict[str, Any]:
    return {"namespace": namespace, "since": str(since_ms), "until": str(until_ms)}
